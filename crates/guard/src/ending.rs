//! Terminates everything that runs for an instance, and proves that nothing is left.
//!
//! ```text
//!  1. mark the section `ended`: monitors start nothing more, and no lease counts
//!  2. block the addresses in the filter and close the disks' gates (on separate threads);
//!     withdraw the permits of units; cgroup.kill, SIGKILL to the monitors; abort their sockets
//!  3. SIGKILL to every descendant, repeatedly, until no child is left (see `Monitors::reap`)
//!  4. agents and scripts undo their kernel state (see `clearing`); anything that systemd
//!     restarts meanwhile is killed again
//!  5. only now remove the addresses, and the gates with their mounts: no monitor is left that
//!     could add one
//!  6. verify everything; remove the ledger entries of resources that are gone
//! ```
//!
//! No step blocks: the guard's loop calls again on SIGCHLD, and the kills are repeated every few
//! milliseconds. Anything that remains, such as a process in uninterruptible sleep, is reported by
//! name and retried indefinitely. Termination is not announced until it is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::fd::BorrowedFd;
use std::time::Duration;

use nix::sys::signal::Signal;
use wolfpack_host::boottime;
use wolfpack_resource::section::Section;
use wolfpack_supervision::addresses::address_of;
use wolfpack_supervision::cgroup::{Base, Cgroup};
use wolfpack_supervision::footprint::Footprint;
use wolfpack_supervision::ledger::{Entry, Held, Ledger};
use wolfpack_supervision::log::error_once;
use wolfpack_supervision::processes::Processes;
use wolfpack_supervision::systemd::permits::Permits;
use wolfpack_supervision::tag;
use wolfpack_supervision::tree::{self, Process, ProcessId};
use wolfpack_types::{Instant, NodeInc};

use super::clearing::Clearing;
use super::gates::Gates;
use super::hold::Hold;
use super::monitors::Monitors;
use super::network::Network;
use super::silencer::{Order, Progress, Silencer};

/// How often everything is killed again at first, and how often once the margin is over. Not more
/// often: the dying need the processor, and SIGCHLD tells when they are dead.
const SOON: Duration = Duration::from_millis(5);
const LATER: Duration = Duration::from_millis(100);

/// A refusal must fit one packet, and systemd's status line.
const NAMED_MAX: usize = 5;

/// When the round that was `planned` at `began` is due, now that this one has `ended`. A round reads all of `/proc`,
/// which can take longer than the pause. The guard has real-time priority, and would then leave a single processor
/// no time for the kernel's workers, which gates and dying processes wait for.
fn after_round(began: Instant, planned: Instant, ended: Instant) -> Instant {
    ended + planned.since(began).max(ended.since(began))
}

/// One ending under way.
#[derive(Debug)]
pub(super) struct Ending {
    /// The instance that ends; none for leftovers found at the start.
    pub(super) instance: Option<NodeInc>,
    /// The section of an instance that continues afterwards (H5).
    pub(super) continues: Option<Section>,
    pub(super) why: String,
    pub(super) since: Instant,
    /// By when it should be over; afterwards what is left is said.
    pub(super) until: Instant,
    /// What is left was said.
    pub(super) reported: bool,
    /// What was left after the last step.
    left: Vec<String>,
    /// What others may run on for a resource that has ended, in words: then it is not proven that nothing
    /// runs.
    pub(super) unproven: Vec<String>,
    next_step: Instant,
    /// Addresses that are shut, or being shut.
    shut: BTreeSet<IpAddr>,
    gates: Gates,
    clearing: Clearing,
    /// The control groups of systemd's units, which are no descendants of the guard.
    units: Vec<Cgroup>,
    /// Processes outside the guard's own tree that were killed and have not ended yet.
    dying: BTreeMap<ProcessId, Process>,
    /// What a hold has frozen outside the node's cgroup, until it is killed.
    frozen: Vec<Cgroup>,
    /// Of all that was killed.
    footprint: Footprint,
    sockets: Sockets,
}

/// What the silencer was last told.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Sockets {
    Open,
    Aborted,
    /// With the time at which a failure is tried again.
    Cleared(Instant),
}

