//! The time at which each resource entered its current state, and at which a failed one is started
//! again, as observed by this node. No decision depends on it.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_types::objects::{Resource, ResourceState};
use wolfpack_types::{Instant, ResourceId};

use crate::resource::words;

#[derive(Debug, Default)]
pub(crate) struct Since(BTreeMap<ResourceId, Seen>);

#[derive(Debug)]
struct Seen {
    state: ResourceState,
    since: Instant,
    /// The time until its next start as its owner told it last, and when that arrived.
    restart: Option<(Duration, Instant)>,
}

impl Since {
    /// A resource may be in another state, or be gone.
    pub(crate) fn note(&mut self, now: Instant, id: ResourceId, resource: Option<&Resource>) {
        let Some(resource) = resource else {
            self.0.remove(&id);
            return;
        };
        let state = words::shown(resource);
        let known = self.0.get(&id).filter(|known| known.state == state);
        let restart = words::split(&resource.state_why).1.map(|after| {
            let told = known.and_then(|known| known.restart);
            told.filter(|(before, _)| *before == after).unwrap_or((after, now))
        });
        let since = known.map_or(now, |known| known.since);
        self.0.insert(id, Seen { state, since, restart });
    }

    pub(super) fn of(&self, id: ResourceId, state: ResourceState) -> Option<Instant> {
        self.0.get(&id).filter(|known| known.state == state).map(|known| known.since)
    }

    /// How long it is until a failed resource is started again; none: it is not, by itself.
    pub(super) fn restarts_in(&self, now: Instant, resource: &Resource) -> Option<Duration> {
        let after = words::split(&resource.state_why).1?;
        let told = self.0.get(&resource.id).and_then(|known| known.restart);
        let left = after.saturating_sub(told.map_or(Duration::ZERO, |(_, at)| now - at));
        (resource.state == ResourceState::Failed).then_some(left)
    }
}
