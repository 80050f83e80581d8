//! Moves a group whose owner reaches none of its servers or routers, to a node whose sentry reports
//! that it does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wolfpack_types::condition::ConcernKind;
use wolfpack_types::disks::readiness_key;
use wolfpack_types::event::Cause;
use wolfpack_types::objects::{Group, Resource, Wanted};
use wolfpack_types::policy::{Choice, Decision, Rejection, RestartAction};
use wolfpack_types::sightings::REACHES_VALUE;
use wolfpack_types::tree::TreeValue;
use wolfpack_types::update::Update;
use wolfpack_types::{GroupId, Instant, NodeId, Seq};

use super::{Nodes, Plan, Situation};
use crate::database::Database;

/// Two nodes that each reach only a part of what a group needs must not keep passing it back and forth.
const AGAIN: Duration = Duration::from_mins(5);

/// When this leader has sent a group to a node, and from which ownership.
#[derive(Debug, Default)]
pub(super) struct CutOff(BTreeMap<(GroupId, NodeId), (Instant, Seq)>);

impl Database {
    /// A disk that is cut off has its resource fail instead.
    pub(crate) fn is_cut_off(&self, resource: &Resource) -> bool {
        ConcernKind::CutOff.is_among(&resource.condition.concerns)
            && self.disk_of(resource).is_none()
    }

    /// The resources whose servers or routers a node reaches. A report from before the present ownership
    /// does not count: its sentry may have ended.
    fn reached_by(&self, node: NodeId) -> impl Iterator<Item = (&Group, &Resource)> {
        let (names, reported) = match self.dated_content(&readiness_key(node), REACHES_VALUE) {
            Some((TreeValue::MultiSz(names), at)) => (names.as_slice(), at),
            _ => (&[][..], Seq::default()),
        };
        names.iter().filter_map(move |name| {
            let resource = self.resource_by_name(name).ok()?;
            let group = self.groups.get(&resource.group)?;
            (reported > group.owned_since).then_some((group, resource))
        })
    }

    /// Whether the policies let this trouble of a resource move its group now.
    fn may_flee(&self, group: &Group, resource: &Resource) -> bool {
        self.is_cut_off(resource)
            && resource.policy.restart_action == RestartAction::Failover
            && group.policy.failover_threshold != Some(0)
            && group.wanted == Wanted::Online
            && group.moving.is_none()
            && !group.released
            && !self.is_worked_on(group)
    }
}

impl CutOff {
    /// Adds one move to a plan that has nothing else to do. Its commit brings the next plan.
    pub(super) fn plan(&mut self, s: &Situation<'_>, plan: &mut Plan) {
        let database = s.database;
        let members = BTreeSet::from_iter(s.view.members.keys().copied());
        self.0.retain(|_, (at, _)| s.now < *at + AGAIN);
        for &to in &members {
            for (group, resource) in database.reached_by(to) {
                let owner = group.owner.filter(|owner| s.view.has(*owner) && owner.node != to);
                let Some(owner) = owner.filter(|_| database.may_flee(group, resource)) else {
                    continue;
                };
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
