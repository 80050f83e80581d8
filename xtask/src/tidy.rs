//! The house rules that no compiler checks, as a test: every file says what it is, none is too
//! long, nothing is left unfinished, every `unsafe` says why it is sound, and resource types are named in their own
//! files only.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use wolfpack_types::kinds;

/// No file may be longer.
const LINES_MAX: usize = 800;
/// Marks of unfinished work. Put together so that this file does not find itself.
const MARKS: [&str; 6] = [
    concat!("FIX", "ME"),
    concat!("XX", "X"),
    concat!("todo", "!("),
    concat!("dbg", "!("),
    concat!("unimplemented", "!("),
    concat!("allow(", "dead_code)"),
];

/// Code that names built-in resource types, and why it must. All other code of the product knows types by their
/// schemas, so that a new type needs no change there.
const NAMES_TYPES: [(&str, &str); 9] = [
    ("types/src/kinds/", "their schemas"),
    ("types/src/kinds.rs", "the table of them"),
    ("types/src/properties/outside.rs", "advice: what to use instead of some commands"),
    ("node/resmon/src/kinds/", "what their resources do"),
    ("node/resmon/src/daemons.rs", "advice"),
    ("node/resmon/src/storage/", "mounts and checks what is on a disk"),
    ("admin/cli/src/import.rs", "makes resources of what other clusters have"),
    ("admin/cli/src/import/", "the same"),
    ("admin/cli/src/validate/", "advice"),
];

/// What is not part of the product creates resources of any type.
const LABS: [&str; 2] = ["tests/", "xtask/"];

/// Everything untidy below `root`, as `file:line: what`.
///
/// # Errors
/// A file or directory cannot be read.
pub(crate) fn problems(root: &Path) -> Result<Vec<String>> {
    let mut files = Vec::new();
    collect(root, &mut files)?;
    files.sort();
    let mut found = Vec::new();
    for path in files {
        let bytes = fs::read(&path).with_context(|| path.display().to_string())?;
        let name = path.strip_prefix(root).unwrap_or(&path).display().to_string();
        match String::from_utf8(bytes) {
            Ok(text) => {
                let all = check(&text).into_iter().chain(types_named(&name, &text));
                found.extend(all.map(|(n, p)| format!("{name}:{n}: {p}")));
            }
            Err(_) => found.push(format!("{name}:1: is not UTF-8")),
        }
    }
    Ok(found)
}

fn collect(dir: &Path, files: &mut Vec<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = entry.path();
        if entry.file_type()?.is_dir() {
            if !name.starts_with('.') && !name.starts_with("target") {
                collect(&path, files)?;
            }
        } else if path.extension().is_some_and(|e| e == "rs") {
            files.push(path);
        }
    }
    Ok(())
}

/// Checks one file: line numbers from 1 on, and what is wrong there.
fn check(text: &str) -> Vec<(usize, String)> {
    let lines: Vec<&str> = text.lines().collect();
    let mut found = Vec::new();
    if !lines.first().is_some_and(|l| l.starts_with("//! ")) {
        found.push((1, "does not open with `//! ` and what it is".into()));
    }
    if lines.len() > LINES_MAX {
        found.push((LINES_MAX + 1, format!("has {} lines, more than {LINES_MAX}", lines.len())));
    }
    for (i, line) in lines.iter().enumerate() {
        for mark in MARKS.iter().filter(|m| line.contains(**m)) {
            found.push((i + 1, format!("'{mark}' is a mark of unfinished work")));
        }
        if opens_unsafe(line) && !explained(&lines[..i]) {
            found.push((i + 1, "`unsafe` without a `// SAFETY:` comment above it".into()));
        }
    }
    found
}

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
            code.contains(name) || code.contains(&format!("{}::", name.replace('-', "_")))
        };
        if let Some(schema) = kinds::all().iter().find(|schema| named(&schema.name)) {
            let what =
                format!("names the resource type '{}': use a trait of its schema", schema.name);
            found.push((i + 1, what));
        }
    }
    found
}

fn opens_unsafe(line: &str) -> bool {
    let code = line.split("//").next().unwrap_or_default();
    // Put together so that this line does not find itself.
    [concat!("unsafe", " {"), concat!("unsafe", " impl")].iter().any(|u| code.contains(u))
}

/// Whether a SAFETY comment stands directly above, with nothing but comments, attributes and the
/// beginning of the same statement between.
fn explained(above: &[&str]) -> bool {
    for line in above.iter().rev().take(12).map(|l| l.trim()) {
        if line.contains("SAFETY:") {
            return true;
        }
        let same = line.starts_with("//") || line.starts_with("#[") || !line.ends_with([';', '}']);
        if !same || line.is_empty() {
            return false;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use wolfpack_lab::step::root;

    use super::*;

    #[test]
    fn the_workspace_is_tidy() {
        let found = problems(root()).unwrap();
        assert!(found.is_empty(), "{}", found.join("\n"));
    }

    #[test]
    fn untidy_things_are_found() {
        let what = |text: &str| check(text).into_iter().map(|(n, _)| n).collect::<Vec<_>>();
        assert_eq!(what("//! A file.\nfn f() {}\n"), Vec::<usize>::new());
        assert_eq!(what("fn f() {}\n"), [1]);
        assert_eq!(what(&format!("//! A file.\n{}(x);\n", concat!("dbg", "!"))), [2]);
        assert_eq!(what("//! A file.\nlet a = 1;\nlet x = unsafe { f() };\n"), [3]);
        assert_eq!(
            what("//! A file.\n// SAFETY: so.\nlet x = unsafe { f() };\n"),
            Vec::<usize>::new()
        );
        assert_eq!(what(&format!("//! A file.\n{}", "\n".repeat(LINES_MAX))), [LINES_MAX + 1]);
    }

    #[test]
    fn a_resource_type_is_named_in_its_own_files_only() {
        let named = |file: &str| {
            let code = "//! Not an ip-address.\nif kind == \"ip-address\" {}\n";
            let tests = "use kinds::ip_address::NAME;\n#[cfg(test)]\nmod tests {\n\"ip-address\"";
            let found = types_named(file, &format!("{code}{tests}"));
            found.into_iter().map(|(n, _)| n).collect::<Vec<_>>()
        };
        assert_eq!(named("core/src/resource.rs"), [2, 3]);
        for file in
            ["core/src/resource/tests.rs", "core/tests/rig/mod.rs", "admin/cli/src/import.rs"]
        {
            assert!(named(file).is_empty(), "{file}");
        }
    }

    /// What installs a library cannot need it to be built: on a fresh machine nothing would begin.
    #[test]
    fn the_project_s_commands_build_without_the_iscsi_library() {
        let mut tree = std::process::Command::new(env!("CARGO"));
        tree.args(["tree", "--offline", "-p", "xtask", "-e", "normal,build,features"]);
        let out = tree.current_dir(root()).output().unwrap();
        let said = String::from_utf8(out.stdout).unwrap();
        assert!(said.contains("wolfpack-diskarb"), "{}", String::from_utf8_lossy(&out.stderr));
        assert!(!said.contains(r#"wolfpack-diskarb feature "iscsi""#), "{said}");
    }
}
