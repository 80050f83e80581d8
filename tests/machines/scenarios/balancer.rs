//! A load balancer in Debian's kernel, whose nftables is older than that of most hosts.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;

use anyhow::Result;
use wolfpack_lab::servers;
use wolfpack_vmlab::cluster::TIMEOUT;
use wolfpack_vmlab::mirror::says;
use wolfpack_vmlab::scenario::on_empty_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions};

fn open(cluster: &Cluster, port: u16) -> Result<Vec<TcpStream>> {
    let connect = move || {
        (0..20)
            .map(|_| TcpStream::connect((Cluster::cluster_address(), port)))
            .collect::<Result<_, _>>()
    };
    Ok(cluster.client_ns.thread("client", connect)?.join().unwrap()??)
}

fn echo(connections: &[TcpStream]) -> Result<()> {
    for mut stream in connections {
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(b"?").and_then(|()| stream.read_exact(&mut [0]))?;
    }
    Ok(())
}

#[test]
fn balanced_connections_survive_a_drain_a_move_and_a_power_cut() -> Result<()> {
    on_empty_cluster("balancer", ClusterOptions::default(), |cluster| {
        for host in [11, 12] {
            let machine = servers::machine(cluster.lab.prefix(), &cluster.lab.switch, host)?;
            let listener =
                machine.thread("server", || TcpListener::bind("0.0.0.0:80"))?.join().unwrap()??;
            let serve = |stream: TcpStream| {
                drop(thread::spawn(move || std::io::copy(&mut &stream, &mut &stream)))
            };
            thread::spawn(move || listener.incoming().flatten().for_each(serve));
        }
        cluster.nodes().try_for_each(|node| node.sh("sysctl net.ipv4.ip_forward=1").map(drop))?;
        let both = "servers=10.77.0.11:80,10.77.0.12:80";
        for command in [
            "group create web --preferred a",
            &format!(
                "resource create v4 --group web --type ip-address --set address={}/24",
                Cluster::cluster_address()
            ),
            &servers::balancer("direct", "v4", &format!("{both} mode=direct")),
            &servers::balancer("nat", "v4", both).replace("port=80", "port=81"),
            "group online web --wait",
        ] {
            cluster.long("a", command)?;
        }
        let connections = open(cluster, 80)?;
        for (command, said) in [
            ("resource set direct --set drain=10.77.0.12", "12:80, weight 1, is drained"),
            ("resource set direct --set drain=", "12:80, weight 1, is up"),
            ("group move web --to b --wait", "online"),
        ] {
            cluster.long("a", command)?;
            says(cluster, "a", "resource status direct", said)?;
            echo(&connections).and_then(|()| echo(&open(cluster, 81)?))?;
        }
        cluster.lab.machine_mut("b").power_cut()?;
        echo(&connections)
    })
}
