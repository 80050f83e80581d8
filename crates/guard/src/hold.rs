//! A hold (P13): everything of the node is silent but alive, until the lease returns or the hold
//! ends.
//!
//! ```text
//!  begin     freeze the node's cgroup; suspend the permits; freeze units, and follow what has left
//!            them; filter their packets; withdraw the addresses; suspend the gates
//!  step      verify that all is still frozen (see `custody`)
//!  drop      end the groups that cannot be held, when their time has come
//!  thaw      abort the sockets of the dead; reinstate the addresses; remove the filter; thaw.
//!            Monitors resume the gates
//!  bequeath  kill the monitors, and freeze each resource by itself, so that new monitors can run
//!  inherit   kill what the heir does not keep, and close its gates; then thaw
//! ```
//!
//! Nothing here blocks: `silencer` and `suspension` have threads for that. A hold has no way to end
//! but the thaw. Everything else is an ordinary [`Ending`](super::ending::Ending), which kills
//! frozen processes like any others.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::Signal;
use wolfpack_host::boottime;
use wolfpack_ipowner::Address;
use wolfpack_resource::section::LeaseReader;
use wolfpack_supervision::addresses::address_of;
use wolfpack_supervision::cgroup::Cgroup;
use wolfpack_supervision::footprint::Footprint;
use wolfpack_supervision::ledger::{AtLeaseEnd, Entry, Held, Ledger};
use wolfpack_supervision::netns::{self, Netns};
use wolfpack_supervision::systemd::permits::Permits;
use wolfpack_supervision::{tag, tree};
use wolfpack_types::hold::{HeldResource, INHERITED_MAX};
use wolfpack_types::{Instant, ResourceId};

use super::Guard;
use super::clearing::PartialClearing;
use super::custody::Custody;
use super::silencer::{Order, Progress, Silencer};
use super::suspension::Suspension;

/// How often the lease and the threads are looked at.
pub(super) const LOOK: Duration = Duration::from_millis(20);

/// For whom the resources wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Owner {
    /// The instance that started them.
    Same,
    /// An heir that has not decided yet.
    Undecided,
    Heir,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// The filter must be in force by then.
    Silent {
        by: Instant,
    },
    Thawing,
}

/// What the guard is to do after a step.
#[derive(Debug)]
pub(super) enum Next {
    Wait,
    /// Addresses and filter are ready: call [`Hold::thaw`].
    Thaw,
    End(String),
}

/// One hold.
#[derive(Debug)]
pub(super) struct Hold {
    pub(super) since: Instant,
    owner: Owner,
    phase: Phase,
    entries: Vec<Entry>,
    /// Resources that are killed: their groups cannot be held, or the heir does not keep them.
    dropped: BTreeSet<ResourceId>,
    clearing: PartialClearing,
    whole: Cgroup,
    /// The control groups below it that were frozen one by one.
    frozen: BTreeSet<Cgroup>,
    /// Those outside it.
    custody: Custody,
    namespaces: Vec<Arc<Netns>>,
    permits: Permits,
    gates: Suspension,
}

