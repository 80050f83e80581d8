//! Lists the cluster's problems, most severe first, each with its remedy. Pure except for reading
//! today's date.

mod code;
mod problem;
mod takeover;

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_admin::api::{
    ClusterStatus, GroupStatus, JoiningNode, NodeState, NodeStatus, ResourceStatus, ServiceState,
    WaitingFor,
};
use wolfpack_admin::replica::AWAITS_PRIMARY;
use wolfpack_admin::waiting::witness_remedy;
use wolfpack_kinds::built_in;
use wolfpack_kinds::properties::outside;
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::heartbeat::Reach;
use wolfpack_types::millis;
use wolfpack_types::monitor::WatchdogState;
use wolfpack_types::objects::{GroupState, ResourceState, Wanted};

pub use self::code::Code;
pub use self::problem::{About, Problem, folded};
use crate::{clock, guests, instances, mirrors, servers, sightings};

/// Failed resources named with their group.
const REASONS_MAX: usize = 3;
/// A restart that comes so soon is waited for; before later ones somebody should act.
const SOON_MS: u64 = 300_000;
/// A resource that is pending for longer is named: most applications start and stop in less.
const PENDING_MS: u64 = 60_000;
/// A node that has been joining for longer is stuck: joining usually takes less than a second.
const JOINING_MS: u64 = 10_000;
/// Fewer failures may be bad luck.
const UNSTABLE: usize = 3;

/// What is wrong now, errors before warnings. ([`crate::readiness::problems`] has what the next failure would show, too.)
#[must_use]
pub fn present(s: &ClusterStatus) -> Vec<Problem> {
    let mut out = Vec::new();
    out.extend(service(s));
    // A node without quorum knows of groups and nodes only what once was.
    if s.quorum.has_quorum {
        out.extend(s.sightings.iter().map(sightings::problem));
        out.extend(mirrors::problems(s, clock::now_us()));
        out.extend(of_groups(s));
        out.extend(s.groups.iter().flat_map(instances::problems));
        out.extend(s.resources.iter().filter_map(|r| instances::waiting_commits(r, &s.groups)));
        out.extend(s.groups.iter().flat_map(guests::problems));
        out.extend(s.resources.iter().flat_map(servers::problems));
        out.extend(s.groups.iter().filter_map(|g| unproven(g, &s.resources)));
        out.extend(s.resources.iter().filter_map(|r| resource(r, &s.groups)));
        let spread = Vec::from_iter(s.groups.iter().filter(|g| !g.instances.is_empty()));
        out.extend(s.resources.iter().flat_map(|r| concerns(r, &spread)));
        out.extend(s.resources.iter().filter_map(unstable));
        out.extend(nodes(s));
        out.extend(s.joining.iter().filter(|j| j.since_ms >= JOINING_MS).map(joining));
        out.extend(witness(s));
        out.extend(takeover::problems(s));
        let now_s = clock::now_us() / clock::SECOND;
        out.extend(s.api.iter().flat_map(|api| crate::access::problems(api, now_s)));
    }
    out.extend(updates(s));
    if let Some(WatchdogState::Failed { device, why }) = &s.watchdog {
        let what = format!("the watchdog timer {device} of node '{}' does not work: {why}", s.node);
        out.push(Code::WatchdogFailed.warning(
            &[&s.node],
            what,
            "see 'journalctl -u wolfpack-guard' there",
        ));
    }
    if let Some(next) = s.next_protocol {
        let what = format!(
            "all nodes support protocol version {next}, but the cluster still uses version {}",
            s.protocol
        );
        let advice = "'wolfpack cluster upgrade' completes the upgrade; afterwards no node can return to \
             the former release";
        out.push(Code::UpgradePending.warning(&[], what, advice));
    }
    out.sort_by_key(|p| std::cmp::Reverse(p.severity));
    // Before all others: it explains why nothing is done about them.
    maintenance(s).into_iter().chain(out).collect()
}

/// The groups that are known not to serve as they should.
pub fn of_groups(s: &ClusterStatus) -> impl Iterator<Item = Problem> {
    let known = s.groups.iter().filter(|g| g.unknown.is_none());
    known.filter_map(|g| group(g, &s.resources))
}

