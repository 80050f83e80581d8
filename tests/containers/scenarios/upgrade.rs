//! Clusters that the packages of earlier releases made are upgraded: those of 0.4.0 while they serve, and
//! older ones at once.

use anyhow::{Result, ensure};
use wolfpack_lab::released::{FIFTH, FIRST, THIRD};
use wolfpack_vmlab::cluster::{GROUP, Path, QUORUM_LUN, WITNESS, wait_for};
use wolfpack_vmlab::mirror::says;
use wolfpack_vmlab::role_disk::RoleDisk;
use wolfpack_vmlab::roles::{self, Trial};
use wolfpack_vmlab::scenario::with_release;
use wolfpack_vmlab::{Cluster, ClusterOptions, Debian};

use crate::guest;

#[test]
fn a_cluster_of_the_first_release_is_upgraded_and_gets_the_new_services() -> Result<()> {
    with_release(
        "upgrade",
        FIRST,
        ClusterOptions::containers().on(&[Debian::oldest()]),
        |cluster| {
            // `make_by_commands` expects messages that this release words differently.
            cluster.install_everywhere()?;
            let witness = cluster.place(Path::Userspace, QUORUM_LUN);
            cluster.create_and_join(&format!("{witness} --yes"))?;
            cluster.make_group()?;
            cluster.wait_steady("a")?;
            ensure!(cluster.status("a")?.protocol == 1);

            cluster.upgrade_at_once(&cluster.share_todays_package()?)?;
            cluster.long("a", &format!("group move {GROUP} --to b --wait"))?;
            cluster.wait_steady("b")?;

            cluster.long("a", "cluster upgrade")?;
            // These need units that the first release did not have.
            for command in [
                "api enable",
                "notify add file --run /bin/cat",
                "notify test file",
                "node update a --reboot never --command true",
            ] {
                println!("{}", cluster.long("b", command)?);
            }
            let at = cluster.lab.machine_mut("b").power_cut()?;
            cluster.wait_moved("a", at)?;
            cluster.check_watchers()
        },
    )
}

const BALANCER: &str = "wolfpack group create front
wolfpack resource create front-address --group front --type ip-address --set address=10.77.0.80/24
wolfpack resource create balancer --group front --type load-balancer --depends-on front-address \\
    --set port=80 --set servers=10.77.0.3:8000
wolfpack group online front --wait
wolfpack notify add file --run 'tee -a /run/notified'";

/// Gives the witness machine today's package, and returns the package of the nodes.
fn begin_update(cluster: &Cluster) -> Result<String> {
    cluster.install_witness()?;
    cluster.wait_witness()?;
    cluster.share_todays_package()
}

/// The command of `docs/updates.md`.
fn node_update(package: &str) -> String {
    format!("wolfpack node update --command 'apt-get -y install {package} && wolfpackd --check'")
}

fn is_updated(cluster: &Cluster) -> Result<()> {
    ["a", "b"].iter().try_for_each(|node| cluster.runs_version(node, env!("CARGO_PKG_VERSION")))?;
    cluster.wolfpack("a", "cluster upgrade --if-needed").map(drop)
}

#[test]
fn the_roles_balancers_and_receivers_of_the_third_release_outlast_an_upgrade_at_once() -> Result<()>
{
    update_roles(THIRD)
}

#[test]
fn node_update_carries_the_roles_balancers_and_receivers_of_the_last_release() -> Result<()> {
    update_roles(FIFTH)
}

fn update_roles(release: &str) -> Result<()> {
    with_release("upgrade-roles", release, roles::containers(Debian::oldest()), |cluster| {
        let _disk = RoleDisk::attach(&mut cluster.lab)?;
        cluster.make_with_witness()?;
        let names = [
            "postgresql-replicated",
            "mariadb-replicated",
            "redis-replicated",
            "haproxy",
            "service",
        ];
        cluster.nodes().try_for_each(|node| node.sh("systemctl enable haproxy").map(drop))?;
        let create = |(name, host)| Trial::create(cluster, name, host);
        let mut trials = names.into_iter().zip(60..).map(create).collect::<Result<Vec<_>>>()?;
        cluster.shown(WITNESS, "systemd-run busybox httpd -f -p 8000 -h /etc")?;
        cluster.nodes().try_for_each(|node| node.sh("sysctl net.ipv4.ip_forward=1").map(drop))?;
        cluster.shown("a", BALANCER)?;
        cluster.shown("a", "wolfpack config export > /root/before.toml")?;

        let package = begin_update(cluster)?;
        if release == FIFTH {
            // The former release begins this job, and today's ends it.
            trials[0].during(cluster, &node_update(&package))?;
        } else {
            cluster.upgrade_at_once(&package)?;
            trials.iter_mut().try_for_each(|trial| trial.has_all(cluster))?;
        }
        is_updated(cluster)?;
        // Functional level 5 adds the lists of files, which are empty.
        let diff = r#"diff -I '^#' -I '^files.* = ""$' /root/before.toml -"#;
        cluster.shown("a", &format!("wolfpack config export | {diff}"))?;
        says(cluster, "a", "status", "wolfpack role set service")?;
        cluster.long("a", "role set service --yes")?;
        for (name, trial) in names.iter().zip(&mut trials).take(3) {
            let remedy = format!("wolfpack resource set {name}-server --set listen=group");
            says(cluster, "a", "status", &remedy)?;
            trial.during(cluster, &remedy)?;
        }
        cluster.long("a", "key rotate")?;
        cluster.wait_well("a")?;
        for node in ["a", "b"] {
            let direct = "ss -Htn state established '( dport = 5432 or dport = 3306 or dport = 6379 )' dst 10.0.0.0/8";
            let direct = cluster.shown(node, direct)?;
            ensure!(direct.trim().is_empty(), "replication is not encrypted: {direct}");
        }
        let jobs = cluster.shown("b", "wolfpack job list")?;
        ensure!(jobs.contains("role create"), "{jobs}");
        for (name, trial) in names.iter().zip(&mut trials) {
            trial.during(
                cluster,
                &format!("wolfpack role check {name} && wolfpack role check {name} --repair"),
            )?;
        }
        for node in ["a", "b"] {
            cluster.shown(node, "systemctl start haproxy")?;
            ensure!(cluster.shown(node, "systemctl show -P Restart haproxy")?.trim() == "always");
            // The third release has not recorded which units were enabled.
            if release != THIRD {
                cluster.shown(node, "systemctl is-enabled haproxy")?;
            }
        }
        cluster.shown("a", "wolfpack group move service --to b --wait && sleep 1 && test ! -e /var/lib/app && wolfpack group move service --to a --wait")?;

        cluster.shown("b", "rm -f /run/notified")?;
        cluster.lab.machine_mut("a").power_cut()?;
        trials.iter_mut().try_for_each(|trial| trial.has_all(cluster))?;
        for (machine, command) in [
            (WITNESS, "curl -fsS -m 2 http://10.77.0.80/hostname"),
            ("b", "grep -i down /run/notified"),
        ] {
            wait_for(command, || {
                cluster.lab.machine(machine).sh(command).map_err(|e| format!("{e:#}"))
            })?;
        }
        Ok(())
    })
}

#[test]
fn node_update_carries_a_running_guest_of_the_last_release() -> Result<()> {
    with_release("upgrade-guest", FIFTH, guest::options(Debian::oldest()), |cluster| {
        guest::outlives(cluster, |cluster| {
            cluster.shown("a", &node_update(&begin_update(cluster)?))?;
            is_updated(cluster)?;
            cluster.wait_well("a")
        })
    })
}
