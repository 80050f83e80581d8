//! Data disks on a real unit: taken, defended, lost, exported.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crossbeam_channel::{Receiver, TryRecvError, unbounded};
use wolfpack_diskarb::arbiter::{Claim, Holder};
use wolfpack_diskarb::data::{DataDisk, DataEvent, IoError, TakeError};
use wolfpack_diskarb::device::{Purpose, open};
use wolfpack_diskarb::export::Export;
use wolfpack_diskarb::nbd_client::NbdClient;
use wolfpack_types::disk::{DiskOp, DiskOutcome};
use wolfpack_types::register::Exclusion;
use wolfpack_types::{Incarnation, NodeId, NodeInc, Times};

use crate::fixture::{CLUSTER, TIMEOUT, Target, available, naming, until};

fn take(name: &str, node: u8) -> Result<(DataDisk, Receiver<DataEvent>), TakeError> {
    let (sender, events) = unbounded();
    let naming = naming(node, Purpose::Data);
    let disk = DataDisk::take(name, &naming, &Times::FAST, move |e| drop(sender.send(e)))?;
    Ok((disk, events))
}

/// As the next owner, while the former one still defends the disk, which it may win once or twice.
fn take_from_a_living_one(name: &str, node: u8) -> (DataDisk, Receiver<DataEvent>) {
    loop {
        match take(name, node) {
            Err(TakeError::Defended { .. }) => {}
            taken => return taken.unwrap(),
        }
    }
}

fn challenge(name: &str, node: u8) -> Result<(DataDisk, Receiver<DataEvent>), TakeError> {
    let (sender, events) = unbounded();
    let naming = naming(node, Purpose::Data);
    // A machine that stands still for a moment must not cost the living owner its disk.
    let times = Times { challenge_margin: Duration::from_secs(2), ..Times::FAST };
    let disk = DataDisk::challenge(name, &naming, &times, move |e| drop(sender.send(e)))?;
    Ok((disk, events))
}

#[test]
fn a_new_owner_takes_the_disk_at_once_and_the_former_one_is_told_and_writes_nothing() {
    if !available() {
        return;
    }
    let mut target = Target::start();
    let name = target.unit(4);
    let (a, a_events) = take(&name, 1).unwrap();
    a.handle().write(1000, b"from a".to_vec()).unwrap();
    a.check().unwrap();
    let (b, _) = take_from_a_living_one(&name, 2);
    // The stale owner's next write, whenever it comes, does not reach the disk.
    assert!(a.handle().write(1000, b"stale!".to_vec()).is_err());
    let DataEvent::Lost { why } = a_events.recv_timeout(TIMEOUT).unwrap();
    assert!(why.contains("another initiator"), "{why}");
    assert!(!a.still_held() && b.still_held());
    assert_eq!(a.handle().write(0, vec![1]), Err(IoError::NotHeld));
    assert_eq!(a.check(), Err(IoError::NotHeld));
    assert_eq!(b.handle().read(1000, 6).unwrap(), b"from a");
    // It does not take it back by itself.
    std::thread::sleep(Times::FAST.reserve_renew * 3);
    assert!(b.still_held());
    b.check().unwrap();
    drop(a);
    b.check().unwrap();
}

#[test]
fn an_idle_owner_learns_of_its_loss_by_its_defence() {
    if !available() {
        return;
    }
    let mut target = Target::start();
    let name = target.unit(4);
    let (a, events) = take(&name, 1).unwrap();
    let (_b, _) = take_from_a_living_one(&name, 2);
    let DataEvent::Lost { .. } = events.recv_timeout(TIMEOUT).unwrap();
    assert!(!a.still_held());
}

#[test]
fn a_living_holder_that_is_no_former_owner_wins_and_a_dead_one_loses() {
    if !available() {
        return;
    }
    let mut target = Target::start();
    let name = target.unit(4);
    let (a, events) = take(&name, 1).unwrap();
    let refused = challenge(&name, 2).unwrap_err();
    assert!(matches!(refused, TakeError::Defended { .. }), "{refused}");
    assert!(refused.to_string().contains("defends it"));
    assert!(a.still_held() && events.is_empty());
    a.handle().write(0, vec![9; 600]).unwrap();
    drop(a);
    // A session that holds it and does not defend.
    let mut dead = open(&name, &naming(3, Purpose::Data)).unwrap();
    assert!(matches!(dead.execute(&DiskOp::Reserve, TIMEOUT), DiskOutcome::Good(_)));
    let (b, _) = challenge(&name, 2).unwrap();
    assert_eq!(b.handle().read(590, 10).unwrap(), vec![9; 10]);
}

