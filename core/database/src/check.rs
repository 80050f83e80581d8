//! Update validation: the locker checks structure and all limits; every node checks only the
//! structure when it applies the update.
//!
//! All nodes must reach the same structural verdict at a given log position, so that check never
//! reads volatile state. Limits may differ between versions and bind only the locker.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_admin::instances::{definition, is_instance};
use wolfpack_kinds as kinds;
use wolfpack_kinds::properties::outside;
use wolfpack_kinds::schema::{TypeSchema, check_properties};
use wolfpack_types::config::valid_name;
use wolfpack_types::objects::{
    Cluster, Group, Node, OBJECTS_MAX, Policy, Resource, ResourceState, ResourceType, Wanted,
};
use wolfpack_types::tree::{
    Transaction, TreeOp, check_key, check_name as check_name_of_value, check_value,
};
use wolfpack_types::update::{LogEntry, Refusal, Update};
use wolfpack_types::version::UPGRADE_FIRST;
use wolfpack_types::{GroupId, NodeId, NodeInc, ResourceId, Rule, Rules, VersionRange};

use super::properties::Changed;
use super::undo::Undo;
use super::{Database, STRING_BYTES_MAX};

/// Parts of one batch: a group with all its resources fits.
const BATCH_MAX: usize = 2 * OBJECTS_MAX;
/// Dependencies, and properties, of one resource.
const ENTRIES_MAX: usize = 64;

pub(super) fn invalid(why: impl Into<String>) -> Refusal {
    Refusal::Invalid(why.into())
}

/// Refuses to name an object that is gone; there is no name left to guess at.
fn gone(what: &str, id: impl ToString) -> Refusal {
    Refusal::Unknown { what: what.into(), name: id.to_string(), hint: " (any more)".into() }
}

impl Database {
    /// The locker's evaluation of an update against this database.
    ///
    /// # Errors
    /// Why it must not be carried out, in words for the one who asked.
    pub fn check(&mut self, update: &Update) -> Result<(), Refusal> {
        self.check_by(&Rules::ALL, update)
    }

    /// The same, by these rules.
    pub fn check_by(&mut self, rules: &Rules, update: &Update) -> Result<(), Refusal> {
        let once = rules.holds(Rule::GiveOnce);
        let parts = match update {
            Update::Batch(parts) => parts.as_slice(),
            Update::Tree(_) => std::slice::from_ref(update),
            _ => {
                self.check_one(update)?;
                return if once { self.granted(update) } else { Ok(()) };
            }
        };
        if parts.len() > BATCH_MAX {
            return Err(invalid(format!("a batch of {} updates is too large", parts.len())));
        }
        // Each part on what the ones before it leave; then all is taken back.
        let mut undo = Undo::begin(self);
        let mut claims = Vec::new();
        let result = parts.iter().try_for_each(|part| {
            self.check_one(part)?;
            claims.extend(self.new_claims(part).map(|claim| (0, claim)));
            let entry = LogEntry {
                ballot: self.ballot,
                seq: self.seq.next(),
                wall_ms: 0,
                request: None,
                update: part.clone(),
                cause: None,
            };
            self.apply_on_trial(&entry, &mut undo)?;
            if matches!(part, Update::Tree(_)) { self.tree.check_room() } else { Ok(()) }
        });
        let denied = self.not_granted(&claims).into_iter().next();
        self.take_back(undo);
        result?;
        match denied {
            Some((_, why)) if once => Err(why),
            _ => Ok(()),
        }
    }

    /// The same for one part of several, but for what only one resource may have: that is looked at when all
    /// parts are carried out ([`Database::not_granted`]).
    pub fn check_one(&self, update: &Update) -> Result<(), Refusal> {
        if update.is_volatile() {
            return self.possible_volatile(update);
        }
        self.possible(update)?;
        self.check_definitions(update)?;
        self.check_guests(update)?;
        match update {
            Update::CreateCluster { cluster, nodes } => check_cluster(cluster, nodes),
            Update::CreateGroup(group) => {
                check_name("group", definition(&group.name))?;
                self.check_room()
            }
            Update::CreateResource(resource) => {
                self.check_room()?;
                check_resource(resource, self.schema(resource.kind))?;
                self.check_outside(resource, None)?;
                self.check_type(resource)
            }
            // The leader waits for that, unless its node is lost.
            Update::DeleteResource(id) if is_instance(&self.resource(*id)?.name) => Ok(()),
            Update::DeleteResource(id) => self.check_stopped(*id),
            Update::MoveResources { resources, .. } => self.check_at_rest(resources),
            Update::Rename { object, name } => {
                check_name("group or resource", name)?;
                self.check_name_unused(*object)
            }
            Update::SetProperties { object, changes } => match self.changed(*object, changes)? {
                Changed::Resource(resource) => {
                    check_resource(&resource, self.schema(resource.kind))?;
                    self.check_outside(&resource, self.resources.get(&resource.id))?;
                    self.check_goes_on(&resource)?;
                    self.check_type(&resource)
                }
                Changed::Group(_) | Changed::Node(_) | Changed::Cluster(_) => Ok(()),
            },
            Update::SetQuorum(config) => self.check_quorum(config),
            Update::Tree(transaction) => {
                transaction.check_bounds().map_err(invalid)?;
                transaction.ops.iter().try_for_each(|op| self.check_mirrors(op))
            }
            Update::GroupFailed { why, .. } if why.len() > STRING_BYTES_MAX => {
                Err(invalid("the reason is too long"))
            }
            _ => Ok(()),
        }
    }

