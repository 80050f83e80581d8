//! Finds latent problems that only the next failure would expose: nodes that could not continue
//! alone. Pure.

use wolfpack_admin::api::{ClusterStatus, Exposure, FullDirectory, Misplaced, NodeState};
use wolfpack_admin::lack::{Lack, Lacking};
use wolfpack_admin::programs::{JOBS, NOTIFIER};
use wolfpack_types::event::Severity;
use wolfpack_types::membership::QuorumType;
use wolfpack_types::pair::{OwnerLoss, PairStatus};
use wolfpack_types::record::Unreadable;

use crate::problems::{Code, Problem, present};
use crate::{planned, silences};

/// What is wrong now, the gravest first, and then what is not ready.
#[must_use]
pub fn problems(s: &ClusterStatus) -> Vec<Problem> {
    let mut all = found(s);
    if s.quorum.has_quorum {
        planned::apply(s, &mut all);
    }
    silences::apply(s, &mut all);
    all
}

/// The same, with those that planned work causes.
pub(crate) fn found(s: &ClusterStatus) -> Vec<Problem> {
    let (grave, latent): (Vec<_>, Vec<_>) =
        unready(s).into_iter().partition(|p| p.severity == Severity::Error);
    let mut all: Vec<Problem> =
        grave.into_iter().chain(present(s)).chain(pair(s)).chain(latent).collect();
    if s.quorum.has_quorum {
        all.extend(
            owners(s).chain(crate::sightings::of_nodes(s)).chain(crate::rehearsals::problems(s)),
        );
        all.extend(exposed(s).into_iter().chain(indispensable(s)).chain(upkeep(s)));
        all.splice(..0, s.unreadable.iter().map(unreadable));
    }
    all
}

/// Groups that no node may run, or that are on a node which may not.
pub fn owners(s: &ClusterStatus) -> impl Iterator<Item = Problem> {
    s.misplaced.iter().map(|Misplaced { group, has_possible_owner, barred }| {
        let why = Vec::from_iter(barred.iter().map(|(node, why)| format!("{node}: {why}"))).join("; ");
        if *has_possible_owner {
            Code::GroupMisplaced.warning(
                &[group],
                format!("group '{group}' is on a node that is not a possible owner ({why})"),
                format!("run 'wolfpack group move {group}'; otherwise it moves at its next start"),
            )
        } else {
            Code::NoPossibleOwner.warning(
                &[group],
                format!("group '{group}' has no possible owner ({why})"),
                "what runs goes on, but the group cannot start or move; give its resources a common \
                 node with 'wolfpack resource set NAME --possible-owners NODES'",
            )
        }
    })
}

#[must_use]
pub fn unreadable(record: &Unreadable) -> Problem {
    Code::RecordUnreadable.error(
        &[&record.key, &record.name],
        record.to_string(),
        Unreadable::ADVICE,
    )
}

/// Groups that would not survive the loss of a node.
fn exposed(s: &ClusterStatus) -> Vec<Problem> {
    let problems = s.exposed.iter().map(|Exposure { group, node, why }| {
        let what = format!("if node '{node}' fails, group '{group}' would stop: {why}");
        let advice = format!(
            "'wolfpack what-if node-fails {node}' has the details; give priority 0 to a group that need not fail over"
        );
        Code::CannotFailOver.warning(&[group, node], what, advice)
    });
    problems.collect()
}

/// A node that the quorum cannot do without, although nothing is known to be broken.
fn indispensable(s: &ClusterStatus) -> Option<Problem> {
    let q = &s.quorum;
    let nodes = s.nodes.iter().filter(|n| n.state != NodeState::Evicted).count();
    if let Some(node) = q.witness_on.as_ref()
        && nodes > 1
    {
        let what = format!(
            "the witness is on the machine of node '{node}', whose loss would take both votes and stop all groups"
        );
        let advice = "install the witness on a third machine, then run 'wolfpack quorum set --witness INVITATION'";
        return Some(Code::WitnessOnNode.warning(&[node], what, advice));
    }
    let node = q.critical.iter().find(|voter| *voter != "(witness)")?;
    let explained = nodes < 2
        || s.nodes.iter().any(|n| matches!(n.state, NodeState::Down | NodeState::Joining))
        || q.witness_fails
        || !q.without_witness.is_empty()
        || pair(s).is_some();
    let what = format!("the loss of node '{node}' alone would end the quorum");
    let advice = "after a node has joined, this passes within seconds; 'wolfpack quorum explain' shows the votes";
    (!explained).then(|| Code::QuorumFragile.warning(&[node], what, advice))
}

