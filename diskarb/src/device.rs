//! Blocking access to one logical unit through one session: the trait that all transports
//! implement, and the naming and opening of disks.
//!
//! A device only translates; it has no retries, no reservation policy and no automatic reconnect.
//! It is used by one thread at a time and has at most one command in flight.

use std::fmt;
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use wolfpack_types::config::Iscsi;
use wolfpack_types::disk::{DiskOp, DiskOutcome};
use wolfpack_types::disks::DiskId;
use wolfpack_types::{ClusterId, NodeId};

use crate::find::{Found, Reach, Sysfs};
use crate::sg::{PathSet, SgDevice};

/// After a session has been ended and a new one has been opened, a command of the old one is taken
/// for dead only after this long.
///
/// Why it is enough: the new iSCSI session has the same initiator name and ISID, so the target ends
/// the old session and its tasks *before* it answers the login (RFC 7143 section 6.3.5, session
/// reinstatement). What may outlive that is a transfer that the target had already handed to its
/// medium; a quarter of a second is hundreds of times the write time of a healthy one, and a target
/// whose medium is stuck does not answer the login's TEST UNIT READY either.
pub const NEXUS_QUARANTINE: Duration = Duration::from_millis(250);

/// The same for a witness in files, from its opening: a call of a process that has ended may have
/// left this machine, and the file server may have it in hand. The mount is a `hard` one (checked),
/// so the client repeats nothing after the process is gone, and a server that has received a call
/// carries it out at once or not at all; one that answers the reads that follow later than this is
/// no witness that keeps the times of the register.
pub const SHARE_QUARANTINE: Duration = Duration::from_secs(1);

/// Longest time to reach a target, log in and ask for the unit's size.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The deadline of a command to a data disk of the kernel: that of the applications' own commands.
pub(crate) const KERNEL_DEADLINE: Duration = Duration::from_secs(30);

/// Size of a unit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Capacity {
    pub blocks: u64,
    /// Bytes of a block: 512 or 4096.
    pub block_size: u32,
}

impl Capacity {
    /// Size in bytes.
    #[must_use]
    pub const fn bytes(self) -> u64 {
        self.blocks.saturating_mul(self.block_size as u64)
    }
}

/// Who the unit says it is.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Identity {
    pub vendor: String,
    pub product: String,
    /// Unit serial number (VPD page 80h), empty if the unit has none.
    pub serial: String,
    /// Designator of the unit (VPD page 83h, association 0), as hexadecimal digits; empty if none.
    pub designator: String,
    /// By what it is told from all other disks; none if it says nothing of itself.
    pub id: Option<DiskId>,
}

/// For what a session is opened: sessions of different purposes are different I_T nexuses, sessions
/// of the same purpose replace each other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// The witness, by the cluster service.
    Witness,
    /// A data disk, by a resource monitor.
    Data,
    /// Administration: preparing and examining a disk.
    Admin,
    /// The second session with which it is proven that a reservation excludes.
    Proof,
    /// Whether the disk is there, by a node that does not use it.
    Look,
    /// Whether the disk answers here while it is silent on its owner.
    Trial,
}

pub(crate) static LOGIN: OnceLock<Iscsi> = OnceLock::new();

/// Sets how this process logs in to iSCSI targets. A process belongs to one node, so the first call counts.
pub fn log_in_as(login: &Iscsi) {
    LOGIN.get_or_init(|| login.clone());
}

/// How a node calls itself towards a target.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Naming {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub purpose: Purpose,
}

impl Naming {
    /// The iSCSI initiator name: the configured one, or else
    /// `iqn.2026-11.org.wolfpack:<8 hex digits of the cluster>:<node>`.
    #[must_use]
    pub fn initiator(&self) -> String {
        if let Some(name) = LOGIN.get().and_then(|login| login.initiator.clone()) {
            return name;
        }
        let cluster = self.cluster.to_string();
        let cluster = cluster.get(..8).unwrap_or_default();
        format!("iqn.2026-11.org.wolfpack:{cluster}:{}", self.node)
    }
}

