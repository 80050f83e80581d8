//! Replicated groups, read from the tree: which instances may be promoted (P14). Their keepers change
//! the record. The core writes only a person's choice, and the reset of a forced quorum.

use std::collections::BTreeSet;

use wolfpack_admin::instances::is_instance;
use wolfpack_admin::mirror::report_value;
use wolfpack_admin::replica::{self, PROMOTED, PromotionCost, Record, Report, Role};
use wolfpack_kinds::schema::TypeSchema;
use wolfpack_types::objects::{Group, Resource, Wanted};
use wolfpack_types::policy::Rejection;
use wolfpack_types::record::if_readable;
use wolfpack_types::resource_type::Origin;
use wolfpack_types::update::{Refusal, Update};
use wolfpack_types::{GroupId, NodeId};

use super::check::invalid;
use super::{Database, is_down};

impl Database {
    /// The name of the group that a resource promotes.
    pub(super) fn promotes<'a>(&self, resource: &'a Resource) -> Option<&'a String> {
        resource.properties.get(&**self.schema(resource.kind)?.traits.promotes.as_ref()?)
    }

    pub(super) fn promoted_by(&self, group: GroupId) -> impl Iterator<Item = &Group> {
        self.resources_in(group)
            .filter_map(|r| self.groups.get(&self.index.group(self.promotes(r)?)?))
    }

    fn has_record(&self, resource: &Resource) -> bool {
        self.schema(resource.kind).is_some_and(|schema| schema.traits.first_copy.is_some())
    }

    fn can_be_promoted(&self, resource: &Resource) -> bool {
        let has_roles = |schema: &TypeSchema| {
            matches!(schema.origin, Origin::Agent { .. })
                && schema.properties.iter().any(|p| p.name == PROMOTED && !p.private)
                && schema.value(&resource.properties, PROMOTED) == Some("true")
        };
        self.has_record(resource) || self.schema(resource.kind).is_some_and(has_roles)
    }

    /// The resource of a definition that has a primary.
    pub fn replicated(&self, definition: GroupId) -> Option<&Resource> {
        self.every(definition)?;
        self.resources_in(definition).find(|r| self.can_be_promoted(r))
    }

    #[must_use]
    pub fn record_of(&self, resource: &Resource) -> Option<Record> {
        let key = replica::key(resource.id);
        // Without a readable record no copy is good.
        Record::read(&key, |name| self.content(&key, name)).ok()?
    }

    /// A server whose instance is down has stopped, whatever its keeper said last.
    #[must_use]
    pub fn report_of(&self, resource: &Resource, node: NodeId) -> Report {
        let report: Report =
            if_readable(self.content(&replica::key(resource.id), &report_value(node)))
                .unwrap_or_default();
        let runs = self.resource_instance(resource.id, node).is_some_and(|r| !is_down(r.state));
        if runs { report } else { Report { role: Role::Stopped, ..report } }
    }

    pub fn has_good_copy(&self, resource: &Resource, node: NodeId) -> bool {
        let report = self.report_of(resource, node);
        report.eligible
            && !(report.in_doubt && report.role != Role::Stopped)
            && (!self.has_record(resource)
                || self.record_of(resource).is_some_and(|r| r.is_good(node)))
    }

    /// What the good standby on a node says of its own promotion.
    pub fn cost_of(&self, resource: &Resource, node: NodeId) -> Option<PromotionCost> {
        let report = self.report_of(resource, node);
        let counts = report.role == Role::Standby && self.has_good_copy(resource, node);
        if counts { report.promotion_cost } else { None }
    }

    /// The same for the standby that a group would promote there.
    pub fn promotion_cost(&self, group: GroupId, node: NodeId) -> Option<PromotionCost> {
        self.promoted_by(group).find_map(|of| self.cost_of(self.replicated(of.id)?, node))
    }

    /// Why a primary that works is not stopped for the standby on a node.
    pub fn unready_standby(&self, group: &Group, node: NodeId) -> Option<Rejection> {
        let works = group.wanted == Wanted::Online && group.failed.is_none();
        let cost = self.promotion_cost(group.id, node).filter(|cost| works && cost.bars_move)?;
        Some(Rejection::Lacks { what: format!("a standby that is ready: {}", cost.what) })
    }

    /// The groups whose primaries have not stopped, each with the group of its servers.
    pub fn running_primaries(&self) -> impl Iterator<Item = (&Group, &Group)> {
        self.resources.values().filter(|r| !is_down(r.state)).filter_map(|r| {
            let servers = self.groups.get(&self.index.group(self.promotes(r)?)?)?;
            Some((self.groups.get(&r.group)?, servers))
        })
    }

    /// Whether a group needs a good copy of another, and the node has none.
    pub fn lacks_good_copy(&self, group: &Group, needed: &Group, node: NodeId) -> bool {
        let cares =
            self.is_on_standby(group.id) || self.promoted_by(group.id).any(|of| of.id == needed.id);
        cares && self.replicated(needed.id).is_some_and(|r| !self.has_good_copy(r, node))
    }

    pub(super) fn check_replicated(
        &self,
        resource: &Resource,
        schema: &TypeSchema,
    ) -> Result<(), String> {
        if let Some(name) = self.promotes(resource) {
            let of = self.group_by_name(name).map_err(|e| e.to_string())?;
            let single = || format!("group '{name}' was not created with '--every'");
            return self.every(of.id).map(drop).ok_or_else(single);
        }
        if is_instance(&resource.name) || !self.can_be_promoted(resource) {
            return Ok(());
        }
        if let Some(first) =
            schema.traits.first_copy.as_ref().and_then(|p| resource.properties.get(&**p))
        {
            self.every(resource.group).ok_or("its group was not created with '--every'")?;
            let has_begun = self.record_of(resource).is_some();
            if !has_begun
                && self.instance_nodes(resource.group).iter().all(|&n| self.node_name(n) != *first)
            {
                return Err(format!("its group does not run on a node '{}'", first.escape_debug()));
            }
        } else if self.every(resource.group).is_some()
            && let Some(why) = wolfpack_kinds::hold::obstacle(
                resource.kind.name(),
                Some(schema),
                &resource.properties,
            )
        {
            return Err(format!(
                "a lost primary is stopped by killing its processes, but {why}; if they do all its work, add '--hold yes'"
            ));
        }
        match self.replicated(resource.group).filter(|other| other.id != resource.id) {
            Some(other) => {
                Err(format!("'{}' has a primary already; use another group", other.name))
            }
            None => Ok(()),
        }
    }

    /// The resource with a record of good copies that a group has or promotes.
    ///
    /// # Errors
    /// There is none.
    pub fn replica_of(&self, name: &str) -> Result<&Resource, Refusal> {
        let group = self.group_by_name(name)?;
        let group = self.promoted_by(group.id).next().unwrap_or(group);
        let resource = self.replicated(group.id).filter(|r| self.has_record(r));
        resource
            .ok_or_else(|| invalid(format!("group '{name}' has no record of up-to-date copies")))
    }

    /// R5: the record by which a person gives up what only other copies have.
    pub fn choose_copy(
        &self,
        name: &str,
        keep: &str,
        up: &BTreeSet<NodeId>,
        entropy: u128,
    ) -> Result<Update, Refusal> {
        let resource = self.replica_of(name)?;
        let node = self.node_by_name(keep)?.id;
        let nodes = self.instance_nodes(resource.group);
        let serves = |&&n: &&NodeId| {
            self.has_good_copy(resource, n) && self.report_of(resource, n).role != Role::Stopped
        };
        if let Some(&good) = up.iter().find(serves) {
            let good = self.node_name(good);
            return Err(invalid(format!(
                "an up-to-date copy runs on node '{good}', so there is nothing to choose"
            )));
        }
        if !(up.contains(&node) && nodes.contains(&node) && self.report_of(resource, node).eligible)
        {
            return Err(invalid(format!(
                "node '{keep}' is down, or has no whole copy of group '{name}'"
            )));
        }
        let former = self.record_of(resource);
        let since_s = former.map_or(0, |record| record.standing.since_s);
        let chosen = Record::chosen(former.as_ref(), node, (entropy >> 64) as u64, since_s);
        Ok(Update::Tree(chosen.replacing(former.as_ref(), &replica::key(resource.id))))
    }
}
