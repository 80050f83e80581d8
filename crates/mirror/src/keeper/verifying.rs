//! Compares the copies after a crash, and repairs what differs (M12).
//!
//! A power cut can take writes from a cache that no bitmap names. Only reading both volumes finds them.

use wolfpack_admin::mirror::{Good, MirrorRecord};
use wolfpack_types::{Instant, Rule};

use super::{Facts, Keeper, Step};
use crate::device::Device;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Comparison {
    Due,
    /// On a sealed connection, so that an interruption cannot pass for its end.
    Begun,
    /// The bitmap names every block that differs.
    Ended,
}

impl Comparison {
    /// Takes a look at the device in.
    pub(super) fn after(self, f: &Facts) -> Self {
        let Some(device) = f.device.filter(|d| f.unverified && d.disk.is_attached()) else {
            return Self::Due;
        };
        match self {
            Self::Ended => Self::Ended,
            _ if !(device.in_sync() && device.sealed) => Self::Due,
            // That of a person, or of the other keeper, is as good.
            _ if f.comparing => Self::Begun,
            Self::Begun => Self::Ended,
            Self::Due => Self::Due,
        }
    }
}

impl Keeper {
    /// The kernel has begun a [`Step::Compare`]. That of a small disk can end before the next look.
    pub const fn compares(&mut self) {
        self.comparison = Comparison::Begun;
    }

    pub(super) fn verify(&mut self, now: Instant, f: &Facts, device: &Device) -> Option<Step> {
        if !f.unverified || !device.in_sync() || f.standing.good != Good::Both {
            return None;
        }
        if !self.rules.holds(Rule::MirrorVerifies) {
            return Some(Step::Verified);
        }
        match self.comparison {
            Comparison::Ended if !f.differs => Some(Step::Verified),
            Comparison::Ended => {
                // A file system that is in use has gone on from what its own copy has.
                let source = if device.primary { self.me } else { self.peer };
                let record = f.standing.then(Good::Only(source), None, f.wall_s);
                let repair = Step::Record(MirrorRecord { repair: true, ..record });
                self.verifying.attempt(now).then_some(repair)
            }
            Comparison::Due if !device.sealed => Some(Step::Seal),
            Comparison::Due => self.verifying.attempt(now).then_some(Step::Compare),
            Comparison::Begun => None,
        }
    }
}
