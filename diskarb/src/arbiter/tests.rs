//! Tests of the arbiter against a simulated logical unit that follows the standards.

use std::collections::BTreeSet;
use std::time::Duration;

use proptest::prelude::*;
use wolfpack_types::Times;
use wolfpack_types::disk::{DiskOp, DiskOutcome, PrOut};
use wolfpack_types::disks::PrKey;
use wolfpack_types::register::{ChallengeStage, Exclusion};

use super::rig::{Rig, instance, key};
use super::{Event, Failure, Holder, Input, TIMEOUT};

const LONG: Duration = Duration::from_secs(20);

fn owner(simple: bool) -> (Rig, wolfpack_types::NodeInc) {
    let mut rig = Rig::new(Exclusion::Persistent);
    rig.unit.simple = simple;
    let a = instance(1, 4);
    rig.claim(a, Holder::Unknown);
    rig.settle(a);
    assert!(rig.held(a), "{:?}", rig.last(a));
    (rig, a)
}

#[test]
fn a_free_disk_is_taken_held_and_given_up() {
    for simple in [false, true] {
        let (mut rig, a) = owner(simple);
        assert_eq!(rig.unit.keys(), BTreeSet::from([key(a)]));
        assert!(rig.unit.writes(rig.contenders[&a].nexus) && !rig.unit.writes(77));
        rig.pass(LONG);
        assert!(rig.held(a));
        rig.give(a, Input::Release);
        rig.settle(a);
        assert_eq!(rig.last(a), Some(&Event::Released));
        assert!(rig.unit.registered.is_empty() && rig.unit.reservation.is_none());
    }
}

#[test]
fn a_new_owner_preempts_a_former_one_which_never_comes_back_by_itself() {
    let (mut rig, a) = owner(false);
    let b = instance(2, 9);
    rig.contender(a).authority = false;
    rig.claim(b, Holder::Former);
    rig.settle(b);
    assert!(rig.held(b), "{:?}", rig.last(b));
    assert_eq!(rig.unit.keys(), BTreeSet::from([key(b)]));
    rig.pass(LONG);
    let Some(Event::Lost { why }) = rig.last(a) else { panic!("{:?}", rig.last(a)) };
    assert!(why.contains("node 2"), "{why}");
    assert!(rig.held(b) && !rig.unit.writes(rig.contenders[&a].nexus));
}

#[test]
fn a_living_owner_defends_against_who_does_not_know_it_and_a_dead_one_loses() {
    let (mut rig, a) = owner(false);
    let b = instance(2, 9);
    rig.claim(b, Holder::Unknown);
    rig.pass(LONG);
    let failed = Event::Failed(Failure::Defended("node 1 (instance 4, key ".to_owned()));
    let Some(Event::Failed(Failure::Defended(by))) = rig.last(b) else { panic!("{failed:?}") };
    assert!(by.contains("node 1"), "{by}");
    assert!(rig.held(a) && rig.contenders[&a].events.contains(&Event::Defended { key: key(b) }));
    rig.contenders.remove(&a);
    let c = instance(2, 10);
    rig.claim(c, Holder::Unknown);
    rig.pass(LONG);
    assert!(rig.held(c), "{:?}", rig.last(c));
    assert!(rig.contenders[&c].events.contains(&Event::Challenge(ChallengeStage::Won)));
}

#[test]
fn a_strangers_key_is_challenged_even_when_a_former_owner_is_gone() {
    let mut rig = Rig::new(Exclusion::Persistent);
    rig.unit.registered.insert(99, PrKey(0xdead));
    rig.unit.reservation = Some((99, 5));
    let a = instance(1, 1);
    rig.claim(a, Holder::Former);
    rig.pass(Duration::from_secs(5));
    assert!(!rig.held(a), "it has seven seconds to defend");
    rig.pass(Duration::from_secs(4));
    assert!(rig.held(a), "{:?}", rig.last(a));
    assert_eq!(rig.unit.keys(), BTreeSet::from([key(a)]));
}

