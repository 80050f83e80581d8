//! The properties of a replica that its keeper takes while the server runs.

use std::collections::BTreeMap;

use wolfpack_types::valid_name;

use crate::built_in::Given;
use crate::properties::bad;
use crate::schema::{PropertyError, PropertySchema, ValueKind, optional, typed};

const COMMITS: &str = "commits";
const ASYNCHRONOUS: &str = "asynchronous";
pub(super) const SETTINGS: &str = "settings";
pub const LISTEN: &str = "listen";
pub(super) const LIVE: [&str; 4] = [COMMITS, ASYNCHRONOUS, SETTINGS, LISTEN];

/// Beginnings of the names of settings that the keeper decides, or that would read other files.
const RESERVED: [&str; 15] = [
    "config_file",
    "data_directory",
    "hba_file",
    "include",
    "listen_addresses",
    "primary_conninfo",
    "primary_slot_name",
    "recovery_target",
    "restart_after_crash",
    "synchronized_standby_slots",
    "synchronous_standby_names",
    "wal_log_hints",
    "external_pid_file",
    "ident_file",
    "promote_trigger_file",
];
/// Settings with which no standby works.
const HARMFUL: [(&str, &str); 2] = [("wal_level", "minimal"), ("max_wal_senders", "0")];

pub(super) fn schema() -> [PropertySchema; 4] {
    let modes = ValueKind::Choice(["synchronous", "strict"].map(Into::into).into());
    [
        typed(
            COMMITS,
            modes,
            false,
            Some("synchronous"),
            "With 'strict', commits wait while there is no standby (PostgreSQL).",
        ),
        optional(
            ASYNCHRONOUS,
            "Nodes for which commits never wait, and which never take over, separated by commas.",
            None,
        ),
        optional(
            SETTINGS,
            "Settings of all servers as NAME=VALUE, separated by semicolons (PostgreSQL).",
            None,
        ),
        typed(
            LISTEN,
            ValueKind::Choice(["all", "group"].map(Into::into).into()),
            false,
            None,
            "With 'group', it listens only where its configuration says and at its groups' addresses (default: all).",
        ),
    ]
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Options {
    /// R9.
    pub is_strict: bool,
    pub asynchronous: Vec<String>,
    /// The server does not listen on all addresses.
    pub listens_for_group: bool,
    /// The values are without quotes.
    pub settings: BTreeMap<String, String>,
}

impl Options {
    /// # Errors
    /// What is wrong with them.
    pub fn read(given: &Given) -> Result<Self, PropertyError> {
        let get = |name: &str| given.get(name).map_or("", String::as_str);
        let nodes = get(ASYNCHRONOUS).split(',').map(str::trim).filter(|node| !node.is_empty());
        let options = Self {
            is_strict: get(COMMITS) == "strict",
            listens_for_group: get(LISTEN) == "group",
            asynchronous: nodes.map(Into::into).collect(),
            settings: settings(get(SETTINGS)).map_err(|why| bad(SETTINGS, why))?,
        };
        if !options.asynchronous.iter().all(|node| valid_name(node)) {
            return Err(bad(ASYNCHRONOUS, "expected names of nodes, separated by commas"));
        }
        let used = [(COMMITS, options.is_strict), (SETTINGS, !options.settings.is_empty())];
        match used.iter().find(|(_, is_used)| *is_used && get("engine") != "postgresql") {
            Some((name, _)) => Err(bad(name, "only the engine postgresql has this")),
            None => Ok(options),
        }
    }

    /// The settings as `postgresql.conf` has them.
    #[must_use]
    pub fn setting_lines(&self) -> String {
        let line = |(name, value): (&String, &String)| {
            format!("{name} = '{}'\n", value.replace('\\', r"\\").replace('\'', "''"))
        };
        self.settings.iter().map(line).collect()
    }

    #[must_use]
    pub fn is_asynchronous(&self, node: &str) -> bool {
        self.asynchronous.iter().any(|name| name.eq_ignore_ascii_case(node))
    }
}

/// As in `postgresql.conf`, a value may be in single quotes, which protect semicolons.
fn settings(text: &str) -> Result<BTreeMap<String, String>, String> {
    let mut all = BTreeMap::new();
    let mut is_quoted = false;
    let items: Vec<&str> = text
        .split(|c| {
            is_quoted ^= c == '\'';
            matches!(c, ';' | '\n') && !is_quoted
        })
        .collect();
    if is_quoted {
        return Err("a single quote is not closed".into());
    }
    for item in items.into_iter().map(str::trim).filter(|item| !item.is_empty()) {
        let (name, value) = item.split_once('=').unwrap_or_default();
        let name = name.trim().to_ascii_lowercase();
        let value = value.trim();
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "_.".contains(c);
        if name.is_empty() || !name.chars().all(is_plain) || value.contains(char::is_control) {
            return Err(format!(
                "expected NAME=VALUE, not '{:.60}'",
                item.escape_debug().to_string()
            ));
        }
        let inner = value.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
        let value = inner.map_or_else(|| value.into(), |inner| inner.replace("''", "'"));
        if ["port", "hot_standby"].contains(&&*name) || RESERVED.iter().any(|r| name.starts_with(r))
        {
            return Err(format!("the cluster decides '{name}'"));
        }
        if HARMFUL.contains(&(&name, &value.to_ascii_lowercase())) {
            return Err(format!("no standby works with {name}={value}"));
        }
        if all.insert(name.clone(), value).is_some() {
            return Err(format!("'{name}' is given twice"));
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_read_as_people_write_them() {
        let text = " Work_Mem = 8MB;\r\narchive_command='a; echo ''b''' ;search_path=a, b;hot_standby_feedback=;";
        let expected = [
            ("archive_command", "a; echo 'b'"),
            ("hot_standby_feedback", ""),
            ("search_path", "a, b"),
            ("work_mem", "8MB"),
        ];
        assert_eq!(settings(text), Ok(expected.map(|(n, v)| (n.into(), v.into())).into()));
    }

    #[test]
    fn mistakes_are_named() {
        for (engine, name, value, why) in [
            ("postgresql", SETTINGS, "work_mem 8MB", "expected NAME=VALUE"),
            ("postgresql", SETTINGS, "a='b\nport=1'", "expected NAME=VALUE"),
            ("postgresql", SETTINGS, "a='b", "not closed"),
            ("postgresql", SETTINGS, "a=1; A=2", "twice"),
            ("postgresql", SETTINGS, "recovery_target_time=now", "the cluster decides"),
            ("postgresql", SETTINGS, "wal_level=Minimal", "no standby works"),
            ("postgresql", ASYNCHRONOUS, "b c", "names of nodes"),
            ("mariadb", COMMITS, "strict", "only the engine postgresql"),
        ] {
            let given = [("engine", engine), (name, value)].map(|(n, v)| (n.into(), v.into()));
            let refusal = Options::read(&given.into()).unwrap_err().to_string();
            assert!(refusal.contains(why), "{value}: {refusal}");
        }
    }
}
