//! Replicated servers (P14): the real keepers of two or three nodes against a model of a database, and one
//! record with compare-and-swap. The core is not in it: any nodes may be asked to be the primary, also
//! several at once, and each reads a record that may be old.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_admin::replica::Record;
use wolfpack_replica::comparison::{Note, Other, Position, Verdict, judge};
use wolfpack_replica::keeper::{Data, Keeper, Server, Sight, Step, other_good};
use wolfpack_types::{NodeId, Rule, Rules};

use crate::draw::Dice;
use crate::invariants::Violation;

const FAULTY_STEPS: u32 = 6000;
const CALM_STEPS: u32 = 2000;
const GOOD_COPIES: &str = "P10.36 a good copy has every acknowledged commit";
const ONE_PRIMARY: &str = "P10.37 a commit is acknowledged only on top of all earlier ones";
const TWO_COPIES: &str = "P10.43 in the strict mode an acknowledged commit is on two copies";
const KEPT: &str = "P10.47 no rebuild deletes an acknowledged commit that the primary lacks";
const HEALS: &str = "P10.38 a primary and a good standby return without a person";

/// A mutant of the driver: what it fails to see in the data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Overlooked {
    /// R7: a backup has replaced the copy.
    Restore,
    /// R8: the server has acknowledged a commit before its promotion failed.
    Commit,
}

/// How the servers of a run treat their writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A standby flushes before it acknowledges.
    Durable,
    /// A standby acknowledges what it has received, and a crash loses what it has not applied.
    ReceivesWithoutApplying,
    /// A primary acknowledges by itself, and a crash loses all since the last snapshot.
    Forgets,
}

impl Kind {
    pub const ALL: [Self; 3] = [Self::Durable, Self::ReceivesWithoutApplying, Self::Forgets];
}

/// Each commit is a sequence of its own.
fn position(log: &[u32]) -> Position {
    let mut earlier: Vec<_> = log.iter().map(|commit| (commit.to_string(), 0)).collect();
    Position { last: Vec::from_iter(earlier.pop()), earlier, is_estimate: false }
}

struct Node {
    id: NodeId,
    /// None: it has no power.
    keeper: Option<Keeper>,
    seen: Record,
    wanted: bool,
    is_cut_off: bool,
    data: Data,
    log: Vec<u32>,
    /// What a crash leaves of the log, unless the servers are durable.
    saved: Vec<u32>,
    note: Note,
    verdict: Verdict,
    /// The server has followed or led since its start.
    has_new_data: bool,
    /// The version of the record at its question, and the answers so far.
    question: Option<(u64, BTreeMap<NodeId, Position>)>,
    server: Server,
    /// The standby for which commits really wait: the setting takes effect later.
    enforced: Option<NodeId>,
    /// Commits whose clients wait.
    waiting: Vec<u32>,
    proven: Option<u64>,
    can_resume: bool,
    is_condemned: bool,
    is_successor_behind: bool,
}

struct World<'a> {
    rules: &'a Rules,
    kind: Kind,
    overlooked: Option<Overlooked>,
    dice: Dice,
    calm: bool,
    is_strict: bool,
    /// A primary can become a standby while it runs.
    demotes: bool,
    record: Record,
    /// Records whose requests have had no answer, and may still arrive.
    late: Vec<Record>,
    nodes: Vec<Node>,
    acknowledged: BTreeSet<u32>,
}

fn holds(invariant: &'static str, is_true: bool, node: NodeId) -> Result<(), Violation> {
    if is_true { Ok(()) } else { Err(Violation { invariant, what: format!("not on node {node}") }) }
}

fn place(node: NodeId) -> usize {
    usize::from(node.get()) - 1
}

