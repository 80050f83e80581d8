//! Troubles of a busy or untidy machine, which must not end a healthy application. The story is in `stories/`.

use std::thread::sleep;
use std::time::Duration;

use anyhow::Result;
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::guide::tell;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Debian, roles};

#[test]
fn a_proxy_is_restarted_only_if_that_can_help() -> Result<()> {
    let mut options = roles::containers(Debian::Thirteen);
    options.lab.packages = crate::used_server::PACKAGES.into();
    with_cluster("evidence", options, |cluster| {
        cluster.make_with_witness()?;
        let troubles =
            "create_proxy; the_backend_fails; the_network_is_tidied; create_other_groups";
        tell(cluster, "evidence", &[("a b", "install_units"), ("a", troubles)])?;
        let fail = |failed| {
            [Wire::Private, Wire::Public, Wire::Storage]
                .into_iter()
                .try_for_each(|wire| cluster.lab.switch.fail(wire, failed))
        };
        fail(true)?;
        tell(cluster, "evidence", &[("a", "eventually test ! -e /run/tunnel")])?;
        // The timer elapses.
        sleep(Duration::from_secs(3));
        fail(false)?;
        tell(
            cluster,
            "evidence",
            &[("a", "only_the_tunnel_has_restarted; the_server_hangs; nothing_cures_the_check")],
        )
    })
}

#[test]
fn a_database_that_admits_nobody_is_dead() -> Result<()> {
    let mut options = roles::containers(Debian::Thirteen);
    options.lab.packages = vec!["postgresql"];
    with_cluster("hung-postmaster", options, |cluster| {
        cluster.make_with_witness()?;
        tell(cluster, "evidence", &[("a", "the_postmaster_hangs")])
    })
}