/// Where Wolfpack only looks on.
fn maintenance(s: &ClusterStatus) -> Vec<Problem> {
    let set = |policy: &BTreeMap<String, String>| {
        policy.get("maintenance").is_some_and(|value| value == "yes")
    };
    let then = "failures are reported, but only commands start, stop or move anything";
    let whole = set(&s.policy).then(|| {
        let what = format!("the whole cluster is in maintenance: {then}");
        Code::ClusterMaintenance.warning(
            &[],
            what,
            "'wolfpack cluster set --maintenance no' ends it; until then only 'wolfpack group start' starts a group",
        )
    });
    let one = |code: Code, kind: &str, names: &[&str]| {
        let name = names.last().unwrap_or(&"");
        let advice = format!("'wolfpack {kind} set {name} --maintenance no' ends it");
        code.warning(names, format!("in maintenance: {kind} '{name}'; {then}"), advice)
    };
    let nodes = s.nodes.iter().filter(|n| set(&n.policy));
    let groups = s.groups.iter().filter(|g| set(&g.policy));
    let resources = s.resources.iter().filter(|r| set(&r.policy));
    let mut all = Vec::from_iter(whole);
    all.extend(nodes.map(|n| one(Code::NodeMaintenance, "node", &[&n.name])));
    all.extend(groups.map(|g| one(Code::GroupMaintenance, "group", &[&g.name])));
    all.extend(resources.map(|r| one(Code::ResourceMaintenance, "resource", &[&r.group, &r.name])));
    all
}

fn service(s: &ClusterStatus) -> Option<Problem> {
    let waiting = s.waiting_for.as_deref();
    match s.state {
        ServiceState::Empty => {
            let what = format!("node '{}' does not belong to a cluster yet", s.node);
            let help = "run 'wolfpack cluster create NAME' on one of its nodes";
            let advice = waiting.map_or_else(|| help.into(), |w| format!("it is waiting for {w}"));
            Some(Code::NoCluster.error(&[&s.node], what, advice))
        }
        _ if !s.quorum.has_quorum
            && let Some((node, mismatch)) = crate::waiting::mismatch(s) =>
        {
            let what = format!("no quorum: node '{node}' {}", mismatch.what());
            Some(Code::NoQuorum.error(&[&s.node], what, mismatch.advice()))
        }
        _ if !s.quorum.has_quorum => {
            let missing = waiting.unwrap_or(&s.quorum.explanation);
            let held = |ms| format!("has held its groups frozen for {} s", ms / 1000);
            let does = s.held_ms.map_or_else(|| "runs nothing".into(), held);
            let usual = "repair the missing nodes or the witness; 'wolfpack quorum explain' shows which \
                 are enough, and the last resort";
            let other = s.nodes.iter().find(|n| n.name != s.node && n.state != NodeState::Evicted);
            let confirm = other.filter(|_| s.quorum.pair.is_some()).map(|other| {
                format!(
                    "repair node '{0}' or the link to it; if it is certainly off, run 'wolfpack \
                     quorum force --dead {0} --yes' on '{1}'",
                    other.name, s.node
                )
            });
            let usual = confirm.as_deref().unwrap_or(usual);
            // A witness machine that refuses names its own remedy, which is safer than a forced quorum.
            let (missing, advice) = witness_remedy(missing).unwrap_or((missing, usual));
            let what = format!("no quorum: node '{}' {does}; it is waiting for {missing}", s.node);
            Some(Code::NoQuorum.error(&[&s.node], what, advice))
        }
        ServiceState::Waiting | ServiceState::Regrouping | ServiceState::Leaving => {
            let doing = match s.state {
                ServiceState::Leaving => "is leaving the cluster",
                ServiceState::Waiting => "waits",
                _ => "is agreeing with the others on the members",
            };
            let stage = s.stage.map_or_else(String::new, |stage| format!(", stage {stage}"));
            let waiting = waiting.map_or_else(String::new, |w| format!(", for {w}"));
            let what = format!("node '{}' {doing}{stage}{waiting}", s.node);
            Some(Code::Regrouping.warning(&[&s.node], what, "this takes seconds: check again"))
        }
        ServiceState::Member => None,
    }
}