#[test]
fn of_many_who_race_exactly_one_keeps_the_disk() {
    if !available() {
        return;
    }
    let mut target = Target::start();
    let name = target.unit(4);
    let racers: Vec<_> = (1..=4)
        .map(|node| {
            let name = name.clone();
            std::thread::spawn(move || take(&name, node))
        })
        .collect();
    let disks: Vec<_> = racers.into_iter().filter_map(|r| r.join().unwrap().ok()).collect();
    let held = || disks.iter().filter(|(disk, _)| disk.still_held()).count();
    until("one holder", || held() <= 1);
    std::thread::sleep(Times::FAST.reserve_renew * 2);
    assert_eq!(held(), 1);
}

#[test]
fn a_foreign_reset_and_a_lost_session_are_survived() {
    if !available() {
        return;
    }
    let mut target = Target::start();
    let name = target.unit(4);
    let (a, events) = take(&name, 1).unwrap();
    let mut stranger = open(&name, &naming(9, Purpose::Admin)).unwrap();
    for round in 0..20u8 {
        assert!(matches!(stranger.execute(&DiskOp::LunReset, TIMEOUT), DiskOutcome::Good(_)));
        a.handle().write(5, vec![round; 3000]).unwrap();
        assert_eq!(a.handle().read(5, 3000).unwrap(), vec![round; 3000]);
    }
    assert!(a.still_held());
    target.cut_sessions();
    assert_eq!(a.handle().read(5, 3000).unwrap(), vec![19; 3000]);
    assert_eq!(events.try_recv(), Err(TryRecvError::Empty));
    stranger.reconnect().unwrap();
    assert_eq!(stranger.execute(&DiskOp::Reserve, TIMEOUT), DiskOutcome::Conflict);
    // Released: another needs no reset.
    a.release();
    assert!(matches!(stranger.execute(&DiskOp::Reserve, TIMEOUT), DiskOutcome::Good(_)));
}

#[test]
fn requests_wait_for_a_disk_that_does_not_answer_until_they_are_abandoned() {
    if !available() {
        return;
    }
    let mut target = Target::start();
    let name = target.unit(4);
    let (a, events) = take(&name, 1).unwrap();
    for abandons in [false, true] {
        target.freeze(true);
        let handle = a.handle();
        let write = std::thread::spawn(move || handle.write(0, vec![7; 512]));
        until("several deadlines have passed", || a.silence() > Duration::from_secs(2));
        assert!(a.still_held() && !write.is_finished());
        if abandons {
            a.abandon_requests();
            until("the write has ended", || write.is_finished());
        }
        target.freeze(false);
        assert_eq!(write.join().unwrap().is_err(), abandons);
    }
    assert_eq!(events.try_recv(), Err(TryRecvError::Empty));
}

#[test]
fn a_disk_without_exclusion_answers_the_targets_pings_while_it_is_idle() {
    if !available() {
        return;
    }
    let mut target = Target::start();
    let name = target.unit(4);
    let update = ["--mode", "target", "--op", "update", "--tid", "1", "-n"];
    target.admin(&[&update[..], &["nop_count", "-v", "5"]].concat());
    target.admin(&[&update[..], &["nop_interval", "-v", "1"]].concat());
    let instance = NodeInc::new(NodeId::new(1).unwrap(), Incarnation(1));
    // tgt keeps an answer back until its next ping if the command came right behind an answer to one.
    let times = Times { command_timeout: TIMEOUT, ..Times::FAST };
    let (exclusion, holder) = (Exclusion::None, Holder::Former);
    let claim = Claim { cluster: CLUSTER, instance, exclusion, holder, times };
    let naming_a = naming(1, Purpose::Data);
    let (sender, events) = unbounded();
    let tell = move |event| drop(sender.send(event));
    let a = DataDisk::claim(&name, &naming_a, claim, Arc::new(|| true), tell).unwrap();
    // Sessions that come later and are not served, to know when the target has lost patience: twice,
    // because it ends one session at a time.
    for node in [2, 3] {
        let _silent = open(&name, &naming(node, Purpose::Data)).unwrap();
        until("the silent session is ended", || target.sessions() < 2);
    }
    assert_eq!(events.try_recv(), Err(TryRecvError::Empty));
    assert!(a.still_held());
    a.check().unwrap();
}

