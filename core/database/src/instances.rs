//! Definitions, their instances, and the groups that need them.
//!
//! The rows of groups cannot gain fields. So the nodes of a definition are in the tree, an instance has
//! its node as its only preferred owner, and what a group needs is among the groups that it starts after.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_admin::instances::{self, ALL, EVERY, ON_STANDBY};
use wolfpack_kinds::sole::Sole;
use wolfpack_types::objects::{Group, Resource, Wanted};
use wolfpack_types::policy::{POLICIES_KEY, Rejection};
use wolfpack_types::tree::TreeValue;
use wolfpack_types::update::{Object, Refusal, Update};
use wolfpack_types::{GroupId, Guid, NodeId, ResourceId, checkpoints};

use super::Database;
use super::check::invalid;

/// What the tree has of this.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Definitions {
    every: BTreeMap<GroupId, String>,
    on_standby: BTreeSet<GroupId>,
}

/// The identity of a definition's instance on a node, and that of the instance's definition.
pub fn counterpart(id: Guid, node: NodeId) -> Guid {
    Guid(id.0 ^ u128::from(node.get()).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835))
}

/// The node of an instance; none for any other group.
pub fn node_of_instance(group: &Group) -> Option<NodeId> {
    if instances::is_instance(&group.name) { group.policy.preferred.first().copied() } else { None }
}

impl Database {
    pub(super) fn reindex_definition(&mut self, key: &str) {
        let id = key.strip_prefix(POLICIES_KEY).and_then(|rest| rest.strip_prefix('/'));
        let Some(id) = id.and_then(|id| u128::from_str_radix(id, 16).ok()) else { return };
        let text = |name| match self.content(key, name) {
            Some(TreeValue::Sz(text)) => Some(text.clone()),
            _ => None,
        };
        let id = GroupId(Guid(id));
        let every = text(EVERY);
        let on_standby = text(ON_STANDBY);
        let index = &mut self.index.definitions;
        index.every.remove(&id);
        index.every.extend(every.map(|nodes| (id, nodes)));
        index.on_standby.remove(&id);
        index.on_standby.extend(on_standby.filter(|value| value == "yes").map(|_| id));
    }

    pub fn has_definitions(&self) -> bool {
        !self.index.definitions.every.is_empty()
    }

    /// The nodes of a definition as they were given; none for any other group.
    pub fn every(&self, group: GroupId) -> Option<&str> {
        self.index.definitions.every.get(&group).map(String::as_str)
    }

    pub fn is_on_standby(&self, group: GroupId) -> bool {
        self.index.definitions.on_standby.contains(&group)
    }

    /// The nodes that are to have an instance of the group.
    #[must_use]
    pub fn instance_nodes(&self, group: GroupId) -> Vec<NodeId> {
        let Some(every) = self.every(group) else { return Vec::new() };
        let named = |name: &str| every == ALL || every.split(',').any(|one| one.trim() == name);
        self.active_nodes().filter(|node| named(&node.name)).map(|node| node.id).collect()
    }

    pub fn instance(&self, definition: GroupId, node: NodeId) -> Option<&Group> {
        self.groups.get(&GroupId(counterpart(definition.0, node)))
    }

    pub fn resource_instance(&self, definition: ResourceId, node: NodeId) -> Option<&Resource> {
        self.resources.get(&ResourceId(counterpart(definition.0, node)))
    }

    /// The definition of an instance, or else the group itself.
    pub fn definition<'a>(&'a self, group: &'a Group) -> &'a Group {
        node_of_instance(group).and_then(|node| self.instance(group.id, node)).unwrap_or(group)
    }

    /// The definitions whose instances a group needs on its node.
    pub fn needs(&self, group: &Group) -> Vec<&Group> {
        if !self.has_definitions() {
            return Vec::new();
        }
        let mut ids = self.definition(group).policy.after.clone();
        ids.extend(self.promoted_by(group.id).map(|of| of.id));
        ids.iter()
            .filter(|&&id| self.every(id).is_some())
            .filter_map(|id| self.groups.get(id))
            .collect()
    }

    /// The groups that need this instance; none for any other group.
    pub fn users_of(&self, id: GroupId) -> Vec<GroupId> {
        let Some(instance) = self.groups.get(&id).filter(|g| node_of_instance(g).is_some()) else {
            return Vec::new();
        };
        let definition = self.definition(instance).id;
        let beside = self.groups.values().filter(|g| g.owner == instance.owner);
        beside
            .filter(|g| self.needs(g).iter().any(|needed| needed.id == definition))
            .map(|g| g.id)
            .collect()
    }

