//! Physical Disk: a LUN to which this node has exclusive access.
//!
//! A kernel disk (`kernel`) is opened to applications through a gate, with a volume group and a
//! file system on it if the resource specifies them. A disk reached over userspace iSCSI
//! (`userspace`) is served as a network block device on a Unix socket. A mirror (`mirrored`) is
//! also a kernel disk.

mod kernel;
mod mirrored;
mod userspace;
mod volumes;

use std::cell::Cell;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::sys::eventfd::{EfdFlags, EventFd};
use wolfpack_diskarb::arbiter::{Claim, Holder};
use wolfpack_diskarb::data::{DataDisk, DataEvent, Host, IoError, TakeError, Valve};
use wolfpack_diskarb::device::{Naming, OpenError, Purpose};
use wolfpack_kinds::physical_disk::{self, DiskRef, Holders, Resolved};
use wolfpack_resource::kind::{Fault, ResourceType, Terminator};
use wolfpack_types::ResourceId;
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::disks::{DISK_IS_SILENT, DiskId, DiskSpec};
use wolfpack_types::monitor::{Obstacle, OnlineMode, ResourceSpec};
use wolfpack_types::register::Exclusion;

use self::kernel::Source;
use self::mirrored::Mirrored;
use super::{Context, lock};

/// A busy array takes less for an answer.
const SILENCE_REPORTED: Duration = Duration::from_secs(3);

/// Opens a disk.
///
/// # Errors
/// Its properties are wrong, or name a disk that the cluster does not have.
pub(super) fn open(
    spec: ResourceSpec,
    context: Arc<Context>,
) -> Result<Box<dyn ResourceType>, Fault> {
    let properties = physical_disk::read(&spec.properties).map_err(|e| Fault::of(&e))?;
    let source = match &properties.disk {
        DiskRef::Mirrored(name) => {
            Source::Mirror(Mirrored::new(name.clone(), properties.read_timeout))
        }
        DiskRef::Direct(spec) => Source::Shared(Meant::new(spec.clone(), None, None)),
        DiskRef::Named { name, found: Some(found) } => {
            let spec = found.spec.clone();
            let known = Some(found.clone());
            Source::Shared(Meant::new(spec, known, Some(name.clone())))
        }
        DiskRef::Named { name, found: None } => {
            return Err(Fault(format!(
                "the cluster has no disk '{name}': 'wolfpack disk list' shows its disks, 'wolfpack \
                 disk add' adds one"
            )));
        }
    };
    Ok(match source {
        Source::Shared(meant) if let DiskSpec::Iscsi(url) = meant.spec.clone() => {
            Box::new(userspace::PhysicalDisk::new(spec, url, meant, context))
        }
        source => Box::new(kernel::PhysicalDisk::new(spec, properties, source, context)),
    })
}

/// The hand that ends what is left of a disk, of whatever kind it was.
pub(super) fn terminator_of(resource: ResourceId) -> Arc<dyn Terminator> {
    Arc::new(kernel::End::new(resource, Holders::Kill, None))
}

/// The disk that a resource means.
struct Meant {
    spec: DiskSpec,
    /// What the database knows of it, if it was added to the cluster.
    known: Option<Resolved>,
    /// Its name there.
    name: Option<String>,
    /// At the last attempt to take it, it was not there or did not answer.
    absent: Cell<bool>,
}

impl Meant {
    const fn new(spec: DiskSpec, known: Option<Resolved>, name: Option<String>) -> Self {
        Self { spec, known, name, absent: Cell::new(false) }
    }

    fn obstacle(&self) -> Option<Obstacle> {
        self.absent.get().then_some(Obstacle::Here)
    }

    /// How others are kept out: as was proven when the disk was added. A disk that the cluster does
    /// not know is reserved, which those that cannot be refuse.
    fn exclusion(&self) -> Exclusion {
        self.known.as_ref().map_or(Exclusion::Reserve, |known| known.exclusion)
    }

    /// What it must say of itself.
    fn id(&self) -> Option<&DiskId> {
        self.known.as_ref().map(|known| &known.id)
    }

    /// Why it could not be taken, with what to do where another disk is at its place.
    fn fault(&self, e: &TakeError) -> Fault {
        let fault = Fault::of(e);
        match (e, &self.name) {
            (TakeError::Open(OpenError::Another { .. }), Some(name)) => Fault(format!(
                "{fault}. Make the storage present the former disk there again, or, if it was \
                 replaced on purpose, run 'wolfpack disk prove {name} --replaced'"
            )),
            _ => fault,
        }
    }
}

