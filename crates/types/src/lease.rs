//! The two lengths of a lease (P13, H8 and H9).

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Lease and margin of a node that asks for a short lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShortLease {
    pub lease: Duration,
    pub margin: Duration,
}

/// The lease that a node asks for: a short one, or its reason for a long one. Heartbeats carry the
/// number of the variant.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Length {
    /// Also stands for a heartbeat without a length, or with one that this release does not know.
    #[default]
    Long,
    Short,
    /// A resource cannot be held, or is a disk without reservations.
    Resource,
    /// The guard could not hold the node at present.
    Guard,
    Watchdog,
    Retired(crate::stored::Retired),
    NoRealtime,
    Delays,
    Distance,
    Patience,
}

impl Length {
    #[must_use]
    pub const fn is_short(self) -> bool {
        matches!(self, Self::Short)
    }

    /// Why a node's lease has this length, as the predicate of a sentence about that node.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Long => "has a long lease",
            Self::Short => "has a short lease",
            Self::Resource => "runs a resource that cannot be held",
            Self::Guard => "could not hold its resources at present",
            Self::Watchdog => "has a watchdog",
            Self::Retired(never) => match never {},
            Self::NoRealtime => "has no real-time scheduling",
            Self::Delays => "has stalled within the last two minutes",
            Self::Distance => "is far from another node or the witness",
            Self::Patience => "runs only groups with patience",
        }
    }
}
