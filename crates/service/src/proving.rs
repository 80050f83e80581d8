//! Tests a disk from two nodes: `disk add`, `disk prove`, and the helper's role in another node's
//! test.
//!
//! ```text
//!  leading node                                  helper
//!  request ─▶ thread: prove(own bench, peer) ──Ask──▶ thread: bench (one per call)
//!                │  ▲────────────Answer───────────────┘
//!                ▼
//!  Done::Proved ─▶ a transaction on the tree, by the core
//! ```
//!
//! The only decision made here is which node helps. A helper executes only the steps of
//! [`wolfpack_types::proof`]. If it receives nothing for a minute, it undoes its work and ends.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};
use wolfpack_admin::api::{ErrorKind, ErrorReply, LocalDisk, Reply, Request};
use wolfpack_core::Input;
use wolfpack_diskarb::device::{Naming, Purpose};
use wolfpack_diskarb::find::{Reach, Sysfs};
use wolfpack_diskarb::proof::{Bench, ProofError, Proven, Side, examine, prove_known};
use wolfpack_types::config::valid_name;
use wolfpack_types::disks::{Disk, DiskId, DiskSpec};
use wolfpack_types::peer::PeerMessage;
use wolfpack_types::proof::{ProofAnswer, ProofMessage, ProofStep};
use wolfpack_types::register::Exclusion;
use wolfpack_types::tree::{Precondition, Transaction, TreeValue};
use wolfpack_types::{NodeId, NodeInc};

use crate::effects::{Effects, entropy, refusal};
use crate::jobs::{Done, no_thread};
use crate::post::Post;

/// Longest wait for a peer's answer: its disk may take 20 s for a command, and attentions come first.
const ANSWER: Duration = Duration::from_secs(60);
/// A helper that is asked nothing for so long is forgotten.
const IDLE: Duration = Duration::from_secs(60);
/// Calls that a node helps with at once.
const HELPING_MAX: usize = 4;

/// What is under way.
#[derive(Debug, Default)]
pub(crate) struct Proofs {
    /// For each purpose the last call that this node has led, with whom, and where its answers go.
    leading: BTreeMap<Subject, (u64, NodeId, Sender<ProofAnswer>)>,
    busy: bool,
    helping: BTreeMap<(NodeInc, u64), Sender<ProofStep>>,
}

/// What a call tests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Subject {
    DataDisk,
    Witness,
}

/// What the cluster keeps of a disk that is proven.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kept {
    /// Nothing yet.
    New,
    /// This very disk.
    Same,
    /// Another disk, which was replaced on purpose.
    Replaced,
}

/// What is to be proven.
struct DiskToProve {
    name: String,
    spec: DiskSpec,
    exclusion: Exclusion,
    /// What the disk must say of itself, if it was added before.
    known: Option<DiskId>,
}

/// Another node, reached by messages.
pub(crate) struct Remote {
    name: String,
    to: NodeId,
    call: u64,
    jobs: Post<Done>,
    answers: Receiver<ProofAnswer>,
}

impl Side for Remote {
    fn name(&self) -> &str {
        &self.name
    }

    fn ask(&mut self, step: ProofStep) -> ProofAnswer {
        let message = ProofMessage::Ask { call: self.call, step };
        if self.jobs.send(Done::Tell { to: self.to, message }).is_err() {
            return ProofAnswer::Failed("the service is stopping".into());
        }
        self.answers.recv_timeout(ANSWER).unwrap_or_else(|_| {
            let seconds = ANSWER.as_secs();
            ProofAnswer::Failed(format!(
                "no answer within {seconds} s; check whether the node is up"
            ))
        })
    }
}

