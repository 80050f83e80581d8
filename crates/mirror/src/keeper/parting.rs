//! Ends a connection without freezing the primary (M9).
//!
//! A freeze is safe, but DRBD 8.4 never completes a flush that its volume ends during one. A peer that has died holds up
//! the writers long before the freeze. One that disconnects by force does not.

use std::time::Duration;

use wolfpack_admin::mirror::Good;
use wolfpack_types::{Instant, Rule};

use super::{Facts, Keeper, Step};
use crate::device::{Device, Disk, Link};

/// How long a secondary without a volume leaves it to the primary to disconnect.
const PARTING: Duration = Duration::from_secs(5);

impl Keeper {
    /// A primary drops a peer whose volume has failed or hangs, or that is no longer in the plan. A repair needs a new
    /// connection too.
    pub(super) fn part(&self, f: &Facts, device: &Device) -> Option<Step> {
        if f.standing.repair && self.sole(f) {
            return Some(Self::record(f, f.standing.good));
        }
        let peer = if device.primary && !device.frozen { device.peer_disk() } else { None };
        let good = device.disk == Disk::UpToDate && f.standing.good.has(self.me) && !f.failed;
        // The next meeting sends the blocks that differ, from the copy with a generation of its own.
        let anew = f.other_line || self.repairs;
        let Some(peer) = peer.filter(|_| good) else {
            return (anew && device.link != Link::Off).then_some(Step::Disconnect);
        };
        let hangs = f.peer_hangs && self.rules.holds(Rule::MirrorHangs);
        (peer == Disk::Diskless || hangs || anew).then(|| {
            if self.may_go_alone(f, Rule::MirrorFreeze) {
                Step::Part
            } else {
                Self::record(f, Good::Only(self.me))
            }
        })
    }

    /// Without a volume a secondary cannot withdraw. Its mark excludes it meanwhile.
    pub(super) fn awaits_parting(&self, now: Instant, device: &Device) -> bool {
        let waits = self.diskless_since.is_some_and(|since| now.since(since) < PARTING);
        waits && device.peer_serves()
    }

    /// A secondary ends its connection. It needs no record: at a shutdown the cluster service is gone already.
    pub(super) fn leave_peer(&self, f: &Facts, device: &Device) -> Step {
        if !device.peer_serves() || !self.rules.holds(Rule::MirrorWithdraws) {
            Step::Disconnect
        } else if f.in_doubt || device.disk == Disk::Inconsistent {
            Step::Withdraw
        } else {
            // The primary goes on first. If its answer is lost, DRBD does not call this copy outdated.
            Step::Doubt
        }
    }

    /// The agent stops. A primary stays for its applications.
    pub(super) fn stop(&self, f: &Facts, device: &Device) -> Step {
        match device.link {
            _ if device.primary => Step::Rest,
            // The volume is seen attached after the last write that it could have missed.
            Link::Off => Step::Close,
            Link::Searching | Link::Up { .. } => self.leave_peer(f, device),
        }
    }
}
