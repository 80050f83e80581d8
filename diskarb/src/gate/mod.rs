//! The gate: the device through which the node's applications access a kernel disk. It is a
//! device-mapper device, `/dev/mapper/wolfpack-NAME`, whose table either passes every request to
//! the disk (`linear`) or fails it (`error`).
//!
//! ```text
//!            open              close               discard
//!   (none) ---------> linear ---------> error ----------------> (none)
//!                                         |  still open: renamed to NAME.dead-N,
//!                                         +  removed on the last close
//! ```
//!
//! **Closing is permanent.** A closed gate is never reopened; the next open creates a new device. A
//! remaining user of the old device can therefore never reach the disk through it. An example is a
//! file system that could not be unmounted and still has pages from the former ownership in memory.
//!
//! **The gate is provably closed** once [`Gate::close`] has returned, because the kernel replaces a
//! table only after all requests that passed through it have completed. No new request passes after
//! the call begins. The call can block for as long as the disk holds a request, so it needs its own
//! thread; see [`act`].
//!
//! A linear gate also claims its disk: meanwhile the kernel refuses to mount the disk directly.

mod control;
mod devices;
mod message;
pub mod stand_in;
mod sys;
mod table;

use std::io;
use std::path::{Path, PathBuf};
use std::thread;

use control::Control;
pub use devices::{above, mapper_name, node_of, number_of};
use message::NAME_MAX;
use table::Table;

use wolfpack_host::DeviceNumber;

/// How the names of all gates begin.
pub const PREFIX: &str = "wolfpack-";
/// In the name of a closed gate that somebody still has open.
const DEAD: &str = ".dead-";
/// How the lasting names (device-mapper's UUID) of all gates begin; udev rules know them by it.
pub(crate) const UUID_PREFIX: &str = "WOLFPACK-";

/// The same of the partitions on gates.
const PART_UUID_PREFIX: &str = "WOLFPART-";

/// A gate, or the disk under it, cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum GateError {
    #[error(
        "this kernel has no device-mapper ({path}: {source}), which kernel devices need to come \
         online: load the module dm_mod"
    )]
    NoDeviceMapper { path: &'static str, source: io::Error },
    #[error("gate {name}: {what} failed")]
    Kernel {
        name: String,
        what: &'static str,
        #[source]
        source: io::Error,
    },
    #[error("gate {name}: {what}: the kernel's answer is invalid")]
    Nonsense { name: String, what: &'static str },
    #[error("'{0}' is not a valid gate name")]
    BadName(String),
    #[error("{path} is not a block device")]
    NotABlockDevice { path: PathBuf },
    #[error("cannot examine {path}")]
    Sysfs {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{disk} is in use on this node by {by}: stop that first")]
    InUse { disk: PathBuf, by: String },
    #[error("gate {name} already exists and is open: something is using it")]
    Open { name: String },
}

/// What a gate lets pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum State {
    /// Everything, to the disk of this number.
    Open(DeviceNumber),
    /// Nothing; requests wait: the kernel is changing the table, or somebody else suspended it.
    Held,
    /// Nothing; requests fail.
    Closed,
}

/// A gate on this machine. A handle: dropping it changes nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Gate {
    name: String,
    uuid: String,
    number: DeviceNumber,
}