/// Why a group does not run as it should: what its failed resources say, each in one sentence; empty where
/// none has failed.
#[must_use]
pub fn reasons(group: &str, resources: &[ResourceStatus]) -> String {
    let failed = |r: &&ResourceStatus| r.group == group && r.state == ResourceState::Failed;
    let failed: Vec<String> = resources.iter().filter(failed).map(said).collect();
    let more = failed.len().saturating_sub(REASONS_MAX);
    let more = if more > 0 { format!("; and {more} more") } else { String::new() };
    failed.iter().take(REASONS_MAX).cloned().collect::<Vec<_>>().join("; ") + &more
}

/// A group with failed resources. It needs no remedy if they are restarted by themselves.
fn failure(g: &GroupStatus, resources: &[ResourceStatus], what: &str, why: &str) -> Problem {
    let failed = |r: &&ResourceStatus| r.group == g.name && r.state == ResourceState::Failed;
    let all: Vec<&ResourceStatus> = resources.iter().filter(failed).collect();
    let down = |remedy: &str| Code::GroupDown.error(&[&g.name], what, format!("{remedy}{why}"));
    if let Some(stuck) = all.iter().find(|r| r.not_ended) {
        let node = stuck.node.as_deref().unwrap_or("its node");
        return down(&format!(
            "correct what keeps '{}' from stopping, or stop the service of {node} ('systemctl stop \
             wolfpackd' there): its groups then start elsewhere; ",
            stuck.name
        ));
    }
    let is_soon = |r: &&ResourceStatus| r.restarts_in_ms.is_some_and(|ms| ms < SOON_MS);
    if g.failed.is_none() && !all.is_empty() && all.iter().all(is_soon) {
        return down("");
    }
    down(&format!("correct the cause, then run 'wolfpack group start {}'; ", g.name))
        .offering(&["group", "online", &g.name])
}

/// When a group that stays failed is tried again.
#[must_use]
pub fn next_attempt(g: &GroupStatus) -> String {
    match g.retries_in_ms {
        Some(ms) if ms >= 1000 => {
            format!("the next attempt is in {}", clock::span(ms.saturating_mul(1000)))
        }
        Some(_) => "it is being tried again".into(),
        None => "no further attempt is planned".into(),
    }
}

fn group(g: &GroupStatus, resources: &[ResourceStatus]) -> Option<Problem> {
    let name = &g.name;
    let why = format!("'wolfpack why group {name}' has the details");
    let failed = || match reasons(name, resources) {
        said if said.is_empty() => said,
        said => format!(": {said}"),
    };
    match g.state {
        _ if !g.instances.is_empty() => instances::outage(g),
        GroupState::Failed => {
            // Where it has not failed for good, `because` says why it is on its node.
            let known = match (&g.failed, failed()) {
                (Some(_), _) if g.retries_in_ms.is_none() => format!(": {}", g.because),
                (Some(why), _) => format!(": {why}; {}", next_attempt(g)),
                (None, said) if said.is_empty() => format!(": {}", g.because),
                (None, said) => said,
            };
            Some(failure(g, resources, &format!("group '{name}' has failed{known}"), &why))
        }
        GroupState::Pending => {
            let on = g.owner.as_deref().unwrap_or("no node");
            let unserved = g.wanted == Wanted::Online && !g.as_wanted;
            let usual = || {
                unserved.then(|| {
                    format!("group '{name}' on {on} is pending, and does not serve meanwhile")
                })
            };
            // Between two attempts after a failure, it is an error; so it is during each attempt.
            let is_retried = |r: &ResourceStatus| {
                r.group == *name
                    && r.state == ResourceState::OnlinePending
                    && r.failures.is_some_and(|failures| failures.count > 1)
            };
            let what = pending(g, resources).or_else(usual)?;
            Some(if g.failed.is_some() || resources.iter().any(is_retried) {
                Code::GroupDown.error(&[name], what, why)
            } else {
                Code::GroupDown.warning(&[name], what, why)
            })
        }
        _ if g.wanted == Wanted::Offline || g.as_wanted => None,
        _ if g.owner.is_none() => {
            let what = format!("group '{name}' has no node to run on: {}", g.because);
            Some(Code::GroupDown.error(
                &[name],
                what,
                format!("start or resume one of its nodes; {why}"),
            ))
        }
        GroupState::Offline | GroupState::PartialOnline => {
            let on = g.owner.as_deref().unwrap_or("no node");
            let reasons = failed();
            let reasons = match g.state {
                GroupState::Offline if reasons.is_empty() => format!(": {}", g.because),
                // What has failed is being started again.
                _ if reasons.is_empty() && g.failed.is_some() => {
                    format!(": {}; {}", g.because, next_attempt(g))
                }
                _ => reasons,
            };
            let what =
                format!("group '{name}' on {on} should be online, but is {}{reasons}", g.state);
            Some(if failed().is_empty() {
                Code::GroupDown.error(&[name], what, why)
            } else {
                failure(g, resources, &what, &why)
            })
        }
        GroupState::Online => None,
    }
}

