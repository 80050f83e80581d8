//! Groups that run on several nodes: where they run, and what is wrong with their instances and copies.

use std::collections::BTreeSet;

use wolfpack_admin::api::{ClusterStatus, GroupStatus, ResourceStatus};
use wolfpack_admin::copies::size;
use wolfpack_admin::instances::{InstanceStatus, ReplicaStatus};
use wolfpack_admin::replica::{PromotionCost, Role};
use wolfpack_kinds::replica::{self, Options};
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::objects::{GroupState, ResourceState, Wanted};

use crate::problems::{Code, Problem};

/// A promotion has to apply the lag first, which takes seconds from about here on.
const LAG_BYTES: u64 = 256 << 20;

/// The nodes on which something of a group runs.
pub fn nodes(g: &GroupStatus) -> impl Iterator<Item = &String> {
    let running = g.instances.iter().filter(|i| i.state != GroupState::Offline).map(|i| &i.node);
    g.owner.iter().filter(|_| g.state != GroupState::Offline).chain(running)
}

/// The groups and clones that run on a node. A group that is offline is no work of its owner.
pub fn running_on<'a>(
    node: &str,
    groups: &'a [GroupStatus],
) -> impl Iterator<Item = &'a GroupStatus> {
    groups.iter().filter(move |group| nodes(group).any(|on| on == node))
}

/// Its owner, or its instances in a few words each.
#[must_use]
pub fn place(g: &GroupStatus) -> Option<String> {
    let one = |i: &InstanceStatus| match (i.state, i.replica) {
        (GroupState::Online, _) if i.is_stopped() => format!("{} (stopped)", i.node),
        (GroupState::Online, None) => i.node.clone(),
        (GroupState::Online, Some(replica)) => format!("{} ({})", i.node, part(replica)),
        (state, _) => format!("{} ({state})", i.node),
    };
    let all: Vec<String> = g.instances.iter().map(one).collect();
    if all.is_empty() { g.owner.clone() } else { Some(all.join(", ")) }
}

fn part(replica: ReplicaStatus) -> String {
    let quality = match replica.role {
        Role::Standby if !replica.good => ", cannot take over",
        Role::Standby if replica.may_lose => ", may lack the last writes",
        _ => "",
    };
    let lag = (replica.lag_bytes > 0).then(|| format!(", {} behind", size(replica.lag_bytes)));
    format!("{}{quality}{}", replica.role, lag.unwrap_or_default())
}

fn good(g: &GroupStatus) -> impl Iterator<Item = &InstanceStatus> {
    g.instances.iter().filter(|i| i.replica.is_some_and(|replica| replica.good))
}

/// Why a replicated group could not lose its primary.
#[must_use]
pub fn single_copy(g: &GroupStatus) -> Option<String> {
    let primary =
        g.instances.iter().find(|i| i.replica.is_some_and(|r| r.role == Role::Primary))?;
    let is_alone = !good(g).any(|i| i.node != primary.node && i.state == GroupState::Online);
    is_alone.then(|| {
        format!("only one copy of group '{}' is good: that on node {}", g.name, primary.node)
    })
}

/// The node for which all running servers wait: none of them has a good copy.
pub(crate) fn awaited_copy(g: &GroupStatus) -> Option<&String> {
    let is_down = |i: &InstanceStatus| matches!(i.state, GroupState::Offline | GroupState::Failed);
    let stands_by = |i: &InstanceStatus| i.replica.is_none_or(|r| r.role != Role::Primary);
    let mut running = g.instances.iter().filter(|i| i.state == GroupState::Online).peekable();
    let waits = running.peek().is_some() && running.all(stands_by) && good(g).all(is_down);
    good(g).next().filter(|_| waits).map(|i| &i.node)
}

fn choice(group: &str) -> String {
    format!("'wolfpack group choose {group} --keep NODE' gives up what only the other copies have")
}

fn start_or_choose(group: &str, node: &str) -> String {
    format!(
        "start or repair node {node}, which has an up-to-date copy. If it is lost, {}",
        choice(group)
    )
}

/// To its writers such a database is down, although all of it is online.
pub(crate) fn waiting_commits(r: &ResourceStatus, groups: &[GroupStatus]) -> Option<Problem> {
    if r.kind != replica::NAME || !Options::read(&r.properties).ok()?.is_strict {
        return None;
    }
    single_copy(groups.iter().find(|g| g.name == r.group)?)?;
    let what = format!("in group '{}', all commits wait until a standby is back", r.group);
    let advice = format!(
        "'wolfpack resource set {} --set commits=synchronous' lets them pass on one copy",
        r.name
    );
    Some(Code::CommitsWait.error(&[&r.group], what, advice))
}

/// Each concern of a resource, with the nodes that have it. The status of the resource is that of its
/// worst instance, so a rebuild of a standby would hide the primary's concerns for hours.
pub(crate) fn concerns<'a>(
    r: &'a ResourceStatus,
    groups: &[&'a GroupStatus],
) -> Vec<(&'a Concern, BTreeSet<&'a str>)> {
    // A stop on request outlasts a change of owner, after which the resource is offline.
    let counts =
        r.state == ResourceState::Online || r.concerns.iter().any(Concern::is_requested_stop);
    let shown = if counts { r.node.as_ref() } else { None };
    let instances = groups.iter().filter(|g| g.name == r.group).flat_map(|g| &g.instances);
    let of_instances = instances.filter_map(|i| Some((&i.node, i.concerns.get(&r.name)?)));
    let mut found: Vec<(&Concern, BTreeSet<&str>)> = Vec::new();
    for (node, concerns) in of_instances.chain(shown.map(|node| (node, &r.concerns))) {
        for concern in concerns {
            match found.iter_mut().find(|(known, _)| *known == concern) {
                Some((_, nodes)) => drop(nodes.insert(node)),
                None => found.push((concern, BTreeSet::from([node.as_str()]))),
            }
        }
    }
    found
}