impl Effects {
    /// `disk add`, `disk prove`.
    pub(crate) fn prove_disk(
        &mut self,
        id: u64,
        request: Request,
    ) -> Result<Option<Input>, ErrorReply> {
        let Request::DiskAdd { disk: name, spec, exclusion, with, again, known, replaced } =
            request
        else {
            return Ok(None);
        };
        let kept = match (again, replaced) {
            (false, _) => Kept::New,
            (true, true) => Kept::Replaced,
            (true, false) => Kept::Same,
        };
        if !valid_name(&name) {
            return Err(refusal(
                ErrorKind::Invalid,
                format!("'{}' is not a valid disk name", name.escape_debug()),
                "use 1 to 63 letters, digits, '-', '_' and '.', beginning with a letter or digit",
            ));
        }
        if !self.in_cluster {
            let what = "there is no cluster yet on this node";
            return Err(refusal(ErrorKind::Invalid, what, "see 'wolfpack cluster status'"));
        }
        if matches!(spec, DiskSpec::File(_)) {
            let what =
                format!("{spec} is a file, and other nodes cannot be kept from writing to it");
            return Err(refusal(ErrorKind::Invalid, what, "use a shared disk"));
        }
        if self.proofs.busy {
            let what = "another disk is already being tested from this node";
            return Err(refusal(ErrorKind::Busy, what, "wait until that has finished"));
        }
        let remote = self.helper(with.as_deref())?;
        let me = self.config.name_of(self.config.me).to_owned();
        let naming = self.naming();
        let done = self.jobs.clone();
        let known = known.filter(|_| kept == Kept::Same);
        let wanted = DiskToProve { name, spec, exclusion, known };
        thread::Builder::new()
            .name("wolfpack-prove".into())
            .spawn(move || {
                let result = found(&wanted, &me, naming, remote).map(Box::new);
                // The service may have ended meanwhile.
                let _ = done.send(Done::Proved { id, result, kept });
            })
            .map_err(|e| no_thread(&e))?;
        self.proofs.busy = true;
        Ok(None)
    }

    fn naming(&self) -> Naming {
        Naming { cluster: self.cluster, node: self.config.me, purpose: Purpose::Admin }
    }

    /// Who helps: the one that is named, or the first other member of the view.
    fn helper(&mut self, with: Option<&str>) -> Result<Option<Remote>, ErrorReply> {
        let to = match with {
            Some(name) => {
                let wanted = self.nodes_named(&[name.to_owned()])?.into_iter().next();
                let member = wanted.filter(|n| self.other_members.contains(n));
                let Some(node) = member else {
                    return Err(refusal(
                        ErrorKind::Invalid,
                        format!("node '{name}' is not another member that is up"),
                        "'wolfpack node list' lists them",
                    ));
                };
                Some(node)
            }
            None => self.other_members.first().copied(),
        };
        Ok(to.map(|to| self.call(Subject::DataDisk, to)))
    }

    /// Begins a call to another node's bench.
    pub(crate) fn call(&mut self, subject: Subject, to: NodeId) -> Remote {
        #[expect(clippy::cast_possible_truncation, reason = "any 64 bits of entropy will do")]
        let call = entropy() as u64;
        let (sender, answers) = bounded(1);
        self.proofs.leading.insert(subject, (call, to, sender));
        let name = self.config.name_of(to).to_owned();
        Remote { name, to, call, jobs: self.jobs.clone(), answers }
    }

    /// The proof has ended; what was found goes into the database.
    pub(crate) fn proved(
        &mut self,
        id: u64,
        result: Result<Box<Disk>, ErrorReply>,
        kept: Kept,
    ) -> Option<Input> {
        self.proofs.busy = false;
        self.proofs.leading.remove(&Subject::DataDisk);
        match result {
            Ok(disk) => {
                let key = Disk::key(&disk.name);
                let precondition = match kept {
                    Kept::New => Precondition::KeyAbsent { key },
                    Kept::Replaced => Precondition::KeyExists { key },
                    // Also for who asked without saying which disk is known.
                    Kept::Same => {
                        let value = TreeValue::Sz(disk.id.to_string());
                        Precondition::ValueEquals { key, name: "Id".into(), value }
                    }
                };
                let transaction =
                    Transaction { preconditions: vec![precondition], ops: disk.to_tree() };
                let request = Request::TreeApply { transaction };
                Some(Input::Request { id, entropy: entropy(), call: request.into() })
            }
            Err(e) => {
                self.reply(id, Reply::Error(e));
                None
            }
        }
    }