/// What an ending needs of the guard.
pub(super) struct Hands<'a> {
    pub(super) monitors: &'a Monitors,
    pub(super) network: &'a Network,
    pub(super) silencer: &'a Silencer,
    pub(super) cgroups: Option<&'a Base>,
    pub(super) ledger: &'a Ledger,
    pub(super) permits: &'a Permits,
    /// Nothing descends from the guard (see [`Monitors::reap`]).
    pub(super) childless: bool,
    /// Wakes the guard.
    pub(super) poke: BorrowedFd<'a>,
}

impl Ending {
    /// Begins: marks the section.
    pub(super) fn begin(
        section: Option<&Section>,
        why: &str,
        now: Instant,
        margin: Duration,
    ) -> Self {
        if let Some(section) = section {
            section.mark_ended(now);
        }
        Self::of(section.map(Section::instance), why, now, margin)
    }

    /// Begins for an instance whose section is marked already, or is not to be.
    pub(super) fn of(instance: Option<NodeInc>, why: &str, now: Instant, margin: Duration) -> Self {
        Self {
            instance,
            continues: None,
            why: why.into(),
            since: now,
            until: now + margin,
            reported: false,
            left: Vec::new(),
            unproven: Vec::new(),
            next_step: now,
            shut: BTreeSet::new(),
            gates: Gates::default(),
            clearing: Clearing::default(),
            units: Vec::new(),
            dying: BTreeMap::new(),
            frozen: Vec::new(),
            footprint: Footprint::default(),
            sockets: Sockets::Open,
        }
    }

    /// Begins an ending of the resources alone.
    pub(super) fn within(section: Section, why: &str, now: Instant, margin: Duration) -> Self {
        let instance = Some(section.instance());
        Self { continues: Some(section), ..Self::of(instance, why, now, margin) }
    }

    /// Takes over from a hold.
    pub(super) fn after(self, hold: Option<Hold>) -> Self {
        let (footprint, frozen) = hold.map(Hold::remains).unwrap_or_default();
        Self { frozen, footprint, ..self }
    }

    /// What is left, and what to do about it. The text changes only when that does, so that the service,
    /// which asks again and again, logs it once.
    pub(super) fn obstacle(&self) -> String {
        let (named, others) = self.left.split_at(self.left.len().min(NAMED_MAX));
        let mut left = named.join(", ");
        if !others.is_empty() {
            left += &format!(" and {} more", others.len());
        }
        format!(
            "the resources of an earlier service instance have not stopped; still running: {left}. \
             This node rejoins when that has ended, or after a reboot"
        )
    }

    /// When to make the next step, at the latest.
    pub(super) const fn next_deadline(&self) -> Instant {
        self.next_step
    }

    /// One round; what is left after it, in words. Nothing left: it is proven, but for what is
    /// [`unproven`](Self::unproven).
    pub(super) fn step(&mut self, now: Instant, hands: &mut Hands<'_>) -> Vec<String> {
        let planned = self.next_step;
        self.left = self.round(now, hands);
        if self.next_step != planned {
            self.next_step = after_round(now, self.next_step, boottime());
        }
        self.left.clone()
    }

