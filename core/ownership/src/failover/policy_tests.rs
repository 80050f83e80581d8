//! Runs the policy corpus, `core/ownership/tests/policy/TOPIC/CASE.txt`. Each case has a cluster, events, and
//! the failover manager's decisions with their reasons. Unindented lines are written by hand.
//! Indented lines are the expected output: regenerate them with `WOLFPACK_BLESS=1` and check them
//! in review.
//!
//! Planning is repeated until nothing changes: owners release the groups that must move, and groups
//! come online on their new nodes. Every case also checks that this terminates. See
//! `core/ownership/tests/policy/README.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use wolfpack_admin::api::Request;
use wolfpack_control::translate;
use wolfpack_database::fixtures::{ballot, cluster};
use wolfpack_database::{Database, new_resource};
use wolfpack_types::condition::ConcernKind;
use wolfpack_types::event::{Cause, Proof};
use wolfpack_types::facts::{
    DOUBTS, LACKED_DATA, LOCAL_DATA, MISSING_DISKS, REACHES, Readiness, SHORT_OF,
};
use wolfpack_types::objects::{Cluster, Node, ResourceState, ResourceType, Wanted};
use wolfpack_types::policy::Decision;
use wolfpack_types::update::{LogEntry, Update};
use wolfpack_types::{
    GroupId, Guid, Incarnation, Instant, Member, Members, NodeId, NodeInc, ResourceId, Rules,
    StoreId, View, VoteTable,
};

use super::{
    AfterFailure, LocalTime, Nodes, Plan, Returned, Silences, Situation, Trouble, after_failure,
    plan, random_for,
};

/// A plan that is not done after so many rounds never will be.
const ROUNDS_MAX: usize = 50;
/// 2026-01-05 12:00:00 UTC, a Monday; local time is UTC here.
const START_WALL_MS: u64 = 1_767_614_400_000;

struct World {
    db: Database,
    view: View,
    now: Instant,
    wall_ms: u64,
    not_before: BTreeMap<NodeId, Instant>,
    dead: BTreeMap<NodeInc, Proof>,
    leaving: BTreeSet<NodeId>,
    returned: BTreeMap<NodeId, Returned>,
    expected: BTreeMap<NodeId, Instant>,
    cut_off: super::cut_off::CutOff,
    made: u128,
    random: u64,
    out: String,
}

impl World {
    fn new() -> Self {
        let view = View {
            ballot: ballot(4),
            members: Members::default(),
            former: BTreeSet::new(),
            witness_in: false,
            votes: VoteTable::default(),
            prev_votes: None,
            base_seq: Default::default(),
            witness: None,
            forces: Vec::new(),
        };
        Self {
            db: Database::default(),
            view,
            now: Instant(1_000_000_000_000),
            wall_ms: START_WALL_MS,
            not_before: BTreeMap::new(),
            dead: BTreeMap::new(),
            leaving: BTreeSet::new(),
            returned: BTreeMap::new(),
            expected: BTreeMap::new(),
            cut_off: Default::default(),
            made: 100,
            random: 7,
            out: String::new(),
        }
    }

    fn say(&mut self, line: impl AsRef<str>) {
        // Writing to a String does not fail.
        let _ = writeln!(self.out, "    {}", line.as_ref());
    }

    fn apply(&mut self, update: Update) -> Result<(), String> {
        self.db.check(&update).map_err(|e| e.to_string())?;
        let entry = LogEntry {
            ballot: ballot(1),
            seq: self.db.seq().next(),
            wall_ms: self.wall_ms,
            request: None,
            update,
            cause: None,
        };
        self.db.apply(&entry).outcome.map_err(|e| e.to_string())
    }

    fn node(&self, name: &str) -> NodeId {
        self.db.node_by_name(name).unwrap_or_else(|e| panic!("{e}")).id
    }

    fn group(&self, name: &str) -> GroupId {
        self.db.group_by_name(name).unwrap_or_else(|e| panic!("{e}")).id
    }

    fn ask(&mut self, request: &Request) -> Result<(), String> {
        let up: BTreeSet<NodeId> = self.view.members.keys().copied().collect();
        self.made += 1;
        let update = translate(&self.db, &up, request, self.made).map_err(|e| e.to_string())?;
        let update = update.expect("an update");
        self.db.check(&update).map_err(|e| e.to_string())?;
        if matches!(update, Update::MoveGroup { .. }) {
            self.tell(&update);
        }
        self.apply(update)
    }