impl Gate {
    /// Makes a gate of this name (of the resource, say) for the resource `owner`, open to `disk`.
    /// A gate that was left closed is put aside.
    ///
    /// # Errors
    /// The disk is in use, by something that is named; a gate of this name lets requests pass; the
    /// kernel refuses. There is no gate then.
    pub fn open(name: &str, owner: &str, disk: &Path) -> Result<Self, GateError> {
        let full = format!("{PREFIX}{name}");
        let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let long = full.len() + DEAD.len() + 10 > NAME_MAX;
        if name.is_empty() || !name.chars().all(plain) || long || name.contains(DEAD) {
            return Err(GateError::BadName(name.to_owned()));
        }
        let control = Control::open()?;
        let raw = number_of(disk)?;
        let sectors = devices::sectors(raw)?;
        if let Some(old) = Self::find(&control, &full)? {
            match old.state_by(&control)? {
                State::Closed => old.discard()?,
                State::Open(_) | State::Held => return Err(GateError::Open { name: full }),
            }
        }
        let uuid = format!("{UUID_PREFIX}{owner}-{}", unique());
        let number = control.create(&full, &uuid)?;
        let gate = Self { name: full, uuid, number };
        let opened = control
            .load(&gate.name, &Table::Linear(raw), sectors)
            .and_then(|()| control.resume(&gate.name, 0));
        if let Err(e) = opened {
            // What cannot be removed lets nothing pass: it has no table.
            let _ = control.remove(&gate.name, true);
            return Err(if busy(&e) {
                GateError::InUse { disk: disk.to_owned(), by: devices::users(raw) }
            } else {
                e
            });
        }
        devices::link(&gate.name, number);
        Ok(gate)
    }

    fn find(control: &Control, name: &str) -> Result<Option<Self>, GateError> {
        Ok(control.status(name)?.map(|h| Self { name: h.name, uuid: h.uuid, number: h.number }))
    }

    /// The name in `/dev/mapper`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The device's number.
    #[must_use]
    pub const fn number(&self) -> DeviceNumber {
        self.number
    }

    /// The kernel's own path of the device: always of this gate, whatever links say.
    #[must_use]
    pub fn node(&self) -> PathBuf {
        node_of(self.number)
    }

