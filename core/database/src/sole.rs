//! Tracks the holders of exclusive items, which only one resource may have ([`Sole`]).
//!
//! The locker grants each item once. A database from an earlier release may contain a duplicate;
//! [`Database::rivals`] then reports it to the node that is about to start the second resource.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use wolfpack_kinds as kinds;
use wolfpack_kinds::sole::{Sole, place};
use wolfpack_types::ResourceId;
use wolfpack_types::disks::{DISKS_KEY, DiskSpec};
use wolfpack_types::objects::{Node, Resource, ResourceState};
use wolfpack_types::update::{Object, Refusal, Update};

use super::check::invalid;
use super::properties::Changed;
use super::{Database, work};

/// Who has what, and by which names the disks of the cluster are known. A function of the resources and of the
/// disks in the tree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Holders {
    held: BTreeSet<(Sole, ResourceId)>,
    by: BTreeMap<ResourceId, Vec<Sole>>,
    /// What resources that run had before they were given something else: they use it until they end. As
    /// volatile as their states.
    used: BTreeMap<ResourceId, Vec<Sole>>,
    /// (place or identity, the disk's name).
    disks: BTreeSet<(String, String)>,
    places: BTreeMap<String, Vec<String>>,
}

impl Holders {
    /// What the resource has.
    fn of(&self, id: ResourceId) -> &[Sole] {
        self.by.get(&id).map_or(&[][..], Vec::as_slice)
    }

    /// Brings it in line with what a resource has now.
    pub(super) fn resource(&mut self, id: ResourceId, now: Vec<Sole>) {
        if self.of(id) == now {
            return;
        }
        for sole in self.by.remove(&id).into_iter().flatten() {
            self.held.remove(&(sole, id));
        }
        self.held.extend(now.iter().map(|sole| (sole.clone(), id)));
        if !now.is_empty() {
            self.by.insert(id, now);
        }
    }

    /// The same with a disk of the cluster.
    fn disk(&mut self, name: &str, places: Vec<String>) {
        for place in self.places.remove(name).into_iter().flatten() {
            self.disks.remove(&(place, name.to_owned()));
        }
        self.disks.extend(places.iter().map(|place| (place.clone(), name.to_owned())));
        if !places.is_empty() {
            self.places.insert(name.to_owned(), places);
        }
    }

    /// All ways in which the thing is written.
    fn ways(&self, sole: &Sole) -> Vec<Sole> {
        let Sole::Disk(text) = sole else { return vec![sole.clone()] };
        let mut open = vec![text.clone()];
        let mut known = BTreeSet::new();
        while let Some(text) = open.pop() {
            if !known.insert(text.clone()) {
                continue;
            }
            open.extend(self.places.get(&text).into_iter().flatten().cloned());
            let names = self.disks.range((text.clone(), String::new())..);
            open.extend(names.take_while(|(at, _)| *at == text).map(|(_, name)| name.clone()));
        }
        known.into_iter().map(Sole::Disk).collect()
    }

    /// Who still uses the thing, though it is no longer that resource's.
    fn users(&self, sole: &Sole) -> impl Iterator<Item = ResourceId> {
        let ways = if self.used.is_empty() { Vec::new() } else { self.ways(sole) };
        let uses = move |had: &[Sole]| had.iter().any(|sole| ways.contains(sole));
        self.used.iter().filter(move |(_, had)| uses(had)).map(|(&id, _)| id)
    }

    /// Who has the thing, however it is written there.
    fn holders(&self, sole: &Sole) -> impl Iterator<Item = ResourceId> {
        self.ways(sole).into_iter().flat_map(move |way| {
            work::done(1);
            let from = (way.clone(), ResourceId::default());
            self.held.range(from..).take_while(move |(s, _)| *s == way).map(|&(_, id)| id)
        })
    }
}

/// Who else has what a resource has.
#[derive(Clone, Copy, Debug)]
pub struct Rival<'a> {
    pub sole: &'a Sole,
    pub by: &'a Resource,
    /// It is no longer the other's, who uses it until it is restarted.
    pub still: bool,
}

/// What a resource is to have that it does not have yet.
#[derive(Clone, Debug)]
pub struct NewClaims {
    resource: ResourceId,
    new: Vec<Sole>,
}

/// Nothing of a resource in this state runs.
pub const fn is_down(state: ResourceState) -> bool {
    matches!(state, ResourceState::Offline | ResourceState::Failed)
}

impl Database {
    /// Brings the index in line with a disk of the tree that may have changed.
    pub(super) fn reindex_disk(&mut self, key: &str) {
        let Some(name) = key.strip_prefix(DISKS_KEY).and_then(|rest| rest.strip_prefix('/')) else {
            return;
        };
        let places = self.disk(name).map(|disk| {
            // Others are given by programs that number from one.
            let id = disk.id.is_unique().then(|| disk.id.to_string());
            std::iter::once(place(&disk.spec)).chain(id).collect()
        });
        self.index.holders.disk(name, places.unwrap_or_default());
    }

    /// The resource that names a disk so.
    pub(super) fn holder_of_disk(&self, name: &str) -> Option<ResourceId> {
        let sole = Sole::Disk(name.to_owned());
        self.index.holders.holders(&sole).chain(self.index.holders.users(&sole)).next()
    }

