//! Exclusion test from two initiators: proves that a disk's reservations keep others out, before
//! the disk is accepted.
//!
//! Some disks, such as one shared by a hypervisor, answer GOOD to every reservation and exclude no
//! initiator, which would make all exclusion ineffective. The test uses two I_T nexuses: two nodes,
//! each with its own path, or for userspace iSCSI two sessions of one node. It changes no data,
//! because it writes back what it read.
//!
//! [`prove`] chooses the steps and interprets their results, without access to a device. [`Bench`]
//! is one initiator: it executes steps on a device. Between nodes, steps travel as messages.

use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use wolfpack_types::disk::{DiskOp, DiskOutcome, PrIn, PrOut, Rewrite};
use wolfpack_types::disks::{DiskId, DiskSpec, PrKey};
use wolfpack_types::proof::{OpenedDisk, ProofAnswer, ProofOp, ProofOutcome, ProofStep};
use wolfpack_types::register::Exclusion;
use wolfpack_types::{Incarnation, NodeInc};

use crate::device::{Device, Naming, Purpose, open, open_known};
use crate::find::{Reach, Sysfs};
use crate::layout::Layout;
use crate::pr::parse_keys;
use crate::sense::{not_now, words};

/// Deadline of one command: an administrator waits.
const DEADLINE: Duration = Duration::from_secs(20);
/// For so long a command is repeated that the array has no time for, with this pause.
const TIMEOUT: Duration = Duration::from_secs(35);
const PAUSE: Duration = Duration::from_millis(100);
/// Unit attentions that may come before the answer.
const TRIES: u32 = 8;

/// Why a disk is not accepted.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProofError {
    #[error("{place}: {why}")]
    Place { place: String, why: String },
    #[error(
        "{first} sees {one}, but {second} sees {other}: these are two different disks; give the \
         identity of one (see 'wolfpack disk list --local')"
    )]
    TwoDisks { first: String, one: String, second: String, other: String },
    #[error("another disk is in its place: its identity is {is}, but {known} was added")]
    Replaced { is: String, known: DiskId },
    #[error("the disk has no identity by which nodes could distinguish it from others")]
    NoIdentity,
    #[error(
        "the disk is in use: other initiators have registered the keys {keys}; take it offline \
         there"
    )]
    InUse { keys: String },
    #[error("the disk is reserved by another initiator and may be in use")]
    Reserved,
    #[error("its {exclusion} reservation does not keep other nodes out: {what}")]
    NoExclusion { exclusion: Exclusion, what: String },
    #[error("it does not support {exclusion} reservations: {what}")]
    Unsupported { exclusion: Exclusion, what: String },
    #[error("no reservation keeps other nodes out: {persistent}; {reserve}")]
    Nothing { persistent: String, reserve: String },
}

/// A place from which the disk is reached: this node, or another by messages.
pub trait Side {
    /// The place in words: a node's name.
    fn name(&self) -> &str;

    /// Has one step carried out.
    fn ask(&mut self, step: ProofStep) -> ProofAnswer;

    /// Tries the other commands that change a medium, while the disk is reserved for somebody else: those
    /// that were carried out. Asked only of who leads; released nodes know no such step.
    fn rewrites(&mut self) -> Vec<Rewrite> {
        Vec::new()
    }
}

/// What was found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Proven {
    /// The exclusion that excludes; `None` only if that was wanted.
    pub exclusion: Exclusion,
    pub disk: OpenedDisk,
    pub id: DiskId,
    /// Commands by which others change it all the same.
    pub lets_pass: Vec<Rewrite>,
}

/// Proves the exclusion that is wanted (`Auto`: persistent, else reserve) between two places. Both
/// are asked to undo and close in the end, whatever happened.
///
/// # Errors
/// The disk does not exclude, or that could not be shown.
pub fn prove(
    spec: &DiskSpec,
    wanted: Exclusion,
    first: &mut dyn Side,
    second: &mut dyn Side,
) -> Result<Proven, ProofError> {
    prove_known(spec, None, wanted, first, second)
}

