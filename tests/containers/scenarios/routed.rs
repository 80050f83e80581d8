//! Roles without an address, and a cluster whose only network is a tunnel.

use anyhow::{Result, ensure};
use wolfpack_vmlab::cluster::{WITNESS, wait_for};
use wolfpack_vmlab::mirror::power_on;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions, Debian};

use crate::database::{refused, sql};

fn options(packages: &[&'static str]) -> ClusterOptions {
    let mut options = ClusterOptions::containers().on(&[Debian::Thirteen]);
    options.lab.packages = packages.into();
    options
}

fn prints(cluster: &Cluster, machine: &str, script: &str, expected: &str) -> Result<()> {
    wait_for(expected, || match cluster.lab.machine(machine).sh(script) {
        Ok(said) if said.split_whitespace().eq(expected.split_whitespace()) => Ok(()),
        other => Err(format!("{other:?}")),
    })
}

/// Waits until exactly these probe ports answer, each as `HOST:PORT`.
fn open_are(cluster: &Cluster, expected: &str) -> Result<()> {
    let script = "for at in 1:9100 1:9101 1:9102 2:9100 2:9101 2:9102; do ! curl -fsm 1 10.77.0.$at || echo $at; done";
    prints(cluster, WITNESS, script, expected)
}

#[test]
fn probe_ports_follow_a_primary_and_its_standby() -> Result<()> {
    const CREATE: &str = "role create postgresql-replicated shop --from a --address none --network public --probe-port 9100";
    const WRITE: &str = "psql 'host=10.77.0.1,10.77.0.2 user=postgres password=x target_session_attrs=read-write connect_timeout=2' \
        -XqAt -c 'INSERT INTO t VALUES (1)' -c 'SELECT count(*) FROM t'";
    with_cluster("probes", options(&["postgresql", "sudo"]), |cluster| {
        cluster.make_with_witness()?;
        sql(cluster, "a", "CREATE TABLE t (n int); ALTER USER postgres PASSWORD 'x'")?;
        refused(cluster, "a", &format!("wolfpack {CREATE}"), "--set clients=")?;
        let said = cluster.long(
            "a",
            &format!("{CREATE} --set read_probe_port=9101 --set clients=10.77.0.0/24"),
        )?;
        ensure!(!said.contains("127.0.0.2"), "{said}");
        open_are(cluster, "1:9100 2:9101")?;
        prints(cluster, WITNESS, WRITE, "1")?;
        cluster.wait_witness()?;
        cluster.long("a", "group move shop --wait")?;
        open_are(cluster, "1:9101 2:9100")?;
        prints(cluster, WITNESS, WRITE, "2")?;
        cluster.wait_witness()?;
        cluster.lab.machine_mut("b").power_cut()?;
        open_are(cluster, "1:9100 1:9101")?;
        prints(cluster, WITNESS, WRITE, "3")?;
        power_on(cluster, &["b"])?;
        cluster.wait_witness()?;
        cluster.long("a", "role set shop --set probe_port=9102 --yes")?;
        open_are(cluster, "1:9102 2:9101")?;
        cluster.long("a", "role check shop")?;
        cluster.long("a", "role remove shop --to a --yes")?;
        open_are(cluster, "")?;
        ensure!(sql(cluster, "a", "SELECT count(*) FROM t")? == "3");
        Ok(())
    })
}

#[test]
fn a_cluster_and_its_address_work_in_a_tunnel() -> Result<()> {
    const ASK: &str = "curl -sm 1 -o /dev/null -w '%{http_code}' 10.60.0.50";
    with_cluster("tunnel", options(&["nginx", "socat"]), |cluster| {
        cluster.install_with_witness()?;
        for (node, own, other) in [("a", 1, 2), ("b", 2, 1)] {
            cluster.shown(node, &format!(
                "systemd-run socat UDP-DATAGRAM:10.77.0.{other}:51820,bind=:51820 TUN:10.60.0.{own}/24,tun-name=wg0,iff-up
                until ip link set wg0 mtu 1420 up; do sleep 0.1; done"
            ))?;
        }
        let line = cluster.invitation()?;
        cluster.long(
            "a",
            &format!("cluster create demo --witness {} --network vpn=wg0", line.trim()),
        )?;
        let said = cluster.wolfpack("a", "node token")?;
        let token = said.split_whitespace().find(|word| word.starts_with("wolfpack1-")).unwrap();
        cluster.long("b", &format!("node join {token}"))?;
        cluster.wait_witness()?;
        cluster.long("a", "role create nginx web --address 10.60.0.50/24 --from a")?;
        prints(cluster, "b", ASK, "200")?;
        cluster.wait_witness()?;
        cluster.long("a", "validate")?;
        cluster.long("a", "group move web --wait")?;
        prints(cluster, "a", ASK, "200")?;
        cluster.wait_witness()?;
        cluster.lab.machine_mut("b").power_cut()?;
        prints(cluster, "a", ASK, "200")
    })
}
