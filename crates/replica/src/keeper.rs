//! The rules of one replicated server (P14). Pure: its driver looks, takes the step that
//! [`Keeper::next`] names, and looks again.

use wolfpack_admin::replica::Record;
use wolfpack_types::{NodeId, Rule, Rules};

/// What the data directory has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Data {
    /// Nothing, or the remains of a rewind or clone that was interrupted.
    None,
    /// A database that no keeper of this resource has made, or a copy that was set back (R7).
    Foreign,
    /// A whole copy of this lineage.
    Stamped(u64),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Server {
    Stopped,
    Standby {
        follows: Option<NodeId>,
    },
    /// A primary that waits for its own node acknowledges nothing (R9).
    Primary {
        waits_for: Option<NodeId>,
    },
}

/// All that a step depends on. Any of it may be old.
#[derive(Clone, Debug)]
pub struct Sight {
    pub record: Record,
    /// This node is asked to be the primary.
    pub wanted: bool,
    pub data: Data,
    pub server: Server,
    /// The record's primary is another node, and says that it serves.
    pub source: Option<NodeId>,
    /// Of a primary: the members that receive its log.
    pub standbys: Vec<NodeId>,
    /// The version of the record under which a [`Step::Prove`] has begun that has succeeded.
    pub proven: Option<u64>,
    /// R9: no commit is acknowledged on one copy.
    pub is_strict: bool,
    /// The standby for which commits wait has had a keeper for a while, and does not follow.
    pub is_standby_stuck: bool,
    /// R10: the data is that of a primary which has stopped in order.
    pub can_resume: bool,
    /// A person wants this copy replaced by a clone.
    pub is_condemned: bool,
    /// A [`Step::Demote`] has paused the writes, and the standby has not received them all.
    pub is_successor_behind: bool,
    /// R11: the server may have lost writes that another copy has.
    pub is_in_doubt: bool,
    /// A node that could take over has all that this server has, and more.
    pub further: Option<NodeId>,
    /// R12: the copy may have writes that the source lacks. None: that is not known yet.
    pub has_surplus: Option<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Stamps the data with the record's lineage.
    Adopt,
    /// R1: as a standby.
    Start,
    /// R10: a start and a [`Step::Promote`] in one, without a recovery.
    Resume,
    /// This acknowledges no commit that waits.
    Stop,
    /// R1: a [`Step::Stop`] and a [`Step::Start`] in one, once this standby has every write or is no
    /// longer good. A server that cannot do so is stopped.
    Demote(NodeId),
    Follow(NodeId),
    /// Replaces the record that was seen.
    Record {
        primary: NodeId,
        standby: Option<NodeId>,
    },
    /// In the strict mode its commits wait from the first one on.
    Promote,
    /// Commits are to wait for this standby, or for none.
    WaitFor(Option<NodeId>),
    /// Shows that they do, and that the standby has everything older. It does not block.
    Prove(NodeId),
    Rewind(NodeId),
    Clone(NodeId),
    /// R12: a [`Step::Clone`] that keeps the former copy for a person.
    Replace(NodeId),
}

/// A node besides `me` whose copy is good.
#[must_use]
pub fn other_good(record: &Record, me: NodeId) -> Option<NodeId> {
    [record.primary(), record.standby()].into_iter().flatten().find(|&node| node != me)
}

#[derive(Debug)]
pub struct Keeper {
    me: NodeId,
    rules: Rules,
    /// The version of its last record, if that was confirmed. No earlier one can then still arrive.
    own: Option<u64>,
    /// The other good copy of the record that its last one has replaced for a promotion.
    displaced: Option<NodeId>,
    /// The copy cannot follow the primary.
    stuck: bool,
    rewound: bool,
}

impl Keeper {
    #[must_use]
    pub const fn new(me: NodeId, rules: Rules) -> Self {
        Self { me, rules, own: None, displaced: None, stuck: false, rewound: false }
    }

    /// A [`Step::Record`] is confirmed.
    pub const fn recorded(&mut self, version: u64) {
        self.own = Some(version);
    }

    /// The standby reaches its primary, but has left its history or lacks a part of its log.
    pub const fn is_stuck(&mut self) {
        self.stuck = true;
    }

    /// The standby receives the primary's log.
    pub const fn streams(&mut self) {
        (self.stuck, self.rewound) = (false, false);
    }

    /// A rewind or a clone has ended well.
    pub const fn rebuilt(&mut self) {
        (self.stuck, self.rewound) = (false, true);
    }

    /// R8: the node whose copy may be recorded as the good one, after a promotion that has provably
    /// acknowledged nothing. The server must have ended.
    #[must_use]
    pub fn way_back(&self, record: &Record) -> Option<NodeId> {
        if self.own == Some(record.standing.version) { self.displaced } else { None }
    }

