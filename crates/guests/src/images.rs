//! Which images have a guest's newest data (P15, V6). Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wolfpack_types::{Rule, Rules};

/// A nightly backup may give each overlay a new name.
const SUCCESSORS_MAX: usize = 64;

/// What a disk writes to.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Image {
    /// Its path, or its place on the network.
    pub name: String,
    /// The `type` of libvirt's `<disk>`.
    pub kind: String,
    pub format: String,
    /// The element `<source>`.
    pub source: String,
}

/// The disks of a running guest.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Sight {
    /// By their targets.
    pub disks: BTreeMap<String, Image>,
    /// Work that may replace an image at any moment, as a clause.
    pub switch: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Images {
    pub now: Sight,
    /// The names of outdated images, each with the one that has taken its place. The oldest is first.
    pub successors: Vec<(String, Image)>,
    /// An administrator has said that these are the newest.
    pub is_chosen: bool,
}

impl Images {
    /// `defined`: the names in the guest's property, which are never forgotten.
    pub fn see(&mut self, sight: Sight, defined: &[String]) {
        for (target, new) in &sight.disks {
            let Some(old) = self.now.disks.get(target).filter(|old| old.name != new.name) else {
                continue;
            };
            self.successors
                .iter_mut()
                .filter(|(_, image)| image.name == old.name)
                .for_each(|(_, image)| image.clone_from(new));
            self.successors.push((old.name.clone(), new.clone()));
        }
        self.successors.retain(|(name, _)| sight.disks.values().all(|image| image.name != *name));
        let excess = self.successors.len().saturating_sub(SUCCESSORS_MAX);
        self.successors
            .extract_if(.., |(name, _)| !defined.contains(name))
            .take(excess)
            .for_each(drop);
        self.now = sight;
    }

    /// The images that replace those of a definition at a boot, by their targets.
    ///
    /// # Errors
    /// The work that was under way when the guest ended.
    pub fn replacements(
        &self,
        rules: &Rules,
        defined: &BTreeMap<String, Image>,
    ) -> Result<BTreeMap<String, Image>, String> {
        if let Some(switch) = self.now.switch.clone()
            && rules.holds(Rule::GuestSwitch)
        {
            return Err(switch);
        }
        let all = defined.iter().filter(|_| rules.holds(Rule::GuestImages)).filter_map(
            |(target, old)| {
                let (_, new) = self.successors.iter().find(|(name, _)| *name == old.name)?;
                // Otherwise the old name was given to a further disk.
                defined
                    .values()
                    .all(|image| image.name != new.name)
                    .then(|| (target.clone(), new.clone()))
            },
        );
        Ok(all.collect())
    }
}
