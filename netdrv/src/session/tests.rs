//! Tests of sessions: both sides of the handshake, and everything that must not be accepted as one.

use proptest::prelude::*;

use wolfpack_types::Incarnation;
use wolfpack_types::security::Cipher;

use super::peer::{ANSWER_BURST, ANSWER_PAUSE, REKEY_AGE, REKEY_DATAGRAMS, SESSION_AGE_MAX};
use super::*;
use crate::seal::SealKey;

const NET: NetworkId = NetworkId(0);
const OTHER: NetworkId = NetworkId(1);
const NOW: Instant = Instant(1_000_000_000);

fn node(n: u8) -> NodeId {
    NodeId::new(n).unwrap()
}

fn instance(n: u8, inc: u64) -> NodeInc {
    NodeInc::new(node(n), Incarnation(inc))
}

fn side_with(me: NodeInc, seed: u8, key: &ClusterKey, security: &Security) -> Sessions {
    let peer = node(3 - me.node.get());
    let paths = BTreeMap::from([(peer, BTreeSet::from([NET, OTHER]))]);
    Sessions::new(me, key, security, Key::new([seed; 32]), &paths, NOW)
}

fn side(me: NodeInc, seed: u8) -> Sessions {
    side_with(me, seed, &ClusterKey::from_bytes([1; 32]), &Security::default())
}

fn pair() -> (Sessions, Sessions) {
    (side(instance(1, 5), 10), side(instance(2, 8), 20))
}

fn hello(from: &mut Sessions, to: u8) -> Vec<u8> {
    let mut bytes = Vec::new();
    assert!(from.seal_hello(&mut bytes, NET, node(to)));
    bytes
}

/// Gives a hello to a side and its answers back and forth until both are silent.
fn exchange(first: &mut Sessions, second: &mut Sessions, bytes: Vec<u8>) -> Vec<NodeInc> {
    exchange_at(NOW, first, second, bytes)
}

fn exchange_at(
    now: Instant,
    first: &mut Sessions,
    second: &mut Sessions,
    mut bytes: Vec<u8>,
) -> Vec<NodeInc> {
    let mut established = Vec::new();
    let (mut to, mut from) = (second, first);
    loop {
        let greeted = to.greet(now, NET, &Datagram::parse(&bytes).unwrap()).unwrap();
        established.extend(greeted.established);
        let Some(answer) = greeted.answer else { return established };
        bytes.clear();
        to.seal_answer(&mut bytes, NET, from.me.node, answer);
        std::mem::swap(&mut to, &mut from);
    }
}

fn greet(to: &mut Sessions, bytes: &[u8]) -> Result<Greeted, DropReason> {
    to.greet(NOW, NET, &Datagram::parse(bytes).unwrap())
}

fn data(from: &mut Sessions, to: u8, network: NetworkId) -> Vec<u8> {
    let mut bytes = Vec::new();
    crate::packet::begin(&mut bytes);
    bytes.extend_from_slice(b"alive");
    assert!(from.seal(&mut bytes, Kind::Heartbeat, network, node(to)));
    bytes
}

fn open(to: &mut Sessions, network: NetworkId, bytes: &[u8]) -> Result<NodeInc, DropReason> {
    open_at(NOW, to, network, bytes)
}

fn open_at(
    now: Instant,
    to: &mut Sessions,
    network: NetworkId,
    bytes: &[u8],
) -> Result<NodeInc, DropReason> {
    let mut space = Vec::new();
    let opened = to.open(now, network, &Datagram::parse(bytes).unwrap(), &mut space)?;
    assert_eq!(opened.body, b"alive");
    Ok(opened.instance)
}

#[test]
fn three_hellos_make_a_session_and_data_confirms_it() {
    let (mut one, mut two) = pair();
    let bytes = hello(&mut one, 2);
    assert_eq!(exchange(&mut one, &mut two, bytes), [instance(2, 8), instance(1, 5)]);
    assert!(one.greets(NOW, node(2)), "its word that it has the session may be lost");
    assert!(!two.greets(NOW, node(1)), "it was told that the other has the session");
    let bytes = data(&mut one, 2, NET);
    assert_eq!(open(&mut two, NET, &bytes), Ok(instance(1, 5)));
    let bytes = data(&mut two, 1, OTHER);
    assert_eq!(open(&mut one, OTHER, &bytes), Ok(instance(2, 8)));
    assert!(!one.greets(NOW, node(2)));
}

