//! The hold (P13): a node without a lease freezes its resources instead of stopping them. This
//! module has the messages between core and guard.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ResourceId;

/// How long a hold lasts at most, unless `hold_ms` is set. It outlasts classic spanning tree (50 s).
pub const LIMIT_DEFAULT: Duration = Duration::from_secs(60);

/// A hold of more resources is not left to an heir: their list must fit one packet.
pub const INHERITED_MAX: usize = 2048;

/// Core to guard.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum HoldCommand {
    /// The lease has ended or returned. The guard would otherwise notice only at its next tick.
    Look,
    /// Kill all resources without a thaw. The instance continues (H5).
    End,
    /// Thaw these resources of the former instance, and kill its others (H6).
    Inherit { keep: Vec<ResourceId> },
}

/// Guard to core.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum HoldEvent {
    /// All resources and monitors are frozen.
    Held,
    /// They run again.
    Thawed,
    /// The answer to [`HoldCommand::End`]: nothing runs.
    Ended,
    /// The former instance left these resources frozen. It is the first input of an heir.
    Inherited(Vec<HeldResource>),
    /// These resources are killed, because their groups cannot be held (H14). The hold goes on.
    Dropped(Vec<ResourceId>),
    /// All resources and monitors are being killed, and [`Self::Ended`] follows. Only an instance that
    /// outlives its lease hears this (T7).
    Ending,
}

/// A resource that a former instance left frozen.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HeldResource {
    pub id: ResourceId,
    /// The [`ResourceSpec::hold`](crate::monitor::ResourceSpec::hold) that it was started with.
    /// `None` if a new monitor cannot attach to it.
    pub fingerprint: Option<u32>,
}
