//! What is wrong with a resource that runs: changed properties that are not in force, and what its
//! monitor reports. Only a silent disk leads to a decision here.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_database::Database;
use wolfpack_kinds::properties::{outside, resolved};
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::facts::ANSWERING_DISKS;
use wolfpack_types::{Instant, NodeId, ResourceId};

use super::local::{Local, Phase};
use super::{Here, ResourceManager};

impl Local {
    pub(super) fn has_silent_disk(&self, database: &Database, id: ResourceId) -> bool {
        ConcernKind::CutOff.is_among(&self.concerns)
            && database.resources().get(&id).is_some_and(|r| database.disk_of(r).is_some())
    }

    /// Whether `node` has reported during this ownership that the resource's disk answers there.
    fn answers_on(&self, database: &Database, node: NodeId) -> bool {
        let (names, at) = database.dated_entries(ANSWERING_DISKS, node);
        names.contains(&self.name)
            && database.groups().get(&self.group).is_some_and(|group| at > group.owned_since)
    }
}

impl ResourceManager {
    /// Gives up the disks that are silent here while they answer another member. The owner decides that,
    /// because only it knows whether its path has returned since the report.
    pub(super) fn leave_silent_disks(&mut self, now: Instant, here: &Here<'_>) {
        let database = here.database;
        let mut lost = Vec::new();
        for (&id, local) in &self.locals {
            let mut others = here.up.iter().filter(|&&node| node != self.me.node);
            if local.has_silent_disk(database, id)
                && local.phase == Phase::Online
                && !local.maintenance
                && others.any(|&node| local.answers_on(database, node))
            {
                lost.push(id);
            }
        }
        for id in lost {
            self.give_up(now, here, id, "its disk does not answer on this node".into());
        }
    }

    pub(super) fn on_concerns(&mut self, id: ResourceId, all: &[Concern]) {
        if let Some(local) = self.locals.get_mut(&id)
            && matches!(local.phase, Phase::Starting { .. } | Phase::Online)
        {
            local.concerns = all.to_vec();
        }
    }

    pub(super) fn on_adopted(
        &mut self,
        here: &Here<'_>,
        id: ResourceId,
        properties: &BTreeMap<String, String>,
    ) {
        let online = self.locals.get_mut(&id).filter(|local| local.phase == Phase::Online);
        if let Some(in_force) = online.and_then(|local| local.in_force.as_mut()) {
            // A monitor does not get this property.
            in_force.retain(|name, _| name == wolfpack_kinds::hold::PROPERTY);
            in_force.extend(resolved::without(properties).into_owned());
        }
        self.compare_properties(here, id);
    }

    pub(super) fn compare_properties(&mut self, here: &Here<'_>, id: ResourceId) {
        if let Some(local) = self.locals.get_mut(&id).filter(|local| local.phase == Phase::Online)
            && let Some(old) = &local.in_force
            && let Some(resource) = here.database.resources().get(&id)
            && let Some(schema) = here.database.schema(resource.kind)
        {
            let new = &resource.properties;
            // The leader reads `runs_outside` from the database.
            let differs = |name: &&String| {
                *name != outside::NAME
                    && schema.traits.live.iter().all(|live| live != *name)
                    && schema.value(old, name) != schema.value(new, name)
            };
            let names: BTreeSet<&String> = old.keys().chain(new.keys()).filter(differs).collect();
            local.outdated = names.into_iter().cloned().collect();
        }
    }
}