/// Full disks of nodes, silent programs, and notifications that would not arrive.
fn upkeep(s: &ClusterStatus) -> Vec<Problem> {
    let full = s.nearly_full.iter().map(|node| {
        let what = format!("the disk with the database of node '{node}' is nearly full");
        Code::NodeFull.warning(&[node], what, "free some space under its state directory: a node that cannot write leaves the cluster")
    });
    let unwritable = s.full_directories.iter().map(|FullDirectory { node, path, is_vital }| {
        let then = if *is_vital { "no group could" } else { "an application might not" };
        let what = format!("{path} on node '{node}' is full or read-only, so {then} start there");
        let advice = format!(
            "free some space or repair the file system; see 'df {path}' and 'df -i {path}' there"
        );
        Code::DirectoryFull.warning(&[node, path], what, advice).barring(*is_vital)
    });
    let blocked = s.api_blocked.iter().map(|(node, remedy)| {
        let what = format!("the firewall of node '{node}' has the port of the API and the console closed for all clients");
        Code::ApiBlocked.warning(&[node], what, remedy)
    });
    let silent = s.notifications.iter().flat_map(|n| &n.silent).map(|node| {
        let what =
            format!("wolfpack-notify does not run on node '{node}': alone, it would notify no one");
        Code::ProgramSilent
            .warning(&[node, NOTIFIER.name], what, "run 'systemctl restart wolfpack-notify' there")
            .explained_by(node)
    });
    let failing = s.notifications.iter().flat_map(|n| &n.receivers).filter_map(|r| {
        let what = format!("notifications do not reach '{}': {}", r.name, r.trouble.as_ref()?);
        Some(Code::ReceiverFailing.warning(
            &[&r.name],
            what,
            format!(
                "correct the cause, then run 'wolfpack notify test {}'; messages that reached no one are kept",
                r.name
            ),
        ))
    });
    let idle = s.jobs.silent.iter().map(|node| {
        let what =
            format!("wolfpack-jobs does not work on node '{node}': roles and updates would fail");
        let advice =
            "read 'journalctl -u wolfpack-jobs' there, then run 'systemctl restart wolfpack-jobs'";
        Code::ProgramSilent.warning(&[node, JOBS.name], what, advice).explained_by(node)
    });
    full.chain(unwritable).chain(blocked).chain(silent).chain(idle).chain(failing).collect()
}

/// Two nodes without a witness, of which one would not take over.
#[must_use]
pub fn pair(s: &ClusterStatus) -> Option<Problem> {
    let q = &s.quorum;
    let nodes = s.nodes.iter().filter(|n| n.state != NodeState::Evicted).count();
    if !q.has_quorum || q.kind != Some(QuorumType::Majority) || nodes != 2 {
        return None;
    }
    let what = match &q.pair {
        Some(pair) if pair.applies != OwnerLoss::Wait => return None,
        Some(PairStatus { chosen, obstacle: Some(why), .. }) => {
            format!("two nodes without a witness, and '{chosen}' does not apply: {why}")
        }
        Some(_) => "two nodes without a witness: a failover waits for a command".into(),
        None => "two nodes without a witness: the loss of one can stop all groups".into(),
    };
    let advice = "add a witness ('wolfpack quorum set --type node-and-disk --witness PLACE') or a \
                  third node, or choose what the survivor does ('wolfpack quorum set --help')";
    Some(Code::NoWitness.warning(&[], what, advice))
}

/// Nodes that could not do what the next failure would ask of them.
fn unready(s: &ClusterStatus) -> Vec<Problem> {
    let all = s.lacks.iter().map(lack);
    if s.quorum.has_quorum { witness(s).into_iter().chain(all).collect() } else { Vec::new() }
}

fn lack(lack: &Lack) -> Problem {
    let Lack { node, group, of } = lack;
    let what = lack.to_string();
    let is_cut_off = matches!(of, Lacking::Network { fault, .. } if fault.is_certain());
    let problem = match of {
        Lacking::Disk { disk } => {
            let advice = "check the connection to the disk there; 'wolfpack disk list --local' lists the disks of that machine, and 'journalctl -u wolfpackd' says why a login has failed";
            Code::LacksDisk.warning(&[group, node, disk], what, advice).explained_by(node)
        }
        Lacking::Equipment { thing } => {
            let advice = "add or repair it there, correct the resource, or leave that node out of its possible owners";
            Code::LacksEquipment.warning(&[group, node, thing], what, advice).explained_by(node)
        }
        Lacking::Start { .. } => {
            let advice = "'wolfpack log' has the reason; correct it, then move the group there once to try it";
            Code::StartFailed.warning(&[group, node], what, advice)
        }
        Lacking::Subnet { resource, .. } => {
            let advice = "correct its address or network with 'wolfpack resource set'; if both are right, give the \
                          interface a route to that subnet, or the network the role 'both'";
            Code::WrongSubnet.warning(&[group, resource], what, advice)
        }
        Lacking::Network { network, fault, runs } => {
            let advice = "check cable, switch port and gateway; a group keeps running meanwhile, and moves when \
                          the network works on another possible owner ('wolfpack network list')";
            if *runs && fault.is_certain() {
                Code::LacksNetwork.error(&[group, node, network], what, advice)
            } else {
                Code::LacksNetwork.warning(&[group, node, network], what, advice)
            }
        }
    };
    problem.barring(is_cut_off || lack.bar().is_some())
}

