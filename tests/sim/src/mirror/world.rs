//! The state of a run and its queue of events. Nodes are 0 and 1 here, `a` and `b` in the story; times are
//! milliseconds. What an event does is in the other files.

use std::collections::BTreeMap;

use wolfpack_admin::mirror::{Good, MirrorRecord};
use wolfpack_mirror::keeper::{Freeing, Step};
use wolfpack_types::{NodeId, Rules};

use super::checks::Ledger;
use super::drbd::Drbd;
use super::driver::Driver;
use super::faults::{Fault, Params};
use super::owner::User;
use super::volume::{Volume, Writes};
use crate::draw::Dice;
use crate::story::Story;

pub(super) const NAMES: [char; 2] = ['a', 'b'];

pub(super) fn id(n: usize) -> NodeId {
    NodeId::new([1, 2][n]).expect("1 and 2 are numbers of nodes")
}

/// What happens on one machine. It waits while the machine is paused, and is gone after a power cut.
#[derive(Clone, Copy, Debug)]
pub(super) enum Local {
    /// A part of the driver's loop, in this instance of the keeper.
    Driver(u64, Turn),
    /// The kernel notices that this connection is lost.
    Notice(u64),
    /// The peer's state arrives over this connection.
    Hear(u64),
    Diskless,
    /// The helper that was started in this epoch looks for the grant.
    HelperLooks(u64),
    HelperAnswers(u64),
    Write,
    Arrives {
        session: u64,
        write: usize,
    },
    Confirmed {
        session: u64,
        write: usize,
        stored: bool,
    },
    /// The primary's flush arrives over this connection.
    Barrier(u64),
    /// Monitor and guard look at the resource.
    Watch,
    OpenGate(u64),
    Free(Freeing),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Turn {
    Read,
    Look(MirrorRecord),
    Act(Step),
    /// [`Step::Up`] has succeeded.
    Attached,
    Recorded(MirrorRecord),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    On {
        n: usize,
        boot: u64,
        what: Local,
    },
    /// The kernels try to connect.
    Meet,
    /// The resynchronisation of this connection begins to overwrite its target.
    Overwrite(u64),
    Synced(u64),
    /// The comparison on this connection has read all blocks.
    Compared(u64),
    /// The connection ends if a machine is still paused.
    Timeout(u64),
    /// A record reaches the database. `waits`: the instance of the keeper that still waits for the answer.
    Request {
        n: usize,
        standing: MirrorRecord,
        waits: Option<u64>,
    },
    Place,
    /// A fault, and the next such event.
    Chaos,
    /// A fault in the middle of something.
    Strike,
    End(Fault, usize),
}

#[derive(Debug)]
pub(super) struct Node {
    pub on: bool,
    pub boot: u64,
    pub paused_until: u64,
    /// It does not reach the database.
    pub isolated: bool,
    /// Far away while it is a member.
    pub lease_until: u64,
    /// The record as its own database has it.
    pub view: MirrorRecord,
    pub volume: Volume,
    pub drbd: Drbd,
    pub driver: Driver,
    pub user: User,
}

#[derive(Debug)]
pub(super) struct World {
    pub now: u64,
    queue: BTreeMap<(u64, u64), Event>,
    numbers: u64,
    events: u64,
    pub dice: Dice,
    pub params: Params,
    pub rules: Rules,
    pub story: Story,
    pub nodes: [Node; 2],
    /// The connection that works. Each kernel may still believe in an older one.
    pub session: Option<u64>,
    /// The source of its resynchronisation.
    pub source: Option<usize>,
    /// The connection on which a comparison has begun, and has not come to its end.
    pub compared: Option<u64>,
    /// What comparisons have put into the bitmaps.
    pub differing: Writes,
    pub line_cut: bool,
    pub record: MirrorRecord,
    /// An earlier one.
    pub backup: MirrorRecord,
    pub owner: Option<usize>,
    /// Faults have ended.
    pub calm: bool,
    pub ledger: Ledger,
}

impl World {
    pub(super) fn new(seed: u64, rules: &Rules, story: bool) -> Self {
        let mut dice = Dice::new(seed, 0);
        let params = Params::draw(seed, &mut dice);
        let record = MirrorRecord::new(1, Good::New, 0);
        let node = |n| {
            let mut volume = Volume::new();
            if !params.zeroes {
                volume.data.add(n);
            }
            Node {
                on: false,
                boot: 0,
                paused_until: 0,
                isolated: false,
                lease_until: 0,
                view: record,
                volume,
                drbd: Drbd::NONE,
                driver: Driver::new(n, rules),
                user: User::default(),
            }
        };
        Self {
            now: 0,
            queue: BTreeMap::new(),
            numbers: 1,
            events: 0,
            dice,
            nodes: [node(0), node(1)],
            params,
            rules: rules.clone(),
            story: Story::new(story),
            session: None,
            source: None,
            compared: None,
            differing: Writes::default(),
            line_cut: false,
            record,
            backup: record,
            owner: None,
            calm: false,
            ledger: Ledger::default(),
        }
    }

