//! Settings that the core gives the network driver (P6): the mask of instances to acknowledge, the
//! standing that heartbeats announce, and the terms of this node's lease. They are recomputed
//! whenever their inputs change.

use std::collections::BTreeSet;

use wolfpack_types::heartbeat::{HeartbeatCommand, LeaseTerms, Standing};
use wolfpack_types::{Ballot, Instant, NodeInc, Rule};

use crate::{Core, Output};

/// The settings last sent to the driver.
#[derive(Debug, Default)]
pub(super) struct DriverSettings {
    /// The number of the newest mask.
    mask: u64,
    standing: Standing,
    terms: LeaseTerms,
}

impl Core {
    /// The instances that this node may acknowledge: the intersection of the accepted members, the
    /// promised members and the members of the `Prepare` in hand. Empty unless this instance is in
    /// both of the first two. Only an accept widens the mask.
    pub(crate) fn mask(&self) -> BTreeSet<NodeInc> {
        let me = self.config.me;
        let m = &self.membership;
        let Some(view) = &m.record.accepted else { return BTreeSet::new() };
        let mut mask: BTreeSet<NodeInc> = view
            .instances()
            .filter(|&who| wolfpack_types::same_members(&m.record.promised_members, who))
            // A promise that is not yet durable counts too, even if a newer `Prepare` is in hand.
            .filter(|&who| wolfpack_types::same_members(&m.queued.promised_members, who))
            .collect();
        if !mask.contains(&me) {
            return BTreeSet::new();
        }
        if let Some(pending) = &m.pending {
            mask.retain(|&who| wolfpack_types::same_members(&pending.members, who));
        }
        mask
    }

    /// Sends the mask to the driver. Returns the number with which the driver will confirm it.
    pub(crate) fn set_mask(&mut self) -> u64 {
        self.membership.told.mask += 1;
        let id = self.membership.told.mask;
        let mask = self.mask();
        self.output(Output::Heartbeat(HeartbeatCommand::SetMask { id, mask }));
        id
    }

    /// Sends the standing and the lease terms to the driver, if they have changed.
    pub(crate) fn publish_standing(&mut self) {
        let m = &self.membership;
        let standing = Standing {
            installed: m.installed.as_ref().map_or(Ballot::ZERO, |v| v.ballot),
            accepted: (!m.is_fresh(self.config.me)).then(|| m.accepted_ballot()),
            commit_seq: self.database.seq(),
            store: m.record.store,
            versions: self.spoken(),
        };
        if standing != self.membership.told.standing {
            self.membership.told.standing = standing;
            self.output(Output::Heartbeat(HeartbeatCommand::SetStanding(standing)));
        }
        let terms = self.lease_terms();
        if terms != self.membership.told.terms {
            self.membership.told.terms = terms.clone();
            self.output(Output::Heartbeat(HeartbeatCommand::SetLeaseTerms(terms)));
        }
    }

    fn lease_terms(&self) -> LeaseTerms {
        let m = &self.membership;
        let rules = &self.config.rules;
        let (Some(view), Some(accepted)) = (&m.installed, &m.record.accepted) else {
            return LeaseTerms::default();
        };
        let mut tables = vec![accepted.votes.clone()];
        if let Some(prev) = &accepted.prev_votes
            && view.ballot != accepted.ballot
        {
            tables.push(prev.clone());
        }
        let register_counts = if !rules.holds(Rule::GrantStaysEnded) {
            view.witness_in && accepted.witness_in
        } else if !rules.holds(Rule::GrantEnds) {
            view.witness_in
        } else {
            view.witness_in && view.ballot > m.no_witness_since
        };
        let witness = accepted.witness.as_ref().map(|w| w.id);
        let register_counts = register_counts && view.same_witness(accepted.witness.as_ref());
        LeaseTerms { tables, accepted: accepted.ballot, register_counts, witness }
    }

    /// Whether a view with this instance is installed and the lease holds. This is authority (P6)
    /// without the condition on the group's owner.
    pub(crate) fn has_lease(&self, now: Instant) -> bool {
        let me = self.config.me;
        self.membership.installed.as_ref().is_some_and(|v| v.has(me))
            && (now < self.membership.lease_end || !self.config.rules.holds(Rule::Lease))
    }
}
