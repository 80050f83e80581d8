//! The state of this node's attempt to form a view (P3): the proposal and the answers so far. Each
//! phase holds only the data that exists by then. `coordinator` and `accepting` advance the phases.
//!
//! Accessing the data of another phase panics. That is a bug, because `message_checks` rejects
//! answers for other phases, and register commands are cancelled with their attempt.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wolfpack_types::membership::{Stage, WitnessSpec};
use wolfpack_types::peer::Promise;
use wolfpack_types::register::Slot;
use wolfpack_types::{Ballot, Force, Instant, Members, NodeId, NodeInc, View};

use super::Membership;
use super::choose::{Choice, Purpose, Source};
use super::creation::Creation;
use super::voter::at;

/// The goal of an attempt.
#[derive(Debug)]
pub(crate) struct Proposal {
    pub(crate) members: Members,
    /// Whether the open witness takes part.
    pub(crate) witness: bool,
    pub(crate) purpose: Purpose,
    pub(crate) creating: Option<Creation>,
    pub(crate) force: Option<Forcing>,
}

impl Proposal {
    /// Proposes an ordinary view of these members.
    pub(crate) const fn view(members: Members, witness: bool) -> Self {
        Self { members, witness, purpose: Purpose::View, creating: None, force: None }
    }
}

/// The parameters of a forced quorum (P9).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Forcing {
    pub(crate) force: Force,
    /// When the administrator asserted that the other nodes are dead.
    pub(crate) asserted: Instant,
    /// The dead nodes are known to have committed nothing that this one lacks.
    pub(crate) is_complete: bool,
}

/// One attempt to form a view.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(super) ballot: Ballot,
    pub(super) proposal: Proposal,
    /// The open witness, whether or not it takes part.
    pub(super) spec: Option<WitnessSpec>,
    pub(super) started: Instant,
    /// The attempt's timeout. `doublings` is the number of times that its base was doubled.
    pub(super) budget: Duration,
    pub(super) doublings: u32,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    Ballot,
    Promise(Promises),
    Log(Promises, Choice),
    Accept(Accepts),
}

/// The phase of an attempt, without its data.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Step {
    /// The ballot is being made durable.
    Ballot,
    /// Waiting for promises from all members, and from the witness if it takes part.
    Promise,
    /// The newest log is being fetched.
    Log,
    /// Waiting for the same voters to accept the view.
    Accept,
}

/// The promises received so far.
#[derive(Debug)]
pub(super) struct Promises {
    pub(super) by: BTreeMap<NodeId, Promise>,
    pub(super) register: Register,
    /// Per node: the local time of the last acknowledgement to it by any promiser.
    pub(super) ack: BTreeMap<NodeId, Instant>,
    /// Per node: the bound, in local time, that earlier views put on its lease from the register.
    pub(super) carried: BTreeMap<NodeId, Instant>,
}

#[derive(Debug)]
pub(super) enum Register {
    NotNeeded,
    Waiting,
    Promised { written: Instant, best: Option<Slot> },
}

impl Register {
    /// The slot with the highest accepted ballot, if the register has promised and has such a slot.
    pub(super) const fn best(&self) -> Option<&Slot> {
        match self {
            Self::Promised { best, .. } => best.as_ref(),
            Self::NotNeeded | Self::Waiting => None,
        }
    }
}

/// The decided view, and the voters that have accepted it so far.
#[derive(Debug)]
pub(super) struct Accepts {
    pub(super) view: View,
    pub(super) choice: Choice,
    /// Per node: the local time until which it may hold a lease from an earlier view.
    pub(super) bound: BTreeMap<NodeId, Instant>,
    pub(super) by: BTreeSet<NodeId>,
    pub(super) register: bool,
}

impl Attempt {
    pub(super) const fn new(
        ballot: Ballot,
        proposal: Proposal,
        spec: Option<WitnessSpec>,
        started: Instant,
        budget: Duration,
        doublings: u32,
    ) -> Self {
        Self { ballot, proposal, spec, started, budget, doublings, phase: Phase::Ballot }
    }

    pub(crate) const fn ballot(&self) -> Ballot {
        self.ballot
    }

    pub(crate) const fn members(&self) -> &Members {
        &self.proposal.members
    }

    pub(crate) const fn step(&self) -> Step {
        match &self.phase {
            Phase::Ballot => Step::Ballot,
            Phase::Promise(_) => Step::Promise,
            Phase::Log(..) => Step::Log,
            Phase::Accept(_) => Step::Accept,
        }
    }

    /// The stage of the regroup, as shown to users.
    pub(crate) const fn stage(&self) -> Stage {
        match &self.phase {
            Phase::Ballot | Phase::Promise(_) => Stage::Cleanup1,
            Phase::Log(..) | Phase::Accept(_) => Stage::Cleanup2,
        }
    }

