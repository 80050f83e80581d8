//! Merges the events of all nodes into one ordered timeline, and links each to its causes. Pure.

use std::collections::BTreeMap;

use wolfpack_types::event::{Chain, EventId, EventKind, Severity, StampedEvent, chain, timeline};
use wolfpack_types::heartbeat::Reach;

/// Of several nodes that say the same within this time, it is one thing that happened.
const SAME_US: u64 = 2_000_000;
/// From the start of a service until the others hear it, at most.
const START_US: u64 = 30_000_000;

/// All events that this node has, in one order.
#[derive(Debug, Default)]
pub struct Story {
    events: Vec<StampedEvent>,
    places: BTreeMap<EventId, usize>,
}

impl Story {
    /// Puts events, in any order, into the one in which they happened.
    #[must_use]
    pub fn new(mut events: Vec<StampedEvent>) -> Self {
        join_instances(&mut events);
        let mut order: Vec<&StampedEvent> = events.iter().collect();
        timeline(&mut order);
        let events: Vec<StampedEvent> = order.into_iter().cloned().collect();
        let places = events.iter().enumerate().map(|(i, e)| (e.id, i)).collect();
        Self { events, places }
    }

    /// As it was known at a time.
    #[must_use]
    pub fn until(mut self, at_us: u64) -> Self {
        self.events.retain(|e| e.wall_us <= at_us);
        Self::new(self.events)
    }

    #[must_use]
    pub fn events(&self) -> &[StampedEvent] {
        &self.events
    }

    #[must_use]
    pub fn get(&self, id: EventId) -> Option<&StampedEvent> {
        self.places.get(&id).and_then(|&place| self.events.get(place))
    }

    pub(crate) fn place(&self, id: EventId) -> Option<usize> {
        self.places.get(&id).copied()
    }

    /// The newest event of which this is true.
    #[must_use]
    pub fn last(&self, wanted: impl Fn(&StampedEvent) -> bool) -> Option<&StampedEvent> {
        self.events.iter().rev().find(|e| wanted(e))
    }

    /// An event with what led to it.
    #[must_use]
    pub fn chain(&self, id: EventId) -> Chain<'_> {
        chain(|id| self.get(id), id)
    }

    /// The event with which the story of each begins, or the first one that is not known here.
    #[must_use]
    pub fn roots(&self) -> BTreeMap<EventId, EventId> {
        let mut roots = BTreeMap::new();
        // Causes come before what follows from them.
        for e in &self.events {
            let known = |cause: EventId| roots.get(&cause).copied().unwrap_or(cause);
            let root = e.cause.map_or(e.id, known);
            roots.insert(e.id, root);
        }
        roots
    }
}

/// A new instance of a service knows nothing of the former one. So that a story begins where it did, the start
/// of an instance follows from what ended the one before, and that others hear the node again from the start.
fn join_instances(events: &mut [StampedEvent]) {
    events.sort_by_key(|e| e.id);
    let mut starts: Vec<(String, u64, EventId)> = Vec::new();
    let mut end: Option<EventId> = None;
    for e in events.iter_mut() {
        end = end.filter(|end| end.node == e.id.node);
        match e.event.kind {
            EventKind::ServiceStarted { .. } => {
                let former = end.take();
                e.cause = e.cause.or(former);
                if former.is_some() {
                    starts.push((e.node.clone(), e.wall_us, e.id));
                }
            }
            // A hold is over, and the instance has lived on.
            EventKind::GroupState { ref state, .. } if state == "online" => end = None,
            EventKind::ServiceStopping { .. }
            | EventKind::LeaseEnded
            | EventKind::Excluded { .. }
            | EventKind::Yielded { .. }
            | EventKind::Paused { .. }
            | EventKind::StoreFailed { .. }
            | EventKind::ResourcesTerminated { .. } => end = end.or(Some(e.id)),
            _ => {}
        }
    }
    let heard = |e: &&mut StampedEvent| {
        e.cause.is_none() && matches!(e.event.kind, EventKind::NodeReach { reach: Reach::Up, .. })
    };
    for e in events.iter_mut().filter(heard) {
        let about = e.about.nodes.first();
        let near = starts.iter().filter(|(node, ..)| Some(node) == about);
        let near = near.map(|(_, wall_us, id)| (wall_us.abs_diff(e.wall_us), *id)).min();
        e.cause = near.filter(|(apart, _)| *apart <= START_US).map(|(_, id)| id);
    }
}

