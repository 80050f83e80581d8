//! Finds all processes of one application resource, and terminates them until none is left.
//!
//! These are the processes in its cgroup, those with its mark or its tag, those in the
//! first process's group and session, and all their descendants. An application that forks, calls
//! `setsid` or lets its first process exit is still found in one of these ways. Without a cgroup,
//! one that also overwrites its environment is found by its [`Brand`].

pub mod births;
pub(crate) mod census;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::thread;
use std::time::Duration;

use nix::sys::signal::Signal;
use wolfpack_host::boottime;
use wolfpack_types::{Instant, ResourceId};

use crate::brand::Brand;
use crate::cgroup::Cgroup;
use crate::ledger::{Ledger, LedgerError};
use crate::tree::{self, Process, ProcessId};
use crate::{ledger, tag};

/// How often processes that are being ended are looked at.
const LOOK: Duration = Duration::from_millis(2);

/// The processes of one resource.
#[derive(Clone, Debug)]
pub struct Processes {
    mark: String,
    first: Option<ProcessId>,
    cgroup: Option<Cgroup>,
}

impl Processes {
    /// Those of a resource, as its ledger entry names them.
    #[must_use]
    pub fn new(resource: ResourceId, first: Option<ProcessId>, cgroup: Option<Cgroup>) -> Self {
        Self { mark: ledger::mark(resource), first, cgroup }
    }

    /// The processes that can be the resource's, and those `inside` its cgroup whatever their age.
    fn candidates(&self, inside: &BTreeSet<i32>) -> Vec<Process> {
        let mut pids = inside.clone();
        pids.extend(births::candidates(self.cgroup.as_ref().and_then(|cgroup| cgroup.tag)));
        pids.into_iter().filter_map(tree::process).collect()
    }

    /// Which live now.
    #[must_use]
    pub fn living(&self) -> Vec<Process> {
        let mut roots: BTreeSet<i32> = self.cgroup.iter().flat_map(Cgroup::processes).collect();
        let all = self.candidates(&roots);
        roots.extend(self.cgroup.iter().flat_map(tag::escapees_of).map(|escapee| escapee.pid));
        // The group's number is the first process's for as long as that is not reaped.
        if let Some(first) = self.first.filter(|f| all.iter().any(|p| p.id == *f)) {
            roots.insert(first.pid);
            let same = |p: &&Process| p.group == first.pid || p.session == first.pid;
            roots.extend(all.iter().filter(same).map(|p| p.id.pid));
        }
        // Only who was born after the first can have inherited its mark: the others are most.
        let born = self.first.map_or(0, |f| f.start);
        let brand = self.cgroup.is_none().then(|| Brand::of(&self.mark));
        let ours = |pid| tree::has_mark(pid, &self.mark) || brand.is_some_and(|b| b.is_on(pid));
        let marked = |p: &&Process| !p.zombie && p.id.start >= born && ours(p.id.pid);
        roots.extend(all.iter().filter(marked).map(|p| p.id.pid));
        tree::with_descendants(&all, &roots).into_iter().cloned().collect()
    }

    /// Whether any lives. Costs little as long as one is in the cgroup.
    pub fn any(&self) -> bool {
        self.cgroup.as_ref().is_some_and(|c| !c.processes().is_empty()) || !self.living().is_empty()
    }

    /// Whether nothing is left after an orderly start or stop. False also if that takes a search.
    pub fn are_absent(&self) -> bool {
        let is_empty = |c: &Cgroup| c.processes().is_empty() && census::lacks(&self.mark, c.tag);
        self.first.is_none() && self.cgroup.as_ref().is_some_and(is_empty)
    }

    /// Sends a signal to all that live now; who they were.
    pub fn signal(&self, signal: Signal) -> Vec<Process> {
        let living = self.living();
        for p in &living {
            // One that is gone meanwhile is what is wanted.
            let _ = tree::signal(p.id, signal);
        }
        living
    }

    /// One round of ending: SIGKILL to all that live. Those of this and of earlier rounds (`known`)
    /// that have not ended: a process that is dying has lost its mark and its cgroup before it has
    /// closed its files, so it is remembered until it is a zombie.
    pub fn kill_round(&self, known: &mut BTreeMap<ProcessId, Process>) -> Vec<String> {
        // Not even this process is seen: then that nothing else is seen proves nothing (a plug-in may
        // have leaked all descriptors).
        if tree::process(tree::own_id().pid).is_none() || !tree::can_look() {
            return vec!["unknown processes: the process table cannot be read".into()];
        }
        if let Some(cgroup) = &self.cgroup {
            // Where it fails the signals do the same, one by one. Looked at before it is killed.
            let inside: BTreeSet<i32> = cgroup.processes().into_iter().collect();
            if !inside.is_empty() {
                let all = self.candidates(&inside);
                let members = tree::with_descendants(&all, &inside);
                known.extend(members.into_iter().map(|p| (p.id, p.clone())));
            }
            let _ = cgroup.kill();
        }
        known.extend(self.signal(Signal::SIGKILL).into_iter().map(|p| (p.id, p)));
        known.retain(|&id, _| tree::runs(id));
        if known.is_empty()
            && let Some(cgroup) = &self.cgroup
        {
            cgroup.remove();
        }
        known.values().map(tree::describe).collect()
    }

    /// SIGKILL to all, again and again until none lives or `deadline` has come.
    ///
    /// # Errors
    /// Those that still live, in words.
    pub fn kill(&self, deadline: Instant) -> Result<(), Vec<String>> {
        let mut known = BTreeMap::new();
        loop {
            let left = self.kill_round(&mut known);
            if left.is_empty() {
                return Ok(());
            }
            if boottime() >= deadline {
                return Err(left);
            }
            thread::sleep(LOOK);
        }
    }
}

/// The processes in the control groups of those resources that this node has started, by their identities,
/// and also by their names, because no client learns the identity of an instance.
///
/// # Errors
/// The ledger cannot be read.
pub fn running(run_dir: &Path) -> Result<BTreeMap<String, Vec<i32>>, LedgerError> {
    let mut all = BTreeMap::new();
    for entry in Ledger::open(run_dir)?.all()?.0 {
        let pids = entry.what.cgroup().map(Cgroup::processes).unwrap_or_default();
        all.extend([(entry.resource.to_string(), pids.clone()), (entry.name, pids)]);
    }
    Ok(all)
}
