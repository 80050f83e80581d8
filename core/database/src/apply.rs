//! Applies updates, totally and deterministically. An update that is invalid, or has become so,
//! changes nothing and returns the reason. It never panics, because the log may contain concurrent
//! requests from two nodes.

use std::collections::BTreeSet;

use wolfpack_types::event::Cause;
use wolfpack_types::objects::{Contact, Group, Move, ResourceState, Wanted};
use wolfpack_types::policy::Decision;
use wolfpack_types::tree::{TreeChange, TreeChangeKind};
use wolfpack_types::update::{LogEntry, Object, Refusal, Update};
use wolfpack_types::{GroupId, NodeInc, RequestId, ResourceId, Seq};

use super::key::Key;
use super::object_log::ObjectKind;
use super::properties::Changed;
use super::undo::Undo;
use super::{Applied, Change, Database, REQUESTS_KEPT, forget_volatile, is_down};

/// Failures remembered per group; beyond any threshold, and it bounds the row.
const FAILOVERS_KEPT: usize = 64;

/// What an update being applied has touched so far.
#[derive(Default)]
pub(super) struct Touched {
    /// By the parts of a batch that are done.
    keys: BTreeSet<Key>,
    /// By the part that is being carried out: each part costs only what it touches itself, however
    /// many came before it.
    part: Vec<Key>,
    pub(super) changes: Vec<Change>,
}

impl Touched {
    pub(super) fn key(&mut self, key: Key) {
        self.part.push(key);
    }

    pub(super) fn group(&mut self, id: GroupId) {
        self.key(Key::Group(id));
        self.changes.push(Change::GroupChanged(id));
    }

    pub(super) fn resource(&mut self, id: ResourceId) {
        self.key(Key::Resource(id));
        self.changes.push(Change::ResourceChanged(id));
    }

    pub(super) fn tree(&mut self, seq: Seq, key: &str, what: TreeChangeKind) {
        self.key(Key::Path(key.to_owned()));
        if let TreeChangeKind::ValueSet { name, .. } | TreeChangeKind::ValueDeleted { name } = &what
        {
            self.key(Key::Value(key.to_owned(), name.clone()));
        }
        let change = TreeChange { seq: seq.0, key: key.to_owned(), what };
        self.changes.push(Change::Tree(change));
    }
}

impl Database {
    /// Applies a committed entry. Positions that were applied already change nothing.
    pub fn apply(&mut self, entry: &LogEntry) -> Applied {
        let used = self.in_use(&entry.update);
        // One change that is possible cannot fail half-way: nothing need be kept.
        let applied = if matches!(entry.update, Update::Batch(_) | Update::Tree(_)) {
            let mut undo = Undo::begin(self);
            self.apply_kept(entry, Some(&mut undo))
        } else {
            self.apply_kept(entry, None)
        };
        self.still_used(used);
        applied
    }

    /// Applies an entry that may be taken back later, all into the same `undo`.
    pub fn apply_on_trial(&mut self, entry: &LogEntry, undo: &mut Undo) -> Result<(), Refusal> {
        self.apply_kept(entry, Some(undo)).outcome
    }

    fn apply_kept(&mut self, entry: &LogEntry, mut undo: Option<&mut Undo>) -> Applied {
        let mut applied = Applied { rows: Vec::new(), changes: Vec::new(), outcome: Ok(()) };
        if entry.seq <= self.seq {
            return applied;
        }
        self.seq = entry.seq;
        self.ballot = entry.ballot;
        // A request may be in the log twice: its sender asked two leaders, and both logged it.
        if entry.request.is_some_and(|id| self.seen(id).is_some()) {
            return applied;
        }
        let mut touched = Touched::default();
        applied.outcome = self.carry_out(entry, &mut touched, undo.as_deref_mut());
        if applied.outcome.is_err() {
            return applied;
        }
        if let Some(id) = entry.request {
            let key = Key::Requests(id.from.node);
            if let Some(undo) = undo.as_deref_mut() {
                undo.keep(self, key.clone());
            }
            self.remember(id, entry.seq);
            touched.key(key);
        }
        let Touched { mut keys, part, changes } = touched;
        keys.extend(part);
        for key in keys {
            // Else a change would outlive its being taken back: the footprint must name it.
            assert!(undo.as_ref().is_none_or(|u| u.kept(&key)), "{key:?} was changed unannounced");
            let row = self.rehash(&key);
            if row.is_none() {
                self.reindex(&key);
            }
            applied.rows.push((key.text(), row));
        }
        applied.changes = changes;
        applied
    }

