//! A kernel block device: reserved for this node and opened through a gate, with a volume group and
//! a file system on it if the resource specifies them.
//!
//! ```text
//!   online:   find by identity -> reserve -> open gate -> partitions -> volume group -> fsck ->
//!             mount -> watch
//!   offline:  unmount (processes in the way are stopped according to the policy) ->
//!             volume group -> close gate -> release
//!   at once:  close gate; anything that could not be unmounted stays on a gate that leads nowhere
//! ```
//!
//! The gate and the mount live in the kernel and outlive the monitor. A new monitor takes the disk
//! again (the reservation belongs to the machine, not the process) and continues to use them. If no
//! monitor is left, the guard removes them.
//!
//! A cluster disk is read-only on this node except while it has a gate
//! ([`wolfpack_diskarb::readonly`]).

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use wolfpack_diskarb::arbiter::{Flow, TIMEOUT};
use wolfpack_diskarb::data::{DataDisk, Valve};
use wolfpack_diskarb::gate::{self, Gate, State};
use wolfpack_diskarb::locate::{LocateError, locate};
use wolfpack_diskarb::readonly;
use wolfpack_host::DeviceNumber;
use wolfpack_kinds::physical_disk::{DiskProperties, Holders};
use wolfpack_mirror::hold::Hold;
use wolfpack_resource::kind::{Authority, Fault, ResourceType, Terminator};
use wolfpack_supervision::ledger::Held;
use wolfpack_supervision::storage;
use wolfpack_supervision::storage::pause::{Following, Pause, Reason, Resumer};
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::disks::DiskId;
use wolfpack_types::monitor::{Obstacle, OnlineMode, ResourceSpec};
use wolfpack_types::register::Exclusion;
use wolfpack_types::{Instant, ResourceId};

use super::mirrored::Mirrored;
use super::volumes::{self, Volumes, Watched};
use super::{
    Context, Lost, Meant, SILENCE_REPORTED, ask, lock, publish, silence_concern, take, unpublish,
};

/// Where the device below the gate comes from.
pub(super) enum Source {
    Shared(Meant),
    Mirror(Mirrored),
}

/// A device that is this node's.
struct Taken {
    device: PathBuf,
    /// Of a shared disk that says who it is.
    id: Option<DiskId>,
    /// Of a mirror, until the gate stands on it.
    _hold: Option<Hold>,
}

/// One disk.
pub(super) struct PhysicalDisk {
    spec: ResourceSpec,
    properties: DiskProperties,
    source: Source,
    context: Arc<Context>,
    end: Arc<End>,
    lost: Option<Arc<Lost>>,
    /// Anew with each reservation.
    pause: Arc<Pause>,
    /// What is watched while it is online.
    online: Option<Online>,
}

struct Online {
    gate: Gate,
    volumes: Vec<Watched>,
    _following: Option<Following>,
    /// Of a shared disk: opens its gate after a hold.
    resumer: Option<Arc<Resumer>>,
}

/// Closes the gate whoever uses it, then releases the disk.
pub(super) struct End {
    resource: ResourceId,
    policy: Holders,
    /// The disk, if it is the cluster's: it is read-only here afterwards.
    shut: Option<DiskId>,
    /// None: it has no reservation, or is not held.
    disk: Mutex<Option<Arc<DataDisk>>>,
}

impl End {
    pub(super) fn new(resource: ResourceId, policy: Holders, shut: Option<DiskId>) -> Self {
        Self { resource, policy, shut, disk: Mutex::default() }
    }

    fn release(&self) {
        // Before others may write: nothing of this node does from now on.
        if let Some(Err(e)) = self.shut.as_ref().map(readonly::shut) {
            tracing::warn!(resource = %self.resource,
                "cannot make its disk read-only on this node: {e}");
        }
        let disk = lock(&self.disk).take();
        // A check under way has a copy; the disk is released with the last one.
        if let Some(disk) = disk.and_then(Arc::into_inner) {
            disk.release();
        }
    }
}

