//! Tests of the order of a keeper's steps in specific situations. The simulator checks that the
//! rules are safe.

use super::*;

const ALONE: Device = Device {
    primary: false,
    disk: Disk::Consistent,
    link: Link::Searching,
    frozen: false,
    in_use: false,
    has_generation: true,
    own_generation: false,
    sealed: false,
};
const FROZEN: Device =
    Device { primary: true, disk: Disk::UpToDate, frozen: true, in_use: true, ..ALONE };
const WITH_PEER: Link = Link::Up { peer_primary: false, peer_disk: Disk::UpToDate };
const OWNER: Device = Device { link: WITH_PEER, frozen: false, sealed: true, ..FROZEN };
const STANDBY: Device = Device {
    disk: Disk::UpToDate,
    link: Link::Up { peer_primary: true, peer_disk: Disk::UpToDate },
    ..ALONE
};

fn me() -> NodeId {
    NodeId::new(1).unwrap()
}

fn peer() -> NodeId {
    NodeId::new(2).unwrap()
}

/// A keeper with a database that takes every record.
struct Bench {
    keeper: Keeper,
    facts: Facts,
    now: Instant,
}

impl Bench {
    fn new(good: Good, device: Device) -> Self {
        let facts = Facts {
            standing: MirrorRecord::new(1, good, 0),
            device: Some(device),
            want: Want::Nothing,
            granted: false,
            failed: false,
            dropped: false,
            in_doubt: false,
            wait: None,
            hangs: false,
            peer_hangs: false,
            flush_failed: false,
            unverified: false,
            comparing: false,
            differs: false,
            other_line: false,
            stopping: false,
            zeroes: false,
            wall_s: 0,
        };
        Self { keeper: Keeper::new(me(), peer(), true, Rules::ALL), facts, now: Instant(1) }
    }

    fn device(&mut self) -> &mut Device {
        self.facts.device.as_mut().unwrap()
    }

    fn step(&mut self) -> Step {
        let step = self.keeper.next(self.now, &self.facts);
        match step {
            Step::Record(standing) => {
                self.facts.standing = standing;
                self.keeper.recorded(&standing);
            }
            Step::Grant | Step::Revoke => self.facts.granted = step == Step::Grant,
            Step::MarkFailed => self.facts.failed = true,
            Step::Doubt | Step::Trust => self.facts.in_doubt = step == Step::Doubt,
            Step::Disconnect | Step::Withdraw | Step::Part => {
                (self.device().link, self.device().sealed) = (Link::Off, false);
            }
            Step::Seal => self.device().sealed = true,
            Step::Compare => self.keeper.compares(),
            Step::NewGeneration => self.device().own_generation = true,
            _ => {}
        }
        step
    }

    /// The keeper orders a search, and then sees the device in these states, and standing alone.
    #[track_caller]
    fn searches(&mut self, seen: &[Link]) {
        self.now += Duration::from_secs(10);
        assert!(matches!(self.step(), Step::Connect { .. }));
        for &link in seen {
            self.device().link = link;
            assert_eq!(self.step(), Step::Rest);
        }
        self.device().link = Link::Off;
    }

    #[track_caller]
    fn records(&mut self, good: Good) {
        let step = self.step();
        assert!(matches!(step, Step::Record(standing) if standing.good == good), "{step:?}");
    }
}

#[test]
fn a_promotion_without_the_peer_follows_the_record() {
    let mut bench = Bench::new(Good::Both, ALONE);
    bench.facts.want = Want::Waiting;
    assert_eq!(bench.step(), Step::Disconnect);
    bench.records(Good::Only(me()));
    assert_eq!(bench.step(), Step::Grant);
    assert_eq!(bench.step(), Step::Promote { force: false });
    bench.device().primary = true;
    assert_eq!([bench.step(), bench.step()], [Step::Revoke, Step::Ready]);
}

#[test]
fn an_outdated_copy_is_refused() {
    let mut bench = Bench::new(Good::Only(peer()), ALONE);
    bench.facts.want = Want::Waiting;
    assert_eq!(bench.step(), Step::Refuse(Refusal::Outdated));
}

#[test]
fn a_frozen_primary_disconnects_and_is_granted_only_on_a_record_of_its_own() {
    let mut bench = Bench::new(Good::Only(me()), FROZEN);
    assert_eq!(bench.step(), Step::Disconnect);
    for _ in 0..3 {
        // The database does not answer.
        assert!(matches!(bench.keeper.next(Instant(1), &bench.facts), Step::Record(_)));
    }
    bench.records(Good::Only(me()));
    assert_eq!([bench.step(), bench.step()], [Step::Grant, Step::Rest]);
    assert_eq!(bench.keeper.next(Instant(1) + HELPER, &bench.facts), Step::Resume);
}