/// A start or an end that takes longer than usual, or a start that follows a trouble.
fn pending(g: &GroupStatus, resources: &[ResourceStatus]) -> Option<String> {
    let pending = |r: &&ResourceStatus| {
        matches!(r.state, ResourceState::OnlinePending | ResourceState::OfflinePending)
    };
    let mine = resources.iter().filter(|r| r.group == g.name).filter(pending);
    let again = |r: &ResourceStatus| r.state == ResourceState::OnlinePending && !r.why.is_empty();
    let timed = mine.filter_map(|r| Some((r.since_ms?, r)));
    let noted = timed.filter(|(ms, r)| *ms >= PENDING_MS || again(r));
    noted.max_by_key(|(ms, _)| *ms).map(|(ms, r)| {
        let on = g.owner.as_deref().unwrap_or("no node");
        let doing =
            if r.state == ResourceState::OnlinePending { "come online" } else { "go offline" };
        let why = if r.why.is_empty() { String::new() } else { format!(" ({})", r.why) };
        format!(
            "group '{}' on {on} is pending: resource '{}' has taken {} to {doing} so far{why}",
            g.name,
            r.name,
            clock::span(ms.saturating_mul(1000))
        )
    })
}

/// A group that a lost node would take along.
fn unproven(g: &GroupStatus, all: &[ResourceStatus]) -> Option<Problem> {
    let resource = g.unproven.as_ref()?;
    let owner = g.owner.as_deref()?;
    let what = format!(
        "if node '{owner}' were lost, group '{}' would wait until it returns: the work \
         of '{resource}' may outlive the lease, and nothing would prove that it has stopped",
        g.name
    );
    let mut advice = format!(
        "configure a fencing agent for '{owner}' on the other nodes ([[peer.fence]] in \
         wolfpack.toml), or a watchdog on '{owner}' ([watchdog]). For a unit or generic \
         application, a watchdog is not enough. The roles 'container' and 'compose' need neither"
    );
    let is_known = |r: &ResourceStatus| {
        outside::of(&r.kind, built_in(&r.kind), &outside::without(&r.properties)).is_some()
    };
    if all.iter().any(|r| r.name == *resource && !is_known(r)) {
        advice += &format!(
            ". If killing its processes ends all its work, or the rest may run on two nodes at once, \
             run 'wolfpack resource set {resource} --set runs_outside=false' instead"
        );
    }
    Some(Code::NeedsProof.warning(&[&g.name], what, advice))
}

fn said(r: &ResourceStatus) -> String {
    let on = r.node.as_deref().unwrap_or("no node");
    let why = if r.why.is_empty() { "no reason given" } else { &r.why };
    let restart = match r.restarts_in_ms {
        Some(ms) if ms >= 1000 => format!("; it restarts in {}", clock::span(ms * 1000)),
        Some(_) => "; it is restarting".to_owned(),
        None => String::new(),
    };
    format!("resource '{}' failed on {on}: {why}{restart}", r.name)
}

/// A failed resource that its group does not tell of already.
fn resource(r: &ResourceStatus, groups: &[GroupStatus]) -> Option<Problem> {
    let told = || groups.iter().any(|g| g.name == r.group && g.state != GroupState::Pending);
    if r.state != ResourceState::Failed || told() {
        return None;
    }
    let advice = format!("'wolfpack why resource {}' has the details", r.name);
    Some(Code::ResourceFailed.error(&[&r.group, &r.name], said(r), advice))
}

