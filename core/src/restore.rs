//! Authoritative restore (P9): restarts the cluster from a backup. It is a forced quorum of this
//! node alone, with the backup as the newest database. Both become durable in one atomic step.
//!
//! The log position jumps far ahead ([`GAP`]), past anything that a lost member may have committed.
//! So a returning node receives the whole restored database, and no position ever refers to two
//! updates.
//!
//! A running cluster stops first: its members stop their groups, set their databases aside and
//! restart. Without a database, none of them can revive the former cluster, whatever network
//! partition occurs meanwhile. They therefore need not be dead, and take part in the forced view.

use std::collections::BTreeSet;

use wolfpack_admin::mirror::Good;
use wolfpack_database::Database;
use wolfpack_database::newer_nodes::nodes_in;
use wolfpack_types::backup::Backup;
use wolfpack_types::heartbeat::{Reach, Standing};
use wolfpack_types::objects::Node;
use wolfpack_types::store::Snapshot;
use wolfpack_types::update::Refusal;
use wolfpack_types::{Ballot, Instant, NodeId, Seq};

use crate::Core;

/// Positions left out: more updates than a lost member can be ahead.
const GAP: u64 = 1_000_000_000;

impl Core {
    /// An administrator restores a backup on this node. `dead`: nodes asserted not to run.
    pub(crate) fn restore(
        &mut self,
        now: Instant,
        id: u64,
        mut backup: Backup,
        dead: &BTreeSet<NodeId>,
        foreign: bool,
    ) {
        let refuse = |core: &mut Self, why: String| core.reply_refusal(id, &Refusal::Invalid(why));
        if let Err(why) =
            wolfpack_database::backup::fits(&backup.header, self.config.cluster, foreign)
        {
            return refuse(self, why.to_string());
        }
        let mut heard = self.membership.peers.iter().filter(|(_, p)| p.reach != Reach::Unreachable);
        let has_cluster = |s: &Standing| {
            s.accepted.is_some_and(|b| b != Ballot::ZERO) || s.commit_seq != Seq::default()
        };
        let alone = heard.find(|(_, p)| has_cluster(&p.standing)).map(|(&n, _)| n);
        if self.membership.installed.is_some() || alone.is_some() {
            let who = alone
                .map_or_else(String::new, |n| format!(" (node '{}' is running)", self.name(n)));
            return refuse(
                self,
                format!(
                    "a backup cannot be restored while the cluster runs{who}: add --stop-cluster; \
                     or, without quorum, stop the cluster service on all nodes but this one"
                ),
            );
        }
        // The files that travel with resources are the backup's too, wherever they have run last.
        wolfpack_database::backup::forget_runs(&mut backup.snapshot);
        let database = match Database::from_snapshot(&backup.snapshot) {
            Ok(database) => database,
            Err(e) => return refuse(self, format!("the backup cannot be restored: {e}")),
        };
        let names: Vec<String> = dead.iter().map(|&n| self.name(n).to_owned()).collect();
        let busy = self.membership.is_forcing();
        self.force_quorum(now, id, &names, true);
        if !busy {
            self.membership.restore(Box::new(database));
        }
    }

    /// Whether the running cluster may make way for a backup: all that could refuse it afterwards is asked now.
    ///
    /// # Errors
    /// Why not, and what to do.
    pub(crate) fn may_stop_for(
        &self,
        backup: &Backup,
        dead: &BTreeSet<NodeId>,
        foreign: bool,
    ) -> Result<(), String> {
        wolfpack_database::backup::fits(&backup.header, self.config.cluster, foreign)
            .map_err(|e| e.to_string())?;
        let Some(view) = self.membership.installed.as_ref().filter(|_| self.leave.is_none()) else {
            return Err("no cluster runs on this node: omit --stop-cluster".into());
        };
        for (node, name) in &self.config.nodes {
            match (view.members.contains_key(node), dead.contains(node)) {
                (true, true) => return Err(format!("node '{name}' is running, so it is not dead")),
                (false, false) => {
                    return Err(format!(
                        "node '{name}' is not a member: start it, or make sure that it is switched \
                         off and name it with --dead"
                    ));
                }
                _ => {}
            }
        }
        let then = nodes_in(&backup.snapshot);
        let key = |node: &Node| node.admission().map(|contact| contact.public_key);
        for node in self.database.active_nodes().filter(|node| view.has_node(node.id)) {
            if !then.iter().any(|old| old.id == node.id && (foreign || key(old) == key(node))) {
                let name = &node.name;
                return Err(format!(
                    "node '{name}' has joined since the backup, so the restored cluster would not \
                     know it. Use a newer backup; or run 'wolfpack node remove {name}', restore on \
                     another node with '--dead {name}', and add the node again"
                ));
            }
        }
        // After the restore a mirror serves only when its copies have met (P12, M11).
        for then in Database::mirrors_in_copy(&backup.snapshot).map_err(|e| e.to_string())? {
            let now =
                self.database.mirror(&then.name).filter(|m| m.plan.copies == then.plan.copies);
            let (why, advice) = match now {
                Some(now) if now.standing.good == Good::Both => continue,
                Some(_) => ("is not in sync", "Wait until it is"),
                None => ("was removed or replaced since the backup", "Use a newer backup"),
            };
            let name = &then.name;
            return Err(format!(
                "mirror '{name}' {why}, so it could not be used after the restore. {advice}"
            ));
        }
        Ok(())
    }

    /// The database that a quorum forced now begins with, if a backup is restored.
    pub(crate) fn restored(&self) -> Option<Snapshot> {
        let database = self.membership.restoring()?;
        let (ballot, last) = self.log.last();
        let seq = Seq(last.max(database.seq()).0 + GAP);
        Some(Snapshot { seq, ballot, ..database.snapshot() })
    }
}
