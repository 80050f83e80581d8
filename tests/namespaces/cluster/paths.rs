//! Paths and connections that fail without a sign, with a real cluster.

use std::io::{ErrorKind, Read};
use std::net::{IpAddr, Ipv6Addr, TcpListener, TcpStream};
use std::time::Duration;

use anyhow::{Result, ensure};
use wolfpack_lab::clock::{now_us, wait_for};
use wolfpack_lab::lab::{Lab, LabOptions, TIMEOUT};
use wolfpack_lab::netns;
use wolfpack_lab::network::Wire;
use wolfpack_lab::scenarios::Stage;

/// From now on the switch drops the longer datagrams between nodes, as a tunnel may.
fn drop_above(lab: &Lab, bytes: u32) -> Result<()> {
    lab.switch.heal()?;
    let rule = format!("add rule bridge faults forward udp dport 3343 ip length gt {bytes} drop");
    lab.switch.netns().nft(&rule)
}

#[test]
fn an_mtu_black_hole_removes_no_node_and_a_node_that_cannot_join_is_reported() -> Result<()> {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return Ok(());
    }
    let mut say = |line: &str| eprintln!("{line}");
    let mut stage = Stage::new(LabOptions::default(), &mut say)?;
    stage.make_empty_cluster()?;
    let lab = &stage.lab;
    lab.wolfpack("a", &["group", "create", "web"])?;
    let before = lab.status("a")?.view.map(|view| view.leader).unwrap_or_default();
    let (leader, other) = (before.as_str(), lab.other(&before).name());
    let incarnation = lab.status(other)?.incarnation;
    let create = |name: &str| {
        let command = format!("command=/bin/echo {}", "x".repeat(3000));
        let kind = ["--group", "web", "--type", "generic-application"];
        lab.wolfpack(
            leader,
            &[&["resource", "create", name, "--set", &command], &kind[..]].concat(),
        )
    };
    drop_above(lab, 1280)?;
    create("one")?;
    let status = lab.status(other)?;
    ensure!(status.incarnation == incarnation && status.resources.len() == 1, "{status:?}");

    // No datagram is short enough for this one.
    drop_above(lab, 700)?;
    create("two")?;
    let warning = format!("node '{other}' has been joining for");
    wait_for("a warning", TIMEOUT, || {
        let said = lab.wolfpack_raw(leader, &["status"]).map_err(|e| e.to_string())?;
        let said = String::from_utf8_lossy(&said.stdout).into_owned();
        if said.contains(&warning) { Ok(()) } else { Err(said) }
    })?;
    lab.switch.heal()?;
    lab.wait_members(&["a", "b"])?;
    ensure!(lab.status(leader)?.joining.is_empty(), "it is still said to be joining");
    Ok(())
}

#[test]
fn clients_that_wait_on_a_dead_owner_get_a_reset() -> Result<()> {
    clients_get_a_reset("", |stage| {
        // The owner reports its connections once a second, and nothing shows that it has.
        stage.let_pass(Duration::from_secs(6));
        stage.lab.power_cut("a").map(drop)
    })
}

#[test]
fn clients_that_connect_just_before_a_move_get_a_reset() -> Result<()> {
    clients_get_a_reset("", |stage| stage.lab.wolfpack("a", &["group", "move", "web"]).map(drop))
}

#[test]
fn clients_of_a_drain_get_a_reset_when_the_former_owner_is_lost() -> Result<()> {
    clients_get_a_reset(" --set drain_ms=60000", |stage| {
        stage.lab.wolfpack("a", &["group", "move", "web", "--wait"])?;
        stage.lab.wait_status("a", "two drains", |s| (s.drains.len() == 2).then_some(()))?;
        let at = stage.lab.power_cut("a")?;
        stage.lab.wait_status("b", "their end", |s| s.drains.is_empty().then_some(()))?;
        ensure!(now_us() - at < 40_000_000, "the drains have ended with their time");
        Ok(())
    })
}

/// Connects clients to a server on node a, which outlives its addresses when they `leave`.
fn clients_get_a_reset(more: &str, leave: impl FnOnce(&mut Stage<'_>) -> Result<()>) -> Result<()> {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return Ok(());
    }
    let mut say = |line: &str| eprintln!("{line}");
    let mut stage = Stage::new(LabOptions::default(), &mut say)?;
    stage.make_empty_cluster()?;
    let run = |line: &str| stage.lab.wolfpack("a", &line.split(' ').collect::<Vec<_>>());
    run("group create web --preferred a,b")?;
    let addresses: [IpAddr; 2] =
        [Wire::Public.address(60).into(), Wire::Public.address_v6(60).into()];
    for (ip, prefix) in addresses.into_iter().zip([24, 64]) {
        let create = format!("resource create ip{prefix} --group web --type ip-address");
        run(&format!("{create} --set network=public --set address={ip}/{prefix}{more}"))?;
    }
    run("group online web --wait")?;
    // One socket for both families, as many servers have. Its backlog holds the connections.
    let listen = || TcpListener::bind((Ipv6Addr::UNSPECIFIED, 7000));
    let _server =
        stage.lab.node("a").netns()?.thread("server", listen)?.join().expect("it ends")??;
    let connect = move || addresses.map(|ip| TcpStream::connect((ip, 7000)));
    let clients = stage.lab.client_ns.thread("client", connect)?.join().expect("it ends")?;
    leave(&mut stage)?;
    for (client, ip) in clients.into_iter().zip(addresses) {
        let mut client = client?;
        client.set_read_timeout(Some(TIMEOUT))?;
        let ended = client.read(&mut [0]).map_err(|e| e.kind());
        ensure!(ended == Err(ErrorKind::ConnectionReset), "the client of {ip}: {ended:?}");
    }
    Ok(())
}
