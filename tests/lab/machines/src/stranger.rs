//! A stranger on the storage network: an initiator that is no node of the cluster and asks nobody. It
//! takes a disk by force, and keeps it as somebody who lives does. Its commands come by userspace iSCSI
//! from the host's side, from a namespace of its own.
//!
//! It writes nothing: whatever changes on a disk that it has was written by somebody who must not.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};

use wolfpack_diskarb::device::{Device, NEXUS_QUARANTINE, Naming, Purpose, open};
use wolfpack_diskarb::pr::{parse_keys, parse_reservation};
use wolfpack_lab::netns::Netns;
use wolfpack_lab::network::Wire;
use wolfpack_types::disk::{DiskOp, DiskOutcome, PrIn, PrOut};
use wolfpack_types::disks::PrKey;
use wolfpack_types::{ClusterId, Guid, NodeId};

use crate::lab::Lab;

/// Its number on the storage wire, and its name there (a port's name is short).
const HOST: u8 = 202;
const LABEL: &str = "thief";
/// Its key at a disk with persistent reservations, which no node of a cluster can have.
const KEY: PrKey = PrKey(0x0bad);
/// So often it looks whether the disk is still its own: more often than anybody defends one.
const EVERY: Duration = Duration::from_millis(50);
const DEADLINE: Duration = Duration::from_secs(5);
/// Resets and preemptions leave a unit attention each.
const ATTENTIONS_MAX: u32 = 16;

/// How a disk is taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Theft {
    /// Registered, then PREEMPT of every other key.
    Preempt,
    /// LUN RESET, then RESERVE.
    Reserve,
}

/// The stranger.
#[derive(Debug)]
pub struct Stranger {
    ns: Netns,
}

/// A disk that the stranger has; given back when it is dropped.
#[derive(Debug)]
pub struct Loot {
    thread: Option<JoinHandle<Result<Result<()>>>>,
    over: Arc<AtomicBool>,
}

impl Stranger {
    /// Plugs it into the storage network.
    ///
    /// # Errors
    /// What `ip` says.
    pub fn new(lab: &Lab) -> Result<Self> {
        let ns = Netns::create(&format!("{}-stranger", lab.prefix()))?;
        lab.switch.plug(&ns, LABEL, Wire::Storage, HOST)?;
        Ok(Self { ns })
    }

    /// Takes a disk (`iscsi://...`) and keeps it. When this returns no command that the array had taken
    /// from the former owner is under way any more.
    ///
    /// # Errors
    /// It cannot be reached, or does not let itself be taken.
    pub fn steal(&self, disk: &str, how: Theft) -> Result<Loot> {
        let over = Arc::new(AtomicBool::new(false));
        let (told, taken) = sync_channel(1);
        let (disk, until) = (disk.to_owned(), Arc::clone(&over));
        let thread = self.ns.thread("lab-stranger", move || keep(&disk, how, &told, &until))?;
        let mut loot = Loot { thread: Some(thread), over };
        match taken.recv() {
            Ok(()) => std::thread::sleep(NEXUS_QUARANTINE),
            Err(_) => {
                loot.end()?;
                bail!("the stranger has ended without a word");
            }
        }
        Ok(loot)
    }

    /// Makes a disk forget all registrations and the reservation (PERSISTENT RESERVE OUT, CLEAR).
    ///
    /// # Errors
    /// It cannot be reached, or refuses.
    pub fn clear(&self, disk: &str) -> Result<()> {
        let disk = disk.to_owned();
        let thread = self.ns.thread("lab-stranger", move || {
            let mut device = reach(&disk)?;
            // Whoever defends it removes the registration at once; then it is made again.
            loop {
                let new = KEY.0;
                good(&mut device, &DiskOp::Pr(PrOut::RegisterIgnore { new, aptpl: false }))?;
                match ask(&mut device, &DiskOp::Pr(PrOut::Clear { key: KEY.0 })) {
                    DiskOutcome::Good(_) => return Ok(()),
                    DiskOutcome::Conflict => {}
                    other => bail!("CLEAR: {other:?}"),
                }
            }
        })?;
        thread.join().map_err(|_| anyhow!("the stranger panicked"))??
    }
}

