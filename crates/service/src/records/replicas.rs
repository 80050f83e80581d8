//! Instructions for the keepers of a replicated group, which check each again before they act, and what their
//! reports forbid.

use wolfpack_admin::api::{ErrorKind, ErrorReply, refused};
use wolfpack_admin::mirror::report_value;
use wolfpack_admin::replica::{self, Instruction, Report, Role, instruction_value};
use wolfpack_kinds::replica::Options;
use wolfpack_types::record::{if_readable, set};

use super::{Change, Records, invalid, one};

impl Records<'_> {
    /// From level 6 a standby follows only through the tunnel, so the upgrade would cut this one off.
    pub(super) fn closed_tunnel(&self) -> Option<ErrorReply> {
        let (node, port) = self.database.paths_below(replica::KEY).find_map(|key| {
            self.members.iter().find_map(|&node| {
                let report: Report = if_readable(self.database.content(key, &report_value(node)))?;
                Some((self.database.node_name(node), report.closed_port?))
            })
        })?;
        Some(ErrorReply::new(
            ErrorKind::Invalid,
            format!(
                "the standby database on node '{node}' would be cut off from its primary by the upgrade"
            ),
            format!(
                "open TCP port {port} between the nodes, and wait until 'wolfpack status' no longer names it"
            ),
        ))
    }

    pub(super) fn instruct(&self, group: &str, name: &str, instruction: Instruction) -> Change {
        let database = self.database;
        let resource = database.replica_of(group).map_err(|e| refused(&e))?;
        let node = database.node_by_name(name).map_err(|e| refused(&e))?.id;
        let role = |node| {
            if self.members.contains(&node) {
                database.report_of(resource, node).role
            } else {
                Role::Stopped
            }
        };
        let record = database.record_of(resource);
        let (record, primary) = record
            .and_then(|record| Some((record, record.primary()?)))
            .filter(|&(_, primary)| role(primary) == Role::Primary)
            .ok_or_else(|| invalid(format!("group '{group}' has no primary; bring it online")))?;
        let is_asynchronous =
            Options::read(&resource.properties).is_ok_and(|o| o.is_asynchronous(name));
        let obstacle =
            match instruction {
                Instruction::Synchronous | Instruction::Rebuild if node == primary => {
                    Some("has the primary")
                }
                // The server of a damaged copy may not start.
                Instruction::Rebuild => (!database.instance_nodes(resource.group).contains(&node))
                    .then_some("has no copy"),
                Instruction::Synchronous if is_asynchronous => {
                    Some("is named in the property 'asynchronous'")
                }
                _ => (![Role::Standby, Role::Primary].contains(&role(node)))
                    .then_some("runs no server"),
            };
        if let Some(obstacle) = obstacle {
            return Err(invalid(format!("in group '{group}', node '{name}' {obstacle}")));
        }
        let key = replica::key(resource.id);
        let order = set(key.clone(), &instruction_value(node), &instruction);
        Ok(one(record.standing.unchanged_in(&key), order))
    }
}
