//! A guest's definition with what has changed in libvirt since its property was set. Pure.

use std::collections::BTreeMap;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use crate::overlays::Overlays;
use crate::xml::Xml;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Followed {
    /// The checksum of the property from which all this began. Another one replaces it at the next boot.
    pub(crate) origin: u32,
    /// Where the guest has last run.
    pub(crate) node: String,
    /// The checksum of the definition in that node's libvirt. None: it has not got that and the snapshots.
    pub(crate) seen: Option<u32>,
    /// It names stand-ins, not the devices behind them.
    pub(crate) definition: String,
    pub(crate) stand_ins: BTreeMap<String, String>,
    /// The source of each device of the running guest.
    live: BTreeMap<String, String>,
    /// The devices that were plugged, changed or unplugged only in the running guest.
    changes: BTreeMap<String, Option<String>>,

    /// Those that the running guest did not use.
    pub(crate) overlays: Overlays,
    /// Where a move saves its memory.
    pub(crate) memory: Option<String>,
}

pub(crate) fn checksum(text: &str) -> u32 {
    crc32c::crc32c(text.as_bytes())
}

fn sources(text: &str) -> Result<BTreeMap<String, String>> {
    Ok(Xml::parse(text)?.devices().into_iter().map(|(key, device)| (key, device.source)).collect())
}

impl Followed {
    pub(crate) fn begin(&mut self, definition: String) -> Result<()> {
        (self.live, self.changes, self.definition) =
            (sources(&definition)?, BTreeMap::new(), definition);
        Ok(())
    }

    /// Unless it was edited, the text stays: libvirt adds a machine type that an older node may lack.
    pub(crate) fn see_inactive(&mut self, text: String) -> Result<()> {
        if self.seen.replace(checksum(&text)) != self.seen {
            let old = sources(&self.definition)?;
            let new = sources(&text)?;
            self.changes.retain(|key, _| old.get(key) == new.get(key));
            self.definition = text;
        }
        Ok(())
    }

    pub(crate) fn see_live(&mut self, text: &str) -> Result<()> {
        let defined = sources(&self.definition)?;
        let live = sources(text)?;
        let devices = Xml::parse(text)?.devices();
        for key in live.keys().chain(self.live.keys()) {
            if live.get(key) != self.live.get(key) || self.changes.contains_key(key) {
                self.changes
                    .insert(key.clone(), devices.get(key).map(|device| device.text.clone()));
            }
        }
        self.changes.retain(|key, _| defined.get(key) != live.get(key));
        self.live = live;
        Ok(())
    }

    pub(crate) fn with_changes(&self) -> Result<String> {
        Xml::parse(&self.definition)?.with_devices(&self.changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(disks: &str) -> String {
        let all =
            disks.chars().map(|d| format!("<disk><source file='/{d}'/><target dev='{d}'/></disk>"));
        format!("<domain><devices>{}</devices></domain>", String::from_iter(all))
    }

    #[test]
    fn the_last_change_of_a_device_counts_wherever_it_was_made() {
        let mut followed = Followed::default();
        followed.begin(with("ab")).unwrap();
        for (inactive, live, boots) in [
            ("ab", "abc", "abc"),
            ("abd", "abc", "abcd"),
            ("ad", "abc", "acd"),
            ("ad", "bc", "cd"),
            ("acd", "bc", "cd"),
            ("ad", "abc", "ad"),
        ] {
            followed.see_inactive(with(inactive)).unwrap();
            followed.see_live(&with(live)).unwrap();
            let found = sources(&followed.with_changes().unwrap()).unwrap();
            assert_eq!(String::from_iter(found.into_keys()), boots, "{inactive} {live}");
        }
    }
}