#[test]
fn a_session_is_one_however_the_hellos_cross() {
    let (mut one, mut two) = pair();
    let (from_one, from_two) = (hello(&mut one, 2), hello(&mut two, 1));
    exchange(&mut one, &mut two, from_one);
    assert_eq!(exchange(&mut two, &mut one, from_two), [], "nothing new");
    let bytes = data(&mut one, 2, NET);
    assert_eq!(open(&mut two, NET, &bytes), Ok(instance(1, 5)));
}

#[test]
fn recorded_hellos_make_no_session_with_a_later_instance() {
    let (mut one, mut two) = pair();
    let mut recorded = vec![hello(&mut one, 2)];
    let answer = greet(&mut two, &recorded[0]).unwrap().answer.unwrap();
    let mut bytes = Vec::new();
    two.seal_answer(&mut bytes, NET, node(1), answer);
    let answer = greet(&mut one, &bytes).unwrap().answer.unwrap();
    one.seal_answer(&mut bytes, NET, node(2), answer);
    recorded.push(bytes);
    assert!(greet(&mut two, &recorded[1]).unwrap().established.is_some());
    // Node 2 starts anew; all that node 1 ever said comes again.
    let mut two = side(instance(2, 9), 21);
    for bytes in &recorded {
        assert_eq!(greet(&mut two, bytes).unwrap().established, None);
    }
    let bytes = data(&mut one, 2, NET);
    assert_eq!(open(&mut two, NET, &bytes), Err(DropReason::NoSession));
}

#[test]
fn a_later_instance_replaces_and_an_earlier_never_comes_back() {
    let (mut one, mut two) = pair();
    let bytes = hello(&mut one, 2);
    exchange(&mut one, &mut two, bytes);
    let old_hello = hello(&mut one, 2);
    let old_data = data(&mut one, 2, NET);
    let mut one = side(instance(1, 6), 11);
    let bytes = hello(&mut one, 2);
    assert_eq!(exchange(&mut one, &mut two, bytes), [instance(2, 8)], "it has yet to speak");
    assert_eq!(two.instance(node(1)), Some(instance(1, 5)));
    let bytes = data(&mut one, 2, NET);
    let (datagram, mut space) = (Datagram::parse(&bytes).unwrap(), Vec::new());
    let opened = two.open(NOW, NET, &datagram, &mut space).unwrap();
    assert_eq!((opened.instance, opened.begins), (instance(1, 6), true));
    assert_eq!(two.instance(node(1)), Some(instance(1, 6)));
    assert_eq!(greet(&mut two, &old_hello), Err(DropReason::OldInstance(node(1))));
    assert_eq!(open(&mut two, NET, &old_data), Err(DropReason::OtherSession(node(1))));
    let bytes = data(&mut one, 2, NET);
    let datagram = Datagram::parse(&bytes).unwrap();
    assert!(!two.open(NOW, NET, &datagram, &mut space).unwrap().begins, "once");
    let bytes = data(&mut two, 1, NET);
    assert_eq!(open(&mut one, NET, &bytes), Ok(instance(2, 8)));
}