    /// The next step; none if there is nothing to do.
    pub fn next(&mut self, s: &Sight) -> Option<Step> {
        let good = s.record.is_good(self.me);
        self.stuck &= !good;
        let current = s.data == Data::Stamped(s.record.copies.lineage)
            || !self.rules.holds(Rule::ReplicaLineage)
                && !good
                && matches!(s.data, Data::Stamped(_));
        let step = match s.server {
            Server::Stopped => self.stopped(s, good, current),
            _ if !current || self.is_due_for_rebuild(s) => Some(Step::Stop),
            Server::Standby { follows } => self.standby(s, good, follows),
            Server::Primary { waits_for } => self.primary(s, waits_for),
        };
        // A standby that runs may be recorded as good without knowing it.
        if matches!(
            step,
            Some(Step::Record { .. } | Step::Start | Step::Demote(_) | Step::Follow(_))
        ) {
            self.own = None;
            self.displaced = other_good(&s.record, self.me).filter(|_| good);
        }
        // Its commits may be on no other copy.
        if matches!(s.server, Server::Primary { .. }) {
            self.displaced = None;
        }
        step
    }

    /// Without a primary, even a condemned copy may be the best one.
    const fn is_due_for_rebuild(&self, s: &Sight) -> bool {
        (self.stuck || s.is_condemned) && s.source.is_some()
    }

    /// The step, once an own record calls this copy the only good one.
    fn alone(&self, s: &Sight, rule: Rule, step: Step) -> Step {
        let only = (s.record.primary(), s.record.standby()) == (Some(self.me), None);
        if only && self.own == Some(s.record.standing.version) || !self.rules.holds(rule) {
            step
        } else {
            Step::Record { primary: self.me, standby: None }
        }
    }

    fn has_surplus(&self, s: &Sight) -> Option<bool> {
        if self.rules.holds(Rule::ReplicaSetAside) { s.has_surplus } else { Some(false) }
    }

    fn standby(&mut self, s: &Sight, good: bool, follows: Option<NodeId>) -> Option<Step> {
        if s.wanted && !s.is_in_doubt && (good || !self.rules.holds(Rule::ReplicaWaits)) {
            return Some(self.alone(s, Rule::ReplicaRecord, Step::Promote));
        }
        // The record has a primary that this server has not become, or cannot be again.
        if let Some(further) = s.further.filter(|&node| good && !s.record.is_good(node)) {
            return Some(Step::Record { primary: further, standby: None });
        }
        let source = s.source?;
        if follows == s.source {
            return None;
        }
        // Redis would overwrite its data as soon as it follows.
        let has_surplus = self.has_surplus(s)?;
        self.stuck = has_surplus && !good;
        if has_surplus { self.stuck.then_some(Step::Stop) } else { Some(Step::Follow(source)) }
    }

    fn stopped(&self, s: &Sight, good: bool, current: bool) -> Option<Step> {
        if good && s.record.standing.choice.is_some() && s.data != Data::None {
            return Some(if current {
                Step::Record { primary: self.me, standby: None }
            } else {
                Step::Adopt
            });
        }
        if current && s.can_resume && s.record.primary() == Some(self.me) {
            return s.wanted.then(|| self.alone(s, Rule::ReplicaResume, Step::Resume));
        }
        if current && !self.is_due_for_rebuild(s) {
            return Some(Step::Start);
        }
        let source = s.source?;
        if good {
            return None;
        }
        Some(
            match self.own == Some(s.record.standing.version)
                || !self.rules.holds(Rule::ReplicaRebuild)
            {
                false => Step::Record { primary: source, standby: s.record.standby() },
                true if current && self.has_surplus(s)? => Step::Replace(source),
                true if current && !self.rewound && !s.is_condemned => Step::Rewind(source),
                true => Step::Clone(source),
            },
        )
    }

    fn primary(&self, s: &Sight, waits_for: Option<NodeId>) -> Option<Step> {
        if s.record.primary() != Some(self.me) {
            return Some(Step::Stop);
        }
        if let Some(successor) = waits_for
            && s.is_successor_behind
        {
            return Some(self.alone(s, Rule::ReplicaAlone, Step::Demote(successor)));
        }
        if !s.wanted {
            let successor = waits_for.filter(|_| waits_for == s.record.standby());
            return Some(successor.map_or(Step::Stop, Step::Demote));
        }
        let proven =
            s.proven == Some(s.record.standing.version) || !self.rules.holds(Rule::ReplicaProof);
        let is_strict = s.is_strict && self.rules.holds(Rule::ReplicaStrict);
        let best = s.standbys.first().copied().or_else(|| is_strict.then_some(self.me));
        match waits_for {
            None => best.map(|_| Step::WaitFor(best)),
            Some(node) if !s.standbys.contains(&node) => {
                // No commit passes an absent standby, so its copy stays good. One that is stuck may need
                // a rebuild, which waits for the record (R6).
                let stays = best == Some(self.me) && (node == self.me || !s.is_standby_stuck);
                (!stays).then(|| self.alone(s, Rule::ReplicaAlone, Step::WaitFor(best)))
            }
            Some(_) if s.record.standby() == waits_for => None,
            Some(_) if proven => Some(Step::Record { primary: self.me, standby: waits_for }),
            Some(node) => Some(Step::Prove(node)),
        }
    }
}
