//! Mirrored disks, read from the tree: which nodes have a good copy for a group, and which updates
//! the locker refuses (P12).
//!
//! The nodes' `wolfpack-mirror` and administrators change a mirror's record. The core only resets it, in a forced
//! quorum.

use std::collections::BTreeSet;

use wolfpack_admin::copies::{left_in_words, to_go};
use wolfpack_admin::mirror::{CopyState, Good, MIRRORS_KEY, Mirror, MirrorRecord, PLAN_VALUE};
use wolfpack_admin::replica;
use wolfpack_types::codec::DecodeError;
use wolfpack_types::disks::DISKS_KEY;
use wolfpack_types::objects::Resource;
use wolfpack_types::policy::Rejection;
use wolfpack_types::store::Snapshot;
use wolfpack_types::tree::{Precondition, Transaction, TreeOp};
use wolfpack_types::update::{LogEntry, Refusal, Update};
use wolfpack_types::{Force, GroupId, NodeId};

use super::Database;
use super::check::invalid;
use super::key::SEPARATOR;

fn name_below<'a>(above: &str, key: &'a str) -> Option<&'a str> {
    key.strip_prefix(above)?.strip_prefix('/').filter(|name| !name.contains('/'))
}

/// The name of the mirror that this key of the tree would keep.
pub fn mirror_name(key: &str) -> Option<&str> {
    name_below(MIRRORS_KEY, key)
}

impl Database {
    /// Brings the index in line with a mirror of the tree that may have changed.
    pub(super) fn reindex_mirror(&mut self, key: &str) {
        let Some(name) = mirror_name(key) else { return };
        if self.content(key, PLAN_VALUE).is_none() {
            self.index.mirrors.remove(name);
            return;
        }
        let mirror = Mirror::from_tree(name, |value| self.content(key, value));
        self.index.mirrors.insert(name.to_owned(), mirror);
    }

    /// The mirrors of a whole and checked copy. Its other rows are not read: that could outlast the lease.
    pub fn mirrors_in_copy(copy: &Snapshot) -> Result<Vec<Mirror>, DecodeError> {
        let mut only = Self::default();
        for kind in ["tree", "value"] {
            let start = format!("{kind}/{MIRRORS_KEY}/");
            for (row, bytes) in copy.rows.iter().filter(|(row, _)| row.starts_with(&start)) {
                only.take_row(row, bytes)?;
            }
        }
        Ok(only.index.mirrors.into_values().flatten().collect())
    }

    /// M11: the updates by which a forced view knows nothing of copies. It begins with `copy`, or else this database,
    /// and `entries`.
    pub fn mirror_resets(
        &self,
        (copy, entries): (Option<&Snapshot>, &[LogEntry]),
        force: Force,
        wall_s: u64,
    ) -> Vec<Update> {
        let mut keys: BTreeSet<String> = copy.map_or_else(
            || {
                let replicas = self.tree.subkeys(replica::KEY).into_iter().map(replica::key);
                let replicas = replicas.filter(|key| self.content(key, PLAN_VALUE).is_some());
                self.mirrors()
                    .flatten()
                    .map(|mirror| Mirror::key(&mirror.name))
                    .chain(replicas)
                    .collect()
            },
            |copy| copy.rows.iter().filter_map(|(row, _)| planned_in(row)).collect(),
        );
        keys.extend(entries.iter().flat_map(|entry| planned_by(&entry.update)));
        // Above every version of an earlier force, and unlike those of a force that was made beside this one.
        let version = u64::from(force.count) << 40 | force.random >> 32;
        let reset = |key: String| {
            let ops = MirrorRecord::after_reset(version, wall_s).to_key(&key).into();
            let preconditions = vec![Precondition::KeyExists { key }];
            Update::Tree(Transaction { preconditions, ops })
        };
        keys.into_iter().map(reset).collect()
    }

    pub fn has_mirrors(&self) -> bool {
        !self.index.mirrors.is_empty()
    }

    /// All mirrors, or why they cannot be read.
    pub fn mirrors(&self) -> impl Iterator<Item = &Result<Mirror, String>> {
        self.index.mirrors.values()
    }

    pub fn mirror(&self, name: &str) -> Option<&Mirror> {
        self.index.mirrors.get(name)?.as_ref().ok().filter(|_| self.has_mirrors())
    }

    /// The mirror that a resource names.
    pub fn mirror_of(&self, resource: &Resource) -> Option<&Mirror> {
        if self.index.mirrors.is_empty() {
            return None;
        }
        self.mirror(self.disk_of(resource)?)
    }