    /// A number that nothing else has: of a generation, a connection, an instance or a request.
    pub(super) const fn fresh(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    pub(super) fn say(&mut self, text: impl FnOnce() -> String) {
        self.story.say(self.now * 1_000_000, text);
    }

    pub(super) fn after(&mut self, wait: u64, event: Event) {
        self.events += 1;
        self.queue.insert((self.now + wait, self.events), event);
    }

    pub(super) fn on(&mut self, n: usize, wait: u64, what: Local) {
        self.after(wait, Event::On { n, boot: self.nodes[n].boot, what });
    }

    /// How long a program or a message takes: mostly little, now and then very long.
    pub(super) fn delay(&mut self) -> u64 {
        let slow = !self.calm && self.dice.permille(self.params.slow);
        self.dice.range(0, if slow { self.params.slow_ms } else { self.params.usual_ms })
    }

    pub(super) fn soon(&mut self, n: usize, what: Local) {
        let wait = self.delay();
        self.on(n, wait, what);
    }

    pub(super) const fn awake(&self, n: usize) -> bool {
        self.nodes[n].on && self.nodes[n].paused_until <= self.now
    }

    pub(super) const fn member(&self, n: usize) -> bool {
        self.awake(n) && !self.nodes[n].isolated
    }

    /// Plays until then, or until an invariant is broken.
    pub(super) fn run_until(&mut self, end: u64) {
        while self.ledger.violation.is_none()
            && let Some(next) = self.queue.first_entry().filter(|next| next.key().0 <= end)
        {
            let ((at, number), event) = next.remove_entry();
            self.now = at;
            self.story.mix(at ^ (number << 32));
            self.happen(event);
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::On { n, boot, .. } if boot != self.nodes[n].boot || !self.nodes[n].on => {}
            Event::On { n, .. } if !self.awake(n) => {
                // In any order: the guard need not be the first to run.
                let wait = self.nodes[n].paused_until - self.now + self.dice.range(0, 50);
                self.after(wait, event);
            }
            Event::On { n, what, .. } => self.happen_on(n, what),
            Event::Overwrite(_) | Event::Synced(_) | Event::Compared(_)
                if !(self.awake(0) && self.awake(1)) =>
            {
                self.after(500, event);
            }
            Event::Overwrite(session) => self.overwrite(session),
            Event::Synced(session) => self.synced(session),
            Event::Compared(session) => self.has_compared(session),
            Event::Timeout(session) => {
                if self.session == Some(session) && !(self.awake(0) && self.awake(1)) {
                    self.break_connection();
                }
            }
            Event::Meet => {
                self.meet();
                let wait = self.dice.range(10, self.params.connect_ms);
                self.after(wait, event);
            }
            Event::Request { n, standing, waits } => self.request_arrives(n, standing, waits),
            Event::Place => {
                self.place();
                let wait = self.dice.range(10, 600);
                self.after(wait, event);
            }
            Event::Chaos | Event::Strike if self.calm => {}
            Event::Chaos => {
                self.strike();
                let wait = self.dice.range(0, self.params.fault_ms);
                self.after(wait, event);
            }
            Event::Strike => self.strike(),
            Event::End(fault, n) => self.end(fault, n),
        }
    }

    fn happen_on(&mut self, n: usize, what: Local) {
        match what {
            Local::Driver(instance, turn) if instance == self.nodes[n].driver.instance => {
                self.drive(n, turn)
            }
            Local::Driver(..) => {}
            Local::Notice(session) => self.notice(n, session),
            Local::Hear(session) => self.hear(n, session),
            Local::Diskless => self.detached(n),
            Local::HelperLooks(epoch) => self.helper_looks(n, epoch),
            Local::HelperAnswers(epoch) => self.helper_answers(n, epoch),
            Local::Write => self.write(n),
            Local::Arrives { session, write } => self.write_arrives(n, session, write),
            Local::Confirmed { session, write, stored } => {
                self.write_confirmed(n, session, write, stored);
            }
            Local::Barrier(session) => self.barrier(n, session),
            Local::Watch => self.watch(n),
            Local::OpenGate(request) => self.open_gate(n, request),
            Local::Free(act) => self.free(n, act),
        }
    }
}