impl Terminator for End {
    fn terminate(&self) -> Result<(), Fault> {
        for gate in storage::gates_of(self.resource)? {
            // One that was put aside is closed and has no name that anybody looks for.
            if !gate.is_dead() {
                storage::take_away(&gate, self.policy)?;
            }
        }
        // Not before: until the gate is closed this node may write, and others must not.
        self.release();
        Ok(())
    }
}

impl PhysicalDisk {
    pub(super) fn new(
        spec: ResourceSpec,
        properties: DiskProperties,
        source: Source,
        context: Arc<Context>,
    ) -> Self {
        publish(&context, &spec, volumes::place(&spec.name, &properties));
        let shut = match &source {
            Source::Shared(meant) => meant.id().cloned(),
            Source::Mirror(_) => None,
        };
        let end = Arc::new(End::new(spec.id, properties.holders, shut));
        let pause = Pause::new(spec.id);
        Self { spec, properties, source, context, end, lost: None, pause, online: None }
    }

    /// Makes the device this node's, whatever it is called today.
    fn take(&mut self, mode: OnlineMode, authority: &dyn Authority) -> Result<Taken, Fault> {
        let note = |device: &Path| {
            self.context.record(&self.spec, Held::Disk { disk: device.display().to_string() })
        };
        match &mut self.source {
            Source::Mirror(mirrored) => {
                let (device, hold) = mirrored.take(authority)?;
                note(&device)?;
                Ok(Taken { device, id: None, _hold: Some(hold) })
            }
            Source::Shared(meant) => {
                let found = locate(&meant.spec, meant.id());
                let absent =
                    matches!(found, Err(LocateError::NotFound { .. } | LocateError::Device(_)));
                meant.absent.set(absent);
                let found = found.map_err(|e| Fault::of(&e))?;
                note(&found.device)?;
                authority.remaining()?;
                let lost = Lost::new()?;
                self.lost = Some(Arc::clone(&lost));
                if meant.exclusion() != Exclusion::None {
                    let of = (self.spec.id, Arc::clone(&self.pause));
                    let disk = reserve(&self.context, of, meant, &found.device, mode, lost)?;
                    *lock(&self.end.disk) = Some(Arc::new(disk));
                }
                Ok(Taken { device: found.device, id: found.id, _hold: None })
            }
        }
    }

    /// Opens the gate. The devices are made writable before it is there, and once more after it: whoever
    /// shuts the disk at the same time does so between the two, or sees the gate.
    fn open(&self, found: &Taken) -> Result<Gate, Fault> {
        let writable = || found.id.as_ref().map_or(Ok(()), readonly::open_up);
        let failed =
            |e: io::Error| Fault::of(&e).while_doing("making the disk writable on this node");
        writable().map_err(failed)?;
        let owner = storage::owner(self.spec.id);
        let gate = Gate::open(&self.spec.name, &owner, &found.device).map_err(|e| Fault::of(&e))?;
        writable().map_err(failed)?;
        Ok(gate)
    }

    fn still_held(&self) -> Result<(), Fault> {
        if let Some(lost) = &self.lost {
            lost.check()?;
        }
        if let Source::Mirror(mirrored) = &self.source {
            if self.context.recovering() {
                mirrored.excuse();
            }
            // Applications that wait for a frozen mirror cannot be ended before its gate is closed.
            mirrored.check(|| close_all(self.spec.id))?;
        }
        match &*lock(&self.end.disk) {
            Some(disk) if !disk.still_held() => Err("the reservation of the disk is lost".into()),
            _ => Ok(()),
        }
    }