    fn check_room(&self) -> Result<(), Refusal> {
        if self.groups.len() + self.resources.len() < OBJECTS_MAX {
            Ok(())
        } else {
            Err(invalid(format!(
                "the cluster has {OBJECTS_MAX} groups and resources, which is the limit"
            )))
        }
    }

    /// What a registered type says of its properties, and what any type requires.
    fn check_type(&self, resource: &Resource) -> Result<(), Refusal> {
        let refuse = |why: String| invalid(format!("resource '{}': {why}", resource.name));
        let schema = self
            .schema(resource.kind)
            .ok_or_else(|| refuse(format!("its type '{}' is not registered", resource.kind)))?;
        let properties = outside::without(&resource.properties);
        schema.check(&properties).map_err(|e| refuse(e.to_string()))?;
        if self.functional_level() < VersionRange::SIXTH
            && let Some(new) = kinds::of_sixth_level(&schema.name, &properties)
        {
            return Err(refuse(format!("property '{new}' {UPGRADE_FIRST}")));
        }
        self.check_balancer(resource).map_err(refuse)?;
        self.check_defined(resource).map_err(refuse)?;
        self.check_replicated(resource, schema).map_err(refuse)?;
        // What brings an address can stand for any other type that does.
        let address = |name: &str| {
            let schema = ResourceType::parse(name).and_then(|kind| self.schema(kind));
            schema.is_some_and(|schema| schema.traits.address.is_some())
        };
        let has = |wanted: &str| {
            let fits =
                |r: &Resource| r.kind.name() == wanted || self.has_address(r) && address(wanted);
            resource.depends_on.iter().any(|id| self.resources.get(id).is_some_and(fits))
        };
        match schema.requires.iter().find(|wanted| !has(wanted)) {
            Some(wanted) => Err(refuse(format!(
                "a resource of type '{}' must depend on one of type '{wanted}'",
                resource.kind
            ))),
            None => Ok(()),
        }
    }

    /// What another daemon is only asked for goes on when the asker was ended. Resources that are there
    /// already stay as they are.
    fn check_outside(&self, new: &Resource, old: Option<&Resource>) -> Result<(), Refusal> {
        let refuse = |why: String| Err(invalid(format!("resource '{}': {why}", new.name)));
        for name in [outside::NAME, wolfpack_kinds::hold::PROPERTY] {
            let Some(value) = new.properties.get(name) else { continue };
            let mark = BTreeMap::from([(name.to_owned(), value.clone())]);
            if let Err(e) = check_properties("a resource", outside::SCHEMA.iter(), &mark) {
                return refuse(e.to_string());
            }
        }
        if new.properties.contains_key(outside::NAME) {
            return Ok(());
        }
        let command = |r: &Resource| self.schema(r.kind)?.command(&r.properties).cloned();
        let same = |old: &Resource| {
            command(old) == command(new) && !old.properties.contains_key(outside::NAME)
        };
        if old.is_some_and(same) {
            return Ok(());
        }
        match command(new).as_deref().and_then(outside::client) {
            None => Ok(()),
            Some((program, instead)) => refuse(format!(
                "'{program}' only asks a daemon to do the work, which continues when this command \
                 is stopped, so two nodes could run it. Use {instead}, or add '--set {}=true': its \
                 group then leaves a lost node only on proof that the machine is off",
                outside::NAME
            )),
        }
    }