/// Who has stolen the keys of node 2 can say hello to it in node 1's name, but has nothing to speak under.
#[test]
fn a_hello_alone_replaces_nobody() {
    let key = ClusterKey::from_bytes([1; 32]);
    let real = || side_with(instance(1, 5), 10, &key, &with_keys(11, node(2), 22));
    for speaks_before in [false, true] {
        for first in [false, true] {
            let mut one = real();
            let mut two = side_with(instance(2, 8), 20, &key, &with_keys(22, node(1), 11));
            if !first {
                let bytes = hello(&mut one, 2);
                exchange(&mut one, &mut two, bytes);
            }
            if speaks_before && !first {
                let bytes = data(&mut one, 2, NET);
                open(&mut two, NET, &bytes).unwrap();
            }
            let mut thief = side_with(instance(1, u64::MAX), 66, &key, &with_keys(33, node(2), 22));
            let stolen = two.peers[&node(1)].hello.clone();
            thief.peers.get_mut(&node(2)).unwrap().hello = stolen;
            let bytes = hello(&mut thief, 2);
            exchange(&mut thief, &mut two, bytes);
            if first {
                let bytes = hello(&mut one, 2);
                exchange(&mut one, &mut two, bytes);
            }
            let bytes = data(&mut one, 2, NET);
            assert_eq!(open(&mut two, NET, &bytes), Ok(instance(1, 5)), "thief first: {first}");
            assert_eq!(two.instance(node(1)), Some(instance(1, 5)));
            assert!(!two.greets(NOW + GRACE, node(1)), "it does not greet for ever");
        }
    }
}

/// The same seed is the same memory.
#[test]
fn what_was_recorded_is_worth_nothing_to_a_machine_that_was_set_back() {
    let (mut one, mut two) = pair();
    let first = hello(&mut one, 2);
    let answer = greet(&mut two, &first).unwrap().answer.unwrap();
    let mut recorded = Vec::new();
    two.seal_answer(&mut recorded, NET, node(1), answer);
    let answer = greet(&mut one, &recorded).unwrap().answer.unwrap();
    let mut bytes = Vec::new();
    one.seal_answer(&mut bytes, NET, node(2), answer);
    greet(&mut two, &bytes).unwrap();
    let said = data(&mut two, 1, NET);
    for stirred in [false, true] {
        let mut again = side(instance(1, 5), 10);
        if stirred {
            again.stir(Key::new([99; 32]));
        }
        hello(&mut again, 2);
        let believed = greet(&mut again, &recorded).unwrap().established.is_some();
        assert_eq!(believed, !stirred, "without fresh bytes the keys are the same");
        assert_eq!(open(&mut again, NET, &said).is_ok(), !stirred);
    }
}

#[test]
fn instances_go_on_under_new_keys_after_a_pause() {
    let (mut one, mut two) = joined();
    let recorded = data(&mut two, 1, NET);
    one.stir(Key::new([99; 32]));
    one.resumed();
    assert_eq!(open(&mut one, NET, &recorded), Err(DropReason::OtherSession(node(2))));
    let mut bytes = Vec::new();
    crate::packet::begin(&mut bytes);
    assert!(!one.seal(&mut bytes, Kind::Heartbeat, NET, node(2)), "counters may repeat");
    let now = NOW + AGREE_PAUSE;
    assert!(one.greets(now, node(2)));
    let bytes = hello(&mut one, 2);
    assert_eq!(exchange_at(now, &mut one, &mut two, bytes), [], "the same lives");
    let bytes = data(&mut two, 1, NET);
    assert_eq!(open_at(now, &mut one, NET, &bytes), Ok(instance(2, 8)));
    let bytes = data(&mut one, 2, NET);
    assert_eq!(open_at(now, &mut two, NET, &bytes), Ok(instance(1, 5)));
    assert!(!one.greets(now, node(2)) && !two.greets(now, node(1)));
}

#[test]
fn a_session_ends_whoever_keeps_hellos_away() {
    let (mut one, mut two) = joined();
    let last = NOW + SESSION_AGE_MAX;
    let bytes = data(&mut one, 2, NET);
    let before = last.since(NOW) - Duration::from_nanos(1);
    assert_eq!(open_at(NOW + before, &mut two, NET, &bytes), Ok(instance(1, 5)));
    let bytes = data(&mut one, 2, NET);
    assert_eq!(open_at(last, &mut two, NET, &bytes), Err(DropReason::OtherSession(node(1))));
    assert!(one.greets(last, node(2)));
    let mut bytes = Vec::new();
    crate::packet::begin(&mut bytes);
    assert!(!one.seal(&mut bytes, Kind::Heartbeat, NET, node(2)));
    let bytes = hello(&mut one, 2);
    assert_eq!(exchange_at(last, &mut one, &mut two, bytes), [], "the same lives go on");
    let bytes = data(&mut two, 1, NET);
    assert_eq!(open_at(last, &mut one, NET, &bytes), Ok(instance(2, 8)));
}

