//! What a promotion of this standby would cost now. The status, forecasts and planned moves use the answer.

use std::time::Duration;

use wolfpack_admin::replica::{PromotionCost, Record};
use wolfpack_replica::keeper::Server;

use super::Driver;
use crate::process::Stopwatch;

/// A standby that needs longer to apply what it has received is not ready.
const LAG_MAX: Duration = Duration::from_secs(5);

/// Measures how long the log waits before it is applied.
#[derive(Debug, Default)]
pub(super) struct Lag {
    /// How much had been received, and the time since then.
    awaited: Option<(u64, Stopwatch)>,
    is_long: bool,
}

impl Lag {
    pub(super) fn observe(&mut self, (received, applied): (u64, u64)) {
        let is_long = self.awaited.as_mut().is_some_and(|(_, time)| time.elapsed() > LAG_MAX);
        if applied >= received {
            *self = Self::default();
        } else if self.awaited.as_ref().is_none_or(|(goal, _)| applied >= *goal) {
            *self = Self { awaited: Some((received, Stopwatch::default())), is_long };
        } else {
            self.is_long |= is_long;
        }
    }
}

impl Driver<'_> {
    pub(super) fn promotion_cost(&self, record: Option<&Record>) -> Option<PromotionCost> {
        let look = &self.run.look;
        let view = &self.cluster.view;
        let is_standby = matches!(self.server, Server::Standby { .. });
        let primary = view.peer(self.source(record.filter(|_| is_standby)?)?)?;
        let lag = self.run.lag.is_long.then(|| {
            if look.is_blocked {
                "a reader keeps it from applying the log; a failover would end that reader".into()
            } else {
                format!(
                    "it is more than {} s behind in applying the log, which delays its promotion",
                    LAG_MAX.as_secs()
                )
            }
        });
        let mut slots = primary.report.failover_slots.iter();
        let lost = slots.find(|slot| !look.failover_slots.contains(slot)).map(|slot| {
            format!(
                "it would lose the logical slot '{slot}', which it can copy only while the consumer reads"
            )
        });
        let login = if self.run.login_fails { self.run.audited.clone() } else { None };
        let unsent = primary
            .report
            .is_busy
            .then(|| "it may lack writes of the primary, which runs a long script or hangs".into());
        if let Some(what) = lag.or(lost).or(login).or(unsent).or_else(|| look.obstacle.clone()) {
            return Some(PromotionCost { what, bars_move: true });
        }
        // After a planned move the former primary follows at once.
        let is_last = view.peers.len() < 2;
        (is_last && (look.needs_standby || view.options.is_strict)).then(|| PromotionCost {
            what: "after a failover it would take no writes until another standby follows".into(),
            bars_move: false,
        })
    }
}
