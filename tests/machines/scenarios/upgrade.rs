//! A mirror that an earlier release's package made is upgraded as `docs/updates.md` says.

use anyhow::{Result, ensure};
use wolfpack_lab::released::{FIFTH, SECOND};
use wolfpack_vmlab::Debian;
use wolfpack_vmlab::cluster::GROUP;
use wolfpack_vmlab::mirror::{
    MOUNT, is_overheard, options, power_on, set_up, volume_groups, whole,
};
use wolfpack_vmlab::scenario::with_release;

const NODES: [&str; 2] = ["a", "b"];

#[test]
fn a_mirror_of_the_second_release_outlasts_an_upgrade_at_once() -> Result<()> {
    with_release("upgrade-old-mirror", SECOND, options(2).on(&[Debian::oldest()]), |cluster| {
        cluster.make_by_commands()?;
        volume_groups(cluster)?;
        let heard = set_up(cluster, "--size 64M --on a:vg0,b:vg0")?;
        heard.more(Some("a"))?;
        whole(cluster, NODES)?;
        cluster.upgrade_at_once(&cluster.share_todays_package()?)?;
        whole(cluster, NODES)?;
        cluster.long("a", &format!("group move {GROUP} --to b --wait=200"))?;
        heard.more(Some("b"))?;
        heard.check(cluster)
    })
}

#[test]
fn a_mirror_of_the_last_release_is_upgraded_under_load() -> Result<()> {
    with_release("upgrade-mirror", FIFTH, options(2).on(&[Debian::oldest()]), |cluster| {
        cluster.make_by_commands()?;
        cluster.runs_version("a", "0.4.0")?;
        volume_groups(cluster)?;
        let heard = set_up(cluster, "--size 64M --on a:vg0,b:vg0")?;
        heard.more(Some("a"))?;
        whole(cluster, NODES)?;

        ensure!(is_overheard(cluster, "a", MOUNT)?, "the capture misses what is sent in the clear");

        let package = cluster.share_todays_package()?;
        cluster.upgrade("b", &package)?;
        whole(cluster, NODES)?;
        // Each release is the primary for the other.
        heard.more(Some("a"))?;
        cluster.long("a", &format!("group move {GROUP} --to b --wait=200"))?;
        heard.more(Some("b"))?;
        cluster.upgrade("a", &package)?;
        whole(cluster, NODES)?;

        heard.more(Some("b"))?;
        ensure!(
            !is_overheard(cluster, "b", MOUNT)?,
            "the mirror is not encrypted after the upgrade"
        );
        let resynchronised = cluster.lab.machine("b").sh("dmesg | grep -o 'will sync [0-9]*'")?;
        let last = resynchronised.rsplit(' ').next().unwrap_or_default();
        ensure!(last.trim().parse::<u32>()? < 32 << 10, "it was copied in full: {resynchronised}");
        cluster.long("a", "cluster upgrade")?;
        cluster.long("a", "key rotate")?;
        cluster.lab.machine_mut("b").power_cut()?;
        heard.more(Some("a"))?;
        power_on(cluster, &["b"])?;
        cluster.wait_members(&NODES)?;
        whole(cluster, NODES)?;
        ensure!(!is_overheard(cluster, "a", MOUNT)?, "the mirror is not encrypted after a reboot");
        heard.check(cluster)
    })
}
