//! On the owner, what worked on a plain server works the same. On another node it does nothing.

use anyhow::Result;
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::guide::tell;
use wolfpack_vmlab::mirror::says;
use wolfpack_vmlab::role_disk::RoleDisk;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Debian, roles};

#[test]
fn units() -> Result<()> {
    let debian = Debian::in_turn()?;
    let name = format!("plain-units-{}", debian.codename());
    with_cluster(&name, roles::containers(debian), |cluster| {
        let _disk = RoleDisk::attach(&mut cluster.lab)?;
        cluster.make_with_witness()?;
        let steps = [
            ("a b", "install_applications"),
            ("a", "move_in"),
            ("b", "works_as_on_a_plain_server"),
            ("a", "does_nothing_on_an_idle_node; stop_the_proxy"),
            ("b", "has_the_proxy"),
        ];
        tell(cluster, "plain_units", &steps)?;
        drop(cluster.lab.machine("a").start("systemctl reboot")?);
        cluster.wait_members(&["b"])?;
        cluster.lab.machine_mut("a").wait_up()?;
        cluster.wait_witness()?;
        tell(cluster, "plain_units", &[("a", "has_booted_in_order"), ("b", "stop_for_a_restore")])?;
        for is_down in [true, false] {
            Wire::ALL.into_iter().try_for_each(|wire| cluster.lab.switch.fail(wire, is_down))?;
            says(cluster, "b", "status", if is_down { "frozen" } else { "stays stopped" })?;
        }
        tell(cluster, "plain_units", &[("b", "finish_the_restore; stop_before_the_loss")])?;
        drop(cluster.lab.machine("b").start("systemctl reboot")?);
        cluster.wait_members(&["a"])?;
        cluster.lab.machine_mut("b").wait_up()?;
        tell(cluster, "plain_units", &[("a", "is_still_stopped")])?;
        cluster.wait_witness()?;
        tell(cluster, "plain_units", &[("b", "move_out"), ("a", "is_left_behind")])
    })
}

#[test]
fn compose() -> Result<()> {
    let debian = Debian::in_turn()?;
    let name = format!("plain-compose-{}", debian.codename());
    with_cluster(&name, roles::with_docker(debian), |cluster| {
        let _disk = RoleDisk::attach(&mut cluster.lab)?;
        cluster.make_with_witness()?;
        let image =
            concat!(include_str!("../../lab/machines/roles/container-docker.sh"), "everywhere");
        let steps = [
            ("a b", image),
            ("a", "install_project; move_in; volumes_fail"),
            ("b", "has_what_was_applied; apply_by_hand"),
            ("b", "stop_and_crash"),
            ("b", "move_out"),
        ];
        tell(cluster, "plain_compose", &steps)
    })
}
