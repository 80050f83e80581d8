//! The functional level: the protocol version that the cluster uses, stored in the tree. It stays
//! unchanged while nodes are upgraded one by one, so that each can be rolled back. An administrator
//! raises it once all nodes support a newer version; this cannot be undone.
//!
//! Anything that a later protocol version adds may be written or sent only from that level on.
//!
//! A database below the oldest level of this release runs by the rules of that level. Until the leader has
//! stored it, a node speaks only its newest version, which keeps it apart from all nodes of earlier releases.

use wolfpack_types::update::Update;
use wolfpack_types::{Instant, NodeId, VersionRange, View};

use crate::{Core, ExitReason};

impl Core {
    /// What this node speaks in this cluster: nothing below its level.
    pub(crate) fn spoken(&self) -> VersionRange {
        let own = self.config.versions;
        if self.database.predates_oldest_level() {
            return VersionRange { min: own.max, ..own };
        }
        VersionRange { min: own.min.max(self.database.functional_level()), ..own }
    }

    /// The leader stores the level by whose rules the cluster runs already.
    pub(crate) fn store_oldest_level(&mut self, now: Instant) {
        let leader = self.membership.installed.as_ref().map(View::leader);
        if leader == Some(self.config.me.node) && self.database.predates_oldest_level() {
            let update = self.database.raise_level(VersionRange::FIFTH);
            if !self.has_asked_for(&update) {
                self.submit(now, update, None);
            }
        }
    }

    /// The database was replaced: one of a cluster that speaks more than this release is not used.
    pub(crate) fn check_level(&mut self) {
        let level = self.database.functional_level();
        let own = self.config.versions;
        if level > own.max {
            self.exit(ExitReason::Outdated(format!(
                "the cluster uses protocol version {level} since 'wolfpack cluster upgrade', but \
                 this release only knows {own}: install the release of the other nodes"
            )));
        }
    }

    /// The update that raises the level to what all nodes speak.
    ///
    /// # Errors
    /// Why it cannot be raised now.
    pub(crate) fn raised(&self) -> Result<Update, String> {
        let member = |n: &NodeId| {
            self.membership.installed.as_ref().is_some_and(|v| v.members.contains_key(n))
        };
        let known = self.database.nodes().values().filter(|n| !n.evicted);
        let absent: Vec<&str> = known.filter(|n| !member(&n.id)).map(|n| n.name.as_str()).collect();
        if !absent.is_empty() {
            return Err(format!(
                "not all nodes are up ({}), and one with an older release could not return after \
                 the upgrade; start them, or remove them with 'wolfpack node remove'",
                absent.join(", ")
            ));
        }
        let members = self.membership.installed.iter().flat_map(|v| v.members.keys().copied());
        let level = self.database.functional_level();
        let possible = self.versions.level(members.clone());
        if possible <= level {
            let newest = |n: &NodeId| self.versions.newest(*n) <= level;
            let held: Vec<&str> = members.filter(newest).map(|n| self.name(n)).collect();
            return Err(format!(
                "there is nothing to do: the cluster uses protocol version {level}, and no newer \
                 one is supported by {}. To use a newer release, install it there first, one node \
                 after the other",
                held.join(", ")
            ));
        }
        Ok(self.database.raise_level(possible))
    }
}
