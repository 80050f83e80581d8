//! The register at a witness on another machine: the real thread and the real server, on the loopback.

#![allow(clippy::disallowed_methods, reason = "tests start programs as they like")]

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crossbeam_channel::{Receiver, unbounded};
use nix::sched::{CloneFlags, unshare};
use wolfpack_diskarb::device::{Naming, Purpose, open};
use wolfpack_diskarb::format::{Claim, NewSeal, Overwrite, PrepareError, Prepared, prepare_place};
use wolfpack_diskarb::register::RegisterConfig;
use wolfpack_diskarb::thread::{RegisterNotice, RegisterThread, WitnessPlace};
use wolfpack_types::register::{
    Exclusion, Pace, RegisterCommand, RegisterEvent, RegisterFailure, sealed,
};
use wolfpack_types::store::Snapshot;
use wolfpack_types::times::Profile;
use wolfpack_types::{
    Ballot, ClusterId, Force, Guid, Incarnation, Member, Members, NodeId, NodeInc, Rules, Seq,
    StoreId, Times, View, VoteTable,
};
use wolfpack_witness::line::Line;
use wolfpack_witness::server::{Server, Settings};

const CLUSTER: ClusterId = ClusterId(Guid(0xabcd << 64));
const REGISTER: ClusterId = ClusterId(sealed(CLUSTER.0));
const TIMEOUT: Duration = Duration::from_secs(60);
const WRAPPING: [u8; 32] = [3; 32];

fn instance(n: u8) -> NodeInc {
    NodeInc::new(NodeId::new(n).unwrap(), Incarnation(1))
}

fn members(instances: &[NodeInc]) -> Members {
    instances.iter().map(|l| (l.node, Member { inc: l.inc, store: StoreId(Guid(1)) })).collect()
}

fn serve(directory: &Path, port: u16) -> Server {
    let listen = Some(([127, 0, 0, 1], port).into());
    Server::start(&Settings { directory: directory.into(), listen, port, control: None }).unwrap()
}

fn naming(purpose: Purpose) -> Naming {
    Naming { cluster: CLUSTER, node: instance(1).node, purpose }
}

fn claim() -> Claim {
    let seal =
        NewSeal { secret: [4; 32].into(), node: instance(1).node, wrapping: WRAPPING.into() };
    Claim { seal: Some(seal), ..Claim::of(REGISTER) }
}

struct Voter {
    thread: RegisterThread,
    notices: Receiver<RegisterNotice>,
    id: u64,
}

impl Voter {
    fn start(disk: &str, me: NodeInc) -> Self {
        let (notify, notices) = unbounded();
        let register = RegisterConfig {
            me,
            cluster: REGISTER,
            exclusion: Exclusion::None,
            views_only: false,
            times: Times {
                command_timeout: TIMEOUT,
                // Who comes back waits for that.
                register_lease: Duration::from_millis(100),
                ..Times::of(Profile::Standard)
            },
            rules: Rules::ALL,
            keys: vec![WRAPPING.into()],
        };
        let place = WitnessPlace { cluster: CLUSTER, register, disk: disk.into() };
        Self { thread: RegisterThread::start(Some(place), notify).unwrap(), notices, id: 0 }
    }

    /// Sends a command and waits for its end. Until the witness is reached all fails; so again.
    fn ask(&mut self, make: impl Fn(u64) -> RegisterCommand) -> RegisterEvent {
        loop {
            self.id += 1;
            self.thread.command(make(self.id));
            let event = loop {
                match self.notices.recv_timeout(TIMEOUT).unwrap() {
                    RegisterNotice::Event(event) => break event,
                    RegisterNotice::DiskLost { disk, .. } | RegisterNotice::DiskBack { disk } => {
                        assert!(!disk.contains("secret") && disk.len() < 60, "{disk}");
                    }
                    RegisterNotice::Room { .. } => {}
                }
            };
            match event {
                RegisterEvent::Failed { why: RegisterFailure::Io(_), .. } => {
                    std::thread::sleep(Duration::from_millis(10));
                }
                event => return event,
            }
        }
    }