/// What a person wants to hear of a chain: without the stages of protocols, and without every step of
/// every resource that did what it should.
#[must_use]
pub fn matters(e: &StampedEvent) -> bool {
    match e.event.kind {
        EventKind::RegroupStage { .. }
        | EventKind::WitnessWon { .. }
        | EventKind::GroupMoving { .. } => false,
        EventKind::ResourceState { .. } => e.event.severity > Severity::Info,
        EventKind::GroupState { ref state, .. } => state != "pending",
        _ => true,
    }
}

/// Each event with the nodes that logged it: what several say at about the same time is said once.
#[must_use]
pub fn joined<'a>(
    events: impl IntoIterator<Item = &'a StampedEvent>,
) -> Vec<(&'a StampedEvent, Vec<&'a str>)> {
    let mut out: Vec<(&StampedEvent, Vec<&str>)> = Vec::new();
    let mut last: BTreeMap<&str, usize> = BTreeMap::new();
    for e in events {
        let known = last.get(e.event.text.as_str()).copied().and_then(|i| out.get_mut(i));
        if let Some((first, nodes)) = known
            && e.wall_us.abs_diff(first.wall_us) <= SAME_US
            && !nodes.contains(&e.node.as_str())
        {
            nodes.push(&e.node);
            continue;
        }
        last.insert(&e.event.text, out.len());
        out.push((e, vec![&e.node]));
    }
    out
}

#[cfg(test)]
mod tests {
    use wolfpack_types::{Incarnation, NodeInc};

    use super::*;
    use crate::fixtures::{START, event, node_id, power_cut};

    #[test]
    fn everything_that_follows_from_a_silence_has_it_as_its_root() {
        let story = Story::new(power_cut());
        let first = story.events()[0].id;
        assert!(story.roots().values().all(|&root| root == first));
        assert_eq!(story.until(START + 1_100_000).events().len(), 3);
    }

    #[test]
    fn a_new_instance_follows_from_the_end_of_the_former_one() {
        let me = NodeInc::new(node_id(1), Incarnation(7));
        let own = |number, ms, kind| {
            let e = event((number, 0), ms, kind, "");
            StampedEvent { id: EventId::new(node_id(1), number), node: "a".into(), ..e }
        };
        let up = EventKind::NodeReach { node: node_id(1), reach: Reach::Up, silent_ms: None };
        let events = vec![
            own(1, 0, EventKind::LeaseEnded),
            own(2, 5, EventKind::ResourcesTerminated { why: String::new() }),
            own(3, 2_000, EventKind::ServiceStarted { me }),
            event((1, 0), 2_600, up.clone(), "node a is heard"),
            event((2, 0), 900_000, up, "node a is heard"),
        ];
        let story = Story::new(events);
        let roots = story.roots();
        let (end, later) = (EventId::new(node_id(1), 1), EventId::new(node_id(2), 2));
        assert_eq!(roots[&EventId::new(node_id(2), 1)], end, "its lease had ended");
        assert_eq!(roots[&later], later, "that was no new life");
    }

    #[test]
    fn what_two_nodes_say_is_said_once() {
        let mut events = power_cut();
        let mut other = events[4].clone();
        (other.id, other.node, other.cause) = (EventId::new(node_id(3), 1), "c".into(), None);
        let mut later = other.clone();
        (later.id, later.wall_us) = (EventId::new(node_id(3), 2), START + 60_000_000);
        events.extend([other, later]);
        let story = Story::new(events);
        let joined = joined(story.events());
        let down: Vec<_> =
            joined.iter().filter(|(e, _)| e.event.text == "node a is down").collect();
        assert_eq!(down.iter().map(|d| d.1.join(" ")).collect::<Vec<_>>(), ["b c", "c"]);
    }
}
