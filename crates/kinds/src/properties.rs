//! Properties common to many resource types, and building blocks for the properties of several
//! types. Pure, so that the locker can validate with it before a resource is created, and the
//! resource monitor can parse with it before a resource is started.

pub mod outside;
pub mod resolved;

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_types::{checkpoints, secrets};

use crate::schema::{PropertySchema, ValueKind, common, parse_bytes};

pub use crate::schema::{PropertyError, VALUE_BYTES_MAX};

/// The shortest deadlock timeout, and its default: 5 minutes, as in MSCS.
const DEADLOCK_MS_MIN: i64 = 1_000;
pub const DEADLOCK_TIMEOUT_DEFAULT: Duration = Duration::from_mins(5);

/// What resources of all types know.
pub const COMMON: &[PropertySchema] = &[
    common(
        "separate_monitor",
        ValueKind::Boolean,
        Some("false"),
        "Whether it runs in a separate resource monitor, so that a crash affects no other \
         resource.",
    ),
    common(
        "deadlock_timeout_ms",
        ValueKind::Integer { min: DEADLOCK_MS_MIN, max: 86_400_000 },
        Some("300000"),
        "Milliseconds after which an entry point that has not returned counts as deadlocked, and \
         its resource monitor is replaced.",
    ),
    common(
        checkpoints::NAME,
        ValueKind::Files,
        None,
        "Files and directories on the nodes' own disks that move with it: copied to the cluster \
         when they change, and restored before it comes online on another node.",
    ),
];

/// What resources of all types that run processes know: limits of the resource's control group.
pub const LIMITS: &[PropertySchema] = &[
    common(
        "memory_max",
        ValueKind::Bytes { min: 1 << 20, max: 1 << 50 },
        None,
        "Memory limit for all its processes together; above it the kernel kills one of them.",
    ),
    common(
        "cpu_max",
        ValueKind::Integer { min: 1, max: 100_000 },
        None,
        "Limit for the processor time of all its processes together, in percent of one processor.",
    ),
    common(
        "pids_max",
        ValueKind::Integer { min: 1, max: 4_194_304 },
        None,
        "Limit for its number of processes and threads; above it fork fails.",
    ),
];

/// What of a resource's control group is its load: `memory` or `processor`.
pub const MEASURE_LOAD: &str = "measure_load";

/// That property, which types have whose resources have control groups.
#[must_use]
pub fn measure_load() -> PropertySchema {
    common(
        MEASURE_LOAD,
        ValueKind::Choice(vec!["memory".into(), "processor".into()]),
        None,
        "What is measured as its load: the memory of its processes in MiB, or their processor time \
         in percent of one processor. It needs a weight in the same unit.",
    )
}

/// What processes of a resource may not do.
pub const SANDBOX: &[PropertySchema] = &[
    common(
        "user",
        ValueKind::Text,
        None,
        "The user that runs it, by name or number, with the groups of that user (default: root).",
    ),
    common(
        "no_new_privileges",
        ValueKind::Boolean,
        Some("false"),
        "Whether its processes can never gain privileges, for example by set-user-ID programs.",
    ),
    common(
        "private_tmp",
        ValueKind::Boolean,
        Some("false"),
        "Whether it has its own empty /tmp and /var/tmp, which are removed with it.",
    ),
    common(
        "read_only_system",
        ValueKind::Boolean,
        Some("false"),
        "Whether /usr, /boot and /etc are read-only for it.",
    ),
    common(
        CLUSTER_SOCKET,
        ValueKind::Boolean,
        Some("false"),
        "Whether it gets its own socket to the cluster, for its keys and the events of its group.",
    ),
];

/// See [`wolfpack_admin::scope`].
pub const CLUSTER_SOCKET: &str = "cluster_socket";

/// Checked common properties.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CommonProperties {
    /// It has a resource monitor of its own.
    pub separate_monitor: bool,
    pub deadlock_timeout: Duration,
}

impl CommonProperties {
    /// Reads them from the properties of a resource; what was not checked before counts as absent.
    #[must_use]
    pub fn of(properties: &BTreeMap<String, String>) -> Self {
        let get = |name: &str| properties.get(name);
        let ms = get("deadlock_timeout_ms").and_then(|text| text.parse().ok());
        Self {
            separate_monitor: get("separate_monitor").is_some_and(|v| v == "true"),
            deadlock_timeout: ms.map_or(DEADLOCK_TIMEOUT_DEFAULT, Duration::from_millis),
        }
    }
}

