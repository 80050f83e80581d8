//! Cluster key change: the sequence of states that all nodes' key files pass through, and the
//! replacement of a key file.
//!
//! Two nodes can communicate if each accepts the key that the other uses. All nodes therefore
//! complete one step before any takes the next. Each step specifies the content of the file, not an
//! edit to it. A change that was interrupted at any point, on any nodes, is completed by starting
//! it again.

use std::io;
use std::path::Path;

use wolfpack_host::replace_file;
use wolfpack_types::security::SecretKey;
use zeroize::Zeroizing;

use super::{ClusterKey, hex};

impl ClusterKey {
    /// What all nodes are to have, one after the other, until they have the new key alone. This is what one
    /// of them has now.
    #[must_use]
    pub fn ways_to(&self, new: &SecretKey) -> Vec<Self> {
        let old = self.used().0;
        let new = new.0;
        // Left by a change that was broken off: some may use the one, and some the other.
        let level = self.also.is_some().then(|| self.clone());
        let steps = [(old, Some(new)), (new, Some(old)), (new, None)];
        level.into_iter().chain(steps.map(|(key, also)| self.changed(key, also))).collect()
    }

    /// The key in use.
    #[must_use]
    pub fn used(&self) -> SecretKey {
        SecretKey(*self.key)
    }

    /// The key that is accepted beside it.
    #[must_use]
    pub fn also(&self) -> Option<SecretKey> {
        self.also.as_ref().map(|key| SecretKey(**key))
    }

    /// Whether this is one key alone, of no former cluster: what a change begins with.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.also.is_none() && self.id == super::first_id(&self.key)
    }

    /// Whether a node that has these keys and one that has those accept each other's.
    #[must_use]
    pub fn understands(&self, other: &Self) -> bool {
        let accepts = |a: &Self, b: &Self| a.key == b.key || a.also.as_ref() == Some(&b.key);
        self.id == other.id && accepts(self, other) && accepts(other, self)
    }

    /// The text of a key file.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut text = Zeroizing::new(String::with_capacity(super::FILE_BYTES_MAX));
        text.push_str(&hex::encode(self.key.as_slice()));
        if let Some(also) = &self.also {
            text.push_str("\nalso ");
            text.push_str(&hex::encode(also.as_slice()));
        }
        text.push_str("\ncluster ");
        text.push_str(&self.id.to_string());
        text.push('\n');
        text
    }

    /// Replaces a key file as a whole: a power cut leaves the one or the other.
    ///
    /// # Errors
    /// It cannot be written; then it is as it was.
    pub fn replace(&self, path: &Path) -> io::Result<()> {
        replace_file(path, self.to_text().as_bytes(), 0o600)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// Has nodes take the steps until `left` single ones are taken, in an order that begins with `first`;
    /// all must understand each other all the time.
    fn change(nodes: &mut [ClusterKey; 3], by: usize, new: u8, first: usize, left: usize) {
        let steps = nodes[by].ways_to(&SecretKey([new; 32]));
        let takes = steps.iter().flat_map(|step| (0..3).map(move |n| ((first + n) % 3, step)));
        for (n, step) in takes.take(left) {
            assert!(nodes[n].understands(step), "a node would refuse the step");
            nodes[n] = step.clone();
            for (a, b) in [(0, 1), (0, 2), (1, 2)] {
                assert!(nodes[a].understands(&nodes[b]), "by {by}, first {first}, left {left}");
            }
        }
    }

    #[test]
    fn a_change_that_was_broken_off_anywhere_can_be_ended_by_anyone() {
        for (broken, first) in (0..=9).flat_map(|left| (0..3).map(move |first| (left, first))) {
            for (again, by) in (0..=12).flat_map(|left| (0..3).map(move |by| (left, by))) {
                let mut nodes = [1; 3].map(|_| ClusterKey::from_bytes([1; 32]));
                change(&mut nodes, 0, 2, first, broken);
                // Another one begins, and is broken off as well.
                change(&mut nodes, by, 3, 1, again);
                change(&mut nodes, (by + 1) % 3, 4, 2, usize::MAX);
                let done = nodes[0].changed([4; 32], None);
                assert!(nodes.iter().all(|node| *node == done));
            }
        }
    }

    #[test]
    fn a_file_is_replaced_whole_and_read_back() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        let first = ClusterKey::from_bytes([1; 32]);
        for key in first.ways_to(&SecretKey([2; 32])) {
            key.replace(&path).unwrap();
            assert!(ClusterKey::load(&path).unwrap() == key);
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing is left behind");
        first.replace(&dir.path().join("no/key")).unwrap_err();
    }
}
