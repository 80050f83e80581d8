//! An LVM volume group on a gate, activated only on the disk's owner.
//!
//! Three things keep others away from it:
//!
//! - The LVM tools are shown only the gate.
//! - The volume group has the cluster's system id (lvmsystemid(7)), which is in no node's own
//!   configuration, so no node activates it at boot or by `vgchange -ay`.
//! - It cannot be activated where it cannot be reached (reservation, closed gate).

use std::time::{Duration, Instant};

use wolfpack_diskarb::gate::{self, Gate};
use wolfpack_host::DeviceNumber;
use wolfpack_resource::kind::Fault;
use wolfpack_types::ClusterId;

use super::tool::{self, Outcome};

const PACKAGE: &str = "lvm2";
/// How long a volume may take to appear after its group was activated.
const APPEAR: Duration = Duration::from_secs(10);
const LOOK: Duration = Duration::from_millis(20);

/// The system id of the cluster's groups.
#[must_use]
pub(crate) fn system_id(cluster: ClusterId) -> String {
    let cluster = cluster.to_string();
    format!("wolfpack-{}", cluster.get(..8).unwrap_or(&cluster))
}

/// What the tools are told instead of the machine's own configuration.
fn config(gate: &str, system_id: &str) -> String {
    // A dot stands for any character in a filter.
    let gate = gate.replace('.', "[.]");
    let filter = format!("[\"a|^/dev/mapper/{gate}$|\",\"r|.*|\"]");
    format!(
        "devices{{use_devicesfile=0 scan=[\"/dev\"] obtain_device_list_from_udev=0 \
         external_device_info_source=\"none\" multipath_component_detection=0 \
         filter={filter} global_filter={filter}}} \
         global{{system_id_source=\"lvmlocal\"}} local{{system_id=\"{system_id}\"}} \
         activation{{monitoring=0}} backup{{backup=0 archive=0}}"
    )
}

/// A volume group on a gate.
#[derive(Clone, Debug)]
pub struct Group {
    name: String,
    config: String,
    system_id: String,
}

impl Group {
    /// `device`: the gate, or a partition on it, by its name in `/dev/mapper`.
    pub fn new(name: &str, device: &str, cluster: ClusterId) -> Self {
        let system_id = system_id(cluster);
        Self { name: name.into(), config: config(device, &system_id), system_id }
    }

    fn run(
        &self,
        program: &str,
        args: &[&str],
        go_on: &dyn Fn() -> Result<(), Fault>,
    ) -> Result<Outcome, Fault> {
        let mut all = vec!["--config", self.config.as_str()];
        all.extend(args);
        all.push(&self.name);
        let done = tool::run(program, PACKAGE, &all, go_on)?;
        if done.status == Some(0) {
            return Ok(done);
        }
        let name = &self.name;
        Err(Fault(format!("{program} {} {name} failed: {}", args.join(" "), done.line())))
    }

    /// Makes its volumes appear. The first time, the group becomes the cluster's.
    ///
    /// # Errors
    /// There is no such group on the disk, it is another machine's or cluster's, or LVM fails.
    pub fn activate(&self, go_on: &dyn Fn() -> Result<(), Fault>) -> Result<(), Fault> {
        let ask = ["--noheadings", "--nameprefixes", "-o", "vg_systemid"];
        let said = self.run("/sbin/vgs", &ask, go_on)?;
        let owner = owner(&said.words).ok_or_else(|| {
            Fault(format!(
                "vgs does not report the owner of volume group '{}': {}",
                self.name,
                said.line()
            ))
        })?;
        if owner != self.system_id {
            if !owner.is_empty() {
                return Err(Fault(format!(
                    "volume group '{}' belongs to the system '{owner}', not to this cluster \
                     ('{}'): transfer it there with vgchange --systemid",
                    self.name, self.system_id
                )));
            }
            tracing::info!(
                group = self.name,
                id = self.system_id,
                "now a volume group of the cluster"
            );
            self.run("/sbin/vgchange", &["--yes", "--systemid", &self.system_id], go_on)?;
        }
        self.run("/sbin/vgchange", &["-ay"], go_on).map(drop)
    }

    /// Makes its volumes go.
    ///
    /// # Errors
    /// One is in use, or LVM fails.
    pub fn deactivate(&self, go_on: &dyn Fn() -> Result<(), Fault>) -> Result<(), Fault> {
        self.run("/sbin/vgchange", &["-an"], go_on).map(drop)
    }

    /// The device of a volume on the gate, once it is there.
    ///
    /// # Errors
    /// There is none; with those that there are.
    pub fn volume(
        &self,
        gate: &Gate,
        name: &str,
        go_on: &dyn Fn() -> Result<(), Fault>,
    ) -> Result<DeviceNumber, Fault> {
        let wanted = mapper_name(&self.name, name);
        let until = Instant::now() + APPEAR;
        loop {
            let above = gate::above(gate.number());
            let named = |n: &DeviceNumber| gate::mapper_name(*n);
            if let Some(found) = above.iter().find(|n| named(n).as_deref() == Some(&wanted)) {
                return Ok(*found);
            }
            go_on()?;
            if Instant::now() >= until {
                let there: Vec<String> = above.iter().filter_map(named).collect();
                let there = if there.is_empty() { "none".into() } else { there.join(", ") };
                let group = &self.name;
                return Err(Fault(format!(
                    "volume group '{group}' has no logical volume '{name}' on this disk; existing: \
                     {there}"
                )));
            }
            std::thread::sleep(LOOK);
        }
    }
}

/// The system id in the answer of `vgs --nameprefixes`; empty for a group that is nobody's. Warnings stand
/// between the lines, and LVM has one at each look at a group that was made years ago.
fn owner(words: &str) -> Option<&str> {
    let value = words.lines().find_map(|line| line.trim().strip_prefix("LVM2_VG_SYSTEMID="))?;
    Some(value.trim_matches('\''))
}

/// How device-mapper calls a volume: hyphens in names are doubled.
fn mapper_name(group: &str, volume: &str) -> String {
    format!("{}-{}", group.replace('-', "--"), volume.replace('-', "--"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_volumes_are_those_of_the_kernel() {
        assert_eq!(mapper_name("vg-0", "da-ta"), "vg--0-da--ta");
    }

    #[test]
    fn a_warning_is_nobody_s_name() {
        let warning = "  WARNING: PV /dev/mapper/wolfpack-d in VG data is using an old PV header, modify \
                       the VG to update.\n";
        for (answer, want) in [
            ("  LVM2_VG_SYSTEMID=''\n", Some("")),
            ("  LVM2_VG_SYSTEMID='wolfpack-0a0b0c0d'\n", Some("wolfpack-0a0b0c0d")),
            ("", None),
        ] {
            assert_eq!(owner(&format!("{warning}{answer}")), want);
            assert_eq!(owner(&format!("{answer}{warning}")), want);
        }
    }

    #[test]
    fn the_tools_see_one_gate_and_are_one_system() {
        let text = config("wolfpack-web.1", "wolfpack-0a0b0c0d");
        assert!(text.contains("filter=[\"a|^/dev/mapper/wolfpack-web[.]1$|\",\"r|.*|\"]"));
        assert!(text.contains("local{system_id=\"wolfpack-0a0b0c0d\"}"));
        assert_eq!(text.matches('{').count(), text.matches('}').count());
    }
}