    pub(super) fn check_stopped(&self, id: ResourceId) -> Result<(), Refusal> {
        let resource = self.resource(id)?;
        let group = self.group(resource.group)?;
        let wanted = group.wanted == Wanted::Online && resource.wanted == Wanted::Online;
        if wanted || !matches!(resource.state, ResourceState::Offline | ResourceState::Failed) {
            return Err(Refusal::State(format!(
                "resource '{}' is {}; take it offline first",
                resource.name,
                if resource.state == ResourceState::Offline {
                    "wanted online".into()
                } else {
                    resource.state.to_string()
                }
            )));
        }
        Ok(())
    }

    pub(super) fn group(&self, id: GroupId) -> Result<&Group, Refusal> {
        self.groups.get(&id).ok_or_else(|| gone("group", id))
    }

    pub(super) fn resource(&self, id: ResourceId) -> Result<&Resource, Refusal> {
        self.resources.get(&id).ok_or_else(|| gone("resource", id))
    }

    fn known_nodes(&self, nodes: &[NodeId]) -> Result<(), Refusal> {
        let mut seen = BTreeSet::new();
        for node in nodes {
            if !self.nodes.contains_key(node) {
                return Err(gone("node", node));
            }
            if !seen.insert(node) {
                return Err(invalid(format!("node {node} is listed twice")));
            }
        }
        Ok(())
    }

    /// Structure: whether a persistent update can be carried out at this position of the log.
    pub(super) fn possible(&self, update: &Update) -> Result<(), Refusal> {
        match update {
            Update::CreateCluster { cluster, .. } => match &self.cluster {
                None => Ok(()),
                Some(_) => {
                    Err(Refusal::Exists { what: "cluster".into(), name: cluster.name.clone() })
                }
            },
            _ if self.cluster.is_none() => {
                Err(invalid("there is no cluster yet; create it with 'cluster create NAME'"))
            }
            Update::CreateGroup(group) => self.possible_group(group),
            Update::DeleteGroup(id) => {
                let group = self.group(*id)?;
                match self.resources_in(*id).next() {
                    None => Ok(()),
                    Some(r) => Err(Refusal::State(format!(
                        "group '{}' is not empty; delete resource '{}' first",
                        group.name, r.name
                    ))),
                }
            }
            Update::CreateResource(resource) => self.possible_resource(resource),
            Update::DeleteResource(id) => {
                let resource = self.resource(*id)?;
                match self.index.dependents(*id).next().and_then(|id| self.resources.get(&id)) {
                    None => Ok(()),
                    Some(r) => Err(Refusal::State(format!(
                        "resource '{}' depends on '{}'; delete '{}' first",
                        r.name, resource.name, r.name
                    ))),
                }
            }
            Update::SetGroupWanted { group, .. } => self.group(*group).map(|_| ()),
            Update::SetResourceWanted { resource, .. } => self.resource(*resource).map(|_| ()),
            Update::SetProperties { object, changes } => self.changed(*object, changes).map(|_| ()),
            Update::Rename { object, name } => self.possible_name(*object, name),
            Update::MoveResources { resources, to } => self.possible_transfer(resources, *to),
            Update::MoveGroup { group, to, .. } => self.possible_move(*group, *to),
            Update::GroupOffline { .. }
            | Update::AssignOwner { .. }
            | Update::GroupFailed { .. }
            | Update::PreemptGroup { .. }
            | Update::CancelMove { .. }
            | Update::RetryGroup { .. } => self.possible_ownership(update),
            Update::Batch(_) => Err(invalid("a batch cannot hold another batch")),
            Update::Tree(transaction) => self.possible_transaction(transaction),
            Update::SetQuorum(_)
            | Update::SetNodePaused { .. }
            | Update::EvictNode { .. }
            | Update::AdmitNode(_)
            | Update::Readdress(_)
            | Update::AddNode { .. } => self.possible_quorum(update),
            Update::ResourceState { .. }
            | Update::Retired(_)
            | Update::ResourceLoad { .. }
            | Update::FailResource(_)
            | Update::MoveQuorum { .. }
            | Update::ShutDown
            | Update::StartOver => Err(invalid("a volatile update does not belong in the log")),
        }
    }

    fn possible_group(&self, group: &Group) -> Result<(), Refusal> {
        if self.groups.contains_key(&group.id) || self.index.group(&group.name).is_some() {
            return Err(Refusal::Exists { what: "group".into(), name: group.name.clone() });
        }
        let blank = group.owner.is_none()
            && group.owned_since.0 == 0
            && group.moving.is_none()
            && !group.released
            && group.failed.is_none()
            && group.preempted.is_none()
            && group.failovers_wall_ms.is_empty()
            && group.failbacks_wall_ms.is_empty();
        if !blank {
            return Err(invalid("a new group must have neither owner nor history"));
        }
        self.known_nodes(&group.policy.preferred)
    }

