//! Roles on servers that have been in use. The stories are in `stories/`.

use anyhow::Result;
use wolfpack_vmlab::guide::tell;
use wolfpack_vmlab::role_disk::RoleDisk;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Debian, roles};

pub(crate) const PACKAGES: [&str; 8] = [
    "acl",
    "busybox-static",
    "certbot",
    "cron",
    "mariadb-server",
    "nginx",
    "pebble",
    "redis-server",
];

fn play(name: &str, story: &str, steps: &[(&str, &str)]) -> Result<()> {
    let mut options = roles::containers(Debian::Thirteen);
    options.lab.packages = PACKAGES.into();
    with_cluster(name, options, |cluster| {
        let _disk = RoleDisk::attach(&mut cluster.lab)?;
        cluster.make_with_witness()?;
        tell(cluster, story, steps)
    })
}

#[test]
fn a_site_moves_in_with_its_neighbours_changes_and_leaves() -> Result<()> {
    play(
        "used-site",
        "used_server",
        &[
            ("a b", "install_neighbours"),
            (
                "a",
                "neighbours_are_named_and_taken_along; the_idle_node_has_nothing; roles_change_and_end",
            ),
        ],
    )
}

#[test]
fn a_proxy_needs_no_disk_and_keeps_its_certificates() -> Result<()> {
    play(
        "used-proxy",
        "used_server",
        &[
            ("a", "install_proxy"),
            ("b", "typed_on_the_new_node"),
            ("a", "a_renewal_reaches_the_next_owner"),
            ("b", "the_proxy_gets_a_disk"),
        ],
    )
}

#[test]
fn what_no_file_shows_is_asked_for() -> Result<()> {
    play("used-cache", "used_server", &[("a", "what_redis_has_in_memory_moves_in")])
}

#[test]
fn a_replicated_role_changes() -> Result<()> {
    play(
        "used-replicas",
        "used_server",
        &[
            ("a b", "echo requirepass secret >> /etc/redis/redis.conf"),
            ("a", "a_replicated_role_gets_a_node_and_an_address"),
        ],
    )
}

#[test]
fn a_hundred_thousand_files_move_in() -> Result<()> {
    play("many-files", "ledgers", &[("a b", "install_ledgers"), ("a", "start_ledgers; many_files")])
}
