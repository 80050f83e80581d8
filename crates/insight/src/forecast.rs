//! What-if forecasts that supplement the service's own ([`wolfpack_admin::api::Request::WhatIf`]).
//! Pure.

use std::collections::BTreeMap;

use wolfpack_admin::api::ClusterStatus;
use wolfpack_types::event::{EventKind, Severity};

use crate::clean;
use crate::incident::incidents;
use crate::story::Story;

/// How long a group took to come online the last time, in microseconds, by its owner's clock.
#[must_use]
pub fn last_start(story: &Story, group: &str) -> Option<u64> {
    let states = story.events().iter().rev().filter_map(|e| match &e.event.kind {
        EventKind::GroupState { name, state, .. } if name == group => Some((e, state)),
        _ => None,
    });
    let mut states = states.skip_while(|(_, state)| *state != "online");
    let (online, _) = states.next()?;
    let before = states.filter(|(e, _)| e.id.node == online.id.node);
    let (began, _) = before.take_while(|(_, state)| *state == "pending").last()?;
    Some(online.wall_us.saturating_sub(began.wall_us))
}

/// Microseconds of each group's outages that have ended, the newest first.
#[must_use]
pub fn outages(story: &Story, since_us: u64, only_planned: bool) -> BTreeMap<&str, Vec<u64>> {
    let mut all: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for incident in incidents(story) {
        let counts =
            incident.began_us() >= since_us && (!only_planned || incident.planned() == Some(true));
        for (group, (us, is_online)) in incident.outages() {
            if counts && is_online {
                all.entry(group).or_default().push(us);
            }
        }
    }
    all
}

/// What the nodes would do without a network, as seen from the node that was asked: a sentence each,
/// with a warning for those that tell of harm.
#[must_use]
pub fn without_network(s: &ClusterStatus, network: &str) -> Vec<(Severity, String)> {
    let others = s.nodes.iter().filter(|n| n.name != s.node && n.paths.iter().any(|p| p.up));
    let alone = others.clone().next().is_none();
    let cut = others.filter(|n| !n.paths.iter().any(|p| p.up && p.network != network));
    let cut: Vec<String> = cut.map(|n| clean(&n.name)).collect();
    let mut lines = Vec::new();
    if alone {
        lines.push((Severity::Info, "No other node is in contact now: nothing would move.".into()));
    } else if cut.is_empty() {
        lines.push((
            Severity::Info,
            "The nodes would still reach each other over other networks: nothing would move."
                .into(),
        ));
    } else {
        let whom = cut.join(", ");
        lines.push((
            Severity::Warning,
            format!("Node {} and {whom} would lose contact.", clean(&s.node)),
        ));
        lines.push((
            Severity::Warning,
            "The side with more than half of the votes would continue; the other would freeze its \
             groups."
                .into(),
        ));
    }
    let bound =
        s.resources.iter().filter(|r| r.properties.get("network").is_some_and(|n| n == network));
    for r in bound {
        let name = clean(&r.name);
        let group = clean(&r.group);
        lines.push((
            Severity::Warning,
            format!("Clients would not reach '{name}' of group '{group}', wherever it runs."),
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{power_cut, status};

    #[test]
    fn a_network_matters_where_it_is_the_last_or_carries_an_address() {
        let mut s = status();
        s.resources[0].properties.insert("network".into(), "public".into());
        assert!(without_network(&s, "private")[0].1.ends_with("nothing would move."));
        assert_eq!(without_network(&s, "private").len(), 1);
        assert!(without_network(&s, "public")[1].1.contains("'ip' of group 'web'"));
        s.nodes[1].paths[1].up = false;
        assert!(without_network(&s, "private")[0].1.contains("a and b would lose contact"));
        // Who is down has no contact to lose.
        s.nodes[1].paths[0].up = false;
        assert!(without_network(&s, "private")[0].1.ends_with("nothing would move."));
    }

    #[test]
    fn the_last_start_counts() {
        assert_eq!(last_start(&Story::new(power_cut()), "web"), Some(90_000));
        assert_eq!(last_start(&Story::new(power_cut()), "db"), None);
    }
}
