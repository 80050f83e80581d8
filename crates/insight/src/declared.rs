//! Parses groups and resources from TOML. Keeps the line number of every value and reports all
//! errors at once. Pure.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use toml::de::{DeTable, DeValue};
use wolfpack_admin::api::ClusterStatus;

use crate::lines::Lines;

/// Properties that every group has, as `group set` takes them.
const GROUP: [&str; 16] = [
    "preferred",
    "priority",
    "failover_threshold",
    "failover_period_hours",
    "failback",
    "failback_limit",
    "patience_ms",
    "anti_affinity",
    "after",
    "every",
    "needs",
    "on_standby",
    "files",
    "files_except",
    "start_wait_s",
    "maintenance",
];
/// Properties that resources of all types have, as `resource set` takes them.
pub const RESOURCE: [&str; 11] = [
    "possible_owners",
    "weight",
    "maintenance",
    "restart_action",
    "restart_threshold",
    "restart_period_ms",
    "restart_delay_ms",
    "retry_period_ms",
    "looks_alive_ms",
    "is_alive_ms",
    "pending_timeout_ms",
];
/// What a resource is, beside its properties.
pub const IDENTITY: [&str; 3] = ["group", "type", "depends_on"];
/// Values that are lists.
const LISTS: [&str; 7] =
    ["preferred", "anti_affinity", "after", "every", "needs", "possible_owners", "depends_on"];

/// A value and where it stands.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Field {
    pub value: String,
    pub line: usize,
}

/// A group or resource.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Object {
    pub line: usize,
    pub fields: BTreeMap<String, Field>,
}

impl Object {
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.fields.get(key).map(|f| f.value.as_str())
    }
}

/// What a file declares.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Declared {
    pub groups: BTreeMap<String, Object>,
    pub resources: BTreeMap<String, Object>,
}

/// Something wrong, and its line.
pub type Wrong = (usize, String);

/// Reads a file.
///
/// # Errors
/// All that is wrong with it, by line.
pub fn parse(text: &str) -> Result<Declared, Vec<Wrong>> {
    parse_strictly(text).or_else(|_| parse_strictly(&wolfpack_types::text::plain_blanks(text)))
}

fn parse_strictly(text: &str) -> Result<Declared, Vec<Wrong>> {
    let lines = Lines::new(text);
    let line = |at: usize| lines.of(at);
    let (table, errors) = DeTable::parse_recoverable(text);
    let mut wrong: Vec<Wrong> = errors
        .iter()
        .map(|e| (e.span().map_or(1, |span| line(span.start)), e.message().to_owned()))
        .collect();
    let mut declared = Declared::default();
    for (kind, objects) in table.get_ref() {
        let at = line(kind.span().start);
        let into = match kind.get_ref().as_ref() {
            "group" => &mut declared.groups,
            "resource" => &mut declared.resources,
            other => {
                wrong.push((
                    at,
                    format!("'{other}' is unknown: expected [group.NAME] or [resource.NAME]"),
                ));
                continue;
            }
        };
        let Some(objects) = objects.get_ref().as_table() else {
            wrong.push((at, format!("write [{}.NAME]", kind.get_ref())));
            continue;
        };
        for (name, fields) in objects {
            let at = line(name.span().start);
            let Some(fields) = fields.get_ref().as_table() else {
                wrong.push((at, format!("write [{}.{}]", kind.get_ref(), name.get_ref())));
                continue;
            };
            let mut object = Object { line: at, fields: BTreeMap::new() };
            for (key, value) in fields {
                let line = line(key.span().start);
                let key = key.get_ref().to_string();
                match text_of(&key, value.get_ref()) {
                    Ok(value) => drop(object.fields.insert(key, Field { value, line })),
                    // That there is no such property matters more than its value.
                    Err(_) if kind.get_ref() == "group" && !GROUP.contains(&key.as_str()) => {
                        object.fields.insert(key, Field { value: String::new(), line });
                    }
                    Err(why) => wrong.push((line, format!("{key}: {why}"))),
                }
            }
            into.insert(name.get_ref().to_string(), object);
        }
    }
    check(&declared, &mut wrong);
    wrong.sort();
    wrong.dedup();
    if wrong.is_empty() { Ok(declared) } else { Err(wrong) }
}

fn text_of(key: &str, value: &DeValue<'_>) -> Result<String, String> {
    let policy = GROUP.contains(&key) || RESOURCE.contains(&key);
    match value {
        DeValue::String(s) => Ok(s.to_string()),
        DeValue::Integer(n) if n.radix() == 10 => Ok(n.as_str().to_owned()),
        DeValue::Boolean(yes) if policy => Ok(if *yes { "yes" } else { "no" }.to_owned()),
        DeValue::Boolean(yes) => Ok(yes.to_string()),
        DeValue::Array(items) if LISTS.contains(&key) => {
            let names = items.iter().map(|item| item.get_ref().as_str());
            let names: Option<Vec<&str>> = names.collect();
            names
                .map(|names| names.join(","))
                .ok_or_else(|| "expected names in the list".to_owned())
        }
        _ => Err("expected a text in quotes, a number, true or false".to_owned()),
    }
}

