//! `cluster create` (P9): the attempt to form the very first view, and the reply to the request.

use std::time::Duration;

use wolfpack_admin::api::{ErrorKind, ErrorReply, Reply};
use wolfpack_types::Instant;
use wolfpack_types::objects::Cluster;

use crate::membership::attempt::{Proposal, Step};
use crate::membership::choose::Purpose;
use crate::{Core, Output};

/// How long to wait for other nodes to complete a creation that they may have accepted, after its
/// coordinator has given up.
const LATE: Duration = Duration::from_secs(15);

/// A `cluster create` request.
#[derive(Clone, Debug)]
pub(crate) struct Creation {
    pub(crate) request: u64,
    pub(crate) cluster: Cluster,
}

impl Core {
    /// Checks the request as far as is possible locally, and starts the attempt.
    pub(crate) fn on_create(&mut self, now: Instant, id: u64, mut cluster: Cluster) {
        if cluster.quorum.kind.has_witness() && cluster.quorum.witness.is_none() {
            cluster.quorum.witness = self.config.configured_witness();
        }
        let refuse = |kind, what: &str, advice: &str| Output::Reply {
            id,
            reply: Reply::Error(ErrorReply::new(kind, what, advice)),
        };
        if self.membership.record.accepted.is_some() {
            let what = "this node already belongs to a cluster";
            let advice = "see 'wolfpack cluster status'";
            return self.output(refuse(ErrorKind::Exists, what, advice));
        }
        let most = wolfpack_types::membership::WITNESS_NODES_MAX;
        let beyond = self.config.nodes.keys().find(|node| node.get() > most);
        if let Some(node) = beyond
            && self.config.votes.witness > 0
        {
            let what =
                format!("a witness supports only nodes 1 to {most}, but there is a node {node}");
            let advice = "configure quorum type 'majority', or give the nodes lower numbers";
            return self.output(refuse(ErrorKind::Invalid, &what, advice));
        }
        let late = self.membership.late_creation.is_some();
        if late || self.membership.attempt.is_some() || self.membership.pending.is_some() {
            let what = "another attempt to form a cluster is in progress";
            return self.output(refuse(ErrorKind::Busy, what, "try again in a moment"));
        }
        if let Some(witness) = &cluster.quorum.witness {
            self.open_first_witness(witness);
        }
        let set = self.pruned(now);
        let witness = self.config.votes.witness > 0;
        if !self.config.votes.exceeds_half(set.iter().copied(), witness) {
            let what = format!(
                "only {} of {} votes are present, and creating a cluster needs a majority",
                self.config.votes.sum(set.iter().copied(), witness),
                self.config.votes.total()
            );
            let advice = "start wolfpackd on more nodes first";
            return self.output(refuse(ErrorKind::NoQuorum, &what, advice));
        }
        let members = self.members_of(&set);
        let proposal = Proposal {
            members,
            witness,
            purpose: Purpose::Create(self.config.votes.clone()),
            creating: Some(Creation { request: id, cluster }),
            force: None,
        };
        self.prepare(now, proposal);
    }

    fn creation_failed(&mut self, id: u64, why: &str) {
        let reply = Reply::Error(ErrorReply::new(
            ErrorKind::Internal,
            format!("the cluster was not created: {why}"),
            "see 'wolfpack events'; if the creation was interrupted, repeat it with --overwrite",
        ));
        self.output(Output::Reply { id, reply });
    }

    /// Handles a failed creation attempt. If it had reached the accept phase, a node that accepted
    /// the view may still establish it, so the reply is deferred.
    pub(crate) fn creation_given_up(&mut self, now: Instant, request: u64, step: Step, why: &str) {
        if step == Step::Accept {
            self.membership.late_creation = Some((request, now + LATE));
        } else {
            self.creation_failed(request, why);
        }
    }

    /// Sends the deferred reply to a creation, once a view is installed or the wait has timed out.
    pub(crate) fn watch_late_creation(&mut self, now: Instant) {
        let Some((request, until)) = self.membership.late_creation else { return };
        if self.membership.installed.is_some() {
            // The view's first update may not be applied on all members yet.
            self.output(Output::Reply { id: request, reply: Reply::Done { seq: 0 } });
        } else if now >= until {
            let why = self.membership.last_failure.clone().unwrap_or_default();
            self.creation_failed(request, &format!("the nodes have not agreed yet ({why})"));
        } else {
            return;
        }
        self.membership.late_creation = None;
    }
}
