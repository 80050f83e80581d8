//! What follows when this instance gains or loses its authority to run groups (P6, P13): its
//! resources are held, or the instance ends.

use wolfpack_ownership::resource::ResourceInput;
use wolfpack_types::event::{EventKind, Severity};
use wolfpack_types::heartbeat::Reach;
use wolfpack_types::hold::HoldCommand;
use wolfpack_types::{Instant, Rule};

use crate::{Core, ExitReason, Output};

impl Core {
    /// Passes a change of authority to the resource manager.
    pub(crate) fn authority(&mut self, now: Instant) {
        let authority = self.has_lease(now) && !self.exiting;
        let runs = !self.manager.idle() && !self.exiting;
        if !authority && runs && self.told_authority {
            self.lease_has_ended(now);
        } else if !authority && runs && self.is_told_to_stop() {
            // Frozen resources cannot stop in order, and are never thawed for that (H4).
            self.exit(ExitReason::Left);
        }
        if authority != self.told_authority {
            self.told_authority = authority;
            self.manage(now, ResourceInput::Authority(authority));
        }
    }

    /// The guard holds what runs, or ends it and this instance if it cannot. Where the database
    /// shows that it cannot, the instance does not wait for the guard. One that may have to fence
    /// continues (T7).
    fn lease_has_ended(&mut self, now: Instant) {
        let peers = self.membership.peers.iter();
        let me = self.config.me.node;
        let silent = peers.filter(|(_, p)| p.reach != Reach::Up || !p.is_linked_to(me));
        let silent: Vec<&str> = silent.map(|(&node, _)| self.name(node)).collect();
        let why = if silent.is_empty() {
            "it was not renewed in time although all nodes are reachable: the witness or \
                     this machine was too slow"
                .to_owned()
        } else {
            format!("no longer reachable: {}", silent.join(", "))
        };
        let stops = self.is_told_to_stop() || !self.config.rules.holds(Rule::Hold);
        let obstacle = self.manager.hold_obstacle(&self.database);
        let Some(obstacle) = obstacle.or_else(|| stops.then(|| "the node is leaving".into()))
        else {
            let text = format!("the lease of this node has expired ({why})");
            self.event(Severity::Error, EventKind::LeaseEnded, text);
            return self.output(Output::Hold(HoldCommand::Look));
        };
        let text = format!(
            "the lease of this node has expired ({why}): its resources are stopped immediately, \
             because {obstacle}"
        );
        self.event(Severity::Error, EventKind::LeaseEnded, text);
        if self.membership.pair.outlives_lease() && !stops {
            self.manage(now, ResourceInput::EndHold);
        } else {
            self.exit(ExitReason::Fenced("the lease has expired".into()));
        }
    }

    /// Ends a hold before this node takes part in a forced quorum (H5): the dead nodes may have run
    /// its groups, and the surviving database would not know. Returns whether nothing is held.
    pub(crate) fn end_hold_for_force(&mut self, now: Instant) -> bool {
        let held =
            self.manager.held_since().is_some() || !self.manager.idle() && !self.has_lease(now);
        if !held || !self.config.rules.holds(Rule::ForceEndsHold) {
            return true;
        }
        self.manage(now, ResourceInput::EndHold);
        false
    }
}
