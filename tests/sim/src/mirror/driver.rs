//! The driver's loop around the real [`Keeper`], with a delay between any two of its parts, and the database: one
//! record with compare-and-swap. How the database is replicated is the business of the large simulator.

use wolfpack_admin::mirror::MirrorRecord;
use wolfpack_mirror::keeper::{Facts, Freeing, Keeper, Step, Want};
use wolfpack_types::{Instant, Rule, Rules};

use super::drbd::Conn;
use super::world::{Event, Local, NAMES, Turn, World, id};

/// How long a driver waits for the database.
const ANSWER_MS: u64 = 1500;
/// Until a keeper knows that its volume hangs. Its peer reads the report after twice that.
const HANGS_MS: u64 = 1000;

#[derive(Debug)]
pub(super) struct Driver {
    keeper: Keeper,
    pub instance: u64,
    pub granted: bool,
    pub failed: bool,
    /// The durable note of a failed flush.
    pub unflushed: bool,
    pub dropped: bool,
    /// Gone after a reboot.
    pub trusted: bool,
    /// The durable note of an orderly end.
    closed: bool,
    /// Gone after a reboot too, unless the same note of an orderly end says so.
    pub verified: bool,
    closed_verified: bool,
    /// It stops, and is then away for so long.
    pub stopping: Option<u64>,
    /// This round has seen that.
    pub saw_stop: bool,
    /// The version of the record that this round has read.
    read: u64,
    /// The request for the mirror that this round has seen.
    request: u64,
}

impl Driver {
    pub(super) fn new(n: usize, rules: &Rules) -> Self {
        let keeper = Keeper::new(id(n), id(1 - n), n == 0, rules.clone());
        Self {
            keeper,
            instance: 0,
            granted: false,
            failed: false,
            unflushed: false,
            dropped: false,
            trusted: false,
            closed: false,
            verified: true,
            closed_verified: false,
            stopping: None,
            saw_stop: false,
            read: 0,
            request: 0,
        }
    }
}

impl World {
    /// A new process, which finds the files of the former one.
    pub(super) fn start_keeper(&mut self, n: usize, wait: u64) {
        let instance = self.fresh();
        let driver = &mut self.nodes[n].driver;
        (driver.keeper, driver.instance) = (Driver::new(n, &self.rules).keeper, instance);
        driver.stopping = None;
        self.turn(n, wait, Turn::Read);
    }

    fn turn(&mut self, n: usize, wait: u64, turn: Turn) {
        self.on(n, wait, Local::Driver(self.nodes[n].driver.instance, turn));
    }

    pub(super) fn drive(&mut self, n: usize, turn: Turn) {
        let wait = self.delay();
        match turn {
            Turn::Read => {
                // A member too applies a record a little after it was made.
                if self.member(n) && self.dice.permille(800) {
                    self.nodes[n].view = self.record;
                }
                self.turn(n, wait, Turn::Look(self.nodes[n].view));
            }
            Turn::Look(standing) => match self.look(n, standing) {
                Step::Rest if let Some(away) = self.has_stopped(n) => self.end_stop(n, away),
                Step::Rest => {
                    let rest = self.dice.range(10, self.params.rest_ms);
                    self.turn(n, rest, Turn::Read);
                }
                step => self.turn(n, wait, Turn::Act(step)),
            },
            Turn::Act(step) => {
                self.say(|| format!("{}: {step:?}", NAMES[n]));
                self.tempt();
                if let Some(next) = self.act(n, step) {
                    self.turn(n, wait, next);
                }
            }
            Turn::Attached => {
                self.nodes[n].driver.dropped = false;
                self.turn(n, wait, Turn::Read);
            }
            Turn::Recorded(standing) => {
                self.nodes[n].driver.keeper.recorded(&standing);
                self.turn(n, wait, Turn::Read);
            }
        }
    }

    fn has_stopped(&self, n: usize) -> Option<u64> {
        self.nodes[n].driver.stopping.filter(|_| self.device(n).is_none_or(|device| device.in_use))
    }

    fn look(&mut self, n: usize, standing: MirrorRecord) -> Step {
        let device = self.device(n);
        let hangs = |k: usize, for_ms: u64| {
            self.nodes[k].volume.hangs_since.is_some_and(|since| self.now >= since + for_ms)
        };
        let reported = self.member(0) && self.member(1);
        let (hangs, peer_hangs) = (hangs(n, HANGS_MS), reported && hangs(1 - n, 2 * HANGS_MS));
        let node = &mut self.nodes[n];
        node.driver.unflushed |= node.drbd.flush_failed;
        let facts = Facts {
            standing,
            device,
            want: node.user.want(),
            granted: node.driver.granted,
            failed: node.driver.failed,
            dropped: node.driver.dropped,
            in_doubt: !node.driver.trusted,
            wait: None,
            hangs,
            peer_hangs,
            flush_failed: node.driver.unflushed,
            unverified: !node.driver.verified && (self.calm || self.params.compares_early),
            comparing: self.compared.is_some_and(|session| node.drbd.conn == Conn::Up(session)),
            differs: self.differing.first().is_some(),
            other_line: false,
            stopping: node.driver.stopping.is_some(),
            zeroes: self.params.zeroes,
            wall_s: self.now / 1000,
        };
        (node.driver.read, node.driver.request) = (standing.version, node.user.request);
        node.driver.saw_stop = facts.stopping;
        node.driver.keeper.next(Instant(self.now * 1_000_000), &facts)
    }