/// What is wrong with a resource that is online.
fn concerns(r: &ResourceStatus, groups: &[&GroupStatus]) -> Vec<Problem> {
    let name = &r.name;
    let awaited =
        groups.iter().find(|g| g.name == r.group).and_then(|g| instances::awaited_copy(g));
    let one = |(concern, nodes): (&Concern, BTreeSet<&str>)| {
        let on = Vec::from_iter(nodes).join(", ");
        let what = format!("resource '{name}' on {on}: {}", concern.what);
        if concern.is_requested_stop() {
            let advice = if r.state == ResourceState::Online {
                format!(
                    "when that work is done, start it on {on} as it was stopped, or run 'wolfpack \
                     resource restart {name}'. Until then the cluster restarts nothing in group '{}'",
                    r.group
                )
            } else {
                format!(
                    "that was before the group came to {on}. Finish that work there, such as a \
                     restore, and run 'wolfpack resource start {name}'"
                )
            };
            return Some(Code::ResourceStopped.error(&[&r.group, name], what, advice));
        }
        let code = match concern.kind {
            ConcernKind::Properties => Code::ChangePending,
            ConcernKind::Program => Code::ProgramReplaced,
            ConcernKind::Check => Code::CheckFailing,
            ConcernKind::Space => Code::FileSystemFull,
            ConcernKind::Other | ConcernKind::CutOff => Code::ResourceImpaired,
            ConcernKind::Idle => return None,
        };
        let advice = match code {
            Code::ChangePending | Code::ProgramReplaced => format!(
                "run 'wolfpack resource restart {name}'; otherwise the next failover applies it untried"
            ),
            Code::ResourceImpaired => match awaited.filter(|_| concern.what == AWAITS_PRIMARY) {
                Some(node) => {
                    format!("first start or repair node {node}, which has an up-to-date copy")
                }
                None => format!("correct it on {on}"),
            },
            _ => format!("correct it on {on}, before group '{}' fails", r.group),
        };
        Some(code.warning(&[&r.group, name], what, advice))
    };
    instances::concerns(r, groups).into_iter().filter_map(one).collect()
}

fn unstable(r: &ResourceStatus) -> Option<Problem> {
    let failures =
        r.failures.filter(|f| f.count >= UNSTABLE && r.state == ResourceState::Online)?;
    r.since_ms.filter(|&ms| ms < millis(failures.probation()))?;
    let name = &r.name;
    let span = clock::span(failures.within_ms.saturating_mul(1000));
    let what = format!("resource '{name}' keeps failing: {} times within {span}", failures.count);
    let advice =
        format!("see 'wolfpack why group {}' and 'wolfpack resource output {name}'", r.group);
    Some(Code::ResourceUnstable.warning(&[&r.group, name], what, advice))
}

/// Whether a member has fallen silent. Until the others have a view without it, its groups still count as online.
#[must_use]
pub fn is_silent(n: &NodeStatus) -> bool {
    matches!(n.state, NodeState::Up | NodeState::Paused)
        && n.reach.is_some_and(|reach| reach != Reach::Up)
}

fn witness(s: &ClusterStatus) -> Option<Problem> {
    let place = s.quorum.witness.as_deref()?;
    if s.quorum.witness_full {
        let what = "the disk of the witness machine is full: the next failover may fail";
        let advice =
            format!("free some space for {place}; 'wolfpack-witness status' there says how much");
        return Some(Code::WitnessFull.warning(&[], what, advice));
    }
    if s.quorum.witness_fails {
        let advice = "check the connection to the witness; 'wolfpack quorum explain' shows what may still \
             fail";
        return Some(Code::WitnessDown.warning(
            &[],
            format!("the witness {place} does not answer"),
            advice,
        ));
    }
    if !s.quorum.witness_slow {
        return None;
    }
    let what = format!(
        "the witness {place} answers too late: if a node fails, the groups of the others are \
             held or restarted"
    );
    Some(Code::WitnessSlow.warning(&[], what, "'wolfpack quorum explain' shows the times"))
}

