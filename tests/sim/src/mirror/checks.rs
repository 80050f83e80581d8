//! The invariants of mirrored disks (P10.23 to P10.28, P10.33, P10.34). The ledger knows what no node knows;
//! nothing but the person and the end of a run acts on it.

use wolfpack_admin::mirror::{Choice, Good, MirrorRecord};
use wolfpack_mirror::device::Disk;

use super::Tally;
use super::volume::Writes;
use super::world::{NAMES, World, id};
use crate::invariants::Violation;

const COMPLETE: &str = "P10.23 the owner's copy has every acknowledged write";
const ONE_WRITER: &str = "P10.24 one node's writes are acknowledged";
const NO_SPLIT: &str = "P10.25 no split brain without a choice";
const KEPT: &str = "P10.26 no copy gives up acknowledged writes without a choice";
const SOURCE: &str = "P10.27 the only good copy is not overwritten";
const NO_FREEZE: &str = "P10.33 a standby that stops does not freeze the owner";
const HEALS: &str = "P10.28 a mirror heals by itself";
const EQUAL: &str = "P10.28 the copies become equal, whatever a crash has lost";
const GOES_ON: &str = "P10.34 a standby that hangs does not hold up the owner";

/// The report of a volume that hangs, and the primary's steps, where nothing else is slow.
const PARTED_MS: u64 = 6000;

#[derive(Debug, Default)]
struct Account {
    /// The version of the record on which its keeper last decided to connect.
    connected_on: u64,
    /// The request for the mirror that a person's choice of the other copy has overtaken.
    overtaken: u64,
    /// A person has chosen the other copy at some time.
    given_up: bool,
    /// The connection and the owner's request, if its agent was asked to stop beside a sound owner.
    stops_beside: Option<(u64, u64)>,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub violation: Option<Violation>,
    pub tally: Tally,
    /// The copies have found a split brain, and nobody has chosen since.
    pub diverged: bool,
    accounts: [Account; 2],
    writes: usize,
    acknowledged: Writes,
    /// Writes that were completed after their writer was killed.
    orphaned: Writes,
    /// Writes that only the standby's flush makes safe: the owner's volume had failed, or the owner has since
    /// released the disk without an unmount.
    exposed: Writes,
    /// What power cuts have taken from caches.
    lost: Writes,
    /// Writes that are both, in either order. They are beyond the guarantee.
    written_off: Writes,
    /// The node that has last opened a gate.
    holder: Option<usize>,
    /// The last write of each node, if it was begun while the other was that.
    usurped: [Option<usize>; 2],
    /// A person has chosen a copy, or tampered with one, since both copies were last good.
    chosen: bool,
    /// The version of the record that first said what the present one says.
    good_since: u64,
    /// When all faults so far are over.
    faults_end: u64,
    /// When the last fault began, if all others were over by then.
    lone_fault: Option<u64>,
}

impl Ledger {
    pub(super) fn strikes(&mut self, now: u64, lasts: u64) {
        self.tally.faults += 1;
        self.lone_fault = (self.faults_end + PARTED_MS < now).then_some(now);
        self.faults_end = self.faults_end.max(now + lasts);
    }

    /// The number of a new write. The first two stand for what the volumes had before.
    pub(super) fn issue(&mut self, n: usize) -> usize {
        self.writes += 1;
        self.usurped[n] = (self.holder != Some(n)).then_some(self.writes + 1);
        self.writes + 1
    }

    pub(super) fn orphans(&mut self, write: usize) {
        self.orphaned.add(write);
    }

    pub(super) const fn person_acts(&mut self) {
        self.chosen = true;
    }

    /// `dead_peer`: what the peer has, if the owner has not noticed yet that it is gone.
    pub(super) fn releases_unflushed(&mut self, dead_peer: Option<&Writes>) {
        self.exposed = self.exposed.or(&self.acknowledged).or(&self.orphaned);
        if let Some(has) = dead_peer {
            self.write_off(&self.lost.without(has));
        }
    }

    /// A power cut has taken these writes from a cache.
    pub(super) fn loses(&mut self, cached: &Writes) {
        self.tally.lost_caches += u64::from(cached.and(&self.acknowledged).first().is_some());
        self.lost = self.lost.or(cached);
        self.write_off(cached);
    }

