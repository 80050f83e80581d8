//! Named properties of groups, resources and nodes, as the text that administrators read and set.
//!
//! Nodes and groups are referred to by name instead of identity. Each kind of object has one table
//! for reading and one for writing. A change includes the value that the requester saw, so if two
//! administrators change the same property concurrently, one is refused
//! ([`Refusal::Precondition`]).

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use wolfpack_admin::files::{self, EXCEPTIONS, PATHS};
use wolfpack_admin::instances::{EVERY, NEEDS, ON_STANDBY, is_instance};
use wolfpack_types::config::valid_name;
use wolfpack_types::objects::{Cluster, Group, Node, Resource};
use wolfpack_types::policy::{
    FAILBACK_LIMIT, FAILBACK_LIMIT_DEFAULT, PATIENCE, PERIOD_HOURS_MAX, POLICIES_KEY, PRIORITY_MAX,
};
use wolfpack_types::tree::TreeValue;
use wolfpack_types::update::{Object, PropertyChange, Refusal};
use wolfpack_types::{GroupId, NodeId, facts, millis};

use super::check::invalid;
use super::{Database, STRING_BYTES_MAX, circle};

/// Classes of anti-affinity of one group.
const CLASSES_MAX: usize = 16;
/// Changes of one update.
const CHANGES_MAX: usize = 128;
const DAY_MS: u32 = 86_400_000;
const START_WAIT_S_MAX: u16 = 1800;
/// Fewer than a group remembers.
const FAILBACK_LIMIT_MAX: u32 = 50;
const PATIENCE_MS_MAX: u32 = 600_000;

/// Properties by name.
pub type Texts = BTreeMap<String, String>;

/// An object with its changes carried out.
pub(super) enum Changed {
    Group(Box<Group>),
    Resource(Box<Resource>),
    Node(Node),
    Cluster(Cluster),
}

fn yes_or_no(value: &str) -> Result<bool, String> {
    match value {
        "yes" | "true" | "on" => Ok(true),
        "no" | "false" | "off" => Ok(false),
        _ => Err("expected 'yes' or 'no'".into()),
    }
}

const fn shown(yes: bool) -> &'static str {
    if yes { "yes" } else { "no" }
}

fn number<T: FromStr + PartialOrd + ToString>(value: &str, least: T, most: T) -> Result<T, String> {
    match value.parse::<T>() {
        Ok(n) if n >= least && n <= most => Ok(n),
        _ => Err(format!("expected a number from {} to {}", least.to_string(), most.to_string())),
    }
}

/// A number, or a word that stands for none.
fn number_or(value: &str, word: &str, most: u32) -> Result<Option<u32>, String> {
    if value == word {
        return Ok(None);
    }
    number(value, 0, most).map(Some).map_err(|why| format!("{why}, or '{word}'"))
}