#[test]
fn a_generation_begins_after_a_record_and_before_the_connection() {
    let mut bench = Bench::new(Good::Only(me()), ALONE);
    assert_eq!(bench.step(), Step::Disconnect);
    bench.records(Good::Only(me()));
    assert_eq!(bench.step(), Step::NewGeneration);
    assert_eq!(bench.step(), Step::Connect { discard: false });
}

#[test]
fn a_failed_volume_is_marked_first() {
    let mut bench = Bench::new(Good::Both, Device { disk: Disk::Diskless, ..STANDBY });
    assert_eq!([bench.step(), bench.step()], [Step::MarkFailed, Step::Rest]);
    bench.now += Duration::from_secs(5);
    assert_eq!(bench.step(), Step::Disconnect, "the primary has not parted");
    bench.records(Good::Only(peer()));
    assert_eq!(bench.step(), Step::Down);
}

#[test]
fn a_primary_without_its_volume_stays_connected_only_while_its_peer_serves_it() {
    let served = Device { disk: Disk::Diskless, ..OWNER };
    let mut bench = Bench::new(Good::Only(peer()), served);
    assert_eq!([bench.step(), bench.step()], [Step::MarkFailed, Step::Rest]);
    let link = Link::Up { peer_primary: false, peer_disk: Disk::Diskless };
    *bench.device() = Device { link, frozen: true, ..served };
    assert_eq!(bench.step(), Step::Disconnect);
}

#[test]
fn a_secondary_without_its_volume_does_not_believe_its_peer() {
    let device = Device { disk: Disk::Diskless, link: WITH_PEER, ..ALONE };
    let mut bench = Bench::new(Good::Only(me()), device);
    let steps = [bench.step(), bench.step(), bench.step()];
    assert_eq!(steps, [Step::MarkFailed, Step::Disconnect, Step::Down]);
}

#[test]
fn a_choice_of_the_copy_that_serves_is_taken_without_a_pause() {
    let device = Device { frozen: false, own_generation: true, ..FROZEN };
    let mut bench = Bench::new(Good::Only(me()), device);
    bench.facts.standing.choice = Some(Choice::Made);
    bench.records(Good::Only(me()));
    assert_eq!(bench.facts.standing.choice, Some(Choice::Taken));
}

#[test]
fn changes_are_given_up_only_after_the_choice_is_taken() {
    for (choice, discard) in
        [(None, false), (Some(Choice::Made), false), (Some(Choice::Taken), true)]
    {
        assert_eq!(given_up(choice).step(), Step::Connect { discard });
    }
}

fn given_up(choice: Option<Choice>) -> Bench {
    let mut bench = Bench::new(Good::Only(peer()), Device { link: Link::Off, ..ALONE });
    bench.facts.standing.choice = choice;
    bench
}

#[test]
fn a_copy_that_is_refused_the_chosen_one_forgets_its_generations_on_a_record_of_its_own() {
    let mut bench = given_up(Some(Choice::Taken));
    bench.keeper.recorded(&bench.facts.standing);
    (0..2).for_each(|_| bench.searches(&[Link::Searching]));
    bench.records(Good::Only(peer()));
    assert_eq!(bench.facts.standing.choice, Some(Choice::Taken));
    assert_eq!(bench.step(), Step::Forget);

    // Further refusals have another reason.
    bench.device().has_generation = false;
    (0..4).for_each(|_| bench.searches(&[Link::Searching]));
}

#[test]
fn generations_stay_without_a_taken_choice_and_without_refusals() {
    for (choice, seen) in [
        (None, &[Link::Searching][..]),
        (Some(Choice::Made), &[Link::Searching][..]),
        (Some(Choice::Taken), &[][..]),
        (Some(Choice::Taken), &[Link::Searching, WITH_PEER][..]),
    ] {
        let mut bench = given_up(choice);
        (0..4).for_each(|_| bench.searches(seen));
    }
}

#[test]
fn below_a_gate_only_the_guard_resumes_and_only_without_the_volume() {
    let freed = |disk| free(&Device { disk, ..FROZEN }, &Rules::ALL);
    assert_eq!(freed(Disk::UpToDate), Some(Freeing::Detach));
    assert_eq!(freed(Disk::Changing), None);
    assert_eq!(freed(Disk::Diskless), Some(Freeing::Resume));

    let device = Device { disk: Disk::Diskless, link: Link::Off, ..FROZEN };
    let mut bench = Bench::new(Good::Only(peer()), device);
    assert_eq!([bench.step(), bench.step()], [Step::MarkFailed, Step::Rest]);
}

#[test]
fn a_copy_in_doubt_waits_for_the_other_unless_the_plan_limits_that() {
    let mut bench = Bench::new(Good::Both, ALONE);
    (bench.facts.in_doubt, bench.facts.want) = (true, Want::Waiting);
    assert_eq!(bench.step(), Step::Rest);
    bench.now += Duration::from_secs(600);
    assert_eq!(bench.step(), Step::Refuse(Refusal::InDoubt));
    bench.facts.wait = Some(Duration::from_secs(601));
    assert_eq!(bench.step(), Step::Rest);
    bench.now += Duration::from_secs(1);
    assert_eq!([bench.step(), bench.step()], [Step::Trust, Step::Disconnect]);
}