/// Runs a seed: faults, and the time to heal.
///
/// # Errors
/// An invariant is broken.
pub fn run(
    seed: u64,
    kind: Kind,
    rules: &Rules,
    overlooked: Option<Overlooked>,
) -> Result<(), Violation> {
    let mut dice = Dice::new(seed, 0);
    let ids: Vec<NodeId> = (1..=dice.pick(&[2, 2, 3])).flat_map(NodeId::new).collect();
    let record = Record::chosen(None, ids[0], 0, 0);
    let node = |&id: &NodeId| Node {
        id,
        keeper: None,
        seen: record,
        wanted: false,
        is_cut_off: false,
        data: Data::Foreign,
        log: Vec::new(),
        saved: Vec::new(),
        note: Note::default(),
        verdict: Verdict::Open,
        has_new_data: false,
        question: None,
        server: Server::Stopped,
        enforced: None,
        waiting: Vec::new(),
        proven: None,
        can_resume: kind == Kind::Durable,
        is_condemned: false,
        is_successor_behind: false,
    };
    let nodes = ids.iter().map(node).collect();
    let mut world = World {
        rules,
        kind,
        overlooked,
        dice,
        calm: false,
        is_strict: kind == Kind::Durable && seed % 3 == 2,
        demotes: kind == Kind::Forgets || kind == Kind::Durable && seed % 5 == 4,
        record,
        late: Vec::new(),
        nodes,
        acknowledged: BTreeSet::new(),
    };
    for now in 0..FAULTY_STEPS + CALM_STEPS {
        world.calm = now >= FAULTY_STEPS;
        world.step(now)?;
    }
    let serves = world.acknowledged.last().is_some_and(|&last| last > FAULTY_STEPS);
    let states = world.nodes.iter().map(|n| format!("{:?} {:?} {:?}", n.data, n.server, n.verdict));
    let what = format!("{:?}, with {:?}", world.record, Vec::from_iter(states));
    let has_healed = serves && world.record.standby().is_some();
    has_healed.then_some(()).ok_or(Violation { invariant: HEALS, what })
}

