//! Property tests with arbitrary failures, returns, moves and node capacities: planning terminates,
//! a group gives way only to one of higher priority, and no group stays offline while there is
//! capacity for it. The corpus runner ([`super::policy_tests`]) checks all three.

use std::fmt::Write as _;

use proptest::collection::vec;
use proptest::prelude::*;

use super::policy_tests::run;

const NODES: [&str; 4] = ["a", "b", "c", "d"];

#[derive(Clone, Copy, Debug)]
enum Event {
    /// Fails if it is up and not the last one, else returns.
    Toggle(usize),
    Move(usize, usize),
    Online(usize),
    Offline(usize),
}

fn event() -> impl Strategy<Value = Event> {
    let (node, group) = (0..NODES.len(), 0..8_usize);
    prop_oneof![
        4 => node.clone().prop_map(Event::Toggle),
        1 => (group.clone(), node).prop_map(|(g, n)| Event::Move(g, n)),
        1 => group.clone().prop_map(Event::Online),
        1 => group.prop_map(Event::Offline),
    ]
}

type Made = (usize, u8, u8, Option<usize>);

/// A case as a person would write it.
fn story(capacities: &[u8], groups: &[Made], events: &[Event]) -> String {
    let mut text = format!("nodes {}\n", NODES.join(" "));
    for (i, &(at, weight, priority, barred)) in groups.iter().enumerate() {
        let at_name = NODES[at];
        let (weight, priority) = (u32::from(weight) * 10, u32::from(priority) * 1000);
        let owners = NODES.into_iter().enumerate().filter(|(n, _)| Some(*n) != barred || *n == at);
        let owners: Vec<&str> = owners.map(|(_, name)| name).collect();
        let owners = owners.join(",");
        let _ = writeln!(
            text,
            "group g{i} on {at_name} weight={weight} priority={priority} possible_owners={owners}"
        );
    }
    for (name, capacity) in NODES.iter().zip(capacities) {
        let _ = writeln!(text, "node {name} capacity={}", u32::from(*capacity) * 10);
    }
    let mut up = [true; NODES.len()];
    for event in events {
        let _ = match *event {
            Event::Toggle(n) if up[n] && up.iter().filter(|up| **up).count() > 1 => {
                up[n] = false;
                writeln!(text, "node {} fails", NODES[n])
            }
            Event::Toggle(n) if !up[n] => {
                up[n] = true;
                writeln!(text, "node {} returns", NODES[n])
            }
            Event::Toggle(_) => Ok(()),
            Event::Move(g, n) => writeln!(text, "move g{} {}", g % groups.len(), NODES[n]),
            Event::Online(g) => writeln!(text, "online g{}", g % groups.len()),
            Event::Offline(g) => writeln!(text, "offline g{}", g % groups.len()),
        };
    }
    text
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn room_is_made_for_the_more_important_only_and_given_back(
        capacities in vec(2..12_u8, NODES.len()),
        groups in vec((0..NODES.len(), 0..8_u8, 0..4_u8, proptest::option::of(0..NODES.len())), 1..8),
        events in vec(event(), 1..12),
    ) {
        run(&story(&capacities, &groups, &events));
    }
}
