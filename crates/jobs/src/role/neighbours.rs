//! Orders the survey of the nodes before an application moves in, and judges what it has found.

use std::collections::BTreeSet;

use wolfpack_admin::api::ClusterStatus;
use wolfpack_admin::copies::size;
use wolfpack_admin::jobs::{ExistingData, NewRole};

use super::Instance;
use super::fitness::number;
use super::parts::unit_of;
use crate::goal::resources;
use crate::job::{Facts, Job};
use crate::survey::{self, Survey};

/// Fresh installations differ by less.
const DATA_NOISE_BYTES: u64 = 4 << 20;

/// `entering`: what is new on this node.
pub(crate) fn survey_of(s: &ClusterStatus, job: &Job, entering: &Instance) -> Survey {
    let whole = job.role.as_ref().map(Instance::whole).unwrap_or_default();
    let former =
        job.former.clone().filter(|former| former.nodes.contains(&s.node)).unwrap_or_default();
    let by_hand = resources(s, whole.group_name(s)).filter_map(|r| unit_of(&r.kind, &r.properties));
    // With a new address the check cannot pass yet.
    let is_tried = |unit: &str, check: &str| {
        !check.is_empty()
            && former.services().all(|(_, old, was)| {
                old != unit || was != check && former.address() == whole.address()
            })
    };
    let checks = whole.services().filter(|(_, unit, check)| is_tried(unit, check));
    let unreplicated =
        job.role.iter().flat_map(Instance::members).filter(|role| role.replicated.is_empty());
    let writers =
        unreplicated.flat_map(|role| &role.units).filter(|unit| entering.units.contains(unit));
    Survey {
        group: whole.group_name(s).clone(),
        address: whole.value("address").into(),
        data: entering.data.clone(),
        checkpoints: whole
            .copied()
            .into_iter()
            .filter(|path| !former.carried().contains(path))
            .collect(),
        listed: whole.listed.clone(),
        carried: whole.carried(),
        entering: entering.units.clone(),
        units: whole.units.iter().cloned().chain(by_hand).chain(former.whole().units).collect(),
        writers: writers.cloned().collect(),
        programs: entering.programs.clone(),
        files: whole.files.keys().cloned().collect(),
        ignored: whole.found.ignored.clone(),
        checks: checks.map(|(_, unit, check)| (unit, check.into())).collect(),
        will_be_configured: !entering.scripts.configure.is_empty(),
    }
}

/// Records which units have started at boot, and in which order those of different parts start.
pub(super) fn learn(role: &mut Instance, job: &Job) {
    let Some(facts) = role.nodes.first().and_then(|source| job.facts.get(source)) else { return };
    let whole = role.whole();
    role.found.enabled.extend(whole.units_in(facts, "enabled"));
    let part_of = |unit: &String| role.members().position(|role| role.units.contains(unit));
    let mut order = role.found.order.clone();
    for (later, unit, _) in whole.services() {
        for (earlier, other, check) in
            whole.services().filter(|(_, other, _)| part_of(other) != part_of(&unit))
        {
            let has = |relation: &str| {
                facts
                    .get(&format!("{relation} {unit}"))
                    .is_some_and(|all| all.split(' ').any(|u| u == other))
            };
            // The check of a web server may need the backend that is merely ordered after it.
            if (has("requires") || has("after") && !check.starts_with("http"))
                && !order.contains(&(earlier.clone(), later.clone()))
            {
                order.insert((later.clone(), earlier.clone()));
            }
        }
    }
    role.found.order = order;
}

/// What must be settled first. All else is said as a warning.
pub(super) fn problems(entering: &Instance, wish: &NewRole, job: &mut Job) -> Vec<String> {
    let mut problems = Vec::new();
    let mut named = BTreeSet::new();
    let all = job.facts.clone();
    for (node, facts) in entering.nodes.iter().filter_map(|node| all.get_key_value(node)) {
        for (fact, text) in facts {
            match fact.split_once(' ').unwrap_or_default() {
                ("file", path)
                    if entering.files.contains_key(path)
                        && (job.former.is_none() || text != "present") =>
                {
                    problems.push(format!("on node {node}, {path} is in the way"))
                }
                ("neighbour" | "warning", _) if !named.insert(fact) => {}
                ("neighbour", _) => problems.push(format!("on node {node}, {text}")),
                ("warning", _) => job.say(&format!("warning: on node {node}, {text}")),
                _ => {}
            }
        }
        let source = &entering.nodes[0];
        if wish.from.is_some()
            || wish.existing_data == Some(ExistingData::Keep)
            || job.former.as_ref().is_some_and(|former| !former.nodes.contains(node))
        {
            continue;
        }
        let there = number(&all, node, "bytes");
        let here = number(&all, source, "bytes");
        let more = if there > here + DATA_NOISE_BYTES {
            Some(format!("{} of data and {source} has {}", size(there), size(here)))
        } else {
            all.get(source)
                .and_then(|model| own_file(facts, model))
                .map(|file| format!("{file}, which differs or is missing on {source}"))
        };
        problems.extend(more.map(|more| format!("node {node} has {more}: choose with --from")));
    }
    problems
}

/// A file that suggests that this node is the real server, and not the source.
fn own_file(facts: &Facts, source: &Facts) -> Option<String> {
    facts.iter().find_map(|(fact, list)| {
        let top = fact.strip_prefix("own ")?;
        let [theirs, ours] =
            [list, source.get(fact)?].map(|list| BTreeSet::from_iter(list.split_terminator('|')));
        // Two fresh servers may name their data differently.
        let counts = ours.len() < survey::OWN_FILES_MAX
            && (top.starts_with("/etc/") || ours.is_subset(&theirs));
        let name = theirs.difference(&ours).next().filter(|_| counts)?.split('#').next()?;
        Some(format!("{top}{name}"))
    })
}
