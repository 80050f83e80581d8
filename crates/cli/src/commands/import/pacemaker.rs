//! Imports Pacemaker's CIB. Its resources and groups become groups with resources. Resources that
//! must run together (`INFINITY`) become one group, since that is what a group means; other
//! constraints become group properties. The history (`status`) is not read.
//!
//! A file is rejected only if it is not a CIB or if Pacemaker rejects it too (a duplicate id). An
//! unusable line is omitted and reported, as is everything that the importer never read (see
//! `element`).

mod alerts;
mod circles;
mod clones;
mod constraints;
mod drbd;
mod element;
mod ping;
mod primitive;
mod times;
mod values;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use roxmltree::{Document, Node, ParsingOptions};
use wolfpack_admin::instances::{ALL, EVERY, NEEDS};
use wolfpack_kinds::primary;

use super::{Imported, Names, Networks, Report, list, object};
use crate::commands::resource_type::outside_note;
use crate::declared::{Declared, Wrong};
use crate::lines::Lines;
use circles::Waits;
use values::{INFINITY, is_true, score};

/// Elements, texts and comments, at most.
const NODES_MAX: u32 = 2_000_000;
/// The priority of a group that has none of its own, and the highest.
const PRIORITY: i64 = 2000;
const PRIORITY_MAX: i64 = 3000;

type Texts = BTreeMap<String, String>;

/// Something of the CIB that constraints name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CibPlace {
    /// A primitive or a group of its own.
    Unit(usize),
    /// A resource in a group.
    Member(usize),
}

/// A group as the CIB has it; a primitive alone is one too.
#[derive(Debug, Default)]
struct Unit {
    line: usize,
    name: String,
    members: Vec<usize>,
    /// What it became one group with.
    joined: Option<usize>,
    /// Scores of the nodes; below zero: never there.
    scores: BTreeMap<String, i64>,
    /// Groups that start before it.
    after: Waits,
    classes: BTreeSet<String>,
    /// The highest of its resources'.
    priority: Option<i64>,
    stickiness: i64,
    cloned: Option<clones::Cloned>,
}

/// A resource.
#[derive(Debug)]
struct Member {
    line: usize,
    name: String,
    unit: usize,
    fields: BTreeMap<&'static str, String>,
    /// Parameters of its agent.
    parameters: Texts,
    depends_on: Waits,
}

/// What the resources of a group have, unless they say otherwise.
#[derive(Debug, Default)]
struct Inherited {
    parameters: Texts,
    meta: Texts,
}

/// The CIB while it is read.
struct Cib<'a> {
    lines: Lines,
    networks: &'a Networks,
    /// Elements by their id, for references.
    ids: BTreeMap<&'a str, Node<'a, 'a>>,
    taken: element::Taken<'a>,
    /// What was left out, with all lines that have it.
    causes: BTreeMap<String, BTreeSet<usize>>,
    nodes: Vec<&'a str>,
    /// Groups run only where they are told to.
    opt_in: bool,
    /// What all resources have, unless they say otherwise.
    defaults: Texts,
    /// By id; none: it was left out, which has been said.
    places: BTreeMap<&'a str, Option<CibPlace>>,
    /// What templates and tags stand for.
    several: BTreeMap<&'a str, Vec<&'a str>>,
    drbd: Vec<drbd::Drbd<'a>>,
    /// The node attributes of the ping resources that were converted.
    pings: Vec<String>,
    units: Vec<Unit>,
    members: Vec<Member>,
    names: Names,
    report: Report,
    wrong: Vec<Wrong>,
}