/// As [`prove`]; if the disk is `known`, another one at its place is left alone.
///
/// # Errors
/// As for [`prove`], and when another disk is there.
pub fn prove_known(
    spec: &DiskSpec,
    known: Option<&DiskId>,
    wanted: Exclusion,
    first: &mut dyn Side,
    second: &mut dyn Side,
) -> Result<Proven, ProofError> {
    let end = both(spec, known, wanted, first, second);
    // What cannot be undone because the place is gone ends with its session or is preempted later.
    let _ = second.ask(ProofStep::Close);
    let _ = first.ask(ProofStep::Close);
    end
}

/// Proves `reserve` for a future witness at an `iscsi://` address, by two sessions of this node.
///
/// # Errors
/// The disk does not exclude, its reservation outlasts a LUN reset, or that could not be shown.
pub fn prove_witness(url: &str, naming: Naming) -> Result<(), ProofError> {
    let spec = DiskSpec::Iscsi(url.to_owned());
    let side = |name, purpose, number| {
        let mut bench = Bench::new(name, Naming { purpose, ..naming }, number).for_witness();
        opened(&spec, None, &mut bench).map(|_| bench)
    };
    let mut first = side("the first session", Purpose::Admin, 1)?;
    let mut second = side("the second session", Purpose::Proof, 2)?;
    // Each needs the block that it writes back.
    for bench in [&mut first, &mut second] {
        if bench.act(ProofOp::Read) == ProofAnswer::Done(ProofOutcome::Conflict) {
            return Err(ProofError::Reserved);
        }
    }
    reserve(&mut first, &mut second).map(drop)
}

/// Has a standby do its part of a take-over of the witness disk, which it has open. The holder must not
/// defend the disk meanwhile.
///
/// # Errors
/// What the standby could not do.
pub fn take_witness(exclusion: Exclusion, standby: &mut dyn Side) -> Result<(), String> {
    let mut steps = vec![(ProofOp::Read, "READ"), (ProofOp::WriteBack, "WRITE")];
    if exclusion == Exclusion::Reserve {
        let take =
            [(ProofOp::LunReset, "LUN RESET"), (ProofOp::Reserve, "RESERVE after LUN RESET")];
        steps = [&take[..], &steps].concat();
    }
    let result =
        steps.into_iter().try_for_each(|(op, what)| match standby.ask(ProofStep::Run(op)) {
            ProofAnswer::Done(ProofOutcome::Good) => Ok(()),
            ProofAnswer::Done(ProofOutcome::Conflict) => Err(format!("{what} meets a reservation")),
            ProofAnswer::Done(ProofOutcome::Other(why)) | ProofAnswer::Failed(why) => {
                Err(format!("{what}: {why}"))
            }
            _ => Err(format!("{what} is not supported")),
        });
    if exclusion == Exclusion::Reserve {
        // Also after a failure. If this fails, the holder gets the disk back by a challenge.
        standby.ask(ProofStep::Run(ProofOp::Release));
    }
    result
}

/// Does as much of a take-over of a data disk with persistent reservations as leaves its owner alone:
/// registers, sends a write of no block, and unregisters. Returns the array's refusal. A disk that
/// cannot be reached, or that this node holds, gives no such evidence.
#[must_use]
pub fn refusal_to_register(disk: &str, id: &DiskId, naming: &Naming) -> Option<String> {
    let mut device = open_known(disk, naming, Some(id)).ok()?;
    // Every owner preempts this key at once, if it is left behind.
    let key = PrKey::new(naming.cluster, NodeInc::new(naming.node, Incarnation(0))).0;
    // The last registration says whether all outlast a power loss, so it asks for that if it can.
    let mut register =
        |old, new| match run(&mut device, &DiskOp::Pr(PrOut::Register { old, new, aptpl: true })) {
            DiskOutcome::Sense { key: 5, .. } => {
                run(&mut device, &DiskOp::Pr(PrOut::Register { old, new, aptpl: false }))
            }
            other => other,
        };
    match register(0, key) {
        DiskOutcome::Good(_) => drop(register(key, 0)),
        refused @ DiskOutcome::Sense { key: 5 | 7, .. } => {
            return Some(format!("REGISTER: {}", words(&refused)));
        }
        _ => return None,
    }
    // An array checks its write protection before the reservation, or at least without one.
    let write = DiskOp::Rewrite { how: Rewrite::Unmap, lba: 0, block: Vec::new() };
    let outcome = run(&mut device, &write);
    matches!(outcome, DiskOutcome::Sense { key: 7, .. }).then(|| words(&outcome))
}

