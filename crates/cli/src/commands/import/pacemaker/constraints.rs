//! Converts the CIB's location, colocation and ordering constraints.

use roxmltree::Node;

use super::clones::PROMOTED_WORDS;
use super::values::{INFINITY, is_true, score};
use super::{Cib, CibPlace};

/// Several resources of a constraint.
struct Set<'a> {
    places: Vec<CibPlace>,
    /// One after the other, or each with the one before it.
    sequential: bool,
    node: Node<'a, 'a>,
}

impl<'a> Cib<'a> {
    /// What runs together first: it decides which groups the others are about.
    pub(super) fn constraints(&mut self, configuration: Node<'a, 'a>) {
        let mut all = Vec::new();
        for constraints in self.children(configuration, "constraints") {
            all.extend(self.all_children(constraints));
        }
        let (together, rest): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|c| c.has_tag_name("rsc_colocation"));
        for constraint in together {
            self.colocation(constraint);
        }
        for constraint in rest {
            match constraint.tag_name().name() {
                "rsc_location" => self.location(constraint),
                "rsc_order" => self.order(constraint),
                "rsc_ticket" => self.skip(constraint, "tickets are not supported"),
                other => self.skip(constraint, &format!("<{other}> is unknown")),
            }
        }
    }

    pub(super) fn skip(&mut self, constraint: Node<'a, 'a>, why: &str) {
        let id = constraint.attribute("id").unwrap_or_default();
        self.report.left_out(self.line(constraint), format!("constraint '{id}': {why}"));
        self.close(constraint);
    }

    /// What an id stands for; none: nothing that is here, which is said.
    fn place(&mut self, constraint: Node<'a, 'a>, id: Option<&str>) -> Option<CibPlace> {
        let found = id.and_then(|id| self.places.get(id).copied());
        if let Some(Some(place)) = found {
            return Some(place);
        }
        let shown = id.unwrap_or_default();
        let why = match found {
            Some(_) => format!("it refers to '{shown}', which is left out"),
            None if id.is_none() => "it names no resources".into(),
            None if self.several.contains_key(shown) => {
                format!("it refers to '{shown}', which stands for several resources")
            }
            None => format!("there is no resource '{shown}'"),
        };
        self.skip(constraint, &why);
        None
    }

    /// The group that a place is in.
    pub(super) fn unit_of(&self, place: CibPlace) -> usize {
        match place {
            CibPlace::Unit(unit) => self.joined(unit),
            CibPlace::Member(member) => self.joined(self.members[member].unit),
        }
    }

    /// Whether it is about roles, or about other actions than starts; says so.
    fn has_roles(&mut self, constraint: Node<'a, 'a>, node: Node<'a, 'a>) -> bool {
        let mut plain = vec!["Started", "start"];
        // A mirrored disk is promoted by being started.
        if self.is_about_a_mirror(constraint) || self.is_about_a_primary(constraint) {
            plain.extend(PROMOTED_WORDS);
        }
        for name in ["role", "rsc-role", "with-rsc-role", "first-action", "then-action", "action"] {
            let Some(value) = self.get(node, name) else { continue };
            if !plain.iter().any(|p| value.eq_ignore_ascii_case(p)) {
                let why = match value {
                    "stop" | "demote" => {
                        "it refers to stops, which always happen in the reverse order of starts"
                            .into()
                    }
                    "Slave" | "Unpromoted" => {
                        "to follow a standby, set 'needs' and 'on_standby' of the group".into()
                    }
                    _ => format!("{name}={value}: none of its resources has that role here"),
                };
                self.skip(constraint, &why);
                return true;
            }
        }
        false
    }

    /// The sets of a constraint; none: it cannot be carried over, which is said.
    fn sets(&mut self, constraint: Node<'a, 'a>) -> Option<Vec<Set<'a>>> {
        let mut sets = Vec::new();
        for set in self.children(constraint, "resource_set") {
            let node = self.referred(set)?;
            if self.has_roles(constraint, node) {
                return None;
            }
            let sequential = self.get(node, "sequential").is_none_or(is_true);
            let mut places = Vec::new();
            for one in self.children(node, "resource_ref") {
                let place = self.place(constraint, one.attribute("id"))?;
                let role = node.attribute(if constraint.has_tag_name("rsc_order") {
                    "action"
                } else {
                    "role"
                });
                places.push(self.in_role(place, role));
            }
            sets.push(Set { places, sequential, node });
        }
        Some(sets)
    }

    fn colocation(&mut self, constraint: Node<'a, 'a>) {
        if self.has_roles(constraint, constraint) {
            return;
        }
        if let Some(by) = self.get(constraint, "node-attribute").filter(|by| *by != "#uname") {
            let why = format!("it refers to nodes with the same '{by}', not to the same node");
            return self.skip(constraint, &why);
        }
        let text = self.get(constraint, "score").unwrap_or("0");
        let Some(score) = score(text) else {
            return self.skip(constraint, &format!("score '{text}' is not a number"));
        };
        let Some(sets) = self.sets(constraint) else { return };
        let places = match sets.as_slice() {
            [] => {
                let one = self.get(constraint, "rsc");
                let with = self.get(constraint, "with-rsc");
                let Some(one) = self.place(constraint, one) else { return };
                let Some(with) = self.place(constraint, with) else { return };
                let role = |name| constraint.attribute(name);
                vec![self.in_role(one, role("rsc-role")), self.in_role(with, role("with-rsc-role"))]
            }
            // Each is bound to what other sets have, and there are none.
            [only] if !only.sequential => {
                return self.skip(constraint, "its resources do not depend on each other");
            }
            all => all.iter().flat_map(|set| set.places.clone()).collect(),
        };
        if places.iter().any(|&place| self.is_clone(place)) {
            return self.colocate_with_clone(constraint, &places, score);
        }
        let units: Vec<usize> = places.into_iter().map(|place| self.unit_of(place)).collect();
        let Some((&first, others)) = units.split_first().filter(|(_, o)| !o.is_empty()) else {
            return;
        };
        if score >= INFINITY {
            others.iter().for_each(|&other| self.join(constraint, first, other));
        } else if score < 0 {
            self.apart(constraint, &units, score);
        } else {
            self.skip(
                constraint,
                "a finite score for running together: put the resources into one group, or leave \
                 them apart",
            );
        }
    }

    /// Two groups become one, which has the name of the one that comes first in the file.
    fn join(&mut self, constraint: Node<'a, 'a>, a: usize, b: usize) {
        let a = self.joined(a);
        let b = self.joined(b);
        let into = a.min(b);
        let from = a.max(b);
        if into == from {
            return;
        }
        let line = self.line(constraint);
        let name = self.units[into].name.clone();
        let other = self.units[from].name.clone();
        let what = format!("'{other}' is in group '{name}', since it must run on the same node");
        self.report.changed(line, what);
        let gone = std::mem::take(&mut self.units[from]);
        self.units[from].joined = Some(into);
        let unit = &mut self.units[into];
        unit.members.extend(gone.members);
        unit.after.extend(gone.after);
        unit.classes.extend(gone.classes);
        unit.priority = unit.priority.max(gone.priority);
        unit.stickiness = unit.stickiness.saturating_add(gone.stickiness).min(INFINITY);
    }

    fn apart(&mut self, constraint: Node<'a, 'a>, units: &[usize], score: i64) {
        let Some(id) = self.id(constraint) else { return };
        let line = self.line(constraint);
        let class: String = id
            .chars()
            .map(|c| if c.is_ascii_alphanumeric() { c } else { '-' })
            .skip_while(|c| *c == '-')
            .take(63)
            .collect();
        let class = if class.is_empty() { "apart".to_owned() } else { class };
        for &unit in units {
            self.units[unit].classes.insert(class.clone());
        }
        if score <= -INFINITY {
            let what = format!("anti-affinity '{class}' is ignored if no other node is left");
            self.report.changed(line, what);
        }
    }

    fn location(&mut self, constraint: Node<'a, 'a>) {
        let id = constraint.attribute("id").unwrap_or_default();
        if id.starts_with("cli-") {
            let why = "it remains from a manual move, which creates no constraint here";
            return self.skip(constraint, why);
        }
        if id.starts_with("drbd-fence-by-handler") {
            let why = "DRBD's handler made it, so a copy is outdated: let it resynchronise first";
            return self.skip(constraint, why);
        }
        if constraint.has_attribute("rsc-pattern") {
            return self.skip(constraint, "it refers to resources by a pattern: set each group");
        }
        if self.has_roles(constraint, constraint) {
            return;
        }
        let Some(units) = self.units_of_location(constraint) else { return };
        let units = self.units_in_role(&units, constraint);
        let rules = self.children(constraint, "rule");
        if rules.is_empty() {
            let node = self.get(constraint, "node");
            let text = self.get(constraint, "score").unwrap_or("0");
            let Some(node) = node else {
                return self.skip(constraint, "it names no node");
            };
            if !self.nodes.contains(&node) {
                // Removed since, or a remote node or guest.
                self.close(constraint);
                let what = format!("constraints for node '{node}', which is not a member there");
                return self.once(self.line(constraint), what);
            }
            return self.prefer(constraint, &units, &[node], text);
        }
        for rule in rules {
            let Some(rule) = self.referred(rule) else { continue };
            if self.has_roles(constraint, rule) {
                return;
            }
            if self.ping_rule(constraint, rule) {
                continue;
            }
            let text = self.get(rule, "score").unwrap_or("0");
            match self.named_nodes(rule) {
                Some(nodes) => {
                    self.prefer(constraint, &self.units_in_role(&units, rule), &nodes, text)
                }
                None => {
                    let id = constraint.attribute("id").unwrap_or_default();
                    let why = "a rule about more than names of nodes (#uname)";
                    self.report.left_out(self.line(rule), format!("constraint '{id}': {why}"));
                    self.close(rule);
                }
            }
        }
    }

    fn units_in_role(&self, units: &[usize], element: Node<'_, '_>) -> Vec<usize> {
        let in_role =
            |&unit| self.unit_of(self.in_role(CibPlace::Unit(unit), element.attribute("role")));
        units.iter().map(in_role).collect()
    }

    /// A location may be about one resource, about a set, and about what a template or tag stands for.
    fn units_of_location(&mut self, constraint: Node<'a, 'a>) -> Option<Vec<usize>> {
        let sets = self.sets(constraint)?;
        if !sets.is_empty() {
            let places = sets.iter().flat_map(|set| set.places.clone());
            return Some(places.map(|place| self.unit_of(place)).collect());
        }
        let id = self.get(constraint, "rsc");
        let several = id.and_then(|id| self.several.get(id).cloned());
        let ids = several.map_or_else(|| vec![id], |ids| ids.into_iter().map(Some).collect());
        let mut units = Vec::new();
        for id in ids {
            units.push(self.place(constraint, id).map(|place| self.unit_of(place))?);
        }
        Some(units)
    }

    fn prefer(&mut self, constraint: Node<'a, 'a>, units: &[usize], nodes: &[&str], text: &str) {
        let Some(score) = score(text) else {
            return self.skip(constraint, &format!("score '{text}' is not a number"));
        };
        if score < 0 && score > -INFINITY {
            return self.skip(constraint, "a negative finite score: preferred owners replace it");
        }
        for &unit in units {
            for &node in nodes {
                // Several about one node add up, and never stays never.
                let sum = self.units[unit].scores.entry(node.to_owned()).or_insert(0);
                let never = *sum < 0 || score < 0;
                *sum = if never { -INFINITY } else { (*sum + score).min(INFINITY) };
            }
        }
    }

    /// The nodes for which a rule holds that is about their names alone.
    fn named_nodes(&mut self, rule: Node<'a, 'a>) -> Option<Vec<&'a str>> {
        let any = self.get(rule, "boolean-op").is_some_and(|op| op.eq_ignore_ascii_case("or"));
        let mut names = Vec::new();
        for part in self.all_children(rule) {
            let [attribute, operation, value] =
                ["attribute", "operation", "value"].map(|name| self.get(part, name));
            let is = match operation? {
                "eq" => true,
                "ne" => false,
                _ => return None,
            };
            if !part.has_tag_name("expression") || attribute != Some("#uname") {
                return None;
            }
            // Names are compared as texts whatever type is said.
            self.get(part, "type");
            names.push((is, value?));
        }
        let holds = |node: &&str| {
            let mut each = names.iter().map(|(is, name)| *is == (name == node));
            if any { each.any(|holds| holds) } else { each.all(|holds| holds) }
        };
        (!names.is_empty()).then(|| self.nodes.iter().copied().filter(holds).collect())
    }

    fn order(&mut self, constraint: Node<'a, 'a>) {
        if self.has_roles(constraint, constraint) {
            return;
        }
        let kind = self.get(constraint, "kind");
        let optional = self.get(constraint, "score").and_then(score) == Some(0);
        match kind.map(str::to_ascii_lowercase).as_deref() {
            Some("serialize") => {
                return self.skip(constraint, "starts that only must not happen at the same time");
            }
            Some("optional") => return self.optional(constraint),
            None if optional => return self.optional(constraint),
            _ => {}
        }
        if self.get(constraint, "symmetrical").is_some_and(|v| !is_true(v)) {
            let id = constraint.attribute("id").unwrap_or_default();
            let what = format!("constraint '{id}' also orders stops, in reverse");
            self.report.changed(self.line(constraint), what);
        }
        let Some(sets) = self.sets(constraint) else { return };
        let line = self.line(constraint);
        if sets.is_empty() {
            let first = self.get(constraint, "first");
            let then = self.get(constraint, "then");
            let Some(first) = self.place(constraint, first) else { return };
            let Some(then) = self.place(constraint, then) else { return };
            let action = constraint.attribute("first-action");
            let then = self.in_role(then, constraint.attribute("then-action").or(action));
            let promotes = self.in_role(first, action) != first;
            let first = self.in_role(first, action);
            if promotes
                && self.unit_of(first) == self.unit_of(then)
                && self.outlasts_primary(constraint, then)
            {
                self.report.changed(
                    line,
                    "the address starts before the promotion, so that it stops after the demotion",
                );
                return self.follows(line, then, first);
            }
            return self.follows(line, first, then);
        }
        let mut before: Vec<CibPlace> = Vec::new();
        for set in sets {
            if self.get(set.node, "require-all").is_some_and(|v| !is_true(v)) {
                return self
                    .skip(constraint, "sets of which one is enough: depends_on = [\"a|b\"]");
            }
            for &place in &set.places {
                before.iter().for_each(|&first| self.follows(line, first, place));
                if set.sequential {
                    before = vec![place];
                }
            }
            if !set.sequential && !set.places.is_empty() {
                before = set.places;
            }
        }
    }

    fn optional(&mut self, constraint: Node<'a, 'a>) {
        let why = "an optional order, which only applies if both start at the same time: here one would \
             never start without the other";
        self.skip(constraint, why);
    }

    /// Within a group a dependency; else the one group waits for the other.
    fn follows(&mut self, line: usize, first: CibPlace, then: CibPlace) {
        let before = self.unit_of(first);
        let after = self.unit_of(then);
        if before != after {
            if self.orders_clone(line, before, after) {
                self.units[after].after.entry(before).or_insert(line);
            }
            return;
        }
        // A clone that became a resource of the group has its place there.
        if let (CibPlace::Member(member), CibPlace::Unit(unit)) = (first, then)
            && self.members[member].unit == unit
        {
            return;
        }
        // Of a former group the last one is online when all are, and the first one waits for all.
        let end = |place, last: bool| match place {
            CibPlace::Member(member) => Some(member),
            CibPlace::Unit(unit) => {
                let mut own = self.members.iter().enumerate().filter(|(_, m)| m.unit == unit);
                if last { own.next_back() } else { own.next() }.map(|(i, _)| i)
            }
        };
        if let (Some(first), Some(then)) = (end(first, true), end(then, false))
            && first != then
        {
            self.members[then].depends_on.entry(first).or_insert(line);
        }
    }
}
