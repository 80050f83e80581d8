//! Looks up objects by name, and suggests a similar existing name if there is no match.

use wolfpack_types::disks::Disk;
use wolfpack_types::facts::{Content, Fact, Readiness, Subject};
use wolfpack_types::objects::{Group, Node, Resource};
use wolfpack_types::tree::{Precondition, TreeValue};
use wolfpack_types::update::Refusal;
use wolfpack_types::{NodeId, Seq};

use super::Database;

/// Names longer than any valid one are not compared: the distance costs length times length.
const COMPARED_BYTES_MAX: usize = 63;

impl Database {
    /// # Errors
    /// [`Refusal::Unknown`], with the name that may have been meant.
    pub fn group_by_name(&self, name: &str) -> Result<&Group, Refusal> {
        let all = || self.groups.values();
        self.index
            .group(name)
            .and_then(|id| self.groups.get(&id))
            .ok_or_else(|| unknown("group", name, all().map(|g| g.name.as_str())))
    }

    /// # Errors
    /// [`Refusal::Unknown`], with the name that may have been meant.
    pub fn resource_by_name(&self, name: &str) -> Result<&Resource, Refusal> {
        let all = || self.resources.values();
        self.index
            .resource(name)
            .and_then(|id| self.resources.get(&id))
            .ok_or_else(|| unknown("resource", name, all().map(|r| r.name.as_str())))
    }

    /// Whether programs keep something under this key of the tree.
    pub fn is_key(&self, key: &str) -> bool {
        self.tree.get(key).is_some()
    }

    /// Whether more than half of what fits into the tree is free.
    pub fn tree_has_plenty_of_room(&self) -> bool {
        self.tree.has_plenty_of_room()
    }

    /// The content of a value of the tree.
    pub fn content(&self, key: &str, name: &str) -> Option<&TreeValue> {
        self.tree.value(key, name).map(|v| &v.value)
    }

    /// None: the fact is not recorded.
    pub fn get<S: Subject, T: Content>(&self, fact: Fact<S, T>, subject: S) -> Option<T::Read<'_>> {
        let (key, name) = fact.place(subject);
        fact.read(self.content(&key, &name)?)
    }

    /// A list that is not recorded is empty.
    pub fn entries<S: Subject>(&self, fact: Fact<S, Vec<String>>, subject: S) -> &[String] {
        self.get(fact, subject).unwrap_or_default()
    }

    /// What a node has reported, and the update that has recorded it.
    pub fn dated_entries(&self, fact: Readiness, node: NodeId) -> (&[String], Seq) {
        let (key, name) = fact.place(node);
        let changed = self.tree.value(&key, &name).map(|value| value.changed);
        (self.entries(fact, node), changed.unwrap_or_default())
    }

    /// The precondition that a fact is still as in this copy.
    pub fn unchanged<S: Subject, T: Content>(&self, fact: Fact<S, T>, subject: S) -> Precondition {
        let (key, name) = fact.place(subject);
        match self.content(&key, &name).cloned() {
            Some(value) => Precondition::ValueEquals { key: key.into(), name: name.into(), value },
            None => Precondition::ValueAbsent { key: key.into(), name: name.into() },
        }
    }

    /// A disk of the cluster; none if there is none of this name, or what is in its place in the tree
    /// is no disk.
    pub fn disk(&self, name: &str) -> Option<Disk> {
        let key = Disk::key(name);
        Disk::from_tree(name, |value| Some(&self.tree.value(&key, value)?.value)).ok()
    }

    /// # Errors
    /// [`Refusal::Unknown`], with the name that may have been meant.
    pub fn node_by_name(&self, name: &str) -> Result<&Node, Refusal> {
        let all = || self.nodes.values();
        all()
            .find(|n| n.name == name)
            .ok_or_else(|| unknown("node", name, all().map(|n| n.name.as_str())))
    }
}

/// A refusal that helps: "did you mean", or what there is.
pub fn unknown<'a>(
    what: &str,
    name: &str,
    known: impl Iterator<Item = &'a str> + Clone,
) -> Refusal {
    let shown: String = name.chars().take(80).flat_map(char::escape_debug).collect();
    Refusal::Unknown { what: what.into(), name: shown, hint: hint(name, known) }
}

fn hint<'a>(name: &str, known: impl Iterator<Item = &'a str> + Clone) -> String {
    const LISTED: usize = 8;
    // What is further away was not meant.
    let most = 1.max(name.len() / 3);
    let meant: Vec<char> = name.to_lowercase().chars().take(COMPARED_BYTES_MAX + 1).collect();
    let best = (name.len() <= COMPARED_BYTES_MAX)
        .then(|| known.clone().filter_map(|k| Some((distance(&meant, k, most)?, k))).min())
        .flatten();
    if let Some((_, best)) = best {
        return format!("; did you mean '{best}'?");
    }
    let listed: Vec<_> = known.clone().take(LISTED + 1).collect();
    match listed.len() {
        0 => "; none exists yet".into(),
        1..=LISTED => format!("; existing: {}", listed.join(", ")),
        _ => String::new(),
    }
}

/// Edit distance (Levenshtein) from a name in small letters, without regard to case; none beyond `most`: a
/// cluster has thousands of names, and most of them are given up after a letter or two.
fn distance(a: &[char], b: &str, most: usize) -> Option<usize> {
    if b.len() < a.len().saturating_sub(most) {
        return None;
    }
    let b: Vec<char> = b.to_lowercase().chars().collect();
    if a.len().abs_diff(b.len()) > most {
        return None;
    }
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.iter().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, y) in b.iter().enumerate() {
            let replace = diagonal + usize::from(x != y);
            diagonal = row[j + 1];
            row[j + 1] = replace.min(row[j] + 1).min(diagonal + 1);
        }
        if row.iter().min().is_none_or(|least| *least > most) {
            return None;
        }
    }
    row.last().copied().filter(|away| *away <= most)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distance_counts_edits() {
        let distance = |a: &str, b, most| {
            let a: Vec<char> = a.chars().collect();
            distance(&a, b, most)
        };
        assert_eq!(distance("web", "web", 3), Some(0));
        assert_eq!(distance("wbe", "web", 3), Some(2));
        assert_eq!(distance("wbe", "web", 1), None);
        assert_eq!(distance("", "web", 3), Some(3));
        assert_eq!(distance("web1", "WEB", 1), Some(1));
    }

    #[test]
    fn hints_name_the_nearest_or_list_what_there_is() {
        let known = ["web", "mail"];
        assert_eq!(hint("wep", known.into_iter()), "; did you mean 'web'?");
        assert_eq!(hint("database", known.into_iter()), "; existing: web, mail");
        assert_eq!(hint("web", [].into_iter()), "; none exists yet");
        assert_eq!(hint(&"x".repeat(100_000), known.into_iter()), "; existing: web, mail");
    }
}