    /// The gate that a former monitor of this instance has left open.
    fn adopt(&self, raw: DeviceNumber) -> Result<Gate, Fault> {
        let gates = storage::gates_of(self.spec.id)?;
        let mut open = gates.into_iter().filter(|g| !g.is_dead());
        let (Some(gate), None) = (open.next(), open.next()) else {
            return Err("the gate of the former monitor no longer exists".into());
        };
        match gate.state().map_err(|e| Fault::of(&e))? {
            State::Open(to) if to == raw => {}
            other => {
                return Err(Fault(format!(
                    "the gate of the former monitor is not open: {other:?}"
                )));
            }
        }
        Ok(gate)
    }

    fn resumer(&self) -> Arc<Resumer> {
        let context = Arc::clone(&self.context);
        let end = Arc::clone(&self.end);
        let confirm = move || {
            let disk = lock(&end.disk).as_ref().map(Arc::clone);
            disk.is_none_or(|disk| disk.confirm()) && context.authority()
        };
        self.context.pauses.resume_after_holds(Arc::clone(&self.pause), Box::new(confirm))
    }

    fn volumes<'a>(&'a self, gate: &'a Gate) -> Volumes<'a> {
        Volumes { gate, properties: &self.properties, cluster: self.context.setup.cluster }
    }
}

/// Reserves a shared disk; the gate closes when it is lost.
fn reserve(
    context: &Arc<Context>,
    (resource, pause): (ResourceId, Arc<Pause>),
    meant: &Meant,
    device: &Path,
    mode: OnlineMode,
    lost: Arc<Lost>,
) -> Result<DataDisk, Fault> {
    let on_loss = move |why| {
        // At once: whoever has the disk now may write, and this node must not.
        close_all(resource);
        lost.set(why);
    };
    let valve: Valve = Box::new(move |flow| {
        pause.set(Reason::Reservation, flow == Flow::Hold).map_err(|e| e.to_string())
    });
    take(context, &device.to_string_lossy(), meant, mode, valve, on_loss)
}

/// Closes the gates of a resource without waiting for it.
fn close_all(resource: ResourceId) {
    let gates = match storage::gates_of(resource) {
        Ok(gates) => gates,
        Err(e) => return tracing::error!(%resource, "its gate cannot be closed: {e}"),
    };
    for gate in gates {
        let name = gate.name().to_owned();
        let close = move || storage::close_freeing(&gate);
        let done = move |outcome: Result<(), gate::GateError>| match outcome {
            Ok(()) => tracing::info!(gate = name, "closed: the disk is lost"),
            Err(e) => tracing::error!(gate = name, "cannot be closed: {e}"),
        };
        if let Err(e) = gate::act(close, done) {
            tracing::error!(%resource, "its gate cannot be closed: {e}");
        }
    }
}

impl Drop for PhysicalDisk {
    fn drop(&mut self) {
        unpublish(&self.context, &self.spec);
    }
}

impl ResourceType for PhysicalDisk {
    fn online(&mut self, mode: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        authority.remaining()?;
        self.online = None;
        if mode != OnlineMode::Restore {
            self.end.terminate()?;
        }
        self.pause = Pause::new(self.spec.id);
        let found = self.take(mode, authority)?;
        authority.remaining()?;
        let gate = if mode == OnlineMode::Restore {
            let raw = gate::number_of(&found.device).map_err(|e| Fault::of(&e))?;
            // A hold of the former instance has left it suspended (H6).
            self.pause.apply()?;
            self.adopt(raw)?
        } else {
            let gate = self.open(&found)?;
            // It may have been lost, and the lease may have ended, just before the gate was there.
            self.still_held()?;
            self.volumes(&gate).build(&|| authority.remaining().map(drop))?;
            gate
        };
        let volumes = self.volumes(&gate).watch()?;
        // A mirror that has lost its peer holds its requests by itself (M2), and could not be held then.
        let holds = self.properties.hold_during_regroup && matches!(self.source, Source::Shared(_));
        let following = holds.then(|| self.context.pauses.follow(Arc::clone(&self.pause)));
        let resumer = matches!(self.source, Source::Shared(_)).then(|| self.resumer());
        self.online = Some(Online { gate, volumes, _following: following.transpose()?, resumer });
        self.still_held()?;
        authority.remaining().map(drop)
    }

