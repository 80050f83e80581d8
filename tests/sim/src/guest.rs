//! Virtual machines (P15): the real rules of the hand-over against models of libvirt, of the programs that
//! drive it, and of the core, of which only P7 and V4 are left. A fault can come between any two steps.

mod images;

use std::collections::VecDeque;

use wolfpack_admin::guest::{Record, Stage};
use wolfpack_guests::handover::{self, Ending, Step};
use wolfpack_types::{Rule, Rules};

use crate::draw::Dice;
use crate::invariants::Violation;

const NODES: usize = 3;
const FITS: &str = "P10.39 a guest runs only on its owner, and with memory that fits its disk";
const LIVE: &str = "P10.40 without faults a guest moves without a boot";

#[derive(Clone, Copy)]
struct Qemu {
    /// The last write that its memory knows. None: it is not whole.
    memory: Option<u64>,
    runs: bool,
    is_enlisted: bool,
}

#[derive(Clone, Copy)]
enum Phase {
    Prepare,
    Copy,
    Confirm,
    End { has_succeeded: bool },
}

#[derive(Default)]
struct Node {
    qemu: Option<Qemu>,
    receipt: Option<u64>,
    /// Each of these has the node's lock.
    start: Option<(Record, VecDeque<Step>)>,
    send: Option<(Record, usize, Phase)>,
    /// What a new `wolfpack-guests` has read before it took the lock.
    found: Option<Record>,
}

#[derive(Default)]
struct World {
    nodes: [Node; NODES],
    record: Record,
    /// Compare-and-swaps that are on their way.
    late: Vec<(Record, Record)>,
    owner: usize,
    is_online: bool,
    moving: Option<usize>,
    disk: u64,
    saved: Option<u64>,
    boots: u32,
    moves: u32,
}

/// Runs a seed: faults, the time to heal, and moves without faults.
///
/// # Errors
/// An invariant is broken.
pub fn run(seed: u64, rules: &Rules) -> Result<(), Violation> {
    let (mut world, dice) = (World::default(), &mut Dice::new(seed, 0));
    images::run(rules, &mut Dice::new(seed, 1))?;
    (0..3000).try_for_each(|_| world.step(rules, dice, true))?;
    (0..1000).try_for_each(|_| world.step(rules, dice, false))?;
    (world.boots, world.moves) = (0, 0);
    (0..2000).try_for_each(|_| world.step(rules, dice, false))?;
    let what = format!("{} boots in {} moves", world.boots, world.moves);
    if world.boots == 0 && world.moves > 0 {
        Ok(())
    } else {
        Err(Violation { invariant: LIVE, what })
    }
}

impl World {
    fn step(&mut self, rules: &Rules, dice: &mut Dice, is_faulty: bool) -> Result<(), Violation> {
        let n = dice.index(NODES);
        match dice.index(5) {
            _ if is_faulty && dice.permille(25) => self.fault(n, dice),
            0 => self.decide(rules, n),
            1 if is_faulty && dice.permille(30) => self.fail_start(rules),
            1 => self.start(rules, dice),
            2 | 3 => self.migrate(rules, n, dice),
            _ => {
                if let Some((former, new)) = self.late.pop()
                    && former == self.record
                {
                    self.record = new;
                }
            }
        }
        for (n, node) in self.nodes.iter_mut().enumerate() {
            let Some(qemu) = node.qemu.as_mut().filter(|qemu| qemu.runs) else { continue };
            if n != self.owner || qemu.memory != Some(self.disk) {
                return Err(Violation { invariant: FITS, what: format!("not on node {n}") });
            }
            self.disk += 1;
            qemu.memory = Some(self.disk);
        }
        Ok(())
    }

    /// The guard kills what its ledger has.
    fn give_to(&mut self, owner: usize) {
        let former = &mut self.nodes[self.owner];
        former.qemu.take_if(|qemu| qemu.is_enlisted);
        (former.start, self.owner, self.is_online, self.moving) = (None, owner, false, None);
    }

    fn fault(&mut self, n: usize, dice: &mut Dice) {
        let node = &mut self.nodes[n];
        match dice.index(5) {
            0 => {
                *node = Node::default();
                if n == self.owner {
                    self.give_to(dice.index(NODES));
                }
            }
            1 => node.qemu = None,
            2 => node.send.iter_mut().for_each(|send| send.2 = Phase::End { has_succeeded: false }),
            3 => node.send = None,
            _ => self.give_to(n),
        }
    }

    /// The core and an administrator.
    fn decide(&mut self, rules: &Rules, n: usize) {
        let owner = &self.nodes[self.owner];
        match self.moving {
            _ if !self.is_online => {}
            Some(to) if self.record.stage.lets_go() || !rules.holds(Rule::GuestWaits) => {
                self.moves += 1;
                self.give_to(to);
            }
            _ if owner.qemu.is_none() && owner.send.is_none() && self.late.is_empty() => {
                self.give_to(self.owner)
            }
            None if n != self.owner => self.moving = Some(n),
            _ => {}
        }
    }

