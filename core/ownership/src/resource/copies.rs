//! Groups whose owner has no good copy of their mirrored disk (P12, M5), or no instance that can
//! serve them (P14). No resource of such a group is started: the group moves to a node that has what
//! it needs, or waits.
//!
//! A running group is left alone, unless it has failed on a volume that hangs (M10). Only the owner
//! knows for certain what runs, so the owner makes this decision, not the leader.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_database::copy_bar;
use wolfpack_database::instances::node_of_instance;
use wolfpack_types::event::Cause;
use wolfpack_types::objects::{Group, Wanted};
use wolfpack_types::update::Update;
use wolfpack_types::{GroupId, Instant};

use super::local::Phase;
use super::{Here, REPEAT, ResourceManager, ResourceOutput};
use crate::failover::{Need, random_for};

/// What is remembered of an owned group that has mirrors or needs instances.
#[derive(Clone, Copy, Debug)]
pub(super) struct Copies {
    /// Nothing of it is started here.
    pub(super) held: bool,
    /// When a move may be proposed (again).
    pub(super) again: Instant,
}

impl ResourceManager {
    /// Finds the groups that cannot start here, and sends them on.
    pub(super) fn mind_copies(&mut self, now: Instant, here: &Here<'_>) {
        let database = here.database;
        let me = self.me;
        let before: BTreeMap<GroupId, Copies> = std::mem::take(&mut self.copies);
        if !database.has_mirrors() && !database.has_definitions() {
            return;
        }
        let running: BTreeSet<_> =
            self.locals.values().filter(|l| !l.phase.is_down()).map(|l| l.group).collect();
        let mine = database.groups().values().filter(|g| g.owner == Some(me));
        for group in mine
            .filter(|g| database.mirrors_in(g.id).next().is_some() || !database.needs(g).is_empty())
        {
            let before = before.get(&group.id);
            let wanted = database.resources_in(group.id).filter(|r| r.wanted == Wanted::Online);
            let mut mirrors = wanted.filter_map(|r| database.mirror_of(r));
            let barred = mirrors
                .find(|mirror| copy_bar(mirror, me.node).is_some())
                .map(|mirror| Cause::NoGoodCopy { disk: mirror.name.clone() })
                .or_else(|| {
                    self.unmet_need(here, group)
                        .map(|g| Cause::NoInstance { group: g.name.clone() })
                })
                .filter(|_| !running.contains(&group.id) && !self.has_strays(database, group.id));
            let mut again = before.map_or(now, |b| b.again);
            if let Some(cause) = barred.clone()
                && now >= again
                && self.send_on(here, group, cause)
            {
                again = now + REPEAT;
            }
            self.give_up_if_hung(here, group);
            self.copies.insert(group.id, Copies { held: barred.is_some(), again });
        }
    }

    /// What waits for a hanging volume cannot be killed, so the group is never released. DRBD fences this node as soon
    /// as the next owner disconnects.
    fn give_up_if_hung(&mut self, here: &Here<'_>, group: &Group) {
        let database = here.database;
        let from = self.me.node;
        let hung = database.mirrors_in(group.id).find(|mirror| {
            let report = mirror.place_of(from).and_then(|own| mirror.reports[own].as_ref());
            report.is_some_and(|report| report.hangs && !report.silent)
        });
        let stays = group.wanted == Wanted::Offline || database.is_worked_on(group);
        let Some(mirror) = hung else { return };
        if !self.authority || stays {
            return;
        }
        let mut own = self.locals.values().filter(|local| local.group == group.id);
        let failed = own.any(|l| matches!(l.phase, Phase::Broken | Phase::Terminating { .. }));
        let next = here.nodes().choose(group, Need::Loss { from }, random_for(0, group.id));
        if failed && next.is_ok_and(|(to, _)| to != from) {
            self.output.push_back(ResourceOutput::GiveUp(format!(
                "the volume of mirrored disk '{}' hangs, so group '{}' cannot be stopped here",
                mirror.name, group.name
            )));
        }
    }

    /// Proposes to move the group to a node that can run it, if it may go and there is one.
    pub(super) fn send_on(&mut self, here: &Here<'_>, group: &Group, cause: Cause) -> bool {
        let stays = group.wanted == Wanted::Offline
            || group.moving.is_some()
            || group.released
            || node_of_instance(group).is_some()
            || here.database.is_worked_on(group);
        if stays || !self.authority || self.leaving || self.ended {
            return false;
        }
        let from = self.me.node;
        let random = random_for(self.random.draw(), group.id);
        let chosen = here.nodes().choose(group, Need::Loss { from }, random);
        let Some((to, decision)) = chosen.ok().filter(|(to, _)| *to != from) else { return false };
        let update = Update::MoveGroup { group: group.id, to, cause, decision };
        self.output.push_back(ResourceOutput::Propose(update));
        true
    }
}