#[test]
fn what_a_target_forgot_is_taken_anew_under_the_lease_alone() {
    for authority in [true, false] {
        let (mut rig, a) = owner(false);
        rig.unit.forget_everything();
        rig.contender(a).authority = authority;
        rig.pass(Duration::from_secs(2));
        assert_eq!(rig.held(a), authority);
        assert_eq!(rig.unit.registered.is_empty(), !authority);
        if authority {
            assert_eq!(rig.last(a), Some(&Event::Retaken));
        }
    }
    // Between the look that finds a foreign key and the command that removes it.
    let (mut rig, a) = owner(false);
    rig.unit.registered.insert(99, PrKey(0xdead));
    let removes = |rig: &Rig| {
        matches!(rig.contenders[&a].flight, Some((_, DiskOp::Pr(PrOut::Preempt { .. }))))
    };
    while !removes(&rig) {
        if !rig.carry_out(a) {
            rig.now += Duration::from_millis(50);
        }
    }
    rig.unit.forget_everything();
    rig.pass(Duration::from_secs(2));
    assert_eq!((rig.held(a), rig.last(a)), (true, Some(&Event::Retaken)));
    // Somebody was faster.
    let (mut rig, a) = owner(false);
    rig.unit.forget_everything();
    rig.unit.registered.insert(99, key(instance(2, 2)));
    rig.pass(Duration::from_secs(2));
    assert!(!rig.held(a));
    assert_eq!(rig.unit.keys(), BTreeSet::from([key(instance(2, 2))]));
}

#[test]
fn a_new_path_and_a_forgotten_session_are_registered_before_they_are_used() {
    let (mut rig, a) = owner(false);
    // The target has forgotten the nexus, and has the key and the reservation still.
    let nexus = rig.contenders[&a].nexus;
    rig.unit.registered.insert(500, key(a));
    rig.unit.registered.remove(&nexus);
    rig.unit.reservation = Some((500, 5));
    assert!(!rig.unit.writes(nexus));
    rig.give(a, Input::PathsChanged);
    rig.settle(a);
    assert!(rig.held(a) && rig.unit.writes(nexus), "{:?}", rig.last(a));
    // Without word of it, within seconds.
    rig.unit.registered.remove(&nexus);
    rig.pass(Duration::from_secs(6));
    assert!(rig.held(a) && rig.unit.writes(nexus));
    // And not without the lease.
    rig.unit.registered.remove(&nexus);
    rig.contender(a).authority = false;
    rig.pass(Duration::from_secs(6));
    assert!(!rig.held(a) && !rig.unit.writes(nexus));
}

#[test]
fn without_the_lease_nothing_is_changed_at_the_disk() {
    let (mut rig, a) = owner(false);
    let b = instance(2, 9);
    rig.claim(b, Holder::Former);
    rig.contender(b).authority = false;
    rig.settle(b);
    assert_eq!(rig.last(b), Some(&Event::Failed(Failure::NoAuthority)));
    assert!(rig.held(a));
    assert_eq!(rig.unit.keys(), BTreeSet::from([key(a)]));
}

#[test]
fn a_later_instance_of_this_node_is_not_preempted() {
    let (mut rig, _) = owner(false);
    let early = instance(1, 3);
    rig.claim(early, Holder::Former);
    rig.settle(early);
    let Some(Event::Failed(Failure::Unusable(why))) = rig.last(early) else { panic!() };
    assert!(why.contains("another copy"), "{why}");
}

#[test]
fn a_path_that_is_gone_for_a_while_costs_nothing_and_for_long_the_disk() {
    let (mut rig, a) = owner(false);
    let lost = DiskOutcome::Transport("no path".into());
    rig.unit.faults.extend(vec![lost.clone(); 4]);
    rig.pass(Duration::from_secs(3));
    assert!(rig.held(a));
    rig.unit.faults.extend(vec![lost; 4000]);
    rig.pass(TIMEOUT + LONG);
    let Some(Event::Lost { why }) = rig.last(a) else { panic!() };
    assert!(why.contains("no path"), "{why}");
}

#[test]
fn a_unit_without_persistent_reservations_is_said_to_be_one() {
    let mut rig = Rig::new(Exclusion::Persistent);
    rig.unit.scsi2 = true;
    let a = instance(1, 1);
    rig.claim(a, Holder::Former);
    rig.settle(a);
    let Some(Event::Failed(why)) = rig.last(a) else { panic!() };
    assert!(why.to_string().contains("use exclusion 'reserve'"), "{why}");
}