    /// The path for people: `/dev/mapper/wolfpack-NAME`. Made anew if it is missing.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        devices::link(&self.name, self.number);
        Path::new("/dev/mapper").join(&self.name)
    }

    /// The name of a partition in `/dev/mapper`.
    #[must_use]
    pub fn partition_name(&self, number: u8) -> String {
        format!("{}-part{number}", self.name)
    }

    /// Makes a device of a part of the gate: `sectors` of 512 bytes, from `first` on. [`remove_above`] removes it.
    ///
    /// # Errors
    /// The name is taken, the part is outside the disk, or the kernel refuses.
    pub fn add_partition(&self, number: u8, first: u64, sectors: u64) -> Result<(), GateError> {
        let control = Control::open()?;
        let name = self.partition_name(number);
        let device = control.create(&name, &format!("{PART_UUID_PREFIX}{number}-{}", self.uuid))?;
        let table = Table::Part(self.number, first);
        let made = control.load(&name, &table, sectors).and_then(|()| control.resume(&name, 0));
        match made {
            Ok(()) => devices::link(&name, device),
            // Without a table it lets nothing pass.
            Err(_) => drop(control.remove(&name, true)),
        }
        made
    }

    /// Whether it was made for the resource `owner`.
    #[must_use]
    pub fn is_of(&self, owner: &str) -> bool {
        self.uuid.strip_prefix(UUID_PREFIX).is_some_and(|rest| {
            rest.strip_prefix(owner).is_some_and(|unique| unique.starts_with('-'))
        })
    }

    /// What it lets pass now.
    ///
    /// # Errors
    /// It is gone, or another's by now, or the kernel does not say.
    pub fn state(&self) -> Result<State, GateError> {
        self.state_by(&Control::open()?)
    }

    fn state_by(&self, control: &Control) -> Result<State, GateError> {
        let what = "asking for the device's state";
        let header = self.current(control)?.ok_or_else(|| GateError::Kernel {
            name: self.name.clone(),
            what,
            source: io::ErrorKind::NotFound.into(),
        })?;
        if !header.has_table() {
            return Ok(State::Closed);
        }
        if header.suspended() {
            return Ok(State::Held);
        }
        match control.table(&self.name)? {
            Some(Table::Linear(raw)) => Ok(State::Open(raw)),
            Some(Table::Error) => Ok(State::Closed),
            Some(Table::Part(..)) | None => {
                Err(GateError::Nonsense { name: self.name.clone(), what })
            }
        }
    }

    /// Its header, if the device of its name is still itself.
    fn current(&self, control: &Control) -> Result<Option<message::Header>, GateError> {
        Ok(control.status(&self.name)?.filter(|h| h.uuid == self.uuid))
    }

    /// Fails every request, from the call on, and those that wait. Returns when none is under way to
    /// the disk any more: then nothing of this node reaches the disk through the gate, ever again.
    /// May take as long as the disk keeps requests.
    ///
    /// # Errors
    /// The kernel refuses; it is to be called again then.
    pub fn close(&self) -> Result<(), GateError> {
        let control = Control::open()?;
        let Some(header) = self.current(&control)? else { return Ok(()) };
        if !header.has_table() {
            return Ok(());
        }
        let sectors = devices::sectors(self.number)?;
        control.load(&self.name, &Table::Error, sectors)?;
        control.resume(&self.name, message::NOFLUSH | message::SKIP_LOCKFS)
    }

    /// Gives an open gate the size that its disk has now. Whether it is open. The caller must keep [`Gate::close`]
    /// from running meanwhile, or the gate could be opened again. May take as long as the disk keeps requests.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn grow(&self) -> Result<bool, GateError> {
        let control = Control::open()?;
        let State::Open(raw) = self.state_by(&control)? else { return Ok(false) };
        let sectors = devices::sectors(raw)?;
        if sectors > devices::sectors(self.number)? {
            control.load(&self.name, &Table::Linear(raw), sectors)?;
            control.resume(&self.name, message::SKIP_LOCKFS)?;
        }
        Ok(true)
    }

    /// Has requests wait; returns when none is under way to the disk. May take as long as the disk keeps
    /// requests. A gate that is not open stays as it is.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn hold(&self) -> Result<(), GateError> {
        let control = Control::open()?;
        match self.state_by(&control)? {
            State::Open(_) => control.suspend(&self.name),
            State::Held | State::Closed => Ok(()),
        }
    }

    /// Lets requests pass again that [`Gate::hold`] has waiting.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn go_on(&self) -> Result<(), GateError> {
        let control = Control::open()?;
        match self.state_by(&control)? {
            State::Held => control.resume(&self.name, 0),
            State::Open(_) | State::Closed => Ok(()),
        }
    }

    /// Removes a closed gate. If somebody has it open it is renamed, out of the way of the next one,
    /// and goes when he closes it.
    ///
    /// # Errors
    /// It is not closed, or the kernel refuses.
    pub fn discard(&self) -> Result<(), GateError> {
        let control = Control::open()?;
        if self.current(&control)?.is_none() {
            devices::unlink(&self.name, self.number);
            return Ok(());
        }
        if self.state_by(&control)? != State::Closed {
            return Err(GateError::Open { name: self.name.clone() });
        }
        devices::unlink(&self.name, self.number);
        remove_or_put_aside(&control, &self.name, self.number)
    }

    /// Whether it is a closed one that somebody still has open.
    #[must_use]
    pub fn is_dead(&self) -> bool {
        self.name.contains(DEAD)
    }

    /// How many have it open (a mount counts as one).
    ///
    /// # Errors
    /// The kernel does not say.
    pub fn users(&self) -> Result<u32, GateError> {
        let header = self.current(&Control::open()?)?;
        Ok(header.map_or(0, |h| u32::try_from(h.open_count).unwrap_or(0)))
    }
}

/// Whether there can be any gate on this machine: without device-mapper there is none. The control
/// device is not asked, since opening it loads the module.
#[must_use]
pub fn possible() -> bool {
    Path::new("/sys/class/misc/device-mapper").exists()
}

/// All gates of this machine, the dead ones too.
///
/// # Errors
/// The kernel does not say. Without device-mapper there is none, and no error.
pub fn all() -> Result<Vec<Gate>, GateError> {
    if !possible() {
        return Ok(Vec::new());
    }
    let control = Control::open()?;
    let mut gates = Vec::new();
    for name in control.list()?.iter().filter(|n| n.starts_with(PREFIX)) {
        // One that goes meanwhile is none.
        gates.extend(Gate::find(&control, name)?.filter(|g| g.uuid.starts_with(UUID_PREFIX)));
    }
    Ok(gates)
}