    /// All or nothing: what does not fit into a batch or transaction takes back what came before
    /// it in this very update.
    fn carry_out(
        &mut self,
        entry: &LogEntry,
        touched: &mut Touched,
        undo: Option<&mut Undo>,
    ) -> Result<(), Refusal> {
        let parts = match &entry.update {
            Update::Batch(parts) => parts.as_slice(),
            only => std::slice::from_ref(only),
        };
        let Some(outer) = undo else {
            for part in parts {
                self.possible(part)?;
                self.mutate(part, entry, touched);
            }
            return Ok(());
        };
        let mut inner = Undo::begin(self);
        let result = parts.iter().try_for_each(|part| {
            self.part(part, entry, touched, &mut inner)?;
            // The next part may be about what this one made.
            if parts.len() > 1 {
                for key in std::mem::take(&mut touched.part) {
                    self.reindex(&key);
                    touched.keys.insert(key);
                }
            }
            Ok(())
        });
        match result {
            Ok(()) => outer.absorb(inner),
            Err(_) => self.take_back(inner),
        }
        result
    }

    fn part(
        &mut self,
        part: &Update,
        entry: &LogEntry,
        touched: &mut Touched,
        undo: &mut Undo,
    ) -> Result<(), Refusal> {
        self.possible(part)?;
        let Update::Tree(transaction) = part else {
            for key in self.footprint(part) {
                undo.keep(self, key);
            }
            self.mutate(part, entry, touched);
            return Ok(());
        };
        let mut rows = Vec::new();
        for op in &transaction.ops {
            self.refuse_object_value(op)?;
            self.tree.footprint(op, &mut rows);
            for key in rows.drain(..) {
                undo.keep(self, key.clone());
                touched.key(key);
            }
            let seq = entry.seq;
            self.tree.carry_out(op, seq, &mut |key, what| touched.tree(seq, key, what))?;
        }
        Ok(())
    }

    fn remember(&mut self, id: RequestId, seq: Seq) {
        let (inc, carried) = self.requests.entry(id.from.node).or_default();
        if *inc < id.from.inc {
            *inc = id.from.inc;
            carried.clear();
        }
        if *inc == id.from.inc {
            match carried.binary_search_by_key(&id.number, |(number, _)| *number) {
                Ok(place) => carried[place].1 = seq,
                Err(place) => carried.insert(place, (id.number, seq)),
            }
            let over = carried.len().saturating_sub(REQUESTS_KEPT);
            carried.drain(..over);
        }
    }

