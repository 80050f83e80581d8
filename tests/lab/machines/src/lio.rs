//! Another disk array: a third machine whose kernel is the target (LIO), for what tgt cannot: PREEMPT AND
//! ABORT, keys that survive a power cut of the array (APTPL), registrations through linux/pr.h.
//!
//! Its logical units are files of the host behind the machine's disks, so a checker beside it reads what
//! stands on them.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use wolfpack_lab::network::Wire;

use crate::initiator;
use crate::lab::Lab;
use crate::{Machine, MachineOptions};

/// The machine's name and number.
pub const NAME: &str = "lio";
const HOST: u8 = 8;
/// The target's name.
pub const IQN: &str = "iqn.2026-11.org.wolfpack.lab:lio";

/// What is said to the kernel by configfs. `$1`: portal; `$2`: target; `$3`: initiators; the rest: disks.
const SETUP: &str = r#"
set -e
portal=$1 iqn=$2 initiators=$3; shift 3
modprobe -a target_core_mod target_core_iblock iscsi_target_mod
mountpoint -q /sys/kernel/config || mount -t configfs none /sys/kernel/config
# Where keys are kept over a power cut (APTPL): on the machine's own disk, and there at once, because
# the kernel writes them as any file.
mkdir -p /state/pr /var/target
chattr +S /state/pr
[ -e /var/target/pr ] || ln -s /state/pr /var/target/pr
cd /sys/kernel/config/target
n=0
for disk in "$@"; do
  n=$((n+1)); store=core/iblock_$n/lun$n
  mkdir -p $store
  echo "udev_path=$disk,readonly=0" > $store/control
  serial=$(printf 'wplab-lio-%04d' $n)
  echo $serial > $store/wwn/vpd_unit_serial
  echo 1 > $store/enable
  # LIO drops FUA on these disks. The witness must cope with that; a file system must be told.
  [ $n = 1 ] || echo 0 > $store/attrib/emulate_fua_write
  # The kernel writes the keys, and is told them by whoever makes the target anew.
  kept=/var/target/pr/aptpl_$serial
  [ ! -s $kept ] || awk '/^PR_REG_START/ { line = ""; next } /^PR_REG_END/ { print line; next }
    { line = line (line == "" ? "" : ",") $0 }' $kept > /run/aptpl
  [ ! -s $kept ] || while read -r line; do echo "$line" > $store/pr/res_aptpl_metadata; done < /run/aptpl
done
tpg=iscsi/$iqn/tpgt_1
mkdir -p $tpg/np/$portal
for n in $(seq $n); do
  mkdir -p $tpg/lun/lun_$n
  ln -s /sys/kernel/config/target/core/iblock_$n/lun$n $tpg/lun/lun_$n/store
done
for pair in authentication:0 generate_node_acls:1 demo_mode_write_protect:0 cache_dynamic_acls:1; do
  echo ${pair#*:} > $tpg/attrib/${pair%%:*}
done
# Others get in too. Of these the kernel knows the kept keys at once, and not only when they come back.
for initiator in $initiators; do
  for n in $(seq $n); do
    mkdir -p $tpg/acls/$initiator/lun_$n
    ln -s /sys/kernel/config/target/$tpg/lun/lun_$n $tpg/acls/$initiator/lun_$n/lun
  done
done
echo 1 > $tpg/enable
"#;

/// The array. Its machine is [`NAME`] of the lab.
#[derive(Clone, Debug)]
pub struct Lio {
    images: Vec<PathBuf>,
}

impl Lio {
    /// Adds its machine to a lab, with logical units 1, 2, ... of so many bytes, all zeroes. It is
    /// booted with the others ([`Lab::boot`]), then [`Self::export`] is due.
    ///
    /// # Errors
    /// A file cannot be made, or the lab has such a machine.
    pub fn add(lab: &mut Lab, sizes: &[u64]) -> Result<Self> {
        Self::with_cache(lab, sizes, false)
    }

    pub(crate) fn with_cache(lab: &mut Lab, sizes: &[u64], disks_cached: bool) -> Result<Self> {
        let mut images = Vec::new();
        for (n, bytes) in sizes.iter().enumerate() {
            let image = lab.memory().join(format!("lio{}", n + 1));
            let file = File::create(&image).with_context(|| image.display().to_string())?;
            file.set_len(*bytes)?;
            images.push(image);
        }
        let options =
            MachineOptions { disks: images.clone(), disks_cached, ..MachineOptions::default() };
        lab.add(NAME, HOST, options)?;
        Ok(Self { images })
    }

    /// Makes the target: after each start of its machine.
    ///
    /// # Errors
    /// What the kernel says.
    pub fn export(&self, lab: &Lab) -> Result<()> {
        let machine = lab.machine(NAME);
        machine.write("/root/lio", SETUP.as_bytes())?;
        let disks: Vec<String> = (b'c'..)
            .take(self.images.len())
            .map(|letter| format!("/dev/vd{}", char::from(letter)))
            .collect();
        let others = lab.machines.iter().filter(|m| m.name() != NAME);
        let initiators: Vec<String> = others.map(|m| initiator::name(m.name())).collect();
        machine.sh(&format!(
            "bash /root/lio {} {IQN} '{}' {}",
            Self::portal(),
            initiators.join(" "),
            disks.join(" ")
        ))?;
        Ok(())
    }

    /// The file behind a logical unit.
    #[must_use]
    pub fn image(&self, lun: u32) -> &Path {
        &self.images[lun as usize - 1]
    }

    /// The portal, for `iscsiadm -p`.
    #[must_use]
    pub fn portal() -> String {
        format!("{}:3260", Wire::Storage.address(HOST))
    }

    /// How a cluster's userspace iSCSI names a logical unit.
    #[must_use]
    pub fn url(lun: u32) -> String {
        format!("iscsi://{}/{IQN}/{lun}", Self::portal())
    }

    /// The name of a logical unit in every machine that has logged in.
    #[must_use]
    pub fn path(lun: u32) -> String {
        initiator::path(&Self::portal(), IQN, lun)
    }

    /// Logs a machine in; the devices of the logical units in their order.
    ///
    /// # Errors
    /// The login fails, or a device does not come.
    pub fn login(&self, machine: &Machine, automatic: bool) -> Result<Vec<String>> {
        let portal = Self::portal();
        initiator::login(machine, &portal, IQN, automatic)?;
        (1..).take(self.images.len()).map(|n| initiator::device(machine, &portal, IQN, n)).collect()
    }

    /// Logs a machine in over the private network too: a second path to each disk.
    ///
    /// # Errors
    /// The login fails.
    pub fn login_again(lab: &Lab, machine: &Machine) -> Result<()> {
        let portal = format!("{}:3260", Wire::Private.address(HOST));
        let portals = format!("/sys/kernel/config/target/iscsi/{IQN}/tpgt_1/np");
        lab.machine(NAME).sh(&format!("mkdir -p {portals}/{portal}"))?;
        initiator::login(machine, &portal, IQN, true)
    }
}
