//! The order of instances and the groups that need them on one node: as a resource and what depends on it.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_database::instances::node_of_instance;
use wolfpack_types::objects::{Group, Resource, Wanted};
use wolfpack_types::{GroupId, NodeInc};

use super::local::Phase;
use super::{Here, ResourceManager};

impl ResourceManager {
    fn serves(&self, here: &Here<'_>, needed: &Group, fits: impl Fn(&Phase) -> bool) -> bool {
        let runs = |r: &Resource| {
            r.wanted == Wanted::Online && self.locals.get(&r.id).is_some_and(|l| fits(&l.phase))
        };
        let instance = here.database.instance(needed.id, self.me.node);
        here.database.instance_runs(needed, self.me.node, runs)
            && instance.is_some_and(|g| self.may_run(here, g))
    }

    /// Finds the groups that must stop for the sake of instances.
    pub(super) fn mind_needs(&mut self, here: &Here<'_>) {
        let database = here.database;
        let me = self.me;
        self.unserved.clear();
        if !database.has_definitions() {
            return;
        }
        let mine = database.groups().values().filter(|g| g.owner == Some(me));
        let mine: Vec<_> = mine.map(|group| (group, database.needs(group))).collect();
        // A drain stops the instances when no other group that needs any is left.
        let stays = |(g, needs): &(&Group, Vec<_>)| {
            g.wanted == Wanted::Online && node_of_instance(g).is_none() && !needs.is_empty()
        };
        let is_drained = database.drains(me.node) && !mine.iter().any(stays);
        // A monitor may be attaching to an instance again.
        let is_there =
            |phase: &Phase| matches!(phase, Phase::Online | Phase::Lost | Phase::Starting { .. });
        let mut stopping = Vec::new();
        let mut users = BTreeMap::<_, Vec<_>>::new();
        for (group, needs) in mine {
            needs.iter().for_each(|needed| users.entry(needed.id).or_default().push(group));
            let must_stop = is_drained && node_of_instance(group).is_some()
                || !needs.iter().all(|needed| self.serves(here, needed, is_there));
            if must_stop {
                stopping.push(group);
            }
        }
        while let Some(group) = stopping.pop() {
            if !database.in_maintenance(group) && self.unserved.insert(group.id) {
                stopping.extend(users.remove(&database.definition(group).id).unwrap_or_default());
            }
        }
    }

    /// A group whose instance keeps this one from starting here.
    pub(super) fn unmet_need<'a>(&self, here: &Here<'a>, group: &Group) -> Option<&'a Group> {
        here.database.needs(group).into_iter().find(|needed| {
            !self.serves(here, needed, |phase| *phase == Phase::Online)
                || here.database.lacks_good_copy(group, needed, self.me.node)
        })
    }

    /// The instances that must not stop yet, because something that needs them is stopping. A primary
    /// on another node is among that: it would go on alone, and the standby's copy would not be good.
    pub(super) fn instances_in_use(&self, here: &Here<'_>) -> BTreeSet<GroupId> {
        let database = here.database;
        if !database.has_definitions() {
            return BTreeSet::new();
        }
        let running: BTreeSet<_> =
            self.locals.values().filter(|l| !l.phase.is_down()).map(|l| l.group).collect();
        let groups = running.iter().filter_map(|id| database.groups().get(id));
        let needed = groups.filter(|g| !self.may_run(here, g)).flat_map(|g| database.needs(g));
        let stops_too = |(group, servers): &(&Group, &Group)| {
            let owner =
                group.owner.filter(|owner| *owner != self.me && here.up.contains(&owner.node));
            let leaves = |owner: NodeInc| self.leaving && here.leaving.contains(&owner.node);
            !database.in_maintenance(group)
                && owner.is_some_and(|owner| servers.wanted == Wanted::Offline || leaves(owner))
        };
        let all = needed.chain(database.running_primaries().filter(stops_too).map(|(_, of)| of));
        all.filter_map(|needed| Some(database.instance(needed.id, self.me.node)?.id)).collect()
    }
}
