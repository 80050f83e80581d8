//! The versions of the roles' packages after an update: where groups may return, and whose data is converted.

use wolfpack_admin::api::{ClusterStatus, NodeState};
use wolfpack_admin::jobs::Order;
use wolfpack_host::packages::compare_versions;
use wolfpack_types::objects::GroupState;

use crate::job::{Action, Job, Step};
use crate::machine::{Chore, Script};
use crate::role::{self, Instance};

/// The numbers with which the format of data may change. `postgresql-17` has them in its name.
#[must_use]
pub fn series(package: &str, version: &str) -> Vec<u64> {
    let upstream = version.split_once(':').map_or(version, |(_, rest)| rest);
    let upstream = upstream.split(['-', '+', '~']).next().unwrap_or(upstream);
    let all = Vec::from_iter(upstream.split(|c: char| !c.is_ascii_digit()).flat_map(str::parse));
    let count = if all.len() < 3 || package.starts_with("postgresql") { 1 } else { 2 };
    all.into_iter().take(count).collect()
}

pub(crate) fn steps(s: &ClusterStatus) -> Vec<Step> {
    let up = s.nodes.iter().filter(|n| n.state == NodeState::Up);
    let versions = up.map(|n| Step::run(&n.name, "", Script::Role(Chore::Versions)));
    versions.chain([Step::silent(Action::CompareVersions)]).collect()
}

/// The packages whose versions differ between two nodes.
fn unequal<'a>(
    job: &'a Job,
    role: &'a Instance,
    nodes: [&str; 2],
) -> Vec<(&'a String, [&'a String; 2])> {
    let [Some(a), Some(b)] = nodes.map(|node| job.facts.get(node)) else { return Vec::new() };
    let of_units = role
        .members()
        .flat_map(|role| &role.units)
        .filter_map(|unit| a.get(&format!("origin {unit}")));
    let all =
        role.members().flat_map(|role| &role.packages).chain(of_units).filter_map(|package| {
            let fact = format!("package {package}");
            Some((package, [a.get(&fact)?, b.get(&fact)?]))
        });
    all.filter(|(_, [a, b])| a != b).collect()
}

/// The roles that run on this node, if no other node would be left with an older program.
pub(crate) fn to_convert<'a>(
    s: &ClusterStatus,
    roles: &'a [Instance],
    job: &Job,
    node: &String,
) -> Vec<&'a Instance> {
    let here = roles.iter().filter(|role| {
        role.group(s)
            .is_some_and(|g| g.state == GroupState::Online && g.owner.as_ref() == Some(node))
    });
    here.filter(|role| role.nodes.iter().all(|other| unequal(job, role, [node, other]).is_empty()))
        .collect()
}

pub(crate) fn compare(s: &ClusterStatus, roles: &[Instance], job: &mut Job) {
    let Order::NodeUpdate(order) = &job.asked.order else { return };
    let mut lines = Vec::new();
    let mut failures = Vec::new();
    let mut barred = Vec::new();
    for role in roles {
        let Some((group, owner)) = role.group(s).and_then(|g| Some((&g.name, g.owner.as_ref()?)))
        else {
            continue;
        };
        let is_complete =
            order.nodes.is_empty() || role.nodes.iter().all(|node| order.nodes.contains(node));
        for node in &role.nodes {
            let all = unequal(job, role, [owner, node]);
            let Some((package, [ours, theirs])) = all.first() else { continue };
            let what = format!(
                "for group '{group}', package {package} has version '{ours}' on node {owner}, but '{theirs}' on {node}"
            );
            if is_complete {
                failures.push(what)
            } else {
                lines.push(format!("warning: {what}"))
            }
            if all.iter().any(|(name, [ours, theirs])| {
                compare_versions(theirs, ours).is_lt() || series(name, theirs) != series(name, ours)
            }) {
                barred.push((group, node));
            }
        }
    }
    let converting = s
        .nodes
        .iter()
        .filter(|n| !role::conversion(to_convert(s, roles, job, &n.name)).0.is_empty());
    let conversions = Vec::from_iter(converting.map(|n| {
        Step::run(&n.name, "have the applications convert their data", Script::Role(Chore::Convert))
    }));
    for step in &mut job.steps {
        let Action::Return(homes) = &mut step.action else { continue };
        let stay = homes.iter().filter(|home| barred.contains(home));
        lines.extend(stay.map(|(group, home)| {
            format!("group '{group}' does not return to node {home}, which has another version")
        }));
        homes.retain(|group, home| !barred.contains(&(group, home)));
    }
    if let Some(last) = job.steps.back_mut()
        && !failures.is_empty()
    {
        last.action = Action::Fail(format!(
            "the update has left unequal versions; see 'apt-mark showhold' and 'apt policy':\n{}",
            failures.join("\n")
        ));
    }
    job.summary.iter_mut().for_each(|summary| summary.steps += conversions.len());
    conversions.into_iter().for_each(|step| job.steps.insert(1, step));
    lines.iter().for_each(|line| job.say(line));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_is_what_may_change_the_format_of_data() {
        for (package, version, wanted) in [
            ("mariadb-server", "1:10.11.6-0+deb12u1", &[10, 11][..]),
            ("redis-server", "5:8.0.2-3", &[8, 0]),
            ("postgresql-15", "15.8-0+deb12u1", &[15]),
            ("wiki", "1.2", &[1]),
            ("missing", "", &[]),
        ] {
            assert_eq!(series(package, version), wanted);
        }
    }
}
