//! Judges the facts that the nodes have reported about a role.

use std::collections::BTreeMap;

use super::Instance;
use super::expand::start_guard_path;
use crate::job::Facts;

/// What only a person can repair, one line each: missing packages, other versions, other user numbers.
pub(super) fn differences(role: &Instance, all: &BTreeMap<String, Facts>) -> Vec<String> {
    let nodes: Vec<_> = role.nodes.iter().filter_map(|node| all.get_key_value(node)).collect();
    let Some(&(first, model)) = nodes.first() else { return Vec::new() };
    let mut found = Vec::new();
    for (node, facts) in nodes {
        if let Some((own, other)) = other_system(facts, model) {
            found.push(format!(
                "node {node} runs {own} and {first} runs {other}, with other versions of the role's \
                 packages: upgrade the older system, or install the same versions on both"
            ));
            continue;
        }
        let missing = facts.iter().filter(|(_, value)| value.is_empty());
        let missing: Vec<_> =
            missing.filter_map(|(fact, _)| fact.strip_prefix("package ")).collect();
        if !missing.is_empty() {
            // Its users and units come with them.
            found.push(format!(
                "node {node} lacks packages: run 'apt install {}' there",
                missing.join(" ")
            ));
            continue;
        }
        for (fact, value) in facts {
            let other = model.get(fact).filter(|other| *other != value && !other.is_empty());
            let problem = match (fact.split_once(' ').unwrap_or((fact, "")), other) {
                (("problem", _), _) => value.clone(),
                (("user" | "group", _), _) if value.is_empty() => format!("there is no {fact}"),
                (("package", _), Some(other)) => {
                    format!(
                        "{fact} has version {value}, but {other} on {first}: update the older one"
                    )
                }
                ((kind @ ("user" | "group"), name), Some(other)) => format!(
                    "{fact} has the number {value}, but {other} on {first}: change it with \
                     '{kind}mod -{kind:.1} {other} {name}', and the owner of its files with it"
                ),
                (("unit", unit), _) => match value.split(' ').next().unwrap_or_default() {
                    "loaded" => continue,
                    "not-found" if role.may_lack(unit) => continue,
                    _ if role.files.keys().any(|path| path.rsplit('/').next() == Some(unit)) => {
                        continue;
                    }
                    state => format!("{fact} is {state}"),
                },
                _ => continue,
            };
            found.push(format!("on node {node}, {problem}"));
        }
    }
    found
}

/// The systems of two nodes, if they differ and so does a package that `model` has.
fn other_system<'a>(facts: &'a Facts, model: &'a Facts) -> Option<(&'a String, &'a String)> {
    let own = facts.get("system")?;
    let other = model.get("system")?;
    let mut installed =
        model.iter().filter(|(fact, v)| fact.starts_with("package ") && !v.is_empty());
    (own != other && installed.any(|(fact, v)| facts.get(fact) != Some(v))).then_some((own, other))
}

/// What a node lacks of the preparation that `role create` gives it.
pub(super) fn unprepared(role: &Instance, facts: &Facts, may_run: bool) -> Vec<String> {
    let files = role.files.keys().filter(|path| !facts.contains_key(&format!("file {path}")));
    let mut found: Vec<String> = files.map(|path| format!("{path} is missing")).collect();
    for unit in &role.units {
        let states = facts.get(&format!("unit {unit}")).into_iter().flat_map(|all| all.split(' '));
        found.extend(states.filter_map(|state| match state {
            "enabled" | "enabled-runtime" if !role.files.contains_key(&start_guard_path(unit)) => {
                Some(format!("{unit} starts at boot"))
            }
            "active" if !may_run => Some(format!("{unit} runs outside the cluster")),
            _ => None,
        }));
    }
    found
}

/// A fact that is a number; 0 without it.
pub(super) fn number(all: &BTreeMap<String, Facts>, node: &str, fact: &str) -> u64 {
    all.get(node).and_then(|facts| facts.get(fact)?.parse().ok()).unwrap_or(0)
}
