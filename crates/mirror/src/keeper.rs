//! The rules for one copy of a mirror (P12). Pure: no clock, socket, file or thread.
//!
//! The driver reads the record, *then* inspects the device, asks [`Keeper::next`] for one step,
//! executes it, and repeats. This order ensures that a record which replaces the one read is based
//! on a later observation. No state here outlives the process: a new keeper continues from whatever
//! it finds.

mod doubt;
mod pace;
mod parting;
mod refusals;
mod steps;
mod verifying;

use std::time::Duration;

use wolfpack_admin::mirror::{Choice, Good, MirrorRecord};
use wolfpack_types::{Instant, NodeId, Rule, Rules};

use self::pace::Pace;
use self::refusals::Refusals;
pub use self::steps::{Facts, Refusal, Step, Want};
use self::verifying::Comparison;
use crate::device::{Device, Disk, Link};

/// How long a peer that is still primary is given to step down, as it does in a planned move.
const STEP_DOWN: Duration = Duration::from_millis(500);
/// How long a resource waits for a copy in doubt to meet the other.
const MEETING: Duration = Duration::from_secs(5);
/// How long the kernel's helper has to pass a grant on, before the device is resumed without it.
const HELPER: Duration = Duration::from_secs(2);

/// Keeps one copy.
#[derive(Clone, Debug)]
pub struct Keeper {
    me: NodeId,
    peer: NodeId,
    /// This copy is the first of the plan.
    first: bool,
    rules: Rules,
    /// The version of the last record that this keeper has sent, if it is known to be in the database. No earlier
    /// record, of anybody, can arrive after it.
    confirmed: Option<u64>,
    waiting_since: Option<Instant>,
    granted_since: Option<Instant>,
    /// Since when the attached volume is in doubt.
    doubted_since: Option<Instant>,
    /// Since when the device has no volume.
    diskless_since: Option<Instant>,
    /// A repair was asked for, and the connection has not ended since.
    repairs: bool,
    /// This keeper has seen the peer up to date since this copy was last a primary.
    peer_has_all: bool,
    comparison: Comparison,
    verifying: Pace,
    attach: Pace,
    /// A volume that fails again and again is not to cost a resynchronisation each second.
    after_failure: Pace,
    connect: Pace,
    refusals: Refusals,
}

impl Keeper {
    /// `first`: this copy is the first of the plan.
    #[must_use]
    pub const fn new(me: NodeId, peer: NodeId, first: bool, rules: Rules) -> Self {
        Self {
            me,
            peer,
            first,
            rules,
            confirmed: None,
            waiting_since: None,
            granted_since: None,
            doubted_since: None,
            diskless_since: None,
            repairs: false,
            peer_has_all: false,
            comparison: Comparison::Due,
            verifying: Pace::new(1, 60),
            attach: Pace::new(1, 16),
            after_failure: Pace::new(5, 600),
            connect: Pace::new(1, 8),
            refusals: Refusals::NONE,
        }
    }

    /// The database has taken this record.
    pub const fn recorded(&mut self, standing: &MirrorRecord) {
        self.confirmed = Some(standing.version);
    }

    /// What to do now.
    pub fn next(&mut self, now: Instant, facts: &Facts) -> Step {
        if facts.want == Want::Waiting && self.waiting_since.is_none() {
            // Each promotion has a record of its own: what this node has read may be old.
            (self.waiting_since, self.confirmed) = (Some(now), None);
        }
        if facts.device.is_some_and(|device| self.refusals.look(device.link)) {
            // An own record from before the refusal may be old.
            self.confirmed = None;
        }
        let disk = facts.device.map(|device| device.disk);
        let since = |since: Option<Instant>, lasts: bool| lasts.then(|| since.unwrap_or(now));
        self.diskless_since = since(self.diskless_since, disk == Some(Disk::Diskless));
        self.doubted_since =
            since(self.doubted_since, facts.in_doubt && disk.is_some_and(Disk::is_attached));
        let connected = facts.device.is_some_and(|device| device.peer_disk().is_some());
        self.repairs = (self.repairs || facts.standing.repair) && connected && self.sole(facts);
        if let Some(device) = facts.device {
            let is_up_to_date = device.peer_disk() == Some(Disk::UpToDate);
            self.peer_has_all = (self.peer_has_all || is_up_to_date) && !device.primary;
        }
        self.comparison = self.comparison.after(facts);
        let step = self.decide(now, facts);
        self.refusals.follow(step);
        match step {
            Step::Record(_) => self.confirmed = None,
            Step::Grant => self.granted_since = Some(now),
            Step::Disconnect | Step::Part | Step::Down => self.connect.reset(),
            _ => {}
        }
        if facts.want != Want::Waiting || matches!(step, Step::Ready | Step::Refuse(_)) {
            self.waiting_since = None;
        }
        step
    }