impl Loot {
    /// Gives the disk back.
    ///
    /// # Errors
    /// What went wrong while it had it.
    pub fn give_back(mut self) -> Result<()> {
        self.end()
    }

    fn end(&mut self) -> Result<()> {
        self.over.store(true, Ordering::Release);
        match self.thread.take() {
            Some(thread) => thread.join().map_err(|_| anyhow!("the stranger panicked"))??,
            None => Ok(()),
        }
    }
}

impl Drop for Loot {
    fn drop(&mut self) {
        if let Err(e) = self.end() {
            eprintln!("the stranger: {e:#}");
        }
    }
}

fn reach(disk: &str) -> Result<Device> {
    let cluster = ClusterId(Guid(0xbad));
    let naming = Naming { cluster, node: NodeId::new(1)?, purpose: Purpose::Data };
    open(disk, &naming).with_context(|| format!("the stranger and {disk}"))
}

fn keep(disk: &str, how: Theft, told: &SyncSender<()>, over: &AtomicBool) -> Result<()> {
    let mut device = reach(disk)?;
    let mut had = false;
    while !over.load(Ordering::Acquire) {
        let has = match how {
            Theft::Preempt => preempt(&mut device)?,
            Theft::Reserve => reserve(&mut device)?,
        };
        if has && !had {
            had = true;
            // Who waited may have given up.
            let _ = told.send(());
        }
        std::thread::sleep(EVERY);
    }
    match how {
        Theft::Preempt => {
            let leave = PrOut::Register { old: KEY.0, new: 0, aptpl: false };
            good(&mut device, &DiskOp::Pr(leave)).map(drop)
        }
        Theft::Reserve => good(&mut device, &DiskOp::Release).map(drop),
    }
}

/// One round: whether nobody else is registered and the reservation is its own.
fn preempt(device: &mut Device) -> Result<bool> {
    let keys = parse_keys(&good(device, &DiskOp::PrIn(PrIn::Keys))?)?.keys;
    if !keys.contains(&KEY) {
        good(device, &DiskOp::Pr(PrOut::RegisterIgnore { new: KEY.0, aptpl: false }))?;
        return Ok(false);
    }
    let held = parse_reservation(&good(device, &DiskOp::PrIn(PrIn::Reservation))?)?.by;
    let key = KEY.0;
    let change = match (held, keys.iter().find(|&&k| k != KEY)) {
        (None, _) => PrOut::Reserve { key },
        // The holder first: its reservation is the stranger's then.
        (Some((by, _)), _) if by != KEY => PrOut::Preempt { key, victim: by.0, abort: false },
        (_, Some(other)) => PrOut::Preempt { key, victim: other.0, abort: false },
        (_, None) => return Ok(true),
    };
    // Refused: somebody else was quicker. The next round sees.
    match ask(device, &DiskOp::Pr(change)) {
        DiskOutcome::Good(_) | DiskOutcome::Conflict => Ok(false),
        other => bail!("{change:?}: {other:?}"),
    }
}

/// One round: whether the unit is reserved for it.
fn reserve(device: &mut Device) -> Result<bool> {
    match ask(device, &DiskOp::Reserve) {
        DiskOutcome::Good(_) => Ok(true),
        DiskOutcome::Conflict => {
            good(device, &DiskOp::LunReset)?;
            Ok(matches!(ask(device, &DiskOp::Reserve), DiskOutcome::Good(_)))
        }
        other => bail!("RESERVE: {other:?}"),
    }
}

fn good(device: &mut Device, op: &DiskOp) -> Result<Vec<u8>> {
    match ask(device, op) {
        DiskOutcome::Good(data) => Ok(data),
        other => bail!("{}: {other:?}", op.name()),
    }
}

fn ask(device: &mut Device, op: &DiskOp) -> DiskOutcome {
    let mut outcome = device.execute(op, DEADLINE);
    for _ in 0..ATTENTIONS_MAX {
        match outcome {
            DiskOutcome::UnitAttention { .. } | DiskOutcome::Aborted | DiskOutcome::Busy => {
                outcome = device.execute(op, DEADLINE);
            }
            other => return other,
        }
    }
    outcome
}
