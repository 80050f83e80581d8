//! The invariants of mirrored disks (P10.23 to P10.28), and what is excused. The ledger knows what no node knows;
//! nothing but the person and the end of a run acts on it.

use wolfpack_mirror::device::Disk;
use wolfpack_types::mirror::{Choice, Good, MirrorRecord};

use super::Tally;
use super::volume::Writes;
use super::world::{NAMES, World, id};
use crate::invariants::Violation;

const COMPLETE: &str = "P10.23 the owner's copy has every acknowledged write";
const ONE_WRITER: &str = "P10.24 one node's writes are acknowledged";
const NO_SPLIT: &str = "P10.25 no split brain without a choice";
const KEPT: &str = "P10.26 no copy gives up acknowledged writes without a choice";
const SOURCE: &str = "P10.27 the only good copy is not overwritten";
const HEALS: &str = "P10.28 a mirror heals by itself";

/// How far a keeper is with something that has happened to its device.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum News {
    /// It has had one step since it saw it.
    #[default]
    Old,
    Unseen,
    Seen,
}

#[derive(Debug, Default)]
struct Account {
    error: News,
    freeze: News,
    /// A freeze for want of any volume that is up to date.
    starving: News,
    /// The copy may be behind, and a window has kept that from being noted.
    unnoted: bool,
    /// What was acknowledged in that window.
    in_window: Writes,
    /// The version of the record on which its keeper last decided to connect.
    connected_on: u64,
    /// The request for the mirror that a person's choice of the other copy has overtaken.
    overtaken: u64,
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
    /// Acknowledged in a window, and missing on a copy that has served since.
    missed: Writes,
    /// The write that was in flight when a frozen primary met its peer in the second window, both without volumes.
    stranded: Option<usize>,
    /// The node that has last opened a gate.
    holder: Option<usize>,
    /// The last write of each node, if it was begun while the other was that.
    usurped: [Option<usize>; 2],
    /// A person has chosen since both copies were last good.
    chosen: bool,
    /// The version of the record that first said what the present one says.
    good_since: u64,
}

impl Ledger {
    /// The number of a new write. The first two stand for what the volumes had before.
    pub(super) fn issue(&mut self, n: usize) -> usize {
        self.writes += 1;
        self.usurped[n] = (self.holder != Some(n)).then_some(self.writes + 1);
        self.writes + 1
    }

    pub(super) const fn disk_fails(&mut self, n: usize) {
        self.accounts[n].error = News::Unseen;
    }

    pub(super) const fn freezes(&mut self, n: usize) {
        self.accounts[n].freeze = News::Unseen;
        self.tally.freezes += 1;
    }

    pub(super) const fn starves(&mut self, n: usize) {
        self.accounts[n].starving = News::Unseen;
    }

    pub(super) fn looks(&mut self, n: usize, diskless: bool, frozen: bool) {
        let Account { error, freeze, starving, .. } = &mut self.accounts[n];
        for (news, visible) in [(error, diskless), (freeze, frozen), (starving, frozen)] {
            if visible && *news == News::Unseen {
                *news = News::Seen;
            }
        }
    }

    pub(super) fn has_acted(&mut self, n: usize) {
        let account = &mut self.accounts[n];
        for news in [&mut account.error, &mut account.freeze, &mut account.starving] {
            if *news == News::Seen {
                *news = News::Old;
            }
        }
    }

    /// The first window: after an error of its disk a node dies, or makes a promotion that was decided earlier, before
    /// its keeper has had one step.
    pub(super) fn outruns_mark(&mut self, n: usize, marked: bool) {
        let account = &mut self.accounts[n];
        if std::mem::take(&mut account.error) != News::Old && !marked {
            account.unnoted = true;
            self.tally.disk_windows += 1;
        }
    }

    /// The second window: a frozen primary meets a peer that was attached anew or has no volume, before its keeper has had one step.
    pub(super) fn meets_frozen(&mut self, n: usize) {
        if self.accounts[n].freeze != News::Old {
            self.accounts[1 - n].unnoted = true;
            self.tally.freeze_windows += 1;
        }
    }

    /// The second window, if the primary's volume has failed too. DRBD acknowledges the write in flight if that volume
    /// took it, and can begin no generation there: no split brain keeps this one write.
    pub(super) fn meets_starved(&mut self, n: usize, in_flight: Option<usize>) {
        if self.accounts[n].starving != News::Old {
            self.stranded = in_flight;
            self.tally.freeze_windows += 1;
        }
    }

    pub(super) const fn connects(&mut self, n: usize, version: u64) {
        self.accounts[n].connected_on = version;
    }

    pub(super) fn copies_agree(&mut self) {
        self.diverged = false;
        for account in &mut self.accounts {
            (account.unnoted, account.in_window) = (false, Writes::default());
        }
    }

    pub(super) fn recorded(&mut self, old: &MirrorRecord, new: &MirrorRecord) {
        let made = |standing: &MirrorRecord| standing.choice == Some(Choice::Made);
        if old.good != new.good || (made(new) && !made(old)) {
            self.good_since = new.version;
        }
        self.chosen &= new.good != Good::Both;
    }

    /// Whether a window has left a split brain, which only a person can end.
    pub(super) fn needs_person(&self) -> bool {
        self.diverged && self.accounts.iter().any(|account| account.unnoted)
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
        ledger.missed = Writes::default();
        ledger.accounts[1 - n].overtaken = self.nodes[1 - n].user.request;
        (ledger.chosen, ledger.diverged) = (true, false);
        ledger.tally.choices += 1;
    }

    pub(super) fn ledger_split(&mut self) {
        let ledger = &mut self.ledger;
        ledger.diverged = true;
        if !ledger.chosen && !ledger.needs_person() {
            let [a, b] = [0, 1].map(|n| self.nodes[n].volume.generations);
            self.violate(NO_SPLIT, format!("the generations are {a} and {b}"));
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
        let ledger = &mut self.ledger;
        let mut missing = ledger.acknowledged.without(&self.nodes[copy].volume.data);
        let account = &ledger.accounts[copy];
        let excused = missing.and(&account.in_window);
        if account.unnoted && excused.first().is_some() {
            ledger.tally.window_losses += 1;
            ledger.acknowledged = ledger.acknowledged.without(&excused);
            ledger.missed = ledger.missed.or(&excused);
            missing = missing.without(&excused);
        }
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
        if ledger.stranded == Some(write) {
            ledger.tally.window_losses += 1;
        } else {
            ledger.acknowledged.add(write);
        }
        for account in &mut ledger.accounts {
            if account.unnoted || account.error != News::Old {
                account.in_window.add(write);
            }
        }
        if ledger.usurped[n] == Some(write) && !ledger.accounts[1 - n].unnoted {
            let what =
                format!("{} began write {write} after the other had opened a gate", NAMES[n]);
            self.violate(ONE_WRITER, what);
        }
        if let Some(holder) = self.ledger.holder.filter(|&k| self.nodes[k].user.serves()) {
            self.check_complete(holder);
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
        let alone = ledger.acknowledged.or(&ledger.missed).and(&node.volume.data).without(source);
        if let Some(write) = alone.first() {
            return self.violate(KEPT, format!("{} gives up write {write}", NAMES[n]));
        }
        // A copy that has lost its disk for a while may really be the older one.
        if !sole || !node.drbd.disk.can_serve() || node.driver.failed || account.unnoted {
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
            self.violate(HEALS, format!("the copies differ in write {write}"));
        }
    }
}