/// Reads a CIB.
pub(super) fn read(text: &str, networks: &Networks) -> Result<Imported, Vec<Wrong>> {
    if !text.trim_start().starts_with('<') {
        let what = "this is not XML: 'cibadmin --query' and 'pcs cluster cib' print the CIB";
        return Err(vec![(1, what.into())]);
    }
    let options = ParsingOptions { nodes_limit: NODES_MAX, ..ParsingOptions::default() };
    let document = Document::parse_with_options(text, options).map_err(|e| {
        let line = usize::try_from(e.pos().row).unwrap_or(1);
        vec![(line, format!("this is not XML: {e}"))]
    })?;
    let root = document.root_element();
    let configuration = if root.has_tag_name("configuration") {
        Some(root)
    } else {
        root.children().find(|n| n.has_tag_name("configuration") && root.has_tag_name("cib"))
    };
    let Some(configuration) = configuration else {
        return Err(vec![(1, "this is not a CIB: it has no <cib> with a <configuration>".into())]);
    };
    // References have ids of others.
    let defines = |n: &Node<'_, '_>| !n.has_tag_name("obj_ref") && !n.has_tag_name("resource_ref");
    let ids = configuration.descendants().filter(defines);
    let mut cib = Cib {
        lines: Lines::new(text),
        networks,
        ids: ids.filter_map(|n| Some((n.attribute("id")?, n))).collect(),
        taken: element::Taken::default(),
        causes: BTreeMap::new(),
        nodes: Vec::new(),
        opt_in: false,
        defaults: Texts::new(),
        places: BTreeMap::new(),
        several: BTreeMap::new(),
        drbd: drbd::clones(configuration),
        pings: Vec::new(),
        units: Vec::new(),
        members: Vec::new(),
        names: Names::default(),
        report: Report::default(),
        wrong: Vec::new(),
    };
    cib.options(configuration);
    cib.nodes(configuration);
    for resources in cib.children(configuration, "resources") {
        for element in cib.all_children(resources) {
            cib.resource(element);
        }
    }
    cib.place_clones();
    // A template that nothing is made from says nothing.
    let unused = cib.several.iter().filter(|(_, users)| users.is_empty());
    let unused: Vec<_> = unused.filter_map(|(id, _)| cib.ids.get(id).copied()).collect();
    unused.into_iter().for_each(|template| cib.close(template));
    cib.constraints(configuration);
    cib.unread(configuration);
    if cib.wrong.is_empty() { Ok(cib.finish()) } else { Err(cib.wrong) }
}

impl<'a> Cib<'a> {
    fn line(&self, node: Node<'_, '_>) -> usize {
        self.lines.of(node.range().start)
    }

