//! House rule: built-in resource types are named in their own files only. A test, because it needs
//! the crate `types`, which `xtask` itself does not link.

use wolfpack_kinds as kinds;
use xtask::step::{output, root};

/// Code that names built-in resource types, and why it must. All other code of the product knows types by their
/// schemas, so that a new type needs no change there.
const NAMES_TYPES: [(&str, &str); 27] = [
    ("crates/kinds/src/built_in/", "their schemas"),
    ("crates/kinds/src/built_in.rs", "the table of them"),
    ("crates/types/src/resource_type.rs", "the numbers by which the first release stored them"),
    ("crates/kinds/src/properties/outside.rs", "advice: what to use instead of some commands"),
    ("crates/resmon/src/kinds/", "what their resources do"),
    ("crates/replica/", "what the resources of one type do"),
    ("crates/guests/", "the same"),
    ("ipowner/src/balance", "the same"),
    ("core/database/src/balancers.rs", "checks the resources of one type against other objects"),
    ("crates/resmon/src/sentry/units.rs", "the start guards and strays of one type"),
    ("crates/resmon/src/sentry/guests.rs", "the same"),
    ("crates/supervision/src/systemd/permits.rs", "the permits of one type"),
    (
        "crates/supervision/src/systemd/components.rs",
        "the units of one type, which are no components",
    ),
    ("crates/supervision/src/daemons.rs", "advice"),
    ("crates/supervision/src/storage/", "mounts and checks what is on a disk"),
    ("crates/rehearsal/src/subject.rs", "what the properties of each type say about its needs"),
    (
        "crates/files/src/assignment.rs",
        "which paths travel otherwise, and which units are reloaded",
    ),
    ("crates/files/src/sandbox.rs", "the addresses that a test may bind"),
    ("crates/cli/src/commands/import.rs", "makes resources of what other clusters have"),
    ("crates/cli/src/commands/import/", "the same"),
    ("crates/jobs/src/role/", "gives every role its address and disk, and guards its units"),
    ("crates/jobs/src/replicas", "the jobs of one type"),
    ("crates/jobs/src/keeper.rs", "the same"),
    ("crates/insight/src/instances.rs", "the problems of one type"),
    ("crates/service/src/records/replicas.rs", "the instructions for the keepers of one type"),
    ("crates/cli/src/commands/validate/", "advice"),
    ("crates/api/src/openapi/operation.rs", "an example"),
];

/// What is not part of the product creates resources of any type.
const LABS: [&str; 2] = ["tests/", "xtask/"];

/// Built-in resource types that a file names though it is none of [`NAMES_TYPES`]. Tests may name them.
fn types_named(file: &str, text: &str) -> Vec<(usize, String)> {
    let is_test = file.contains("/tests/")
        || ["tests.rs", "fixtures.rs"].iter().any(|end| file.ends_with(end));
    let mut places = NAMES_TYPES.iter().map(|(place, _)| place).chain(&LABS);
    if is_test || places.any(|place| file.starts_with(place)) {
        return Vec::new();
    }
    let lines: Vec<&str> = text.lines().collect();
    let tests = lines.windows(2).position(|two| two[0] == "#[cfg(test)]" && two[1].ends_with('{'));
    let mut found = Vec::new();
    for (i, line) in lines[..tests.unwrap_or(lines.len())].iter().enumerate() {
        let code = line.split("//").next().unwrap_or_default();
        let named = |name: &str| {
            let module = name.replace('-', "_");
            if name.contains('-') {
                code.contains(name) || code.contains(&format!("{module}::"))
            } else {
                // An ordinary word.
                [format!("kinds::{name}"), format!("{name}::NAME"), format!("== {name:?}")]
                    .iter()
                    .any(|text| code.contains(text))
            }
        };
        if let Some(schema) = kinds::all().iter().find(|schema| named(&schema.name)) {
            let what =
                format!("names the resource type '{}': use a trait of its schema", schema.name);
            found.push((i + 1, what));
        }
    }
    found
}

#[test]
fn the_product_knows_resource_types_by_their_schemas() {
    // Not with git: the basic tests also run in a source archive.
    let files =
        [".", "-name", "target", "-prune", "-o", "-type", "f", "-name", "*.rs", "-printf", "%P\n"];
    let files = output("find", &files).unwrap();
    assert!(files.lines().count() > 100, "{files}");
    let mut found = Vec::new();
    for file in files.lines() {
        let text = std::fs::read_to_string(root().join(file)).unwrap();
        found
            .extend(types_named(file, &text).iter().map(|(n, what)| format!("{file}:{n}: {what}")));
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn a_resource_type_is_named_in_its_own_files_only() {
    let named = |file: &str| {
        let code = "//! Not an ip-address.\nif kind == \"ip-address\" {}\n";
        let tests = "use kinds::ip_address::NAME;\n#[cfg(test)]\nmod tests {\n\"ip-address\"";
        let found = types_named(file, &format!("{code}{tests}"));
        found.into_iter().map(|(n, _)| n).collect::<Vec<_>>()
    };
    assert_eq!(named("core/ownership/src/resource.rs"), [2, 3]);
    for file in [
        "core/ownership/src/resource/tests.rs",
        "core/tests/cluster/rig/mod.rs",
        "crates/cli/src/commands/import.rs",
    ] {
        assert!(named(file).is_empty(), "{file}");
    }
}