/// Opens the disk at one place alone and says who it is: nothing is proven. If it is `known`, it must be
/// that disk.
///
/// # Errors
/// It cannot be opened or says nothing of itself.
pub fn examine(
    spec: &DiskSpec,
    known: Option<&DiskId>,
    side: &mut dyn Side,
) -> Result<(OpenedDisk, DiskId), ProofError> {
    let end = recognised(spec, known, side);
    let _ = side.ask(ProofStep::Close);
    end
}

fn recognised(
    spec: &DiskSpec,
    known: Option<&DiskId>,
    side: &mut dyn Side,
) -> Result<(OpenedDisk, DiskId), ProofError> {
    let disk = opened(spec, None, side)?;
    match (known, disk.id.clone()) {
        (Some(known), is) if is.as_ref() != Some(known) => {
            let is = is.map_or_else(|| "nothing that can be read".into(), |id| id.to_string());
            Err(ProofError::Replaced { is, known: known.clone() })
        }
        (_, id) => Ok((disk, id.ok_or(ProofError::NoIdentity)?)),
    }
}

fn opened(
    spec: &DiskSpec,
    id: Option<DiskId>,
    side: &mut dyn Side,
) -> Result<OpenedDisk, ProofError> {
    match side.ask(ProofStep::Open { spec: spec.clone(), id }) {
        ProofAnswer::Opened(disk) => Ok(disk),
        other => Err(place(side, &other)),
    }
}

fn place(side: &dyn Side, answer: &ProofAnswer) -> ProofError {
    let why = match answer {
        ProofAnswer::Failed(why) => why.clone(),
        other => format!("an answer that does not fit: {other:?}"),
    };
    ProofError::Place { place: side.name().to_owned(), why }
}

fn both(
    spec: &DiskSpec,
    known: Option<&DiskId>,
    wanted: Exclusion,
    first: &mut dyn Side,
    second: &mut dyn Side,
) -> Result<Proven, ProofError> {
    let (a, id) = recognised(spec, known, first)?;
    // A device's name is this node's own: the other looks for the disk itself.
    let there = match spec {
        DiskSpec::Device(_) => DiskSpec::Id(id.clone()),
        other => other.clone(),
    };
    let b = opened(&there, None, second)?;
    if b.id.as_ref() != Some(&id) || b.bytes != a.bytes {
        let shown = |d: &OpenedDisk| {
            let id =
                d.id.as_ref().map_or_else(|| "a disk without identity".into(), DiskId::to_string);
            format!("{id} of {} bytes", d.bytes)
        };
        return Err(ProofError::TwoDisks {
            first: first.name().to_owned(),
            one: shown(&a),
            second: second.name().to_owned(),
            other: shown(&b),
        });
    }
    let (exclusion, lets_pass) = match wanted {
        Exclusion::None => (Exclusion::None, Vec::new()),
        Exclusion::Persistent => persistent(first, second, a.key, b.key)?,
        Exclusion::Reserve => reserve(first, second)?,
        Exclusion::Auto => match persistent(first, second, a.key, b.key) {
            Ok(found) => found,
            Err(no @ (ProofError::NoExclusion { .. } | ProofError::Unsupported { .. })) => {
                // What was registered on the way would stand against RESERVE.
                let _ = first.ask(ProofStep::Run(ProofOp::Clear));
                let _ = second.ask(ProofStep::Run(ProofOp::Clear));
                match reserve(first, second) {
                    Ok(found) => found,
                    Err(
                        neither @ (ProofError::NoExclusion { .. } | ProofError::Unsupported { .. }),
                    ) => {
                        return Err(ProofError::Nothing {
                            persistent: no.to_string(),
                            reserve: neither.to_string(),
                        });
                    }
                    Err(other) => return Err(other),
                }
            }
            Err(other) => return Err(other),
        },
    };
    Ok(Proven { exclusion, disk: a, id, lets_pass })
}