    fn decide(&mut self, now: Instant, f: &Facts) -> Step {
        // Before anything else, so that "both are good" is only recorded from a look that no grant has outlived.
        if f.granted && !self.needs_grant(f) {
            return Step::Revoke;
        }
        // M10: most requests write metadata, and would wait with the kernel's lock for all DRBD devices.
        if f.hangs {
            return if f.want == Want::Waiting {
                Step::Refuse(Refusal::Failed)
            } else {
                Step::Rest
            };
        }
        let Some(device) = &f.device else { return self.without_device(now, f) };
        if device.primary && self.needs_seal(device) {
            return Step::Seal;
        }
        match device.disk {
            Disk::Changing => return Step::Rest,
            Disk::Diskless => return self.without_volume(now, f, device),
            _ => self.attach.reset(),
        }
        if device.primary && !device.in_use && f.want == Want::Nothing {
            // M7: the peer may have lost its cache. Only a copy that says it was primary sends those blocks again.
            let stays_source = device.frozen && self.rules.holds(Rule::MirrorAbandons);
            return if stays_source { Step::Abandon } else { Step::Demote };
        }
        // A note that a killed keeper has left would hide the next failure of the volume.
        if (device.frozen || f.dropped) && !device.primary {
            return Step::Down;
        }
        if f.stopping {
            return self.stop(f, device);
        }
        let step = self.after_a_failed_flush(f, device);
        let step = step.or_else(|| self.after_a_failure(f, device));
        let step = step.or_else(|| self.end_doubt(now, f, device));
        let step = step.or_else(|| self.part(f, device));
        let step = step.or_else(|| self.take_choice(f, device));
        let step = step.or_else(|| self.thaw(now, f, device));
        let step = step.or_else(|| self.keep_record(f, device));
        let step = step.or_else(|| self.promote(now, f, device));
        let step = step.or_else(|| self.give_way(f, device));
        let step = step.or_else(|| self.verify(now, f, device));
        step.or_else(|| self.link(now, f, device)).unwrap_or(Step::Rest)
    }

    /// M8: a frozen primary that met a restarted peer would end its requests and begin a generation, unasked.
    fn needs_seal(&self, device: &Device) -> bool {
        device.peer_disk().is_some() && !device.sealed && self.rules.holds(Rule::MirrorSeal)
    }

    fn sole(&self, f: &Facts) -> bool {
        f.standing.good == Good::Only(self.me)
    }

    fn is_confirmed(&self, f: &Facts) -> bool {
        self.confirmed == Some(f.standing.version)
    }

    fn failed(&self, f: &Facts) -> bool {
        f.failed && self.rules.holds(Rule::MirrorLostDisk)
    }

    /// Whether the peer is outdated by a record of this keeper's own, or `rule` does not ask for that.
    fn may_go_alone(&self, f: &Facts, rule: Rule) -> bool {
        (self.sole(f) && self.is_confirmed(f)) || !self.rules.holds(rule)
    }

    fn needs_grant(&self, f: &Facts) -> bool {
        let Some(device) = f.device.filter(|d| d.disk.is_attached()) else { return false };
        if device.primary {
            return device.frozen && self.may_go_alone(f, Rule::MirrorFreeze);
        }
        let promoting = f.want == Want::Waiting || self.is_chosen(f, &device);
        promoting && device.link == Link::Off && self.may_go_alone(f, Rule::MirrorRecord)
    }

    /// A choice lasts as long as the copy is the only good one.
    fn record(f: &Facts, good: Good) -> Step {
        let choice = if good == f.standing.good { f.standing.choice } else { None };
        Step::Record(f.standing.then(good, choice, f.wall_s))
    }

    fn without_device(&mut self, now: Instant, f: &Facts) -> Step {
        if f.stopping {
            return Step::Rest;
        }
        if self.failed(f) && f.standing.good == Good::Both {
            return Self::record(f, Good::Only(self.peer));
        }
        let pace = if f.failed { &mut self.after_failure } else { &mut self.attach };
        match (pace.attempt(now), f.want) {
            (true, _) => Step::Up,
            (false, Want::Waiting) if f.failed => Step::Refuse(Refusal::Failed),
            (false, Want::Waiting) => Step::Refuse(Refusal::Missing),
            (false, _) => Step::Rest,
        }
    }