    fn joins(&mut self, node: NodeId) {
        let inc = Incarnation(self.db.seq().0 + 1);
        self.view.members.insert(node, Member { inc, store: StoreId::default() });
        self.not_before.remove(&node);
        self.leaving.remove(&node);
    }

    fn goes(&mut self, node: NodeId) -> Option<NodeInc> {
        let member = self.view.members.remove(&node)?;
        self.returned.remove(&node);
        Some(NodeInc::new(node, member.inc))
    }

    fn pass(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        self.wall_ms += seconds * 1000;
    }

    /// One line written by hand.
    fn line(&mut self, line: &str) {
        let words: Vec<&str> = line.split_whitespace().collect();
        match *words.as_slice() {
            ["nodes", ref names @ ..] => self.nodes(names),
            ["group", name, "on", at, ref properties @ ..] => self.make_group(name, at, properties),
            ["resource", name, "in", group, ref properties @ ..] => {
                self.make_resource(name, group, properties);
            }
            ["down", ref names @ ..] => {
                for name in names {
                    let node = self.node(name);
                    self.goes(node);
                }
            }
            ["node", name, property] if property.contains('=') => {
                let set = pairs(&[property]);
                let request = Request::NodeSet { node: name.into(), set, expect: BTreeMap::new() };
                self.ask(&request).unwrap();
            }
            ["cluster", ref properties @ ..] => {
                let set = pairs(properties);
                self.ask(&Request::ClusterSet { set, expect: BTreeMap::new() }).unwrap();
            }
            ["lacks", node, ref disks @ ..] => self.says(node, MISSING_DISKS, disks),
            ["doubts", node, group] => self.says(node, DOUBTS, &[&format!("{group} a file")]),
            ["short", node, ref of @ ..] => self.says(node, SHORT_OF, of),
            ["random", seed] => self.random = seed.parse().expect("a number"),
            ["time", hour] => {
                let (hour, minute) = hour.split_once(':').expect("HH:MM");
                let minutes = 60 * hour.parse::<u64>().unwrap() + minute.parse::<u64>().unwrap();
                self.wall_ms = START_WALL_MS / 86_400_000 * 86_400_000 + minutes * 60_000;
            }
            _ => self.event(&words),
        }
    }

    fn nodes(&mut self, names: &[&str]) {
        let nodes: Vec<Node> = (1..)
            .zip(names)
            .map(|(id, name)| Node::new(NodeId::new(id).unwrap(), (*name).into()))
            .collect();
        let ids: Vec<NodeId> = nodes.iter().map(|n| n.id).collect();
        let model: Cluster = cluster(2).cluster().cloned().expect("a cluster");
        self.apply(Update::CreateCluster { cluster: model, nodes }).unwrap();
        self.apply(wolfpack_database::level::first(wolfpack_types::VersionRange::OWN.max)).unwrap();
        ids.into_iter().for_each(|id| self.joins(id));
    }

    /// A group with one resource, which has its name: possible owners and weight are properties of
    /// resources.
    fn make_group(&mut self, name: &str, at: &str, properties: &[&str]) {
        self.ask(&Request::GroupCreate { group: name.into(), preferred: vec![], every: None })
            .unwrap();
        let id = self.group(name);
        self.make_resource(name, name, &[]);
        self.set(name, properties).unwrap();
        if at != "nobody" {
            let node = self.node(at);
            let owner = NodeInc::new(node, self.view.members[&node].inc);
            let (cause, decision) = (Cause::Created, Decision::default());
            let after = self.db.groups()[&id].owned_since;
            self.apply(Update::AssignOwner { group: id, owner, cause, decision, after }).unwrap();
        }
        self.apply(Update::SetGroupWanted { group: id, wanted: Wanted::Online }).unwrap();
    }

    /// Properties of a group, and of the resource that has its name.
    fn set(&mut self, name: &str, properties: &[&str]) -> Result<(), String> {
        let mut of_group = pairs(properties);
        let of_resource: BTreeMap<_, _> = ["possible_owners", "weight"]
            .into_iter()
            .filter_map(|key| of_group.remove_entry(key))
            .collect();
        let expect = BTreeMap::new();
        if !of_resource.is_empty() {
            let (resource, expect) = (name.into(), expect.clone());
            self.ask(&Request::ResourceSet { resource, set: of_resource, expect })?;
        }
        if !of_group.is_empty() {
            self.ask(&Request::GroupSet { group: name.into(), set: of_group, expect })?;
        }
        Ok(())
    }

