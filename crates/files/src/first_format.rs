//! Format 1 of manifests and journals: what 0.4.0 has stored, and what nodes send each other below
//! functional level 6.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::course::Offer;
use crate::manifest::{self, Attributes, Delta, Entry, Head, Mark, Name};
use crate::scope::Scope;
use crate::switch;

pub(crate) const FORMAT: u16 = 1;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Manifest {
    scope: Scope,
    mounts: Vec<Name>,
    volumes: Vec<Name>,
    disputed: BTreeSet<Name>,
    parents: BTreeMap<Name, Attributes>,
    pub(crate) entries: BTreeMap<Name, Entry>,
    clock: BTreeMap<u64, u64>,
}

impl From<&manifest::Manifest> for Manifest {
    fn from(manifest: &manifest::Manifest) -> Self {
        let Head { scope, mut mounts, volumes, parents, clock, unread, .. } = manifest.head.clone();
        mounts.extend(unread.into_keys());
        let entries = manifest.entries().clone();
        Self { scope, mounts, volumes, disputed: BTreeSet::new(), parents, entries, clock }
    }
}

impl From<Manifest> for Delta {
    fn from(manifest: Manifest) -> Self {
        let Manifest { scope, mounts, volumes, disputed, parents, entries, clock } = manifest;
        let marks = disputed.into_iter().map(|name| (name, Mark::Disputed)).collect();
        // It does not say whether its node was the owner.
        let is_owner = true;
        Self {
            head: Head {
                scope,
                mounts,
                volumes,
                parents,
                clock,
                marks,
                is_owner,
                ..Head::default()
            },
            entries: entries.into_iter().map(|(name, entry)| (name, Some(entry))).collect(),
        }
    }
}

impl From<Manifest> for Offer {
    fn from(manifest: Manifest) -> Self {
        let Delta { head, entries } = manifest.into();
        Self { head, state: None, is_whole: true, entries }
    }
}

#[derive(Debug, Deserialize)]
enum Step {
    Provide(Attributes),
    Put,
    Touch,
    Unlink,
    RemoveDirectory,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Journal {
    steps: Vec<(Name, Step)>,
    manifest: Manifest,
}

impl Journal {
    /// Today's steps for the same switch, and all of the manifest afterwards. `is_staged`: the file
    /// of this path has not been put in place yet.
    pub(crate) fn migrate(
        self,
        is_staged: impl Fn(&Name) -> bool,
    ) -> (Vec<(Name, switch::Step)>, Delta) {
        let Self { steps, manifest } = self;
        let steps = steps.into_iter().filter_map(|(name, step)| {
            let new = manifest.entries.get(&name);
            let step = match step {
                Step::Provide(attributes) => switch::Step::Directory(attributes.into()),
                Step::Put if new?.is_directory() => {
                    switch::Step::Directory(new?.attributes.clone())
                }
                Step::Put => is_staged(&name).then_some(switch::Step::Put { inode: 0 })?,
                Step::Touch => switch::Step::Touch(new?.modified),
                Step::Unlink => switch::Step::Remove,
                Step::RemoveDirectory => switch::Step::RemoveDirectory,
            };
            Some((name, step))
        });
        (steps.collect(), manifest.into())
    }
}
