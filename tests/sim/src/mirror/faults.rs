//! What a seed draws, the faults, and the person who chooses a copy. The queue of the world drives them.

use wolfpack_admin::mirror::{Choice, Good, MirrorRecord};
use wolfpack_mirror::device::Disk;
use wolfpack_types::Rule;

use super::drbd::Drbd;
use super::owner::{MARGIN_MS, User};
use super::world::{Event, Local, NAMES, World, id};
use crate::draw::Dice;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fault {
    PowerCut,
    /// The other node loses its quorum by it.
    PowerCutWithWitness,
    PowerCutOfBoth,
    /// Both lose power, and an older database is put in force.
    Restore,
    KeeperKilled,
    /// The agent stops in order. Its node may reboot.
    Stop,
    Pause,
    LineCut,
    /// The node loses its quorum; the replication goes on.
    Isolation,
    AllLinesCut,
    DiskError,
    /// The standby's cache is lost, and its volume goes on.
    FailedFlush,
    /// The standby's volume answers nothing.
    Hang,
    Move,
    Person,
    /// A person has this copy overwrite the blocks that differ.
    Repair,
    /// Somebody changes the generations of an outdated copy by hand.
    Tampering,
}

const FAULTS: [Fault; 17] = [
    Fault::PowerCut,
    Fault::PowerCutWithWitness,
    Fault::PowerCutOfBoth,
    Fault::Restore,
    Fault::KeeperKilled,
    Fault::Stop,
    Fault::Pause,
    Fault::LineCut,
    Fault::Isolation,
    Fault::AllLinesCut,
    Fault::DiskError,
    Fault::FailedFlush,
    Fault::Hang,
    Fault::Move,
    Fault::Person,
    Fault::Repair,
    Fault::Tampering,
];

/// Each seed is another kind of trouble. Times are the longest; other numbers are chances in a thousand.
#[derive(Clone, Debug)]
pub(super) struct Params {
    pub zeroes: bool,
    pub faults: Vec<Fault>,
    pub first_fault_ms: u64,
    /// Between two faults.
    pub fault_ms: u64,
    /// That a fault follows a step of a keeper at once.
    pub aimed: u32,
    pub usual_ms: u64,
    pub slow_ms: u64,
    pub slow: u32,
    pub rest_ms: u64,
    pub connect_ms: u64,
    pub resync_ms: u64,
    pub write_ms: u64,
    /// Until the standby has flushed a write.
    pub flush_ms: u64,
    pub database_trouble: u32,
    pub helper_dies: u32,
    /// The keepers compare while faults last. The seals of that would hide the lack of other rules, so in most runs
    /// they do it only afterwards.
    pub compares_early: bool,
}

impl Params {
    pub(super) fn draw(seed: u64, dice: &mut Dice) -> Self {
        let mut faults: Vec<Fault> = FAULTS.into_iter().filter(|_| dice.permille(500)).collect();
        faults.push(dice.pick(&FAULTS));
        Self {
            zeroes: dice.permille(500),
            faults,
            first_fault_ms: dice.pick(&[0, 5000, 5000]),
            fault_ms: dice.pick(&[2000, 6000, 15_000]),
            aimed: dice.pick(&[0, 30, 100]),
            usual_ms: dice.pick(&[2, 20, 100]),
            slow_ms: dice.pick(&[300, 1500, 5000]),
            slow: dice.pick(&[0, 10, 60]),
            rest_ms: dice.pick(&[200, 1000]),
            connect_ms: dice.pick(&[200, 2000]),
            resync_ms: dice.pick(&[20, 500, 3000]),
            write_ms: dice.pick(&[150, 1000, 5000]),
            flush_ms: dice.pick(&[5, 100, 2000]),
            database_trouble: dice.pick(&[0, 100, 400]),
            helper_dies: dice.pick(&[0, 0, 200]),
            compares_early: seed % 3 == 1,
        }
    }
}

