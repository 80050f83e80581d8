//! Persistent reservations on a real unit: taken, defended, lost, taken anew. (tgt knows neither
//! PREEMPT AND ABORT nor APTPL: the arbiter does without.)

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crossbeam_channel::{Receiver, unbounded};
use wolfpack_diskarb::arbiter::{Claim, Holder};
use wolfpack_diskarb::data::{DataDisk, DataEvent, TakeError};
use wolfpack_diskarb::device::{Device, Purpose, open};
use wolfpack_diskarb::pr::{Keys, parse_keys, parse_reservation};
use wolfpack_types::disk::{DiskOp, DiskOutcome, PrIn, PrOut, WE_RO};
use wolfpack_types::disks::PrKey;
use wolfpack_types::register::Exclusion;
use wolfpack_types::{Incarnation, NodeId, NodeInc, Times};

use crate::fixture::{CLUSTER, TIMEOUT, Target, available, naming, until};

const LIMIT: Duration = Duration::from_secs(20);

struct Owner {
    disk: DataDisk,
    events: Receiver<DataEvent>,
    lease: Arc<AtomicBool>,
}

fn instance(node: u8, inc: u64) -> NodeInc {
    NodeInc::new(NodeId::new(node).unwrap(), Incarnation(inc))
}

fn key(node: u8, inc: u64) -> PrKey {
    PrKey::new(CLUSTER, instance(node, inc))
}

fn take(name: &str, node: u8, holder: Holder) -> Result<Owner, TakeError> {
    take_by(name, node, holder, Times::FAST)
}

fn take_by(name: &str, node: u8, holder: Holder, times: Times) -> Result<Owner, TakeError> {
    let (sender, events) = unbounded();
    let lease = Arc::new(AtomicBool::new(true));
    let (asked, naming) = (Arc::clone(&lease), naming(node, Purpose::Data));
    let claim = Claim {
        cluster: CLUSTER,
        instance: instance(node, 7),
        exclusion: Exclusion::Persistent,
        holder,
        times,
    };
    let authority = Arc::new(move || asked.load(Ordering::Acquire));
    let disk = DataDisk::claim(name, &naming, claim, authority, move |e| drop(sender.send(e)))?;
    Ok(Owner { disk, events, lease })
}

fn run(device: &mut Device, op: &DiskOp) -> DiskOutcome {
    for _ in 0..8 {
        let outcome = device.execute(op, LIMIT);
        if !matches!(outcome, DiskOutcome::UnitAttention { .. }) {
            return outcome;
        }
    }
    panic!("unit attentions without end")
}

fn keys(device: &mut Device) -> Keys {
    let DiskOutcome::Good(data) = run(device, &DiskOp::PrIn(PrIn::Keys)) else { panic!() };
    parse_keys(&data).unwrap()
}

fn only(device: &mut Device, wanted: PrKey) -> bool {
    keys(device).keys.into_iter().eq([wanted])
}

fn write() -> DiskOp {
    DiskOp::Write { lba: 3, data: vec![9; 512] }
}

#[test]
fn others_read_and_do_not_write_and_a_new_owner_takes_it_for_good() {
    if !available() {
        return;
    }
    let mut target = Target::start();
    let name = target.unit(4);
    let a = take(&name, 1, Holder::Unknown).unwrap();
    let mut other = open(&name, &naming(3, Purpose::Admin)).unwrap();
    assert_eq!(run(&mut other, &write()), DiskOutcome::Conflict);
    assert!(matches!(run(&mut other, &DiskOp::Read { lba: 3, blocks: 1 }), DiskOutcome::Good(_)));
    a.disk.handle().write(0, b"of a".to_vec()).unwrap();
    assert!(other.identity().id.is_some(), "tgt says who its units are");
    a.lease.store(false, Ordering::Release);
    let b = take(&name, 2, Holder::Former).unwrap();
    let DataEvent::Lost { why } = a.events.recv_timeout(TIMEOUT).unwrap();
    let seen = ["node 2", "reserved", "another node has registered"];
    assert!(seen.iter().any(|words| why.contains(words)), "{why}");
    assert!(a.disk.handle().write(0, b"late".to_vec()).is_err());
    drop(a);
    assert!(only(&mut other, key(2, 7)));
    let held = run(&mut other, &DiskOp::PrIn(PrIn::Reservation));
    let DiskOutcome::Good(held) = held else { panic!("{held:?}") };
    assert_eq!(parse_reservation(&held).unwrap().by, Some((key(2, 7), WE_RO)));
    assert_eq!(b.disk.handle().read(0, 4).unwrap(), b"of a");
    b.disk.release();
    assert!(keys(&mut other).keys.is_empty());
    assert_eq!(run(&mut other, &write()), DiskOutcome::Good(vec![]));
}

