//! For which absent node the cluster waits, and the one command that ends the wait.

use wolfpack_admin::api::{ClusterStatus, NodeState, ServiceState};
use wolfpack_admin::copies::Health;
use wolfpack_admin::waiting::{do_others_run, witness_trust_command};
use wolfpack_types::heartbeat::Reach;
use wolfpack_types::objects::{GroupState, Wanted};
use wolfpack_types::version::Mismatch;

use crate::clean;
use crate::instances::awaited_copy;

/// None: nothing waits for a node or an address.
pub(crate) fn in_words(s: &ClusterStatus) -> Option<String> {
    if let Some(ip) = s.missing_address {
        return Some(format!(
            "waiting for its own address {ip}; if that has changed, run 'wolfpack cluster readdress {ip}=NEW'"
        ));
    }
    if !s.quorum.has_quorum
        && let Some((node, _)) = mismatch(s)
    {
        return Some(clean(&format!("waiting for node {node}, which runs another release")));
    }
    if !s.quorum.has_quorum && s.waiting_for.as_deref().is_some_and(do_others_run) {
        return Some(
            "waiting for the other nodes, which have gone on with the witness; check the networks to them"
                .into(),
        );
    }
    let (nodes, command) = if s.quorum.has_quorum { for_copy(s) } else { for_quorum(s) }?;
    let subject = if nodes.contains(',') { "nodes" } else { "node" };
    Some(clean(&format!("waiting for {subject} {nodes}; if certainly off for good, run {command}")))
}

/// A node that is kept apart by its release. It runs, so a forced quorum would be a split brain.
pub(crate) fn mismatch(s: &ClusterStatus) -> Option<(&str, Mismatch)> {
    let mut nodes = s.nodes.iter().filter(|node| node.state != NodeState::Evicted);
    nodes.find_map(|node| Some((node.name.as_str(), node.mismatch?)))
}

fn for_quorum(s: &ClusterStatus) -> Option<(String, String)> {
    let others = s.nodes.iter().filter(|n| n.name != s.node && n.state != NodeState::Evicted);
    let absent = others.filter(|n| !matches!(n.reach, Some(Reach::Up | Reach::Suspected)));
    let nodes = Vec::from_iter(absent.map(|n| n.name.as_str())).join(",");
    if nodes.is_empty() || s.state == ServiceState::Empty {
        return None;
    }
    // A witness machine that refuses names its own remedy, which is safer than a forced quorum.
    let command = match s.waiting_for.as_deref().and_then(witness_trust_command) {
        Some(trust) => format!("'{trust}' on the witness"),
        None => format!("'wolfpack quorum force --dead {nodes}'"),
    };
    Some((nodes, command))
}

fn for_copy(s: &ClusterStatus) -> Option<(String, String)> {
    let is_down =
        |node: &&String| s.nodes.iter().any(|n| n.name == **node && n.state == NodeState::Down);
    let mut mirrors =
        s.mirrors.iter().filter(|m| m.health == Health::Unavailable && m.group.is_some());
    let mirror = mirrors.find_map(|m| {
        let absent = m.copies.iter().find(|copy| !copy.up)?;
        let here = m.copies.iter().find(|copy| copy.up && copy.whole)?;
        Some((
            absent.node.clone(),
            format!("'wolfpack disk choose {} --keep {}'", m.name, here.node),
        ))
    });
    mirror.or_else(|| {
        s.groups.iter().filter(|g| g.wanted == Wanted::Online).find_map(|g| {
            let absent = awaited_copy(g).filter(is_down)?;
            let here = g.instances.iter().find(|i| i.state == GroupState::Online)?;
            Some((
                absent.clone(),
                format!("'wolfpack group choose {} --keep {}'", g.name, here.node),
            ))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::status;

    #[test]
    fn a_node_of_another_release_is_named_with_its_remedy() {
        let mut s = status();
        s.nodes[1].state = NodeState::Down;
        s.nodes[1].mismatch = Some(Mismatch::OlderRelease);
        let advised = |s: &ClusterStatus, words| {
            crate::problems::present(s).iter().any(|p| p.advice.contains(words))
        };
        assert!(advised(&s, "on that node, run"));
        s.quorum.has_quorum = false;
        s.nodes[1].mismatch = Some(Mismatch::OlderCluster);
        assert_eq!(in_words(&s).unwrap(), "waiting for node b, which runs another release");
        assert!(advised(&s, "reinstall") && !advised(&s, "force"));
    }

    #[test]
    fn the_absent_node_and_the_safest_command_are_named() {
        let mut s = status();
        assert_eq!(in_words(&s), None);
        s.quorum.has_quorum = false;
        s.nodes[1].reach = Some(Reach::Unreachable);
        let said = in_words(&s).unwrap();
        assert!(
            said.starts_with("waiting for node b;") && said.ends_with("force --dead b'"),
            "{said}"
        );
        s.waiting_for = Some(format!(
            "the last attempt failed: {}",
            wolfpack_admin::waiting::WITNESS_IN_USE[0]
        ));
        assert!(!in_words(&s).unwrap().contains("force"));
        let refusal =
            "ballot 7.1: it waits (see 'x'), run 'wolfpack-witness trust demo --yes' there";
        s.waiting_for = Some(format!("the witness; the last attempt failed: {refusal}"));
        assert!(
            in_words(&s)
                .unwrap()
                .ends_with("run 'wolfpack-witness trust demo --yes' on the witness")
        );
    }
}