impl World {
    pub(super) fn begin(&mut self) {
        (0..2).for_each(|n| self.end(Fault::PowerCut, n));
        self.after(0, Event::Meet);
        self.after(0, Event::Place);
        self.after(self.params.first_fault_ms, Event::Chaos);
    }

    /// Something is under way: a good moment for a fault.
    pub(super) fn tempt(&mut self) {
        if self.now >= self.params.first_fault_ms && self.dice.permille(self.params.aimed) {
            let wait = self.dice.range(0, 3 * self.params.usual_ms);
            self.after(wait, Event::Strike);
        }
    }

    pub(super) fn strike(&mut self) {
        let (fault, n) = (self.dice.pick(&self.params.faults), self.dice.index(2));
        let most = self.dice.pick(&[300, 3000, 10_000]);
        let lasts = self.dice.range(1, most);
        if !self.awake(n) {
            return;
        }
        self.say(|| format!("FAULT {fault:?} at {}, for {lasts} ms", NAMES[n]));
        self.ledger.strikes(self.now, lasts);
        match fault {
            Fault::PowerCut => self.cut_power(n),
            Fault::PowerCutWithWitness => {
                self.cut_power(n);
                self.nodes[1 - n].isolated = true;
                self.after(lasts, Event::End(Fault::Isolation, 1 - n));
                self.after(lasts, Event::End(Fault::PowerCut, n));
            }
            Fault::PowerCutOfBoth | Fault::Restore => {
                (0..2).for_each(|n| self.cut_power(n));
                if fault == Fault::Restore {
                    self.restore();
                }
                let other = self.dice.range(1, 10_000);
                self.after(other, Event::End(fault, 1 - n));
            }
            Fault::KeeperKilled => self.start_keeper(n, lasts),
            Fault::Stop => {
                self.ledger_stop(n);
                self.nodes[n].driver.stopping = Some(lasts);
            }
            Fault::Pause => {
                self.nodes[n].paused_until = self.now + lasts;
                if let Some(session) = self.session {
                    let wait = self.dice.range(500, 3000);
                    self.after(wait, Event::Timeout(session));
                }
            }
            Fault::Isolation => self.nodes[n].isolated = true,
            Fault::LineCut | Fault::AllLinesCut => {
                self.nodes[n].isolated |= fault == Fault::AllLinesCut;
                self.line_cut = true;
                self.break_connection();
            }
            Fault::DiskError => {
                self.nodes[n].volume.broken = true;
                self.write_off_holes(1 - n);
                self.write_off_unheard(n);
                if self.nodes[n].drbd.disk.is_attached() {
                    self.detach(n);
                    self.tempt();
                }
            }
            Fault::FailedFlush if self.beside_owner(n).is_some() => {
                let node = &mut self.nodes[n];
                let lost = node.volume.lose_cache();
                (node.volume.holes, node.drbd.flush_failed) = (node.volume.holes.or(&lost), true);
                self.ledger.loses(&lost);
            }
            Fault::Hang if self.beside_owner(n).is_some() => {
                self.nodes[n].volume.hangs_since.get_or_insert(self.now);
            }
            Fault::FailedFlush | Fault::Hang => {}
            Fault::Move => self.owner.into_iter().for_each(|n| self.stop(n, lasts, "a move")),
            Fault::Person => self.consider(n),
            Fault::Repair if self.may_repair(n) => {
                let record = self.record.then(Good::Only(id(n)), None, self.now / 1000);
                self.set_record(MirrorRecord { repair: true, ..record });
            }
            Fault::Repair => {}
            Fault::Tampering => self.tamper(n),
        }
        self.follow_leases();
        self.after(lasts, Event::End(fault, n));
    }