/// Tells the applications of its group where a disk is.
fn publish(context: &Context, spec: &ResourceSpec, place: PathBuf) {
    lock(&context.disks).entry(spec.group.clone()).or_default().insert(spec.name.clone(), place);
}

fn unpublish(context: &Context, spec: &ResourceSpec) {
    if let Some(names) = lock(&context.disks).get_mut(&spec.group) {
        names.remove(&spec.name);
    }
}

/// The variable that tells an application where a disk of its group is.
pub(super) fn variable(name: &str) -> String {
    let word: String = name
        .chars()
        .map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' })
        .collect();
    format!("WOLFPACK_DISK_{word}")
}

/// What the disk's own thread says.
struct Lost {
    why: Mutex<Option<String>>,
    /// Readable from the loss on.
    event: EventFd,
}

impl Lost {
    fn new() -> Result<Arc<Self>, Fault> {
        let flags = EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK;
        let event = EventFd::from_value_and_flags(0, flags).map_err(|e| Fault::of(&e))?;
        Ok(Arc::new(Self { why: Mutex::new(None), event }))
    }

    fn set(&self, why: String) {
        *lock(&self.why) = Some(why);
        // A counter: writing one to it cannot fail but for being full, which is readable too.
        let _ = self.event.write(1);
    }

    fn check(&self) -> Result<(), Fault> {
        match &*lock(&self.why) {
            Some(why) => Err(Fault(format!("the disk is lost: {why}"))),
            None => Ok(()),
        }
    }
}

/// Asks the disk itself. A command that was refused because the disk is another's by now is a loss,
/// also when the disk's thread has not said so yet. How long a disk may be silent is for
/// that thread to decide.
fn ask(disk: &DataDisk) -> Result<(), Fault> {
    match disk.check() {
        Ok(()) | Err(IoError::Silent) => Ok(()),
        Err(e) if disk.still_held() => Err(Fault::of(&e)),
        Err(e) => Err(Fault::of(&e).while_doing("the disk is lost")),
    }
}

/// Reports a disk that has been silent for a while. Other nodes then try it, and end the wait if they
/// get answers.
fn silence_concern(context: &Context, silence: Duration) -> Vec<Concern> {
    let is_silent = silence >= SILENCE_REPORTED && !context.recovering();
    ConcernKind::CutOff.of(is_silent.then(|| DISK_IS_SILENT.into()))
}

/// Takes a disk for this node, by its exclusion, and defends it from then on. `disk`: where it is.
fn take(
    context: &Arc<Context>,
    disk: &str,
    meant: &Meant,
    mode: OnlineMode,
    valve: Valve,
    on_loss: impl Fn(String) + Send + 'static,
) -> Result<DataDisk, Fault> {
    let setup = &context.setup;
    let naming = Naming { cluster: setup.cluster, node: setup.config.me, purpose: Purpose::Data };
    // Where nothing proves that the holder was a former owner, it may be a stranger (P7): a holder
    // that lives and defends the disk keeps it.
    let holder = match mode {
        OnlineMode::Start { probe: true } => Holder::Unknown,
        OnlineMode::Start { probe: false } | OnlineMode::Restore => Holder::Former,
    };
    let claim = Claim {
        cluster: setup.cluster,
        instance: setup.instance,
        exclusion: meant.exclusion(),
        holder,
        times: setup.config.times,
    };
    let may = Arc::clone(context);
    let authority = Arc::new(move || may.authority());
    let thawed = Arc::clone(context);
    let host = Host { authority, recovering: Box::new(move || thawed.recovering()), valve };
    let on_event = move |DataEvent::Lost { why }| on_loss(why);
    let taken = DataDisk::claim_known(disk, meant.id(), &naming, claim, host, on_event);
    meant.absent.set(taken.as_ref().is_err_and(is_absence));
    taken.map_err(|e| meant.fault(&e))
}

/// A disk that another initiator defends is not absent: every attempt would challenge its holder.
const fn is_absence(e: &TakeError) -> bool {
    use OpenError::{Command, Login, NoUnit, Unreachable};
    matches!(e, TakeError::Open(Unreachable { .. } | Login { .. } | NoUnit { .. } | Command { .. }))
}

#[cfg(test)]
mod tests {
    #[test]
    fn variables_are_made_of_any_name() {
        assert_eq!(super::variable("web-disk.1"), "WOLFPACK_DISK_WEB_DISK_1");
    }
}
