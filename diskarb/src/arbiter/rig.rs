//! Test rig: a simulated logical unit with persistent reservations, RESERVE(6) and unit attentions,
//! and arbiters that use it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use wolfpack_types::disk::{DiskOp, DiskOutcome, PrIn, PrOut, WE_RO};
use wolfpack_types::disks::PrKey;
use wolfpack_types::register::Exclusion;
use wolfpack_types::{ClusterId, Guid, Incarnation, Instant, NodeId, NodeInc, Times};

use super::{Arbiter, Claim, Event, Flow, Holder, Input, Output};

pub(super) const CLUSTER: ClusterId = ClusterId(Guid(0xfeed));

pub(super) fn instance(n: u8, inc: u64) -> NodeInc {
    NodeInc::new(NodeId::new(n).unwrap(), Incarnation(inc))
}

pub(super) fn key(who: NodeInc) -> PrKey {
    PrKey::new(CLUSTER, who)
}

const CHECK: DiskOutcome = DiskOutcome::Sense { key: 5, asc: 0x24, ascq: 0 };

/// The unit; a nexus is a number.
#[derive(Clone, Debug, Default)]
pub(super) struct Unit {
    pub generation: u32,
    pub registered: BTreeMap<u64, PrKey>,
    pub reservation: Option<(u64, u8)>,
    pub reserved: Option<u64>,
    pub attention: BTreeMap<u64, u8>,
    pub nexuses: BTreeSet<u64>,
    /// It knows neither APTPL nor PREEMPT AND ABORT, as tgt.
    pub simple: bool,
    /// It knows no persistent reservations.
    pub scsi2: bool,
    pub faults: VecDeque<DiskOutcome>,
}

impl Unit {
    pub(super) fn keys(&self) -> BTreeSet<PrKey> {
        self.registered.values().copied().collect()
    }

    pub(super) fn forget_everything(&mut self) {
        (self.generation, self.reservation) = (0, None);
        self.registered.clear();
    }

    fn tell_others(&mut self, but: u64) {
        for &nexus in self.nexuses.iter().filter(|&&n| n != but) {
            *self.attention.entry(nexus).or_default() += 1;
        }
    }

    /// Whether a write of this nexus is carried out.
    pub(super) fn writes(&self, nexus: u64) -> bool {
        let pr = self.reservation.is_none() || self.registered.contains_key(&nexus);
        pr && self.reserved.is_none_or(|holder| holder == nexus)
    }

    pub(super) fn execute(&mut self, nexus: u64, op: &DiskOp) -> DiskOutcome {
        self.nexuses.insert(nexus);
        if let Some(fault) = self.faults.pop_front() {
            return fault;
        }
        if *op == DiskOp::LunReset {
            self.reserved = None;
            self.tell_others(u64::MAX);
            return DiskOutcome::Good(vec![]);
        }
        if let Some(n) = self.attention.get_mut(&nexus).filter(|n| **n > 0) {
            *n -= 1;
            return DiskOutcome::UnitAttention { asc: 0x2a, ascq: 3 };
        }
        match op {
            DiskOp::Reserve if self.reserved.is_some_and(|h| h != nexus) => DiskOutcome::Conflict,
            DiskOp::Reserve => {
                self.reserved = Some(nexus);
                DiskOutcome::Good(vec![])
            }
            DiskOp::Release => {
                self.reserved = self.reserved.filter(|&h| h != nexus);
                DiskOutcome::Good(vec![])
            }
            DiskOp::Pr(_) | DiskOp::PrIn(_) if self.scsi2 => {
                DiskOutcome::Sense { key: 5, asc: 0x20, ascq: 0 }
            }
            DiskOp::PrIn(question) => self.answer(*question),
            DiskOp::Pr(change) => self.change(nexus, *change),
            _ => DiskOutcome::Good(vec![]),
        }
    }

    fn answer(&self, question: PrIn) -> DiskOutcome {
        let mut data = self.generation.to_be_bytes().to_vec();
        match question {
            PrIn::Keys => {
                let length = u32::try_from(self.registered.len() * 8).unwrap();
                data.extend(length.to_be_bytes());
                data.extend(self.registered.values().flat_map(|k| k.0.to_be_bytes()));
            }
            PrIn::Reservation => match self.reservation {
                None => data.extend([0; 4]),
                Some((holder, kind)) => {
                    data.extend([0, 0, 0, 16]);
                    data.extend(self.registered[&holder].0.to_be_bytes());
                    data.extend([0, 0, 0, 0, 0, kind, 0, 0]);
                }
            },
            PrIn::Capabilities => data = vec![0, 8, 0, 0, 0, 0, 0, 0],
        }
        DiskOutcome::Good(data)
    }

