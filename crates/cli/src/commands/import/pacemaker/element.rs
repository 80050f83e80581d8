//! Tracks which attributes and children of CIB elements the importer has read. Anything left unread
//! at the end is reported, including features of later Pacemaker versions.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use roxmltree::{Node, NodeId};

use super::Cib;
use super::values::score;

/// Attributes that ask for nothing.
const SILENT: [&str; 3] = ["id", "id-ref", "description"];

/// What was asked for.
#[derive(Debug, Default)]
pub(super) struct Taken<'a> {
    attributes: HashSet<(NodeId, &'a str)>,
    elements: HashSet<NodeId>,
    /// Carried over or left out as a whole, which has been said.
    closed: HashSet<NodeId>,
}

impl<'a> Cib<'a> {
    /// An attribute.
    pub(super) fn get(&mut self, node: Node<'a, 'a>, name: &'static str) -> Option<&'a str> {
        self.taken.attributes.insert((node.id(), name));
        node.attribute(name)
    }

    /// The children of a tag.
    pub(super) fn children(&mut self, node: Node<'a, 'a>, tag: &str) -> Vec<Node<'a, 'a>> {
        let all: Vec<_> = node.children().filter(|n| n.has_tag_name(tag)).collect();
        self.taken.elements.extend(all.iter().map(Node::id));
        all
    }

    /// All children that are elements.
    pub(super) fn all_children(&mut self, node: Node<'a, 'a>) -> Vec<Node<'a, 'a>> {
        let all: Vec<_> = node.children().filter(Node::is_element).collect();
        self.taken.elements.extend(all.iter().map(Node::id));
        all
    }

    /// Nothing more is to be said of an element and what is in it.
    pub(super) fn close(&mut self, node: Node<'a, 'a>) {
        self.taken.elements.insert(node.id());
        self.taken.closed.insert(node.id());
    }

    /// The names and values in the sets of this tag; the set of the highest score wins, then the first. Sets
    /// and pairs may refer to others. Sets with rules are left out.
    pub(super) fn pairs(&mut self, node: Node<'a, 'a>, tag: &str) -> BTreeMap<String, String> {
        let mut pairs = BTreeMap::new();
        let mut sets = Vec::new();
        for set in self.children(node, tag) {
            let Some(set) = self.referred(set) else { continue };
            let rank = self.get(set, "score").and_then(score).unwrap_or(0);
            sets.push((std::cmp::Reverse(rank), set));
        }
        sets.sort_by_key(|(rank, _)| *rank);
        for (_, set) in sets {
            if set.children().any(|n| n.has_tag_name("rule")) {
                let what = "values with a rule are not supported";
                self.report.left_out(self.line(set), what);
                self.close(set);
                continue;
            }
            for pair in self.children(set, "nvpair") {
                let Some(target) = self.referred(pair) else { continue };
                let own = self.get(pair, "name");
                let value = self.get(target, "value").unwrap_or_default();
                match own.or_else(|| self.get(target, "name")) {
                    Some(name) => {
                        pairs.entry(name.to_owned()).or_insert_with(|| value.to_owned());
                    }
                    None => self.once(self.line(pair), "an <nvpair> without a name"),
                }
            }
        }
        pairs
    }

    /// The element itself, or the one that it refers to.
    pub(super) fn referred(&mut self, node: Node<'a, 'a>) -> Option<Node<'a, 'a>> {
        let Some(id) = self.get(node, "id-ref") else { return Some(node) };
        let tag = node.tag_name().name();
        let found = self.ids.get(id).copied().filter(|n| n.has_tag_name(tag));
        match found {
            Some(found) => drop(self.taken.elements.insert(found.id())),
            None => self.once(self.line(node), format!("there is no <{tag}> with the id '{id}'")),
        }
        found
    }

    /// Reports what was never asked for, below an element that was.
    pub(super) fn unread(&mut self, root: Node<'a, 'a>) {
        let mut below = vec![root];
        while let Some(node) = below.pop() {
            if self.taken.closed.contains(&node.id()) {
                continue;
            }
            let tag = node.tag_name().name();
            let line = self.line(node);
            for attribute in node.attributes() {
                let name = attribute.name();
                let value = attribute.value();
                let known =
                    SILENT.contains(&name) || self.taken.attributes.contains(&(node.id(), name));
                if !known {
                    self.once(line, format!("{name}=\"{value}\" of <{tag}> has no equivalent"));
                }
            }
            for child in node.children().filter(Node::is_element) {
                if self.taken.elements.contains(&child.id()) {
                    below.push(child);
                } else {
                    let inner = child.tag_name().name();
                    let what = format!("<{inner}> in <{tag}> has no equivalent");
                    self.once(self.line(child), what);
                }
            }
        }
    }

    /// Something that was left out and may be so a thousand times: it is said at its first line.
    pub(super) fn once(&mut self, line: usize, cause: impl Into<String>) {
        self.causes.entry(cause.into()).or_default().insert(line);
    }

    /// Reports what was noted by [`Self::once`].
    pub(super) fn say_causes(&mut self) {
        for (cause, lines) in std::mem::take(&mut self.causes) {
            let lines: BTreeSet<usize> = lines;
            let more = match lines.len() {
                0 | 1 => String::new(),
                n => format!(" (and in {} more lines)", n - 1),
            };
            self.report.left_out(lines.first().copied().unwrap_or(1), cause + &more);
        }
    }
}
