//! Guests as libvirt's users treat them. The stories are in `stories/`.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use wolfpack_lab::guest::{self, Writer};
use wolfpack_vmlab::cluster::WITNESS;
use wolfpack_vmlab::guide::{self, act, tell};
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, Debian};

use crate::guest::{connect, options};

const VOLUME: &str = "<disk type='volume'><driver name='qemu' type='qcow2'/><source pool='images' volume='erp.qcow2'/>";
const BRIDGE: &str = "<interface type='bridge'><source bridge='guests'/>";
const OF_DEBIAN_GUEST: [&str; 9] = [
    "busybox",
    "efi-shell-x64",
    "efibootmgr",
    "fdisk",
    "linux-image-cloud-amd64",
    "mtools",
    "ovmf",
    "swtpm-tools",
    "tpm2-tools",
];

/// After each step the guest must answer, with every block that it has acknowledged.
fn play(cluster: &Cluster, writer: &Writer, steps: &[(&str, &str)]) -> Result<()> {
    steps.iter().try_for_each(|&step| {
        tell(cluster, "guest", &[step]).and_then(|()| writer.look().map(drop))
    })
}

fn with_running_guest(
    name: &str,
    debian: Debian,
    body: impl FnOnce(&mut Cluster, Writer) -> Result<()>,
) -> Result<()> {
    let mut options = options(debian);
    options.lab.packages.push("swtpm-tools");
    with_cluster(name, options, |cluster| {
        let images = cluster.lab.memory().join("images");
        fs::create_dir(&images)?;
        cluster.lab.bind(&images, "/srv/shared");
        let share = cluster.lab.share_dir();
        guest::build(&share.join("guest"))?;
        fs::write(
            share.join("erp.xml"),
            guest::domain("/var/lib/libvirt/boot/guest", VOLUME, BRIDGE),
        )?;
        cluster.make_with_witness()?;
        ["a", "b"].into_iter().try_for_each(|node| connect(cluster, node))?;
        let writer = Writer::start(&cluster.client_ns, Duration::from_millis(50))?;
        play(cluster, &writer, &[("a", "install_guest")])?;
        body(cluster, writer)
    })
}

#[test]
fn a_guest_moves_in_is_changed_and_moves_out() -> Result<()> {
    with_running_guest("guest-changes", Debian::oldest(), |cluster, writer| {
        play(
            cluster,
            &writer,
            &[("a", "mistakes_stop_nothing; a_failed_start_gives_it_back"), ("a", "move_in")],
        )?;
        let boots = writer.look()?.boots;
        play(
            cluster,
            &writer,
            &[
                ("b", "a_closed_port_is_named"),
                ("a", "a_filter_on_the_way_is_named; change_and_move"),
                ("b", "has_everything; a_local_overlay_is_an_error"),
                (
                    "a",
                    "refuse_restores; fails move; eventually status_says 'erp +online +b'; rm /etc/libvirt/hooks/qemu",
                ),
            ],
        )?;
        ensure!(writer.look()?.boots == boots, "a move has booted it");
        play(
            cluster,
            &writer,
            &[
                ("b", "shutdowns_are_no_failures"),
                ("b", "an_old_definition_keeps_the_new_image"),
                ("a", "move_out; has_snapshot before-upgrade; leaves_no_definition"),
            ],
        )
    })
}

#[test]
fn the_manuals_backups_can_be_restored() -> Result<()> {
    with_running_guest("guest-backups", Debian::Thirteen, |cluster, writer| {
        play(cluster, &writer, &[("a", "move_in")])?;
        let before = writer.look()?;
        drop(writer);
        guide::play(cluster, "docs/virtual-machines.md", str::to_owned, |_| Ok(()))?;
        let after = Writer::start(&cluster.client_ns, Duration::from_secs(1))?.look()?;
        ensure!(
            after.boots == before.boots + 1 && after.blocks > before.blocks,
            "{before:?}, then {after:?}"
        );
        tell(cluster, "guest", &[("a", "goes_back_to_a_snapshot; is_well")])?;
        ensure!(
            Writer::start(&cluster.client_ns, Duration::from_millis(200))?.look()?.boots
                == after.boots
        );
        tell(cluster, "guest", &[("a", "shuts_down_without_libvirt")])
    })
}

#[test]
fn no_power_cut_boots_an_outdated_image() -> Result<()> {
    with_running_guest("guest-power-cuts", Debian::Thirteen, |cluster, writer| {
        play(cluster, &writer, &[("a", "move_in")])?;
        for (before, after) in [
            (("a", "snapshot first"), ("b", "eventually uses erp.first")),
            (
                (
                    "b",
                    "systemctl stop wolfpack-guests; snapshot unseen; eventually status_says 'no change is recorded'",
                ),
                ("a", "waits_for_a_choice 'erp.unseen is in no record' erp.unseen"),
            ),
            (
                ("a", "get_ready_to_pivot"),
                ("b", "waits_for_a_choice 'ready to switch hda' erp.unseen"),
            ),
        ] {
            play(cluster, &writer, &[before])?;
            act(cluster, &["power-cut", before.0])?;
            play(cluster, &writer, &[after])?;
            act(cluster, &["power-on", before.0])?;
            connect(cluster, before.0)?;
            play(
                cluster,
                &writer,
                &[(after.0, "eventually status_says 'any one of nodes and witness may fail'")],
            )?;
        }
        Ok(())
    })
}

#[test]
fn a_debian_guest_keeps_its_disks_tpm_and_boot_entry() -> Result<()> {
    let mut options = options(Debian::Thirteen);
    options.lab.packages.extend(OF_DEBIAN_GUEST);
    options.lab.customize = concat!(
        include_str!("../../lab/machines/guest/libvirt.sh"),
        include_str!("../../lab/machines/guest/debian-guest.sh")
    );
    with_cluster("debian-guest", options, |cluster| {
        cluster.make_with_witness()?;
        ["a", "b"].into_iter().try_for_each(|node| connect(cluster, node))?;
        let play = |cluster: &Cluster, steps: &[(&str, &str)]| tell(cluster, "debian-guest", steps);
        play(
            cluster,
            &[
                (WITNESS, "serve_disks"),
                ("a", "install_guest"),
                (WITNESS, "personalize; keep_writing 1"),
            ],
        )?;
        tell(cluster, "guest", &[("a", "move_in")])?;
        play(
            cluster,
            &[
                (WITNESS, "remembers first first; remember again"),
                ("a", "back_up; plug"),
                (WITNESS, "eventually inside 'test -b /dev/vdc; echo plugged > /dev/vdc; sync'"),
                ("a", "wolfpack group move erp --wait=300"),
                ("b", "eventually has_snapshot"),
                (WITNESS, "remembers again first"),
            ],
        )?;
        // It migrates before the reboot, and so still runs by its first entry.
        drop(cluster.lab.machine("b").start("systemctl reboot")?);
        tell(cluster, "guest", &[("a", "eventually status_says 'erp +online +a'")])?;
        act(cluster, &["members", "a"]).and_then(|()| act(cluster, &["up", "b"]))?;
        connect(cluster, "b")?;
        cluster.wait_well("a")?;
        play(cluster, &[(WITNESS, "remembers again first; remember third; has_every_write")])?;
        act(cluster, &["power-cut", "a"])?;
        play(
            cluster,
            &[
                (WITNESS, "remembers third third; inside 'head -c 7 /dev/vdc' | says plugged"),
                ("b", "eventually has_snapshot"),
            ],
        )
    })
}