#[test]
fn a_datagram_counts_once() {
    let (mut one, mut two) = pair();
    let bytes = hello(&mut one, 2);
    exchange(&mut one, &mut two, bytes);
    let first = data(&mut one, 2, NET);
    let second = data(&mut one, 2, NET);
    assert!(open(&mut two, NET, &second).is_ok());
    assert!(open(&mut two, NET, &first).is_ok(), "overtaken, not repeated");
    for bytes in [&first, &second] {
        assert_eq!(open(&mut two, NET, bytes), Err(DropReason::Replayed(node(1))));
    }
    // Nor when the counter is changed.
    let mut renumbered = second;
    renumbered[24] += 1;
    assert_eq!(open(&mut two, NET, &renumbered), Err(DropReason::Forged(node(1))));
    // What a side sent never comes back to it as the peer's word.
    let reflected = data(&mut two, 1, NET);
    assert_eq!(open(&mut two, NET, &reflected), Err(DropReason::UnknownSender));
}

#[test]
fn answers_are_rationed() {
    let (mut one, mut two) = pair();
    let bytes = hello(&mut one, 2);
    let mut answers = 0;
    for _ in 0..1000 {
        answers += u32::from(greet(&mut two, &bytes).unwrap().answer.is_some());
    }
    assert_eq!(answers, ANSWER_BURST);
    let later = NOW + ANSWER_PAUSE;
    let datagram = Datagram::parse(&bytes).unwrap();
    assert!(two.greet(later, NET, &datagram).unwrap().answer.is_some());
    assert!(two.greet(later, NET, &datagram).unwrap().answer.is_none());
}

#[test]
fn a_clone_is_refused_and_the_first_stays() {
    let (mut one, mut two) = joined();
    let mut clone = side(instance(1, 5), 99);
    let refused = DropReason::Clone { node: node(1), inc: Incarnation(5) };
    assert_eq!(greet(&mut two, &hello(&mut clone, 2)), Err(refused));
    let bytes = data(&mut one, 2, NET);
    assert_eq!(open(&mut two, NET, &bytes), Ok(instance(1, 5)));
}

#[test]
fn a_strangers_hello_is_refused() {
    let (_, mut two) = pair();
    let key = ClusterKey::from_bytes([2; 32]);
    let mut stranger = side_with(instance(1, 5), 3, &key, &Security::default());
    let mut bytes = hello(&mut stranger, 2);
    assert_eq!(greet(&mut two, &bytes), Err(DropReason::WrongKey(node(1))));
    // Under a name that we know.
    let name = two.psks[0].0.to_le_bytes();
    bytes[12..16].copy_from_slice(&name);
    assert_eq!(greet(&mut two, &bytes), Err(DropReason::Forged(node(1))));
}

fn with_keys(own: u8, theirs: NodeId, key: u8) -> Security {
    let theirs = BTreeMap::from([(theirs, NodeKey::from_bytes([key; 32]).public())]);
    Security {
        node_key: Some(NodeKey::from_bytes([own; 32])),
        peer_keys: theirs,
        ..Security::default()
    }
}

/// The cluster key alone does not make a node where nodes have keys of their own.
#[test]
fn a_node_key_tells_machines_apart() {
    let key = ClusterKey::from_bytes([1; 32]);
    let mut one = side_with(instance(1, 5), 10, &key, &with_keys(11, node(2), 22));
    let mut two = side_with(instance(2, 8), 20, &key, &with_keys(22, node(1), 11));
    let bytes = hello(&mut one, 2);
    assert_eq!(exchange(&mut one, &mut two, bytes), [instance(2, 8), instance(1, 5)]);
    let mut other = side_with(instance(1, 6), 12, &key, &with_keys(33, node(2), 22));
    let bytes = hello(&mut other, 2);
    assert_eq!(greet(&mut two, &bytes), Err(DropReason::Forged(node(1))));
    let mut none = side(instance(1, 6), 13);
    assert_eq!(greet(&mut two, &hello(&mut none, 2)), Err(DropReason::Forged(node(1))));
}