#[test]
fn any_alignment_is_kept_and_ranges_are_checked() {
    if !available() {
        return;
    }
    let mut target = Target::start();
    let name = target.unit(4);
    let (a, _) = take(&name, 1).unwrap();
    let disk = a.handle();
    assert_eq!(disk.size(), 4 << 20);
    let mut copy = vec![0u8; 4 << 20];
    let mut seed = 7u64;
    for round in 0..60u8 {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let offset = (seed >> 33) % (3 << 20);
        let length = (seed >> 20) % 700_000;
        let data = vec![round.wrapping_add(1); usize::try_from(length).unwrap()];
        let at = usize::try_from(offset).unwrap();
        copy[at..at + data.len()].copy_from_slice(&data);
        disk.write(offset, data).unwrap();
    }
    for (i, part) in copy.chunks(1 << 20).enumerate() {
        assert!(disk.read((i as u64) << 20, 1 << 20).unwrap() == part, "MiB {i}");
    }
    let outside = |e: Result<Vec<u8>, IoError>| matches!(e, Err(IoError::Range(..)));
    assert!(outside(disk.read(4 << 20, 1)) && outside(disk.read(u64::MAX, 2)));
    assert!(outside(disk.read(0, (1 << 20) + 1)));
    assert_eq!(disk.read(4 << 20, 0).unwrap(), Vec::<u8>::new());
}

#[test]
fn an_application_reads_and_writes_through_the_export_until_authority_ends() {
    if !available() {
        return;
    }
    let mut target = Target::start();
    let name = target.unit(4);
    let (a, _) = take(&name, 1).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("disk");
    let may = Arc::new(AtomicBool::new(true));
    let asked = Arc::clone(&may);
    let authority = Arc::new(move || asked.load(Ordering::Acquire));
    let export = Export::start(&path, a.handle(), authority.clone()).unwrap();
    let mut app = NbdClient::connect(&path).unwrap();
    assert_eq!(app.size(), 4 << 20);
    let data: Vec<u8> = (0..2_500_000u32).map(|i| (i % 253) as u8).collect();
    app.write_at(77, &data).unwrap();
    app.flush().unwrap();
    let mut second = NbdClient::connect(&path).unwrap();
    let mut back = vec![0; data.len()];
    second.read_at(77, &mut back).unwrap();
    assert!(back == data);
    assert_eq!(app.write_at(4 << 20, b"x").unwrap_err().raw_os_error(), Some(28));
    // Authority ends: EIO from this moment on; reading harms nobody.
    may.store(false, Ordering::Release);
    assert_eq!(app.write_at(0, b"late").unwrap_err().raw_os_error(), Some(5));
    second.read_at(77, &mut back).unwrap();
    may.store(true, Ordering::Release);
    app.write_at(0, b"again").unwrap();
    // A new export replaces the socket; the stop of the old one closes its connections.
    export.stop();
    assert!(app.write_at(0, b"x").is_err());
    assert!(NbdClient::connect(&path).is_err());
    std::fs::write(&path, b"a file").unwrap();
    let refused = Export::start(&path, a.handle(), authority.clone()).unwrap_err();
    assert!(refused.to_string().contains("cannot serve"), "{refused}");
    std::fs::remove_file(&path).unwrap();
    let left_over = std::os::unix::net::UnixListener::bind(&path).unwrap();
    drop(left_over);
    let _export = Export::start(&path, a.handle(), authority).unwrap();
    let mut app = NbdClient::connect(&path).unwrap();
    app.read_at(77, &mut back).unwrap();
    // The disk itself goes to another node.
    let (_b, _) = take_from_a_living_one(&name, 2);
    until("refused", || app.write_at(0, b"stale").is_err());
}