/// One place and what is wanted of it, in the words of one kind of exclusion.
struct Acts<'a> {
    exclusion: Exclusion,
    first: &'a mut dyn Side,
    second: &'a mut dyn Side,
}

impl Acts<'_> {
    fn side(&mut self, one: One) -> &mut dyn Side {
        match one {
            One::First => self.first,
            One::Second => self.second,
        }
    }

    fn run(&mut self, one: One, op: ProofOp) -> Result<ProofOutcome, ProofError> {
        let side = self.side(one);
        match side.ask(ProofStep::Run(op)) {
            ProofAnswer::Done(outcome) => Ok(outcome),
            other => Err(place(side, &other)),
        }
    }

    /// The act is carried out; else the disk does not know this exclusion, or fails.
    fn good(&mut self, one: One, op: ProofOp, what: &str) -> Result<(), ProofError> {
        let exclusion = self.exclusion;
        match self.run(one, op)? {
            ProofOutcome::Good => Ok(()),
            ProofOutcome::Unsupported => {
                Err(ProofError::Unsupported { exclusion, what: format!("{what} is not supported") })
            }
            ProofOutcome::Conflict => Err(ProofError::NoExclusion {
                exclusion,
                what: format!("{what} of {} was refused", self.side(one).name()),
            }),
            ProofOutcome::Other(why) => Err(ProofError::Place {
                place: self.side(one).name().to_owned(),
                why: format!("{what}: {why}"),
            }),
        }
    }

    /// The act is refused because of the reservation.
    fn refused(&mut self, one: One, op: ProofOp, what: &str) -> Result<(), ProofError> {
        let exclusion = self.exclusion;
        match self.run(one, op)? {
            ProofOutcome::Conflict => Ok(()),
            ProofOutcome::Good => Err(ProofError::NoExclusion {
                exclusion,
                what: format!("{what} of {} was carried out", self.side(one).name()),
            }),
            ProofOutcome::Unsupported => {
                Err(ProofError::Unsupported { exclusion, what: format!("{what} is not supported") })
            }
            ProofOutcome::Other(why) => Err(ProofError::Place {
                place: self.side(one).name().to_owned(),
                why: format!("{what}: {why}"),
            }),
        }
    }

    fn keys(&mut self, one: One) -> Result<Vec<PrKey>, ProofError> {
        let exclusion = self.exclusion;
        let side = self.side(one);
        match side.ask(ProofStep::Run(ProofOp::ReadKeys)) {
            ProofAnswer::Keys(keys) => Ok(keys),
            ProofAnswer::Done(ProofOutcome::Unsupported) => Err(ProofError::Unsupported {
                exclusion,
                what: "READ KEYS is not supported".into(),
            }),
            other => Err(place(side, &other)),
        }
    }
}

#[derive(Clone, Copy)]
enum One {
    First,
    Second,
}

/// The exclusion, and what passes it.
type Found = (Exclusion, Vec<Rewrite>);