    /// What follows, unless the database says so.
    fn act(&mut self, n: usize, step: Step) -> Option<Turn> {
        let node = &mut self.nodes[n];
        let asked = node.user.want() == Want::Waiting && node.user.request == node.driver.request;
        match step {
            Step::Up => {
                node.driver.dropped = true;
                node.driver.trusted |= std::mem::take(&mut node.driver.closed);
                node.driver.verified |= std::mem::take(&mut node.driver.closed_verified);
                if self.up(n) {
                    return Some(Turn::Attached);
                }
            }
            Step::Down => {
                node.driver.dropped = true;
                self.down(n);
            }
            Step::Close => {
                node.driver.dropped = true;
                node.volume.flush();
                node.driver.closed = node.driver.trusted && !node.volume.broken;
                node.driver.closed_verified = node.driver.verified && !node.volume.broken;
                self.down(n);
            }
            Step::Forget => {
                node.driver.dropped = true;
                self.forget(n);
            }
            Step::Connect { discard } => {
                self.ledger.connects(n, node.driver.read);
                self.connect(n, discard);
            }
            Step::Disconnect => {
                self.check_disconnect(n);
                self.disconnect(n);
            }
            Step::Withdraw => self.withdraw(n),
            Step::Part => self.part(n),
            Step::Seal => node.drbd.sealed = node.drbd.conn != Conn::Off,
            Step::Abandon => self.free(n, Freeing::Detach),
            Step::Doubt | Step::Trust => node.driver.trusted = step == Step::Trust,
            Step::Compare => {
                if self.compare(n) {
                    self.nodes[n].driver.keeper.compares();
                }
            }
            Step::Verified => node.driver.verified = true,
            Step::Promote { force } => self.promote(n, force),
            Step::Demote => self.demote(n),
            Step::NewGeneration => self.new_generation(n),
            Step::SkipSync => self.skip_sync(n),
            Step::Grant | Step::Revoke => node.driver.granted = step == Step::Grant,
            Step::Resume => self.resume(n),
            Step::MarkFailed | Step::ClearFailed => node.driver.failed = step == Step::MarkFailed,
            Step::Record(standing) => {
                self.send(n, standing);
                return None;
            }
            Step::Ready if asked => self.ready(n),
            Step::Refuse(_) if asked => self.release(n),
            Step::Ready | Step::Refuse(_) | Step::Rest => {}
        }
        Some(Turn::Read)
    }

    fn send(&mut self, n: usize, standing: MirrorRecord) {
        let troubled = !self.calm && self.dice.permille(self.params.database_trouble);
        if self.member(n) && !troubled {
            let (wait, waits) = (self.delay(), Some(self.nodes[n].driver.instance));
            return self.after(wait, Event::Request { n, standing, waits });
        }
        if self.member(n) && self.dice.permille(750) {
            let most = self.dice.pick(&[100, 3000, 12_000]);
            let wait = self.dice.range(0, most);
            self.after(wait, Event::Request { n, standing, waits: None });
        }
        let wait = self.dice.range(10, ANSWER_MS);
        self.turn(n, wait, Turn::Read);
    }

    pub(super) fn request_arrives(&mut self, n: usize, standing: MirrorRecord, waits: Option<u64>) {
        let unchanged = standing.version == self.record.version + 1;
        let taken = unchanged || !self.rules.holds(Rule::MirrorVersion);
        if taken {
            self.set_record(MirrorRecord { version: self.record.version + 1, ..standing });
        }
        if waits != Some(self.nodes[n].driver.instance) || !self.nodes[n].on {
            return;
        }
        let wait = self.delay();
        if taken && self.member(n) {
            self.nodes[n].view = self.record;
            self.turn(n, wait, Turn::Recorded(self.record));
        } else {
            self.turn(n, wait, Turn::Read);
        }
    }

    pub(super) fn set_record(&mut self, standing: MirrorRecord) {
        let MirrorRecord { version, good, choice, .. } = standing;
        self.say(|| format!("the database has record {version}: {good:?}, choice {choice:?}"));
        self.ledger.recorded(&self.record, &standing);
        self.record = standing;
        if self.dice.permille(100) {
            self.backup = standing;
        }
    }
}