/// The name (without its prefix) of the gate that is the kernel's device `device` (`dm-3`); none if
/// it is no gate, or one that was put aside. Read from sysfs alone.
#[must_use]
pub fn named(device: &str) -> Option<String> {
    if !device.starts_with("dm-") || device.contains('/') {
        return None;
    }
    let dir = Path::new("/sys/block").join(device).join("dm");
    let read = |file: &str| std::fs::read_to_string(dir.join(file)).ok();
    let ours = read("uuid")?.starts_with(UUID_PREFIX);
    let name = read("name")?.trim().strip_prefix(PREFIX)?.to_owned();
    (ours && !name.contains(DEAD)).then_some(name)
}

/// Removes a device that stands on a gate (a logical volume) without asking whoever made it: after
/// the gate was closed its own tools could not read what they need. A partition that somebody has open
/// is put aside, as a gate is.
///
/// # Errors
/// Somebody has it open, or the kernel refuses.
pub fn remove_above(number: DeviceNumber) -> Result<(), GateError> {
    let Some(name) = mapper_name(number) else { return Ok(()) };
    let control = Control::open()?;
    if !control.status(&name)?.is_some_and(|h| h.uuid.starts_with(PART_UUID_PREFIX)) {
        return control.remove(&name, false);
    }
    devices::unlink(&name, number);
    remove_or_put_aside(&control, &name, number)
}

/// One that is open gets another name, and goes with its last user.
fn remove_or_put_aside(
    control: &Control,
    name: &str,
    number: DeviceNumber,
) -> Result<(), GateError> {
    match control.remove(name, false) {
        Err(e) if busy(&e) => {}
        other => return other,
    }
    if name.contains(DEAD) {
        return control.remove(name, true);
    }
    let dead = format!("{name}{DEAD}{}", number.minor);
    control.rename(name, &dead)?;
    control.remove(&dead, true)
}

/// Carries out an act on a gate that may block, in a thread of its own; `done` is called there with
/// the outcome. When not even a thread can be had, it is called with that.
pub fn act<T: Send + 'static>(
    what: impl FnOnce() -> Result<T, GateError> + Send + 'static,
    done: impl FnOnce(Result<T, GateError>) + Send + 'static,
) -> Result<(), GateError> {
    thread::Builder::new().name("gate".into()).spawn(move || done(what())).map(drop).map_err(
        |source| GateError::Kernel { name: String::new(), what: "starting a thread", source },
    )
}

fn busy(e: &GateError) -> bool {
    matches!(e, GateError::Kernel { source, .. } if source.raw_os_error() == Some(libc::EBUSY))
}

/// Different at every opening of a machine's boot.
fn unique() -> String {
    format!("{:x}", wolfpack_host::boottime().0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_owner_is_the_whole_of_an_owner() {
        let gate = |uuid: &str| Gate {
            name: "wolfpack-d".into(),
            uuid: uuid.into(),
            number: DeviceNumber { major: 253, minor: 0 },
        };
        assert!(gate("WOLFPACK-ab12-77f").is_of("ab12"));
        assert!(!gate("WOLFPACK-ab123-77f").is_of("ab12"));
        assert!(!gate("LVM-ab12-77f").is_of("ab12"));
    }

    #[test]
    fn names_that_would_leave_the_directory_are_refused() {
        let disk = Path::new("/dev/null");
        for bad in ["", "x.dead-1", "a/b", "../x", "a b", "ä", &"x".repeat(120)] {
            let err = Gate::open(bad, "o", disk).unwrap_err();
            assert!(matches!(&err, GateError::BadName(_)), "{bad}: {err}");
        }
    }

    #[test]
    fn two_openings_have_different_names() {
        assert_ne!(unique(), unique());
    }
}