/// SCSI-3: a registrant writes, everybody else does not, and a preempted one not any more.
fn persistent(
    first: &mut dyn Side,
    second: &mut dyn Side,
    a: PrKey,
    b: PrKey,
) -> Result<Found, ProofError> {
    use One::{First, Second};
    let mut acts = Acts { exclusion: Exclusion::Persistent, first, second };
    let before = acts.keys(First)?;
    if !before.is_empty() {
        let keys: Vec<String> = before.iter().map(PrKey::to_string).collect();
        return Err(ProofError::InUse { keys: keys.join(", ") });
    }
    acts.good(First, ProofOp::Register, "REGISTER")?;
    acts.good(First, ProofOp::PrReserve, "RESERVE")?;
    let seen = acts.keys(Second)?;
    if seen != [a] {
        let name = acts.second.name().to_owned();
        return Err(ProofError::NoExclusion {
            exclusion: Exclusion::Persistent,
            what: format!("{name} does not see the registration that was just made"),
        });
    }
    acts.good(Second, ProofOp::Read, "READ")?;
    acts.refused(Second, ProofOp::WriteBack, "WRITE without registration")?;
    acts.good(Second, ProofOp::Register, "REGISTER")?;
    acts.good(Second, ProofOp::WriteBack, "WRITE of a registrant")?;
    acts.good(First, ProofOp::Preempt { victim: b }, "PREEMPT")?;
    acts.refused(Second, ProofOp::WriteBack, "WRITE after it was preempted")?;
    // And as at a take-over: the reservation goes to who preempts its holder.
    acts.good(Second, ProofOp::Register, "REGISTER")?;
    acts.good(Second, ProofOp::Preempt { victim: a }, "PREEMPT of the holder")?;
    acts.good(Second, ProofOp::WriteBack, "WRITE of the new holder")?;
    acts.refused(First, ProofOp::WriteBack, "WRITE of the former holder")?;
    if acts.keys(First)? != [b] {
        return Err(ProofError::NoExclusion {
            exclusion: Exclusion::Persistent,
            what: "registrations are not as PREEMPT must leave them".into(),
        });
    }
    let lets_pass = acts.first.rewrites();
    acts.good(Second, ProofOp::Clear, "CLEAR")?;
    Ok((Exclusion::Persistent, lets_pass))
}

/// SCSI-2: who reserved is alone, until LUN RESET, after which the other may be.
fn reserve(first: &mut dyn Side, second: &mut dyn Side) -> Result<Found, ProofError> {
    use One::{First, Second};
    let mut acts = Acts { exclusion: Exclusion::Reserve, first, second };
    if acts.run(First, ProofOp::Reserve)? == ProofOutcome::Conflict {
        return Err(ProofError::Reserved);
    }
    acts.good(First, ProofOp::Reserve, "RESERVE of the holder")?;
    for (op, what) in [
        (ProofOp::Test, "TEST UNIT READY"),
        (ProofOp::Read, "READ"),
        (ProofOp::Reserve, "RESERVE"),
        (ProofOp::WriteBack, "WRITE"),
    ] {
        acts.refused(Second, op, what)?;
    }
    acts.good(Second, ProofOp::LunReset, "LUN RESET")?;
    acts.good(Second, ProofOp::Reserve, "RESERVE after LUN RESET")?;
    acts.refused(First, ProofOp::WriteBack, "WRITE of the former holder")?;
    let lets_pass = acts.first.rewrites();
    acts.good(Second, ProofOp::Release, "RELEASE")?;
    acts.good(First, ProofOp::Reserve, "RESERVE after RELEASE")?;
    acts.good(First, ProofOp::Release, "RELEASE")?;
    Ok((Exclusion::Reserve, lets_pass))
}

/// One place: a device of this node.
#[derive(Debug)]
pub struct Bench {
    name: String,
    naming: Naming,
    key: PrKey,
    /// The disk is a witness, or is to become one. It may be reserved.
    accepts_witness: bool,
    open: Option<Opened>,
}

#[derive(Debug)]
struct Opened {
    device: Device,
    block: Vec<u8>,
    lba: u64,
    /// What is to be undone.
    registered: bool,
    reserved: bool,
}

impl Bench {
    /// A place without a disk yet. `number` tells benches of one node apart.
    #[must_use]
    pub fn new(name: &str, naming: Naming, number: u64) -> Self {
        // No instance ever has these incarnations: all ones but for the number.
        let instance = NodeInc::new(naming.node, Incarnation(0xff_ffff_ff00 | (number & 0xff)));
        Self {
            name: name.to_owned(),
            naming,
            key: PrKey::new(naming.cluster, instance),
            accepts_witness: false,
            open: None,
        }
    }

    /// The same for a witness. It reads its block at [`ProofOp::Read`], when no reservation is in the way.
    #[must_use]
    pub const fn for_witness(mut self) -> Self {
        self.accepts_witness = true;
        self
    }