    fn possible_resource(&self, resource: &Resource) -> Result<(), Refusal> {
        let taken = self.resources.contains_key(&resource.id)
            || self.index.resource(&resource.name).is_some();
        if taken {
            return Err(Refusal::Exists { what: "resource".into(), name: resource.name.clone() });
        }
        self.group(resource.group)?;
        let mut seen = BTreeSet::new();
        for id in &resource.depends_on {
            // Only what exists already can be named, so that no cycle can ever come about.
            if *id == resource.id {
                return Err(invalid(format!(
                    "resource '{}' cannot depend on itself: that is a cycle",
                    resource.name
                )));
            }
            let dependency = self.resource(*id)?;
            if dependency.group != resource.group {
                return Err(invalid(format!(
                    "resource '{}' cannot depend on '{}', which is in another group",
                    resource.name, dependency.name
                )));
            }
            if !seen.insert(id) {
                return Err(invalid(format!("dependency '{}' is listed twice", dependency.name)));
            }
        }
        if !resource.any_of.iter().flatten().all(|id| seen.contains(id)) {
            return Err(invalid("an alternative must also be a dependency"));
        }
        Ok(())
    }

    /// Structure again (rows come from other versions too), and the preconditions.
    fn possible_transaction(&self, transaction: &Transaction) -> Result<(), Refusal> {
        for op in &transaction.ops {
            check_key(op.key()).map_err(invalid)?;
            match op {
                TreeOp::SetValue { name, value, .. } => {
                    check_value(name, value).map_err(invalid)?;
                }
                TreeOp::DeleteValue { name, .. } => check_name_of_value(name).map_err(invalid)?,
                TreeOp::CreateKey { .. } | TreeOp::DeleteKey { .. } => {}
            }
        }
        transaction.preconditions.iter().try_for_each(|p| self.tree.holds(p))
    }

    fn possible_move(&self, id: GroupId, to: NodeId) -> Result<(), Refusal> {
        let group = self.group(id)?;
        self.known_nodes(&[to])?;
        match group.owner {
            None => Err(Refusal::Busy(format!("group '{}' has no owner yet", group.name))),
            Some(owner) if owner.node == to => Err(invalid(format!(
                "group '{}' is already on node '{}'",
                group.name,
                self.node_name(to)
            ))),
            Some(_) if group.released => Err(Refusal::Busy(format!(
                "group '{}' is moving to another node; try again",
                group.name
            ))),
            Some(_) => Ok(()),
        }
    }

    /// P7: offline counts only from the owner's instance and for its present ownership; an assignment
    /// replaces only the ownership that its proposer saw.
    fn possible_ownership(&self, update: &Update) -> Result<(), Refusal> {
        let late = |what: &str| Err(Refusal::Busy(format!("too late: {what}")));
        match update {
            Update::GroupOffline { group, by, since } => {
                let g = self.group(*group)?;
                match g.owner {
                    Some(owner) if owner == *by && g.owned_since == *since && !g.released => Ok(()),
                    _ => late("the group has another owner now"),
                }
            }
            Update::AssignOwner { group, owner, after, .. } => {
                self.known_nodes(&[owner.node])?;
                if self.group(*group)?.owned_since == *after {
                    Ok(())
                } else {
                    late("another owner has been chosen meanwhile")
                }
            }
            Update::GroupFailed { group, since, resource, .. } => {
                let g = self.group(*group)?;
                if self.resource(*resource)?.group != *group {
                    return Err(invalid("the resource is in another group"));
                }
                if g.failed.is_some() || g.owner.is_none() || g.owned_since != *since {
                    return late("the group is not running");
                }
                Ok(())
            }
            Update::CancelMove { group, since } => {
                let g = self.group(*group)?;
                let is_open = self.awaited_guest(g).is_some() || self.cancellable_move(g).is_some();
                if g.owned_since == *since && is_open {
                    Ok(())
                } else {
                    late("the move is over, or its guest has left")
                }
            }
            Update::RetryGroup { group, since } => {
                let g = self.group(*group)?;
                if g.failed.is_some() && g.owned_since == *since {
                    Ok(())
                } else {
                    late("the group is no longer failed")
                }
            }
            Update::PreemptGroup { group, since, by } => {
                let g = self.group(*group)?;
                if g.owned_since == *since && g.preempted.is_some() != by.is_some() {
                    Ok(())
                } else {
                    late("the group has another owner, or is already in this state")
                }
            }
            _ => Ok(()),
        }
    }

