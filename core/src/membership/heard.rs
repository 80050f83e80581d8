//! Updates the state of peers from the heartbeats that the failure detector reports.

use wolfpack_types::event::{EventKind, Severity};
use wolfpack_types::heartbeat::{self, Reach};
use wolfpack_types::networks::NetworkRows;
use wolfpack_types::version::Mismatch;
use wolfpack_types::{Ballot, Instant, NodeInc, NodeSet, StoreId, VersionRange};

use super::Peer;
use super::attempt::Attempt;
use crate::Core;
use crate::communicate::Compatibility;

impl Core {
    /// Handles a peer's first heartbeat, or one whose content has changed.
    pub(crate) fn on_heard(
        &mut self,
        now: Instant,
        from: NodeInc,
        standing: heartbeat::Standing,
        (row, networks): (NodeSet, NetworkRows),
    ) {
        if !self.config.nodes.contains_key(&from.node) || from.node == self.config.me.node {
            return;
        }
        // The peer's driver is sending before its core has published a standing. As a member with
        // an unknown store, the peer would count in no majority.
        if standing.store == StoreId::default() {
            return;
        }
        if !self.understood(from, standing.versions) {
            return;
        }
        let peers = &mut self.membership.peers;
        if peers.get(&from.node).is_some_and(|p| p.inc > from.inc) {
            return;
        }
        if let Some(former) = peers.get(&from.node)
            && former.inc < from.inc
            && former.reach != Reach::Unreachable
        {
            self.membership.overtaken.insert(NodeInc::new(from.node, former.inc));
        }
        // A heartbeat shows that the peer is up; the detector reports any later silence.
        let peer = Peer { inc: from.inc, reach: Reach::Up, standing, row, networks };
        let before = peers.insert(from.node, peer).filter(|p| p.inc == from.inc);
        if before.as_ref().is_some_and(|p| p.reach == Reach::Unreachable) {
            self.membership.reprieve.hears_again(from.node);
        }
        if before.is_none() {
            let mut awaited = self.membership.attempt.iter().flat_map(Attempt::silent);
            if awaited.any(|who| who.node == from.node && who.inc < from.inc) {
                self.give_up(now, std::time::Duration::ZERO, "a member has restarted");
            }
            self.lengths.newest_voter = now;
            self.events.look_at_nodes();
            self.membership.back_offs.somebody_came();
            self.tell_contacts(from.node);
            self.tell_evictions(now);
        }
        // The peer has installed the view that this node accepted: that implies `Established`.
        if standing.installed > Ballot::ZERO
            && standing.installed == self.membership.accepted_ballot()
            && !self.is_out(from.node)
        {
            self.on_established(now, standing.installed, standing.commit_seq);
        }
        self.restart_excluded(now);
        self.yield_if_replaced(now);
        self.note_fork(from.node, false);
    }

    /// Whether this instance of a peer shares a protocol version with this node. If not, it is
    /// dropped as a peer: this node proposes no view with it and ignores its messages.
    fn understood(&mut self, from: NodeInc, theirs: VersionRange) -> bool {
        let ours = self.spoken();
        let Compatibility::Refused { news } = self.versions.heard(from, theirs, ours) else {
            return true;
        };
        self.membership.peers.remove(&from.node);
        let has_no_cluster = self.database.cluster().is_none();
        let mismatch = if theirs.min > ours.max {
            Mismatch::NewerCluster
        } else if self.database.predates_oldest_level() || has_no_cluster {
            Mismatch::OlderCluster
        } else {
            Mismatch::OlderRelease
        };
        self.versions.mismatches.insert(from.node, mismatch);
        if news {
            let text = format!(
                "node {} uses protocol version {theirs} and this node {ours}: it is ignored; {}",
                self.name(from.node),
                mismatch.advice()
            );
            let kind = EventKind::VersionRefused { who: from, theirs, ours };
            self.event(Severity::Error, kind, text);
        }
        false
    }
}
