//! The time at which each resource entered its current state, as observed by this node. No decision
//! depends on it.

use std::collections::BTreeMap;

use wolfpack_types::objects::ResourceState;
use wolfpack_types::{Instant, ResourceId};

#[derive(Debug, Default)]
pub(crate) struct Since(BTreeMap<ResourceId, (ResourceState, Instant)>);

impl Since {
    /// A resource may be in another state, or be gone.
    pub(crate) fn note(&mut self, now: Instant, id: ResourceId, state: Option<ResourceState>) {
        let Some(state) = state else {
            self.0.remove(&id);
            return;
        };
        if self.0.get(&id).is_none_or(|known| known.0 != state) {
            self.0.insert(id, (state, now));
        }
    }

    pub(super) fn of(&self, id: ResourceId, state: ResourceState) -> Option<Instant> {
        self.0.get(&id).filter(|known| known.0 == state).map(|known| known.1)
    }
}