/// A disk could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(
        "'{text}' is not a disk: {why}; expected iscsi://host:port/target-iqn/lun, /dev/sdX or /dev/sgX (a witness also share:/directory, file:/path, program:/path, or the line of 'wolfpack-witness invite')"
    )]
    BadName { text: String, why: String },
    #[error("cannot reach iSCSI target {portal} ({why}): check the storage network")]
    Unreachable { portal: String, why: String },
    #[error(
        "iSCSI target {target} at {portal} refused the login ({why}): check that it exists and \
         that '{initiator}' may use it; CHAP is set in the section [iscsi] of wolfpack.toml"
    )]
    Login { portal: String, target: String, initiator: String, why: String },
    #[error("{disk} has no such logical unit ({why}): check the LUN at the end of the name")]
    NoUnit { disk: String, why: String },
    #[error("{disk} is not a disk but a SCSI device of type {kind:#04x}")]
    NotADisk { disk: String, kind: u8 },
    #[error("{disk} has blocks of {block_size} bytes; only 512 and 4096 are supported")]
    BlockSize { disk: String, block_size: u32 },
    #[error("{disk}: {what} failed: {why}")]
    Command { disk: String, what: &'static str, why: String },
    #[error(
        "{disk} is a different disk now: its identity is {is}, and {wanted} was expected; nothing \
         was written to it"
    )]
    Another { disk: String, is: String, wanted: DiskId },
    #[error("{disk} is reserved by another initiator, and cannot be identified meanwhile")]
    Reserved { disk: String },
    #[error("cannot open {disk}")]
    Os {
        disk: String,
        #[source]
        source: std::io::Error,
    },
    #[error(
        "{disk} may be any of {devices}, which have the same identity; give each disk its own \
         serial number"
    )]
    Ambiguous { disk: String, devices: String },
    #[error("cannot use {place} as a witness: {why}")]
    Files { place: String, why: String },
    #[error(
        "the witness {place} is not reachable ({why}): check that its machine runs and that nothing on the way \
         blocks the port"
    )]
    Witness { place: String, why: String },
    #[error("'{0}': this build has no userspace iSCSI (cargo feature 'iscsi')")]
    NoIscsi(String),
}

/// What is known of a command that timed out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Late {
    /// Its end came: it will not be executed any more.
    Ended,
    /// Nothing yet: it may still be executed.
    Pending,
    /// The session is gone: dead after a reconnect and [`NEXUS_QUARANTINE`].
    SessionLost,
}

/// A logical unit.
pub trait ScsiDevice: fmt::Debug {
    /// Sends one command and waits for its end, at most `deadline`. After `Timeout` and until
    /// [`ScsiDevice::late`] has said `Ended` (or a reconnect and the quarantine have passed) the
    /// caller sends no other command; if it does, the answer is `Timeout` again, nothing is sent.
    fn execute(&mut self, op: &DiskOp, deadline: Duration) -> DiskOutcome;

    /// After a `Timeout`: waits at most `wait` for the late end of the command.
    fn late(&mut self, wait: Duration) -> Late;

    /// Whether there is a session. After `Transport` there is none.
    fn connected(&self) -> bool;

    /// Ends the session, if any, abortively, and opens a new one to the same unit. Commands of the
    /// old session are dead after [`NEXUS_QUARANTINE`] from its success.
    ///
    /// # Errors
    /// As for [`open`]; there is no session then.
    fn reconnect(&mut self) -> Result<(), OpenError>;

    /// Size, as of the last (re)connect; no blocks while another initiator's RESERVE keeps it from this
    /// one (LIO refuses READ CAPACITY then, tgt answers it). It is known from the first block on that is
    /// read or written.
    fn capacity(&self) -> Capacity;

    /// Who the unit says it is.
    fn identity(&self) -> &Identity;

    /// The disk's name as the user gave it.
    fn describe(&self) -> &str;

    /// Looks for paths to the unit that came or went since the last time; whether there are such. A
    /// new path is not used for anything but registrations before the next PERSISTENT RESERVE OUT has
    /// gone over all paths.
    fn refresh_paths(&mut self) -> bool {
        false
    }

    /// Whether a command that exceeds its deadline starts the kernel's error handler, which aborts and
    /// resets the commands of applications too.
    fn resets_at_deadline(&self) -> bool {
        false
    }

    /// Whether it is certain that nothing was ever written to it: all blocks are zeros.
    fn is_blank(&self) -> bool {
        false
    }

    /// Whether its server may have been set back to an older state since the last session, without a sign of it.
    fn may_forget(&self) -> bool {
        false
    }

    /// Whether dropping the device ends a command that has not been answered. A call on a file of a
    /// share that hangs is ended by nothing: it must be waited for, however long it takes.
    fn ends_with_session(&self) -> bool {
        true
    }
}

/// A device that may be given to another thread.
pub type Device = Box<dyn ScsiDevice + Send>;

