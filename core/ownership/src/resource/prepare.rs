//! Before a planned move a group goes on serving, while its resources do what would prolong their stop.
//! That only saves time, so any trouble of the group ends the wait. A move that loses its target
//! meanwhile is cancelled, because the group would stop for nothing.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_kinds as kinds;
use wolfpack_types::event::Severity;
use wolfpack_types::monitor::{CONTROL_PREPARE, MonitorCommand, PREPARATION_MAX, PREPARING};
use wolfpack_types::objects::{Group, Wanted};
use wolfpack_types::update::Update;
use wolfpack_types::{GroupId, Instant, ResourceId};

use super::local::Phase;
use super::{Here, REPEAT, ResourceManager, ResourceOutput};

/// The requests of clients have lower numbers.
pub const FIRST_REQUEST: u64 = 1 << 63;

/// Of one move.
#[derive(Debug)]
pub(super) struct Preparation {
    /// The resource whose events report a cancellation.
    first: ResourceId,
    requests: BTreeMap<u64, ResourceId>,
    /// While the target cannot take the group: when to propose the cancellation again.
    cancel_again: Option<Instant>,
    until: Instant,
    /// The standby was not ready when the move began, so the move is forced.
    is_forced: bool,
}

impl Preparation {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.lasts().then(|| self.cancel_again.map_or(self.until, |again| again.min(self.until)))
    }

    fn lasts(&self) -> bool {
        !self.requests.is_empty() || self.cancel_again.is_some()
    }
}

impl ResourceManager {
    pub(super) fn is_preparing(&self, group: GroupId) -> bool {
        self.preparations.get(&group).is_some_and(Preparation::lasts)
    }

    pub(super) fn mind_preparations(&mut self, now: Instant, here: &Here<'_>) {
        let is_planned = |g: &&Group| {
            g.owner == Some(self.me) && g.moving.as_ref().is_some_and(|m| !m.cause.is_failover())
        };
        let mut moving: BTreeSet<_> =
            here.database.groups().values().filter(is_planned).map(|g| g.id).collect();
        let mut due = Vec::new();
        for (id, local) in &self.locals {
            let resource = moving.get(&local.group).and_then(|_| here.database.resources().get(id));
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
        for preparation in self.preparations.values_mut().filter(|p| now >= p.until) {
            preparation.requests.clear();
            preparation.cancel_again = None;
        }
        for (group, id) in due.into_iter().filter(|(group, _)| moving.contains(group)) {
            let request = FIRST_REQUEST + self.next_call();
            let requests = BTreeMap::new();
            let until = now + PREPARATION_MAX;
            let is_forced = here.database.groups().get(&group).is_some_and(|g| {
                g.moving.as_ref().is_some_and(|m| here.database.unready_standby(g, m.to).is_some())
            });
            let new = Preparation { first: id, requests, cancel_again: None, until, is_forced };
            self.preparations.entry(group).or_insert(new).requests.insert(request, id);
            self.ask_to_prepare(request, id, "");
        }
        self.cancel_moves_without_target(now, here);
    }

    fn cancel_moves_without_target(&mut self, now: Instant, here: &Here<'_>) {
        let database = here.database;
        let mut nodes = None;
        let mut warnings = Vec::new();
        for (id, preparation) in self.preparations.iter_mut().filter(|(_, p)| now < p.until) {
            let Some(group) = database.groups().get(id) else { continue };
            let Some(to) = database.cancellable_move(group).map(|going| going.to) else { continue };
            let unready = || database.unready_standby(group, to).filter(|_| !preparation.is_forced);
            let barred = nodes.get_or_insert_with(|| here.nodes()).bars_by_force(group, to);
            let Some(why) = barred.or_else(unready) else {
                preparation.cancel_again = None;
                continue;
            };
            if preparation.cancel_again.is_some_and(|again| now < again) {
                continue;
            }
            if preparation.cancel_again.replace(now + REPEAT).is_none() {
                let name = &group.name;
                let to = database.node_name(to);
                let why = why.in_words();
                let text = format!(
                    "the move of group '{name}' is cancelled, because node {to} can no longer \
                     take the group: {why}"
                );
                warnings.push((preparation.first, text));
            }
            let update = Update::CancelMove { group: *id, since: group.owned_since };
            self.output.push_back(ResourceOutput::Propose(update));
        }
        for (resource, text) in warnings {
            self.state_event(resource, Severity::Warning, text);
        }
    }

    /// A refusal ends the wait too.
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
        self.command(
            resource,
            MonitorCommand::Control {
                request,
                resource,
                code: CONTROL_PREPARE,
                input: input.into(),
            },
        );
    }
}