    fn open(&mut self, spec: &DiskSpec, id: Option<&DiskId>) -> ProofAnswer {
        self.close();
        if matches!(spec, DiskSpec::File(_)) {
            return ProofAnswer::Failed(format!("{spec} is a file, not a shared disk"));
        }
        match self.try_open(spec) {
            Ok((opened, disk)) => {
                if id.is_some_and(|id| disk.id.as_ref() != Some(id)) {
                    let found = disk.id.map_or_else(|| "nothing".into(), |id| id.to_string());
                    return ProofAnswer::Failed(format!(
                        "{spec} is another disk: its identity is {found}"
                    ));
                }
                self.open = Some(opened);
                ProofAnswer::Opened(disk)
            }
            Err(why) => ProofAnswer::Failed(why),
        }
    }

    fn try_open(&self, spec: &DiskSpec) -> Result<(Opened, OpenedDisk), String> {
        let mut device = open(&spec.to_string(), &self.naming).map_err(|e| e.to_string())?;
        // No node writes the first block of a witness, so a late write of it does no harm.
        let (lba, block) =
            if self.accepts_witness { (0, Vec::new()) } else { last_block(spec, &mut device)? };
        let capacity = device.capacity();
        let identity = device.identity();
        let disk = OpenedDisk {
            id: identity.id.clone(),
            bytes: capacity.bytes(),
            block_size: capacity.block_size,
            model: format!("{} {}", identity.vendor, identity.product).trim().to_owned(),
            key: self.key,
        };
        Ok((Opened { device, block, lba, registered: false, reserved: false }, disk))
    }

    fn act(&mut self, op: ProofOp) -> ProofAnswer {
        let key = self.key.0;
        let Some(opened) = &mut self.open else {
            return ProofAnswer::Failed("the disk is not open there".into());
        };
        let disk_op = match op {
            ProofOp::Test => DiskOp::Test,
            ProofOp::Read => DiskOp::Read { lba: opened.lba, blocks: 1 },
            ProofOp::WriteBack => DiskOp::Write { lba: opened.lba, data: opened.block.clone() },
            ProofOp::Reserve => DiskOp::Reserve,
            ProofOp::Release => DiskOp::Release,
            ProofOp::LunReset => DiskOp::LunReset,
            ProofOp::Register => DiskOp::Pr(PrOut::RegisterIgnore { new: key, aptpl: false }),
            ProofOp::PrReserve => DiskOp::Pr(PrOut::Reserve { key }),
            ProofOp::Preempt { victim } => {
                DiskOp::Pr(PrOut::Preempt { key, victim: victim.0, abort: false })
            }
            ProofOp::Clear => DiskOp::Pr(PrOut::Clear { key }),
            ProofOp::ReadKeys => DiskOp::PrIn(PrIn::Keys),
        };
        let outcome = run(&mut opened.device, &disk_op);
        if let (ProofOp::Read, DiskOutcome::Good(block)) = (op, &outcome) {
            opened.block.clone_from(block);
        }
        let good = matches!(outcome, DiskOutcome::Good(_));
        match op {
            ProofOp::Register if good => opened.registered = true,
            ProofOp::Clear if good => opened.registered = false,
            ProofOp::Reserve if good => opened.reserved = true,
            ProofOp::Release if good => opened.reserved = false,
            _ => {}
        }
        match outcome {
            DiskOutcome::Good(data) if op == ProofOp::ReadKeys => match parse_keys(&data) {
                Ok(keys) => ProofAnswer::Keys(keys.keys.into_iter().collect()),
                Err(e) => ProofAnswer::Failed(format!("READ KEYS: {e}")),
            },
            DiskOutcome::Good(_) => ProofAnswer::Done(ProofOutcome::Good),
            DiskOutcome::Conflict => ProofAnswer::Done(ProofOutcome::Conflict),
            DiskOutcome::Sense { key: 5, .. } => ProofAnswer::Done(ProofOutcome::Unsupported),
            other => ProofAnswer::Done(ProofOutcome::Other(words(&other))),
        }
    }

    /// Takes back what this place has registered or reserved.
    fn close(&mut self) {
        let Some(mut opened) = self.open.take() else { return };
        if opened.registered {
            let undo = PrOut::Register { old: self.key.0, new: 0, aptpl: false };
            run(&mut opened.device, &DiskOp::Pr(undo));
        }
        if opened.reserved {
            run(&mut opened.device, &DiskOp::Release);
        }
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        self.close();
    }
}

