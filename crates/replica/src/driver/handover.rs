//! The primary's part in a planned move: prepares while it serves, and becomes a standby (R1).

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use wolfpack_replica::keeper::Server;
use wolfpack_types::NodeId;

use super::{Driver, HURRY};
use crate::cluster::Peer;
use crate::engine::Keeps;
use crate::process::Tool;

/// A successor that lags by less than this is ready.
const NEAR: Duration = Duration::from_millis(500);
/// How long writes stay paused for the successor, unless it was awaited in vain before.
const CATCH_UP: Duration = Duration::from_secs(15);

impl Driver<'_> {
    /// The command ends at the latest with the server.
    pub(super) fn prepare_move(&mut self) {
        self.preparation.take_if(|thread| thread.is_finished());
        let inbox = self.site.inbox.clone();
        if self.preparation.is_some() || !inbox.state().health.prepares {
            return;
        }
        let Server::Primary { waits_for } = self.server else {
            inbox.state().health.prepares = false;
            return;
        };
        let successor = waits_for.and_then(|node| self.cluster.view.peer(node));
        // The core cancels a move to a standby that is not ready, unless the move is forced.
        let is_barred =
            |peer: &&Peer| peer.report.shown.promotion_cost.as_ref().is_some_and(|c| c.bars_move);
        let awaited = successor.filter(|peer| !is_barred(peer));
        // A server that runs a long script does not answer either. The next look finds that, and so
        // makes the standby unready.
        if awaited.is_some_and(|peer| !self.engine.await_successor(peer, NEAR).unwrap_or(false)) {
            return;
        }
        let command = self.engine.before_move(successor.map(|peer| peer.id));
        let run = move || {
            if let Some(Err(e)) = command.map(|command| Tool::start(command)?.finish(|_| Ok(()))) {
                eprintln!("the primary moves unprepared: {e:#}");
            }
            inbox.state().health.prepares = false;
        };
        self.preparation = std::thread::Builder::new().spawn(run).ok();
    }

    /// Unless this returns true, the server must be stopped.
    pub(super) fn demote(&mut self, successor: NodeId) -> bool {
        // The standby of any other server has every write that was acknowledged.
        if self.engine.keeps() != Keeps::Saved {
            return false;
        }
        self.site.inbox.answer(false, None);
        if !self.run.is_successor_behind
            && let Err(e) = self.hand_over(successor)
        {
            eprintln!("the standby does not take over: {e:#}");
            self.run.is_successor_behind = true;
            return true;
        }
        if self.site.inbox.state().stops || self.successors.is_offline(&mut self.cluster) {
            return false;
        }
        if let Err(e) = self.engine.demote() {
            eprintln!("the primary is stopped instead of demoted: {e:#}");
            return false;
        }
        self.successors.forget_group();
        (self.proof, self.proven) = (None, None);
        self.server = Server::Standby { follows: None };
        self.run.ageing = std::mem::take(&mut self.run).ageing;
        self.site.inbox.state().health.promoted = false;
        true
    }

    /// Succeeds when the server takes no more writes, and the successor has them all.
    fn hand_over(&mut self, successor: NodeId) -> Result<()> {
        self.engine.pause().context("the writes cannot be paused")?;
        let limit = if self.site.inbox.state().health.prepares { HURRY } else { CATCH_UP };
        let peer = self.cluster.view.peer(successor).context("its keeper does not run")?;
        ensure!(self.engine.await_successor(peer, limit)?, "it lacks the last writes");
        Ok(())
    }
}