    /// Carries out one update that [`Database::possible`] has let pass.
    fn mutate(&mut self, update: &Update, entry: &LogEntry, touched: &mut Touched) {
        match update {
            Update::CreateCluster { cluster, nodes } => {
                self.cluster = Some(cluster.clone());
                touched.key(Key::Cluster);
                for node in nodes {
                    self.nodes.insert(node.id, node.clone());
                    touched.key(Key::Node(node.id));
                }
                touched.changes.push(Change::ClusterCreated);
            }
            Update::CreateGroup(group) => {
                self.groups.insert(group.id, group.clone());
                touched.group(group.id);
            }
            Update::DeleteGroup(id) => {
                let group = self.groups.remove(id);
                touched.group(*id);
                if let Some(group) = group {
                    self.object_gone(id.0, ObjectKind::Group, group.name, entry, touched);
                }
            }
            Update::CreateResource(resource) => {
                self.resources.insert(resource.id, forget_volatile(resource.clone()));
                touched.resource(resource.id);
            }
            Update::DeleteResource(id) => {
                let resource = self.resources.remove(id);
                self.not_used(*id);
                touched.resource(*id);
                if let Some(resource) = resource {
                    self.object_gone(id.0, ObjectKind::Resource, resource.name, entry, touched);
                }
            }
            Update::SetGroupWanted { group, wanted } => self.set_wanted(*group, *wanted, touched),
            Update::SetResourceWanted { resource, wanted } => {
                self.set_resource_wanted(*resource, *wanted, touched);
            }
            Update::SetProperties { object, changes } => {
                // What does not fit was not let pass.
                if let Ok(changed) = self.changed(*object, changes) {
                    self.take_properties(changed, touched);
                }
            }
            Update::MoveGroup { group, to, cause, decision } => {
                let to = Move { to: *to, cause: cause.clone(), decision: decision.clone() };
                self.start_move(*group, to, entry.wall_ms, touched);
            }
            Update::CancelMove { group, .. } => {
                if let Some(g) = self.groups.get_mut(group) {
                    g.moving = None;
                    touched.group(*group);
                }
            }
            Update::GroupOffline { group, .. } => {
                if let Some(g) = self.groups.get_mut(group) {
                    g.released = true;
                    touched.group(*group);
                }
            }
            Update::AssignOwner { group, owner, cause, decision, .. } => {
                self.note_loss(*group, cause, entry.wall_ms, touched);
                self.assign(*group, *owner, (cause, decision), entry.seq, touched);
            }
            Update::GroupFailed { group, why, .. } => {
                if let Some(g) = self.groups.get_mut(group) {
                    g.failed = Some(why.clone());
                    touched.group(*group);
                }
            }
            Update::RetryGroup { group, .. } => {
                if let Some(g) = self.groups.get_mut(group) {
                    g.failed = None;
                    g.decision.forgive();
                    touched.group(*group);
                    touched.changes.extend(self.index.members(*group).map(Change::NextAttempt));
                }
            }
            Update::PreemptGroup { group, by, .. } => {
                if let Some(g) = self.groups.get_mut(group) {
                    g.preempted = *by;
                    touched.group(*group);
                    touched.changes.push(Change::Preempted(*group));
                }
            }
            Update::Rename { object, name } => self.rename(*object, name, touched),
            Update::MoveResources { resources, to } => self.transfer(resources, *to, touched),
            Update::AdmitNode(new) => {
                let mut node = new.clone();
                if let Some(former) = self.nodes.get(&node.id) {
                    // Another machine in the place of one that was evicted.
                    node.policy = former.policy.clone();
                }
                if let Some(contact) = &mut node.contact {
                    contact.since = entry.seq;
                }
                touched.key(Key::Node(node.id));
                touched.changes.push(Change::NodeChanged(node.id));
                self.nodes.insert(node.id, node);
            }
            Update::Readdress(contacts) => {
                for (id, new) in contacts {
                    let Some(node) = self.nodes.get_mut(id) else { continue };
                    let machine = node.contact.as_ref().map_or(Contact::FOUNDER, |old| old.machine);
                    node.contact = Some(Contact { machine, since: entry.seq, ..new.clone() });
                    touched.key(Key::Node(*id));
                    touched.changes.push(Change::Readdressed(*id));
                }
            }
            Update::SetQuorum(_)
            | Update::SetNodePaused { .. }
            | Update::EvictNode { .. }
            | Update::AddNode { .. } => {
                for (key, change) in self.mutate_quorum(update) {
                    touched.key(key);
                    touched.changes.push(change);
                }
            }
            // Not let pass: volatile ones have their own door, batches are not nested.
            // A transaction on the tree is carried out operation by operation.
            Update::ResourceState { .. }
            | Update::Retired(_)
            | Update::ResourceLoad { .. }
            | Update::FailResource(_)
            | Update::MoveQuorum { .. }
            | Update::ShutDown
            | Update::StartOver
            | Update::Batch(_)
            | Update::Tree(_) => {}
        }
    }