impl Side for Bench {
    fn name(&self) -> &str {
        &self.name
    }

    fn ask(&mut self, step: ProofStep) -> ProofAnswer {
        match step {
            ProofStep::Open { spec, id } => self.open(&spec, id.as_ref()),
            ProofStep::Run(op) => self.act(op),
            ProofStep::Close => {
                self.close();
                ProofAnswer::Closed
            }
        }
    }

    fn rewrites(&mut self) -> Vec<Rewrite> {
        let Some(opened) = &mut self.open else { return Vec::new() };
        let mut passed = Vec::new();
        for how in Rewrite::ALL {
            let op = DiskOp::Rewrite { how, lba: opened.lba, block: opened.block.clone() };
            match run(&mut opened.device, &op) {
                // MISCOMPARE: the block was looked at, so the reservation was not.
                DiskOutcome::Good(_) | DiskOutcome::Sense { key: 0x0e, .. } => passed.push(how),
                refused => tracing::debug!("{}: {}", how.name(), words(&refused)),
            }
        }
        passed
    }
}

/// The last block of a disk that is not in use, with its number.
fn last_block(spec: &DiskSpec, device: &mut Device) -> Result<(u64, Vec<u8>), String> {
    if let Some(id) = &device.identity().id {
        unused(spec, id)?;
    }
    let read = |device: &mut Device, lba| match run(device, &DiskOp::Read { lba, blocks: 1 }) {
        DiskOutcome::Good(block) => Ok(block),
        DiskOutcome::Conflict => {
            Err("it is reserved by another initiator and may be in use".into())
        }
        other => Err(format!("READ: {}", words(&other))),
    };
    // This also brings the size, if the array was not ready before.
    if let Ok(layout) = Layout::parse(&read(device, 0)?) {
        return Err(format!("it is the witness of cluster {}", layout.cluster));
    }
    let lba = device.capacity().blocks.checked_sub(1).ok_or("it has no blocks")?;
    Ok((lba, read(device, lba)?))
}

/// A command. It is repeated after unit attentions, which report earlier events, and after "not now".
fn run(device: &mut Device, op: &DiskOp) -> DiskOutcome {
    let until = Instant::now() + TIMEOUT;
    let mut attentions = 0;
    loop {
        match device.execute(op, DEADLINE) {
            DiskOutcome::UnitAttention { .. } if attentions < TRIES => attentions += 1,
            outcome if not_now(&outcome) && Instant::now() < until => {
                std::thread::sleep(PAUSE);
                device.late(PAUSE);
            }
            outcome => return outcome,
        }
    }
}

/// That nothing of this node uses the disk: the kernel opens a device exclusively only if it is
/// neither mounted nor part of something else.
fn unused(spec: &DiskSpec, id: &DiskId) -> Result<(), String> {
    if matches!(spec, DiskSpec::Iscsi(_) | DiskSpec::File(_)) {
        return Ok(());
    }
    let sysfs = Sysfs::default();
    let mut devices: Vec<PathBuf> = Vec::new();
    for found in sysfs.disks().map_err(|e| format!("/sys/block: {e}"))? {
        // The paths of a multipath device are in use by it; what matters is whether it is.
        let whole = match found.reach {
            Reach::Multipath => true,
            _ => !sysfs
                .holders(&found.name)
                .iter()
                .any(|h| sysfs.disk(h).is_some_and(|h| h.reach == Reach::Multipath)),
        };
        if whole && found.id.as_ref() == Some(id) {
            devices.push(found.path());
        }
    }
    for device in devices {
        exclusively(&device)?;
    }
    Ok(())
}

fn exclusively(device: &Path) -> Result<(), String> {
    let opened = OpenOptions::new().read(true).custom_flags(libc::O_EXCL).open(device);
    match opened {
        Err(e) if e.raw_os_error() == Some(libc::EBUSY) => Err(format!(
            "{} is in use on this node (mounted, or part of a volume group or array): free it first",
            device.display()
        )),
        // Whatever else is wrong with it is found when it is used.
        _ => Ok(()),
    }
}
