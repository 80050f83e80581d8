//! The interface of a resource type: the entry points that a resource monitor calls.
//!
//! The entry points of one resource are never called concurrently, except for
//! [`Terminator::terminate`], which may overtake any other. The monitor records every call in the
//! section before making it, so a type that crashes or hangs can be identified.

use std::fmt;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;

use wolfpack_types::Instant;
use wolfpack_types::condition::Concern;
use wolfpack_types::monitor::{Obstacle, OnlineMode, ResourceSpec};

/// Why an entry point failed: one plain sentence that says what and where, and what to do.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Fault(pub String);

impl Fault {
    /// From anything that can say what is wrong, with its causes.
    #[must_use]
    pub fn of(error: &dyn std::error::Error) -> Self {
        let mut text = error.to_string();
        let mut cause = error.source();
        while let Some(c) = cause {
            text.push_str(": ");
            text.push_str(&c.to_string());
            cause = c.source();
        }
        Self(text)
    }

    /// The same, with what was being done before it.
    #[must_use]
    pub fn while_doing(self, what: impl fmt::Display) -> Self {
        Self(format!("{what}: {}", self.0))
    }
}

impl From<String> for Fault {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl From<&str> for Fault {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

/// The right to run something now. Asked before each step of `online` and after each act.
pub trait Authority: Send + Sync {
    /// How long the right lasts from now on.
    ///
    /// # Errors
    /// No lease, everything was ended, or the call is being terminated.
    fn remaining(&self) -> Result<Duration, Fault>;

    /// Waits for `span`, less if the call is terminated or the lease runs out meanwhile.
    ///
    /// # Errors
    /// As [`Authority::remaining`], at the end of the wait.
    fn wait(&self, span: Duration) -> Result<(), Fault>;

    /// Whether the call is being terminated. What ends a resource needs no lease, only this: to
    /// stop being patient.
    fn cancelled(&self) -> bool;
}

/// How far an entry point has come that does not wait for its end itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    Done,
    /// Still under way: asked again when [`ResourceType::watch`] is readable, and after this time.
    Pending {
        again: Duration,
    },
}

/// One resource of a type, opened.
pub trait ResourceType: Send {
    /// Brings it online, or attaches to what still runs ([`OnlineMode::Restore`]). After a failure
    /// the monitor calls [`Terminator::terminate`], so nothing need be undone here.
    ///
    /// # Errors
    /// Why it could not.
    fn online(&mut self, mode: OnlineMode, authority: &dyn Authority) -> Result<(), Fault>;

    /// Ends it in order; ends it hard when it does not end in order.
    ///
    /// # Errors
    /// Something of it still runs.
    fn offline(&mut self, authority: &dyn Authority) -> Result<(), Fault>;

    /// Asked after `online` has failed: whether trying again on this node is in vain (something is not
    /// installed, the configuration is refused).
    fn unfit(&self) -> bool {
        false
    }

    /// Asked while it is online: whether anything that only this machine knows keeps a hold from
    /// silencing it. The core has judged the type and the properties before.
    fn can_be_held(&self) -> bool {
        true
    }

    /// Asked after `online` has failed: whether only its surroundings kept it from starting. It is then
    /// started again every second, so such an attempt must disturb nobody.
    fn obstacle(&self) -> Option<Obstacle> {
        None
    }

    /// Asked when it has come online: who else could change the program that it runs, in words.
    fn doubt(&self) -> Option<String> {
        None
    }

    /// Asked after `online` or `offline` has returned well: whether that is still under way. A type
    /// whose calls take long need not hold a thread meanwhile. The pending timeout ends it.
    ///
    /// # Errors
    /// What was under way has failed.
    fn proceed(&mut self, authority: &dyn Authority) -> Result<Progress, Fault> {
        let _ = authority;
        Ok(Progress::Done)
    }

    /// It has other properties now. What can be taken over while it is online is; words for people, if
    /// there is something to say.
    ///
    /// # Errors
    /// It could not be taken over, and the resource is not what it was: it has failed.
    fn change(&mut self, resource: &ResourceSpec) -> Result<Option<String>, Fault> {
        let _ = resource;
        Ok(None)
    }

    /// Asked after [`ResourceType::change`]: whether it runs with these properties now.
    fn has_adopted(&self, _resource: &ResourceSpec) -> bool {
        false
    }

    /// Asked after each check: what is wrong with it, although it has not failed. A text must stay
    /// the same while the trouble does, because each new one is sent to all nodes.
    fn concerns(&self) -> Vec<Concern> {
        Vec::new()
    }

    /// Asked after each check: what has happened since the last one, for the event log.
    fn news(&mut self) -> Vec<String> {
        Vec::new()
    }

    /// Asked after each check: whether a person or a tool is stopping or restarting it, past the cluster. It is
    /// then checked again soon, and a check that fails counts as no failure.
    fn is_interrupted(&self) -> bool {
        false
    }

    /// The end of what its program has written. Only administrators get to read it.
    fn last_output(&self) -> Option<String> {
        None
    }

    /// The resource is no longer here: the last call.
    fn close(&mut self) {}

    /// Cheap check, called often and when [`ResourceType::watch`] is readable.
    ///
    /// # Errors
    /// Why it does not look alive; [`ResourceType::is_alive`] is asked at once.
    fn looks_alive(&mut self) -> Result<(), Fault>;

    /// Thorough check.
    ///
    /// # Errors
    /// Why it is not alive.
    fn is_alive(&mut self) -> Result<(), Fault>;

    /// The load that it reported at its last check; none: it reports none.
    fn load(&self) -> Option<u32> {
        None
    }

    /// The hand that may overtake.
    fn terminator(&self) -> Arc<dyn Terminator>;

    /// Readable when the kernel has something to say about it while it is online.
    fn watch(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    /// Whether a check may put another descriptor in the place of that which is watched. Where none does, the
    /// kernel is not told of it again after each of thousands of checks.
    fn watch_changes(&self) -> bool {
        false
    }

    /// Says to the world again that it is here.
    fn announce(&mut self) {}

    /// Before a planned move: does what would prolong its stop. It is called again until it returns true,
    /// and waits only a moment.
    ///
    /// # Errors
    /// The work has failed. The move goes on.
    fn prepare(&mut self, _is_first: bool) -> Result<bool, Fault> {
        Ok(true)
    }

    /// A code of the type's own, from an administrator; its answer.
    ///
    /// # Errors
    /// It has no such code, or it failed. The resource has not failed by that.
    fn control(&mut self, _code: u32, _input: &str) -> Result<String, Fault> {
        Err("its type has no control codes".into())
    }

    /// Work that is due now; when to call again.
    fn housekeeping(&mut self, now: Instant) -> Option<Instant> {
        let _ = now;
        None
    }
}

/// Ends a resource at once, whatever another thread does with it at the same time.
pub trait Terminator: Send + Sync {
    /// Idempotent. Called again after the overtaken call has returned.
    ///
    /// # Errors
    /// Something of it still runs.
    fn terminate(&self) -> Result<(), Fault>;
}