    fn change(&mut self, nexus: u64, change: PrOut) -> DiskOutcome {
        let mine = self.registered.get(&nexus).copied();
        let good = DiskOutcome::Good(vec![]);
        let needs = |key: u64| mine == Some(PrKey(key));
        match change {
            PrOut::Register { aptpl: true, .. } | PrOut::RegisterIgnore { aptpl: true, .. }
                if self.simple =>
            {
                return CHECK;
            }
            PrOut::Preempt { abort: true, .. } if self.simple => return CHECK,
            PrOut::Register { old, new, .. } => {
                if mine.map_or(0, |k| k.0) != old {
                    return DiskOutcome::Conflict;
                }
                self.register(nexus, new);
            }
            PrOut::RegisterIgnore { new, .. } => self.register(nexus, new),
            PrOut::Reserve { key } => {
                let other = self.reservation.is_some_and(|(h, kind)| h != nexus || kind != WE_RO);
                if !needs(key) || other {
                    return DiskOutcome::Conflict;
                }
                self.reservation = Some((nexus, WE_RO));
            }
            PrOut::Release { key } => {
                if !needs(key) {
                    return DiskOutcome::Conflict;
                }
                self.reservation = self.reservation.filter(|(h, _)| *h != nexus);
            }
            PrOut::Clear { key } => {
                if !needs(key) {
                    return DiskOutcome::Conflict;
                }
                self.forget_everything();
                self.tell_others(nexus);
            }
            PrOut::Preempt { key, victim, .. } => {
                let victims: Vec<u64> = self
                    .registered
                    .iter()
                    .filter(|(n, k)| k.0 == victim && **n != nexus)
                    .map(|(n, _)| *n)
                    .collect();
                if !needs(key) || victims.is_empty() {
                    return DiskOutcome::Conflict;
                }
                let holder = self.reservation.is_some_and(|(h, _)| victims.contains(&h));
                for n in victims {
                    self.registered.remove(&n);
                    *self.attention.entry(n).or_default() += 1;
                }
                if holder {
                    self.reservation = Some((nexus, WE_RO));
                }
                self.generation += 1;
            }
        }
        good
    }

    fn register(&mut self, nexus: u64, new: u64) {
        self.generation += 1;
        if new == 0 {
            self.registered.remove(&nexus);
            if self.reservation.is_some_and(|(h, _)| h == nexus) {
                self.reservation = None;
                self.tell_others(nexus);
            }
        } else {
            self.registered.insert(nexus, PrKey(new));
        }
    }
}

/// An arbiter with its nexus and its lease.
#[derive(Debug)]
pub(super) struct Contender {
    pub arbiter: Arbiter,
    pub nexus: u64,
    pub authority: bool,
    pub events: Vec<Event>,
    /// What its applications write passes.
    pub flows: bool,
    /// Sent, not yet carried out.
    pub flight: Option<(u64, DiskOp)>,
}

/// Arbiters at a unit.
#[derive(Debug)]
pub(super) struct Rig {
    pub now: Instant,
    pub unit: Unit,
    pub contenders: BTreeMap<NodeInc, Contender>,
    pub exclusion: Exclusion,
}

impl Rig {
    pub(super) fn new(exclusion: Exclusion) -> Self {
        let unit = Unit::default();
        Self { now: Instant(1_000_000_000), unit, contenders: BTreeMap::new(), exclusion }
    }

    pub(super) fn claim(&mut self, who: NodeInc, holder: Holder) {
        let (cluster, exclusion) = (CLUSTER, self.exclusion);
        let claim = Claim { cluster, instance: who, exclusion, holder, times: Times::STANDARD };
        let arbiter = Arbiter::new(self.now, claim);
        let nexus = u64::from(who.node.get()) << 8 | who.inc.0;
        let contender = Contender {
            arbiter,
            nexus,
            authority: true,
            events: vec![],
            flows: true,
            flight: None,
        };
        self.contenders.insert(who, contender);
    }

    pub(super) fn contender(&mut self, who: NodeInc) -> &mut Contender {
        self.contenders.get_mut(&who).unwrap()
    }

    pub(super) fn give(&mut self, who: NodeInc, input: Input) {
        let now = self.now;
        let contender = self.contender(who);
        contender.arbiter.handle(now, contender.authority, input);
        while let Some(output) = contender.arbiter.poll_output() {
            match output {
                Output::Disk { id, op } => contender.flight = Some((id, op)),
                Output::Event(event) => contender.events.push(event),
                Output::Gate(flow) => {
                    contender.flows = flow == Flow::GoOn;
                    if flow == Flow::Hold {
                        contender.arbiter.handle(now, contender.authority, Input::Quiet(Ok(())));
                    }
                }
            }
        }
    }

    /// Carries out the command in flight of an instance; false if there is none.
    pub(super) fn carry_out(&mut self, who: NodeInc) -> bool {
        self.give(who, Input::Deadline);
        let nexus = self.contender(who).nexus;
        let Some((id, op)) = self.contender(who).flight.take() else { return false };
        let outcome = self.unit.execute(nexus, &op);
        self.now += Duration::from_millis(1);
        self.give(who, Input::Done { id, outcome });
        true
    }

    /// Runs one instance until it has nothing in flight.
    pub(super) fn settle(&mut self, who: NodeInc) {
        for _ in 0..200 {
            if !self.carry_out(who) {
                return;
            }
        }
        panic!("it never comes to rest: {:?}", self.contender(who));
    }

    /// Lets time pass for all.
    pub(super) fn pass(&mut self, span: Duration) {
        let end = self.now + span;
        while self.now < end {
            self.now += Duration::from_millis(50);
            let instances: Vec<NodeInc> = self.contenders.keys().copied().collect();
            for who in instances {
                self.settle(who);
            }
        }
    }

    pub(super) fn held(&self, who: NodeInc) -> bool {
        self.contenders[&who].arbiter.held()
    }

    pub(super) fn last(&self, who: NodeInc) -> Option<&Event> {
        self.contenders[&who].events.last()
    }
}
