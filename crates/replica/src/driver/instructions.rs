//! Carries out what people ask of a server, and restarts it for new addresses, once the keeper has nothing
//! else to do.

use anyhow::Result;
use wolfpack_admin::replica::{Instruction, Record};
use wolfpack_replica::keeper::Server;
use wolfpack_types::NodeId;

use super::{Driver, LEISURE};

impl Driver<'_> {
    /// Returns whether another turn is due at once.
    pub(super) fn obey(&mut self, record: &Record) -> Result<bool> {
        let me = self.site.setup.node;
        let is_primary = matches!(self.server, Server::Primary { .. });
        if is_primary {
            self.end_switches(record);
        }
        let works = is_primary || self.run.look.streams;
        let is_due = self.must_encrypt() || self.listens_elsewhere(record);
        let is_done = match self.cluster.view.instruction(me) {
            None if is_due => return self.restart(),
            None => {
                // A restart that the keeper has decided on has no instruction to end it.
                self.is_restarting &= !works && self.site.inbox.state().health.promoted;
                self.run.restart_refusal = None;
                return Ok(false);
            }
            // A failover has come first.
            Some(Instruction::Rebuild | Instruction::Synchronous) => is_primary,
            Some(_) if self.is_restarting || !works => works,
            Some(Instruction::RestartIfPending)
                if self.engine.pending_settings().is_ok_and(|names| names.is_empty()) =>
            {
                true
            }
            Some(Instruction::Restart | Instruction::RestartIfPending) => return self.restart(),
        };
        Ok(is_done && self.cluster.end_instruction(me).is_ok())
    }

    /// A switch to another synchronous standby ends when that is good, or has stopped to follow.
    fn end_switches(&mut self, record: &Record) {
        let view = &self.cluster.view;
        let look = &self.run.look;
        let has_ended = |node: &&NodeId| {
            view.instruction(**node) == Some(Instruction::Synchronous)
                && (record.is_good(**node) || !look.standbys.contains(node))
        };
        if let Some(&node) = view.others.iter().find(has_ended) {
            // The next turn tries again.
            let _ = self.cluster.end_instruction(node);
        }
    }

    /// A primary goes on counting as one, and resumes by the next steps (R10).
    fn restart(&mut self) -> Result<bool> {
        self.run.restart_refusal = self.engine.check_restart().err().map(|e| format!("{e:#}"));
        if self.run.restart_refusal.is_some() {
            return Ok(false);
        }
        eprintln!("restarting the server");
        self.is_restarting = true;
        self.end_server(LEISURE).map(|()| true)
    }
}