    fn make_resource(&mut self, name: &str, group: &str, properties: &[&str]) {
        self.made += 1;
        let (kind, key, value) = match name.strip_prefix("disk-") {
            Some(disk) => (ResourceType::parse("physical-disk").unwrap(), "disk", disk),
            None => (ResourceType::parse("generic-application").unwrap(), "command", "/bin/true"),
        };
        let set = BTreeMap::from([(key.into(), value.into())]);
        let id = ResourceId(Guid(self.made));
        let mut made = new_resource(id, name, self.group(group), kind, vec![], set);
        made.wanted = Wanted::Online;
        self.apply(Update::CreateResource(made)).unwrap();
        if !properties.is_empty() {
            let set = pairs(properties);
            let resource = name.into();
            self.ask(&Request::ResourceSet { resource, set, expect: BTreeMap::new() }).unwrap();
        }
    }

    /// Something happens; then everything that follows.
    fn event(&mut self, words: &[&str]) {
        let before: BTreeMap<_, _> = self.places();
        let asked = match *words {
            ["node", name, what] => {
                self.on_node(name, what);
                Ok(())
            }
            ["power-cut", "back", ref names @ ..] => {
                let all: Vec<NodeId> = self.view.members.keys().copied().collect();
                let back: BTreeSet<NodeId> = names.iter().map(|name| self.node(name)).collect();
                for &node in &all {
                    self.goes(node);
                    self.not_before.insert(node, self.now);
                }
                self.pass(60);
                back.iter().for_each(|&n| self.joins(n));
                let away = all.into_iter().filter(|n| !back.contains(n));
                self.expected = away.map(|n| (n, self.now)).collect();
                Ok(())
            }
            ["power-cut"] => {
                let all: Vec<NodeId> = self.view.members.keys().copied().collect();
                for &node in &all {
                    self.goes(node);
                }
                for resource in self.db.resources_mut().values_mut() {
                    resource.state = ResourceState::Offline;
                    resource.condition = Default::default();
                }
                self.pass(60);
                all.into_iter().for_each(|n| self.joins(n));
                Ok(())
            }
            ["pass", seconds] => {
                self.pass(seconds.parse().expect("seconds"));
                Ok(())
            }
            ["move", group] => {
                self.ask(&Request::GroupMove { group: group.into(), to: None, force: false })
            }
            ["move", group, to, "--force"] => self.ask(&Request::GroupMove {
                group: group.into(),
                to: Some(to.into()),
                force: true,
            }),
            ["move", group, to] => self.ask(&Request::GroupMove {
                group: group.into(),
                to: Some(to.into()),
                force: false,
            }),
            ["set", name, ref properties @ ..] => self.set(name, properties),
            ["online", group] => self.ask(&Request::GroupOnline { group: group.into() }),
            ["offline", group] => self.ask(&Request::GroupOffline { group: group.into() }),
            ["reaches", node, resource] => {
                self.says(node, REACHES, &[]);
                self.says(node, REACHES, &[resource]);
                Ok(())
            }
            ["writes", node, group] => {
                let entry = format!("{} /var/lib/{group}", self.group(group));
                self.says(node, LOCAL_DATA, &[&entry]);
                Ok(())
            }
            ["unmounted", node, group] => {
                let entry = format!("{} mount /nas", self.group(group));
                self.says(node, LACKED_DATA, &[&entry]);
                Ok(())
            }
            ["start", resource] => self.ask(&Request::ResourceOnline { resource: resource.into() }),
            ["cut-off", resource] => {
                let id = self.db.resource_by_name(resource).unwrap().id;
                let condition = &mut self.db.resources_mut().get_mut(&id).unwrap().condition;
                condition.concerns = ConcernKind::CutOff.of(Some("no server answers".into()));
                Ok(())
            }
            ["stopped", resource, "until", ref next @ ..] => {
                self.stop(resource);
                for update in self.planned().updates {
                    self.apply(update).unwrap();
                }
                return self.event(next);
            }
            ["stopped", resource] => {
                self.stop(resource);
                Ok(())
            }
            ["load", resource, load] => {
                let (id, group) = {
                    let r = self.db.resource_by_name(resource).unwrap();
                    (r.id, r.group)
                };
                let by = self.db.groups()[&group].owner.expect("an owner");
                let load = load.parse().expect("a number");
                let update = Update::ResourceLoad { resource: id, by, load };
                self.db.apply_volatile(&update);
                Ok(())
            }
            ["fail", resource] => self.resource_fails(Trouble {
                resource,
                ran: true,
                unfit: false,
                ..Trouble::default()
            }),
            ["no-start", resource] => self.resource_fails(Trouble {
                resource,
                ran: false,
                unfit: false,
                ..Trouble::default()
            }),
            ["unfit", resource] => self.resource_fails(Trouble {
                resource,
                ran: false,
                unfit: true,
                ..Trouble::default()
            }),
            _ => panic!("not understood: {words:?}"),
        };
        if let Err(why) = asked {
            self.say(format!("refused: {why}"));
        }
        self.play();
        if self.places() == before {
            self.say("nothing moves");
        }
    }