#[test]
fn a_living_owner_wins_a_challenge_and_a_dead_one_loses_it() {
    if !available() {
        return;
    }
    let mut target = Target::start();
    let name = target.unit(4);
    let a = take(&name, 1, Holder::Unknown).unwrap();
    // A machine that stands still for a moment must not cost the living owner its disk.
    let times = Times { challenge_margin: Duration::from_secs(2), ..Times::FAST };
    let refused = take_by(&name, 2, Holder::Unknown, times).err().expect("a lives");
    assert!(refused.to_string().contains("node 1 (instance 7"), "{refused}");
    assert!(a.disk.still_held());
    a.disk.release();
    // One that registered, reserved, and was seen no more.
    let mut dead = open(&name, &naming(3, Purpose::Data)).unwrap();
    let good = DiskOutcome::Good(vec![]);
    let new = key(3, 1).0;
    assert_eq!(run(&mut dead, &DiskOp::Pr(PrOut::RegisterIgnore { new, aptpl: false })), good);
    assert_eq!(run(&mut dead, &DiskOp::Pr(PrOut::Reserve { key: new })), good);
    let b = take(&name, 2, Holder::Unknown).unwrap();
    assert!(b.disk.still_held());
    assert_eq!(run(&mut dead, &write()), DiskOutcome::Conflict);
}

#[test]
fn what_the_target_forgot_is_taken_anew_under_the_lease_and_not_without() {
    if !available() {
        return;
    }
    let mut target = Target::start();
    let name = target.unit(4);
    let a = take(&name, 1, Holder::Unknown).unwrap();
    let mut other = open(&name, &naming(3, Purpose::Admin)).unwrap();
    let forget = |other: &mut Device| {
        // As a target that was restarted: no registrations, no reservation.
        let new = 77;
        let register = DiskOp::Pr(PrOut::RegisterIgnore { new, aptpl: false });
        while run(other, &register) != DiskOutcome::Good(vec![])
            || run(other, &DiskOp::Pr(PrOut::Clear { key: new })) != DiskOutcome::Good(vec![])
        {
        }
    };
    forget(&mut other);
    // Registered first, reserved then.
    until("a takes it anew", || run(&mut other, &write()) == DiskOutcome::Conflict);
    assert!(a.disk.still_held() && only(&mut other, key(1, 7)));
    a.disk.check().unwrap();
    a.lease.store(false, Ordering::Release);
    forget(&mut other);
    let DataEvent::Lost { why } = a.events.recv_timeout(TIMEOUT).unwrap();
    assert!(why.contains("lease"), "{why}");
    assert!(keys(&mut other).keys.is_empty());
}

#[test]
fn a_session_that_was_cut_is_opened_and_registered_anew() {
    if !available() {
        return;
    }
    let mut target = Target::start();
    let name = target.unit(4);
    let a = take(&name, 1, Holder::Unknown).unwrap();
    target.cut_sessions();
    // The defence reconnects; then this nexus may write again.
    let mut other = open(&name, &naming(3, Purpose::Admin)).unwrap();
    std::thread::sleep(Duration::from_secs(3));
    assert!(a.disk.still_held(), "{:?}", a.events.try_recv());
    assert!(only(&mut other, key(1, 7)));
    a.disk.handle().write(0, vec![1; 512]).unwrap();
    assert_eq!(run(&mut other, &write()), DiskOutcome::Conflict);
}

#[test]
fn an_array_that_hangs_for_longer_than_a_command_may_last_does_not_cost_the_disk() {
    if !available() {
        return;
    }
    let mut target = Target::start();
    let name = target.unit(4);
    let times = Times::FAST;
    let a = take_by(&name, 1, Holder::Unknown, times).unwrap();
    // A question of the defence is given up, and answered when the array is back.
    target.freeze(true);
    std::thread::sleep(times.command_timeout * 2);
    target.freeze(false);
    until("the defence alone has found that answer", || a.disk.silence() < times.command_timeout);
    assert!(a.disk.still_held(), "{:?}", a.events.try_recv());
    a.disk.handle().write(0, vec![1; 512]).unwrap();
}