/// Members that do not reach the witness. (That nobody does is a problem of its own.)
fn witness(s: &ClusterStatus) -> Vec<Problem> {
    let q = &s.quorum;
    let needed: Vec<String> = q
        .critical
        .iter()
        .filter(|n| !q.without_witness.contains(n) && *n != "(witness)")
        .map(|n| format!("'{n}'"))
        .collect();
    let then = if needed.is_empty() {
        String::new()
    } else {
        format!(": if {} fails, everything stops", needed.join(" or "))
    };
    let one = |node: &String| {
        let what = format!("node '{node}' cannot reach the witness{then}");
        let advice = format!(
            "check the connection to the witness there; 'wolfpack events --node {node}' shows the errors"
        );
        Code::WitnessUnreachable.warning(&[node], what, advice).explained_by(node)
    };
    q.without_witness.iter().filter(|_| !q.witness_fails).map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::status;

    #[test]
    fn two_nodes_without_a_witness_are_a_warning_and_an_evicted_third_does_not_help() {
        let warned =
            |s: &ClusterStatus| problems(s).iter().any(|p| p.what.contains("without a witness"));
        let mut s = status();
        assert!(!warned(&s));
        s.quorum.kind = Some(QuorumType::Majority);
        assert!(warned(&s));
        s.nodes.push(crate::fixtures::node(3, "c", NodeState::Evicted));
        assert!(warned(&s));
        s.nodes[2].state = NodeState::Up;
        assert!(!warned(&s));
    }

    #[test]
    fn who_does_not_reach_the_witness_is_named_with_what_follows() {
        let mut s = status();
        assert_eq!(witness(&s), []);
        s.quorum.without_witness = vec!["b".into()];
        s.quorum.critical = vec!["a".into()];
        let all = problems(&s);
        let said = "node 'b' cannot reach the witness: if 'a' fails, everything stops";
        assert_eq!(all.last().map(|p| p.what.as_str()), Some(said));
        s.quorum.critical = Vec::new();
        assert!(witness(&s)[0].what.ends_with("cannot reach the witness"));
        s.quorum.witness_fails = true;
        assert_eq!(witness(&s), []);
    }

    #[test]
    fn a_group_that_is_cut_off_is_an_error_and_comes_first() {
        let mut s = status();
        let lack = |n| {
            let fault = wolfpack_types::interfaces::NetworkFault::NoCarrier;
            let of = Lacking::Network { network: "public".into(), fault, runs: n == 7 };
            Lack { node: "a".into(), group: format!("g{n}"), of }
        };
        s.lacks = (0..1000).map(lack).collect();
        let all = crate::problems::folded(problems(&s));
        assert_eq!((&*all[0].id, all[0].severity), ("lacks-network/g7/a/public", Severity::Error));
        assert!(all.len() == 4 && all[3].what.contains("and 996 more"), "{all:?}");
        assert!(all[1].advice.starts_with("check cable"), "{all:?}");
    }

    #[test]
    fn what_only_the_next_failure_would_show_is_a_warning() {
        let mut s = status();
        let exposure =
            |group: &str| Exposure { group: group.into(), node: "a".into(), why: "so".into() };
        s.exposed = vec![exposure("web"), exposure("db")];
        s.quorum.critical = vec!["(witness)".into(), "a".into()];
        s.nearly_full = vec!["b".into()];
        let said: Vec<String> = problems(&s).into_iter().map(|p| p.what).collect();
        let expected = [
            "if node 'a' fails, group 'web' would stop: so",
            "if node 'a' fails, group 'db' would stop: so",
            "the loss of node 'a' alone would end the quorum",
            "the disk with the database of node 'b' is nearly full",
        ];
        assert_eq!(said, expected);
    }
}
