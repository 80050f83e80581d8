//! Replicated servers (P14): the real keepers of two or three nodes against a model of a database, and one
//! record with compare-and-swap. The core is not in it: any nodes may be asked to be the primary, also
//! several at once, and each reads a record that may be old.

use std::collections::BTreeSet;

use wolfpack_replica::keeper::{Data, Keeper, Server, Sight, Step, other_good};
use wolfpack_types::replica::Record;
use wolfpack_types::{NodeId, Rule, Rules};

use crate::draw::Dice;
use crate::invariants::Violation;

const FAULTY_STEPS: u32 = 6000;
const CALM_STEPS: u32 = 2000;
const GOOD_COPIES: &str = "P10.36 a good copy has every acknowledged commit";
const ONE_PRIMARY: &str = "P10.37 a commit is acknowledged only on top of all earlier ones";
const TWO_COPIES: &str = "P10.43 in the strict mode an acknowledged commit is on two copies";
const HEALS: &str = "P10.38 a primary and a good standby return without a person";

/// A mutant of the driver: what it fails to see in the data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Overlooked {
    /// R7: a backup has replaced the copy.
    Restore,
    /// R8: the server has acknowledged a commit before its promotion failed.
    Commit,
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
pub fn run(seed: u64, rules: &Rules, overlooked: Option<Overlooked>) -> Result<(), Violation> {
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
        server: Server::Stopped,
        enforced: None,
        waiting: Vec::new(),
        proven: None,
        can_resume: true,
        is_condemned: false,
        is_successor_behind: false,
    };
    let nodes = ids.iter().map(node).collect();
    let mut world = World {
        rules,
        overlooked,
        dice,
        calm: false,
        is_strict: seed % 3 == 2,
        demotes: seed % 5 == 4,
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
    holds(HEALS, serves && world.record.standby().is_some(), ids[0])
}

impl World<'_> {
    fn step(&mut self, now: u32) -> Result<(), Violation> {
        let n = self.dice.index(self.nodes.len());
        let mut good = [self.record.primary(), self.record.standby()].into_iter().flatten();
        let fittest = good.find(|&node| self.is_whole(node));
        let node = &mut self.nodes[n];
        if self.calm {
            (node.wanted, node.is_cut_off) = (fittest == Some(node.id), false);
        }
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
            11..=15 => self.stream(n),
            16..=20 => self.acknowledge(n)?,
            21.. => self.turn(n, now),
            _ => {}
        }
        // Only a choice starts a copy that is known to be set back.
        let mut good = self
            .nodes
            .iter()
            .filter(|node| self.record.is_good(node.id) && node.data != Data::Foreign);
        good.try_for_each(|node| {
            holds(GOOD_COPIES, node.data != Data::None && self.has_all(node), node.id)
        })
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
        if !self.late.is_empty() || !other.is_some_and(|other| self.is_whole(other)) {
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
        let (has_opened, node) = (self.dice.permille(500), &mut self.nodes[n]);
        (node.server, node.proven) = (Server::Stopped, None);
        node.can_resume &= !has_opened;
        if has_opened && !self.is_strict {
            node.log.push(now);
            self.acknowledged.insert(now);
        }
        if let Some(primary) = node.keeper.take().and_then(|keeper| keeper.way_back(&seen))
            && (!has_opened || self.overlooked == Some(Overlooked::Commit))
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
            _ if is_lost && is_quiet && node.data != Data::None => {
                self.record = Record::chosen(Some(&self.record), node.id, self.dice.number(), 0);
                self.acknowledged.retain(|commit| node.log.contains(commit));
            }
            _ => {}
        }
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

    fn stream(&mut self, n: usize) {
        let Server::Standby { follows: Some(primary) } = self.nodes[n].server else { return };
        let Some(source) = self.source(n, primary) else { return };
        let (more, streams) = (
            source.log.get(self.nodes[n].log.len()..).unwrap_or_default().to_vec(),
            self.streams(n, primary),
        );
        let Node { keeper: Some(keeper), log, .. } = &mut self.nodes[n] else { return };
        if streams {
            log.extend(more);
            keeper.streams();
        } else {
            keeper.is_stuck();
        }
    }

    fn has_flushed(&self, standby: NodeId, primary: &Node) -> bool {
        self.streams(place(standby), primary.id)
            && self.nodes[place(standby)].log.len() >= primary.log.len()
    }

    fn acknowledge(&mut self, n: usize) -> Result<(), Violation> {
        let node = &self.nodes[n];
        if !node.waiting.is_empty()
            && node.enforced.is_none_or(|standby| self.has_flushed(standby, node))
        {
            holds(ONE_PRIMARY, self.has_all(node), node.id)?;
            let copies = self.nodes.iter().filter(|copy| copy.log.starts_with(&node.log)).count();
            holds(TWO_COPIES, !self.is_strict || copies > 1, node.id)?;
            self.acknowledged.extend(self.nodes[n].waiting.drain(..));
        }
        Ok(())
    }

    fn turn(&mut self, n: usize, now: u32) {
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
        };
        if let Some(step) = self.nodes[n].keeper.as_mut().and_then(|keeper| keeper.next(&sight)) {
            match step {
                Step::Promote | Step::Resume if !self.calm && self.dice.permille(100) => {
                    self.fail_promotion(n, seen, now)
                }
                _ => self.take(n, step, seen),
            }
        }
    }

    fn take(&mut self, n: usize, step: Step, seen: Record) {
        let (fails, node) = (!self.calm && self.dice.permille(200), &mut self.nodes[n]);
        match step {
            Step::Adopt => node.data = Data::Stamped(seen.copies.lineage),
            Step::Start => {
                (node.server, node.can_resume) = (Server::Standby { follows: None }, false)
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
                node.can_resume = matches!(node.server, Server::Primary { .. }) && !fails;
                (node.server, node.enforced, node.waiting) = (Server::Stopped, None, Vec::new())
            }
            Step::Follow(primary) => node.server = Server::Standby { follows: Some(primary) },
            Step::Promote | Step::Resume => {
                (node.enforced, node.can_resume) = (self.is_strict.then_some(node.id), false);
                node.server = Server::Primary { waits_for: node.enforced };
                node.is_successor_behind = false;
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
            Step::Rewind(_) | Step::Clone(_) if fails => {
                (node.data, node.log, node.can_resume) = (Data::None, Vec::new(), false)
            }
            Step::Rewind(source) | Step::Clone(source) => {
                node.data = Data::Stamped(seen.copies.lineage);
                (node.can_resume, node.is_condemned) = (false, false);
                node.keeper.iter_mut().for_each(Keeper::rebuilt);
                self.nodes[n].log = self.nodes[place(source)].log.clone();
            }
        }
    }
}