    /// Whether the node's instance is to run, and `runs` holds for all of its resources that are.
    pub fn instance_runs(
        &self,
        definition: &Group,
        node: NodeId,
        runs: impl Fn(&Resource) -> bool,
    ) -> bool {
        let mut wanted =
            self.resources_in(definition.id).filter(|r| r.wanted == Wanted::Online).peekable();
        self.instance(definition.id, node).is_some_and(|g| g.wanted == Wanted::Online)
            && wanted.peek().is_some()
            && wanted.all(|r| self.resource_instance(r.id, node).is_some_and(&runs))
    }

    /// Why the instances on a node cannot serve a group at present.
    pub fn need_bars(&self, group: &Group, node: NodeId) -> Option<Rejection> {
        self.needs(group).into_iter().find_map(|needed| {
            let online = self.instance_runs(needed, node, Resource::is_serving);
            let lacks = match self.lacks_good_copy(group, needed, node) {
                true => "an up-to-date copy",
                false if online => return None,
                false => "an online instance",
            };
            Some(Rejection::Lacks { what: format!("{lacks} of group '{}'", needed.name) })
        })
    }

    /// A definition without which the group cannot run, and that does not include the node.
    pub fn absent_from(&self, group: GroupId, node: NodeId) -> Option<&Group> {
        let group = self.groups.get(&group)?;
        if !self.has_definitions() {
            return None;
        }
        let mut all = self.needs(group).into_iter().chain(self.every(group.id).map(|_| group));
        all.find(|definition| !self.instance_nodes(definition.id).contains(&node))
    }

    pub fn check_every(&self, nodes: &str) -> Result<(), String> {
        if nodes == ALL || !self.node_ids(nodes)?.is_empty() {
            Ok(())
        } else {
            Err(format!("expected nodes, separated by commas, or '{ALL}'"))
        }
    }

    /// Refuses for a definition what makes sense only on one node.
    pub(super) fn check_defined(&self, resource: &Resource) -> Result<(), String> {
        if self.every(resource.group).is_none() {
            return Ok(());
        }
        let claims = self.index.types.sole(resource);
        let is_single = self.has_disk(resource)
            || self.has_address(resource)
            || self.is_guest(resource)
            || self.promotes(resource).is_some()
            || claims.iter().any(|sole| matches!(sole, Sole::Address(_)));
        let why = match () {
            () if is_single => "its type can be online on one node only",
            () if resource.properties.contains_key(checkpoints::NAME) => {
                "checkpoints need one owner"
            }
            () if !resource.placing.possible_owners.is_empty() => {
                "'group set --every' chooses them"
            }
            () => return Ok(()),
        };
        Err(format!("group '{}' runs on several nodes, and {why}", self.group_name(resource.group)))
    }

    /// Refuses an update that would part a definition from its instances, or from what needs it.
    pub(super) fn check_definitions(&self, update: &Update) -> Result<(), Refusal> {
        let group_of = |id: &ResourceId| self.resources.get(id).map(|r| r.group);
        let concerned: Vec<GroupId> = match update {
            Update::Rename { object: Object::Group(id), .. } => vec![*id],
            Update::Rename { object: Object::Resource(id), .. } => Vec::from_iter(group_of(id)),
            Update::MoveResources { resources, to } => {
                resources.iter().filter_map(group_of).chain([*to]).collect()
            }
            Update::DeleteGroup(id) if self.every(*id).is_some() => {
                let mut others = self.groups.values().filter(|g| g.wanted == Wanted::Online);
                let user = others.find(|g| self.needs(g).iter().any(|needed| needed.id == *id));
                return user.map_or(Ok(()), |user| {
                    let user = &self.definition(user).name;
                    let name = self.group_name(*id);
                    Err(invalid(format!("group '{user}' needs '{name}'; take it offline first")))
                });
            }
            _ => return Ok(()),
        };
        concerned.into_iter().find(|&id| self.every(id).is_some()).map_or(Ok(()), |id| {
            let name = self.group_name(id);
            Err(invalid(format!(
                "group '{name}' runs on several nodes, so names and members cannot change; delete and create instead"
            )))
        })
    }
}