#[test]
fn a_copy_that_went_on_alone_is_trusted_after_a_crash() {
    let mut bench = Bench::new(Good::Only(me()), Device { own_generation: true, ..ALONE });
    bench.facts.in_doubt = true;
    assert_eq!(bench.step(), Step::Trust);
}

#[test]
fn a_primary_records_before_it_parts_from_a_failed_hanging_or_replaced_peer() {
    let link = Link::Up { peer_primary: false, peer_disk: Disk::Diskless };
    let failed = Device { link, ..OWNER };
    for (device, hangs, replaced) in
        [(failed, false, false), (OWNER, true, false), (OWNER, false, true)]
    {
        let mut bench = Bench::new(Good::Only(me()), device);
        (bench.facts.peer_hangs, bench.facts.other_line) = (hangs, replaced);
        bench.records(Good::Only(me()));
        assert_eq!(bench.step(), Step::Part);
    }
}

#[test]
fn a_standby_is_overwritten_in_full_after_a_failed_flush() {
    let mut bench = Bench::new(Good::Both, STANDBY);
    bench.facts.flush_failed = true;
    let steps = [bench.step(), bench.step(), bench.step()];
    assert_eq!(steps, [Step::MarkFailed, Step::Doubt, Step::Withdraw]);
    bench.records(Good::Only(peer()));
    assert_eq!(bench.step(), Step::Forget);
}

#[test]
fn after_a_failed_flush_and_a_power_cut_a_copy_first_passes_its_writes_on() {
    let mut bench = Bench::new(Good::Both, Device { link: Link::Off, ..ALONE });
    bench.facts.flush_failed = true;
    bench.facts.in_doubt = true;
    assert_eq!(bench.step(), Step::MarkFailed);
    bench.records(Good::Only(peer()));
    assert_eq!(bench.step(), Step::Connect { discard: false });
    bench.device().disk = Disk::UpToDate;
    bench.device().link = Link::Up { peer_primary: false, peer_disk: Disk::Inconsistent };
    assert_eq!(bench.step(), Step::ClearFailed);
    bench.facts.failed = false;
    assert_eq!([bench.step(), bench.step()], [Step::Trust, Step::Rest]);
    bench.device().link = WITH_PEER;
    let steps = [bench.step(), bench.step(), bench.step()];
    assert_eq!(steps, [Step::MarkFailed, Step::Disconnect, Step::Forget]);
}

#[test]
fn a_device_whose_volume_hangs_is_left_alone() {
    let mut bench = Bench::new(Good::Both, FROZEN);
    bench.facts.hangs = true;
    assert_eq!(bench.step(), Step::Rest);
}

#[test]
fn a_repair_ends_the_connection_once() {
    let mut bench = Bench::new(Good::Only(me()), OWNER);
    bench.facts.standing.repair = true;
    bench.records(Good::Only(me()));
    assert_eq!([bench.step(), bench.step()], [Step::Part, Step::Connect { discard: false }]);
    *bench.device() = OWNER;
    bench.records(Good::Both);
}

#[test]
fn a_crashed_copy_is_compared_to_the_end_on_one_connection() {
    let mut bench = Bench::new(Good::Both, STANDBY);
    bench.facts.unverified = true;
    assert_eq!([bench.step(), bench.step()], [Step::Seal, Step::Compare]);
    bench.device().link = Link::Searching;
    assert_eq!(bench.step(), Step::Disconnect);
    *bench.device() = STANDBY;
    bench.now += Duration::from_secs(10);
    assert_eq!([bench.step(), bench.step()], [Step::Seal, Step::Compare]);
    bench.facts.comparing = true;
    assert_eq!(bench.step(), Step::Rest);
    bench.facts.comparing = false;
    assert_eq!(bench.step(), Step::Verified);
}

#[test]
fn what_differs_is_sent_by_the_copy_in_use_or_else_to_the_one_that_crashed() {
    let idle = Device { link: WITH_PEER, ..STANDBY };
    for (device, source) in [(OWNER, me()), (STANDBY, peer()), (idle, peer())] {
        let mut bench = Bench::new(Good::Both, Device { sealed: true, ..device });
        (bench.facts.unverified, bench.facts.differs) = (true, true);
        assert_eq!(bench.step(), Step::Compare);
        bench.now += Duration::from_secs(10);
        bench.records(Good::Only(source));
        assert!(bench.facts.standing.repair);
    }
}

#[test]
fn differences_that_a_person_has_found_wait_for_a_choice() {
    let mut bench = Bench::new(Good::Both, OWNER);
    bench.facts.differs = true;
    assert_eq!(bench.step(), Step::Rest);
}