impl Hold {
    /// Freezes everything.
    ///
    /// # Errors
    /// Why the node cannot be held, as a clause. Part of it may be frozen, and must be killed.
    pub(super) fn begin(guard: &Guard, now: Instant) -> Result<Self, String> {
        let Guard { cgroups, ledger, permits, silencer, poke, .. } = guard;
        let whole =
            cgroups.as_ref().ok_or("this machine has no control groups of version 2")?.whole();
        // First: frozen monitors no longer change the ledger.
        whole.freeze().map_err(|e| format!("the node's cgroup cannot be frozen: {e}"))?;
        permits.suspend().map_err(|e| format!("the units cannot be kept from starting: {e}"))?;
        let mut gates = None;
        // Reading the ledger would take longer than all of this.
        let is_known =
            guard.holdable && guard.claims_of.is_some() && guard.claims_of == ledger.settled();
        if is_known {
            // A failure shows when they are taken into custody.
            guard.units.iter().for_each(|unit| drop(unit.freeze()));
            gates = Some(Suspension::begin(poke.as_fd())?);
            filter([&whole].into_iter().chain(&guard.units), silencer);
        }
        let entries = holdable(ledger)?;
        let mut custody = Custody::default();
        // The next run of a job's unit makes the control group anew, and is refused for lack of a permit.
        let has_ended =
            |e: &Entry| e.job.is_some() && e.what.cgroup().and_then(Cgroup::inode).is_none();
        outside(entries.iter().filter(|entry| !has_ended(entry)), &whole)
            .try_for_each(|(resource, cgroup)| custody.take(resource, cgroup))?;
        let mut hold = Self {
            since: now,
            owner: Owner::Same,
            phase: Phase::Silent { by: now + guard.margin() },
            entries,
            dropped: BTreeSet::new(),
            clearing: PartialClearing::default(),
            whole,
            frozen: BTreeSet::new(),
            custody,
            namespaces: Vec::new(),
            permits: permits.clone(),
            gates: gates.map_or_else(|| Suspension::begin(poke.as_fd()), Ok)?,
        };
        // What is known does not wait for the search, which reads all of /proc.
        if !is_known {
            filter(hold.cgroups(), silencer);
        }
        hold.follow()?;
        hold.silence(silencer);
        // A search that took the whole margin must not make a filter look late that is in force.
        hold.phase = Phase::Silent { by: (now + guard.margin()).max(boottime() + LOOK) };
        let mut entries: BTreeMap<_, _> =
            hold.entries.iter_mut().map(|e| (e.resource, e)).collect();
        for (resource, cgroup) in hold.custody.cgroups() {
            entries.entry(resource).and_modify(|entry| entry.footprint.note(cgroup));
        }
        Ok(hold)
    }

    /// Freezes what has left the resources' control groups, and finds their network namespaces.
    fn follow(&mut self) -> Result<(), String> {
        let tags = self.entries.iter().filter_map(|e| Some((e.what.cgroup()?.tag?, e.resource)));
        let escapees = tag::escapees(&tags.collect());
        // Parents come first, and cover what is below them.
        for (cgroup, resource) in tag::cgroups_of(&escapees) {
            if !self.cgroups().any(|frozen| cgroup.is_within(frozen)) {
                self.custody.take(resource, cgroup.clone())?;
            }
        }
        let inside: BTreeSet<i32> = self.cgroups().flat_map(Cgroup::processes).collect();
        let namespaces = netns::foreign(inside.iter().copied());
        self.namespaces = namespaces.values().flat_map(Netns::open).map(Arc::new).collect();
        let all = tree::snapshot();
        let known = escapees.iter().map(|escapee| escapee.pid).chain(tree::own_children(&all));
        let is_frozen = |pid| {
            let is_within = |own: Cgroup| self.cgroups().any(|frozen| own.is_within(frozen));
            inside.contains(&pid) || Cgroup::of_process(pid).is_none_or(is_within)
        };
        match tree::with_descendants(&all, &known.collect())
            .into_iter()
            .find(|p| !is_frozen(p.id.pid))
        {
            Some(free) => {
                Err(format!("{} has left its cgroup for one that is shared", tree::describe(free)))
            }
            None => Ok(()),
        }
    }

    fn cgroups(&self) -> impl Iterator<Item = &Cgroup> {
        [&self.whole].into_iter().chain(self.custody.cgroups().map(|(_, cgroup)| cgroup))
    }