    /// Whether an update of the volatile class counts: a state only from the owner's instance.
    pub(super) fn possible_volatile(&self, update: &Update) -> Result<(), Refusal> {
        match update {
            Update::ResourceState { resource, by, why, .. } => {
                let r = self.resource(*resource)?;
                if self.group(r.group)?.owner != Some(*by) {
                    return Err(Refusal::Busy(format!("'{}' has another owner", r.name)));
                }
                if why.len() > STRING_BYTES_MAX {
                    return Err(invalid("the reason is too long"));
                }
                Ok(())
            }
            Update::ResourceLoad { resource, by, .. } => {
                let r = self.resource(*resource)?;
                let mine = self.group(r.group)?.owner == Some(*by);
                if mine && r.state == ResourceState::Online {
                    Ok(())
                } else {
                    Err(Refusal::Busy(format!("'{}' is not online there", r.name)))
                }
            }
            Update::FailResource(id) => {
                let r = self.resource(*id)?;
                if r.state == ResourceState::Online {
                    Ok(())
                } else {
                    Err(invalid(format!(
                        "resource '{}' is {}: only an online resource can fail",
                        r.name, r.state
                    )))
                }
            }
            Update::MoveQuorum { to } => match self.nodes.get(to).filter(|n| !n.evicted) {
                Some(_) => Ok(()),
                None => Err(invalid(format!("there is no node {to}"))),
            },
            Update::ShutDown | Update::StartOver => Ok(()),
            _ => Err(invalid("a persistent update belongs in the log")),
        }
    }

    /// Whether this instance owns the group at this position of the log.
    pub fn owns(&self, me: NodeInc, group: GroupId) -> bool {
        self.groups.get(&group).is_some_and(|g| g.owner == Some(me))
    }
}

pub fn check_name(what: &str, name: &str) -> Result<(), Refusal> {
    if valid_name(name) {
        return Ok(());
    }
    // Shown shortened: a hostile name may be a megabyte of anything.
    let shown: String = name.chars().take(80).flat_map(char::escape_debug).collect();
    Err(invalid(format!(
        "'{shown}' cannot name a {what}: 1 to 63 letters, digits, '-', '_', '.', \
         beginning with a letter or digit"
    )))
}

fn check_cluster(cluster: &Cluster, nodes: &[Node]) -> Result<(), Refusal> {
    check_name("cluster", &cluster.name)?;
    if nodes.is_empty() {
        return Err(invalid("a cluster needs at least one node"));
    }
    let mut ids = BTreeSet::new();
    let mut names = BTreeSet::new();
    for node in nodes {
        check_name("node", &node.name)?;
        if !ids.insert(node.id) || !names.insert(&node.name) {
            return Err(invalid(format!("node '{}' ({}) is listed twice", node.name, node.id)));
        }
    }
    Ok(())
}

fn check_resource(resource: &Resource, schema: Option<&TypeSchema>) -> Result<(), Refusal> {
    check_name("resource", definition(&resource.name))?;
    if resource.depends_on.len() > ENTRIES_MAX || resource.properties.len() > ENTRIES_MAX {
        return Err(invalid(format!(
            "resource '{}' has more than {ENTRIES_MAX} dependencies or properties",
            resource.name
        )));
    }
    for (key, value) in &resource.properties {
        let limit = kinds::bytes_max(resource.kind.name(), key).unwrap_or(STRING_BYTES_MAX);
        if key.len().max(value.len()) > limit {
            return Err(invalid(format!("property '{key:.80}' is longer than {limit} bytes")));
        }
    }
    let shadows = schema.is_some_and(|s| !s.is_built_in() && kinds::built_in(&s.name).is_some());
    if !shadows {
        kinds::validate(resource.kind, &resource.properties)
            .map_err(|why| invalid(format!("resource '{}': {why}", resource.name)))?;
    }
    check_policy(&resource.policy)
}

/// Bounds that keep a policy meaningful: polls no denser than 100 ms, nothing beyond a day.
fn check_policy(policy: &Policy) -> Result<(), Refusal> {
    const DAY_MS: u32 = 86_400_000;
    let bounds = [
        ("looks_alive_ms", policy.looks_alive_ms, 100),
        ("is_alive_ms", policy.is_alive_ms, 100),
        ("pending_timeout_ms", policy.pending_timeout_ms, 100),
        ("restart_period_ms", policy.restart_period_ms, 0),
        ("restart_delay_ms", policy.restart_delay_ms, 0),
    ];
    for (name, value, least) in bounds {
        if !(least..=DAY_MS).contains(&value) {
            return Err(invalid(format!("{name} is {value}, outside {least} to {DAY_MS}")));
        }
    }
    Ok(())
}