    fn on_node(&mut self, name: &str, what: &str) {
        let node = self.node(name);
        let request = |drain| Request::NodePause { node: name.into(), drain };
        match what {
            // Its lease is over: how long that is waited for is not a matter of policy.
            "fails" => {
                self.goes(node).expect("it is up");
                self.not_before.insert(node, self.now);
            }
            "proven-dead" => {
                let instance = self.goes(node).expect("it is up");
                self.dead.insert(instance, Proof::Fenced);
            }
            "frozen" => {
                self.goes(node).expect("it is up");
                self.not_before.insert(node, self.now + Duration::from_secs(10));
            }
            "returns" => {
                self.joins(node);
                self.expected.remove(&node);
            }
            "restarts" => {
                self.goes(node).expect("it is up");
                self.joins(node);
            }
            "leaves" => {
                self.leaving.insert(node);
                self.play();
                self.goes(node).expect("it is up");
                self.leaving.remove(&node);
                self.not_before.insert(node, self.now);
            }
            "pauses" => self.ask(&request(false)).unwrap(),
            "drains" => self.ask(&request(true)).unwrap(),
            "resumes" => self.ask(&Request::NodeResume { node: name.into() }).unwrap(),
            "evicted" => self.ask(&Request::NodeEvict { node: name.into() }).unwrap(),
            _ => panic!("not understood: node {name} {what}"),
        }
    }

    /// What a machine says that it misses.
    fn says(&mut self, node: &str, fact: Readiness, words: &[&str]) {
        let entries = words.iter().map(|&word| word.to_owned()).collect();
        self.apply(fact.update(self.node(node), entries)).unwrap();
    }

    /// Beyond its restarts: what its owner proposes then.
    fn resource_fails(&mut self, trouble: Trouble<'_>) -> Result<(), String> {
        let name = trouble.resource;
        let resource = self.db.resource_by_name(name).map_err(|e| e.to_string())?;
        let (id, group) = (resource.id, &self.db.groups()[&resource.group]);
        let (members, nobody) = (self.view.members.keys().copied().collect(), BTreeSet::new());
        let nodes = Nodes::new(&self.db, &members, &nobody, self.wall_ms);
        let from = group.owner.expect("an owner").node;
        let random = random_for(self.random, group.id);
        let wall_ms = self.wall_ms;
        let update = match after_failure(&self.db, &nodes, group, from, trouble, wall_ms, random) {
            AfterFailure::Move(to, decision) => {
                let cause = Cause::ResourceFailed { resource: name.into() };
                Update::MoveGroup { group: group.id, to, cause, decision }
            }
            AfterFailure::Stay(why) => {
                let text = format!("{}: stays failed: {why}", group.name);
                let (group, since) = (group.id, group.owned_since);
                self.say(text);
                Update::GroupFailed { group, since, resource: id, why }
            }
        };
        if matches!(update, Update::MoveGroup { .. }) {
            self.tell(&update);
        }
        self.apply(update)
    }

    fn places(&self) -> BTreeMap<String, (Option<NodeInc>, Wanted, bool, Option<String>)> {
        let place = |g: &wolfpack_types::objects::Group| {
            (g.owner, g.wanted, g.preempted.is_some(), g.failed.clone())
        };
        self.db.groups().values().map(|g| (g.name.clone(), place(g))).collect()
    }

    fn note_returned(&mut self) {
        let takes = |n: &NodeId| self.db.takes(*n) && !self.leaving.contains(n);
        for (&n, m) in self.view.members.iter().filter(|(n, _)| takes(n)) {
            let new = Returned { inc: m.inc, at: self.now, seq: self.db.seq() };
            self.returned.entry(n).or_insert(new);
        }
        let db = &self.db;
        self.returned.retain(|n, _| db.takes(*n));
    }

