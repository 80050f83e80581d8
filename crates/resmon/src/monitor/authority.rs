//! An entry point's authority to run something: the node's lease is valid, and the call has not
//! been cancelled.

use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use wolfpack_host::{boottime, lock};
use wolfpack_resource::kind::{Authority, Fault};

use crate::kinds::Context;

/// Waits look at the lease this often: it may be published shorter than it was.
const LOOK: Duration = Duration::from_millis(20);

/// Says to a call under way that it is to end.
#[derive(Debug, Default)]
pub(super) struct Cancel {
    set: Mutex<bool>,
    changed: Condvar,
    /// Held by whoever ends the resource beside the call.
    ending: Mutex<()>,
}

impl Cancel {
    pub(super) fn begin(&self) {
        self.set(true);
    }

    /// Ends the resource beside the call that was told to end, unless that is over.
    pub(super) fn meanwhile<T>(&self, end: impl FnOnce() -> T) -> Option<T> {
        let _ending = lock(&self.ending);
        self.is_set().then(end)
    }

    /// The resource has ended, and may be started again: nobody ends it from before any more.
    pub(super) fn over(&self) {
        let _ending = lock(&self.ending);
        self.set(false);
    }

    fn set(&self, value: bool) {
        *lock(&self.set) = value;
        self.changed.notify_all();
    }

    fn is_set(&self) -> bool {
        *lock(&self.set)
    }

    fn wait(&self, span: Duration) {
        let set = lock(&self.set);
        // Whether it was notified or not is looked at by the caller.
        drop(self.changed.wait_timeout_while(set, span, |set| !*set));
    }
}

/// What an entry point of one resource is given.
#[derive(Debug)]
pub(super) struct CallAuthority {
    pub(super) context: Arc<Context>,
    pub(super) cancel: Arc<Cancel>,
}

impl Authority for CallAuthority {
    fn remaining(&self) -> Result<Duration, Fault> {
        if self.cancel.is_set() {
            return Err("the call was terminated".into());
        }
        self.context.lease.remaining(boottime()).ok_or_else(|| {
            let why = if self.context.lease.ended() {
                "all resources of this service instance were stopped: nothing more is started"
            } else {
                "the node has no lease, so it cannot run anything"
            };
            Fault(why.into())
        })
    }

    fn wait(&self, span: Duration) -> Result<(), Fault> {
        let until = boottime() + span;
        loop {
            self.remaining()?;
            let left = until.since(boottime());
            if left.is_zero() {
                return Ok(());
            }
            self.cancel.wait(left.min(LOOK));
        }
    }

    fn cancelled(&self) -> bool {
        self.cancel.is_set()
    }
}