#[test]
fn the_lower_nodes_cipher_is_taken() {
    let key = ClusterKey::from_bytes([1; 32]);
    let both = [Cipher::Aes256Gcm, Cipher::ChaCha20Poly1305];
    for (cipher, other) in both.into_iter().flat_map(|c| both.map(|other| (c, other))) {
        let [first, second] =
            [cipher, other].map(|cipher| Security { cipher, ..Security::default() });
        let mut one = side_with(instance(1, 5), 10, &key, &first);
        let mut two = side_with(instance(2, 8), 20, &key, &second);
        let bytes = hello(&mut one, 2);
        exchange(&mut one, &mut two, bytes);
        let bytes = data(&mut two, 1, NET);
        let protection = Datagram::parse(&bytes).unwrap().header.protection;
        assert_eq!(protection, Protection::Sealed(cipher));
        assert_eq!(open(&mut one, NET, &bytes), Ok(instance(2, 8)));
    }
}

fn joined() -> (Sessions, Sessions) {
    let (mut one, mut two) = pair();
    let bytes = hello(&mut one, 2);
    exchange(&mut one, &mut two, bytes);
    for _ in 0..2 {
        let bytes = data(&mut one, 2, NET);
        open(&mut two, NET, &bytes).unwrap();
        let bytes = data(&mut two, 1, NET);
        open(&mut one, NET, &bytes).unwrap();
    }
    (one, two)
}

#[test]
fn an_old_session_is_replaced_while_traffic_goes_on() {
    let (mut one, mut two) = joined();
    assert_eq!(one.greets_from(), Some(NOW + REKEY_AGE));
    let now = NOW + REKEY_AGE;
    assert!(one.greets(now, node(2)));
    let name = |bytes: &[u8]| Datagram::parse(bytes).unwrap().header.session;
    let late = data(&mut one, 2, NET);
    let bytes = hello(&mut one, 2);
    assert_eq!(exchange_at(now, &mut one, &mut two, bytes), [], "the same life goes on");
    // Node 2 knows that both have it, node 1 does not yet.
    let (from_one, from_two) = (data(&mut one, 2, NET), data(&mut two, 1, NET));
    assert_eq!(name(&from_one), name(&late));
    assert_ne!(name(&from_two), name(&late));
    assert_eq!(open_at(now, &mut two, NET, &from_one), Ok(instance(1, 5)), "under the former");
    assert_eq!(open_at(now, &mut one, NET, &from_two), Ok(instance(2, 8)));
    let from_one = data(&mut one, 2, NET);
    assert_eq!(name(&from_one), name(&from_two));
    assert_eq!(open_at(now, &mut two, NET, &from_one), Ok(instance(1, 5)));
    assert!(!one.greets(now, node(2)) && !two.greets(now, node(1)));
    assert_eq!(open_at(now, &mut two, NET, &late), Ok(instance(1, 5)), "late, but in time");
    assert_eq!(open_at(now, &mut two, NET, &late), Err(DropReason::Replayed(node(1))));
    let other = open_at(now + GRACE, &mut two, NET, &late);
    assert_eq!(other, Err(DropReason::OtherSession(node(1))), "the keys are gone");
}

#[test]
fn a_session_is_replaced_after_so_many_datagrams() {
    let (mut one, mut two) = joined();
    one.peers.get_mut(&node(2)).unwrap().current.as_mut().unwrap().sent = REKEY_DATAGRAMS - 1;
    assert!(!one.greets(NOW, node(2)));
    let bytes = data(&mut one, 2, NET);
    assert!(one.greets(NOW, node(2)));
    assert_eq!(open(&mut two, NET, &bytes), Ok(instance(1, 5)), "the old one speaks on meanwhile");
}