#[test]
fn reserve_is_broken_by_who_may_and_defended_against_the_others() {
    let mut rig = Rig::new(Exclusion::Reserve);
    let (a, b) = (instance(1, 1), instance(2, 1));
    rig.claim(a, Holder::Unknown);
    rig.settle(a);
    rig.claim(b, Holder::Unknown);
    rig.pass(LONG);
    assert!(rig.held(a) && matches!(rig.last(b), Some(Event::Failed(Failure::Defended(_)))));
    rig.claim(b, Holder::Former);
    rig.settle(b);
    assert!(rig.held(b), "{:?}", rig.last(b));
    rig.pass(LONG);
    assert!(matches!(rig.last(a), Some(Event::Lost { .. })) && rig.held(b));
}

#[test]
fn without_exclusion_the_disk_is_asked_and_one_slow_answer_costs_nothing() {
    let mut rig = Rig::new(Exclusion::None);
    let a = instance(1, 1);
    rig.claim(a, Holder::Former);
    assert!(rig.held(a), "at once");
    for _ in 0..5 {
        rig.unit.nexuses.clear();
        rig.pass(Duration::from_secs(3));
        assert!(rig.held(a) && !rig.unit.nexuses.is_empty(), "nothing was sent");
    }
    rig.unit.faults.extend(vec![DiskOutcome::Timeout; 3]);
    rig.pass(LONG);
    assert!(rig.held(a) && rig.unit.faults.is_empty());
    rig.unit.faults.extend(vec![DiskOutcome::Timeout; 4000]);
    rig.pass(TIMEOUT + LONG);
    assert!(matches!(rig.last(a), Some(Event::Lost { .. })), "{:?}", rig.last(a));
}

#[test]
fn not_now_is_waited_for_at_every_command_of_every_exclusion() {
    let not_ready = |ascq| DiskOutcome::Sense { key: 2, asc: 4, ascq };
    let answers = [DiskOutcome::Busy, DiskOutcome::Timeout, not_ready(0x0a), not_ready(1)];
    for exclusion in [Exclusion::Persistent, Exclusion::Reserve, Exclusion::None] {
        for (answer, commands_before) in answers.iter().flat_map(|a| (0..12).map(move |n| (a, n))) {
            let (mut rig, a) = (Rig::new(exclusion), instance(1, 1));
            rig.claim(a, Holder::Former);
            for _ in 0..commands_before {
                rig.now += Times::STANDARD.reserve_renew;
                rig.carry_out(a);
            }
            rig.unit.faults.extend(vec![answer.clone(); 1000]);
            rig.pass(Duration::from_secs(30));
            assert!(!rig.contender(a).arbiter.confirmed());
            rig.unit.faults.clear();
            rig.pass(LONG);
            assert!(
                rig.contender(a).arbiter.confirmed(),
                "{exclusion} {answer:?} {commands_before}"
            );
            assert_eq!(rig.contender(a).events, [Event::Held]);
        }
    }
}

#[test]
fn a_postponed_command_changes_nothing_after_the_lease() {
    let (mut rig, a) = (Rig::new(Exclusion::Reserve), instance(1, 1));
    rig.claim(a, Holder::Former);
    rig.unit.faults.push_back(DiskOutcome::Busy);
    rig.settle(a);
    rig.contender(a).authority = false;
    rig.pass(LONG);
    assert_eq!(
        (rig.last(a), rig.unit.reserved),
        (Some(&Event::Failed(Failure::NoAuthority)), None)
    );
}

#[test]
fn a_disk_that_cannot_be_registered_again_within_the_lease_is_lost() {
    let (mut rig, a) = owner(false);
    rig.unit.forget_everything();
    while !matches!(rig.contenders[&a].flight, Some((_, DiskOp::Pr(PrOut::RegisterIgnore { .. }))))
    {
        if !rig.carry_out(a) {
            rig.now += Duration::from_millis(50);
        }
    }
    rig.unit.faults.push_back(DiskOutcome::Busy);
    rig.carry_out(a);
    rig.contender(a).authority = false;
    rig.pass(LONG);
    assert!(matches!(rig.last(a), Some(Event::Lost { .. })), "{:?}", rig.last(a));
}

/// What happens in a random history.
#[derive(Clone, Debug)]
enum Act {
    /// The command in flight of one of the two is carried out.
    CarryOut(bool),
    Pass(u64),
    /// The lease of the first ends: from here on the second may take the disk.
    LeaseEnds,
    Forget,
    Fault(DiskOutcome),
    Stranger,
}

