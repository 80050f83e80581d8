//! Copies that may lack acknowledged writes although DRBD and the record call them good (M7).
//!
//! A power cut loses what the standby's cache has, and the news that a volume has failed. A failed flush loses a cache
//! too, and no later meeting shows it.

use wolfpack_admin::mirror::Good;
use wolfpack_types::{Instant, Rule};

use super::{Facts, Keeper, Step};
use crate::device::{Device, Disk, Link};

impl Keeper {
    pub(super) fn in_doubt(&self, f: &Facts) -> bool {
        f.in_doubt && self.rules.holds(Rule::MirrorDoubt)
    }

    pub(super) fn end_doubt(&self, now: Instant, f: &Facts, device: &Device) -> Option<Step> {
        let since = self.doubted_since?;
        // An inconsistent copy cannot serve before it has all that the other has.
        let met = matches!(device.disk, Disk::UpToDate | Disk::Inconsistent)
            && device.peer_disk().is_some_and(Disk::is_attached);
        // Its generation was written with a flush, and no write since then has depended on the other copy.
        let went_alone = self.sole(f) && device.own_generation;
        let waited =
            f.standing.good.has(self.me) && f.wait.is_some_and(|wait| now.since(since) >= wait);
        (met || (device.disk.can_serve() && (went_alone || waited))).then_some(Step::Trust)
    }

    /// Nothing says which blocks the failed flush has lost, so the other copy overwrites all.
    pub(super) fn after_a_failed_flush(&self, f: &Facts, device: &Device) -> Option<Step> {
        let failed = f.flush_failed && self.rules.holds(Rule::MirrorFlushes);
        // A repair was asked for on a report from before the failure. Until it begins, the peer is as good as it was.
        let peer_is_good = f.standing.good.has(self.peer) || f.standing.repair;
        // With a generation of its own it has served a primary without a volume, and alone has those writes.
        if !failed || device.primary || device.own_generation || !peer_is_good {
            return None;
        }
        let outdated = Good::Only(self.peer);
        // A primary that lost power may alone have its last writes. Its generations pass them on at the next meeting.
        let must_meet = !self.peer_has_all && self.rules.holds(Rule::MirrorMeetsFirst);
        let is_excluded = f.failed && f.standing.good == outdated;
        if must_meet && (is_excluded || device.peer_disk().is_some()) {
            return None;
        }
        Some(if !f.failed {
            Step::MarkFailed
        } else if device.link != Link::Off {
            self.leave_peer(f, device)
        } else if f.standing.good == outdated && self.is_confirmed(f) {
            Step::Forget
        } else {
            Self::record(f, outdated)
        })
    }
}
