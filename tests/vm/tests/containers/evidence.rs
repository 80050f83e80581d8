//! Troubles of a busy or untidy machine, which must not end a healthy application. The story is in `stories/`.

use std::thread::sleep;
use std::time::Duration;

use anyhow::Result;
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::guide::tell;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, Debian, roles};

fn play(name: &str, body: impl FnOnce(&mut Cluster) -> Result<()>) -> Result<()> {
    let mut options = roles::containers(Debian::Thirteen);
    options.lab.packages = crate::used_server::PACKAGES.into();
    with_cluster(name, options, |cluster| {
        cluster.make_with_witness()?;
        tell(cluster, "evidence", &[("a b", "install_units"), ("a", "create_proxy")])?;
        body(cluster)
    })
}

#[test]
fn a_proxy_outlasts_its_backend_and_an_untidy_network() -> Result<()> {
    play("untidy", |cluster| {
        tell(cluster, "evidence", &[("a", "the_backend_fails; the_network_is_tidied")])
    })
}

#[test]
fn a_server_that_hangs_is_restarted_and_one_that_nothing_cures_stays() -> Result<()> {
    play("incurable", |cluster| {
        tell(cluster, "evidence", &[("a", "the_server_hangs; nothing_cures_the_check")])
    })
}

#[test]
fn a_unit_that_cannot_be_held_costs_only_its_group() -> Result<()> {
    play("partial-hold", |cluster| {
        tell(cluster, "evidence", &[("a", "create_other_groups")])?;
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
        tell(cluster, "evidence", &[("a", "only_the_tunnel_has_restarted")])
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