    fn write_off(&mut self, lost: &Writes) {
        let exposed = lost.and(&self.exposed).without(&self.written_off);
        self.tally.written_off += u64::from(exposed.first().is_some());
        self.acknowledged = self.acknowledged.without(&exposed);
        self.written_off = self.written_off.or(&exposed);
    }

    pub(super) const fn connects(&mut self, n: usize, version: u64) {
        self.accounts[n].connected_on = version;
    }

    pub(super) fn copies_agree(&mut self) {
        self.diverged = false;
    }

    pub(super) fn recorded(&mut self, old: &MirrorRecord, new: &MirrorRecord) {
        let made = |standing: &MirrorRecord| standing.choice == Some(Choice::Made);
        if old.good != new.good || (made(new) && !made(old)) {
            self.good_since = new.version;
        }
        self.chosen &= new.good != Good::Both;
    }
}

impl World {
    fn violate(&mut self, invariant: &'static str, what: String) {
        self.ledger.violation.get_or_insert(Violation { invariant, what });
    }

    fn is_overtaken(&self, n: usize) -> bool {
        self.ledger.accounts[n].overtaken == self.nodes[n].user.request
    }

    /// What the other copy alone has is given up, also what its node acknowledges until it hears of the choice.
    pub(super) fn ledger_choice(&mut self, n: usize) {
        let ledger = &mut self.ledger;
        ledger.acknowledged = ledger.acknowledged.and(&self.nodes[n].volume.data);
        ledger.accounts[1 - n].overtaken = self.nodes[1 - n].user.request;
        ledger.accounts[1 - n].given_up = true;
        (ledger.chosen, ledger.diverged) = (true, false);
        ledger.tally.choices += 1;
    }

    pub(super) fn ledger_split(&mut self) {
        let ledger = &mut self.ledger;
        ledger.diverged = true;
        if !ledger.chosen {
            let [a, b] = [0, 1].map(|n| self.nodes[n].volume.generations);
            self.violate(NO_SPLIT, format!("the generations are {a} and {b}"));
        }
    }

    /// This copy gives up its side of a split brain.
    pub(super) fn check_discard(&mut self, n: usize) {
        if !self.ledger.accounts[n].given_up {
            self.violate(KEPT, format!("{} discards its changes unasked", NAMES[n]));
        }
    }

    /// The node whose volume answers the reads of this one.
    fn read_from(&self, n: usize) -> Option<usize> {
        let d = &self.nodes[n].drbd;
        let remote = self.session.is_some() && d.peer_disk == Some(Disk::UpToDate);
        if d.disk == Disk::UpToDate { Some(n) } else { remote.then_some(1 - n) }
    }

    pub(super) fn check_given(&mut self, n: usize) {
        self.ledger.tally.starts += 1;
        self.ledger.holder = Some(n);
        self.check_complete(n);
    }

    fn check_complete(&mut self, n: usize) {
        let Some(copy) = self.read_from(n).filter(|_| !self.is_overtaken(n)) else { return };
        let missing = self.ledger.acknowledged.without(&self.nodes[copy].volume.data);
        if let Some(write) = missing.first() {
            self.violate(COMPLETE, format!("{} serves without write {write}", NAMES[n]));
        }
    }

    pub(super) fn check_acknowledged(&mut self, n: usize, write: usize) {
        self.say(|| format!("{}: write {write} is acknowledged", NAMES[n]));
        self.ledger.tally.writes += 1;
        if self.is_overtaken(n) {
            return;
        }
        let ledger = &mut self.ledger;
        ledger.acknowledged.add(write);
        // Both copies may have lost it while it was under way.
        ledger.acknowledged = ledger.acknowledged.without(&ledger.written_off);
        if self.nodes[n].drbd.disk != Disk::UpToDate {
            ledger.exposed.add(write);
        }
        if ledger.usurped[n] == Some(write) {
            let what =
                format!("{} began write {write} after the other had opened a gate", NAMES[n]);
            self.violate(ONE_WRITER, what);
        }
        if let Some(holder) = self.ledger.holder.filter(|&k| self.nodes[k].user.serves()) {
            self.check_complete(holder);
        }
    }

