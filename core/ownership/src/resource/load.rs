//! Resource load, as reported by health checks: smooths it, and publishes significant changes at a
//! limited rate. Load affects placement, but never triggers a move.

use std::time::Duration;

use wolfpack_types::update::Update;
use wolfpack_types::{Instant, ResourceId};

use super::local::Phase;
use super::{ResourceManager, ResourceOutput};

/// Between two words about one resource.
const PERIOD: Duration = Duration::from_secs(30);
/// A change by less than this part is no news.
const PART: u32 = 10;

/// What a resource reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Load {
    /// Smoothed: a new report counts for a quarter. In quarters, so that nothing is lost.
    quarters: u64,
    told: u32,
    at: Instant,
}

impl Load {
    fn mean(self) -> u32 {
        u32::try_from(self.quarters / 4).unwrap_or(u32::MAX)
    }
}

impl ResourceManager {
    pub(super) fn on_load(&mut self, now: Instant, id: ResourceId, report: u32) {
        let Some(local) = self.locals.get_mut(&id).filter(|l| l.phase == Phase::Online) else {
            return;
        };
        // Without a weight it counts for nothing, and beyond the double of it no further.
        let most = local.weight.saturating_mul(2);
        let report = report.min(most);
        if !self.authority || most == 0 {
            return;
        }
        let known = local.load;
        let mut load = known.unwrap_or_else(|| Load {
            quarters: u64::from(report) * 4,
            told: report,
            at: now,
        });
        load.quarters = load.quarters - load.quarters / 4 + u64::from(report);
        let far = load.mean().abs_diff(load.told) > load.told / PART;
        let news = known.is_none() || (far && now >= load.at + PERIOD);
        if news {
            (load.told, load.at) = (load.mean(), now);
            let update = Update::ResourceLoad { resource: id, by: self.me, load: load.told };
            self.output.push_back(ResourceOutput::Propose(update));
        }
        local.load = Some(load);
    }
}