    fn round(&mut self, now: Instant, hands: &mut Hands<'_>) -> Vec<String> {
        if let Some(left) = self.clearing.under_way(now, hands.childless) {
            // A unit that systemd starts again after it was killed runs until systemd has stopped it.
            for unit in &self.units {
                kill(unit, "a unit");
            }
            self.next_step =
                now + if self.units.is_empty() || now >= self.until { LATER } else { SOON };
            // The same words as between two attempts, or the service would log each attempt.
            let gates = if now >= self.until { self.gates.seen() } else { Vec::new() };
            return [left, &gates].concat();
        }
        let mut left = Vec::new();
        let entries = match hands.ledger.all() {
            Ok((entries, unreadable)) => {
                left.extend(unreadable.iter().map(ToString::to_string));
                entries
            }
            Err(e) => {
                left.push(e.to_string());
                Vec::new()
            }
        };
        // Nothing of them passes from now on, though they may still be there.
        let addresses = entries.iter().filter_map(|e| match &e.what {
            Held::Address { ip, .. } => Some(*ip),
            _ => None,
        });
        hands.network.shut(addresses.filter(|ip| self.shut.insert(*ip)));
        if now >= self.next_step {
            // Where nobody is left to be killed, others (who close gates) need the processor.
            let soon = now < self.until && (!hands.childless || self.instance.is_none());
            self.next_step = now + if soon { SOON } else { LATER };
            self.kill_all(hands, &entries);
        }
        self.gates.begin(hands.poke);
        if !hands.childless {
            // Looked up only when it is to be told: the look costs more than the ending.
            if now < self.until {
                left.push("processes".into());
            } else {
                left.extend(children());
                // Often the reason: a thread that waits for the disk cannot end before it answers.
                left.extend(self.gates.seen());
            }
            return left;
        }
        // Neither leftovers nor jobs descend from this guard.
        let is_leftover = self.instance.is_none();
        for entry in entries.iter().filter(|e| e.of_this_boot() && (is_leftover || e.job.is_some()))
        {
            left.extend(kill_of_entry(entry, &mut self.dying));
        }
        if left.is_empty() {
            let clearing = self.clear_sockets(now, hands.silencer);
            // At boot there is nothing to wait for, and the kernel may take seconds to load nftables.
            if !entries.is_empty() {
                left.extend(clearing);
            }
        }
        if left.is_empty() {
            self.units = entries.iter().filter_map(unit_of).cloned().collect();
            left.extend(self.clearing.step(now, &entries, hands.ledger, hands.cgroups));
        }
        if left.is_empty() {
            left.extend(self.gates.left());
        } else if now >= self.until {
            // This is told only once, and a disk that hangs outlasts the rest.
            left.extend(self.gates.seen());
        }
        if left.is_empty() && !hands.network.is_ready() {
            left.push("the filter of the addresses (the kernel has not answered yet)".into());
        }
        if left.is_empty() {
            for entry in &entries {
                match close(entry, hands) {
                    Ok(()) => self.unproven.extend(entry.elsewhere()),
                    Err(why) => left.push(why),
                }
            }
        }
        if left.is_empty()
            && let Some(whole) = hands.cgroups.map(Base::whole)
        {
            let strays = whole.processes();
            left.extend(strays.iter().map(|pid| format!("process {pid} in the node's cgroup")));
            whole.clear();
        }
        left
    }

    /// SIGKILL to everything of the node that is known, the monitors first: they start things.
    fn kill_all(&mut self, hands: &Hands<'_>, entries: &[Entry]) {
        hands.monitors.kill();
        let whole = hands.cgroups.map(Base::whole);
        if let Some(whole) = &whole
            && let Err(e) = whole.kill_frozen()
        {
            error_once(format!("cgroup.kill failed, so processes are killed one by one: {e}"));
        }
        if let Err(e) = hands.permits.withdraw_all() {
            error_once(format!("the permits of units cannot be withdrawn: {e}"));
        }
        let is_first = self.sockets == Sockets::Open;
        let mut tags = BTreeMap::new();
        // Services of systemd are no descendants of the guard, and a hold may have frozen any of these.
        for entry in entries.iter().filter(|e| e.of_this_boot()) {
            let Some(cgroup) = entry.what.cgroup() else { continue };
            tags.extend(cgroup.tag.map(|tag| (tag, &entry.name)));
            self.footprint.merge(&entry.footprint);
            // Before systemd removes it.
            if is_first && whole.as_ref().is_none_or(|whole| !cgroup.is_within(whole)) {
                self.footprint.note(cgroup);
            }
            kill(cgroup, &entry.name);
        }
        self.frozen.drain(..).for_each(|cgroup| kill(&cgroup, &cgroup.name()));
        let escapees = tag::escapees(&tags);
        for (cgroup, name) in tag::cgroups_of(&escapees) {
            self.footprint.note(cgroup);
            kill(cgroup, name);
        }
        let all = tree::snapshot();
        let inside = whole.iter().flat_map(Cgroup::processes).chain(tree::own_children(&all));
        let roots = inside.chain(escapees.iter().map(|escapee| escapee.pid)).collect();
        for p in tree::with_descendants(&all, &roots) {
            // One that is gone meanwhile is what is wanted.
            let _ = tree::signal(p.id, Signal::SIGKILL);
            tree::hasten(p.id.pid);
        }
        if is_first {
            whole.iter().for_each(|whole| self.footprint.note(whole));
            hands.silencer.order(Order::Abort(self.footprint.clone()));
            self.sockets = Sockets::Aborted;
        }
    }