    /// The rows that a part may change, before it is carried out: what is kept in case that it is
    /// taken back. (The operations of a transaction on the tree name their own.)
    fn footprint(&self, update: &Update) -> Vec<Key> {
        let mut keys = Vec::new();
        match update {
            Update::CreateCluster { nodes, .. } => {
                keys.push(Key::Cluster);
                keys.extend(nodes.iter().map(|n| Key::Node(n.id)));
            }
            Update::CreateGroup(group) => keys.push(Key::Group(group.id)),
            Update::DeleteGroup(id) => {
                keys.push(Key::Group(*id));
                let name = self.groups.get(id).map(|g| g.name.as_str());
                self.gone_footprint(id.0, ObjectKind::Group, name, &mut keys);
            }
            Update::CreateResource(resource) => keys.push(Key::Resource(resource.id)),
            Update::DeleteResource(id) => {
                keys.push(Key::Resource(*id));
                let name = self.resources.get(id).map(|r| r.name.as_str());
                self.gone_footprint(id.0, ObjectKind::Resource, name, &mut keys);
            }
            Update::SetResourceWanted { resource, .. } => {
                keys.push(Key::Resource(*resource));
                keys.extend(self.resources.get(resource).map(|r| Key::Group(r.group)));
            }
            // An assignment forgets the states of the resources too.
            Update::AssignOwner { group, .. } => {
                keys.push(Key::Group(*group));
                keys.extend(self.index.members(*group).map(Key::Resource));
                let owner = self.groups.get(group).and_then(|g| g.owner);
                keys.extend(owner.map(|o| Key::Node(o.node)));
            }
            Update::SetGroupWanted { group, .. }
            | Update::MoveGroup { group, .. }
            | Update::GroupOffline { group, .. }
            | Update::GroupFailed { group, .. }
            | Update::PreemptGroup { group, .. }
            | Update::CancelMove { group, .. }
            | Update::RetryGroup { group, .. } => keys.push(Key::Group(*group)),
            Update::SetProperties { object, .. } | Update::Rename { object, .. } => {
                keys.push(match object {
                    Object::Group(id) => Key::Group(*id),
                    Object::Resource(id) => Key::Resource(*id),
                    Object::Node(id) => Key::Node(*id),
                    Object::Cluster => Key::Cluster,
                })
            }
            Update::MoveResources { resources, .. } => {
                keys.extend(resources.iter().copied().map(Key::Resource));
            }
            Update::SetQuorum(_) => keys.push(Key::Cluster),
            Update::SetNodePaused { node, .. } => keys.push(Key::Node(*node)),
            Update::AdmitNode(node) => keys.push(Key::Node(node.id)),
            Update::Readdress(contacts) => keys.extend(contacts.keys().copied().map(Key::Node)),
            Update::EvictNode { node } | Update::AddNode { node } => {
                keys.extend([Key::Cluster, Key::Node(*node)]);
            }
            Update::ResourceState { .. }
            | Update::Retired(_)
            | Update::ResourceLoad { .. }
            | Update::FailResource(_)
            | Update::MoveQuorum { .. }
            | Update::ShutDown
            | Update::StartOver
            | Update::Batch(_)
            | Update::Tree(_) => {}
        }
        keys
    }

    fn take_properties(&mut self, changed: Changed, touched: &mut Touched) {
        match changed {
            Changed::Group(group) => {
                touched.group(group.id);
                self.groups.insert(group.id, *group);
            }
            Changed::Resource(resource) => {
                touched.resource(resource.id);
                self.resources.insert(resource.id, *resource);
            }
            Changed::Node(node) => {
                touched.key(Key::Node(node.id));
                touched.changes.push(Change::NodeChanged(node.id));
                self.nodes.insert(node.id, node);
            }
            Changed::Cluster(cluster) => {
                self.cluster = Some(cluster);
                touched.key(Key::Cluster);
                touched.changes.push(Change::ClusterChanged);
            }
        }
    }