    fn stop(&mut self, resource: &str) {
        let id = self.db.resource_by_name(resource).unwrap().id;
        let resource = self.db.resources_mut().get_mut(&id).unwrap();
        resource.state = ResourceState::Online;
        resource.condition.concerns =
            ConcernKind::Other.of(Some(wolfpack_types::condition::STOPPED_ON_REQUEST.into()));
    }

    fn planned(&mut self) -> Plan {
        let situation = Situation {
            now: self.now,
            database: &self.db,
            view: &self.view,
            not_before: &self.not_before,
            silences: &Silences::default(),
            short_gain: Duration::ZERO,
            bounds: &BTreeMap::new(),
            dead: &self.dead,
            leaving: &self.leaving,
            returned: &self.returned,
            expected: &self.expected,
            local: LocalTime { wall_ms: self.wall_ms, ahead_s: 0 },
            random: self.random,
            rules: &Rules::ALL,
        };
        let mut plan = plan(&situation);
        self.cut_off.plan(&situation, &mut plan);
        super::plan_stopped(&situation, &mut plan);
        plan
    }

    /// Plans, and does what is planned, until nothing more is.
    fn play(&mut self) {
        for _ in 0..ROUNDS_MAX {
            self.note_returned();
            let plan = self.planned();
            for node in plan.waits.keys() {
                let text = format!("waits for the lease of {}", self.db.node_name(*node));
                self.say(text);
            }
            for update in plan.updates.clone() {
                self.tell(&update);
                self.apply(update).unwrap();
            }
            let released = self.release();
            self.start();
            if plan.updates.is_empty() && !released {
                if plan.waits.is_empty() {
                    self.check_room();
                }
                return;
            }
        }
        panic!("the plan never ends; so far:\n{}", self.out);
    }

    /// Nobody makes room that is not needed.
    fn check_room(&self) {
        let members = self.view.members.keys().copied().collect();
        let nodes = Nodes::new(&self.db, &members, &self.leaving, self.wall_ms);
        for group in self.db.groups().values().filter(|g| g.preempted.is_some()) {
            let owner = group.owner.filter(|o| self.view.has(*o) && self.db.takes(o.node));
            let stays = self.db.in_maintenance(group) || group.wanted == Wanted::Offline;
            let idle = owner.is_some_and(|o| nodes.fits(group, o.node)) && !stays;
            assert!(!idle, "there is room for {}, so far:\n{}", group.name, self.out);
        }
    }

    /// Owners that are up end what is to move.
    fn release(&mut self) -> bool {
        let going = self.db.groups().values().filter(|g| g.moving.is_some() && !g.released);
        let going: Vec<_> = going
            .filter_map(|g| Some((g.id, g.owner.filter(|o| self.view.has(*o))?, g.owned_since)))
            .collect();
        for &(group, by, since) in &going {
            self.apply(Update::GroupOffline { group, by, since }).unwrap();
        }
        !going.is_empty()
    }

    /// What is wanted comes online at its owner, unless it waits for another group.
    fn start(&mut self) {
        for _ in 0..self.db.groups().len() {
            let groups: Vec<_> = self.db.groups().values().cloned().collect();
            for group in groups {
                let Some(by) = group.owner.filter(|o| self.view.has(*o)) else { continue };
                let runs = group.wanted == Wanted::Online
                    && group.preempted.is_none()
                    && self.db.waits_for(&group).is_none();
                let members: Vec<_> =
                    self.db.resources_in(group.id).map(|r| (r.id, r.wanted)).collect();
                for (resource, wanted) in members {
                    let is_leaving =
                        group.released && self.db.has_lasting_stop(&self.db.resources()[&resource]);
                    let starts = runs && wanted == Wanted::Online && !is_leaving;
                    let state = if starts { ResourceState::Online } else { ResourceState::Offline };
                    let why = String::new();
                    self.db.apply_volatile(&Update::ResourceState {
                        resource,
                        by,
                        state,
                        why,
                        condition: Default::default(),
                    });
                }
            }
        }
    }

