//! Units as systemd has loaded them. It is asked again only after a reload, or the start or end of a unit.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::rc::Rc;

use anyhow::Result;
use wolfpack_host::{Host, units};

use super::files::{Files, Stamp, stamp};
use super::state;
use crate::needs::{State, aspect};

const SIGNS_OF_CHANGE: [&str; 3] = ["/run/systemd", "/run/systemd/units", "/etc/systemd/system"];
/// These are compared. Limits whose defaults follow the machine's size are not.
const SETTINGS: &str = "User Group SupplementaryGroups WorkingDirectory UMask LimitNOFILE LimitNOFILESoft LimitFSIZE LimitAS MemoryMax \
    MemoryHigh CPUQuotaPerSecUSec ProtectSystem ProtectHome ReadWritePaths ReadOnlyPaths InaccessiblePaths PrivateNetwork \
    IPAddressDeny AmbientCapabilities TimeoutStartUSec EnvironmentFiles Type";
/// These may have secrets.
const HIDDEN_SETTINGS: [&str; 3] = ["ExecStart", "ExecStartPre", "Environment"];

#[derive(Default)]
pub(crate) struct Units {
    stamps: [Option<Stamp>; 3],
    known: BTreeMap<String, Rc<Unit>>,
    /// Asked in each round: the start or stop of a timer leaves no sign.
    timers: Option<Rc<BTreeSet<String>>>,
}

pub(crate) struct Unit(units::Unit);

impl Units {
    pub(crate) fn refresh(&mut self) {
        let stamps = SIGNS_OF_CHANGE.map(|path| fs::metadata(path).ok().map(|about| stamp(&about)));
        if stamps != self.stamps {
            *self = Self { stamps, ..Self::default() };
        }
        self.timers = None;
    }

    pub(crate) fn running_timers(&mut self) -> Result<Rc<BTreeSet<String>>> {
        if let Some(timers) = &self.timers {
            return Ok(Rc::clone(timers));
        }
        let all = Host::Local.units(&["*.timer"], &[])?;
        let running =
            all.iter().filter(|timer| timer.is_active()).map(|timer| timer.get("Id").into());
        Ok(Rc::clone(self.timers.insert(Rc::new(running.collect()))))
    }

    pub(crate) fn measure(
        &mut self,
        name: &str,
        wants: &dyn Fn(&str) -> bool,
        files: &Files,
    ) -> Result<Option<State>> {
        let found = self.get(name)?.measure(wants, files);
        let is_idle_timer = name.ends_with(".timer")
            && !wants(aspect::SETTING)
            && !self.running_timers()?.contains(name);
        if is_idle_timer && found.is_some() {
            return Ok(Some(state([(aspect::STATE, "stopped")])));
        }
        Ok(found)
    }

    pub(crate) fn get(&mut self, name: &str) -> Result<Rc<Unit>> {
        if !self.known.contains_key(name) {
            let unit = units::Unit::parse(&units::show(&[name], &[]).run()?);
            self.known.insert(name.into(), Rc::new(Unit(unit)));
        }
        Ok(Rc::clone(&self.known[name]))
    }
}

impl Unit {
    /// A command is followed by the times of its last run, which are left out.
    pub(crate) fn get(&self, property: &str) -> String {
        let values = self.0.lines(property);
        Vec::from_iter(values.filter_map(|value| value.split(" ; start_time=").next())).join(" ")
    }

    pub(crate) fn list(&self, properties: &[&str]) -> Vec<String> {
        let all = Vec::from_iter(properties.iter().map(|property| self.get(property))).join(" ");
        all.split_whitespace().map(Into::into).collect()
    }

    fn measure(&self, wants: &dyn Fn(&str) -> bool, files: &Files) -> Option<State> {
        if self.get("LoadState") != "loaded" {
            return None;
        }
        if !wants(aspect::SETTING) {
            // The cluster starts its own units also after a failure, as when the guard has killed them.
            let has_failed = self.get("ActiveState") == "failed"
                && !self.get("DropInPaths").contains("zz-wolfpack.conf");
            return Some(state([(aspect::STATE, if has_failed { "failed" } else { "usable" })]));
        }
        let sorted = |name: &str| {
            let mut words = self.list(&[name]);
            words.sort();
            words.join(" ")
        };
        let shown = SETTINGS.split_whitespace().map(|name| (name, sorted(name)));
        let hidden = HIDDEN_SETTINGS.map(|name| (name, files.digests_of(&self.get(name))));
        Some(
            shown
                .chain(hidden)
                .map(|(name, value)| (format!("{} {name}", aspect::SETTING), value))
                .collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_does_not_count_against_a_unit_that_the_cluster_starts() {
        for (drop_in, expected) in [("override.conf", "failed"), ("zz-wolfpack.conf", "usable")] {
            let shown =
                format!("LoadState=loaded\nActiveState=failed\nDropInPaths=/etc/a.d/{drop_in}");
            let found = Unit(units::Unit::parse(&shown)).measure(&|_| false, &Files::default());
            assert_eq!(found, Some(state([(aspect::STATE, expected)])));
        }
    }
}
