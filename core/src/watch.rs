//! Change notification: clients watch keys of the tree and are notified of every change to them.
//!
//! A watch ends when its client disconnects ([`crate::Input::Unwatch`]) or this instance ends.

use std::collections::BTreeMap;

use wolfpack_admin::api::Reply;
use wolfpack_database::Change;
use wolfpack_types::Seq;
use wolfpack_types::tree::{TreeChange, TreeChangeKind, check_key};
use wolfpack_types::update::Refusal;

use crate::context::Outbox;
use crate::{Core, Output};

/// Watches at a time; each change of the tree is held against all of them.
const WATCHES_MAX: usize = 256;

/// One client's watch.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Watch {
    /// Empty: the root.
    key: String,
    recursive: bool,
}

impl Watch {
    fn sees(&self, change: &TreeChange) -> bool {
        if self.key == change.key {
            return true;
        }
        let below = match change.key.strip_prefix(&self.key) {
            Some(rest) if self.key.is_empty() => rest,
            Some(rest) => match rest.strip_prefix('/') {
                Some(rest) => rest,
                None => return false,
            },
            None => return false,
        };
        // Its own set of subkeys is the key's business.
        let subkey_comes_or_goes = !below.contains('/')
            && matches!(change.what, TreeChangeKind::KeyCreated | TreeChangeKind::KeyDeleted);
        self.recursive || subkey_comes_or_goes
    }
}

/// The watches of this node's clients, by the number of their request: its changes are replies to that.
#[derive(Debug, Default)]
pub(crate) struct Watches(BTreeMap<u64, Watch>);

impl Watches {
    fn begin(&mut self, id: u64, key: &str, recursive: bool) -> Result<(), Refusal> {
        if !key.is_empty() {
            check_key(key).map_err(Refusal::Invalid)?;
        }
        if self.0.len() >= WATCHES_MAX {
            let why = format!(
                "{WATCHES_MAX} clients of this node already watch keys, which is the limit"
            );
            return Err(Refusal::Busy(why));
        }
        self.0.insert(id, Watch { key: key.to_owned(), recursive });
        Ok(())
    }

    pub(crate) fn end(&mut self, id: u64) {
        self.0.remove(&id);
    }

    /// Updates were applied.
    pub(crate) fn changed(&self, changes: &[Change], out: &mut Outbox) {
        if self.0.is_empty() {
            return;
        }
        for change in changes {
            let Change::Tree(change) = change else { continue };
            for (&id, _) in self.0.iter().filter(|(_, watch)| watch.sees(change)) {
                out.output(Output::Reply { id, reply: Reply::TreeChange(change.clone()) });
            }
        }
    }

    /// The database was replaced: what changed in between is not known.
    pub(crate) fn replaced(&self, seq: Seq, out: &mut Outbox) {
        for (&id, watch) in &self.0 {
            let change =
                TreeChange { seq: seq.0, key: watch.key.clone(), what: TreeChangeKind::Replaced };
            out.output(Output::Reply { id, reply: Reply::TreeChange(change) });
        }
    }
}

impl Core {
    /// A client wants to watch a key.
    pub(crate) fn watch(&mut self, id: u64, key: &str, recursive: bool) {
        if let Err(refusal) = self.watches.begin(id, key, recursive) {
            self.out.refuse(id, &refusal);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sees(watched: &str, recursive: bool, key: &str, what: TreeChangeKind) -> bool {
        let watch = Watch { key: watched.into(), recursive };
        watch.sees(&TreeChange { seq: 1, key: key.into(), what })
    }

    fn value() -> TreeChangeKind {
        TreeChangeKind::ValueDeleted { name: "n".into() }
    }

    #[test]
    fn a_watch_sees_its_key_and_what_is_asked_below_it() {
        assert!(sees("a/b", false, "a/b", value()));
        assert!(!sees("a/b", false, "a/b/c", value()));
        assert!(sees("a/b", true, "a/b/c", value()));
        assert!(sees("a/b", false, "a/b/c", TreeChangeKind::KeyCreated));
        assert!(!sees("a/b", false, "a/b/c/d", TreeChangeKind::KeyCreated));
        assert!(!sees("a/b", true, "a/bc", value()));
        assert!(!sees("a/b", true, "a", value()));
        assert!(sees("", true, "a", value()));
        assert!(sees("", false, "a", TreeChangeKind::KeyDeleted));
        assert!(!sees("", false, "a", value()));
    }
}
