//! Converts clones into groups that run on several nodes. A promotable one also gets a group with its
//! primary, to which constraints on the promoted role apply.

use std::collections::BTreeMap;

use roxmltree::Node;
use wolfpack_admin::replica::PROMOTED;
use wolfpack_kinds::{ip_address, primary};

use super::circles::Waits;
use super::values::{INFINITY, is_true};
use super::{Cib, CibPlace, Inherited, Member, Texts, Unit};

/// Agents and units that need Pacemaker or Corosync, by the beginning of their names.
const OF_PACEMAKER: [&str; 22] = [
    "controld",
    "dlm",
    "lvmlockd",
    "clvm",
    "cman",
    "cmirror",
    "o2cb",
    "LVM",
    "Evms",
    "CTDB",
    "ping",
    "SysInfo",
    "Health",
    "ClusterMon",
    "attribute",
    "ifspeed",
    "ethmonitor",
    "NodeUtilization",
    "storage-mon",
    "galera",
    "rabbitmq-cluster",
    "SAPHana",
];
/// File systems that several nodes can mount without a lock manager.
const OF_NETWORKS: [&str; 6] = ["nfs", "nfs4", "cifs", "ceph", "glusterfs", "tmpfs"];
const META: [&str; 10] = [
    "promotable",
    "clone-max",
    "clone-node-max",
    "master-max",
    "master-node-max",
    "promoted-max",
    "promoted-node-max",
    "globally-unique",
    "interleave",
    "notify",
];
pub(super) const PROMOTED_WORDS: [&str; 3] = ["Master", "Promoted", "promote"];

/// What a unit has if it was a clone.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cloned {
    most: Option<usize>,
    /// The member that promotes it.
    primary: Option<usize>,
}

fn is_among(word: Option<&str>, words: &[&str]) -> bool {
    word.is_some_and(|word| words.iter().any(|known| word.eq_ignore_ascii_case(known)))
}

impl<'a> Cib<'a> {
    /// Why a primitive cannot run on several nodes here.
    fn obstacle(&self, primitive: Node<'a, 'a>, promotable: bool) -> Option<String> {
        let template = primitive.attribute("template").and_then(|id| self.ids.get(id).copied());
        let [class, provider, kind] = ["class", "provider", "type"]
            .map(|name| template.unwrap_or(primitive).attribute(name).unwrap_or_default());
        let fstype = primitive
            .descendants()
            .find(|n| n.attribute("name") == Some("fstype"))
            .and_then(|n| n.attribute("value"));
        let why = match kind {
            _ if OF_PACEMAKER.iter().any(|name| kind.starts_with(name)) => {
                "needs Pacemaker or Corosync"
            }
            "IPaddr" | "IPaddr2" | "IPv6addr" => "would bring one address to several nodes",
            "Filesystem" if !is_among(fstype, &OF_NETWORKS) => {
                "needs a lock manager, unless it mounts a share"
            }
            _ if promotable
                && wolfpack_kinds::hold::obstacle(
                    &format!("{class}:{provider}:{kind}"),
                    None,
                    &Texts::new(),
                )
                .is_some() =>
            {
                "is not known to be demoted by the end of its processes; see the manual on promotable agents"
            }
            _ => return None,
        };
        Some(format!("'{kind}' {why}"))
    }

    /// # Errors
    /// Why it is left out.
    pub(super) fn convert_clone(
        &mut self,
        id: &'a str,
        element: Node<'a, 'a>,
    ) -> Result<(), String> {
        let line = self.line(element);
        let mut meta = self.pairs(element, "meta_attributes");
        let mut parameters = self.pairs(element, "instance_attributes");
        // Old CIBs have these as parameters, and with underscores.
        let is_meta =
            |name: &String, _: &mut String| META.contains(&name.replace('_', "-").as_str());
        let given = parameters.extract_if(.., is_meta).chain(meta.extract_if(.., is_meta));
        let mut own = self.defaults.clone();
        own.extend(given.map(|(name, value)| (name.replace('_', "-"), value)));
        let is_set = |name: &str| own.get(name).is_some_and(|value| is_true(value));
        let is_not_one = |name: &str| own.get(name).is_some_and(|value| value.trim() != "1");
        let promotable = element.has_tag_name("master") || is_set("promotable");
        let child = ["primitive", "group"]
            .iter()
            .find_map(|tag| self.children(element, tag).pop())
            .ok_or("it is empty")?;
        let primitives = if child.has_tag_name("group") {
            self.children(child, "primitive")
        } else {
            vec![child]
        };
        if let Some(why) =
            primitives.iter().find_map(|&primitive| self.obstacle(primitive, promotable))
        {
            return Err(why);
        } else if is_set("globally-unique") || is_not_one("clone-node-max") {
            return Err("its instances differ, or share a node".into());
        } else if promotable
            && (is_not_one("master-max") || is_not_one("promoted-max") || primitives.len() != 1)
        {
            return Err("exactly one resource on one node can be promoted".into());
        }
        self.unknown_meta(line, id, &meta);
        if is_set("notify") && !promotable {
            self.report
                .left_out(line, format!("notify of '{id}': only promotable agents are notified"));
        }
        if meta.get("ordered").is_some_and(|value| is_true(value)) {
            self.report.changed(line, format!("the instances of '{id}' start at the same time"));
        }
        meta.remove("ordered");
        let at = self.units.len();
        self.unit(id, child, &primitives, Inherited { parameters, meta });
        let place = self.places.get(id).copied().flatten();
        self.places.extend(child.attribute("id").map(|id| (id, place)));
        let first = if promotable { self.units[at].members.first().copied() } else { None };
        let primary = first.map(|member| self.promote(member, id, line));
        let most = own.get("clone-max").and_then(|most| most.trim().parse().ok());
        self.units[at].cloned = Some(Cloned { most, primary });
        Ok(())
    }