    /// The id of an element; one without cannot be named by anything, and is left out.
    fn id(&mut self, node: Node<'a, 'a>) -> Option<&'a str> {
        let id = node.attribute("id").filter(|id| !id.is_empty());
        if id.is_none() {
            self.once(self.line(node), format!("a <{}> without an id", node.tag_name().name()));
            self.close(node);
        }
        id
    }

    fn options(&mut self, configuration: Node<'a, 'a>) {
        for config in self.children(configuration, "crm_config") {
            let options = self.pairs(config, "cluster_property_set");
            self.opt_in = options.get("symmetric-cluster").is_some_and(|v| !is_true(v));
            let known =
                ["symmetric-cluster", "dc-version", "cluster-infrastructure", "cluster-name"];
            let rest: Vec<&str> =
                options.keys().map(String::as_str).filter(|k| !known.contains(k)).collect();
            if !rest.is_empty() {
                let what = format!(
                    "cluster options ({}): quorum and leases have their own rules, see 'wolfpack \
                     quorum explain'",
                    rest.join(", ")
                );
                self.report.left_out(self.line(config), what);
            }
        }
        for defaults in self.children(configuration, "rsc_defaults") {
            self.defaults = self.pairs(defaults, "meta_attributes");
            let meta = self.defaults.clone();
            self.unknown_meta(self.line(defaults), "all resources", &meta);
        }
        self.alerts(configuration);
        let others = [
            ("op_defaults", "defaults of operations: agents recommend their own times"),
            ("fencing-topology", "configure fencing for each node in [[peer.fence]]"),
            ("acls", "users get rights by groups of the system, such as wolfpack-viewer"),
            ("tags", "tags are not supported"),
        ];
        for (tag, why) in others {
            for found in self.children(configuration, tag) {
                if found.children().any(|n| n.is_element()) {
                    self.report.left_out(self.line(found), why);
                }
                let tags = found.children().filter(|n| n.has_tag_name("tag"));
                for (id, tag) in tags.filter_map(|tag| Some((tag.attribute("id")?, tag))) {
                    let inside = tag.children().filter_map(|n| n.attribute("id"));
                    self.several.insert(id, inside.collect());
                }
                self.close(found);
            }
        }
    }

    fn nodes(&mut self, configuration: Node<'a, 'a>) {
        let all = self.children(configuration, "nodes");
        let all: Vec<_> = all.into_iter().flat_map(|n| self.children(n, "node")).collect();
        for node in all {
            let line = self.line(node);
            let Some(name) = self.get(node, "uname") else {
                self.once(line, "a <node> without a uname");
                continue;
            };
            // Schemas before 2.0 say "normal".
            let kind = self.get(node, "type").unwrap_or("member");
            if !["member", "normal"].contains(&kind) {
                self.report.left_out(line, format!("node '{name}' is not a full member"));
                self.close(node);
                continue;
            }
            self.nodes.push(name);
            let marks = self.pairs(node, "instance_attributes");
            let (standby, rest): (Vec<_>, Vec<_>) =
                marks.iter().partition(|(name, _)| name.as_str() == "standby");
            if standby.iter().any(|(_, v)| is_true(v)) {
                let what = format!("node '{name}' is on standby: 'wolfpack node pause {name}'");
                self.report.left_out(line, what);
            }
            if !rest.is_empty() {
                let rest: Vec<&str> = rest.iter().map(|(name, _)| name.as_str()).collect();
                let what = format!("node attributes ({}) are not supported", rest.join(", "));
                self.once(line, what);
            }
            if !self.pairs(node, "utilization").is_empty() {
                let what =
                    format!("capacity of node '{name}': 'wolfpack node set {name} --capacity N'");
                self.report.left_out(line, what);
            }
        }
    }

    /// An element of `<resources>`.
    fn resource(&mut self, element: Node<'a, 'a>) {
        let tag = element.tag_name().name();
        let line = self.line(element);
        let Some(id) = self.id(element) else { return };
        if tag == "template" {
            // What is in it is asked for by the resources that are made from it.
            self.several.entry(id).or_default();
            return;
        }
        if self.places.contains_key(id) {
            return self.wrong.push((line, format!("there are two resources '{id}'")));
        }
        if self.ping(element) {
            return;
        }
        match tag {
            "primitive" => self.unit(id, element, &[element], Inherited::default()),
            "group" => {
                let members = self.children(element, "primitive");
                self.unit(id, element, &members, Inherited::default());
            }
            _ if self.is_drbd(element) => self.close(element),
            _ => {
                let converted = match tag {
                    "clone" | "master" => self.convert_clone(id, element),
                    "bundle" => {
                        Err("container bundles are not supported: use 'generic-service' resources"
                            .into())
                    }
                    _ => Err("this kind of resource is unknown".into()),
                };
                let Err(why) = converted else { return };
                self.report.left_out(line, format!("{tag} '{id}': {why}"));
                let inside = element.descendants().filter_map(|n| n.attribute("id"));
                self.places.extend(inside.map(|id| (id, None)));
                self.close(element);
            }
        }
    }

    /// A group with these resources, each of which starts after the one before it.
    fn unit(
        &mut self,
        id: &'a str,
        element: Node<'a, 'a>,
        primitives: &[Node<'a, 'a>],
        mut inherited: Inherited,
    ) {
        let at = self.units.len();
        let line = self.line(element);
        self.units.push(Unit { line, name: id.to_owned(), ..Unit::default() });
        let grouped = element.has_tag_name("group");
        if grouped {
            inherited.parameters.extend(self.pairs(element, "instance_attributes"));
            let meta = self.pairs(element, "meta_attributes");
            self.unknown_meta(line, id, &meta);
            inherited.meta.extend(meta);
        }
        let is_off = |name: &str| inherited.meta.get(name).is_some_and(|v| !is_true(v));
        let ordered = !is_off("ordered");
        if is_off("collocated") {
            let what = format!("collocated=false of '{id}': a group always runs on one node");
            self.report.changed(line, what);
        }
        let mut before: Option<usize> = None;
        for &primitive in primitives {
            let Some(own) = self.id(primitive) else { continue };
            if grouped && self.places.contains_key(own) {
                let what = format!("there are two resources '{own}'");
                self.wrong.push((self.line(primitive), what));
                continue;
            }
            let Some(mut member) = self.primitive(own, primitive, at, &inherited) else {
                self.places.insert(own, None);
                self.close(primitive);
                continue;
            };
            if ordered {
                member.depends_on.extend(before.map(|before| (before, member.line)));
            }
            before = Some(self.members.len());
            self.units[at].members.push(self.members.len());
            self.places.insert(own, Some(CibPlace::Member(self.members.len())));
            self.members.push(member);
        }
        let place = (!self.units[at].members.is_empty()).then_some(CibPlace::Unit(at));
        self.places.insert(id, place);
    }

    /// What a resource wants for its group as a whole: the stickiness of all adds up.
    fn count_for_group(&mut self, meta: &Texts, unit: usize) {
        let get = |name: &str| meta.get(name).and_then(|v| score(v));
        let unit = &mut self.units[unit];
        unit.priority = unit.priority.max(Some(get("priority").unwrap_or(0)));
        let stickiness = get("resource-stickiness").unwrap_or(0);
        unit.stickiness = unit.stickiness.saturating_add(stickiness).clamp(-INFINITY, INFINITY);
    }

    /// The unit that stands for all that became one group with this one.
    fn joined(&self, mut unit: usize) -> usize {
        while let Some(next) = self.units[unit].joined {
            unit = next;
        }
        unit
    }

    /// Groups and resources wait for each other in one direction only.
    fn open_circles(&mut self) {
        let mut waits: Vec<Waits> =
            self.units.iter_mut().map(|u| std::mem::take(&mut u.after)).collect();
        for (line, who, whom) in circles::cut(&mut waits) {
            let who = &self.units[who].name;
            let whom = &self.units[whom].name;
            let what = format!("that group '{who}' starts after '{whom}', which waits for it");
            self.report.left_out(line, what);
        }
        self.units.iter_mut().zip(waits).for_each(|(unit, waits)| unit.after = waits);
        let mut waits: Vec<Waits> =
            self.members.iter_mut().map(|m| std::mem::take(&mut m.depends_on)).collect();
        for (line, who, whom) in circles::cut(&mut waits) {
            let who = &self.members[who].name;
            let whom = &self.members[whom].name;
            let what = format!("that '{who}' starts after '{whom}', which waits for it");
            self.report.left_out(line, what);
        }
        self.members.iter_mut().zip(waits).for_each(|(member, waits)| member.depends_on = waits);
    }

    /// Makes the groups and resources.
    fn finish(mut self) -> Imported {
        self.open_circles();
        self.say_causes();
        let mut declared = Declared::default();
        let mut taken = Names::default();
        for unit in self.units.iter_mut().filter(|unit| !unit.members.is_empty()) {
            unit.name = taken.take(&unit.name, unit.line, &mut self.report);
        }
        self.finish_clones();
        let priorities = self.priorities();
        for unit in self.units.iter().filter(|unit| !unit.members.is_empty()) {
            if self.possible(unit).is_none() {
                let what = format!("no node may run '{}' there, but all may here", unit.name);
                self.report.changed(unit.line, what);
            }
            let fields = self.group_fields(unit, &priorities);
            declared.groups.insert(unit.name.clone(), object(unit.line, fields));
        }
        for member in &self.members {
            let unit = &self.units[self.joined(member.unit)];
            let mut fields = member.fields.clone();
            let names = member.depends_on.keys().map(|&m| &self.members[m].name);
            fields.insert("depends_on", list(names));
            fields.insert("group", unit.name.clone());
            fields.insert(
                "possible_owners",
                list(self.possible(unit).filter(|_| unit.cloned.is_none()).unwrap_or_default()),
            );
            let what = format!("resource '{}' in group '{}'", member.name, unit.name);
            self.report.carried.push((member.line, what));
            let parameters = member.parameters.iter().map(|(k, v)| (k.as_str(), v.clone()));
            let all: BTreeMap<&str, String> = parameters.chain(fields).collect();
            if let Some(note) =
                all.get("type").and_then(|kind| outside_note(&member.name, kind, &BTreeMap::new()))
            {
                self.report.changed(member.line, note);
            }
            declared.resources.insert(member.name.clone(), object(member.line, all));
        }
        Imported { declared, report: self.report }
    }

    /// Where a unit can run; an empty list: everywhere; none: nowhere.
    fn possible(&self, unit: &Unit) -> Option<Vec<&'a str>> {
        let promotes =
            unit.members.iter().all(|&m| self.members[m].fields.contains_key(primary::OF));
        let may = |n: &&str| match unit.scores.get(*n) {
            Some(&score) => score >= 0,
            None => !self.opt_in || promotes,
        };
        let possible: Vec<&str> = self.nodes.iter().copied().filter(may).collect();
        if possible.len() == self.nodes.len() {
            return Some(Vec::new());
        }
        Some(possible).filter(|nodes| !nodes.is_empty())
    }

    /// Priorities as they are here. Those that would be out of range are numbered anew, in the same order.
    fn priorities(&mut self) -> BTreeMap<i64, i64> {
        let units = self.units.iter().filter(|unit| !unit.members.is_empty());
        let all: BTreeSet<i64> =
            units.filter_map(|unit| unit.priority).filter(|p| *p != 0).collect();
        if all.iter().all(|p| (1 - PRIORITY..=PRIORITY_MAX - PRIORITY).contains(p)) {
            return all.into_iter().map(|p| (p, PRIORITY + p)).collect();
        }
        let (below, above): (Vec<i64>, Vec<i64>) = all.into_iter().partition(|p| *p < 0);
        let below = below.into_iter().rev().zip((1..PRIORITY).rev().chain(std::iter::repeat(1)));
        let ups = PRIORITY + 1..=PRIORITY_MAX;
        let above = above.into_iter().zip(ups.chain(std::iter::repeat(PRIORITY_MAX)));
        let what = "priorities are renumbered from 1 to 3000, in the same order";
        self.report.changed(1, what);
        below.chain(above).collect()
    }

    fn group_fields(
        &self,
        unit: &Unit,
        priorities: &BTreeMap<i64, i64>,
    ) -> BTreeMap<&'static str, String> {
        let mut preferred: Vec<(&String, i64)> =
            unit.scores.iter().filter(|(_, s)| **s > 0).map(|(n, s)| (n, *s)).collect();
        preferred.sort_by_key(|(_, score)| Reverse(*score));
        // It goes back where the best node is worth more than the next one and staying there.
        let possible = self.possible(unit).unwrap_or_default();
        let of = |n: &&str| unit.scores.get(*n).copied().unwrap_or(0);
        let may = |n: &&&str| possible.is_empty() || possible.contains(*n);
        let mut scores: Vec<i64> = self.nodes.iter().filter(may).map(of).collect();
        scores.sort_unstable_by_key(|score| Reverse(*score));
        let back = match scores.as_slice() {
            [best, next, ..] => *best > next.saturating_add(unit.stickiness),
            _ => false,
        };
        let priority = unit.priority.and_then(|p| priorities.get(&p));
        let before = |clones: bool| {
            let all = unit.after.keys().map(|&u| &self.units[self.joined(u)]);
            list(
                all.filter(|u| u.cloned.is_some() == clones)
                    .map(|u| &u.name)
                    .collect::<BTreeSet<_>>(),
            )
        };
        let mut fields = BTreeMap::from([
            ("priority", priority.map(ToString::to_string).unwrap_or_default()),
            ("after", before(false)),
            (NEEDS, before(true)),
        ]);
        fields.extend(match unit.cloned {
            Some(_) => vec![(EVERY, if possible.is_empty() { ALL.into() } else { list(possible) })],
            None => vec![
                ("preferred", list(preferred.into_iter().map(|(n, _)| n))),
                ("failback", if back { "immediate".into() } else { String::new() }),
                ("anti_affinity", list(&unit.classes)),
            ],
        });
        fields
    }
}