    /// The next step of a start fails.
    fn fail_start(&mut self, rules: &Rules) {
        let Some((read, steps)) = self.nodes[self.owner].start.take() else { return };
        if steps.front().is_some_and(|&step| handover::may_return(rules, &read, step)) {
            self.late.push((self.record.clone(), Record { stage: Stage::Saved, ..self.record }));
        }
        self.give_to((self.owner + 1) % NODES);
    }

    fn start(&mut self, rules: &Rules, dice: &mut Dice) {
        let node = &mut self.nodes[self.owner];
        if self.is_online || node.send.is_some() {
            return;
        }
        let receipt = node.receipt.filter(|_| node.qemu.is_some());
        let Some((read, steps)) = &mut node.start else {
            node.start =
                Some((self.record.clone(), handover::start(rules, &self.record, receipt).into()));
            return;
        };
        let paused = |memory| Some(Qemu { memory, runs: false, is_enlisted: false });
        match (steps.pop_front(), &mut node.qemu) {
            (Some(Step::Claim), _) if *read == self.record => {
                self.record = Record { number: dice.number(), stage: Stage::Runs }
            }
            (Some(Step::Discard), _) => {
                (node.qemu, node.receipt) = (None, Some(self.record.number))
            }
            (Some(Step::Connect), _) => {}
            (Some(Step::Create), _) => {
                (node.qemu, self.boots) = (paused(Some(self.disk)), self.boots + 1)
            }
            (Some(Step::Restore), _) if self.saved.is_some() => node.qemu = paused(self.saved),
            (Some(Step::Enlist), Some(qemu)) => {
                (qemu.is_enlisted, node.receipt, self.saved) = (true, None, None)
            }
            (Some(Step::Resume), Some(qemu)) => {
                (qemu.runs, self.is_online, node.start) = (true, true, None)
            }
            _ => self.give_to(self.owner),
        }
    }

    /// What `wolfpack-guests` does while it sends nothing.
    fn look(&mut self, n: usize, dice: &mut Dice) {
        let node = &mut self.nodes[n];
        if let Some(found) = node.found.take_if(|_| dice.permille(100)) {
            node.send = Some((found, n, Phase::End { has_succeeded: false }));
        }
        match (&self.record.stage, self.moving) {
            _ if node.found.is_some() || node.send.is_some() => {}
            _ if node.receipt.is_some_and(|r| !handover::is_expected(&self.record, r))
                && dice.permille(100) =>
            {
                (node.qemu, node.receipt) = (None, None);
            }
            _ if n != self.owner || !self.is_online || !self.late.is_empty() => {}
            (Stage::Sends { .. }, _) => node.found = Some(self.record.clone()),
            (Stage::Runs | Stage::Stays { .. }, Some(to)) => {
                self.record = Record {
                    number: dice.number(),
                    stage: Stage::Sends { to: to.to_string(), certificate: String::new() },
                };
                node.send = Some((self.record.clone(), to, Phase::Prepare));
            }
            _ => {}
        }
    }

    fn migrate(&mut self, rules: &Rules, n: usize, dice: &mut Dice) {
        if self.nodes[n].start.is_some() {
            return;
        }
        let Some((record, to, phase)) = self.nodes[n].send.take() else {
            return self.look(n, dice);
        };
        let (saves, source, target) =
            (record.number.is_multiple_of(4), self.nodes[n].qemu, &mut self.nodes[to]);
        let is_open = saves || target.receipt == Some(record.number) && target.qemu.is_some();
        let next = match (phase, source) {
            (Phase::End { has_succeeded }, _) => {
                let (node, to) = (&mut self.nodes[n], to.to_string());
                let ending = handover::end(rules, has_succeeded, source.is_some(), node.receipt);
                node.qemu.iter_mut().for_each(|qemu| qemu.runs |= ending == Ending::Resume);
                let stage = match ending {
                    Ending::Left if saves => Stage::Saved,
                    Ending::Left => Stage::Sent { to },
                    Ending::Resume | Ending::Lost => Stage::Stays { to, why: String::new() },
                };
                return self.late.push((record.clone(), Record { stage, ..record }));
            }
            (Phase::Prepare, _) if saves => Phase::Copy,
            (Phase::Prepare, _)
                if record == self.record && target.start.is_none() && target.send.is_none() =>
            {
                (target.qemu, target.receipt) = (
                    Some(Qemu { memory: None, runs: false, is_enlisted: false }),
                    Some(record.number),
                );
                Phase::Copy
            }
            (Phase::Copy, Some(qemu)) if is_open => {
                if saves {
                    self.saved = qemu.memory;
                } else {
                    target.qemu = Some(Qemu { runs: false, is_enlisted: false, ..qemu });
                }
                self.nodes[n].qemu = Some(Qemu { runs: false, ..qemu });
                Phase::Confirm
            }
            (Phase::Confirm, Some(_)) => {
                self.nodes[n].qemu = None;
                Phase::End { has_succeeded: true }
            }
            _ => Phase::End { has_succeeded: false },
        };
        self.nodes[n].send = Some((record, to, next));
    }
}