/// The first health check that does not pass: of a group's resources, or of its servers on some nodes.
pub fn failing_check<'a>(
    s: &'a ClusterStatus,
    group: &GroupStatus,
    members: impl Iterator<Item = &'a ResourceStatus>,
    is_meant: impl Fn(&String) -> bool,
) -> Option<String> {
    let needed = group.needs.iter().filter_map(|name| s.groups.iter().find(|g| g.name == *name));
    let servers = needed.flat_map(|g| &g.instances).filter(|i| is_meant(&i.node));
    let own = members.map(|r| (r.node.as_deref().unwrap_or("no node"), (&r.name, &r.concerns)));
    let of_servers = servers.flat_map(|i| i.concerns.iter().map(|entry| (i.node.as_str(), entry)));
    own.chain(of_servers).find_map(|(node, (name, concerns))| {
        let is_bad = |kind| matches!(kind, ConcernKind::Check | ConcernKind::CutOff);
        let concern = concerns.iter().find(|concern| is_bad(concern.kind))?;
        Some(format!("resource '{name}' on {node}: {}", concern.what))
    })
}

/// Why no instance serves, if none does.
pub(crate) fn outage(g: &GroupStatus) -> Option<Problem> {
    let name = &g.name;
    if g.wanted == Wanted::Offline
        || g.as_wanted
        || g.instances.iter().any(|i| i.state == GroupState::Online)
    {
        return None;
    }
    let what = format!("group '{name}' is online on no node: {}", g.because);
    let is_starting = |i: &InstanceStatus| i.state == GroupState::Pending && i.why.is_empty();
    let why = format!("'wolfpack why group {name}' has the details");
    Some(match good(g).next() {
        _ if g.instances.iter().any(is_starting) => Code::GroupDown.warning(&[name], what, why),
        Some(i) => Code::GroupDown.error(&[name], what, start_or_choose(name, &i.node)),
        None if g
            .instances
            .iter()
            .any(|i| i.replica.is_some() && i.state == GroupState::Pending) =>
        {
            Code::GroupDown.error(
                &[name],
                what,
                format!("no copy is known to be good: {}", choice(name)),
            )
        }
        None => Code::GroupDown.error(&[name], what, why),
    })
}

fn unready(group: &str, node: &str, cost: &PromotionCost) -> Problem {
    let what = format!("the standby of group '{group}' on {node} is not ready: {}", cost.what);
    if cost.bars_move {
        let advice = "a failover still goes there; a switchover waits, or needs '--force'";
        Code::StandbyUnready.warning(&[group, node], what, advice)
    } else {
        Code::StandbyUnready.note(&[group, node], what, "a third node avoids that")
    }
}

/// What is wrong with a group of which some instance serves.
pub(crate) fn problems(g: &GroupStatus) -> Vec<Problem> {
    let name = &g.name;
    let mut all = Vec::new();
    if outage(g).is_some() {
        return all;
    }
    let advice = || format!("'wolfpack why group {name}' has the details");
    for i in g.instances.iter().filter(|i| i.expected) {
        let colon = if i.why.is_empty() { "" } else { ": " };
        let lag = i.replica.map_or(0, |r| r.lag_bytes);
        let (code, what) = match i.state {
            GroupState::Online if let Some(cost) = &i.promotion_cost => {
                all.push(unready(name, &i.node, cost));
                continue;
            }
            GroupState::Online if lag < LAG_BYTES => continue,
            GroupState::Online => {
                (Code::StandbyLags, format!("lags by {}, which delays a failover", size(lag)))
            }
            state => (Code::InstanceDown, format!("is {state}{colon}{}", i.why)),
        };
        let what = format!("group '{name}' on {} {what}", i.node);
        all.push(code.warning(&[name, &i.node], what, advice()).explained_by(&i.node));
    }
    all.extend(g.instances.iter().filter(|i| !i.set_aside.is_empty()).map(|i| {
        let what = format!(
            "a former copy of group '{name}' may have writes that the primary lacks, and is kept on {} in {}",
            i.node,
            i.set_aside.join(", ")
        );
        Code::CopySetAside.warning(&[name, &i.node], what, "take what you need from it, then delete it")
    }));
    if let Some(node) = awaited_copy(g) {
        let what = format!(
            "no server of group '{name}' can become the primary: node {node} may have \
             acknowledged writes that the others lack"
        );
        all.push(Code::SingleCopy.warning(&[name], what, start_or_choose(name, node)));
    }
    let remedy = || format!("it cannot fail over until a standby has caught up; {}", advice());
    // A standby that should work is not excused by another one's absence.
    let standbys =
        g.instances.iter().filter(|i| i.replica.is_some_and(|r| r.role != Role::Primary));
    let standby = standbys.max_by_key(|i| i.expected).map(|i| &i.node);
    all.extend(
        single_copy(g)
            .map(|what| Code::SingleCopy.warning(&[name], what, remedy()).explained_by(standby)),
    );
    all
}