/// What can be seen without the cluster.
fn check(declared: &Declared, wrong: &mut Vec<Wrong>) {
    for group in declared.groups.values() {
        for (key, field) in group.fields.iter().filter(|(key, _)| !GROUP.contains(&key.as_str())) {
            let known = GROUP.join(", ");
            wrong.push((
                field.line,
                format!("a group has no property '{key}'; its properties are: {known}"),
            ));
        }
    }
    for (name, resource) in &declared.resources {
        for key in ["group", "type"] {
            if resource.get(key).is_none() {
                wrong.push((resource.line, format!("resource '{name}' needs '{key}'")));
            }
        }
    }
}

/// The groups and resources of a cluster as such a file.
#[must_use]
pub fn export(s: &ClusterStatus) -> String {
    let mut out = format!(
        "# Groups and resources of cluster {}. 'wolfpack config diff FILE' compares this file with \
         the\n# cluster, 'wolfpack config apply FILE' applies it, as a whole or not at all.\n",
        quoted(s.name.as_deref().unwrap_or_default())
    );
    // Writing to a String does not fail.
    for g in &s.groups {
        let _ = writeln!(out, "\n[group.{}]", quoted(&g.name));
        g.policy.iter().for_each(|(key, value)| write_field(&mut out, key, value));
    }
    for r in &s.resources {
        let _ = writeln!(out, "\n[resource.{}]", quoted(&r.name));
        write_field(&mut out, "group", &r.group);
        write_field(&mut out, "type", &r.kind);
        write_field(&mut out, "depends_on", &r.depends_on.join(","));
        let all = r.properties.iter().chain(&r.policy);
        all.for_each(|(key, value)| write_field(&mut out, key, value));
    }
    out
}

/// What was declared by other means as such a file.
#[must_use]
pub fn text(declared: &Declared) -> String {
    let mut out = String::new();
    for (kind, objects) in [("group", &declared.groups), ("resource", &declared.resources)] {
        for (name, object) in objects {
            // Writing to a String does not fail.
            let _ = writeln!(out, "\n[{kind}.{}]", quoted(name));
            let first = IDENTITY.iter().filter_map(|key| Some((*key, object.get(key)?)));
            let rest = object.fields.iter().map(|(key, field)| (key.as_str(), &*field.value));
            let rest = rest.filter(|(key, _)| !IDENTITY.contains(key));
            first.chain(rest).for_each(|(key, value)| write_field(&mut out, key, value));
        }
    }
    out
}

fn quoted(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}

fn write_field(out: &mut String, key: &str, value: &str) {
    let policy = GROUP.contains(&key) || RESOURCE.contains(&key);
    let value = if LISTS.contains(&key) {
        let items: Vec<String> = value.split(',').filter(|v| !v.is_empty()).map(quoted).collect();
        format!("[{}]", items.join(", "))
    } else if policy && value.parse::<u32>().is_ok() {
        value.to_owned()
    } else {
        quoted(value)
    };
    let plain = key.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_' || b == b'-');
    let key = if plain { key.to_owned() } else { quoted(key) };
    let _ = writeln!(out, "{key} = {value}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::status;

    #[test]
    fn what_is_exported_is_read_back() {
        let mut s = status();
        s.groups[0].policy = BTreeMap::from([
            ("preferred".into(), "a,b".into()),
            ("priority".into(), "2000".into()),
        ]);
        s.resources[0].policy = BTreeMap::from([("maintenance".into(), "no".into())]);
        s.resources[0].properties.insert("odd \"key\"".into(), "a\\b \"c\"\n".into());
        let text = export(&s);
        assert!(text.contains("preferred = [\"a\", \"b\"]\npriority = 2000\n"), "{text}");
        let read = parse(&text).unwrap_or_else(|wrong| panic!("{wrong:?}\n{text}"));
        assert_eq!(read.groups["web"].get("preferred"), Some("a,b"));
        let ip = &read.resources["ip"];
        assert_eq!((ip.get("depends_on"), ip.get("maintenance")), (Some("disk"), Some("no")));
        assert_eq!(ip.get("odd \"key\""), Some("a\\b \"c\"\n"));
    }

    #[test]
    fn all_mistakes_are_named_with_their_lines() {
        let text = "\
[group.web]
prefered = [\"a\"]
priority = 1.5
[nodes]
[resource.ip]
type = \"ip-address\"
depends_on = [1]
";
        let wrong = parse(text).unwrap_err();
        let lines: Vec<usize> = wrong.iter().map(|w| w.0).collect();
        assert_eq!(lines, [2, 3, 4, 5, 7], "{wrong:?}");
        assert!(wrong[0].1.contains("preferred, priority"), "{wrong:?}");
        // Broken TOML is no panic, and what is whole is looked at all the same.
        assert!(parse("[group.web\nx = = 1\n[resource.y]\n").unwrap_err().len() > 1);
    }
}