/// Checked properties of a resource's processes.
#[derive(Clone, PartialEq, Eq, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct ProcessProperties {
    /// Bytes.
    pub memory_max: Option<u64>,
    /// Percent of one processor.
    pub cpu_max: Option<u32>,
    pub pids_max: Option<u32>,
    pub user: Option<String>,
    pub no_new_privileges: bool,
    pub private_tmp: bool,
    pub read_only_system: bool,
}

impl ProcessProperties {
    /// Reads them from the properties of a resource, which were checked by the schema.
    #[must_use]
    pub fn of(properties: &BTreeMap<String, String>) -> Self {
        let get = |name: &str| properties.get(name).map(String::as_str);
        let flag = |name| get(name) == Some("true");
        Self {
            memory_max: get("memory_max").and_then(parse_bytes),
            cpu_max: get("cpu_max").and_then(|text| text.parse().ok()),
            pids_max: get("pids_max").and_then(|text| text.parse().ok()),
            user: get("user").filter(|u| !u.is_empty()).map(Into::into),
            no_new_privileges: flag("no_new_privileges"),
            private_tmp: flag("private_tmp"),
            read_only_system: flag("read_only_system"),
        }
    }

    /// The same user and sandbox, without limits.
    #[must_use]
    pub fn unlimited(self) -> Self {
        Self { memory_max: None, cpu_max: None, pids_max: None, ..self }
    }
}

pub(crate) fn bad(name: &str, why: impl Into<String>) -> PropertyError {
    PropertyError::Value { name: name.into(), why: why.into() }
}

/// Reads environment variables: NAME=VALUE, separated by semicolons.
pub(crate) fn variables(text: &str) -> Result<Vec<(String, String)>, PropertyError> {
    let mut out = Vec::new();
    for (number, part) in (1..).zip(text.split(';')).filter(|(_, part)| !part.trim().is_empty()) {
        // The part is not quoted: it may be the rest of a password.
        let (name, value) = part.split_once('=').ok_or_else(|| {
            let advice = format!("for a value with ';', use NAME={}/PATH", secrets::FILE_PREFIX);
            bad("environment", format!("part {number} is not NAME=VALUE; {advice}"))
        })?;
        let name = name.trim();
        let good = !name.is_empty()
            && !name.starts_with(|c: char| c.is_ascii_digit())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        if !good {
            return Err(bad("environment", format!("part {number} has no valid variable name")));
        }
        if name.starts_with("WOLFPACK_") {
            return Err(bad(
                "environment",
                format!("'{name}': names that begin with WOLFPACK_ are reserved"),
            ));
        }
        out.push((name.into(), value.into()));
    }
    Ok(out)
}

/// Splits a line into words as a POSIX shell quotes them: blanks separate; '...' is literal; in
/// "..." a backslash protects `"`, `\`, `$` and a back quote; elsewhere it protects any character.
/// Nothing is expanded: `$HOME` and `*` stay as they are.
///
/// # Errors
/// A quote that is not closed, or a backslash at the end.
pub fn split_words(line: &str) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        match c {
            '\'' | '"' => quoted(c, &mut chars, word.get_or_insert_default())?,
            '\\' => {
                let next = chars.next().ok_or("ends with a backslash")?;
                word.get_or_insert_default().push(next);
            }
            c if c.is_whitespace() => words.extend(word.take()),
            c => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    Ok(words)
}

fn quoted(quote: char, chars: &mut std::str::Chars<'_>, word: &mut String) -> Result<(), String> {
    let open = || format!("a quote {quote} is not closed");
    loop {
        let c = chars.next().ok_or_else(open)?;
        if c == quote {
            return Ok(());
        }
        if c == '\\' && quote == '"' {
            let next = chars.next().ok_or_else(open)?;
            if !matches!(next, '"' | '\\' | '$' | '`') {
                word.push('\\');
            }
            word.push(next);
        } else {
            word.push(c);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_split_like_a_shell() {
        let words = |s: &str| split_words(s).unwrap();
        assert_eq!(words("a  b\tc"), ["a", "b", "c"]);
        assert_eq!(words("a'b c'd \"\" ''"), ["ab cd", "", ""]);
        assert_eq!(words(r#""a\"b\\c\n" \$x *"#), [r#"a"b\c\n"#, "$x", "*"]);
        assert!(words("").is_empty());
        assert!(split_words("a\\").is_err());
        assert!(split_words("\"a\\").is_err());
    }
}