    /// Has the sockets of the dead aborted, and then the filter removed. Returns what is left of that.
    fn clear_sockets(&mut self, now: Instant, silencer: &Silencer) -> Option<String> {
        let progress = silencer.progress();
        let is_due = match (self.sockets, &progress) {
            (Sockets::Cleared(_), Progress::Done) => return None,
            (Sockets::Cleared(again), _) => matches!(progress, Progress::Failed(_)) && now >= again,
            (Sockets::Open | Sockets::Aborted, _) => true,
        };
        if is_due {
            silencer.order(Order::Clear(self.footprint.clone()));
            self.sockets = Sockets::Cleared(now + LATER);
        }
        Some(match progress {
            Progress::Failed(why) => format!("connections with data under way ({why})"),
            _ => "connections, and the packet filter of a hold".into(),
        })
    }
}

/// Who still lives below the guard. Never empty: that nobody does is known by reaping alone,
/// because one born during the look may be missed.
fn children() -> Vec<String> {
    let all = tree::snapshot();
    let below = tree::with_descendants(&all, &tree::own_children(&all).into_iter().collect());
    let mut left: Vec<String> = below.iter().map(|p| tree::describe(p)).collect();
    if left.is_empty() {
        left.push("a child that has just exited".into());
    }
    left
}

fn kill(cgroup: &Cgroup, of: &str) {
    if let Err(e) = cgroup.kill_frozen() {
        error_once(format!("the cgroup of '{of}' could not be killed: {e}"));
    }
}

/// The control group of an entry that is a unit of systemd, and needs no stop command. What ends other
/// resources runs in theirs.
fn unit_of(entry: &Entry) -> Option<&Cgroup> {
    match &entry.what {
        Held::Program { end, cgroup }
            if !end.inside && entry.own_processes && entry.of_this_boot() =>
        {
            cgroup.as_ref()
        }
        _ => None,
    }
}

/// Kills what runs outside the guard's own tree: a job, or what a former guard has left. Returns what
/// has not ended yet.
fn kill_of_entry(entry: &Entry, dying: &mut BTreeMap<ProcessId, Process>) -> Vec<String> {
    // It dies with the guard that started it, but perhaps not just yet.
    if tree::runs(entry.monitor) {
        let _ = tree::signal(entry.monitor, Signal::SIGKILL);
        return vec![format!("the monitor (process {}) of '{}'", entry.monitor.pid, entry.name)];
    }
    let (first, cgroup) = match &entry.what {
        Held::Application { process, cgroup, .. } => (*process, cgroup),
        Held::Program { cgroup, .. } => (None, cgroup),
        Held::Address { .. } | Held::Disk { .. } | Held::Plugin { .. } => return Vec::new(),
    };
    let left = Processes::new(entry.resource, first, cgroup.clone()).kill_round(dying);
    left.into_iter().map(|p| format!("{p} of '{}'", entry.name)).collect()
}

/// Removes what no process holds, and the entry.
fn close(entry: &Entry, hands: &Hands<'_>) -> Result<(), String> {
    if entry.of_this_boot()
        && let Some(address) = address_of(entry)
    {
        let address = address.map_err(|e| e.to_string())?;
        let waits = || Err(format!("{address} (the kernel has not removed it yet)"));
        hands.network.remove(entry.resource, address.clone()).unwrap_or_else(waits)?;
    }
    hands.ledger.remove(entry.resource).map_err(|e| e.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_round_is_still_followed_by_a_pause() {
        let (began, took) = (Instant(0), Duration::from_millis(300));
        let next = |took| after_round(began, began + SOON, began + took);
        assert_eq!([next(Duration::ZERO), next(took)], [began + SOON, began + took + took]);
    }
}
