//! What a running guest needs of a node, and how it could come to this one.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, Error, Result};
use serde::{Deserialize, Serialize};
use wolfpack_admin::guest::Way;
use wolfpack_diskarb::gate::stand_in;
use wolfpack_guests::files::Files;
use wolfpack_guests::storage;
use wolfpack_kinds::domain::Domain;

use crate::guest::Guest;
use crate::subject::{MEDIA, Subject};
use crate::xml::Xml;
use crate::{state, virsh};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Needs {
    pub(crate) name: String,
    /// The best that its disks and devices allow.
    way: Way,
    /// Its stand-ins by their index, with their sectors.
    pub(crate) stand_ins: Vec<(usize, u64)>,
    hypervisor: String,
    machine: String,
    processor: String,
    /// Its node's, if it sees that itself.
    host: Option<HostProcessor>,
    interfaces: Vec<String>,
    networks: Vec<String>,
    /// What it opens, and does not come with its group.
    paths: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct HostProcessor {
    model: Vec<String>,
    flags: BTreeSet<String>,
}

impl HostProcessor {
    fn own() -> Self {
        Self::parse(&fs::read_to_string("/proc/cpuinfo").unwrap_or_default())
    }

    fn parse(cpuinfo: &str) -> Self {
        let first = || cpuinfo.lines().map_while(|line| line.split_once(':'));
        let words = |names: &'static [&str]| {
            first()
                .filter(move |(name, _)| names.contains(&name.trim()))
                .flat_map(|(_, value)| value.split_whitespace().map(String::from))
        };
        Self {
            model: words(&["model name", "model", "stepping", "CPU part"]).collect(),
            flags: words(&["flags", "Features"]).collect(),
        }
    }

    /// Kernels differ in the flags that they show of one model, as during an update.
    fn missing_on(&self, other: &Self) -> Option<String> {
        self.flags.difference(&other.flags).next().filter(|_| self.model != other.model).cloned()
    }
}

pub(crate) fn has_interface(name: &str) -> bool {
    let all = fs::read_to_string("/proc/net/dev").unwrap_or_default();
    all.lines().any(|line| line.trim_start().starts_with(&format!("{name}:")))
}

impl Needs {
    /// Also returns the domain as it runs.
    pub(crate) fn of(guest: &Guest<'_>) -> Result<(Self, Domain)> {
        let name = guest.files.domain().context("it does not run")?;
        let live = Domain::parse(&virsh::live(&name)?).map_err(Error::msg)?;
        let defined = &guest.subject.properties.domain;
        let backing =
            Vec::from_iter(Xml::parse(&live.text)?.backing().filter(|name| name.starts_with('/')));
        let own = |index| stand_in::path(&guest.files.id, index);
        let mut stand_ins = Vec::new();
        let mut paths = live.media.clone();
        let mut way = storage::way(&live);
        for path in live.disks.iter().flat_map(|disk| &disk.path).chain(&backing) {
            match (0..live.disks.len().max(defined.disks.len()))
                .find(|&index| own(index) == Path::new(path))
            {
                Some(index) => stand_ins.push((index, stand_in::sectors(&own(index))?)),
                None => paths.push(path.clone()),
            }
        }
        paths.retain(|path| !storage::is_gated(path));
        if !guest.files.has_disks_of(defined) {
            way = Way::Restarted("its disks were changed in its definition".into());
        }
        if let Some(image) = guest.subject.bound_by(&live.text)? {
            way = Way::Impossible(format!("only its owner has {image}"));
        }
        let needs = Self {
            name,
            way,
            stand_ins,
            hypervisor: live.hypervisor.clone(),
            machine: live.machine.clone(),
            host: live.processor.contains("host-passthrough").then(HostProcessor::own),
            processor: live.processor.clone(),
            interfaces: live.interfaces.clone(),
            networks: live.networks.clone(),
            paths,
        };
        Ok((needs, live))
    }

    pub(crate) fn way_here(&self, subject: &Subject) -> Way {
        let media = subject.stored.get(MEDIA).ok().flatten().unwrap_or_default();
        if let Err(e) = state::install(&media, &self.name, false) {
            return Way::Impossible(format!("{e:#}"));
        }
        match (self.could_run(), &self.way) {
            (Err(why), _) => Way::Impossible(why),
            (_, Way::Restarted(_) | Way::Impossible(_)) => self.way.clone(),
            _ => self
                .could_continue(&subject.files)
                .map_or_else(Way::Restarted, |()| self.way.clone()),
        }
    }

    fn could_run(&self) -> Result<(), String> {
        if let Some(name) = self.interfaces.iter().find(|name| !has_interface(name)) {
            return Err(format!("there is no interface '{name}'"));
        }
        if let Some(path) = self.paths.iter().find(|path| !Path::new(path).exists()) {
            return Err(format!("{path} is missing"));
        }
        virsh::run(&["domcapabilities", "--virttype", &self.hypervisor])?;
        let active = if self.networks.is_empty() {
            String::new()
        } else {
            virsh::run(&["net-list", "--name"])?
        };
        let inactive =
            self.networks.iter().find(|name| active.lines().all(|line| line.trim() != *name));
        inactive.map_or(Ok(()), |name| Err(format!("libvirt's network '{name}' is not active")))
    }

    /// Only a clear no counts: it gets the guest shut down, whereas a migration that fails costs nothing.
    fn could_continue(&self, files: &Files) -> Result<(), String> {
        if let Some(flag) =
            self.host.as_ref().and_then(|host| host.missing_on(&HostProcessor::own()))
        {
            return Err(format!("it sees its node's processor, and the other lacks '{flag}'"));
        }
        let machine = ["--virttype", &self.hypervisor, "--machine", &self.machine];
        let refuses = |command: &[&str], words| {
            virsh::run(&[command, &machine].concat()).err().filter(|why| why.contains(words))
        };
        // An emulator leaves out the features that it lacks, on every node alike.
        let file = if self.hypervisor == "kvm" && self.host.is_none() {
            files.write("processor", &self.processor).ok()
        } else {
            None
        };
        let processor = || refuses(&["hypervisor-cpu-compare", &file?, "--error"], "incompatible");
        refuses(&["domcapabilities"], "is not supported by").or_else(processor).map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_model_lacks_a_flag() {
        let of = |model, flags| {
            HostProcessor::parse(&format!("model\t: {model}\nflags\t: {flags}\n\nflags: x"))
        };
        assert_eq!(of(2, "sse avx").missing_on(&of(1, "sse")).as_deref(), Some("avx"));
        assert_eq!(of(1, "sse").missing_on(&of(2, "sse avx")), None);
        assert_eq!(of(1, "sse pti").missing_on(&of(1, "sse")), None);
    }
}