fn nodes(s: &ClusterStatus) -> Vec<Problem> {
    let mut out = Vec::new();
    for n in &s.nodes {
        let name = &n.name;
        match n.state {
            NodeState::Down if let Some(mismatch) = n.mismatch => {
                let what = format!("node '{name}' {}", mismatch.what());
                out.push(Code::NodeDown.warning(&[name], what, mismatch.advice()));
                continue;
            }
            NodeState::Down => {
                let advice = format!(
                    "check its console and, if it is running, 'systemctl status wolfpackd \
                     wolfpack-guard' there; see also 'wolfpack why node {name}'"
                );
                out.push(Code::NodeDown.warning(&[name], format!("node '{name}' is down"), advice));
                continue;
            }
            NodeState::Paused => {
                let what = format!("node '{name}' is paused: it gets no groups");
                out.push(Code::NodePaused.warning(
                    &[name],
                    what,
                    format!("'wolfpack node resume {name}' ends it"),
                ));
            }
            // A loss during a join takes longer than `what-if` says (P10.35).
            NodeState::Joining
                if !s.joining.iter().any(|j| j.node == *name && j.since_ms >= JOINING_MS) =>
            {
                let what = format!("node '{name}' is joining, and cannot take over yet");
                out.push(
                    Code::NodeJoining
                        .warning(&[name], what, "this takes seconds: check again")
                        .explained_by(name),
                );
            }
            NodeState::Evicted => continue,
            NodeState::Up | NodeState::Joining => {}
        }
        out.extend(avoided(n));
        if is_silent(n) {
            let what = format!("node '{name}' does not answer: its groups may not be served");
            out.push(Code::NodeSilent.warning(
                &[name],
                what,
                "they move within seconds unless it returns: check again",
            ));
            continue;
        }
        for path in n.paths.iter().filter(|p| !p.up) {
            let what =
                format!("network '{}' from '{}' to '{name}' is broken", path.network, s.node);
            let advice = "the nodes stay together while another network works; check cables, switch and firewalls; \
                 'wolfpack network list' shows where";
            // The same for the node at the other end.
            let one = name.min(&s.node);
            let other = name.max(&s.node);
            out.push(
                Code::PathBroken
                    .warning(&[&path.network, one, other], what, advice)
                    .explained_by(name),
            );
        }
    }
    out
}

/// A node that gets groups only if no other node can take them.
pub(crate) fn avoided(n: &NodeStatus) -> Option<Problem> {
    let name = &n.name;
    let left = clock::span(n.avoided_ms?.saturating_mul(1000));
    let what = format!(
        "node '{name}' was lost 3 times within an hour, and is avoided for another {left}: no \
         group fails back to it, and a failover prefers other nodes"
    );
    Some(Code::NodeAvoided.warning(
        &[name],
        what,
        format!("if the cause is fixed, 'wolfpack node resume {name}' ends it"),
    ))
}

fn joining(j: &JoiningNode) -> Problem {
    let name = &j.node;
    let span = clock::span(j.since_ms.saturating_mul(1000));
    let what = format!(
        "node '{name}' has been joining for {span} and cannot take over: it waits for {}",
        j.waiting_for
    );
    let advice = format!(
        "'wolfpack validate' finds networks that drop long packets; see also 'wolfpack status' on {name}"
    );
    Code::NodeJoining.warning(&[name], what, advice).explained_by(name)
}

fn updates(s: &ClusterStatus) -> Vec<Problem> {
    let waits = s.stuck.iter().map(|stuck| {
        let seconds = stuck.since_ms / 1000;
        let node = &stuck.node;
        let seq = stuck.seq;
        let (whom, advice) = match stuck.waiting_for {
            WaitingFor::Log => {
                (format!("node '{node}' to write it"), "check whether its disk is slow or full")
            }
            WaitingFor::Apply => {
                (format!("node '{node}' to apply it"), "check whether it is overloaded")
            }
            WaitingFor::Witness => (format!("the witness {node}"), "check its storage"),
        };
        Code::UpdateStuck.warning(
            &[node],
            format!("update {seq} has been waiting for {whom} for {seconds} s"),
            advice,
        )
    });
    waits.collect()
}

#[cfg(test)]
mod tests;
