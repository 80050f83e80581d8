//! Reports the resources whose servers or routers this node reaches, while their owner does not. The
//! planner decides whether their groups move.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use wolfpack_admin::api::ResourceStatus;
use wolfpack_client::{ClientError, Service};
use wolfpack_types::condition::ConcernKind;
use wolfpack_types::config::Config;
use wolfpack_types::facts::REACHES;

use crate::steering::trial;

/// After a common outage, the owner may only be slower to notice its end.
const STEADY: Duration = Duration::from_secs(8);

/// Since when each resource's trial passes here, by its name and owner.
#[derive(Default)]
pub(super) struct Reach(BTreeMap<(String, Option<String>), Instant>);

impl Reach {
    pub(super) fn report(
        &mut self,
        config: &Config,
        all: &[&ResourceStatus],
    ) -> Result<(), ClientError> {
        let before = std::mem::take(&mut self.0);
        for resource in all {
            if ConcernKind::CutOff.is_among(&resource.concerns)
                && resource.node.as_ref() != Some(&config.name)
                && let Some((_, Ok(()))) = trial(resource, &config.name)
            {
                let key = (resource.name.clone(), resource.node.clone());
                let since = before.get(&key).copied().unwrap_or_else(Instant::now);
                self.0.insert(key, since);
            }
        }
        let steady = self.0.iter().filter(|(_, since)| since.elapsed() >= STEADY);
        let reached: Vec<String> = steady.map(|((name, _), _)| name.clone()).collect();
        let service = Service::of_node(&config.run_dir);
        if service.entries(REACHES, config.me)? == reached {
            return Ok(());
        }
        service.apply(Vec::new(), vec![REACHES.set(config.me, reached)])
    }
}
