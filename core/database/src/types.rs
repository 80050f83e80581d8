//! The cluster's resource types: built-in types, and types registered in the tree, whose schemas
//! are decoded once. A type's traits describe any special handling; no code here or in higher
//! layers recognises a type by name.

use std::collections::BTreeMap;

use wolfpack_admin::files;
use wolfpack_admin::instances::is_instance;
use wolfpack_kinds as kinds;
use wolfpack_kinds::schema::{
    REGISTRY_KEY, SCHEMA_VALUE, TRAITS_VALUE, Traits, TypeSchema, UNIQUE_VALUE,
};
use wolfpack_kinds::sole::Sole;
use wolfpack_types::facts::{DOUBTS, LACKED_DATA, LACKING, LOCAL_DATA, Readiness};
use wolfpack_types::objects::{Group, Resource, ResourceType};
use wolfpack_types::tree::TreeOp;
use wolfpack_types::update::Refusal;
use wolfpack_types::{GroupId, NodeId};

use super::Database;
use super::lookup::unknown;

/// The registered types, by name. A function of the tree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Types(BTreeMap<String, TypeSchema>);

impl Types {
    fn schema(&self, kind: ResourceType) -> Option<&TypeSchema> {
        // A plug-in that is older than a built-in type keeps its name.
        self.0.get(kind.name()).or_else(|| kinds::built_in(kind.name()))
    }

    /// What a resource has for itself. A definition has it for its instances.
    pub(super) fn sole(&self, resource: &Resource) -> Vec<Sole> {
        let schema = if is_instance(&resource.name) { None } else { self.schema(resource.kind) };
        schema.map_or_else(Vec::new, |schema| Sole::of(schema, &resource.properties))
    }
}

/// The registered type that a key of the tree is about.
fn name_in(key: &str) -> Option<&str> {
    key.strip_prefix(REGISTRY_KEY)?.strip_prefix('/')
}

impl Database {
    /// What a type says of itself; none if it is not registered, or what is in its place in the tree is no schema.
    pub fn schema(&self, kind: ResourceType) -> Option<&TypeSchema> {
        self.index.types.schema(kind)
    }

    /// All types, the built-in ones first.
    pub fn resource_types(&self) -> impl Iterator<Item = &TypeSchema> + Clone {
        kinds::all().iter().chain(self.index.types.0.values())
    }

    /// # Errors
    /// [`Refusal::Unknown`], with the name that may have been meant.
    pub fn type_by_name(&self, name: &str) -> Result<(ResourceType, &TypeSchema), Refusal> {
        let known = ResourceType::parse(name).and_then(|kind| Some((kind, self.schema(kind)?)));
        known.ok_or_else(|| unknown("resource type", name, self.resource_types().map(|t| &*t.name)))
    }

    /// Whether resources of a type reserve a disk for their node.
    pub fn has_disk(&self, resource: &Resource) -> bool {
        self.schema(resource.kind).is_some_and(|schema| schema.traits.disk.is_some())
    }

    /// The disk that a resource names.
    pub fn disk_of<'a>(&self, resource: &'a Resource) -> Option<&'a String> {
        self.schema(resource.kind)?.disk(&resource.properties)
    }

    /// What a node says that it lacks for resources, in words, with their groups.
    pub fn lacking(&self, node: NodeId) -> impl Iterator<Item = (GroupId, &str)> {
        self.entries(LACKING, node).iter().filter_map(|entry| {
            let (name, what) = entry.split_once(' ')?;
            Some((self.resources.get(&self.index.resource(name)?)?.group, what))
        })
    }

    /// What a node's copy of the group's files, or its rehearsal, shows to be missing. Unlike
    /// [`Self::lacking`], this never keeps a group from being tried.
    pub fn doubt(&self, group: &Group, node: NodeId) -> Option<&str> {
        let key = files::key(group.id);
        if let Some(newest) = self.content(&key, files::NEWEST_VALUE)
            && self.content(&key, &files::has_value(&self.node_name(node))) != Some(newest)
            && !self.files_of(group.id, files::PATHS).is_empty()
        {
            return Some("the newest files");
        }
        let said = self.entries(DOUBTS, node);
        said.iter().find_map(|entry| entry.strip_prefix(&group.name)?.strip_prefix(' '))
    }

    /// The place of data that only the group's owner has, by its own report. An eviction gives that data up.
    pub fn local_data(&self, group: &Group) -> Option<&str> {
        let owner = self.nodes.get(&group.owner?.node).filter(|node| !node.evicted)?;
        self.said_of(group, owner.id, LOCAL_DATA)
    }

    /// What the node lacks to use the group's data, such as the mount of a NAS, by its own report.
    pub fn lacked_data(&self, group: &Group, node: NodeId) -> Option<&str> {
        self.said_of(group, node, LACKED_DATA)
    }

    fn said_of(&self, group: &Group, node: NodeId, fact: Readiness) -> Option<&str> {
        let said = self.entries(fact, node);
        let id = group.id.to_string();
        said.iter().find_map(|entry| entry.strip_prefix(&id)?.strip_prefix(' '))
    }

    /// The names of those nodes that have recorded something in this value of their readiness.
    pub fn reporting<'a>(
        &self,
        nodes: impl IntoIterator<Item = &'a NodeId>,
        fact: Readiness,
    ) -> Vec<String> {
        let reports = |node: &&NodeId| !self.entries(fact, **node).is_empty();
        nodes.into_iter().filter(reports).map(|&node| self.node_name(node)).collect()
    }

    /// Whether resources of a type bring an address to their node.
    pub fn has_address(&self, resource: &Resource) -> bool {
        self.schema(resource.kind).is_some_and(|schema| schema.traits.address.is_some())
    }

    /// The address that a resource brings.
    pub fn address_of<'a>(&self, resource: &'a Resource) -> Option<&'a String> {
        self.schema(resource.kind)?.address(&resource.properties)
    }

    /// A registered type as an operation on the tree would have it, if that gives it traits.
    pub fn redefined(&self, op: &TreeOp) -> Option<TypeSchema> {
        let TreeOp::SetValue { key, name, value } = op else { return None };
        let schema = self.index.types.0.get(name_in(key)?)?;
        if name != TRAITS_VALUE {
            return None;
        }
        Some(TypeSchema { traits: Traits::of_value(Some(value)), ..schema.clone() })
    }

    /// Brings the index in line with a registered type that may have changed.
    pub(super) fn reindex_type(&mut self, key: &str) {
        let Some(name) = name_in(key) else { return };
        let schema = self.registration(name);
        let Self { index, resources, .. } = self;
        if index.types.0.get(name) == schema.as_ref() {
            return;
        }
        match schema {
            Some(schema) => index.types.0.insert(name.to_owned(), schema),
            None => index.types.0.remove(name),
        };
        for resource in resources.values().filter(|r| r.kind.name() == name) {
            index.holders.resource(resource.id, index.types.sole(resource));
        }
    }

    /// A registered type as the tree has it.
    fn registration(&self, name: &str) -> Option<TypeSchema> {
        let value = |value: &str| self.content(&format!("{REGISTRY_KEY}/{name}"), value);
        let schema = TypeSchema::of_value(value(SCHEMA_VALUE)?)
            .ok()
            .filter(|s| s.name == name && !s.is_built_in())?;
        let unique = TypeSchema::unique_of(value(UNIQUE_VALUE));
        Some(TypeSchema { unique, traits: Traits::of_value(value(TRAITS_VALUE)), ..schema })
    }
}