/// Opens a disk: `iscsi://host:port/target-iqn/lun`, or a SCSI disk of the kernel; or a witness in
/// files: `share:/directory`, `file:/path`; or on another machine: the line of `wolfpack-witness invite`. A share
/// may hang, and this call with it.
///
/// # Errors
/// Says what could not be reached or is not as it should be, and what to check.
pub fn open(disk: &str, naming: &Naming) -> Result<Device, OpenError> {
    if disk.starts_with("iscsi://") {
        return open_iscsi(disk, naming);
    }
    if disk.starts_with("/dev/") {
        return open_kernel(disk, Sysfs::default().behind(Path::new(disk)));
    }
    if let Some(id) = DiskId::parse(disk) {
        return open_id(disk, &id);
    }
    if let Some(opened) = crate::files::open(disk, naming.cluster) {
        return opened;
    }
    if let Some(opened) = crate::remote::open(disk, naming) {
        return opened;
    }
    if let Some(opened) = crate::program::open(disk, naming) {
        return opened;
    }
    Err(OpenError::BadName { text: disk.to_owned(), why: "unknown kind of name".to_owned() })
}

/// As [`open`]; if a disk is `wanted` it must say that it is this one.
///
/// # Errors
/// As for [`open`], and when another disk is there.
pub fn open_known(
    disk: &str,
    naming: &Naming,
    wanted: Option<&DiskId>,
) -> Result<Device, OpenError> {
    let device = open(disk, naming)?;
    same_disk(disk, device.identity().id.as_ref(), wanted)?;
    Ok(device)
}

/// Whether this node could use the disk now. A reservation conflict is an answer, too.
#[must_use]
pub fn answers(disk: &str, naming: &Naming) -> bool {
    match open(disk, naming) {
        Ok(mut device) => {
            let deadline =
                if device.resets_at_deadline() { KERNEL_DEADLINE } else { CONNECT_TIMEOUT };
            let outcome = device.execute(&DiskOp::Read { lba: 0, blocks: 1 }, deadline);
            matches!(outcome, DiskOutcome::Good(_) | DiskOutcome::Conflict)
        }
        Err(e) => matches!(e, OpenError::Reserved { .. }),
    }
}

/// That the disk at a place is the one that is known, if one is.
pub(crate) fn same_disk(
    disk: &str,
    is: Option<&DiskId>,
    known: Option<&DiskId>,
) -> Result<(), OpenError> {
    match known {
        Some(wanted) if is != Some(wanted) => {
            let is = is.map_or_else(|| "nothing that can be read".to_owned(), DiskId::to_string);
            Err(OpenError::Another { disk: disk.to_owned(), is, wanted: wanted.clone() })
        }
        _ => Ok(()),
    }
}

/// A device of the kernel: with all other paths to the same disk, if it says of itself what no other
/// disk can say.
fn open_kernel(disk: &str, found: Option<Found>) -> Result<Device, OpenError> {
    match found {
        Some(Found { reach: Reach::Scsi | Reach::Multipath, id: Some(id), .. })
            if id.is_unique() =>
        {
            Ok(Box::new(PathSet::open(disk, &id)?))
        }
        Some(found @ Found { reach: Reach::Nvme | Reach::Block, .. }) => {
            crate::blockdev::open(disk, &found.path().to_string_lossy(), found.id)
        }
        _ => Ok(Box::new(SgDevice::open(disk)?)),
    }
}

/// Opens a block device of any kind by the block layer's own calls (`linux/pr.h`), also where SG_IO
/// would reach it.
///
/// # Errors
/// It is no block device, or cannot be opened.
pub fn open_block(path: &str) -> Result<Device, OpenError> {
    let id = Sysfs::default().behind(Path::new(path)).and_then(|found| found.id);
    crate::blockdev::open(path, path, id)
}

/// The disk of this identity, wherever this node sees it.
fn open_id(disk: &str, id: &DiskId) -> Result<Device, OpenError> {
    let paths = Sysfs::default().paths_of(id);
    let paths = paths.map_err(|source| OpenError::Os { disk: disk.to_owned(), source })?;
    match &paths[..] {
        [] => {
            let why = "no device of this node has this identity: check that the disk is attached";
            Err(OpenError::NoUnit { disk: disk.to_owned(), why: why.to_owned() })
        }
        [only] => open_kernel(&only.path().to_string_lossy(), Some(only.clone())),
        [first, ..] if id.is_unique() => {
            open_kernel(&first.path().to_string_lossy(), Some(first.clone()))
        }
        several => {
            let names: Vec<&str> = several.iter().map(|f| f.name.as_str()).collect();
            Err(OpenError::Ambiguous { disk: disk.to_owned(), devices: names.join(", ") })
        }
    }
}

#[cfg(feature = "iscsi")]
fn open_iscsi(disk: &str, naming: &Naming) -> Result<Device, OpenError> {
    Ok(Box::new(crate::iscsi::IscsiDevice::open(disk, naming)?))
}

#[cfg(not(feature = "iscsi"))]
fn open_iscsi(disk: &str, _naming: &Naming) -> Result<Device, OpenError> {
    Err(OpenError::NoIscsi(disk.to_owned()))
}