    fn offline(&mut self, authority: &dyn Authority) -> Result<(), Fault> {
        let Some(Online { gate, .. }) = self.online.take() else { return self.end.terminate() };
        let go_on = || if authority.cancelled() { Err(Fault("terminated".into())) } else { Ok(()) };
        let policy = self.properties.holders;
        let timeout = self.properties.holders_timeout;
        storage::unmount(&gate, policy, timeout, &go_on)?;
        if let Some(group) = self.volumes(&gate).group() {
            group.deactivate(&go_on)?;
        }
        storage::close(&gate)?;
        storage::detach(&gate);
        storage::discard(&gate)?;
        self.end.release();
        Ok(())
    }

    fn unfit(&self) -> bool {
        matches!(&self.source, Source::Mirror(mirrored) if mirrored.refused)
    }

    fn obstacle(&self) -> Option<Obstacle> {
        match &self.source {
            Source::Shared(meant) => meant.obstacle(),
            Source::Mirror(_) => None,
        }
    }

    fn concerns(&self) -> Vec<Concern> {
        let mut volumes = self.online.iter().flat_map(|o| &o.volumes);
        let of_reads = volumes.clone().map(|volume| volume.health.silence()).max();
        let of_defence = lock(&self.end.disk).as_ref().map(|disk| disk.silence());
        let silent = silence_concern(&self.context, of_reads.max(of_defence).unwrap_or_default());
        match self.source {
            Source::Shared(_) if !silent.is_empty() => silent,
            _ => ConcernKind::Space.of(volumes.find_map(Watched::shortage)),
        }
    }

    fn looks_alive(&mut self) -> Result<(), Fault> {
        self.still_held()?;
        let Some(online) = &mut self.online else { return Err("the disk is not online".into()) };
        online.volumes.iter_mut().try_for_each(|volume| volume.health.follow_up(TIMEOUT))?;
        match online.gate.state().map_err(|e| Fault::of(&e))? {
            State::Open(_) => {}
            State::Held => {
                // The guard's suspension waits for the disk, and so may end long after the thaw.
                let was_held = self.context.lease.last_hold().end > Instant::ZERO;
                online.resumer.iter().filter(|_| was_held).for_each(|r| drop(r.resume()));
                return Ok(());
            }
            State::Closed => return Err("the gate was closed".into()),
        }
        online.volumes.iter().try_for_each(Watched::is_mounted)
    }

    fn is_alive(&mut self) -> Result<(), Fault> {
        self.looks_alive()?;
        if self.context.recovering() {
            return Ok(());
        }
        // Not under the lock: a check may take seconds, and terminate must not wait for it.
        let disk = lock(&self.end.disk).as_ref().map(Arc::clone);
        if let Some(disk) = disk {
            ask(&disk)?;
        }
        // With a read under way this monitor could not be killed, and the next instance, which alone
        // can thaw the mirror, would wait for that (H6). The time frozen has a limit of its own.
        if matches!(&self.source, Source::Mirror(mirrored) if mirrored.is_frozen()) {
            return Ok(());
        }
        let Some(online) = &mut self.online else { return Err("the disk is not online".into()) };
        // A mirror's volume has no controllers that change over.
        let (wait, limit) = match self.source {
            Source::Shared(_) => (SILENCE_REPORTED, TIMEOUT),
            Source::Mirror(_) => (self.properties.read_timeout, self.properties.read_timeout),
        };
        online.volumes.iter_mut().try_for_each(|volume| volume.health.check(wait, limit))
    }

    fn terminator(&self) -> Arc<dyn Terminator> {
        Arc::clone(&self.end) as Arc<dyn Terminator>
    }

    fn watch(&self) -> Option<BorrowedFd<'_>> {
        self.lost.as_ref().map(|l| l.event.as_fd())
    }
}