/// Whoever feeds recorded hellos back makes both sides rekey at most: once a second, in the same
/// lives, and nothing is lost by it.
#[test]
fn recorded_hellos_of_this_instance_make_no_new_one() {
    let (mut one, mut two) = pair();
    let recorded = hello(&mut one, 2);
    exchange(&mut one, &mut two, recorded.clone());
    let bytes = data(&mut one, 2, NET);
    open(&mut two, NET, &bytes).unwrap();
    let bytes = data(&mut two, 1, NET);
    open(&mut one, NET, &bytes).unwrap();
    let silent = greet(&mut two, &recorded).unwrap();
    assert_eq!(silent, Greeted { established: None, answer: None }, "its offer is in use");
    let start = NOW + REKEY_AGE;
    let bytes = hello(&mut one, 2);
    assert_eq!(exchange_at(start, &mut one, &mut two, bytes), []);
    let (mut agreements, mut before) = (0, None);
    for step in 0..1000u32 {
        let now = start + Duration::from_millis(5) * step;
        assert_eq!(exchange_at(now, &mut one, &mut two, recorded.clone()), []);
        let bytes = data(&mut one, 2, NET);
        assert_eq!(open_at(now, &mut two, NET, &bytes), Ok(instance(1, 5)));
        let bytes = data(&mut two, 1, NET);
        assert_eq!(open_at(now, &mut one, NET, &bytes), Ok(instance(2, 8)));
        let after = two.peers[&node(1)].current.as_ref().map(|current| current.tag);
        agreements += u32::from(before.is_some() && before != after);
        before = after;
    }
    assert!((1..=5).contains(&agreements), "{agreements} in five seconds");
}

#[test]
fn a_change_of_the_cluster_key_goes_unnoticed_by_traffic() {
    let (mut one, mut two) = joined();
    let first = ClusterKey::from_bytes([1; 32]);
    let added = first.changed([1; 32], Some([9; 32]));
    let swapped = first.changed([9; 32], Some([1; 32]));
    let done = first.changed([9; 32], None);
    let mut now = NOW;
    let mut names = BTreeSet::new();
    for (mine, theirs) in [
        (&added, &first),
        (&added, &added),
        (&swapped, &added),
        (&swapped, &swapped),
        (&done, &swapped),
        (&done, &done),
    ] {
        one.set_keys(mine);
        two.set_keys(theirs);
        for _ in 0..3 {
            now += AGREE_PAUSE;
            for turn in [true, false] {
                let (a, b) = if turn { (&mut one, &mut two) } else { (&mut two, &mut one) };
                let to = b.me.node;
                if a.greets(now, to) {
                    let bytes = hello(a, to.get());
                    assert_eq!(exchange_at(now, a, b, bytes), [], "no new life");
                }
                let bytes = data(a, to.get(), NET);
                assert!(open_at(now, b, NET, &bytes).is_ok());
            }
        }
        assert!(!one.greets(now, node(2)) && !two.greets(now, node(1)));
        names.insert(one.peers[&node(2)].current.as_ref().unwrap().tag);
    }
    assert_eq!(names.len(), 6, "every change made a new session");
    let mut old = side(instance(1, 6), 14);
    assert_eq!(greet(&mut two, &hello(&mut old, 2)), Err(DropReason::WrongKey(node(1))));
}

/// Two sides that change the cluster key, and what is on its way to each, in order.
struct Changing {
    sides: [Sessions; 2],
    steps: [usize; 2],
    lines: [VecDeque<Vec<u8>>; 2],
    now: Instant,
    seed: u16,
}

impl Changing {
    /// The next step, unless the other side has not taken the last one.
    fn step(&mut self, side: usize) {
        let keys = [([1; 32], Some([9; 32])), ([9; 32], Some([1; 32])), ([9; 32], None)];
        let step = self.steps[side];
        if let Some(&(used, also)) = keys.get(step).filter(|_| step <= self.steps[1 - side]) {
            self.sides[side].set_keys(&ClusterKey::from_bytes([1; 32]).changed(used, also));
            self.steps[side] += 1;
        }
    }

    fn speak(&mut self, side: usize, with_data: bool) {
        let to = self.sides[1 - side].me.node;
        if self.sides[side].greets(self.now, to) {
            self.lines[1 - side].push_back(hello(&mut self.sides[side], to.get()));
        }
        if with_data {
            self.lines[1 - side].push_back(data(&mut self.sides[side], to.get(), NET));
        }
    }

