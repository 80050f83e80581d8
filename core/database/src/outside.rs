//! Failover of groups whose work runs under another daemon (a virtual machine, a container), or
//! nobody knows where (a script). The end of a lost owner's lease does not stop such work. So another
//! node takes the group only with proof, or if a watchdog resets the machine when its guard fails to
//! finish (P7).
//!
//! Each node records its means for this (a working watchdog, fencing agents for other nodes) in the
//! tree, where the next leader finds them. Nothing is recorded in a cluster without such resources.

use std::collections::BTreeSet;

use wolfpack_admin::instances;
use wolfpack_kinds::held_disk;
use wolfpack_kinds::properties::outside::{self, Outside};
use wolfpack_types::event::{Cause, Proof};
use wolfpack_types::facts::{FENCES, WATCHDOG};
use wolfpack_types::objects::Resource;
use wolfpack_types::pair::OwnerLoss;
use wolfpack_types::{GroupId, NodeId, NodeInc, ResourceId};

use crate::Database;

impl Database {
    /// The resource of a group that may go on when its owner's lease has ended. Of several the one whose
    /// end is the hardest to tell. Whether it is wanted or was said to run does not count: a lost owner may
    /// have started it before it heard of the last request, and without having said so.
    pub fn outside(&self, group: GroupId) -> Option<(&Resource, Outside)> {
        let all = self.resources_in(group);
        let all = all.filter_map(|r| Some((r, self.work_of(r)?)));
        all.max_by_key(|(_, how)| *how)
    }

    /// Whether the work of a resource may outlive the lease.
    pub fn runs_outside(&self, id: ResourceId) -> bool {
        self.resources.get(&id).is_some_and(|r| self.work_of(r).is_some())
    }

    /// Whether its work may outlive the lease, and how the end of that can be told.
    fn work_of(&self, resource: &Resource) -> Option<Outside> {
        self.known_work_of(resource).or_else(|| self.is_open(resource).then_some(Outside::Stopped))
    }

    /// The same, as far as its type or a person says so.
    pub fn known_work_of(&self, resource: &Resource) -> Option<Outside> {
        outside::of(resource.kind.name(), self.schema(resource.kind), &resource.properties)
    }

    /// Whether only the resource's own program is sure to stop it, and nobody has said that a late stop
    /// does no harm. Who chooses take-over has said that of the whole cluster.
    fn is_open(&self, resource: &Resource) -> bool {
        let kind = resource.kind.name();
        let properties = &resource.properties;
        let may_stop_late = if outside::writes_in_kernel(kind, properties) {
            !self.is_behind_gate(resource)
        } else {
            outside::is_unknown(kind)
                && wolfpack_kinds::hold::obstacle(kind, self.schema(resource.kind), properties)
                    .is_some()
        };
        may_stop_late
            && !properties.contains_key(outside::NAME)
            && !instances::is_instance(&resource.name)
            && !(self.is_pair() && self.owner_loss() == OwnerLoss::TakeOver)
    }

    /// Whether a resource depends on a disk of the cluster, whose gate the kernel closes.
    fn is_behind_gate(&self, resource: &Resource) -> bool {
        let mut seen = BTreeSet::new();
        let mut open = vec![resource];
        while let Some(next) = open.pop() {
            if held_disk(next.kind.name(), &next.properties).is_some() {
                return true;
            }
            let below = next.depends_on.iter().chain(next.any_of.iter().flatten());
            open.extend(
                below.filter(|id| seen.insert(**id)).filter_map(|id| self.resources.get(id)),
            );
        }
        false
    }

    /// The resource that keeps a group with its lost owner after the end of the lease: nothing proves that
    /// it has ended. `known` is what is proven of that instance.
    pub fn unproven(
        &self,
        group: GroupId,
        owner: NodeInc,
        known: Option<Proof>,
    ) -> Option<&Resource> {
        let (resource, how) = self.outside(group)?;
        let over = match (known, how) {
            (Some(Proof::Fenced), _) => true,
            // What a former instance left unseen is no concern of the one that has ended.
            (Some(Proof::Exit), _) => self.strays(group).next().is_none(),
            // The guard saw all processes end that it knows of.
            (Some(Proof::AllTerminated), how) => how == Outside::Stopped,
            // While the guard ends what it knows of, the timer goes on.
            (None, Outside::Stopped) => self.has_watchdog(owner),
            (None, Outside::Unseen) => false,
        };
        // Who takes a lost node out of the cluster says that it is off.
        let evicted = self.nodes.get(&owner.node).is_some_and(|n| n.evicted);
        (!over && !evicted).then_some(resource)
    }

    /// What a former instance of the owner may have left running, unseen: the group does not leave before it was
    /// online here once.
    pub fn strays(&self, group: GroupId) -> impl Iterator<Item = ResourceId> {
        let because = self.groups.get(&group).map(|g| &g.because);
        let back = matches!(because, Some(Cause::OwnerRestarted { .. }));
        let all = self.resources_in(group).filter(move |_| back);
        all.filter(|r| self.work_of(r) == Some(Outside::Unseen)).map(|r| r.id)
    }

    /// Whether the guard may end a resource of the group and leave what another daemon does for it: then the
    /// end of a former instance of the same node proves nothing either.
    pub fn leaves_strays(&self, group: GroupId) -> bool {
        self.outside(group).is_some_and(|(_, how)| how == Outside::Unseen)
    }

    pub fn has_watchdog(&self, who: NodeInc) -> bool {
        self.get(WATCHDOG, who.node) == Some(who.inc)
    }

    /// Whether another node has a fencing agent for this one.
    pub fn is_fenced(&self, node: NodeId) -> bool {
        let mut others = self.active_nodes().filter(|other| other.id != node);
        others.any(|by| self.entries(FENCES, by.id).contains(&node.to_string()))
    }

    /// What would keep a group with its owner if that were lost now: no watchdog is armed there, and no
    /// other node has a fencing agent for it.
    pub fn would_wait(&self, group: GroupId, owner: NodeInc) -> Option<&Resource> {
        let resource = self.unproven(group, owner, None)?;
        (!self.is_fenced(owner.node)).then_some(resource)
    }
}