    /// Returns the new member that promotes this one.
    fn promote(&mut self, member: usize, id: &str, line: usize) -> usize {
        self.members[member].fields.insert(PROMOTED, "true".into());
        let unit = self.units.len();
        let at = self.members.len();
        let name = self.names.take(&format!("{id}-primary"), line, &mut self.report);
        let after = Waits::from([(self.members[member].unit, line)]);
        // Pacemaker's agents keep a primary where it is by its score.
        self.units.push(Unit {
            line,
            name: name.clone(),
            members: vec![at],
            after,
            stickiness: INFINITY,
            ..Unit::default()
        });
        let fields = BTreeMap::from([("type", primary::NAME.into())]);
        self.members.push(Member {
            line,
            name,
            unit,
            fields,
            parameters: Texts::new(),
            depends_on: Waits::new(),
        });
        at
    }

    pub(super) fn is_clone(&self, place: CibPlace) -> bool {
        self.units[self.unit_of(place)].cloned.is_some()
    }

    /// The primary of a promotable clone, if that role or action is meant.
    pub(super) fn in_role(&self, place: CibPlace, role: Option<&str>) -> CibPlace {
        let primary = self.units[self.unit_of(place)].cloned.and_then(|cloned| cloned.primary);
        primary.filter(|_| is_among(role, &PROMOTED_WORDS)).map_or(place, CibPlace::Member)
    }

    pub(super) fn is_about_a_primary(&self, constraint: Node<'_, '_>) -> bool {
        let mut places =
            super::drbd::named(constraint).filter_map(|id| self.places.get(id).copied().flatten());
        places.any(|place| self.in_role(place, Some("promote")) != place)
    }

    /// A colocation of which a side is all instances of a clone.
    pub(super) fn colocate_with_clone(
        &mut self,
        constraint: Node<'a, 'a>,
        places: &[CibPlace],
        score: i64,
    ) {
        match *places {
            [one, with]
                if constraint.has_attribute("with-rsc")
                    && score >= INFINITY
                    && self.is_clone(with) =>
            {
                let line = self.line(constraint);
                let one = self.unit_of(one);
                let with = self.unit_of(with);
                if one != with {
                    self.units[one].after.insert(with, line);
                }
            }
            _ => self.skip(
                constraint,
                "a clone can only be needed by another group ('needs', 'on_standby')",
            ),
        }
    }

    /// Says what becomes of an order between groups if one is a clone. False: it is left out.
    pub(super) fn orders_clone(&mut self, line: usize, before: usize, after: usize) -> bool {
        let first = &self.units[before];
        let then = &self.units[after];
        if then.cloned.is_some() && first.after.contains_key(&after) {
            self.report.left_out(
                line,
                format!("that '{}' starts after '{}', which needs it", then.name, first.name),
            );
            return false;
        }
        if first.cloned.is_some() && !then.after.contains_key(&before) {
            self.report.changed(
                line,
                format!("'{}' also runs only where '{}' does", then.name, first.name),
            );
        }
        true
    }

    /// Whether `then` is addresses that another order keeps until the demotion, because the standbys use them.
    pub(super) fn outlasts_primary(&self, order: Node<'_, '_>, then: CibPlace) -> bool {
        let keeps = |other: &Node<'_, '_>| {
            ["first", "then"].iter().all(|&side| other.attribute(side) == order.attribute(side))
                && ["first-action", "then-action"].map(|name| other.attribute(name))
                    == [Some("demote"), Some("stop")]
        };
        let members = self.members.iter().enumerate();
        let mut own = members
            .filter(|(at, m)| [CibPlace::Member(*at), CibPlace::Unit(m.unit)].contains(&then));
        own.all(|(_, m)| m.fields.get("type").is_some_and(|kind| kind == ip_address::NAME))
            && self.ids.values().any(keeps)
    }

    /// When the groups have their names and nodes.
    pub(super) fn finish_clones(&mut self) {
        for unit in self.units.iter().filter(|unit| !unit.members.is_empty()) {
            let Some(Cloned { most, primary }) = unit.cloned else { continue };
            if let Some(member) = primary {
                self.members[member].fields.insert(primary::OF, unit.name.clone());
            }
            let count = self
                .possible(unit)
                .filter(|nodes| !nodes.is_empty())
                .map_or(self.nodes.len(), |nodes| nodes.len());
            if let Some(most) = most.filter(|&most| most < count) {
                let what = format!(
                    "'{}' runs on {count} nodes, not on {most}: choose them in 'every'",
                    unit.name
                );
                self.report.changed(unit.line, what);
            }
            if primary.is_some() && unit.scores.values().any(|&score| score > 0) {
                self.report.changed(
                    unit.line,
                    format!("the scores of nodes for '{}' do not choose its primary", unit.name),
                );
            }
        }
    }
}