    pub(super) fn end(&mut self, fault: Fault, n: usize) {
        match fault {
            Fault::PowerCut | Fault::PowerCutOfBoth | Fault::Restore if !self.nodes[n].on => {
                self.nodes[n].on = true;
                self.start_keeper(n, 0);
                self.on(n, 0, Local::Watch);
                self.on(n, 0, Local::Write);
            }
            Fault::Isolation => self.nodes[n].isolated = false,
            Fault::LineCut => self.line_cut = false,
            Fault::AllLinesCut => (self.nodes[n].isolated, self.line_cut) = (false, false),
            Fault::DiskError => self.nodes[n].volume.broken = false,
            Fault::Hang => self.nodes[n].volume.hangs_since = None,
            Fault::Pause => {}
            _ => return,
        }
        self.say(|| format!("over: {fault:?} at {}", NAMES[n]));
        self.follow_leases();
    }

    /// The agent has stopped.
    pub(super) fn end_stop(&mut self, n: usize, away: u64) {
        if self.nodes[n].drbd.exists || self.dice.permille(500) {
            return self.start_keeper(n, away);
        }
        self.say(|| format!("{} reboots", NAMES[n]));
        self.cut_power(n);
        self.follow_leases();
        self.after(away, Event::End(Fault::PowerCut, n));
    }

    fn may_repair(&self, n: usize) -> bool {
        self.are_in_sync() && self.record.good == Good::Both && self.owner != Some(1 - n)
    }

    /// Only beside a good copy that has gone on: otherwise DRBD would take this one for the newer.
    fn tamper(&mut self, n: usize) {
        let (d, good) = (self.nodes[n].drbd, &self.nodes[1 - n].volume);
        let outdated = self.record.good == Good::Only(id(1 - n)) && good.generations.bitmap != 0;
        if !outdated || !d.disk.can_serve() || d.connected() || d.primary {
            return;
        }
        self.begin_generation(n);
        if self.dice.permille(500) {
            let history = [self.fresh(), self.fresh()];
            let generations = &mut self.nodes[n].volume.generations;
            (generations.bitmap, generations.history) = (0, history);
        }
        self.ledger.person_acts();
    }

    fn restore(&mut self) {
        // No late request fits: it would follow the version of the former database.
        let version = self.record.version + 1000;
        self.set_record(if self.rules.holds(Rule::MirrorReset) {
            MirrorRecord::after_reset(version, self.now / 1000)
        } else {
            MirrorRecord { version, ..self.backup }
        });
    }

    fn cut_power(&mut self, n: usize) {
        self.break_connection();
        if !self.nodes[n].driver.unflushed {
            self.write_off_holes(n);
        }
        let node = &mut self.nodes[n];
        self.ledger.loses(&node.volume.lose_cache());
        (node.on, node.boot, node.paused_until) = (false, node.boot + 1, 0);
        (node.drbd, node.user) = (Drbd::NONE, User::default());
        (node.driver.granted, node.driver.dropped, node.driver.trusted) = (false, false, false);
        node.driver.verified = false;
    }

    fn follow_leases(&mut self) {
        for n in 0..2 {
            let lease_until = self.nodes[n].lease_until;
            if self.member(n) {
                // A lease that has ended does not come back with the node.
                if lease_until <= self.now && self.owner == Some(n) {
                    self.stop(n, 0, "the lease is over");
                }
                self.nodes[n].lease_until = u64::MAX;
            } else if lease_until == u64::MAX {
                self.nodes[n].lease_until = self.now + self.dice.range(500, 3000);
            }
        }
    }

    /// A person chooses this copy if it is whole, and it waits for one that is away or the two have diverged.
    pub(super) fn consider(&mut self, n: usize) {
        let disk = self.nodes[n].drbd.disk;
        let away = self.now > self.nodes[1 - n].lease_until.saturating_add(MARGIN_MS);
        let trusted = self.record.good.has(id(n)) && self.nodes[n].driver.trusted;
        let waits = away && !trusted && (self.record.good != Good::New || self.record.reset);
        let whole = disk.is_attached() && disk != Disk::Inconsistent;
        if self.member(n) && whole && (waits || self.ledger.diverged) {
            self.say(|| format!("a person chooses {}", NAMES[n]));
            let chosen = self.record.then(Good::Only(id(n)), Some(Choice::Made), self.now / 1000);
            self.set_record(chosen);
            self.ledger_choice(n);
        }
    }
}
