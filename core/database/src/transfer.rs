//! Moves resources to another group.
//!
//! Both groups must have the same owner, and neither may be moving. The instance that would know of
//! anything still running for a resource then stays responsible for it, and no second node becomes
//! involved without P7.

use std::collections::BTreeSet;

use wolfpack_types::objects::{ResourceState, Wanted};
use wolfpack_types::update::{Refusal, Update};
use wolfpack_types::{GroupId, ResourceId};

use super::Database;
use super::apply::Touched;
use super::check::invalid;

impl Database {
    /// The update that brings a resource to a group.
    pub fn resource_move(&self, resource: &str, group: &str) -> Result<Update, Refusal> {
        let resources = self.connected(self.resource_by_name(resource)?.id).into_iter().collect();
        Ok(Update::MoveResources { resources, to: self.group_by_name(group)?.id })
    }

    /// A resource, and all that dependencies lead to from it, in both directions.
    fn connected(&self, first: ResourceId) -> BTreeSet<ResourceId> {
        let mut all = BTreeSet::new();
        let mut open = vec![first];
        while let Some(id) = open.pop() {
            if all.insert(id) {
                open.extend(self.resources.get(&id).into_iter().flat_map(|r| &r.depends_on));
                open.extend(self.index.dependents(id));
            }
        }
        all
    }

    /// Structure.
    pub(super) fn possible_transfer(&self, ids: &[ResourceId], to: GroupId) -> Result<(), Refusal> {
        let first = self.resource(*ids.first().ok_or_else(|| invalid("no resource is named"))?)?;
        let from = self.group(first.group)?;
        let to = self.group(to)?;
        if from.id == to.id {
            return Err(invalid(format!(
                "resource '{}' is already in group '{}'",
                first.name, to.name
            )));
        }
        if !self.connected(first.id).iter().eq(ids) {
            return Err(Refusal::Busy("dependencies have changed meanwhile; try again".into()));
        }
        if let Some(group) = [from, to].into_iter().find(|g| g.moving.is_some() || g.released) {
            let name = &group.name;
            return Err(Refusal::Busy(format!(
                "group '{name}' is moving to another node; try again"
            )));
        }
        if from.owner != to.owner {
            return Err(Refusal::State(format!(
                "groups '{}' and '{}' are not on the same node; move one of them first",
                from.name, to.name
            )));
        }
        Ok(())
    }

    /// What runs knows its group by name, and what has failed may not have ended.
    pub(super) fn check_at_rest(&self, ids: &[ResourceId]) -> Result<(), Refusal> {
        for &id in ids {
            self.check_stopped(id)?;
            let resource = self.resource(id)?;
            let name = &resource.name;
            if resource.state != ResourceState::Offline {
                return Err(Refusal::State(format!(
                    "resource '{name}' has failed; take it offline first"
                )));
            }
        }
        let group = ids.first().and_then(|id| self.resources.get(id)).map(|r| r.group);
        let stray = group.into_iter().flat_map(|g| self.strays(g)).find(|id| ids.contains(id));
        match stray.and_then(|id| self.resources.get(&id)) {
            None => Ok(()),
            Some(resource) => Err(Refusal::State(format!(
                "work of resource '{}' may have outlived a restart of its node's cluster service; \
                 move its group to another node first",
                resource.name
            ))),
        }
    }

    pub(super) fn transfer(&mut self, ids: &[ResourceId], to: GroupId, touched: &mut Touched) {
        for id in ids {
            if let Some(resource) = self.resources.get_mut(id) {
                (resource.group, resource.wanted) = (to, Wanted::Offline);
                touched.resource(*id);
            }
        }
    }
}
