//! Temporarily holds back a disk's I/O. Both its reservation and a regroup can request this; I/O
//! resumes when neither does.

use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, Weak};
use std::thread;

use wolfpack_os::lock;
use wolfpack_resource::kind::Fault;
use wolfpack_types::ResourceId;

/// Who wants the requests held.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reason {
    Reservation,
    Regroup,
}

/// The gates of one resource.
#[derive(Debug)]
pub(crate) struct Pause {
    resource: ResourceId,
    /// By [`Reason`]. Locked while the kernel acts, so that acts have the order of their decisions.
    wanted: Mutex<[bool; 2]>,
}

impl Pause {
    pub(crate) fn new(resource: ResourceId) -> Arc<Self> {
        Arc::new(Self { resource, wanted: Mutex::default() })
    }

    /// To hold may take as long as the disk keeps requests.
    ///
    /// # Errors
    /// The kernel refuses.
    pub(crate) fn set(&self, reason: Reason, held: bool) -> Result<(), Fault> {
        let mut wanted = lock(&self.wanted);
        wanted[reason as usize] = held;
        for gate in super::gates_of(self.resource)?.iter().filter(|gate| !gate.is_dead()) {
            let done = if wanted.contains(&true) { gate.hold() } else { gate.go_on() };
            done.map_err(|e| Fault::of(&e))?;
        }
        Ok(())
    }
}

/// A disk follows regroups as long as this lives.
pub(crate) type Following = Arc<Sender<bool>>;

/// All disks of a monitor that follow regroups.
#[derive(Debug, Default)]
pub(crate) struct Pauses(Mutex<Vec<Weak<Sender<bool>>>>);

impl Pauses {
    /// Each has a thread: a disk that hangs must not keep another one held.
    ///
    /// # Errors
    /// There can be no thread.
    pub(crate) fn follow(&self, pause: Arc<Pause>) -> Result<Following, Fault> {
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
        lock(&self.0).push(Arc::downgrade(&following));
        Ok(following)
    }

    /// Never waits.
    pub(crate) fn regroup(&self, begun: bool) {
        let mut all = lock(&self.0);
        all.retain(|disk| disk.upgrade().is_some_and(|disk| disk.send(begun).is_ok()));
    }
}