    /// A message of another node's service.
    pub(crate) fn on_proof(&mut self, from: NodeInc, message: ProofMessage) {
        match message {
            ProofMessage::Answer { call, answer } => {
                let mut calls = self.proofs.leading.values();
                if let Some((.., answers)) = calls.find(|led| (led.0, led.1) == (call, from.node)) {
                    // A doubled or late answer finds the channel full or closed: it is dropped.
                    let _ = answers.try_send(answer);
                }
            }
            ProofMessage::Ask { call, step } => {
                if let Err(why) = self.help(from, call, step) {
                    let answer = ProofAnswer::Failed(why);
                    self.tell_proof(from.node, ProofMessage::Answer { call, answer });
                }
            }
        }
    }

    fn help(&mut self, from: NodeInc, call: u64, mut step: ProofStep) -> Result<(), String> {
        let key = (from, call);
        if !self.in_cluster {
            return Err("it is not a member of the cluster".into());
        }
        if !self.proofs.helping.contains_key(&key) {
            if step == ProofStep::Close {
                self.tell_proof(
                    from.node,
                    ProofMessage::Answer { call, answer: ProofAnswer::Closed },
                );
                return Ok(());
            }
            if self.proofs.helping.len() >= HELPING_MAX {
                return Err("it is busy with other disks; try again".into());
            }
            let naming = Naming { purpose: Purpose::Proof, ..self.naming() };
            let mut bench = Bench::new(self.config.name_of(self.config.me), naming, 2);
            // 'disk add' never asks for the witness: the leading node's own bench has refused it.
            if let ProofStep::Open { spec, .. } = &mut step
                && let Some(here) = self.witness.disk_named(spec)
            {
                (*spec, bench) = (here, bench.for_witness());
            }
            let (steps, inbox) = bounded(1);
            let done = self.jobs.clone();
            thread::Builder::new()
                .name("wolfpack-help".into())
                .spawn(move || help_along(bench, key, &inbox, &done))
                .map_err(|e| format!("cannot start a thread: {e}"))?;
            self.proofs.helping.insert(key, steps);
        }
        let steps = self.proofs.helping.get(&key).ok_or("it has just stopped")?;
        steps.try_send(step).map_err(|_| "the previous question is still unanswered".into())
    }

    /// A helper has ended.
    pub(crate) fn helped(&mut self, key: (NodeInc, u64)) {
        self.proofs.helping.remove(&key);
    }

    pub(crate) fn tell_proof(&self, to: NodeId, message: ProofMessage) {
        self.send(to, &PeerMessage::Proof(Box::new(message)));
    }

    /// The disks that this node sees, by a thread: the kernel may take its time over a dead one.
    pub(crate) fn scan_disks(&self, id: u64) -> Result<Option<Input>, ErrorReply> {
        let done = self.jobs.clone();
        let witness = self.witness.place();
        thread::Builder::new()
            .name("wolfpack-scan".into())
            .spawn(move || {
                // The service may have ended meanwhile.
                let _ = done.send(Done::Written { id, reply: scan(witness.as_deref()) });
            })
            .map_err(|e| no_thread(&e))?;
        Ok(None)
    }
}

fn scan(witness: Option<&str>) -> Reply {
    match Sysfs::default().disks() {
        Ok(found) => Reply::LocalDisks {
            disks: found
                .into_iter()
                .map(|f| LocalDisk {
                    in_use: crate::disk_use::of(&f.name, witness).map(Into::into),
                    multipath: f.reach == Reach::Multipath,
                    name: f.name,
                    id: f.id,
                    bytes: f.bytes,
                    model: f.model,
                })
                .collect(),
        },
        Err(e) => {
            let what = format!("/sys/block cannot be read: {e}");
            Reply::Error(refusal(ErrorKind::Internal, what, "is /sys mounted?"))
        }
    }
}

