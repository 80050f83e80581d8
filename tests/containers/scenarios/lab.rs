//! The containers themselves: scenarios prove something only if their faults are as unkind as real ones.

use anyhow::{Result, ensure};
use wolfpack_vmlab::mirror::power_on;
use wolfpack_vmlab::role_disk::RoleDisk;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Debian, Pause};

const MOUNT: &str = "POINT=/srv/wolfpack/x role-disk online";
const BOOT: &str = "cat /proc/sys/kernel/random/boot_id";

#[test]
fn a_power_cut_loses_what_was_not_flushed_and_a_reboot_does_not() -> Result<()> {
    with_cluster("containers", crate::mixed(), |cluster| {
        let _disk = RoleDisk::attach(&mut cluster.lab)?;
        cluster.lab.boot()?;
        for (node, debian) in [("a", Debian::oldest()), ("b", Debian::Thirteen)] {
            ensure!(cluster.lab.machine(node).read("/etc/os-release")?.contains(debian.codename()));
        }
        cluster.shown("a", MOUNT)?;
        cluster.shown(
            "a",
            "for f in /root/f /srv/wolfpack/x/f; do echo kept > $f; sync -f $f; done
            echo lost | tee -a /root/f /srv/wolfpack/x/f",
        )?;
        cluster.lab.machine_mut("a").power_cut()?;
        ensure!(cluster.shown("b", &format!("{MOUNT}; cat /srv/wolfpack/x/f"))? == "kept\n");
        power_on(cluster, &["a"])?;
        let a = cluster.lab.machine_mut("a");
        ensure!(a.read("/root/f")? == "kept\n");

        let boot = a.sh(BOOT)?;
        a.start("echo too >> /root/f; nft add table ip old; systemctl reboot")?;
        a.wait_up()?;
        ensure!(a.sh(BOOT)? != boot && a.read("/root/f")? == "kept\ntoo\n");
        ensure!(a.sh("nft list ruleset")?.is_empty());

        a.pause(Pause::ClocksRun)?;
        ensure!(a.run_for("true", std::time::Duration::from_secs(1)).is_err());
        a.resume(Pause::ClocksRun)?;
        a.sh("ping -c1 -w60 b").map(drop)
    })
}

#[test]
fn a_copy_of_a_machine_gives_its_memory_back() -> Result<()> {
    with_cluster("copy", crate::mixed(), |cluster| {
        let files = || std::fs::read_dir(cluster.lab.memory()).map(Iterator::count);
        let before = files()?;
        let copy = cluster.lab.copy_of("a", "restored", 4)?;
        ensure!(files()? == before + 1);
        drop(copy);
        ensure!(files()? == before);
        Ok(())
    })
}
