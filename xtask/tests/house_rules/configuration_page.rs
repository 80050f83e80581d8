//! House rule: `docs/configuration.md` explains every key and has the true defaults. A test, because
//! it needs the crate `types`, which `xtask` itself does not link.

use wolfpack_types::config::Config;
use wolfpack_types::times::{Profile, Times};

/// The sections of a node's configuration, each with a key that does not exist: the error names those that do.
const SECTIONS: [&str; 10] = [
    "no_such_key = 1",
    "[[network]]\nno_such_key = 1",
    "[[peer]]\nno_such_key = 1",
    "[[peer]]\n[[peer.fence]]\nno_such_key = 1",
    "[witness]\nno_such_key = 1",
    "[watchdog]\nno_such_key = 1",
    "[security]\nno_such_key = 1",
    "[recorder]\nno_such_key = 1",
    "[log]\nno_such_key = 1",
    "[times]\nno_such_key = 1",
];

/// What the page of the configuration lacks, by the types that read it.
fn keys(page: &str) -> Vec<String> {
    let mut found = Vec::new();
    for section in SECTIONS {
        let error = Config::parse(section).err().map(|e| e.to_string()).unwrap_or_default();
        let known = error.split_once("expected").map_or("", |(_, known)| known);
        let known: Vec<&str> = known.split('`').skip(1).step_by(2).collect();
        if known.is_empty() {
            found.push(format!("the keys of '{section}' cannot be found out: {error}"));
        }
        // Sections are headings: `[[peer.fence]]`.
        let there =
            |key: &str| page.contains(&format!("`{key}`")) || page.contains(&format!("{key}]"));
        found.extend(
            known
                .into_iter()
                .filter(|key| !there(key))
                .map(|key| format!("`{key}` is not explained")),
        );
    }
    found.extend(
        times()
            .into_iter()
            .filter(|row| !page.contains(row))
            .map(|row| format!("the table lacks '{row}'")),
    );
    found
}

/// The beginning of each row of the table of times: key and defaults.
fn times() -> Vec<String> {
    let profiles = [Profile::Standard, Profile::Fast, Profile::Turbo, Profile::Wan];
    let profiles = profiles.map(|p| serde_json::to_value(Times::of(p)).unwrap_or_default());
    let value =
        |of: &serde_json::Value| match (of.as_u64(), of["secs"].as_u64(), of["nanos"].as_u64()) {
            (None, Some(secs), Some(nanos)) => secs * 1000 + nanos / 1_000_000,
            (number, ..) => number.unwrap_or_default(),
        };
    let names = profiles[0].as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    let rows = names.map(|(name, first)| {
        let unit = if first.is_u64() { "" } else { "_ms" };
        let values = profiles.each_ref().map(|p| value(&p[name]).to_string()).join(" | ");
        format!("| `{name}{unit}` | {values} |")
    });
    rows.collect()
}

#[test]
fn every_key_is_explained() {
    let found = keys(include_str!("../../../docs/configuration.md"));
    assert!(found.is_empty(), "docs/configuration.md:\n{}", found.join("\n"));
    assert!(keys("").len() > 50, "{:?}", keys(""));
}
