//! Assigns resources to resource monitors, and handles a monitor's crash or hang.
//!
//! Resources run in the default monitor unless they need another. A resource gets its own monitor
//! if it requests one (`separate_monitor`) or has repeatedly caused the death of its monitor. A
//! registered type can also request one, which all its resources share.

use wolfpack_kinds::properties::CommonProperties;
use wolfpack_types::event::{EventKind, Severity};
use wolfpack_types::monitor::{Blame, DEFAULT_MONITOR, MONITORS_MAX, MonitorCommand};
use wolfpack_types::objects::ResourceType;
use wolfpack_types::{Instant, ResourceId};

use super::local::Phase;
use super::{Here, ResourceManager, ResourceOutput};

/// So often to blame within its restart period, and it is moved to a monitor of its own.
const OFFENCES: usize = 2;

/// Whose a monitor is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MonitorOwner {
    Resource(ResourceId),
    Type(ResourceType),
}

impl ResourceManager {
    /// A command to the monitor that has the resource.
    pub(super) fn command(&mut self, id: ResourceId, command: MonitorCommand) {
        let monitor = self.locals.get(&id).map_or(DEFAULT_MONITOR, |l| l.monitor);
        self.output.push_back(ResourceOutput::Monitor { monitor, command });
    }

    /// The monitor of a resource that is online here.
    pub fn monitor_of_online(&self, id: ResourceId) -> Option<u32> {
        self.locals.get(&id).filter(|l| matches!(l.phase, Phase::Online)).map(|l| l.monitor)
    }

    /// Its monitor runs, as far as is known.
    pub(super) fn monitor_is_up(&self, id: ResourceId) -> bool {
        self.locals.get(&id).is_none_or(|l| !self.monitors_down.contains(&l.monitor))
    }

    /// Gives a resource that is about to start, or to be restored, its monitor.
    pub(super) fn choose_monitor(&mut self, here: &Here<'_>, id: ResourceId) {
        let Some(resource) = here.database.resources().get(&id) else { return };
        let Some(local) = self.locals.get(&id) else { return };
        let own = local.isolated || CommonProperties::of(&resource.properties).separate_monitor;
        let apart = here.database.schema(resource.kind).is_some_and(|s| s.separate_monitor);
        let owner = if own {
            Some(MonitorOwner::Resource(id))
        } else {
            apart.then_some(MonitorOwner::Type(resource.kind))
        };
        let number = owner.map_or(DEFAULT_MONITOR, |owner| self.number_of(owner));
        if let Some(local) = self.locals.get_mut(&id) {
            local.monitor = number;
        }
    }

    /// The monitor of an owner; a new one if there is room, else the one with the fewest resources.
    fn number_of(&mut self, owner: MonitorOwner) -> u32 {
        if let Some((&number, _)) = self.owners.iter().find(|(_, o)| **o == owner) {
            return number;
        }
        let used = |number: u32| {
            self.locals.values().filter(|l| l.monitor == number && !l.phase.is_down()).count()
        };
        let numbers = DEFAULT_MONITOR + 1..=MONITORS_MAX;
        // One that never ran before one that is idle: an idle one may be of a bad past.
        let new = numbers.clone().find(|n| !self.owners.contains_key(n));
        let chosen = new.or_else(|| numbers.min_by_key(|&n| used(n))).unwrap_or(DEFAULT_MONITOR);
        if new.is_some() || used(chosen) == 0 {
            self.owners.insert(chosen, owner);
        }
        chosen
    }

    pub(super) fn on_hang(&mut self, monitor: u32, blame: &Blame, ms: u64, evidence: &str) {
        let Some(local) = self.locals.get(&blame.resource) else { return };
        let name = local.name.clone();
        let entry_point = blame.entry_point.to_string();
        let mut text = format!(
            "{entry_point} of resource '{name}' has not returned for {ms} ms in resource monitor \
             {monitor}"
        );
        if !evidence.is_empty() {
            text.push_str(": ");
            text.push_str(evidence);
        }
        let kind = EventKind::EntryPointHangs { monitor, resource: name, entry_point, ms };
        self.event(kind, Severity::Error, text);
    }

    pub(super) fn on_crash(
        &mut self,
        now: Instant,
        here: &Here<'_>,
        monitor: u32,
        blame: Option<&Blame>,
        how: &str,
    ) {
        self.monitors_down.insert(monitor);
        if self.ends_hold() {
            return;
        }
        let blamed = blame.and_then(|b| self.locals.get(&b.resource)).map(|l| l.name.clone());
        let entry_point = blame.map(|b| b.entry_point.to_string());
        let text = match (&blamed, &entry_point) {
            (Some(name), Some(entry)) => {
                format!("resource monitor {monitor} died in {entry} of resource '{name}': {how}")
            }
            _ => format!("resource monitor {monitor} died outside of any call: {how}"),
        };
        let kind = EventKind::MonitorCrashed {
            monitor,
            resource: blamed,
            entry_point,
            how: Some(how.to_owned()),
        };
        self.event(kind, Severity::Error, text);
        let running: Vec<_> = self
            .locals
            .iter()
            .filter(|(_, l)| l.monitor == monitor)
            .filter(|(_, l)| matches!(l.phase, Phase::Starting { .. } | Phase::Online))
            .map(|(&id, _)| id)
            .collect();
        for id in running {
            self.set(id, Phase::Lost, "its resource monitor died".into());
        }
        if let Some(blame) = blame {
            self.blame(now, here, monitor, blame);
        }
    }

    /// Counts what a resource did to its monitor, and moves it out of the way of others.
    fn blame(&mut self, now: Instant, here: &Here<'_>, monitor: u32, blame: &Blame) {
        let Some(local) = self.locals.get_mut(&blame.resource) else { return };
        let offences = local.count_blame(now);
        if offences >= OFFENCES && !local.isolated {
            local.isolated = true;
            let name = local.name.clone();
            // Alone already: nobody else is harmed.
            if self.owners.get(&monitor) != Some(&MonitorOwner::Resource(blame.resource)) {
                let text = format!(
                    "resource '{name}' has crashed its resource monitor {offences} times: it now \
                     runs in a separate monitor"
                );
                self.event(EventKind::ResourceIsolated { resource: name }, Severity::Warning, text);
            }
        }
        let Some(local) = self.locals.get_mut(&blame.resource) else { return };
        if matches!(local.phase, Phase::Lost) && local.count_failure(now) {
            let why = format!("its resource monitor died again in {}", blame.entry_point);
            self.give_up(now, here, blame.resource, why);
        }
    }

    pub(super) fn on_restarted(&mut self, now: Instant, monitor: u32) {
        self.monitors_down.remove(&monitor);
        let text = format!("resource monitor {monitor} has restarted");
        self.event(EventKind::MonitorRestarted { monitor }, Severity::Info, text);
        // What was being ended is ended the short way; what was lost, reconcile restores.
        let ending: Vec<_> = self
            .locals
            .iter()
            .filter(|(_, l)| l.monitor == monitor)
            .filter_map(|(&id, l)| match l.phase {
                Phase::Stopping { .. } => Some((id, false, l.why.clone())),
                Phase::Terminating { failed, .. } => Some((id, failed, l.why.clone())),
                _ => None,
            })
            .collect();
        for (id, failed, why) in ending {
            self.terminate(now, id, failed, why);
        }
    }
}
