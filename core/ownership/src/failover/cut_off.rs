//! Moves a group whose owner reaches none of its servers or routers, to a node whose sentry reports
//! that it does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wolfpack_database::Database;
use wolfpack_types::event::Cause;
use wolfpack_types::objects::{Group, Resource, Wanted};
use wolfpack_types::policy::{Choice, Decision, Rejection, RestartAction};
use wolfpack_types::update::Update;
use wolfpack_types::{GroupId, Instant, NodeId, Seq};

use super::{Nodes, Plan, Situation};

/// Two nodes that each reach only a part of what a group needs must not keep passing it back and forth.
const AGAIN: Duration = Duration::from_mins(5);

/// When this leader has sent a group to a node, and from which ownership.
#[derive(Debug, Default)]
pub struct CutOff(BTreeMap<(GroupId, NodeId), (Instant, Seq)>);

/// Whether the policies let this trouble of a resource move its group now.
fn may_flee(database: &Database, group: &Group, resource: &Resource) -> bool {
    database.is_cut_off(resource)
        && resource.policy.restart_action == RestartAction::Failover
        && group.policy.failover_threshold != Some(0)
        && group.wanted == Wanted::Online
        && group.moving.is_none()
        && !group.released
        && !database.is_worked_on(group)
}

impl CutOff {
    /// Adds one move to a plan that has nothing else to do. Its commit brings the next plan.
    pub fn plan(&mut self, s: &Situation<'_>, plan: &mut Plan) {
        let database = s.database;
        let members = BTreeSet::from_iter(s.view.members.keys().copied());
        self.0.retain(|_, (at, _)| s.now < *at + AGAIN);
        for &to in &members {
            for (group, resource) in database.reached_by(to) {
                let owner = group.owner.filter(|owner| s.view.has(*owner) && owner.node != to);
                let Some(owner) = owner else {
                    continue;
                };
                if !may_flee(database, group, resource) {
                    continue;
                }
                let nodes = Nodes::new(database, &members, s.leaving, s.local.wall_ms);
                if !plan.updates.is_empty() || !nodes.can_serve(group, to) {
                    continue;
                }
                match self.0.get(&(group.id, to)) {
                    Some(&(at, ownership)) if ownership != group.owned_since => {
                        plan.look_again(at + AGAIN)
                    }
                    _ => {
                        self.0.insert((group.id, to), (s.now, group.owned_since));
                        plan.updates.push(rescue(database, resource, owner.node, to));
                    }
                }
            }
        }
    }
}

fn rescue(database: &Database, resource: &Resource, from: NodeId, to: NodeId) -> Update {
    let group = resource.group;
    let network = database.networks_of(group).pop_first().unwrap_or_else(|| resource.name.clone());
    let cause = Cause::NetworkLost { node: from, network };
    let decision =
        Decision { because: Choice::Only, rejected: vec![(from, Rejection::FormerOwner)] };
    Update::MoveGroup { group, to, cause, decision }
}