fn items(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn texts<const N: usize>(pairs: [(&str, String); N]) -> Texts {
    pairs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

impl Database {
    fn node_names(&self, nodes: impl IntoIterator<Item = NodeId>) -> String {
        nodes.into_iter().map(|n| self.node_name(n)).collect::<Vec<_>>().join(",")
    }

    pub(super) fn node_ids(&self, value: &str) -> Result<Vec<NodeId>, String> {
        let mut ids = Vec::new();
        for name in items(value) {
            let id = self.node_by_name(name).map_err(|e| e.to_string())?.id;
            if ids.contains(&id) {
                return Err(format!("node '{name}' is listed twice"));
            }
            ids.push(id);
        }
        Ok(ids)
    }

    /// How often a group returns to a preferred owner within its failover period.
    pub fn failback_limit(&self, group: GroupId) -> u32 {
        self.get(facts::FAILBACK_LIMIT, group).unwrap_or(FAILBACK_LIMIT_DEFAULT)
    }

    /// The property [`PATHS`] or [`EXCEPTIONS`] of a group.
    #[must_use]
    pub fn files_of(&self, group: GroupId, property: &str) -> &str {
        match self.content(&format!("{POLICIES_KEY}/{group}"), property) {
            Some(TreeValue::Sz(list)) => list,
            _ => "",
        }
    }

    /// The properties of a group.
    pub fn group_properties(&self, group: &Group) -> Texts {
        let p = &group.policy;
        let before = |definitions: bool| {
            let ids = p.after.iter().filter(|&&id| self.every(id).is_some() == definitions);
            let names = ids.filter_map(|id| self.groups.get(id)).map(|g| g.name.as_str());
            names.collect::<Vec<_>>().join(",")
        };
        let mut all = texts([
            ("preferred", self.node_names(p.preferred.iter().copied())),
            ("priority", p.priority.to_string()),
            (
                "failover_threshold",
                p.failover_threshold.map_or_else(|| "auto".into(), |n| n.to_string()),
            ),
            ("failover_period_hours", p.failover_period_hours.to_string()),
            ("failback", p.failback.to_string()),
            ("anti_affinity", p.anti_affinity.iter().cloned().collect::<Vec<_>>().join(",")),
            ("after", before(false)),
            ("start_wait_s", p.start_wait_s.to_string()),
            ("maintenance", shown(p.maintenance).into()),
        ]);
        all.insert(FAILBACK_LIMIT.into(), self.failback_limit(group.id).to_string());
        all.extend([self.patience_property(Some(group.id))]);
        all.insert(NEEDS.into(), before(true));
        all.insert(ON_STANDBY.into(), shown(self.is_on_standby(group.id)).into());
        all.extend([PATHS, EXCEPTIONS].map(|p| (p.into(), self.files_of(group.id, p).into())));
        all.extend(self.every(group.id).map(|nodes| (EVERY.into(), nodes.into())));
        all
    }

    /// The patience of a group, or of the cluster if `group` is none.
    fn patience_property(&self, group: Option<GroupId>) -> (String, String) {
        let set = self.configured_patience(group).map(|patience| millis(patience).to_string());
        (PATIENCE.into(), set.unwrap_or_else(|| "auto".into()))
    }

    fn set_of_group(&self, group: &mut Group, name: &str, value: &str) -> Result<(), String> {
        let p = &mut group.policy;
        match name {
            "preferred" => p.preferred = self.node_ids(value)?,
            "priority" => p.priority = number(value, 0, PRIORITY_MAX)?,
            "failover_threshold" => p.failover_threshold = number_or(value, "auto", u32::MAX)?,
            "failover_period_hours" => {
                p.failover_period_hours = number(value, 0, PERIOD_HOURS_MAX)?;
            }
            "failback" => p.failback = value.parse()?,
            // The same update writes it to the tree.
            FAILBACK_LIMIT => drop(number(value, 1, FAILBACK_LIMIT_MAX)?),
            PATIENCE => drop(number_or(value, "auto", PATIENCE_MS_MAX)?),
            "anti_affinity" => {
                let classes: BTreeSet<String> = items(value).map(Into::into).collect();
                if classes.len() > CLASSES_MAX || !classes.iter().all(|c| valid_name(c)) {
                    return Err(format!(
                        "expected at most {CLASSES_MAX} names, separated by commas"
                    ));
                }
                p.anti_affinity = classes;
            }
            PATHS if self.every(group.id).is_some() && !value.is_empty() => {
                return Err(
                    "files follow one owner: give them to a group that needs this one".into()
                );
            }
            PATHS | EXCEPTIONS => files::check(name, value)?,
            ON_STANDBY => drop(yes_or_no(value)?),
            EVERY if self.every(group.id).is_none() => {
                return Err("only 'group create --every' makes a group for several nodes".into());
            }
            EVERY => self.check_every(value)?,
            "after" | NEEDS => {
                let fits = |id: &GroupId| self.every(*id).is_some() == (name == NEEDS);
                p.after.retain(|id| !fits(id));
                for other in items(value) {
                    let id = self.group_by_name(other).map_err(|e| e.to_string())?.id;
                    if !fits(&id) || is_instance(other) {
                        return Err("'needs' takes groups that run on several nodes, and 'after' the others".into());
                    }
                    p.after.insert(id);
                }
                if let Some(circle) = self.circle(group) {
                    return Err(format!("that is a cycle: {circle}"));
                }
            }
            "start_wait_s" => p.start_wait_s = number(value, 0, START_WAIT_S_MAX)?,
            "maintenance" => p.maintenance = yes_or_no(value)?,
            _ => return Err(unknown_property("group", &self.group_properties(group))),
        }
        Ok(())
    }

    /// A way from the groups that this one waits for back to itself, in words.
    fn circle(&self, group: &Group) -> Option<String> {
        let after = |id| self.groups.get(&id).into_iter().flat_map(|g| &g.policy.after).copied();
        let first = group.policy.after.iter().copied();
        let way = circle::find(group.id, first, after, |id| self.index.followers(id))?;
        Some(circle::words(&group.name, way.into_iter().map(|id| self.group_name(id)), "after"))
    }

    /// The common properties of a resource.
    pub fn resource_properties(&self, resource: &Resource) -> Texts {
        let p = &resource.policy;
        let placing = &resource.placing;
        let retry =
            if p.retry_period_ms == 0 { "never".into() } else { p.retry_period_ms.to_string() };
        texts([
            ("possible_owners", self.node_names(placing.possible_owners.iter().copied())),
            ("weight", placing.weight.to_string()),
            ("maintenance", shown(placing.maintenance).into()),
            ("restart_action", p.restart_action.to_string()),
            ("restart_threshold", p.restart_threshold.to_string()),
            ("restart_period_ms", p.restart_period_ms.to_string()),
            ("restart_delay_ms", p.restart_delay_ms.to_string()),
            ("retry_period_ms", retry),
            ("looks_alive_ms", p.looks_alive_ms.to_string()),
            ("is_alive_ms", p.is_alive_ms.to_string()),
            ("pending_timeout_ms", p.pending_timeout_ms.to_string()),
        ])
    }

    /// Those, the private ones, and its dependencies.
    pub fn all_properties(&self, resource: &Resource) -> Texts {
        let mut all = self.resource_properties(resource);
        all.extend(resource.properties.clone());
        all.insert("depends_on".into(), self.dependencies(resource).join(","));
        all
    }

    fn set_of_resource(&self, r: &mut Resource, name: &str, value: &str) -> Result<(), String> {
        let p = &mut r.policy;
        let placing = &mut r.placing;
        match name {
            "possible_owners" => {
                placing.possible_owners = self.node_ids(value)?.into_iter().collect();
            }
            "depends_on" => self.set_dependencies(r, value)?,
            "weight" => placing.weight = number(value, 0, 1_000_000)?,
            "maintenance" => placing.maintenance = yes_or_no(value)?,
            "restart_action" => p.restart_action = value.parse()?,
            "restart_threshold" => p.restart_threshold = number(value, 0, u32::MAX)?,
            "restart_period_ms" => p.restart_period_ms = number(value, 0, DAY_MS)?,
            "restart_delay_ms" => p.restart_delay_ms = number(value, 0, DAY_MS)?,
            "retry_period_ms" => {
                p.retry_period_ms = number_or(value, "never", DAY_MS)?.unwrap_or(0);
            }
            "looks_alive_ms" => p.looks_alive_ms = number(value, 100, DAY_MS)?,
            "is_alive_ms" => p.is_alive_ms = number(value, 100, DAY_MS)?,
            "pending_timeout_ms" => p.pending_timeout_ms = number(value, 100, DAY_MS)?,
            // A property of its type: the locker looks at the schema.
            _ if value.is_empty() => {
                r.properties.remove(name);
            }
            _ => {
                r.properties.insert(name.into(), value.into());
            }
        }
        Ok(())
    }

    /// The properties of a node.
    pub fn node_properties(node: &Node) -> Texts {
        let p = &node.policy;
        texts([
            ("site", p.site.clone()),
            ("capacity", p.capacity.map_or_else(|| "any".into(), |n| n.to_string())),
            ("maintenance", shown(p.maintenance).into()),
        ])
    }

    /// The properties of the cluster.
    pub fn cluster_properties(&self, cluster: &Cluster) -> Texts {
        let mut all = texts([("maintenance", shown(cluster.maintenance).into())]);
        all.extend([self.patience_property(None)]);
        all
    }

    fn set_of_cluster(&self, cluster: &mut Cluster, name: &str, value: &str) -> Result<(), String> {
        match name {
            "maintenance" => cluster.maintenance = yes_or_no(value)?,
            PATIENCE => drop(number_or(value, "auto", PATIENCE_MS_MAX)?),
            _ => return Err(unknown_property("cluster", &self.cluster_properties(cluster))),
        }
        Ok(())
    }

    fn cluster_or_refusal(&self) -> Result<&Cluster, Refusal> {
        self.cluster.as_ref().ok_or_else(|| invalid("there is no cluster yet"))
    }

    fn set_of_node(node: &mut Node, name: &str, value: &str) -> Result<(), String> {
        match name {
            "site" if value.is_empty() || valid_name(value) => node.policy.site = value.into(),
            "site" => return Err("expected a name of letters, digits, '-', '_', '.'".into()),
            "capacity" => node.policy.capacity = number_or(value, "any", u32::MAX)?,
            "maintenance" => node.policy.maintenance = yes_or_no(value)?,
            _ => return Err(unknown_property("node", &Self::node_properties(node))),
        }
        Ok(())
    }

    /// All properties of an object, private ones included, and the object in words.
    pub fn properties_of(&self, object: Object) -> Result<(String, Texts), Refusal> {
        Ok(match object {
            Object::Group(id) => {
                let group = self.group(id)?;
                (format!("group '{}'", group.name), self.group_properties(group))
            }
            Object::Resource(id) => {
                let resource = self.resource(id)?;
                (format!("resource '{}'", resource.name), self.all_properties(resource))
            }
            Object::Node(id) => {
                let node =
                    self.nodes.get(&id).ok_or_else(|| invalid(format!("there is no node {id}")))?;
                (format!("node '{}'", node.name), Self::node_properties(node))
            }
            Object::Cluster => {
                let cluster = self.cluster_or_refusal()?;
                (format!("cluster '{}'", cluster.name), self.cluster_properties(cluster))
            }
        })
    }

    /// Whether a property of an object may contain a password.
    fn is_secret(&self, object: Object, name: &str) -> bool {
        let Object::Resource(id) = object else { return false };
        self.resources.get(&id).is_some_and(|resource| {
            let common =
                name == "depends_on" || self.resource_properties(resource).contains_key(name);
            !common
                && wolfpack_kinds::redaction::is_secret_property(&resource.kind.to_string(), name)
        })
    }

    /// The object as it would be after these changes.
    ///
    /// # Errors
    /// A value that makes no sense, or that another administrator has changed meanwhile.
    pub(super) fn changed(
        &self,
        object: Object,
        changes: &[PropertyChange],
    ) -> Result<Changed, Refusal> {
        let (what, now) = self.properties_of(object)?;
        if changes.len() > CHANGES_MAX {
            return Err(invalid(format!(
                "{} properties are too many for one request",
                changes.len()
            )));
        }
        let mut changed = match object {
            Object::Group(id) => Changed::Group(Box::new(self.group(id)?.clone())),
            Object::Resource(id) => Changed::Resource(Box::new(self.resource(id)?.clone())),
            Object::Node(id) => {
                Changed::Node(self.nodes.get(&id).cloned().ok_or_else(|| invalid("no node"))?)
            }
            Object::Cluster => Changed::Cluster(self.cluster_or_refusal()?.clone()),
        };
        for PropertyChange { name, was, value } in changes {
            let found = now.get(name).map_or("", String::as_str);
            if found != was && found != value {
                let what = format!("'{name}' of {what}");
                if self.is_secret(object, name) {
                    return Err(Refusal::other_secret(what));
                }
                let wanted = format!("'{was}' (to become '{value}')");
                return Err(Refusal::Precondition { what, wanted, found: format!("'{found}'") });
            }
            let kind =
                if let Changed::Resource(resource) = &changed { resource.kind.name() } else { "" };
            let limit = wolfpack_kinds::bytes_max(kind, name).unwrap_or(STRING_BYTES_MAX);
            if name.len().max(value.len()) > limit {
                return Err(invalid(format!("a property has at most {limit} bytes")));
            }
            let set = match &mut changed {
                Changed::Group(group) => self.set_of_group(group, name, value),
                Changed::Resource(resource) => self.set_of_resource(resource, name, value),
                Changed::Node(node) => Self::set_of_node(node, name, value),
                Changed::Cluster(cluster) => self.set_of_cluster(cluster, name, value),
            };
            set.map_err(|why| {
                let shown: String = value.chars().take(80).flat_map(char::escape_debug).collect();
                let name: String = name.chars().take(80).flat_map(char::escape_debug).collect();
                invalid(format!("{what}: {name} cannot be '{shown}': {why}"))
            })?;
        }
        Ok(changed)
    }
}

fn unknown_property(what: &str, known: &Texts) -> String {
    let known = known.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
    format!("a {what} has no such property; its properties are: {known}")
}