    fn set_wanted(&mut self, id: GroupId, wanted: Wanted, touched: &mut Touched) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        group.wanted = wanted;
        // An administrator's request stands above the room there is.
        group.preempted = None;
        group.failed = None;
        touched.group(id);
        if wanted == Wanted::Online {
            group.decision.forgive();
            group.failovers_wall_ms.clear();
            group.failbacks_wall_ms.clear();
            touched.changes.extend(self.index.members(id).map(Change::Retry));
        }
    }

    fn set_resource_wanted(&mut self, id: ResourceId, wanted: Wanted, touched: &mut Touched) {
        let Some(resource) = self.resources.get_mut(&id) else { return };
        resource.wanted = wanted;
        touched.resource(id);
        if wanted == Wanted::Online {
            touched.changes.push(Change::Retry(id));
            if let Some(group) = self.groups.get_mut(&resource.group)
                && group.failed.take().is_some()
            {
                group.decision.forgive();
                touched.group(group.id);
            }
        }
    }

    fn start_move(&mut self, id: GroupId, going: Move, wall_ms: u64, touched: &mut Touched) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        // Proposed twice (the first one was slow), it is still one failure.
        let period = failover_period_ms(group);
        let never_ran = group.owner.is_some_and(|owner| going.decision.undoes(owner.node));
        match going.cause {
            _ if group.moving.is_some() || never_ran => {}
            Cause::ResourceFailed { .. } => count(&mut group.failovers_wall_ms, wall_ms, period),
            Cause::Failback { .. } => count(&mut group.failbacks_wall_ms, wall_ms, period),
            _ => {}
        }
        let to = going.to;
        group.moving = Some(going);
        touched.group(id);
        touched.changes.push(Change::MoveStarted { group: id, to });
    }

    /// The owner that is replaced was lost: that counts against its node.
    fn note_loss(&mut self, id: GroupId, cause: &Cause, wall_ms: u64, touched: &mut Touched) {
        // Who works on a machine starts it again and again.
        let group = self.groups.get(&id).filter(|g| !self.in_maintenance(g));
        let owner = if cause.is_failure() { group.and_then(|g| g.owner) } else { None };
        if let Some(owner) = owner.filter(|&owner| !self.is_shared_loss(owner))
            && let Some(node) = self.nodes.get_mut(&owner.node)
        {
            node.losses.note(owner.inc, wall_ms);
            touched.key(Key::Node(owner.node));
        }
    }

    fn assign(
        &mut self,
        id: GroupId,
        owner: NodeInc,
        (cause, decision): (&Cause, &Decision),
        seq: Seq,
        touched: &mut Touched,
    ) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        let from = group.owner.replace(owner);
        group.owned_since = seq;
        group.released = false;
        group.moving = None;
        // A new owner is a new chance, whatever failed on the old one.
        group.failed = None;
        group.because = cause.clone();
        // Priority 0: what a failure has ended waits for an administrator.
        if group.policy.priority == 0 && cause.is_failure() {
            group.wanted = Wanted::Offline;
        }
        group.decision = decision.clone();
        touched.key(Key::Group(id));
        touched.changes.push(Change::OwnerChanged { group: id, from, to: owner });
        for member in self.index.members(id).collect::<Vec<_>>() {
            self.not_used(member);
            let Some(resource) = self.resources.get_mut(&member) else { continue };
            if resource.state != ResourceState::Offline || resource.state_by.is_some() {
                *resource = forget_volatile(resource.clone());
                touched.changes.push(Change::ResourceChanged(resource.id));
            }
        }
    }

    /// Applies an update of the volatile class: not durable, in no row, in no digest.
    pub fn apply_volatile(&mut self, update: &Update) -> Vec<Change> {
        if self.possible_volatile(update).is_err() {
            return Vec::new();
        }
        match update {
            Update::ResourceState { resource, by, state, why, condition } => {
                let Some(r) = self.resources.get_mut(resource) else { return Vec::new() };
                // One that is restarted at once is never said to be offline in between.
                let anew = *state == ResourceState::OnlinePending
                    && r.state == ResourceState::OfflinePending;
                r.state = *state;
                r.state_by = Some(*by);
                r.state_why.clone_from(why);
                r.condition.clone_from(condition);
                r.reported = r.reported.filter(|_| *state == ResourceState::Online);
                if anew || is_down(*state) {
                    self.not_used(*resource);
                }
                vec![Change::ResourceChanged(*resource)]
            }
            Update::ResourceLoad { resource, load, .. } => {
                let Some(r) = self.resources.get_mut(resource) else { return Vec::new() };
                r.reported = Some(*load);
                vec![Change::LoadChanged(*resource)]
            }
            Update::FailResource(resource) => vec![Change::FailRequested(*resource)],
            _ => Vec::new(),
        }
    }
}

/// Moves because of failures are counted over this period.
pub fn failover_period_ms(group: &Group) -> u64 {
    u64::from(group.policy.failover_period_hours) * 3_600_000
}

/// Notes a move that is counted; forgets those that are out of the period.
fn count(marks: &mut Vec<u64>, wall_ms: u64, period: u64) {
    marks.push(wall_ms);
    marks.retain(|&at| wall_ms.abs_diff(at) < period);
    let surplus = marks.len().saturating_sub(FAILOVERS_KEPT);
    marks.drain(..surplus);
}
