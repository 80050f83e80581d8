//! Failure handling where the group does not simply move: resources that cannot be ended, and
//! resources that stay failed while their group runs.

use wolfpack_kinds::schema::TypeSchema;
use wolfpack_types::event::Severity;
use wolfpack_types::monitor::MonitorCommand;
use wolfpack_types::tree::{TreeChange, TreeChangeKind};
use wolfpack_types::{Instant, ResourceId, checkpoints};

use super::local::{Local, Phase, Stuck};
use super::{Here, NO_CALL, ResourceManager, ResourceOutput, SAY_AGAIN, TERMINATE_AGAIN, spec};
use crate::failover::AfterFailure;

/// An administrator wants the checkpoints of a resource to be copied now.
pub fn asks_for_a_copy(change: &TreeChange) -> bool {
    matches!(&change.what, TreeChangeKind::ValueSet { name, .. }
        if name == checkpoints::ASKED && change.key.starts_with(checkpoints::KEY))
}

impl ResourceManager {
    /// After a failure here the group would move at this moment.
    pub(super) fn elsewhere(&self, here: &Here<'_>, failed: &Local) -> bool {
        let Some(group) = here.database.groups().get(&failed.group) else { return false };
        // It does not move while somebody works on it, so its restarts are to be used.
        if here.database.is_worked_on(group) {
            return false;
        }
        matches!(self.verdict(here, &here.nodes(), group, failed, 0), AfterFailure::Move(..))
    }

    /// What its monitor has to say of a resource.
    pub(super) fn on_remark(&mut self, id: ResourceId, trouble: bool, text: &str) {
        if let Some(local) = self.locals.get(&id) {
            let text = format!("resource '{}': {text}", local.name);
            let severity = if trouble { Severity::Warning } else { Severity::Info };
            self.state_event(id, severity, text);
        }
    }

    /// Some types can take other properties over while a resource is online (OCF agents, by `reload`).
    pub(super) fn renew(&mut self, here: &Here<'_>, id: ResourceId) {
        self.compare_properties(here, id);
        let Some(resource) = here.database.resources().get(&id) else { return };
        let Some(local) = self.locals.get_mut(&id).filter(|l| l.phase == Phase::Online) else {
            return;
        };
        let is_fixed = |schema: &TypeSchema| schema.is_built_in() && !schema.traits.balances;
        if here.database.schema(resource.kind).is_some_and(is_fixed)
            || local.given == resource.properties
        {
            return;
        }
        local.given.clone_from(&resource.properties);
        local.worked = Some(resource.properties.clone());
        if let Some(resource) = spec(here.database, id, |_| false) {
            self.command(id, MonitorCommand::Change { resource });
        }
    }

    /// A pending timeout that was raised applies to the start or stop under way, and to the next stop.
    pub(super) fn extend(&mut self) {
        let longer = |l: &Local| l.pending_timeout > l.granted && !l.phase.is_down();
        for (&resource, local) in self.locals.iter_mut().filter(|(_, l)| longer(l)) {
            match &mut local.phase {
                Phase::Starting { by, .. } | Phase::Stopping { by, .. } => {
                    *by += local.pending_timeout.saturating_sub(local.granted);
                }
                Phase::Online => {}
                _ => continue,
            }
            local.granted = local.pending_timeout;
            let pending_timeout_ms = u32::try_from(local.granted.as_millis()).unwrap_or(u32::MAX);
            let command = MonitorCommand::Extend { resource, pending_timeout_ms };
            self.output.push_back(ResourceOutput::Monitor { monitor: local.monitor, command });
        }
    }

    /// An administrator may ask for a copy of a resource's checkpoints.
    pub(super) fn on_tree(&mut self, change: &TreeChange) {
        if !asks_for_a_copy(change) {
            return;
        }
        let mut online = self.locals.iter().filter(|(_, local)| local.phase == Phase::Online);
        let found = online.find(|(id, _)| checkpoints::key(id) == change.key);
        if let Some(resource) = found.map(|(id, _)| *id) {
            self.command(resource, MonitorCommand::Copy { resource });
        }
    }

    /// It could not be ended. So its group is not released; it is tried for ever, more and more seldom. That
    /// is said when it begins, when the reason is another, and now and then. Who has deleted it has said
    /// that nobody is to wait for it.
    pub(super) fn not_ended(&mut self, now: Instant, here: &Here<'_>, id: ResourceId, why: &str) {
        let deleted = !here.database.resources().contains_key(&id);
        let Some(local) = self.locals.get_mut(&id) else { return };
        let Phase::Terminating { failed, .. } = local.phase else { return };
        let former = local.stuck.take();
        let tries = former.as_ref().map_or(0, |s| s.tries).saturating_add(1);
        let known = former.filter(|s| s.why == why && now - s.said < SAY_AGAIN && !deleted);
        let said = known.as_ref().map_or(now, |s| s.said);
        local.stuck = Some(Stuck { why: why.to_owned(), tries, said });
        let pause = TERMINATE_AGAIN * (1 << (tries - 1).min(4));
        local.phase = Phase::Terminating { call: NO_CALL, by: now + pause, failed };
        if known.is_none() {
            let name = &local.name;
            let often = if tries > 1 { format!(" ({tries} attempts)") } else { String::new() };
            let then = if deleted {
                "it is deleted, so there is no further attempt; its remaining parts stop with the \
                 cluster service of this node"
            } else {
                "its group cannot move to another node until it is stopped, or until the cluster \
                 service of this node is"
            };
            let text = format!("resource '{name}' could not be stopped: {why}{often}; {then}");
            self.state_event(id, Severity::Error, text);
        }
        if deleted {
            self.locals.remove(&id);
        }
    }

    /// It did not start, in maintenance: what there is of it is ended, and it is tried again when the
    /// maintenance ends, or by command.
    pub(super) fn fail_for_now(&mut self, id: ResourceId, why: String) {
        let Some(local) = self.locals.get(&id) else { return };
        let text = format!(
            "resource '{}' stays failed ({why}); it is in maintenance, so it is not restarted until \
             that ends",
            local.name
        );
        self.set(id, Phase::Broken, why);
        self.state_event(id, Severity::Warning, text);
    }

    /// It stays failed, and the group stays here without it: by its restart action, or because
    /// others do its work.
    pub(super) fn rest(&mut self, now: Instant, here: &Here<'_>, id: ResourceId, why: String) {
        let Some(local) = self.locals.get_mut(&id) else { return };
        local.resting = true;
        local.rest = local.next_rest(now, here);
        let then = match local.restarts_after() {
            Some(period) => format!("the next attempt is in {} s", period.as_secs()),
            None => "there is no further automatic attempt".into(),
        };
        let new = if local.trial {
            ", because it has not been online since it was created or changed"
        } else {
            ""
        };
        let text =
            format!("resource '{}' stays failed and its group stays here{new}; {then}", local.name);
        self.set(id, Phase::Broken, why);
        self.state_event(id, Severity::Error, text);
    }

    /// Others do its work: all that depends on it runs without it.
    pub(super) fn is_dispensable(&self, here: &Here<'_>, id: ResourceId) -> bool {
        let mut dependents = here
            .database
            .resources()
            .values()
            .filter(|r| r.any_of.iter().any(|set| set.contains(&id)))
            .peekable();
        dependents.peek().is_some() && dependents.all(|r| !self.needs(here, r.id, id))
    }
}