#[test]
fn garbage_at_the_socket_harms_nobody() {
    use std::io::{Read, Write};
    if !available() {
        return;
    }
    let mut target = Target::start();
    let name = target.unit(4);
    let (a, _) = take(&name, 1).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("disk");
    let _export = Export::start(&path, a.handle(), Arc::new(|| true)).unwrap();
    for garbage in [&[0u8; 100][..], &[255; 100], b"\0\0\0\x03IHAVEOPT\0\0\0\x07\xff\xff\xff\xff"] {
        let mut stream = std::os::unix::net::UnixStream::connect(&path).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.write_all(garbage).unwrap();
        // The greeting, then the end; a reset is an end too.
        let mut rest = Vec::new();
        let _ = stream.read_to_end(&mut rest);
        assert!(rest.len() <= 18);
    }
    let mut app = NbdClient::connect(&path).unwrap();
    app.write_at(1, b"well").unwrap();
    std::thread::sleep(Duration::from_millis(1));
}

/// A client that has not asked for the server's bounds may send 32 MiB at once.
#[test]
fn a_long_write_is_carried_out_or_refused_and_the_connection_goes_on() {
    use std::io::{Read, Write};
    if !available() {
        return;
    }
    let mut target = Target::start();
    let name = target.unit(4);
    let (a, _) = take(&name, 1).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("disk");
    let _export = Export::start(&path, a.handle(), Arc::new(|| true)).unwrap();
    let mut stream = std::os::unix::net::UnixStream::connect(&path).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.read_exact(&mut [0; 18]).unwrap();
    // NBD_OPT_EXPORT_NAME, of the only disk; size and flags come back.
    stream.write_all(b"\0\0\0\x03IHAVEOPT\0\0\0\x01\0\0\0\0").unwrap();
    stream.read_exact(&mut [0; 10]).unwrap();
    let mut write = |offset: u64, data: &[u8]| {
        let mut request = 0x2560_9513_u32.to_be_bytes().to_vec();
        request.extend([0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 7]);
        request.extend(offset.to_be_bytes());
        request.extend(u32::try_from(data.len()).unwrap().to_be_bytes());
        stream.write_all(&request).unwrap();
        stream.write_all(data).unwrap();
        let mut reply = [0; 16];
        stream.read_exact(&mut reply).unwrap();
        u32::from_be_bytes(*reply[4..].first_chunk().unwrap())
    };
    let data: Vec<u8> = (0..3_000_001u32).map(|i| (i % 253) as u8).collect();
    assert_eq!(write(5, &data), 0);
    assert_eq!(write(2 << 20, &data), 28, "beyond the end");
    assert_eq!(write(0, b"on"), 0);
    assert_eq!(a.handle().read(1 << 20, 1000).unwrap(), data[(1 << 20) - 5..][..1000]);
    assert_eq!(a.handle().read(2_999_000, 1000).unwrap(), data[2_998_995..][..1000]);
}

#[test]
fn whoever_asks_while_the_disk_is_lost_or_released_gets_an_answer() {
    if !available() {
        return;
    }
    let mut target = Target::start();
    let name = target.unit(4);
    let mut thief = open(&name, &naming(9, Purpose::Admin)).unwrap();
    for round in 0..60 {
        let (a, _) = take(&name, 1).unwrap();
        let askers: Vec<_> = (0..4)
            .map(|_| {
                let disk = a.handle();
                std::thread::spawn(move || while disk.read(0, 512).is_ok() {})
            })
            .collect();
        if round % 2 == 0 {
            until("another initiator has the disk", || {
                // The first RESERVE meets the unit attention of the reset.
                let theft = [DiskOp::LunReset, DiskOp::Reserve, DiskOp::Reserve];
                matches!(theft.map(|op| thief.execute(&op, TIMEOUT))[2], DiskOutcome::Good(_))
            });
        } else {
            a.release();
        }
        for asker in askers {
            until("an answer", || asker.is_finished());
            asker.join().unwrap();
        }
    }
}

#[test]
fn a_disk_that_became_read_only_is_lost_in_words_by_the_first_write() {
    if !available() {
        return;
    }
    let mut target = Target::start();
    let name = target.unit(4);
    let (a, events) = take(&name, 1).unwrap();
    a.handle().write(0, b"before".to_vec()).unwrap();
    let update = ["--mode", "logicalunit", "--op", "update", "--tid", "1", "--lun", "1"];
    target.admin(&[&update[..], &["--params", "readonly=1"]].concat());
    a.check().unwrap();
    assert!(a.handle().write(0, b"after!".to_vec()).is_err());
    let DataEvent::Lost { why } = events.recv_timeout(TIMEOUT).unwrap();
    assert!(why.contains("write-protected"), "{why}");
    assert!(!a.still_held());
}