    /// What an update would give to a resource that it does not have yet.
    pub fn new_claims(&self, update: &Update) -> Option<NewClaims> {
        let after = match update {
            Update::CreateResource(resource) => Cow::Borrowed(resource),
            Update::SetProperties { object: Object::Resource(id), changes }
                if self.resources.get(id).is_some_and(|r| kinds::can_have_sole(r.kind.name())) =>
            {
                match self.changed(Object::Resource(*id), changes).ok()? {
                    Changed::Resource(resource) => Cow::Owned(*resource),
                    _ => return None,
                }
            }
            _ => return None,
        };
        let had = self.index.holders.of(after.id);
        let mut new = self.index.types.sole(&after);
        new.retain(|sole| !had.contains(sole));
        (!new.is_empty()).then_some(NewClaims { resource: after.id, new })
    }

    /// Whether nobody else has what a single update would give to a resource.
    ///
    /// # Errors
    /// Who has it.
    pub(super) fn granted(&self, update: &Update) -> Result<(), Refusal> {
        let denied = self
            .new_claims(update)
            .and_then(|claim| self.denied(&claim, claim.new.iter(), |_| true));
        denied.map_or(Ok(()), Err)
    }

    /// Which claims of one update cannot be granted, now that all its parts are carried out: two resources may
    /// have changed places in it. Of two that want the same thing the first has it.
    pub fn not_granted(&self, claims: &[(usize, NewClaims)]) -> Vec<(usize, Refusal)> {
        let mut turns: BTreeMap<ResourceId, usize> = BTreeMap::new();
        for (turn, (_, claim)) in claims.iter().enumerate() {
            turns.entry(claim.resource).or_insert(turn);
        }
        let denied = claims.iter().enumerate().filter_map(|(turn, (index, claim))| {
            let has = self.index.holders.of(claim.resource);
            let still = claim.new.iter().filter(|sole| has.contains(sole));
            let earlier = |id| turns.get(&id).is_none_or(|&other| other < turn);
            Some((*index, self.denied(claim, still, earlier)?))
        });
        denied.collect()
    }

    fn denied<'a>(
        &self,
        claim: &NewClaims,
        mut new: impl Iterator<Item = &'a Sole>,
        counts: impl Fn(ResourceId) -> bool,
    ) -> Option<Refusal> {
        let why = new.find_map(|sole| {
            let mut others = self.index.holders.holders(sole).filter(|id| *id != claim.resource);
            let other = others.find(|id| counts(*id));
            let other = other.and_then(|id| self.resources.get(&id));
            other
                .map(|other| self.holder_in_words(sole, other))
                .or_else(|| self.of_the_cluster(sole))
        });
        why.map(invalid)
    }

    /// In words: who has it.
    pub fn holder_in_words(&self, sole: &Sole, by: &Resource) -> String {
        let group = self.group_name(by.group);
        format!("{sole} is already used by resource '{}' in group '{group}'", by.name)
    }

    /// What nodes and witness have is no resource's.
    fn of_the_cluster(&self, sole: &Sole) -> Option<String> {
        match sole {
            Sole::Address(ip) => {
                let has = |n: &&Node| {
                    n.contact.as_ref().is_some_and(|c| c.addresses.values().any(|a| a == ip))
                };
                let node = self.active_nodes().find(has)?;
                Some(format!("{sole} belongs to node '{}' itself", node.name))
            }
            Sole::Disk(_) => {
                let quorum = self.cluster.as_ref().map(|c| &c.quorum)?;
                let witness = quorum.witness.as_ref()?;
                if !quorum.kind.has_witness() {
                    return None;
                }
                let at = Sole::disk(&DiskSpec::parse(&witness.place).ok()?);
                let same = self.index.holders.ways(sole).contains(&at);
                same.then(|| format!("{sole} is the witness of the cluster"))
            }
            _ => None,
        }
    }

    /// What a resource has that others have too, and who they are. (What agents call unique is a hint to those who
    /// set it: what runs so is not kept from running.)
    pub fn rivals(&self, id: ResourceId) -> impl Iterator<Item = Rival<'_>> {
        let things = self.index.holders.of(id).iter();
        things.filter(|sole| !matches!(sole, Sole::Unique { .. })).flat_map(move |sole| {
            let holders = self.index.holders.holders(sole).map(|other| (other, false));
            let users = self.index.holders.users(sole).map(|other| (other, true));
            let others = holders.chain(users).filter(move |(other, _)| *other != id);
            let rival =
                move |(other, still)| Some(Rival { sole, by: self.resources.get(&other)?, still });
            others.filter_map(rival)
        })
    }

    /// What resources have that run, and are about to be given something else.
    pub(super) fn in_use(&self, update: &Update) -> Vec<(ResourceId, Vec<Sole>)> {
        let parts = match update {
            Update::Batch(parts) => parts.as_slice(),
            one => std::slice::from_ref(one),
        };
        let used = |part: &Update| match part {
            Update::SetProperties { object: Object::Resource(id), .. } => {
                let resource = self.resources.get(id)?;
                let had = self.index.holders.of(*id);
                (!is_down(resource.state) && !had.is_empty()).then(|| (*id, had.to_vec()))
            }
            _ => None,
        };
        parts.iter().filter_map(used).collect()
    }

    /// They have something else now, and go on with what they had.
    pub(super) fn still_used(&mut self, before: Vec<(ResourceId, Vec<Sole>)>) {
        let holders = &mut self.index.holders;
        for (id, mut had) in before {
            had.extend(holders.used.remove(&id).unwrap_or_default());
            had.retain(|sole| !holders.of(id).contains(sole));
            had.sort_unstable();
            had.dedup();
            if !had.is_empty() {
                holders.used.insert(id, had);
            }
        }
    }

    /// A resource has ended: it uses nothing any more.
    pub(super) fn not_used(&mut self, id: ResourceId) {
        self.index.holders.used.remove(&id);
    }
}
