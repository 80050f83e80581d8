//! Failures of online resources during maintenance. Nothing follows from them, but the resource
//! is checked again and again: whoever works on it may have started it by hand. When the
//! maintenance ends, only a check that begins after that may cause a restart.

use std::time::Duration;

use wolfpack_types::event::Severity;
use wolfpack_types::monitor::MonitorCommand;
use wolfpack_types::{Instant, ResourceId};

use super::local::Phase;
use super::{Here, ResourceManager};

/// Between two checks of a resource that has failed.
const CHECK_AGAIN: Duration = Duration::from_secs(5);
/// The monitor calls a check hung after 30 s; this is for a monitor that does not.
const CHECK_MAX: Duration = Duration::from_secs(35);

/// A failure of which nothing has followed yet.
#[derive(Clone, Copy, Debug)]
pub(super) enum Ignored {
    Waits {
        until: Instant,
    },
    /// A check during the maintenance is under way. No second one is sent to a monitor that hangs.
    Checks {
        call: u64,
    },
    /// The check after the maintenance is under way.
    Decides {
        call: u64,
        by: Instant,
    },
}

impl Ignored {
    pub(super) const fn deadline(self) -> Option<Instant> {
        match self {
            Self::Waits { until: at } | Self::Decides { by: at, .. } => Some(at),
            Self::Checks { .. } => None,
        }
    }

    pub(super) const fn awaits(self, answered: u64) -> bool {
        matches!(self, Self::Checks { call } | Self::Decides { call, .. } if call == answered)
    }
}

impl ResourceManager {
    /// During maintenance failures are said, and nothing follows until it ends.
    pub(super) fn ignore(&mut self, now: Instant, id: ResourceId, why: &str) {
        let Some(local) = self.locals.get_mut(&id) else { return };
        local.why = why.into();
        if local.ignored.is_some() {
            return;
        }
        local.ignored = Some(Ignored::Waits { until: now + CHECK_AGAIN });
        let text = format!(
            "resource '{}' failed ({why}); it is in maintenance, so the cluster does not react \
             until that ends",
            local.name
        );
        self.state_event(id, Severity::Warning, text);
    }

    /// Asks for the checks that are due.
    pub(super) fn check_ignored(&mut self, now: Instant, here: &Here<'_>) {
        let all = self.locals.iter().filter_map(|(&id, l)| Some((id, l.ignored?, l.maintenance)));
        for (id, ignored, maintenance) in all.collect::<Vec<_>>() {
            let next = match (ignored, maintenance) {
                (Ignored::Waits { until }, true) if now < until => continue,
                (Ignored::Checks { .. }, true) => continue,
                (Ignored::Decides { by, .. }, false) => {
                    if now >= by {
                        self.fail(now, here, id, "its check did not end in time".into());
                    }
                    continue;
                }
                (_, true) => Ignored::Checks { call: self.ask_check(id) },
                (_, false) => Ignored::Decides { call: self.ask_check(id), by: now + CHECK_MAX },
            };
            self.locals.entry(id).and_modify(|local| local.ignored = Some(next));
        }
    }

    fn ask_check(&mut self, resource: ResourceId) -> u64 {
        let call = self.next_call();
        self.command(resource, MonitorCommand::Check { call, resource });
        call
    }

    /// The check that was awaited has ended.
    pub(super) fn on_checked(
        &mut self,
        now: Instant,
        here: &Here<'_>,
        id: ResourceId,
        outcome: &Result<(), String>,
    ) {
        let Some(local) = self.locals.get_mut(&id).filter(|l| l.phase == Phase::Online) else {
            return;
        };
        let decides = matches!(local.ignored, Some(Ignored::Decides { .. })) && !local.maintenance;
        match outcome {
            Ok(()) => {
                (local.ignored, local.why) = (None, String::new());
                let text =
                    format!("resource '{}' is online: it passes its check again", local.name);
                self.state_event(id, Severity::Info, text);
            }
            Err(why) if decides => self.fail(now, here, id, why.clone()),
            Err(why) => {
                local.why = why.into();
                local.ignored = Some(Ignored::Waits { until: now + CHECK_AGAIN });
            }
        }
    }
}