    fn dropped(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| self.dropped.contains(&entry.resource))
    }

    /// Fails with what has got away (H12).
    fn verify(&mut self, is_alarmed: bool) -> Result<(), String> {
        self.custody.check(is_alarmed, self.owner == Owner::Undecided)?;
        let is_thawed = self.freezes_monitors() && self.whole.is_thawed();
        if is_thawed { Err("the node's cgroup was thawed".into()) } else { Ok(()) }
    }

    /// Readable when [`Self::step`] is due at once.
    pub(super) fn alarm(&self) -> Option<BorrowedFd<'_>> {
        self.custody.alarm()
    }

    /// Hands over to the ending, which kills next. Returns where sockets may be left, and the control
    /// groups that no ledger names.
    pub(super) fn remains(self) -> (Footprint, Vec<Cgroup>) {
        self.custody.finish_thaws(|_| true);
        let mut all = Footprint::default();
        self.entries.iter().for_each(|entry| all.merge(&entry.footprint));
        (all, self.custody.cgroups().map(|(_, cgroup)| cgroup.clone()).collect())
    }

    /// The addresses of the resources that are kept, or of those that are dropped.
    pub(super) fn addresses(&self, kept: bool) -> Vec<Address> {
        let entries = self.entries.iter().filter(|e| self.dropped.contains(&e.resource) != kept);
        entries.filter_map(|entry| address_of(entry)?.ok()).collect()
    }

    fn silence(&self, silencer: &Silencer) {
        silencer.order(Order::Silence {
            cgroups: self.cgroups().flat_map(Cgroup::id).collect(),
            namespaces: self.namespaces.clone(),
            addresses: self.addresses(true),
        });
    }

    /// Whether nothing of the node can act any more: not even a request is under way to a disk.
    pub(super) fn is_complete(&self, silencer: &Silencer) -> bool {
        self.phase != Phase::Thawing
            && silencer.progress() == Progress::Done
            && self.gates.is_quiet()
            && (self.owner == Owner::Heir || self.gates.has_closed())
            && self.not_held().next().is_none()
            && self.clearing.is_done()
    }

    /// What still has to end. An address that is withdrawn has.
    fn not_held(&self) -> impl Iterator<Item = &Entry> {
        let is_left = |e: &&Entry| !self.dropped.contains(&e.resource) && address_of(e).is_none();
        self.entries.iter().filter(|e| e.at_lease_end == AtLeaseEnd::Kill).filter(is_left)
    }

    /// Ends the groups that cannot be held (H14); those with a long wait only after their respite (H15). Returns
    /// the resources that it has killed. Their entries stay, because a monitor may be frozen in their start.
    ///
    /// # Errors
    /// Why everything must end instead, as a clause.
    pub(super) fn drop_groups(
        &mut self,
        has_respite: bool,
        ledger: &Ledger,
    ) -> Result<Vec<ResourceId>, String> {
        let due = Vec::from_iter(self.not_held().filter(|e| !(has_respite && e.has_long_wait)));
        let mut doomed = Vec::new();
        if let Some(first) = due.first() {
            let groups = BTreeSet::from_iter(due.iter().map(|e| &e.group));
            let living = self.entries.iter().filter(|e| !self.dropped.contains(&e.resource));
            let (ending, rest): (Vec<_>, Vec<_>) = living.partition(|e| groups.contains(&e.group));
            if rest.is_empty() {
                return Err(cannot_be_held(first));
            }
            for entry in &due {
                tracing::warn!("group '{}' is stopped: {}", entry.group, cannot_be_held(entry));
            }
            // A plug-in ends only with its monitor. A new one attaches to the other resources.
            for entry in ending.iter().filter(|e| matches!(e.what, Held::Plugin { .. })) {
                let _ = tree::signal(entry.monitor, Signal::SIGKILL);
            }
            doomed.extend(ending.iter().filter(|e| address_of(e).is_none()).map(|e| e.resource));
            self.kill(&doomed.iter().copied().collect())?;
            self.clearing.add(&doomed);
        }
        self.clearing.step(ledger);
        Ok(doomed)
    }

    /// Advances the hold. `lease` is that of the attached instance while it is valid.
    pub(super) fn step(
        &mut self,
        (now, margin): (Instant, Duration),
        lease: Option<&Arc<LeaseReader>>,
        silencer: &Silencer,
    ) -> Next {
        let progress = silencer.progress();
        if let Progress::Failed(why) = progress {
            return Next::End(why);
        }
        if let Some(why) = self.gates.failure() {
            return Next::End(why);
        }
        let lease = lease.filter(|_| self.owner != Owner::Undecided);
        let is_alarmed = self.custody.take_alarm();
        if self.phase != Phase::Thawing
            && let Err(why) = self.verify(is_alarmed)
        {
            return Next::End(why);
        }
        match (self.phase, lease) {
            (Phase::Silent { .. }, Some(lease)) => {
                let keep = self.addresses(true);
                let remove = self.addresses(false);
                let mut dead = Footprint::default();
                self.dropped().for_each(|entry| dead.merge(&entry.footprint));
                silencer.order(Order::Restore { dead, keep, remove, lease: Arc::clone(lease) });
                self.phase = Phase::Thawing;
                if let Err(e) = self.custody.remove_anchors() {
                    return Next::End(format!("processes cannot be put back into their unit: {e}"));
                }
            }
            (Phase::Silent { by }, None) if now >= by && progress == Progress::Begun => {
                return Next::End("the packet filter was not in force in time".into());
            }
            (Phase::Thawing, None) => {
                self.silence(silencer);
                self.phase = Phase::Silent { by: now + margin };
            }
            (Phase::Thawing, Some(_)) if progress == Progress::Done && self.gates.has_closed() => {
                return Next::Thaw;
            }
            (Phase::Silent { .. } | Phase::Thawing, _) => {}
        }
        Next::Wait
    }

    /// Lets everything run again. The caller has just read a valid lease.
    ///
    /// # Errors
    /// Why something is still frozen.
    pub(super) fn thaw(self, ledger: &Ledger) -> Result<(), String> {
        // From here on the monitors clean up.
        drop(self.clearing);
        // Their leases must not be renewed.
        for entry in self
            .entries
            .iter()
            .filter(|e| self.dropped.contains(&e.resource) && address_of(e).is_some())
        {
            ledger.remove(entry.resource).map_err(|e| e.to_string())?;
        }
        drop(self.gates);
        self.permits.resume().map_err(|e| format!("the units cannot be permitted again: {e}"))?;
        let others = self.custody.cgroups().map(|(_, cgroup)| cgroup);
        let mut all = [&self.whole].into_iter().chain(&self.frozen).chain(others);
        all.try_for_each(Cgroup::thaw).map_err(|e| format!("a cgroup cannot be thawed: {e}"))
    }

    /// Prepares the hold for the next instance.
    ///
    /// # Errors
    /// Why no heir can have it, as a clause.
    pub(super) fn bequeath(&mut self) -> Result<(), String> {
        // An heir can tell only whether the owner before it was of the same node.
        if self.owner != Owner::Same {
            return Err("they were held for an earlier instance already".into());
        }
        if self.entries.len() > INHERITED_MAX {
            return Err(format!("at most {INHERITED_MAX} can be left to the next instance"));
        }
        self.owner = Owner::Undecided;
        let cgroups = self.entries.iter().filter_map(|entry| entry.what.cgroup());
        self.frozen.extend(cgroups.flat_map(Cgroup::parts).filter(|c| c.is_within(&self.whole)));
        let failed = |e| format!("the resources cannot be frozen one by one: {e}");
        for child in self.whole.children().map_err(failed)? {
            let kept = self.frozen.contains(&child);
            match if kept { child.freeze() } else { child.kill() } {
                // The clean-up of a dropped resource has removed it.
                Err(_) if child.inode().is_none() => {}
                done => done.map_err(failed)?,
            }
        }
        self.whole.thaw().map_err(failed)
    }

    /// Whether a new monitor would be frozen before it has started.
    pub(super) fn freezes_monitors(&self) -> bool {
        self.owner == Owner::Same
    }

    /// What an heir finds.
    pub(super) fn inheritance(&self) -> Vec<HeldResource> {
        let held = |entry: &Entry| HeldResource {
            id: entry.resource,
            fingerprint: match entry.at_lease_end {
                AtLeaseEnd::Bequeath(fingerprint) => {
                    (!self.dropped.contains(&entry.resource)).then_some(fingerprint)
                }
                AtLeaseEnd::Hold | AtLeaseEnd::Kill => None,
            },
        };
        self.resources().map(held).collect()
    }

    fn resources(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.job.is_none())
    }

    /// Kills all but the resources that the heir keeps. Its monitor cleans up after them.
    ///
    /// # Errors
    /// Why something is not dead.
    pub(super) fn inherit(&mut self, keep: &[ResourceId]) -> Result<(), String> {
        if self.owner != Owner::Undecided {
            return Ok(());
        }
        let keep: BTreeSet<&ResourceId> = keep.iter().collect();
        self.kill(
            &self.resources().map(|entry| entry.resource).filter(|id| !keep.contains(id)).collect(),
        )?;
        self.owner = Owner::Heir;
        Ok(())
    }

    /// Kills these resources, and the jobs of their groups.
    fn kill(&mut self, resources: &BTreeSet<ResourceId>) -> Result<(), String> {
        let jobs = self.entries.iter().filter(|entry| {
            entry.job.iter().flat_map(|job| &job.resources).any(|id| resources.contains(id))
        });
        let resources = resources | &jobs.map(|job| job.resource).collect();
        self.custody.finish_thaws(|resource| resources.contains(&resource));
        for entry in self.entries.iter().filter(|entry| resources.contains(&entry.resource)) {
            self.dropped.insert(entry.resource);
            let withdrawn = entry.units().try_for_each(|unit| self.permits.withdraw(unit));
            let killed =
                withdrawn.and_then(|()| entry.what.cgroup().map_or(Ok(()), Cgroup::kill_frozen));
            killed.map_err(|e| format!("'{}' cannot be killed: {e}", entry.name))?;
        }
        self.custody.kill(&self.dropped).map_err(|e| format!("a cgroup cannot be killed: {e}"))?;
        self.gates.close(self.dropped.clone());
        Ok(())
    }
}

