//! When each resource entered its current state, when a failed one is started again, and how often
//! it has crashed, as observed by this node. No decision depends on it.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_types::condition::{Failures, PROBATION_MAX};
use wolfpack_types::objects::{Resource, ResourceState};
use wolfpack_types::{Instant, ResourceId, millis};

#[derive(Debug, Default)]
pub struct Since(BTreeMap<ResourceId, Seen>);

#[derive(Debug)]
struct Seen {
    state: ResourceState,
    since: Instant,
    /// The time until its next start as its owner told it last, and when that arrived.
    restart: Option<(Duration, Instant)>,
    crashes: Option<Crashes>,
}

/// On all nodes. An owner begins its own count again after each failover or pause.
#[derive(Clone, Copy, Debug)]
struct Crashes {
    count: usize,
    first: Instant,
    last: Instant,
}

impl Since {
    /// A resource may be in another state, or be gone.
    pub fn note(&mut self, now: Instant, id: ResourceId, resource: Option<&Resource>) {
        let Some(resource) = resource else {
            self.0.remove(&id);
            return;
        };
        let state = resource.shown_state();
        let known = self.0.get(&id).filter(|known| known.state == state);
        let restart = resource.condition.restart_ms.map(Duration::from_millis).map(|after| {
            let told = known.and_then(|known| known.restart);
            told.filter(|(before, _)| *before == after).unwrap_or((after, now))
        });
        let since = known.map_or(now, |known| known.since);
        let former = self.0.get(&id);
        let mut crashes = former.and_then(|seen| seen.crashes);
        if let Some(run) =
            former.filter(|seen| seen.state == ResourceState::Online && known.is_none())
        {
            crashes.take_if(|_| now - run.since >= PROBATION_MAX);
            if state == ResourceState::Failed {
                let (count, first) = crashes.map_or((1, now), |c| (c.count + 1, c.first));
                crashes = Some(Crashes { count, first, last: now });
            }
        }
        self.0.insert(id, Seen { state, since, restart, crashes });
    }

    pub fn forgive(&mut self, id: ResourceId) {
        self.0.entry(id).and_modify(|seen| seen.crashes = None);
    }

    pub fn crashes(&self, now: Instant, id: ResourceId) -> Option<Failures> {
        let Crashes { count, first, last } = self.0.get(&id)?.crashes?;
        Some(Failures { count, within_ms: millis(last - first) })
            .filter(|f| now - last < f.probation())
    }

    pub fn of(&self, id: ResourceId, state: ResourceState) -> Option<Instant> {
        self.0.get(&id).filter(|known| known.state == state).map(|known| known.since)
    }

    /// How long it is until a failed resource is started again; none: it is not, by itself.
    pub fn restarts_in(&self, now: Instant, resource: &Resource) -> Option<Duration> {
        let after = resource.condition.restart_ms.map(Duration::from_millis)?;
        let told = self.0.get(&resource.id).and_then(|known| known.restart);
        let left = after.saturating_sub(told.map_or(Duration::ZERO, |(_, at)| now - at));
        (resource.state == ResourceState::Failed).then_some(left)
    }
}