fn help_along(
    mut bench: Bench,
    key: (NodeInc, u64),
    inbox: &Receiver<ProofStep>,
    done: &Post<Done>,
) {
    while let Ok(step) = inbox.recv_timeout(IDLE) {
        let last = step == ProofStep::Close;
        let answer = bench.ask(step);
        let message = ProofMessage::Answer { call: key.1, answer };
        if done.send(Done::Tell { to: key.0.node, message }).is_err() || last {
            break;
        }
    }
    drop(bench);
    // The service may have ended meanwhile.
    let _ = done.send(Done::Helped(key));
}

/// Proves the disk, with the other node if there is one, else by two sessions where that can be.
fn found(
    wanted: &DiskToProve,
    me: &str,
    naming: Naming,
    remote: Option<Remote>,
) -> Result<Disk, ErrorReply> {
    let mut here = Bench::new(me, naming, 1);
    let DiskToProve { spec, exclusion, known, .. } = wanted;
    let known = known.as_ref();
    let (proven, proven_by) = match remote {
        Some(mut remote) => {
            let proven = prove_known(spec, known, *exclusion, &mut here, &mut remote);
            (proven, vec![me.to_owned(), remote.name])
        }
        None if matches!(spec, DiskSpec::Iscsi(_)) => {
            let naming = Naming { purpose: Purpose::Proof, ..naming };
            let mut second = Bench::new(me, naming, 2);
            let proven = prove_known(spec, known, *exclusion, &mut here, &mut second);
            (proven, vec![me.to_owned()])
        }
        None if *exclusion == Exclusion::Auto => {
            return Err(refusal(
                ErrorKind::Invalid,
                format!(
                    "no other member is up, and two nodes are needed to test the reservations of \
                     disk '{}'",
                    wanted.name
                ),
                "start another node, or set --exclusion now and test it later ('wolfpack disk \
                 prove')",
            ));
        }
        None => {
            let lets_pass = Vec::new();
            let found = examine(spec, known, &mut here);
            let exclusion = *exclusion;
            (found.map(|(disk, id)| Proven { exclusion, disk, id, lets_pass }), Vec::new())
        }
    };
    proven.map(|proven| kept(wanted, proven, proven_by)).map_err(|e| refused(wanted, &e))
}

fn kept(wanted: &DiskToProve, proven: Proven, proven_by: Vec<String>) -> Disk {
    let Proven { exclusion, disk, id, lets_pass } = proven;
    let spec = match &wanted.spec {
        // Another node may know it by another name.
        DiskSpec::Device(_) => DiskSpec::Id(id.clone()),
        other => other.clone(),
    };
    Disk {
        name: wanted.name.clone(),
        spec,
        id,
        exclusion,
        // Without an exclusion there is nothing to prove.
        proven_by: if exclusion == Exclusion::None { Vec::new() } else { proven_by },
        bytes: disk.bytes,
        block_size: disk.block_size,
        model: disk.model,
        lets_pass: lets_pass.iter().map(|how| how.name().to_owned()).collect(),
    }
}

fn refused(wanted: &DiskToProve, e: &ProofError) -> ErrorReply {
    let (kind, advice) = match e {
        ProofError::Place { .. } => (ErrorKind::Internal, "nothing was changed"),
        ProofError::Replaced { .. } => (
            ErrorKind::Invalid,
            "nothing was changed on it. Make the storage present the former disk there again, or, \
             if it was replaced on purpose, run 'wolfpack disk prove' with '--replaced'",
        ),
        ProofError::Nothing { .. } => (
            ErrorKind::Invalid,
            "two nodes could write to it at the same time: use a disk with persistent \
             reservations, or use '--exclusion none' to protect it by leases only",
        ),
        ProofError::NoExclusion { .. } | ProofError::Unsupported { .. } => {
            (ErrorKind::Invalid, "use '--exclusion auto' to find out, or use another disk")
        }
        _ => (ErrorKind::Invalid, "nothing was changed"),
    };
    refusal(kind, format!("disk '{}' is not accepted: {e}", wanted.name), advice)
}