/// The first part of the silence, while more is still being looked for.
fn filter<'a>(cgroups: impl Iterator<Item = &'a Cgroup>, silencer: &Silencer) {
    let cgroups = cgroups.flat_map(Cgroup::id).collect();
    silencer.order(Order::Silence { cgroups, namespaces: Vec::new(), addresses: Vec::new() });
}

/// The control groups of resources that are not below the node's.
pub(super) fn outside<'a>(
    entries: impl IntoIterator<Item = &'a Entry>,
    whole: &Cgroup,
) -> impl Iterator<Item = (ResourceId, Cgroup)> {
    let cgroups =
        entries.into_iter().filter_map(|entry| Some((entry.resource, entry.what.cgroup()?)));
    let parts = cgroups.flat_map(|(id, cgroup)| cgroup.parts().map(move |part| (id, part)));
    parts.filter(|(_, part)| !part.is_within(whole))
}

fn cannot_be_held(entry: &Entry) -> String {
    format!("resource '{}' cannot be held", entry.name)
}

/// All entries of the ledger, unless no group would stay, or the end of one could not be proven.
fn holdable(ledger: &Ledger) -> Result<Vec<Entry>, String> {
    let (entries, unreadable) = ledger.all().map_err(|e| e.to_string())?;
    if let Some(e) = unreadable.first() {
        return Err(e.to_string());
    }
    let ending =
        || entries.iter().filter(|e| e.at_lease_end == AtLeaseEnd::Kill && !e.has_long_wait);
    let groups = BTreeSet::from_iter(ending().map(|e| &e.group));
    let all_end = entries.iter().all(|e| groups.contains(&e.group));
    let obstacle = ending().find(|e| all_end || e.elsewhere().is_some()).map(cannot_be_held);
    obstacle.map_or(Ok(entries), Err)
}