fn act() -> impl Strategy<Value = Act> {
    let faults = prop_oneof![
        Just(DiskOutcome::UnitAttention { asc: 0x29, ascq: 0 }),
        Just(DiskOutcome::Aborted),
        Just(DiskOutcome::Busy),
        Just(DiskOutcome::Timeout),
        Just(DiskOutcome::Transport("path".into())),
        Just(DiskOutcome::Good(vec![1, 2, 3])),
    ];
    prop_oneof![
        12 => any::<bool>().prop_map(Act::CarryOut),
        6 => (1u64..400).prop_map(Act::Pass),
        1 => Just(Act::LeaseEnds),
        1 => Just(Act::Forget),
        2 => faults.prop_map(Act::Fault),
        1 => Just(Act::Stranger),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 600, ..ProptestConfig::default() })]

    /// One may act, then the other. In the end, whatever happened: the former owner is not
    /// registered where the new one holds the disk, and nobody holds what is not his.
    #[test]
    fn who_holds_the_disk_is_registered_alone(acts in prop::collection::vec(act(), 0..120)) {
        let mut rig = Rig::new(Exclusion::Persistent);
        let (a, b) = (instance(1, 1), instance(2, 1));
        rig.claim(a, Holder::Unknown);
        let mut over = false;
        for act in acts {
            match act {
                Act::CarryOut(first) => {
                    let who = if first { a } else { b };
                    if rig.contenders.contains_key(&who) {
                        rig.carry_out(who);
                    }
                }
                Act::Pass(ms) => rig.now += Duration::from_millis(ms),
                Act::LeaseEnds if !over => {
                    over = true;
                    rig.contender(a).authority = false;
                    rig.claim(b, Holder::Former);
                }
                Act::Forget => rig.unit.forget_everything(),
                Act::Fault(outcome) => rig.unit.faults.push_back(outcome),
                Act::Stranger => {
                    rig.unit.registered.insert(99, PrKey(0xdead));
                }
                Act::LeaseEnds => {}
            }
        }
        rig.unit.faults.clear();
        rig.pass(Duration::from_secs(30));
        for (&who, contender) in &rig.contenders {
            if contender.arbiter.held() {
                let (holder, kind) = rig.unit.reservation.expect("held, so reserved");
                prop_assert_eq!((rig.unit.registered[&holder], kind), (key(who), 5));
                prop_assert!(rig.unit.writes(contender.nexus));
            }
        }
        let both = rig.contenders.contains_key(&b) && rig.held(a) && rig.held(b);
        prop_assert!(!both, "held by two");
        if over && rig.held(b) {
            prop_assert_eq!(rig.unit.keys(), BTreeSet::from([key(b)]));
        }
    }
}

/// The disk's REGISTER is carried out late, when another node has the disk: whatever stood behind it on
/// the same path would be written.
#[test]
fn a_registration_that_comes_late_has_no_writes_behind_it() {
    for cleared in [true, false] {
        let (mut rig, a) = owner(false);
        let nexus = rig.contenders[&a].nexus;
        if cleared {
            rig.unit.forget_everything();
        } else {
            // A path that came back: the key is there, by the other path, and this nexus is not.
            rig.unit.registered.remove(&nexus);
            rig.unit.registered.insert(nexus + 1000, key(a));
            rig.unit.reservation = Some((nexus + 1000, 5));
            rig.give(a, Input::PathsChanged);
        }
        let registers = |rig: &Rig| {
            matches!(rig.contenders[&a].flight, Some((_, DiskOp::Pr(PrOut::RegisterIgnore { .. }))))
        };
        while !registers(&rig) {
            assert!(rig.contenders[&a].flows);
            if !rig.carry_out(a) {
                rig.now += Duration::from_millis(50);
            }
        }
        assert!(!rig.contenders[&a].flows, "nothing is behind it");
        // Its lease ends, and another node takes the disk; then the target carries out the REGISTER.
        rig.contender(a).authority = false;
        let b = instance(2, 9);
        rig.claim(b, Holder::Former);
        rig.settle(b);
        assert!(rig.held(b), "{:?}", rig.last(b));
        rig.pass(LONG);
        assert!(rig.held(b) && !rig.held(a) && !rig.contenders[&a].flows, "{:?}", rig.last(a));
        assert_eq!(rig.unit.keys(), BTreeSet::from([key(b)]));
    }
    // Where nobody comes its applications go on.
    let (mut rig, a) = owner(false);
    rig.unit.forget_everything();
    rig.pass(Duration::from_secs(2));
    assert!(rig.held(a) && rig.contenders[&a].flows);
}