    /// The mirrors that the resources of a group name.
    pub fn mirrors_in(&self, group: GroupId) -> impl Iterator<Item = &Mirror> {
        let all = self.has_mirrors().then(|| self.resources_in(group));
        all.into_iter().flatten().filter_map(|r| self.mirror_of(r))
    }

    /// The resource that names a mirror.
    pub fn user_of_mirror(&self, name: &str) -> Option<&Resource> {
        self.resources.get(&self.holder_of_disk(name)?)
    }

    /// Why a node cannot give a group its mirrored disks.
    pub fn copy_bars(&self, group: GroupId, node: NodeId) -> Option<Rejection> {
        self.mirrors_in(group).find_map(|mirror| copy_bar(mirror, node))
    }

    /// The mirrors that an update may change, as they are now.
    pub fn mirrors_changed_by(&self, update: &Update) -> Vec<(String, Option<Mirror>)> {
        let Update::Tree(transaction) = update else { return Vec::new() };
        let mut names: Vec<&str> =
            transaction.ops.iter().filter_map(|op| mirror_name(op.key())).collect();
        names.sort_unstable();
        names.dedup();
        names.into_iter().map(|name| (name.to_owned(), self.mirror(name).cloned())).collect()
    }

    /// Disks and mirrors share their names, and a mirror stays as long as a resource names it.
    pub(super) fn check_mirrors(&self, op: &TreeOp) -> Result<(), Refusal> {
        let exists = |name: &str| Err(Refusal::Exists { what: "disk".into(), name: name.into() });
        match op {
            TreeOp::SetValue { key, name: value, .. } => {
                if let Some(name) = name_below(DISKS_KEY, key).filter(|n| self.mirror(n).is_some())
                {
                    return exists(name);
                }
                match mirror_name(key).filter(|_| value == PLAN_VALUE) {
                    Some(name) if self.disk(name).is_some() => exists(name),
                    _ => Ok(()),
                }
            }
            TreeOp::DeleteKey { key, .. } => {
                let gone = |m: &&Mirror| key == MIRRORS_KEY || mirror_name(key) == Some(&m.name);
                let mut gone = self.mirrors().flatten().filter(gone);
                match gone.find_map(|m| Some((&m.name, &self.user_of_mirror(&m.name)?.name))) {
                    Some((disk, user)) => Err(invalid(format!(
                        "disk '{disk}' is used by resource '{user}'; delete the resource first"
                    ))),
                    None => Ok(()),
                }
            }
            TreeOp::CreateKey { .. } | TreeOp::DeleteValue { .. } => Ok(()),
        }
    }
}

/// The key, if this value is the plan of a mirror or of a replicated group.
fn planned(key: &str, value: &str) -> Option<String> {
    let name = mirror_name(key).or_else(|| name_below(replica::KEY, key));
    (name.is_some() && value == PLAN_VALUE).then(|| key.into())
}

/// The key whose plan is in this row of a copy.
fn planned_in(row: &str) -> Option<String> {
    let (key, value) = row.strip_prefix("value/")?.split_once(SEPARATOR)?;
    planned(key, value)
}

/// The keys whose plans an update writes.
fn planned_by(update: &Update) -> Vec<String> {
    let Update::Tree(transaction) = update else { return Vec::new() };
    let plans = transaction.ops.iter().filter_map(|op| match op {
        TreeOp::SetValue { key, name, .. } => planned(key, name),
        _ => None,
    });
    plans.collect()
}

/// Why the mirror cannot be used on a node.
pub fn copy_bar(mirror: &Mirror, node: NodeId) -> Option<Rejection> {
    let disk = || mirror.name.clone();
    let Some(place) = mirror.place_of(node) else {
        return Some(Rejection::NoCopy { disk: disk() });
    };
    let good = mirror.standing.good;
    let report = mirror.reports.get(place).and_then(Option::as_ref);
    let why = match report.map(|report| report.state) {
        _ if report.is_some_and(|r| r.silent) => "has no wolfpack-mirror that answers".into(),
        Some(CopyState::Failed) => "has failed".into(),
        Some(CopyState::Missing) => "cannot be used".into(),
        _ if mirror.standing.reset => "is in doubt since a forced quorum or a restore".into(),
        _ if good.has(node) && report.is_some_and(|r| r.in_doubt) => {
            "is in doubt since a crash".into()
        }
        _ if good == Good::New || good.has(node) => return None,
        Some(CopyState::Receiving) if let Some((bytes, seconds)) = to_go(mirror) => {
            format!("is being resynchronised: {}", left_in_words(bytes, seconds))
        }
        _ => "is outdated".into(),
    };
    Some(Rejection::BadCopy { disk: disk(), why })
}
