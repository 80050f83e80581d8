//! Before a planned move a group goes on serving, while its resources do what would prolong their stop.
//! That only saves time, so any trouble ends the wait.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_types::monitor::{CONTROL_PREPARE, MonitorCommand, PREPARATION_MAX, PREPARING};
use wolfpack_types::objects::{Group, Wanted};
use wolfpack_types::{GroupId, Instant, ResourceId, kinds};

use super::local::Phase;
use super::{Here, ResourceManager};

/// The requests of clients have lower numbers.
pub(crate) const FIRST_REQUEST: u64 = 1 << 63;

/// Of one move. It is over when no request is left.
#[derive(Debug)]
pub(super) struct Preparation {
    requests: BTreeMap<u64, ResourceId>,
    until: Instant,
}

impl Preparation {
    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.requests.is_empty()).then_some(self.until)
    }
}

impl ResourceManager {
    pub(super) fn is_preparing(&self, group: GroupId) -> bool {
        self.preparations.get(&group).is_some_and(|p| !p.requests.is_empty())
    }

    pub(super) fn mind_preparations(&mut self, now: Instant, here: &Here<'_>) {
        let is_planned = |g: &&Group| {
            g.owner == Some(self.me) && g.moving.as_ref().is_some_and(|m| !m.cause.is_failover())
        };
        let mut moving: BTreeSet<_> =
            here.database.groups.values().filter(is_planned).map(|g| g.id).collect();
        let mut due = Vec::new();
        for (id, local) in &self.locals {
            let resource = moving.get(&local.group).and_then(|_| here.database.resources.get(id));
            let Some(resource) = resource.filter(|r| r.wanted == Wanted::Online) else { continue };
            if local.phase != Phase::Online || self.leaving {
                moving.remove(&local.group);
            } else if !self.preparations.contains_key(&local.group)
                && kinds::prepares(resource.kind.name(), &local.given)
            {
                due.push((local.group, *id));
            }
        }
        self.preparations.retain(|group, _| moving.contains(group));
        self.preparations.values_mut().filter(|p| now >= p.until).for_each(|p| p.requests.clear());
        for (group, id) in due.into_iter().filter(|(group, _)| moving.contains(group)) {
            let request = FIRST_REQUEST + self.next_call();
            let new = Preparation { requests: BTreeMap::new(), until: now + PREPARATION_MAX };
            self.preparations.entry(group).or_insert(new).requests.insert(request, id);
            self.ask_to_prepare(request, id, "");
        }
    }

    /// A monitor of 0.2.0 refuses the request, which ends the wait too.
    pub(super) fn on_prepared(&mut self, request: u64, outcome: &Result<String, String>) {
        let mut all = self.preparations.values_mut().map(|p| &mut p.requests);
        let Some(requests) = all.find(|requests| requests.contains_key(&request)) else { return };
        if outcome.as_deref() == Ok(PREPARING) {
            let resource = requests[&request];
            self.ask_to_prepare(request, resource, PREPARING);
        } else {
            requests.remove(&request);
        }
    }

    fn ask_to_prepare(&mut self, request: u64, resource: ResourceId, input: &str) {
        let (code, input) = (CONTROL_PREPARE, input.into());
        self.command(resource, MonitorCommand::Control { request, resource, code, input });
    }
}
