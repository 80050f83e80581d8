//! Joins the failures of a group into one incident, until the group has stayed up. Each crash begins
//! a chain of causes of its own, also after a failover that has not brought the group online.

use std::collections::BTreeMap;

use wolfpack_types::condition::STAYS_UP;
use wolfpack_types::event::{EventKind, StampedEvent};
use wolfpack_types::micros;

use super::{Incident, hits};
use crate::clock::SECOND;
use crate::story::Story;

/// Twice the longest default pause between two attempts.
const APART_US: u64 = 7200 * SECOND;

/// The changes of each group's state, by time.
struct States<'a>(BTreeMap<&'a str, Vec<(&'a StampedEvent, &'a str)>>);

impl<'a> States<'a> {
    fn of(story: &'a Story) -> Self {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for e in story.events() {
            if let (Some(group), EventKind::GroupState { state, .. }) =
                (&e.about.group, &e.event.kind)
            {
                all.entry(group.as_str()).or_default().push((e, state.as_str()));
            }
        }
        all.values_mut().for_each(|states| states.sort_by_key(|(e, _)| e.wall_us));
        Self(all)
    }

    fn since(&self, group: &str, from_us: u64) -> &[(&'a StampedEvent, &'a str)] {
        self.0
            .get(group)
            .map_or(&[], |all| &all[all.partition_point(|(e, _)| e.wall_us < from_us)..])
    }

    fn online_after(&self, group: &str, from_us: u64) -> Option<&'a StampedEvent> {
        self.since(group, from_us).iter().find(|(_, state)| *state == "online").map(|(e, _)| *e)
    }
}

fn last_hit_us(incident: &Incident<'_>) -> u64 {
    incident.events.iter().rfind(|e| hits(e)).map_or(0, |e| e.wall_us)
}

pub(super) fn joined<'a>(story: &'a Story, mut attempts: Vec<Incident<'a>>) -> Vec<Incident<'a>> {
    attempts.sort_by_cached_key(Incident::began_us);
    let states = States::of(story);
    let mut all = Vec::<Incident<'a>>::new();
    // By group: its last incident, and when that hit it last.
    let mut open = BTreeMap::<&str, (usize, u64)>::new();
    for attempt in attempts {
        let began_us = attempt.began_us();
        let former = attempt.groups.iter().filter(|_| attempt.is_of_resource()).find_map(|group| {
            let (index, last_us) = *open.get(group)?;
            let online = states.online_after(group, last_us);
            // A failover or move is over as soon as its group is online.
            let probation = if all[index].is_of_resource() { micros(STAYS_UP) } else { 0 };
            let stayed = online.is_some_and(|e| began_us >= e.wall_us + probation);
            (!stayed && began_us.saturating_sub(last_us) < APART_US).then_some(index)
        });
        let place = (former.unwrap_or(all.len()), last_hit_us(&attempt));
        open.extend(attempt.groups.iter().map(|&group| (group, place)));
        match former {
            Some(index) => {
                all[index].groups.extend(attempt.groups);
                all[index].events.extend(attempt.events);
            }
            None => all.push(attempt),
        }
    }
    for incident in &mut all {
        conclude(incident, story, &states);
    }
    all
}

/// The start that ends an incident may follow from something else, such as a request.
fn conclude<'a>(incident: &mut Incident<'a>, story: &Story, states: &States<'a>) {
    let down = incident.ends().into_iter().filter(|(_, (_, is_back))| !is_back);
    for (group, last_us) in Vec::from_iter(down.map(|(group, (at, _))| (group.to_owned(), at))) {
        // An offline group that changes its owner has no outage.
        let starts = |e: &&StampedEvent| {
            e.about.group.as_ref() == Some(&group)
                && matches!(&e.event.kind, EventKind::GroupState { state, .. } if state != "offline")
        };
        if !incident.is_of_resource() && !incident.events.iter().any(starts) {
            continue;
        }
        match states.online_after(&group, last_us) {
            Some(e) => incident.events.extend((e.wall_us - last_us < APART_US).then_some(e)),
            None => {
                incident.lasts |= states
                    .since(&group, 0)
                    .last()
                    .is_some_and(|(_, state)| !["online", "offline"].contains(state))
            }
        }
    }
    incident.events.sort_by_cached_key(|e| story.place(e.id));
    incident.events.dedup_by_key(|e| e.id);
}
