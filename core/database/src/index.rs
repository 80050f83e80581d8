//! Secondary indexes: names, the resources of each group, and dependents. [`Database::reindex`]
//! keeps them consistent with the objects, so that no update scans all objects.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_admin::mirror::Mirror;
use wolfpack_types::{GroupId, ResourceId};

use super::instances::Definitions;
use super::key::Key;
use super::sole::Holders;
use super::types::Types;
use super::{Database, work};

/// What the index knows of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Facts {
    name: String,
    group: GroupId,
    depends_on: Vec<ResourceId>,
}

/// The index. A function of the groups, the resources, and the disks, mirrors and types of the tree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Index {
    group_names: BTreeMap<String, GroupId>,
    resource_names: BTreeMap<String, ResourceId>,
    members: BTreeSet<(GroupId, ResourceId)>,
    /// (the one depended on, the one that depends).
    dependents: BTreeSet<(ResourceId, ResourceId)>,
    /// (the group that starts first, the one that starts after it).
    followers: BTreeSet<(GroupId, GroupId)>,
    pub(super) holders: Holders,
    pub(super) types: Types,
    pub(super) definitions: Definitions,
    /// By name; or why one cannot be read.
    pub(super) mirrors: BTreeMap<String, Result<Mirror, String>>,
    groups: BTreeMap<GroupId, (String, BTreeSet<GroupId>)>,
    resources: BTreeMap<ResourceId, Facts>,
}

impl Index {
    pub(super) fn group(&self, name: &str) -> Option<GroupId> {
        self.group_names.get(name).copied()
    }

    pub(super) fn resource(&self, name: &str) -> Option<ResourceId> {
        self.resource_names.get(name).copied()
    }

    pub(super) fn members(&self, group: GroupId) -> impl Iterator<Item = ResourceId> {
        let least = (group, ResourceId::default());
        self.members.range(least..).take_while(move |(g, _)| *g == group).map(|&(_, r)| r)
    }

    /// What depends on the resource.
    pub(super) fn dependents(&self, on: ResourceId) -> impl Iterator<Item = ResourceId> {
        let least = (on, ResourceId::default());
        self.dependents.range(least..).take_while(move |(o, _)| *o == on).map(|&(_, r)| r)
    }

    /// The groups that start after this one.
    pub(super) fn followers(&self, of: GroupId) -> impl Iterator<Item = GroupId> {
        let least = (of, GroupId::default());
        self.followers.range(least..).take_while(move |(o, _)| *o == of).map(|&(_, g)| g)
    }

    /// Whether so many groups and resources have as many names.
    pub(super) fn names_are_unique(&self, groups: usize, resources: usize) -> bool {
        self.group_names.len() == groups && self.resource_names.len() == resources
    }

    fn forget_group(&mut self, id: GroupId) {
        let Some((name, after)) = self.groups.remove(&id) else { return };
        if self.group_names.get(&name) == Some(&id) {
            self.group_names.remove(&name);
        }
        for of in after {
            self.followers.remove(&(of, id));
        }
    }

    fn forget_resource(&mut self, id: ResourceId) {
        let Some(old) = self.resources.remove(&id) else { return };
        if self.resource_names.get(&old.name) == Some(&id) {
            self.resource_names.remove(&old.name);
        }
        self.members.remove(&(old.group, id));
        for on in old.depends_on {
            self.dependents.remove(&(on, id));
        }
    }
}

impl Database {
    /// Brings the index in line with an object that may have changed.
    pub(super) fn reindex(&mut self, key: &Key) {
        work::done(1);
        let index = &mut self.index;
        match key {
            Key::Group(id) => {
                let group = self.groups.get(id).map(|g| (&g.name, &g.policy.after));
                if index.groups.get(id).map(|(name, after)| (name, after)) == group {
                    return;
                }
                index.forget_group(*id);
                if let Some((name, after)) = group {
                    index.group_names.insert(name.clone(), *id);
                    index.followers.extend(after.iter().map(|&of| (of, *id)));
                    index.groups.insert(*id, (name.clone(), after.clone()));
                }
            }
            Key::Resource(id) => {
                let resource = self.resources.get(id);
                let sole = resource.map(|r| index.types.sole(r)).unwrap_or_default();
                index.holders.resource(*id, sole);
                let same = match (index.resources.get(id), resource) {
                    (None, None) => true,
                    (Some(old), Some(new)) => {
                        (&old.name, old.group, &old.depends_on)
                            == (&new.name, new.group, &new.depends_on)
                    }
                    _ => false,
                };
                if same {
                    return;
                }
                index.forget_resource(*id);
                if let Some(r) = resource {
                    index.resource_names.insert(r.name.clone(), *id);
                    index.members.insert((r.group, *id));
                    index.dependents.extend(r.depends_on.iter().map(|&on| (on, *id)));
                    index.resources.insert(
                        *id,
                        Facts {
                            name: r.name.clone(),
                            group: r.group,
                            depends_on: r.depends_on.clone(),
                        },
                    );
                }
            }
            Key::Path(path) | Key::Value(path, _) => {
                self.reindex_disk(path);
                self.reindex_mirror(path);
                self.reindex_definition(path);
                self.reindex_type(path);
            }
            _ => {}
        }
    }
}
