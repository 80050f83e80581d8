//! Rewinds or clones this node's copy, and on the primary sends the files that another node's clone needs.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use wolfpack_admin::replica::{Instruction, Record, Role};
use wolfpack_kinds::replica::Engine;
use wolfpack_replica::comparison::Note;
use wolfpack_replica::keeper::{Data, Server, Step};
use wolfpack_types::NodeId;

use super::Driver;
use crate::copy::{AHEAD, BEFORE};
use crate::engine::Finding;
use crate::process::Stopwatch;

/// A failed clone has burdened the primary, so the pause doubles up to this.
const PAUSE_MAX: Duration = Duration::from_mins(10);

impl Driver<'_> {
    /// Returns whether the copy is rebuilt.
    pub(super) fn rebuild(&mut self, node: NodeId, step: Step, record: &Record) -> Result<bool> {
        if self.pause.0.elapsed() < self.pause.1 {
            return Ok(false);
        }
        self.check_port()?;
        let rewinds = step == Step::Rewind(node)
            && self.finding != Finding::Gap
            && self.site.properties.engine == Engine::Postgresql;
        let prepared = self.release(node, (rewinds, step == Step::Replace(node)), record);
        self.pause = (Stopwatch::default(), self.pause.1.max(Duration::from_secs(1)));
        let source = match prepared {
            Ok(source) => source,
            Err(e) => return Ok(self.note(Err(e))),
        };
        (self.report.shown.role, self.report.shown.eligible) = (Role::Rebuilding, false);
        self.report.streams_from = None;
        self.cluster.publish(&self.report);
        let outcome = self.fetch(source, rewinds, record);
        self.read_data()?;
        self.pause = (Stopwatch::default(), (2 * self.pause.1).min(PAUSE_MAX));
        Ok(self.note(outcome))
    }

    /// Does all that can fail while the copy is whole. Returns the primary's address.
    fn release(
        &mut self,
        node: NodeId,
        (rewinds, has_surplus): (bool, bool),
        record: &Record,
    ) -> Result<SocketAddr> {
        let source = self.address(node)?;
        let view = &self.cluster.view;
        let is_asked = view.instruction(self.site.setup.node) == Some(Instruction::Rebuild);
        self.engine.reach(source)?;
        if !rewinds {
            self.engine.plan_clone(source, view.peer(node).context("the primary is gone")?)?;
        }
        match self.data == Data::Stamped(record.copies.lineage) {
            true if has_surplus => self.site.set_aside(AHEAD).context(
                "its copy may have writes that the primary lacks; make room, or empty its directory",
            )?,
            true => self.engine.release()?,
            false => self.site.set_aside(BEFORE)?,
        }
        if is_asked {
            self.cluster.end_instruction(self.site.setup.node)?;
        }
        Ok(source)
    }

    fn fetch(&mut self, source: SocketAddr, rewinds: bool, record: &Record) -> Result<()> {
        if rewinds && let Some(command) = self.engine.rewind(source)? {
            eprintln!("rewinding from {source}");
            self.site.begin_rebuild()?;
            self.site.rebuild("rewinding", command)?;
        } else {
            eprintln!("cloning from {source}");
            self.site.clear()?;
            self.engine.clone_from(source)?;
        }
        self.keeper.rebuilt();
        self.stamp(record, Note::default())
    }

    pub(super) fn send_files(&mut self) {
        if self.sender.is_idle()
            && let Some(standby) = self.site.links.caller()
            && matches!(self.server, Server::Primary { .. })
            && let Some(stream) = self.engine.file_stream()
        {
            self.sender.start(standby, stream);
        }
    }
}
