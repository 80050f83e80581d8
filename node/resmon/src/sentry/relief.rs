//! Asks for a group whose owner reaches none of its servers or routers, if this node does.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use wolfpack_client::Service;
use wolfpack_types::api::{Reply, Request, ResourceStatus};
use wolfpack_types::caller::{Caller, Right};
use wolfpack_types::condition::ConcernKind;
use wolfpack_types::config::Config;

use super::ask;
use crate::steering::trial;

/// This node must be better off for so long: after a common outage, the owner may only be slower to notice its end.
const BETTER_FOR: Duration = Duration::from_secs(8);
/// Two nodes that each reach only a part of what the group needs must not keep passing it back and forth.
const AGAIN: Duration = Duration::from_mins(5);

#[derive(Default)]
pub(super) struct Relief {
    /// By resource.
    better_since: BTreeMap<String, Instant>,
    /// By group.
    taken: BTreeMap<String, Instant>,
}

/// Whether its policies let a failure move the group.
fn may_move(config: &Config, r: &ResourceStatus) -> bool {
    let Ok(Reply::Groups { groups }) =
        ask(config, &Request::GroupStatus { group: Some(r.group.clone()) })
    else {
        return false;
    };
    r.policy.get("restart_action").is_none_or(|action| action == "failover")
        && groups.iter().all(|g| {
            g.moving_to.is_none()
                && g.owner == r.node
                && g.policy.get("failover_threshold").is_none_or(|n| n != "0")
        })
}

impl Relief {
    pub(super) fn look(&mut self, config: &Config, resources: &[&ResourceStatus]) {
        let before = std::mem::take(&mut self.better_since);
        self.taken.retain(|_, at| at.elapsed() < AGAIN);
        for r in resources.iter().filter(|r| {
            ConcernKind::CutOff.is_among(&r.concerns) && r.node.as_ref() != Some(&config.name)
        }) {
            let Some((thing, Ok(()))) = trial(r, &config.name) else { continue };
            let since = before.get(&r.id).copied().unwrap_or_else(Instant::now);
            if since.elapsed() < BETTER_FOR {
                self.better_since.insert(r.id.clone(), since);
            } else if !self.taken.contains_key(&r.group) && may_move(config, r) {
                tracing::warn!(
                    group = r.group,
                    "this node has {thing}, and the owner has not: asking for the group"
                );
                let sentry = Caller::local("wolfpack-sentry", Right::Superuser);
                match Service::of_node(&config.run_dir).on_behalf(sentry, None).ask(
                    &Request::GroupMove {
                        group: r.group.clone(),
                        to: Some(config.name.clone()),
                        force: false,
                    },
                ) {
                    Ok(_) => _ = self.taken.insert(r.group.clone(), Instant::now()),
                    Err(e) => tracing::warn!(group = r.group, "{e}"),
                }
            }
        }
    }
}
