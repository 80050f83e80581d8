//! The desired state of this node, derived from the database: which resources should be online
//! here, and in which order.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_database::Database;
use wolfpack_types::objects::{Group, Wanted};
use wolfpack_types::{NodeInc, ResourceId};

/// What is wanted of all resources known here.
#[derive(Debug, Default)]
pub(super) struct Desired {
    /// Each after all that it depends on.
    pub(super) order: Vec<ResourceId>,
    /// To be online here, all they depend on included.
    pub(super) online: BTreeSet<ResourceId>,
    /// Of groups that this instance does not own: to be ended at once.
    pub(super) foreign: BTreeSet<ResourceId>,
    pub(super) dependents: BTreeMap<ResourceId, Vec<ResourceId>>,
}

impl Desired {
    /// `runs` says of an owned group that its resources may run here at all.
    pub(super) fn new(
        database: &Database,
        me: NodeInc,
        known: impl Iterator<Item = ResourceId>,
        runs: impl Fn(&Group) -> bool,
    ) -> Self {
        let mut desired = Self { order: database.in_dependency_order(known), ..Self::default() };
        // In dependency order, so that what each depends on is decided before it.
        for &id in &desired.order {
            let Some(resource) = database.resources().get(&id) else {
                desired.foreign.insert(id);
                continue;
            };
            for &dependency in &resource.depends_on {
                desired.dependents.entry(dependency).or_default().push(id);
            }
            match database.groups().get(&resource.group) {
                Some(group) if group.owner == Some(me) => {
                    let wanted = resource.wanted == Wanted::Online && runs(group);
                    if wanted && resource.is_supported(|d| desired.online.contains(&d)) {
                        desired.online.insert(id);
                    }
                }
                _ => {
                    desired.foreign.insert(id);
                }
            }
        }
        desired
    }
}
