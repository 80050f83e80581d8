//! Instructions for the keepers of a replicated group. A keeper checks each again before it acts.

use wolfpack_types::VersionRange;
use wolfpack_types::api::refused;
use wolfpack_types::kinds::replica::Options;
use wolfpack_types::record::set;
use wolfpack_types::replica::{self, Instruction, Role, instruction_value};

use super::{Change, Records, invalid, one};

impl Records<'_> {
    pub(super) fn instruct(&self, group: &str, name: &str, instruction: Instruction) -> Change {
        self.needs_level(VersionRange::FOURTH, "this command")?;
        let database = self.database;
        let resource = database.replica_of(group).map_err(|e| refused(&e))?;
        let node = database.node_by_name(name).map_err(|e| refused(&e))?.id;
        let role = |node| match self.members.contains(&node) {
            true => database.report_of(resource, node).role,
            false => Role::Stopped,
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
