//! Temporarily holds back a disk's I/O. Both its reservation and a regroup can request this; I/O
//! resumes when neither does. The guard suspends gates for a hold, and leaves it to the monitor to
//! resume them, because only the monitor knows these two reasons and the reservation (H3).

use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use std::{fmt, thread};

use wolfpack_diskarb::gate::State;
use wolfpack_host::lock;
use wolfpack_resource::kind::Fault;
use wolfpack_types::ResourceId;

/// How often a gate is looked at after a hold.
const LOOK: Duration = Duration::from_millis(50);

/// Who wants the requests held.
#[derive(Clone, Copy, Debug)]
pub enum Reason {
    Reservation,
    Regroup,
}

/// The gates of one resource.
#[derive(Debug)]
pub struct Pause {
    resource: ResourceId,
    /// By [`Reason`]. Locked while the kernel acts, so that acts have the order of their decisions.
    wanted: Mutex<[bool; 2]>,
}

impl Pause {
    pub fn new(resource: ResourceId) -> Arc<Self> {
        Arc::new(Self { resource, wanted: Mutex::default() })
    }

    /// To hold may take as long as the disk keeps requests.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn set(&self, reason: Reason, held: bool) -> Result<(), Fault> {
        let mut wanted = lock(&self.wanted);
        wanted[reason as usize] = held;
        self.enforce(*wanted)
    }

    /// Resumes the gates unless a reason holds them.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn apply(&self) -> Result<(), Fault> {
        self.enforce(*lock(&self.wanted))
    }

    fn enforce(&self, wanted: [bool; 2]) -> Result<(), Fault> {
        for gate in super::gates_of(self.resource)?.iter().filter(|gate| !gate.is_dead()) {
            let done = if wanted.contains(&true) { gate.hold() } else { gate.go_on() };
            done.map_err(|e| Fault::of(&e))?;
        }
        Ok(())
    }
}

/// A disk follows regroups as long as this lives.
pub type Following = Arc<Sender<bool>>;

/// Resumes a disk's gate after each hold, as long as this lives.
pub struct Resumer {
    pause: Arc<Pause>,
    /// Whether the disk has confirmed the reservation, and the lease holds.
    confirm: Box<dyn Fn() -> bool + Send + Sync>,
}

impl fmt::Debug for Resumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resumer").finish_non_exhaustive()
    }
}

impl Resumer {
    /// Resumes the gate if it is suspended and the disk is confirmed.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn resume(&self) -> Result<(), Fault> {
        let gates = super::gates_of(self.pause.resource)?;
        let suspended = gates.iter().any(|gate| matches!(gate.state(), Ok(State::Held)));
        if suspended && (self.confirm)() { self.pause.apply() } else { Ok(()) }
    }
}

/// All disks of a monitor that follow regroups and holds.
#[derive(Debug, Default)]
pub struct Pauses {
    following: Mutex<Vec<Weak<Sender<bool>>>>,
    resumers: Mutex<Vec<Weak<Resumer>>>,
}

impl Pauses {
    /// Each has a thread: a disk that hangs must not keep another one held.
    ///
    /// # Errors
    /// There can be no thread.
    pub fn follow(&self, pause: Arc<Pause>) -> Result<Following, Fault> {
        let (tell, told) = channel();
        let work = move || {
            let mut held = false;
            loop {
                let next = told.recv().ok();
                let begun = next.unwrap_or(false);
                if std::mem::replace(&mut held, begun) != begun
                    && let Err(e) = pause.set(Reason::Regroup, begun)
                {
                    tracing::warn!(resource = %pause.resource, "its gate does not follow the regroup: {e}");
                }
                if next.is_none() {
                    return;
                }
            }
        };
        let started = thread::Builder::new().name("disk-pause".into()).spawn(work);
        started.map_err(|e| Fault::of(&e).while_doing("starting a thread"))?;
        let following = Arc::new(tell);
        lock(&self.following).push(Arc::downgrade(&following));
        Ok(following)
    }

    pub fn resume_after_holds(
        &self,
        pause: Arc<Pause>,
        confirm: Box<dyn Fn() -> bool + Send + Sync>,
    ) -> Arc<Resumer> {
        let resumer = Arc::new(Resumer { pause, confirm });
        let mut all = lock(&self.resumers);
        all.retain(|disk| disk.strong_count() > 0);
        all.push(Arc::downgrade(&resumer));
        resumer
    }

    /// Resumes all gates after a hold, each on a thread of its own, which keeps looking while
    /// `recovering` holds. Never waits.
    pub fn thawed(&self, recovering: impl Fn() -> bool + Clone + Send + 'static) {
        let disks = lock(&self.resumers).clone();
        for disk in disks {
            let recovering = recovering.clone();
            let work = move || {
                while let Some(Ok(())) = disk.upgrade().filter(|_| recovering()).map(|d| d.resume())
                {
                    thread::sleep(LOOK);
                }
            };
            if let Err(e) = thread::Builder::new().name("disk-resume".into()).spawn(work) {
                tracing::warn!("a gate stays suspended until the next check of its disk: {e}");
            }
        }
    }

    /// Never waits.
    pub fn regroup(&self, begun: bool) {
        let mut all = lock(&self.following);
        all.retain(|disk| disk.upgrade().is_some_and(|disk| disk.send(begun).is_ok()));
    }
}