    fn hear(&mut self, side: usize) {
        let Some(bytes) = self.lines[side].pop_front() else { return };
        let datagram = Datagram::parse(&bytes).unwrap();
        let (me, from) = (&mut self.sides[side], datagram.header.from);
        if datagram.header.kind != Kind::Hello {
            open_at(self.now, me, NET, &bytes)
                .unwrap_or_else(|why| panic!("seed {}: {why:?}", self.seed));
        } else if let Ok(Greeted { answer: Some(answer), .. }) = me.greet(self.now, NET, &datagram)
        {
            let mut bytes = Vec::new();
            if me.seal_answer(&mut bytes, NET, from, answer) {
                self.lines[1 - side].push_back(bytes);
            }
        }
    }

    /// Both send a heartbeat, all arrives, and time passes.
    fn pass(&mut self) {
        self.speak(0, true);
        self.speak(1, true);
        while let Some(side) = self.lines.iter().position(|line| !line.is_empty()) {
            self.hear(side);
        }
        self.now += AGREE_PAUSE / 4;
    }
}

/// `wolfpack key rotate` takes its steps within milliseconds, in the middle of the hellos of the last one.
#[test]
fn quick_steps_of_the_cluster_key_lose_no_heartbeat() {
    for seed in 0..800_u16 {
        let (sides, now) = (joined().into(), NOW + AGREE_PAUSE);
        let mut pair = Changing { sides, steps: [0; 2], lines: Default::default(), now, seed };
        let mut dice = Entropy::new(Key::new(std::array::from_fn(|i| seed.to_le_bytes()[i % 2])));
        for throw in [dice.draw(), dice.draw(), dice.draw()].iter().flat_map(|throws| **throws) {
            let side = usize::from(throw & 1);
            match throw >> 4 {
                0 | 1 => pair.step(side),
                2..6 => pair.speak(side, throw & 2 == 0),
                6 => pair.pass(),
                _ => pair.hear(side),
            }
        }
        for side in [0, 1].repeat(16) {
            pair.step(side);
            pair.pass();
        }
        for side in &pair.sides {
            let peer = side.peers.values().next().unwrap();
            assert!(peer.greets_from() > Some(pair.now), "seed {seed}: the hellos end");
            assert_eq!(peer.current.as_ref().unwrap().generation, side.psks[0].0, "seed {seed}");
        }
    }
}

#[test]
fn an_evicted_node_is_refused_and_its_instances_never_return() {
    let (mut one, mut two) = joined();
    two.expel(node(1), true);
    let refused = Err(DropReason::Expelled(node(1)));
    let bytes = data(&mut one, 2, NET);
    assert_eq!(open(&mut two, NET, &bytes), refused);
    assert_eq!(greet(&mut two, &hello(&mut one, 2)), Err(DropReason::Expelled(node(1))));
    assert!(!two.greets(NOW, node(1)) && two.greets_from().is_none());
    two.expel(node(1), false);
    assert_eq!(greet(&mut two, &hello(&mut one, 2)), Err(DropReason::OldInstance(node(1))));
    let mut one = side(instance(1, 6), 15);
    let bytes = hello(&mut one, 2);
    assert_eq!(exchange(&mut one, &mut two, bytes), [instance(2, 8), instance(1, 6)]);
}

#[test]
fn of_an_evicted_node_one_instance_can_be_refused_and_the_next_let_in() {
    let (mut one, mut two) = joined();
    assert!(!two.expel_instance(instance(1, 4)), "an earlier life is not this one");
    let bytes = data(&mut one, 2, NET);
    open(&mut two, NET, &bytes).unwrap();
    assert!(two.expel_instance(instance(1, 5)));
    let bytes = data(&mut one, 2, NET);
    assert_eq!(open(&mut two, NET, &bytes), Err(DropReason::NoSession));
    assert_eq!(greet(&mut two, &hello(&mut one, 2)), Err(DropReason::OldInstance(node(1))));
    let mut one = side(instance(1, 6), 15);
    let bytes = hello(&mut one, 2);
    assert_eq!(exchange(&mut one, &mut two, bytes), [instance(2, 8), instance(1, 6)]);
}