    /// Tries to establish a view of `me` alone, until an attempt ends with these words. The first
    /// ones may fail because the witness is not reached yet, or is in doubt.
    fn take_over_until(&mut self, me: NodeInc, words: &str) {
        let end = std::time::Instant::now() + TIMEOUT;
        let answer = |notice: RegisterNotice| match notice {
            RegisterNotice::Event(event) => Some(event),
            _ => None,
        };
        loop {
            self.id += 2;
            let (id, members) = (self.id, members(&[me]));
            let ballot =
                Ballot::new(Force::default(), u64::from(me.node.get()) * 10_000 + id, me.node);
            self.thread.command(RegisterCommand::Promise {
                id,
                pace: Pace::Usual,
                yields_above: None,
                ballot,
                members: members.clone(),
            });
            let mut event = self.hear(answer);
            if matches!(event, RegisterEvent::Promised { .. }) {
                let view = View {
                    ballot,
                    members,
                    former: BTreeSet::new(),
                    witness_in: true,
                    votes: VoteTable::default(),
                    prev_votes: None,
                    base_seq: Seq(0),
                    witness: None,
                    forces: Vec::new(),
                };
                let (id, snapshot, entries) = (id + 1, Snapshot::default(), Vec::new());
                self.thread.command(RegisterCommand::Accept { id, view, snapshot, entries });
                event = self.hear(answer);
            }
            if format!("{event:?}").contains(words) {
                return;
            }
            assert!(std::time::Instant::now() < end, "{event:?}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Waits for the first notice of which `take` makes something.
    fn hear<T>(&self, take: impl Fn(RegisterNotice) -> Option<T>) -> T {
        loop {
            if let Some(taken) = take(self.notices.recv_timeout(TIMEOUT).unwrap()) {
                return taken;
            }
        }
    }
}

#[test]
fn two_nodes_vote_at_a_witness_on_another_machine_which_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let server = serve(dir.path(), 0);
    let secret = server.invite("shop", 100, Vec::new()).unwrap();
    let port = server.address().port();
    let line = Line { host: "127.0.0.1".into(), port, secret }.to_text();
    let admin = naming(Purpose::Admin);
    let prepare = |in_use| {
        let claim = Claim { in_use, ..claim() };
        prepare_place(&line, &admin, &claim, Overwrite::No, 0).map(|ready| ready.done)
    };
    assert_eq!(prepare(None).unwrap(), Prepared::Written);
    assert_eq!(prepare(None).unwrap(), Prepared::Already);
    assert!(matches!(prepare(Some(REGISTER)), Err(PrepareError::InUse { .. })));
    let (la, lb) = (instance(1), instance(2));
    let (mut a, mut b) = (Voter::start(&line, la), Voter::start(&line, lb));
    let ballot = |counter, by: NodeInc| Ballot::new(Force::default(), counter, by.node);
    let both = members(&[la, lb]);
    let promised = a.ask(|id| RegisterCommand::Promise {
        id,
        pace: Pace::Usual,
        yields_above: None,
        ballot: ballot(5, la),
        members: both.clone(),
    });
    assert!(matches!(promised, RegisterEvent::Promised { best: None, .. }), "{promised:?}");
    let view = View {
        ballot: ballot(5, la),
        members: both.clone(),
        former: BTreeSet::new(),
        witness_in: true,
        votes: VoteTable::default(),
        prev_votes: None,
        base_seq: Seq(0),
        witness: None,
        forces: Vec::new(),
    };
    let accepted = a.ask(|id| RegisterCommand::Accept {
        id,
        view: view.clone(),
        snapshot: Snapshot::default(),
        entries: vec![],
    });
    assert!(matches!(accepted, RegisterEvent::Accepted { .. }), "{accepted:?}");
    drop(server);
    let _server = serve(dir.path(), port);
    let alone = members(&[lb]);
    // The newest view is there, and 2 is heard by 1.
    match b.ask(|id| RegisterCommand::Promise {
        id,
        pace: Pace::Usual,
        yields_above: None,
        ballot: ballot(6, lb),
        members: alone.clone(),
    }) {
        RegisterEvent::Promised { best: Some(slot), .. } => assert_eq!(slot.bal, view.ballot),
        other => panic!("{other:?}"),
    }
    match a.ask(|id| RegisterCommand::Renew { id, view: view.clone(), defends: true }) {
        RegisterEvent::Renewed { excluded, .. } => assert_eq!(excluded, BTreeSet::from([la])),
        other => panic!("{other:?}"),
    }
}

/// Runs a shell command in a directory; whether it succeeded.
fn sh(directory: &Path, command: &str) -> bool {
    Command::new("sh").args(["-c", command]).current_dir(directory).status().unwrap().success()
}

#[test]
fn a_full_disk_costs_no_takeover_or_both_sides_warn() {
    let dir = tempfile::tempdir().unwrap();
    // This thread and those that it starts get mounts of their own.
    let mount = "mount --make-rprivate / && mount -t tmpfs -o size=110m tmpfs \"$PWD\"";
    let fill = "! cat /dev/zero >other 2>/dev/null";
    let path = dir.path().to_owned();
    let test = move || {
        if unshare(CloneFlags::CLONE_NEWNS).is_err() || !sh(&path, mount) {
            return wolfpack_skip::skip("mounting a small disk needs root");
        }
        let server = serve(&path, 0);
        let secret = server.invite("shop", 100, Vec::new()).unwrap();
        let port = server.address().port();
        let line = Line { host: "127.0.0.1".into(), port, secret }.to_text();
        prepare_place(&line, &naming(Purpose::Admin), &claim(), Overwrite::No, 0).unwrap();
        assert!(sh(&path, fill));
        let mut a = Voter::start(&line, instance(1));
        a.take_over_until(instance(1), "Accepted");
        assert!(!server.status().contains("WARNING"), "{}", server.status());

        // The file is sparse, as a release has made it, and the disk fills before the upgrade.
        drop(server);
        let sparse = "rm other && cp --sparse=always shop.witness copy && truncate -s 0 shop.witness \
             && dd if=copy of=shop.witness bs=4096 conv=sparse status=none && rm copy";
        assert!(sh(&path, sparse) && sh(&path, fill));
        let server = serve(&path, port);
        let room = |notice| match notice {
            RegisterNotice::Room { full } => Some(full),
            _ => None,
        };
        assert!(a.hear(room));
        assert!(server.status().contains("WARNING: the disk of the witness machine is full"));
        let mut b = Voter::start(&line, instance(2));
        b.take_over_until(instance(2), "the disk of the witness machine is full");

        assert!(sh(&path, "rm other"));
        assert!(!a.hear(room));
        assert!(sh(&path, fill));
        b.take_over_until(instance(2), "Accepted");
    };
    std::thread::spawn(test).join().unwrap();
}

#[test]
fn an_incomplete_line_says_so_and_does_not_show_the_secret() {
    let line = Line { host: "127.0.0.1".into(), port: 1, secret: [7; 16].into() }.to_text();
    let why = |name: &str| open(name, &naming(Purpose::Look)).unwrap_err().to_string();
    let secret = line.rsplit('-').next().unwrap();
    assert!(why(&line[..line.len() - 1]).contains("copy the whole line"));
    // Nobody listens on port 1.
    let unreachable = why(&line);
    assert!(
        unreachable.contains("not reachable") && !unreachable.contains(secret),
        "{unreachable}"
    );
}
