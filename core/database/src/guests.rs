//! Virtual machines, read from the tree (P15). The core only waits for their records.

use wolfpack_admin::guest::{
    self, GuestStatus, NEEDS_VALUE, PROGRESS_VALUE, RECORD_VALUE, Record, Stage, Way,
};
use wolfpack_admin::programs::GUESTS;
use wolfpack_types::event::Cause;
use wolfpack_types::objects::{Group, Resource, ResourceState};
use wolfpack_types::record::if_readable;
use wolfpack_types::update::{Refusal, Update};
use wolfpack_types::{GroupId, NodeId};

use super::Database;
use super::check::invalid;
use super::moves::planned_move;

impl Database {
    pub(super) fn is_guest(&self, resource: &Resource) -> bool {
        self.schema(resource.kind).is_some_and(|schema| schema.traits.migrates)
    }

    pub(crate) fn guest_of(&self, group: GroupId) -> Option<&Resource> {
        self.resources_in(group).find(|r| self.is_guest(r))
    }

    fn stage_of(&self, resource: &Resource) -> Stage {
        if_readable::<Record>(self.content(&guest::key(resource.id), RECORD_VALUE))
            .unwrap_or_default()
            .stage
    }

    /// V4: the guest for which a planned move waits, as long as it runs.
    pub fn awaited_guest(&self, group: &Group) -> Option<&Resource> {
        planned_move(group)?;
        self.guest_of(group.id).filter(|r| !self.stage_of(r).lets_go())
    }

    /// Whether the group's guest is paused on this node.
    pub fn has_migrated(&self, group: GroupId, node: NodeId) -> bool {
        self.guest_of(group)
            .is_some_and(|r| self.stage_of(r) == Stage::Sent { to: self.node_name(node) })
    }

    /// None: the group has no guest that has run.
    pub fn way_to(&self, group: GroupId, node: NodeId) -> Option<Way> {
        let key = guest::key(self.guest_of(group).filter(|r| r.state == ResourceState::Online)?.id);
        self.content(&key, NEEDS_VALUE)?;
        let silent = || Way::Impossible("wolfpack-guests has not answered there".into());
        if !self.reporting([&node], GUESTS.silent).is_empty() {
            return Some(silent());
        }
        let way = self.content(&key, &guest::way_value(&self.node_name(node)));
        Some(if_readable(way).unwrap_or_else(silent))
    }

    pub fn guest_status(
        &self,
        group: &Group,
        others: impl Iterator<Item = NodeId>,
    ) -> Option<GuestStatus> {
        let resource = self.guest_of(group.id)?;
        let (progress, failure) = match self.stage_of(resource) {
            Stage::Sends { .. } if group.moving.is_some() => {
                (if_readable(self.content(&guest::key(resource.id), PROGRESS_VALUE)), None)
            }
            Stage::Stays { to, why } => {
                (None, Some(format!("its migration to node {to} has failed: {why}")))
            }
            _ => (None, None),
        };
        let value = |name| self.content(&guest::key(resource.id), name);
        let is_silent =
            !self.reporting(group.owner.iter().map(|owner| &owner.node), GUESTS.silent).is_empty();
        let trouble = if is_silent {
            Some("wolfpack-guests does not work on its owner, so no change is recorded".into())
        } else {
            if_readable(value(guest::TROUBLE_VALUE))
        };
        Some(GuestStatus {
            pace: if_readable(value(guest::PACE_VALUE)).filter(|_| progress.is_some()),
            trouble: trouble.filter(|_| resource.state == ResourceState::Online),
            resource: resource.name.clone(),
            progress,
            failure,
            by_request: group
                .moving
                .as_ref()
                .is_some_and(|moving| moving.cause == Cause::Administrator),
            ways: others
                .filter_map(|node| Some((self.node_name(node), self.way_to(group.id, node)?)))
                .collect(),
        })
    }

    /// Of two guests in a group, one could migrate and the other stay.
    pub(super) fn check_guests(&self, update: &Update) -> Result<(), Refusal> {
        let group = match update {
            Update::CreateResource(resource) if self.is_guest(resource) => resource.group,
            Update::MoveResources { resources, to }
                if resources
                    .iter()
                    .filter_map(|id| self.resources.get(id))
                    .any(|r| self.is_guest(r)) =>
            {
                *to
            }
            _ => return Ok(()),
        };
        self.guest_of(group).map_or(Ok(()), |other| {
            Err(invalid(format!(
                "group '{}' has the virtual machine '{}'; each needs a group of its own",
                self.group_name(group),
                other.name
            )))
        })
    }
}