    /// M2: DRBD goes on without a volume and without a word, so the record must follow at once.
    fn without_volume(&self, now: Instant, f: &Facts, device: &Device) -> Step {
        if !f.dropped && self.rules.holds(Rule::MirrorLostDisk) {
            if !f.failed {
                return Step::MarkFailed;
            }
            if self.awaits_parting(now, device) {
                return Step::Rest;
            }
            // This freezes the primary until it has the record. And no new connection: without a volume, no
            // generations are compared, and a frozen device goes on with whatever peer it meets.
            let served = device.primary && !device.frozen && device.peer_disk().is_some();
            if device.link != Link::Off && !served {
                return Step::Disconnect;
            }
        }
        // Not below a gate: a write that only the lost volume has would come back as a success. See [`free`].
        if device.frozen && device.primary && !device.in_use {
            return Step::Resume;
        }
        // Beside a device without a volume any whole copy calls itself up to date. Only a primary checks that.
        let peer_has_all = device.primary && device.peer_disk() == Some(Disk::UpToDate);
        let outdates = f.standing.good == Good::Both || (self.sole(f) && peer_has_all);
        if self.failed(f) && outdates && !f.stopping {
            return Self::record(f, Good::Only(self.peer));
        }
        match (device.primary, device.in_use) {
            (true, true) if f.want == Want::Waiting => Step::Refuse(Refusal::Failed),
            (true, true) => Step::Rest,
            (true, false) => Step::Demote,
            (false, _) => Step::Down,
        }
    }

    /// A volume that has failed is attached again. Only the other copy's generation shows what it has missed.
    fn after_a_failure(&self, f: &Facts, device: &Device) -> Option<Step> {
        if !f.failed {
            return None;
        }
        let met =
            device.disk == Disk::UpToDate && device.peer_disk().is_some_and(Disk::is_attached);
        // A new volume has missed nothing.
        if met || (f.standing.good == Good::New && device.disk == Disk::Inconsistent) {
            return Some(Step::ClearFailed);
        }
        let recorded = f.standing.good != Good::Both || !self.failed(f);
        (!recorded).then(|| Self::record(f, Good::Only(self.peer)))
    }

    fn is_chosen(&self, f: &Facts, device: &Device) -> bool {
        let usable = match f.standing.choice {
            Some(Choice::First) => true,
            Some(Choice::Made) => device.disk != Disk::Inconsistent,
            Some(Choice::Taken) | None => false,
        };
        usable && self.sole(f)
    }

    /// M4, M5: makes the chosen copy one that DRBD takes for the newest.
    fn take_choice(&self, f: &Facts, device: &Device) -> Option<Step> {
        // A primary gets its generation when it goes on alone.
        if !self.is_chosen(f, device) || (device.primary && !device.own_generation) {
            return None;
        }
        Some(if device.link != Link::Off && !device.primary {
            Step::Disconnect
        } else if device.disk != Disk::UpToDate {
            self.promote_alone(f, true)
        } else if !device.own_generation {
            self.new_generation(f)
        } else if f.failed {
            Step::ClearFailed
        } else {
            // A new copy has nothing to give up.
            let choice = (f.standing.choice == Some(Choice::Made)).then_some(Choice::Taken);
            Step::Record(f.standing.then(f.standing.good, choice, f.wall_s))
        })
    }

    /// M2: a primary that has lost its peer stands still until the database calls the peer outdated.
    fn thaw(&self, now: Instant, f: &Facts, device: &Device) -> Option<Step> {
        if !device.frozen {
            return None;
        }
        Some(if device.link != Link::Off {
            Step::Disconnect
        } else if !f.standing.good.has(self.me) || !device.disk.can_serve() {
            // The resource fails, if its lease is not over anyway, and the guard frees the device.
            Step::Rest
        } else if !self.may_go_alone(f, Rule::MirrorFreeze) {
            Self::record(f, Good::Only(self.me))
        } else if !f.granted {
            Step::Grant
        } else if self.granted_since.is_none_or(|since| now.since(since) >= HELPER) {
            Step::Resume
        } else {
            Step::Rest
        })
    }

    /// Has the record follow what the copies are.
    fn keep_record(&self, f: &Facts, device: &Device) -> Option<Step> {
        if self.failed(f) {
            return None;
        }
        let peer = device.peer_disk();
        let behind = peer.map_or(device.primary, |d| !d.can_serve() && d != Disk::Changing);
        let new = device.disk == Disk::Inconsistent && peer == Some(Disk::Inconsistent);
        match f.standing.good {
            // After a reset, the generations have made this copy the source.
            Good::New if device.disk == Disk::UpToDate && peer == Some(Disk::Inconsistent) => {
                Some(Self::record(f, Good::Only(self.me)))
            }
            Good::New if !self.first => None,
            Good::New if new && f.zeroes => Some(Step::SkipSync),
            Good::New if new => {
                let good = Good::Only(self.me);
                Some(Step::Record(f.standing.then(good, Some(Choice::First), f.wall_s)))
            }
            Good::New => device.in_sync().then(|| Self::record(f, Good::Both)),
            Good::Both if device.disk == Disk::UpToDate && behind && !self.in_doubt(f) => {
                Some(Self::record(f, Good::Only(self.me)))
            }
            Good::Only(_) if self.sole(f) && device.in_sync() => Some(Self::record(f, Good::Both)),
            Good::Both | Good::Only(_) => None,
        }
    }

