//! A hold (P13): everything of the node is silent but alive, until the lease returns or the hold
//! ends.
//!
//! ```text
//!  begin     freeze the node's cgroup and those of units; filter their packets; withdraw the
//!            addresses; suspend the gates
//!  thaw      reinstate the addresses; remove the filter; thaw. Monitors resume the gates
//!  bequeath  kill the monitors, and freeze each resource by itself, so that new monitors can run
//!  inherit   kill what the heir does not keep, and close its gates; then thaw
//! ```
//!
//! Nothing here blocks: `silencer` and `suspension` have threads for that. A hold has no way to end
//! but the thaw. Everything else is an ordinary [`Ending`](super::ending::Ending), which kills
//! frozen processes like any others.

use std::collections::BTreeSet;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;

use wolfpack_ipowner::{Address, CgroupId};
use wolfpack_resource::section::LeaseReader;
use wolfpack_types::hold::{HeldResource, INHERITED_MAX};
use wolfpack_types::{Instant, ResourceId};

use super::silencer::{Order, Progress, Silencer};
use super::suspension::Suspension;
use crate::addresses::address_of;
use crate::cgroup::{Base, Cgroup};
use crate::ledger::{AtLeaseEnd, Entry, Ledger};
use crate::tree;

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
    /// Resources that the heir does not keep.
    dropped: BTreeSet<ResourceId>,
    whole: Cgroup,
    /// The control groups that were frozen one by one.
    frozen: BTreeSet<Cgroup>,
    filtered: Vec<CgroupId>,
    gates: Suspension,
}

impl Hold {
    /// Freezes everything.
    ///
    /// # Errors
    /// Why the node cannot be held, as a clause. Part of it may be frozen, and must be killed.
    pub(super) fn begin(
        (now, margin): (Instant, Duration),
        cgroups: Option<&Base>,
        ledger: &Ledger,
        silencer: &Silencer,
        poke: BorrowedFd<'_>,
    ) -> Result<Self, String> {
        let whole = cgroups.ok_or("this machine has no control groups of version 2")?.whole();
        // First: frozen monitors no longer change the ledger.
        whole.freeze().map_err(|e| format!("the node's cgroup cannot be frozen: {e}"))?;
        let entries = holdable(ledger)?;
        let cgroups = entries.iter().filter_map(|entry| entry.what.cgroup());
        let units: BTreeSet<Cgroup> = cgroups.filter(|c| !c.is_within(&whole)).cloned().collect();
        let failed = |e| format!("the cgroup of a unit cannot be frozen: {e}");
        units.iter().try_for_each(Cgroup::freeze).map_err(failed)?;
        let filtered: Result<_, _> = [&whole].into_iter().chain(&units).map(Cgroup::id).collect();
        let hold = Self {
            since: now,
            owner: Owner::Same,
            phase: Phase::Silent { by: now + margin },
            entries,
            dropped: BTreeSet::new(),
            whole,
            frozen: units,
            filtered: filtered.map_err(failed)?,
            gates: Suspension::begin(poke)?,
        };
        hold.silence(silencer);
        match escaped(&hold.whole) {
            Some(process) => Err(format!("{process} has left the node's cgroup")),
            None => Ok(hold),
        }
    }

    /// The addresses of the resources that are kept, or of those that are dropped.
    pub(super) fn addresses(&self, kept: bool) -> Vec<Address> {
        let entries = self.entries.iter().filter(|e| self.dropped.contains(&e.resource) != kept);
        entries.filter_map(|entry| address_of(entry)?.ok()).collect()
    }

    fn silence(&self, silencer: &Silencer) {
        silencer.order(Order::Silence {
            cgroups: self.filtered.clone(),
            addresses: self.addresses(true),
        });
    }

    /// Whether nothing of the node can act any more: not even a request is under way to a disk.
    pub(super) fn is_complete(&self, silencer: &Silencer) -> bool {
        self.phase != Phase::Thawing
            && silencer.progress() == Progress::Done
            && self.gates.is_quiet()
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
        match (self.phase, lease) {
            (Phase::Silent { .. }, Some(lease)) => {
                let (keep, remove) = (self.addresses(true), self.addresses(false));
                silencer.order(Order::Restore { keep, remove, lease: Arc::clone(lease) });
                self.phase = Phase::Thawing;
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
        // Their leases must not be renewed.
        let dropped = self.entries.iter().filter(|e| self.dropped.contains(&e.resource));
        for entry in dropped.filter(|entry| address_of(entry).is_some()) {
            ledger.remove(entry.resource).map_err(|e| e.to_string())?;
        }
        drop(self.gates);
        let mut all = [&self.whole].into_iter().chain(&self.frozen);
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
        self.frozen.extend(self.entries.iter().filter_map(|entry| entry.what.cgroup()).cloned());
        let failed = |e| format!("the resources cannot be frozen one by one: {e}");
        for child in self.whole.children().map_err(failed)? {
            let kept = self.frozen.contains(&child);
            if kept { child.freeze() } else { child.kill() }.map_err(failed)?;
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
                AtLeaseEnd::Bequeath(fingerprint) => Some(fingerprint),
                AtLeaseEnd::Hold | AtLeaseEnd::Kill => None,
            },
        };
        self.entries.iter().map(held).collect()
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
        for entry in self.entries.iter().filter(|entry| !keep.contains(&entry.resource)) {
            self.dropped.insert(entry.resource);
            let killed = entry.what.cgroup().map_or(Ok(()), Cgroup::kill_frozen);
            killed.map_err(|e| format!("'{}' cannot be killed: {e}", entry.name))?;
        }
        self.gates.close(self.dropped.clone());
        self.owner = Owner::Heir;
        Ok(())
    }
}

/// All entries of the ledger, if all can be held.
fn holdable(ledger: &Ledger) -> Result<Vec<Entry>, String> {
    let (entries, unreadable) = ledger.all().map_err(|e| e.to_string())?;
    if let Some(e) = unreadable.first() {
        return Err(e.to_string());
    }
    match entries.iter().find(|entry| entry.at_lease_end == AtLeaseEnd::Kill) {
        Some(entry) => Err(format!("resource '{}' cannot be held", entry.name)),
        None => Ok(entries),
    }
}

/// A descendant of the guard that the freeze has not reached, such as one that PAM has moved into
/// a login session.
fn escaped(whole: &Cgroup) -> Option<String> {
    let all = tree::snapshot();
    let inside: BTreeSet<i32> = whole.processes().into_iter().collect();
    let below = tree::with_descendants(&all, &tree::own_children(&all).into_iter().collect());
    below.into_iter().find(|p| !inside.contains(&p.id.pid) && tree::runs(p.id)).map(tree::describe)
}