    fn tell(&mut self, update: &Update) {
        if let Update::PreemptGroup { group, by, .. } = update {
            let name = self.db.group_name(*group);
            let priority = |id: &GroupId| self.db.groups()[id].policy.priority;
            assert!(
                by.is_none_or(|by| priority(&by) > priority(group)),
                "{name} makes room for its like"
            );
            return match by.map(|id| self.db.group_name(id)) {
                Some(by) => self.say(format!("{name}: gives way to {by}")),
                None => self.say(format!("{name}: there is capacity again")),
            };
        }
        let (group, to, cause, decision) = match update {
            Update::AssignOwner { group, owner, cause, decision, .. } => {
                (group, owner.node, cause, decision)
            }
            Update::MoveGroup { group, to, cause, decision } => (group, *to, cause, decision),
            Update::SetResourceWanted { resource, wanted: Wanted::Offline } => {
                return self.say(format!("{}: stays stopped", self.db.resources()[resource].name));
            }
            Update::Tree(_) => return,
            other => panic!("not to be planned: {other:?}"),
        };
        let group = &self.db.groups()[group];
        // A move was told when it began.
        if group.released && group.moving.as_ref().is_some_and(|m| m.to == to) {
            return;
        }
        let name = |n: NodeId| self.db.node_name(n);
        let from = group.owner.map_or_else(|| "nowhere".into(), |o| name(o.node));
        let mut lines = vec![
            format!("{}: {from} -> {}, because {}", group.name, name(to), cause.in_words(name)),
            format!("  {}: {}", name(to), decision.because.in_words()),
        ];
        lines.extend(
            decision
                .rejected
                .iter()
                .map(|(n, why)| format!("  not {}: {}", name(*n), why.in_words())),
        );
        lines.into_iter().for_each(|line| self.say(line));
    }

    /// Moves by administrators are no plan: they are told by where the group is now.
    fn summary(&self) -> String {
        let groups = self.db.groups().values().map(|g| {
            let at = g.owner.map_or_else(|| "nowhere".into(), |o| self.db.node_name(o.node));
            let state = match () {
                () if g.failed.is_some() => " (failed)".into(),
                () if g.wanted == Wanted::Offline => " (offline)".into(),
                () if g.preempted.is_some() => " (gives way)".into(),
                () if !g.owner.is_some_and(|o| self.view.has(o)) => " (lost)".into(),
                () => self
                    .db
                    .waits_for(g)
                    .map_or_else(String::new, |other| format!(" (waits for {})", other.name)),
            };
            format!("{}={at}{state}", g.name)
        });
        let mut groups: Vec<String> = groups.collect();
        groups.sort();
        groups.join(" ")
    }
}

fn pairs(words: &[&str]) -> BTreeMap<String, String> {
    let pair = |word: &&str| word.split_once('=').map(|(k, v)| (k.to_owned(), v.to_owned()));
    words.iter().map(|w| pair(w).unwrap_or_else(|| panic!("'{w}' is no KEY=VALUE"))).collect()
}

/// The case with its answers as they are now.
pub(super) fn run(text: &str) -> String {
    let mut world = World::new();
    for line in text.lines().filter(|l| !l.starts_with(' ')) {
        let _ = writeln!(world.out, "{line}");
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let said = [
            "nodes ",
            "group ",
            "resource ",
            "down ",
            "random ",
            "time ",
            "cluster ",
            "lacks ",
            "doubts ",
        ];
        let is_property = line.starts_with("node ") && line.contains('=');
        let is_event = !is_property && !said.iter().any(|s| line.starts_with(s));
        if is_event && !world.out.contains("\n    ") {
            // What the cluster is like before the first event has come about by itself.
            world.note_returned();
            world.start();
        }
        world.line(line);
        if is_event {
            let summary = world.summary();
            world.say(summary);
        }
    }
    world.out
}

fn cases(directory: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            cases(&path, found);
        } else if path.extension().is_some_and(|e| e == "txt") {
            found.push(path);
        }
    }
}

#[test]
fn the_corpus_is_decided_as_written() {
    let mut found = Vec::new();
    cases(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/policy"), &mut found);
    found.sort();
    assert!(found.len() >= 250, "cases are missing: {}", found.len());
    let bless = std::env::var_os("WOLFPACK_BLESS").is_some();
    let mut wrong = Vec::new();
    for path in &found {
        let text = std::fs::read_to_string(path).unwrap();
        let now = std::panic::catch_unwind(|| run(&text));
        let Ok(now) = now else {
            wrong.push(format!("{}: could not be played", path.display()));
            continue;
        };
        assert_eq!(now, run(&text), "{}: the same case, another plan", path.display());
        if now == text {
            continue;
        }
        if bless {
            std::fs::write(path, now).unwrap();
        } else {
            wrong.push(format!("{} is decided otherwise now:\n{now}", path.display()));
        }
    }
    let advice = "if that is right: WOLFPACK_BLESS=1 cargo test -p wolfpack-ownership --lib corpus";
    assert!(wrong.is_empty(), "{}\n{advice}", wrong.join("\n"));
}