    /// The connection and the owner's request, if this node is the standby of a sound owner.
    pub(super) fn beside_owner(&self, n: usize) -> Option<(u64, u64)> {
        let sound = |k: usize| self.in_session(k) && self.device(k).is_some_and(|d| d.in_sync());
        let owner = &self.nodes[1 - n].user;
        self.session.filter(|_| owner.serves() && sound(0) && sound(1)).map(|s| (s, owner.request))
    }

    pub(super) fn ledger_stop(&mut self, n: usize) {
        if self.nodes[n].driver.stopping.is_none() {
            self.ledger.accounts[n].stops_beside = self.beside_owner(n);
        }
    }

    /// What a failed flush has lost is beyond the guarantee if the other volume fails too, or the failure is forgotten.
    pub(super) fn write_off_holes(&mut self, n: usize) {
        let holes = &self.nodes[n].volume.holes;
        self.ledger.exposed = self.ledger.exposed.or(holes);
        self.ledger.write_off(holes);
    }

    /// This node's volume fails before it has noticed that its peer is gone, with or without its cache.
    pub(super) fn write_off_unheard(&mut self, n: usize) {
        if self.nodes[n].drbd.connected() && !self.in_session(n) {
            let gone = self.ledger.lost.without(&self.nodes[1 - n].volume.data);
            self.ledger.exposed = self.ledger.exposed.or(&gone);
            self.ledger.write_off(&gone);
        }
    }

    /// A write waits for this volume, which has hung since then.
    pub(super) fn check_held_up(&mut self, n: usize, since: u64) {
        let smooth = self.params.slow == 0 && self.params.database_trouble == 0;
        if smooth && self.ledger.lone_fault == Some(since) && self.now > since + PARTED_MS {
            self.violate(GOES_ON, format!("a write still waits for {}", NAMES[n]));
        }
    }

    /// A keeper is about to disconnect by force.
    pub(super) fn check_disconnect(&mut self, n: usize) {
        let before = self.ledger.accounts[n].stops_beside;
        if self.nodes[n].driver.saw_stop && before.is_some() && before == self.beside_owner(n) {
            self.violate(NO_FREEZE, format!("{} disconnects by force", NAMES[n]));
        }
    }

    /// This copy is about to be made equal to the other.
    pub(super) fn check_target(&mut self, n: usize) {
        let (node, source) = (&self.nodes[n], &self.nodes[1 - n].volume.data);
        let ledger = &mut self.ledger;
        let account = &ledger.accounts[n];
        let sole = self.record.good == Good::Only(id(n));
        // Its kernel was already searching when somebody else, or a late request, made the record.
        let surprised = sole && account.connected_on < ledger.good_since;
        if surprised && ledger.chosen {
            ledger.acknowledged = ledger.acknowledged.and(source);
        }
        let alone = ledger.acknowledged.and(&node.volume.data).without(source);
        if let Some(write) = alone.first() {
            return self.violate(KEPT, format!("{} gives up write {write}", NAMES[n]));
        }
        // A copy that has lost its disk for a while, or is in doubt, may really be the older one.
        if !sole || !node.drbd.disk.can_serve() || node.driver.failed || !node.driver.trusted {
            return;
        }
        if surprised {
            ledger.tally.surprised += 1;
        } else {
            self.violate(SOURCE, format!("{} becomes the target", NAMES[n]));
        }
    }

    /// Whether both copies are good, say so, and the group runs.
    pub(super) fn is_healed(&self) -> bool {
        let well = |n: usize| {
            let driver = &self.nodes[n].driver;
            self.device(n).is_some_and(|device| device.in_sync())
                && driver.trusted
                && driver.verified
                && !(driver.failed || driver.granted || driver.dropped)
        };
        let served = self.owner.is_some_and(|n| self.nodes[n].user.serves());
        served && well(0) && well(1) && self.session.is_some() && self.record.good == Good::Both
    }

    pub(super) fn check_end(&mut self, healed: bool) {
        let mut data = [0, 1].map(|n| self.nodes[n].volume.data.clone());
        for write in self.nodes.iter().filter_map(|node| node.user.in_flight()) {
            data.iter_mut().for_each(|data| data.add(write));
        }
        if !healed {
            let (record, a, b) = (self.record, self.device(0), self.device(1));
            self.violate(HEALS, format!("it stays at {record:?}, {a:?}, {b:?}"));
        } else if let Some(write) = data[0].first_difference(&data[1]) {
            self.violate(EQUAL, format!("the copies differ in write {write}"));
        }
    }
}