#[test]
fn the_key_log_has_what_opens_a_datagram_and_only_if_wanted() {
    let (mut one, _) = joined();
    assert_eq!(one.poll_key_log(), None);
    let key = ClusterKey::from_bytes([1; 32]);
    let wanted = Security { key_log: Some("/unused".into()), ..Security::default() };
    let mut one = side_with(instance(1, 5), 10, &key, &wanted);
    let mut two = side(instance(2, 8), 20);
    let bytes = hello(&mut one, 2);
    exchange(&mut one, &mut two, bytes);
    let line = one.poll_key_log().unwrap();
    let words: Vec<&str> = line.split(' ').collect();
    let bytes = data(&mut one, 2, NET);
    let datagram = Datagram::parse(&bytes).unwrap();
    let name = format!("{:08x}", datagram.header.session);
    assert_eq!(words[..4], ["SESSION", &name, "1", "2"]);
    let lower = hex::decode::<32>(words[4].as_bytes()).unwrap();
    let opener = SealKey::new(&lower, Cipher::Aes256Gcm);
    assert_eq!(datagram.open(&opener, &mut Vec::new()), Some(&b"alive"[..]));
}

/// An offer that gives the shared secret away (a point of small order) makes no session, even if
/// it comes from a holder of the keys.
#[test]
fn a_worthless_offer_is_refused() {
    let (mut one, mut two) = pair();
    let answer = greet(&mut two, &hello(&mut one, 2)).unwrap().answer.unwrap();
    let worthless = PublicKey([0; 32]);
    let echo = answer.offer;
    let evil = Answer { offer: worthless, echo, wants_answer: true, agreed: true, ..answer };
    let mut bytes = Vec::new();
    let own = one.psks[0].0;
    assert!(one.seal_answer(&mut bytes, NET, node(2), Answer { generation: own, ..evil }));
    assert_eq!(greet(&mut two, &bytes), Err(DropReason::Malformed(node(1))));
    assert_eq!(two.instance(node(1)), None);
}

proptest! {
    /// Whatever is lost of the hellos: as soon as they get through, there is one session.
    #[test]
    fn lost_hellos_only_delay(lost in proptest::collection::vec(any::<bool>(), 0..40)) {
        let (mut one, mut two) = pair();
        let mut lost = lost.into_iter().chain(std::iter::repeat(false));
        let mut now = NOW;
        for _ in 0..50 {
            now += Duration::from_millis(100);
            let mut air = Vec::new();
            if one.greets(NOW, node(2)) {
                air.push((2, hello(&mut one, 2)));
            }
            if two.greets(NOW, node(1)) {
                air.push((1, hello(&mut two, 1)));
            }
            for (from, to) in [(&mut one, 2), (&mut two, 1)] {
                let mut bytes = Vec::new();
                crate::packet::begin(&mut bytes);
                if from.seal(&mut bytes, Kind::Heartbeat, NET, node(to)) {
                    air.push((to, bytes));
                }
            }
            while let Some((to, bytes)) = air.pop() {
                if lost.next().unwrap_or(false) {
                    continue;
                }
                let side = if to == 1 { &mut one } else { &mut two };
                let datagram = Datagram::parse(&bytes).unwrap();
                if datagram.header.kind == Kind::Hello {
                    let greeted = side.greet(now, NET, &datagram).unwrap();
                    if let Some(answer) = greeted.answer {
                        let mut bytes = Vec::new();
                        side.seal_answer(&mut bytes, NET, node(3 - to), answer);
                        air.push((3 - to, bytes));
                    }
                } else {
                    let _ = side.open(now, NET, &datagram, &mut Vec::new());
                }
            }
        }
        prop_assert!(!one.greets(NOW, node(2)) && !two.greets(NOW, node(1)));
    }

    #[test]
    fn rubbish_bodies_never_panic(body in proptest::collection::vec(any::<u8>(), 0..100)) {
        let _ = Hello::decode(&body);
    }
}