    /// M1, M5.
    fn promote(&self, now: Instant, f: &Facts, device: &Device) -> Option<Step> {
        let since = self.waiting_since?;
        if f.want != Want::Waiting {
            return None;
        }
        let good = f.standing.good;
        if good == Good::New {
            return None;
        }
        if !good.has(self.me) && self.rules.holds(Rule::MirrorWaits) {
            return Some(Step::Refuse(Refusal::Outdated));
        }
        if self.failed(f) {
            return Some(Step::Refuse(Refusal::Failed));
        }
        if !device.disk.can_serve() {
            // It is worth waiting for while it gets what it lacks.
            return device.peer_disk().is_none().then_some(Step::Refuse(Refusal::Outdated));
        }
        if self.in_doubt(f) {
            return (now.since(since) >= MEETING).then_some(Step::Refuse(Refusal::InDoubt));
        }
        let with_peer = matches!(device.link, Link::Up { peer_primary: false, .. });
        Some(match device.link {
            _ if (device.primary || with_peer) && !self.is_confirmed(f) => Self::record(f, good),
            _ if device.primary => Step::Ready,
            _ if with_peer && self.needs_seal(device) => Step::Seal,
            _ if with_peer => Step::Promote { force: false },
            Link::Up { .. } if now.since(since) < STEP_DOWN => Step::Rest,
            // Before the record: a connection could still turn this copy into the target of a resynchronisation.
            Link::Up { .. } | Link::Searching => Step::Disconnect,
            Link::Off => self.promote_alone(f, false),
        })
    }

    fn promote_alone(&self, f: &Facts, force: bool) -> Step {
        if !self.may_go_alone(f, Rule::MirrorRecord) {
            Self::record(f, Good::Only(self.me))
        } else if f.granted {
            Step::Promote { force }
        } else {
            Step::Grant
        }
    }

    /// What this node has read may be old: by now the other copy may have a generation of its own.
    fn new_generation(&self, f: &Facts) -> Step {
        if self.is_confirmed(f) { Step::NewGeneration } else { Self::record(f, f.standing.good) }
    }

    /// M4: `discard` ends only a split brain. Copies without a common generation are refused whatever was chosen.
    fn give_way(&self, f: &Facts, device: &Device) -> Option<Step> {
        let MirrorRecord { good, choice, .. } = f.standing;
        let given_up = good == Good::Only(self.peer) && choice == Some(Choice::Taken);
        let refused = self.refusals.persist() && device.link == Link::Off && !device.primary;
        let due =
            given_up && refused && device.has_generation && self.rules.holds(Rule::MirrorForgets);
        due.then(|| if self.is_confirmed(f) { Step::Forget } else { Self::record(f, good) })
    }

    /// M3, M4.
    fn link(&mut self, now: Instant, f: &Facts, device: &Device) -> Option<Step> {
        if let Link::Up { .. } = device.link {
            self.connect.reset();
            return None;
        }
        // With equal generations the copy that crashed as primary would be the source, whatever the record says.
        let needs_generation = self.sole(f)
            && !f.failed
            && !self.in_doubt(f)
            && !device.primary
            && device.disk.can_serve()
            && !device.own_generation
            && self.rules.holds(Rule::MirrorGeneration);
        let outdated = f.standing.good == Good::Only(self.peer);
        match (device.link == Link::Off, needs_generation) {
            (true, true) => Some(self.new_generation(f)),
            (false, _) if needs_generation || device.sealed => Some(Step::Disconnect),
            (true, false) if !(outdated && device.primary) && self.connect.attempt(now) => {
                let chosen = f.standing.choice == Some(Choice::Taken);
                let discard = outdated && (chosen || !self.rules.holds(Rule::MirrorKeeps));
                Some(Step::Connect { discard })
            }
            _ => None,
        }
    }
}

/// One act of [`free`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Freeing {
    /// Sets [`Facts::dropped`], disconnects, and detaches the volume, both by force. It is gone only some time later.
    ///
    /// A peer that met this primary without its volume would begin a generation of which no record knows.
    Detach,
    Resume,
}

/// M6: what to do while a gate on this device does not close, after its writers have got SIGKILL.
///
/// A frozen device keeps its requests until it is resumed. With its volume it would then write on, alone and in a
/// new generation: a split brain.
#[must_use]
pub fn free(device: &Device, rules: &Rules) -> Option<Freeing> {
    match device.disk {
        _ if !device.frozen => None,
        Disk::Diskless => Some(Freeing::Resume),
        Disk::Changing if rules.holds(Rule::MirrorDiskless) => None,
        Disk::Changing => Some(Freeing::Resume),
        _ => Some(Freeing::Detach),
    }
}

#[cfg(test)]
mod tests;
