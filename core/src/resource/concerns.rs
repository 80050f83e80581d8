//! What is wrong with a resource that runs: changed properties that are not in force, and what its
//! monitor reports. No decision depends on them.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_types::condition::Concern;
use wolfpack_types::properties::{outside, resolved};
use wolfpack_types::{ResourceId, hold};

use super::local::Phase;
use super::{Here, ResourceManager};

impl ResourceManager {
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
            in_force.retain(|name, _| name == hold::PROPERTY);
            in_force.extend(resolved::without(properties).into_owned());
        }
        self.compare_properties(here, id);
    }

    pub(super) fn compare_properties(&mut self, here: &Here<'_>, id: ResourceId) {
        if let Some(local) = self.locals.get_mut(&id).filter(|local| local.phase == Phase::Online)
            && let Some(old) = &local.in_force
            && let Some(resource) = here.database.resources.get(&id)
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