    /// The members that have not answered in the current phase.
    pub(super) fn silent(&self) -> Vec<NodeInc> {
        let answered = |node: &NodeId| match &self.phase {
            Phase::Ballot | Phase::Log(..) => true,
            Phase::Promise(promises) => promises.by.contains_key(node),
            Phase::Accept(accepts) => accepts.by.contains(node),
        };
        let members = self.proposal.members.iter().filter(|(node, _)| !answered(node));
        members.map(|(&node, member)| NodeInc::new(node, member.inc)).collect()
    }

    #[track_caller]
    fn not_in(&self, step: Step) -> ! {
        panic!("ballot {} has come to {:?}, and not to {step:?}", self.ballot, self.step())
    }

    /// Enters the promise phase, once the ballot is durable.
    pub(super) fn ask(&mut self) {
        let asks = self.proposal.witness;
        self.phase = Phase::Promise(Promises {
            by: BTreeMap::new(),
            register: if asks { Register::Waiting } else { Register::NotNeeded },
            ack: BTreeMap::new(),
            carried: BTreeMap::new(),
        });
    }

    /// The promises so far. Valid only in the promise phase.
    pub(super) fn promises(&self) -> &Promises {
        match &self.phase {
            Phase::Promise(promises) => promises,
            _ => self.not_in(Step::Promise),
        }
    }

    fn promises_mut(&mut self) -> &mut Promises {
        match self.phase {
            Phase::Promise(ref mut promises) => promises,
            _ => self.not_in(Step::Promise),
        }
    }

    pub(super) fn promised(&mut self, now: Instant, promise: Promise) {
        let promises = self.promises_mut();
        for (&node, &age) in &promise.ack_ages {
            Membership::merge(&mut promises.ack, node, now.before(age));
        }
        for (&node, &bound) in &promise.bounds {
            Membership::merge(&mut promises.carried, node, at(now, bound));
        }
        promises.by.insert(promise.who.node, promise);
    }

    pub(super) fn register_promised(&mut self, written: Instant, best: Option<Slot>) {
        self.promises_mut().register = Register::Promised { written, best };
    }

    /// Enters the log phase: all promises are in and allow a view, whose initial log is fetched
    /// next.
    pub(super) fn chose(&mut self, choice: Choice) {
        self.phase = match std::mem::replace(&mut self.phase, Phase::Ballot) {
            Phase::Promise(promises) => Phase::Log(promises, choice),
            _ => panic!("ballot {}: a view follows from promises", self.ballot),
        };
    }

    /// All promises and the resulting choice. Valid only in the log phase.
    pub(super) fn chosen(&self) -> (&Promises, &Choice) {
        match &self.phase {
            Phase::Log(promises, choice) => (promises, choice),
            _ => self.not_in(Step::Log),
        }
    }

    /// The replica whose log the attempt is waiting for, if any.
    pub(super) fn awaits(&self) -> Option<Source> {
        match &self.phase {
            Phase::Log(_, choice) => Some(choice.source),
            Phase::Ballot | Phase::Promise(_) | Phase::Accept(_) => None,
        }
    }

    /// Enters the accept phase, once the log has arrived and the view is decided. Returns the
    /// promises, which show how much of the log each member has.
    pub(super) fn decided(&mut self, view: View, bound: BTreeMap<NodeId, Instant>) -> Promises {
        let Phase::Log(promises, choice) = std::mem::replace(&mut self.phase, Phase::Ballot) else {
            panic!("ballot {}: a view is decided when the log is there", self.ballot);
        };
        let register = !self.proposal.witness;
        let by = BTreeSet::new();
        self.phase = Phase::Accept(Accepts { view, choice, bound, by, register });
        promises
    }

    /// The accepts so far. Valid only in the accept phase.
    pub(super) fn accepts_mut(&mut self) -> &mut Accepts {
        match self.phase {
            Phase::Accept(ref mut accepts) => accepts,
            _ => self.not_in(Step::Accept),
        }
    }

    /// Whether all members, and the witness if it takes part, have accepted.
    pub(super) fn is_complete(&self) -> bool {
        match &self.phase {
            Phase::Accept(accepts) => {
                accepts.register && accepts.by.len() == self.proposal.members.len()
            }
            Phase::Ballot | Phase::Promise(_) | Phase::Log(..) => false,
        }
    }

    /// Consumes a complete attempt and returns its proposal and result.
    pub(super) fn into_parts(self) -> (Proposal, Accepts) {
        match self.phase {
            Phase::Accept(accepts) => (self.proposal, accepts),
            _ => panic!("ballot {}: a view is established when all have accepted", self.ballot),
        }
    }
}