impl World<'_> {
    fn step(&mut self, now: u32) -> Result<(), Violation> {
        let n = self.dice.index(self.nodes.len());
        let mut good = [self.record.primary(), self.record.standby()].into_iter().flatten();
        let fittest = good.find(|&node| self.is_whole(node) && !self.is_in_doubt(place(node)));
        let node = &mut self.nodes[n];
        if self.calm {
            (node.wanted, node.is_cut_off) = (fittest == Some(node.id), false);
            let differs = matches!(node.verdict, Verdict::Differs(_)) && node.seen == self.record;
            let is_current = node.data == Data::Stamped(self.record.copies.lineage);
            let needs_person = differs && is_current && self.record.is_good(node.id);
            // Of two servers that apply late, one always has all that the other had received.
            let may_differ = self.kind == Kind::Forgets || self.nodes.len() > 2;
            if may_differ && needs_person && fittest.is_none() {
                self.choose(n);
            }
        }
        let node = &mut self.nodes[n];
        match self.dice.range(0, 39) {
            0 if !self.calm => self.fault(n),
            1 => self.power_on(n),
            2 | 3 if !self.late.is_empty() => {
                let late = self.late.swap_remove(self.dice.index(self.late.len()));
                self.commit(late);
            }
            4..=7 if !node.is_cut_off => node.seen = self.record,
            8..=9 if let Server::Primary { waits_for } = node.server => node.enforced = waits_for,
            10 if node.keeper.is_some() && matches!(node.server, Server::Primary { .. }) => {
                node.log.push(now);
                node.waiting.push(now);
            }
            11..=14 => self.stream(n)?,
            15 => self.save(n),
            16..=20 => self.acknowledge(n)?,
            21.. => self.turn(n, now)?,
            _ => {}
        }
        // Only a choice starts a copy that is known to be set back.
        let mut good = self
            .nodes
            .iter()
            .filter(|node| self.record.is_good(node.id) && node.data != Data::Foreign)
            .filter(|node| match self.kind {
                Kind::Durable => true,
                Kind::ReceivesWithoutApplying => {
                    node.server != Server::Stopped && node.verdict == Verdict::Whole
                }
                Kind::Forgets => false,
            });
        good.try_for_each(|node| {
            holds(GOOD_COPIES, node.data != Data::None && self.has_all(node), node.id)
        })
    }

    fn is_in_doubt(&self, n: usize) -> bool {
        self.kind != Kind::Durable && self.nodes[n].verdict != Verdict::Whole
    }

    /// The standby applies its log, or the server writes a snapshot.
    fn save(&mut self, n: usize) {
        let (is_due, node) = (self.dice.permille(300), &mut self.nodes[n]);
        if is_due && node.server != Server::Stopped {
            node.saved.clone_from(&node.log);
        }
    }

    /// The server ends without a stop.
    fn crash(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        let is_primary = matches!(node.server, Server::Primary { .. });
        match self.kind {
            Kind::Durable => {}
            Kind::ReceivesWithoutApplying if is_primary => node.saved.clone_from(&node.log),
            _ => node.log.clone_from(&node.saved),
        }
        self.lose_followers(n);
    }

    /// Asks the other copies as the driver does. Returns whether this one has a surplus.
    fn compare(&mut self, n: usize, source: Option<NodeId>) -> Option<bool> {
        let node = &self.nodes[n];
        if self.kind == Kind::Durable || matches!(node.server, Server::Primary { .. }) {
            return Some(false);
        }
        let (version, current) =
            (node.seen.standing.version, Data::Stamped(node.seen.copies.lineage));
        let asked = node.question.clone().filter(|(asked, _)| *asked == version);
        let mut answers = asked.map(|(_, answers)| answers).unwrap_or_default();
        let mut others = Vec::new();
        for other in self.nodes.iter().filter(|other| other.id != node.id) {
            let is_reached = other.keeper.is_some() && !other.is_cut_off && !node.is_cut_off;
            if is_reached && other.data != current {
                continue;
            }
            if is_reached && other.server != Server::Stopped && self.dice.permille(500) {
                answers.entry(other.id).or_insert_with(|| position(&other.log));
            }
            others.push((
                other.id,
                match answers.get(&other.id) {
                    _ if !is_reached => Other::Absent,
                    Some(answer) => Other::Has(answer.clone()),
                    None => Other::Asked,
                },
            ));
        }
        let (own, node) = (position(&node.log), &mut self.nodes[n]);
        if node.server != Server::Stopped && node.verdict != Verdict::Whole {
            node.verdict = judge((&own, &node.note), &others, source, self.rules);
        }
        let surplus = source.and_then(|source| answers.get(&source)).map(|it| own.exceeds(it));
        node.question = Some((version, answers));
        surplus
    }

    /// A copy is about to be overwritten by that of the primary.
    fn check_kept(&self, n: usize, source: NodeId) -> Result<(), Violation> {
        let (node, source) = (&self.nodes[n], &self.nodes[place(source)]);
        let is_lost =
            |commit: &u32| self.acknowledged.contains(commit) && !source.log.contains(commit);
        let is_set_aside = node.data != source.data;
        holds(KEPT, is_set_aside || !node.log.iter().any(is_lost), node.id)
    }

    /// The server has ended, or is no longer the primary. A Redis that has followed it is detached.
    fn lose_followers(&mut self, n: usize) {
        let id = self.nodes[n].id;
        for node in self.nodes.iter_mut().filter(|_| self.kind == Kind::Forgets) {
            node.question.iter_mut().for_each(|(_, answers)| drop(answers.remove(&id)));
            if node.server == (Server::Standby { follows: Some(id) }) {
                node.server = Server::Standby { follows: None };
            }
        }
    }

    /// The server applies all that it has received, and its keeper writes the note.
    fn prepare_promotion(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        let applies = self.kind == Kind::ReceivesWithoutApplying;
        if applies {
            node.saved.clone_from(&node.log);
        }
        node.note.position = position(&node.log);
        node.note.leads(applies || !std::mem::replace(&mut node.has_new_data, true));
    }

    fn has_all(&self, node: &Node) -> bool {
        let mut log = node.log.iter();
        self.acknowledged.iter().all(|commit| log.any(|own| own == commit))
    }

    fn is_whole(&self, node: NodeId) -> bool {
        self.nodes[place(node)].data == Data::Stamped(self.record.copies.lineage)
    }

    /// Replaces a copy by an older state of itself, unless the cluster would then need a person.
    fn restore(&mut self, n: usize) {
        let other = other_good(&self.record, self.nodes[n].id);
        let has_other = self.kind == Kind::Durable && other.is_some_and(|it| self.is_whole(it));
        if !self.late.is_empty() || !has_other {
            return;
        }
        let node = &mut self.nodes[n];
        node.log.truncate(node.log.len() / 2);
        if self.overlooked != Some(Overlooked::Restore) {
            node.data = Data::Foreign;
        }
    }

    /// The server dies before or after it has opened for writes, and its keeper ends.
    fn fail_promotion(&mut self, n: usize, seen: Record, now: u32) {
        let has_opened = self.dice.permille(500);
        if has_opened {
            self.prepare_promotion(n);
            self.nodes[n].server = Server::Primary { waits_for: None };
        }
        if has_opened && !self.is_strict {
            self.nodes[n].log.push(now);
            self.acknowledged.insert(now);
        }
        self.crash(n);
        let node = &mut self.nodes[n];
        (node.server, node.proven) = (Server::Stopped, None);
        node.can_resume &= !has_opened;
        if let Some(primary) = node.keeper.take().and_then(|keeper| keeper.way_back(&seen))
            && (!has_opened || self.overlooked == Some(Overlooked::Commit))
            && self.kind == Kind::Durable
            && self.is_whole(primary)
        {
            self.take(n, Step::Record { primary, standby: None }, seen);
        }
    }

    fn power_on(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        if node.keeper.is_none() {
            (node.keeper, node.seen) =
                (Some(Keeper::new(node.id, self.rules.clone())), self.record);
        }
    }

    fn fault(&mut self, n: usize) {
        let is_lost =
            self.nodes.iter().all(|node| node.keeper.is_none() || !self.record.is_good(node.id));
        let is_quiet = self.nodes.iter().all(|node| {
            node.keeper.is_none()
                || node.seen == self.record && !matches!(node.server, Server::Primary { .. })
        });
        let node = &mut self.nodes[n];
        match self.dice.range(0, 9) {
            0 => {
                self.crash(n);
                let node = &mut self.nodes[n];
                (node.keeper, node.enforced, node.proven, node.waiting) =
                    (None, None, None, Vec::new());
                if self.rules.holds(Rule::ReplicaStandby) {
                    node.server = Server::Stopped;
                }
                if self.dice.permille(200) {
                    self.restore(n);
                }
            }
            1..=4 => node.is_cut_off = self.dice.permille(200),
            5..=7 => {
                node.wanted = self.dice.permille(if self.record.primary() == Some(node.id) {
                    850
                } else {
                    350
                })
            }
            8 if self.dice.permille(300) => node.is_condemned = true,
            8 if let Some(keeper) = &mut node.keeper => keeper.is_stuck(),
            _ if is_lost && is_quiet && node.data != Data::None => self.choose(n),
            _ => {}
        }
    }

    fn choose(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        self.record = Record::chosen(Some(&self.record), node.id, self.dice.number(), 0);
        node.saved.clone_from(&node.log);
        self.acknowledged.retain(|commit| node.log.contains(commit));
    }

    fn commit(&mut self, new: Record) -> bool {
        let fits = new.standing.version == self.record.standing.version + 1;
        if fits {
            self.record = new;
        }
        fits
    }

    /// The primary, if the node reaches it.
    fn source(&self, n: usize, primary: NodeId) -> Option<&Node> {
        let (node, source) = (&self.nodes[n], &self.nodes[place(primary)]);
        let both_run = [node, source].iter().all(|node| node.keeper.is_some() && !node.is_cut_off);
        (both_run && node.id != primary && matches!(source.server, Server::Primary { .. }))
            .then_some(source)
    }

    /// After a choice two histories can have the same timeline, so the servers see no difference.
    fn streams(&self, n: usize, primary: NodeId) -> bool {
        let node = &self.nodes[n];
        let fits = |source: &Node| source.log.starts_with(&node.log) || source.data != node.data;
        node.server == Server::Standby { follows: Some(primary) }
            && self.source(n, primary).is_some_and(fits)
    }

    fn stream(&mut self, n: usize) -> Result<(), Violation> {
        let Server::Standby { follows: Some(primary) } = self.nodes[n].server else {
            return Ok(());
        };
        let Some(source) = self.source(n, primary) else { return Ok(()) };
        if self.kind == Kind::Forgets && !self.streams(n, primary) {
            // The server fetches a full copy by itself.
            self.check_kept(n, primary)?;
            self.nodes[n].log = source.log.clone();
            self.nodes[n].saved = self.nodes[n].log.clone();
            return Ok(());
        }
        let (more, streams) = (
            source.log.get(self.nodes[n].log.len()..).unwrap_or_default().to_vec(),
            self.streams(n, primary),
        );
        let Node { keeper: Some(keeper), log, .. } = &mut self.nodes[n] else { return Ok(()) };
        if streams {
            log.extend(more);
            keeper.streams();
        } else {
            keeper.is_stuck();
        }
        Ok(())
    }

    fn has_flushed(&self, standby: NodeId, primary: &Node) -> bool {
        self.streams(place(standby), primary.id)
            && self.nodes[place(standby)].log.len() >= primary.log.len()
    }

    fn acknowledge(&mut self, n: usize) -> Result<(), Violation> {
        let node = &self.nodes[n];
        if self.kind == Kind::Forgets {
            self.acknowledged.extend(self.nodes[n].waiting.drain(..));
        } else if !node.waiting.is_empty()
            && node.enforced.is_none_or(|standby| self.has_flushed(standby, node))
        {
            holds(ONE_PRIMARY, self.has_all(node), node.id)?;
            let copies = self.nodes.iter().filter(|copy| copy.log.starts_with(&node.log)).count();
            holds(TWO_COPIES, !self.is_strict || copies > 1, node.id)?;
            self.acknowledged.extend(self.nodes[n].waiting.drain(..));
        }
        Ok(())
    }

    fn turn(&mut self, n: usize, now: u32) -> Result<(), Violation> {
        if self.nodes[n].keeper.is_none() {
            return Ok(());
        }
        let &Node { id, seen, wanted, data, server, proven, can_resume, is_condemned, .. } =
            &self.nodes[n];
        let is_current = |node: &Node| {
            node.data == Data::Stamped(seen.copies.lineage)
                || !self.rules.holds(Rule::ReplicaLineage)
        };
        let standbys = self
            .nodes
            .iter()
            .filter(|other| self.streams(place(other.id), id) && is_current(other))
            .map(|other| other.id)
            .collect();
        let source =
            seen.primary().filter(|&primary| self.source(n, primary).is_some_and(is_current));
        let is_standby_stuck = matches!(server, Server::Primary { waits_for: Some(standby) }
            if self.nodes[place(standby)].keeper.is_some());
        let has_surplus = self.compare(n, source);
        let further = match self.nodes[n].verdict {
            Verdict::Behind(node) if self.is_in_doubt(n) && source.is_none() => Some(node),
            _ => None,
        };
        let sight = Sight {
            record: seen,
            wanted,
            data,
            server,
            source,
            standbys,
            proven,
            is_strict: self.is_strict,
            is_standby_stuck,
            can_resume,
            is_condemned,
            is_successor_behind: self.nodes[n].is_successor_behind,
            is_in_doubt: self.is_in_doubt(n),
            further,
            has_surplus,
        };
        if let Some(step) = self.nodes[n].keeper.as_mut().and_then(|keeper| keeper.next(&sight)) {
            match step {
                Step::Promote | Step::Resume if !self.calm && self.dice.permille(100) => {
                    self.fail_promotion(n, seen, now)
                }
                Step::Rewind(source) | Step::Clone(source) if self.kind != Kind::Durable => {
                    self.check_kept(n, source)?;
                    self.take(n, step, seen);
                }
                _ => self.take(n, step, seen),
            }
        }
        Ok(())
    }

    fn take(&mut self, n: usize, step: Step, seen: Record) {
        let fails = !self.calm && self.dice.permille(200);
        match step {
            Step::Promote | Step::Resume => self.prepare_promotion(n),
            Step::Stop | Step::Demote(_) => self.lose_followers(n),
            _ => {}
        }
        let node = &mut self.nodes[n];
        match step {
            Step::Adopt => {
                (node.data, node.note) = (Data::Stamped(seen.copies.lineage), Note::of_choice())
            }
            Step::Start => {
                (node.server, node.can_resume) = (Server::Standby { follows: None }, false);
                (node.verdict, node.question, node.has_new_data) = (Verdict::Open, None, false);
            }
            Step::Demote(_) if self.demotes && !fails => {
                (node.server, node.enforced, node.proven) =
                    (Server::Standby { follows: None }, None, None);
                node.waiting.clear();
            }
            Step::Demote(_) if self.demotes && !node.is_successor_behind => {
                node.is_successor_behind = true
            }
            Step::Stop | Step::Demote(_) => {
                let is_primary = matches!(node.server, Server::Primary { .. });
                node.can_resume = is_primary && !fails && self.kind == Kind::Durable;
                if !fails {
                    node.saved.clone_from(&node.log);
                }
                if !fails && node.has_new_data && node.verdict == Verdict::Whole {
                    node.note.has_stopped(position(&node.log));
                }
                self.crash(n);
                let node = &mut self.nodes[n];
                (node.server, node.enforced, node.waiting) = (Server::Stopped, None, Vec::new());
                node.question = None;
            }
            Step::Follow(primary) => {
                node.note.follows();
                (node.server, node.has_new_data) =
                    (Server::Standby { follows: Some(primary) }, true);
            }
            Step::Promote | Step::Resume => {
                (node.enforced, node.can_resume) = (self.is_strict.then_some(node.id), false);
                node.server = Server::Primary { waits_for: node.enforced };
                (node.is_successor_behind, node.question) = (false, None);
            }
            Step::WaitFor(waits_for) => {
                (node.server, node.proven) = (Server::Primary { waits_for }, None)
            }
            Step::Prove(standby) => {
                if node.enforced == Some(standby) && self.has_flushed(standby, &self.nodes[n]) {
                    self.nodes[n].proven = Some(seen.standing.version);
                }
            }
            Step::Record { primary, standby } => {
                let new = seen.then(primary, standby, 0);
                if fails {
                    self.late.push(new);
                } else if self.commit(new) {
                    self.nodes[n].seen = new;
                    self.nodes[n]
                        .keeper
                        .iter_mut()
                        .for_each(|keeper| keeper.recorded(new.standing.version));
                }
            }
            Step::Rewind(_) | Step::Clone(_) | Step::Replace(_) if fails => {
                (node.data, node.can_resume) = (Data::None, false);
                (node.log, node.saved) = Default::default();
            }
            Step::Rewind(source) | Step::Clone(source) | Step::Replace(source) => {
                (node.data, node.note) = (Data::Stamped(seen.copies.lineage), Note::default());
                (node.can_resume, node.is_condemned) = (false, false);
                node.keeper.iter_mut().for_each(Keeper::rebuilt);
                self.nodes[n].log = self.nodes[place(source)].log.clone();
                self.nodes[n].saved = self.nodes[n].log.clone();
            }
        }
    }
}
