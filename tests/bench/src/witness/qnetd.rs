//! Pacemaker on Corosync with `corosync-qnetd`, all with their default times. It only moves an address, and has neither
//! fencing nor TLS: each of these would add to its figures.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddrV4, TcpStream};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use wolfpack_lab::clock::{now_us, wait_for};
use wolfpack_lab::far::{FAR, NEAR, SlowLine};
use wolfpack_lab::lab::{PORT, TIMEOUT};
use wolfpack_lab::netns::Netns;
use wolfpack_lab::watch::client::{Client, PERIOD};

use super::serving;
use crate::net::lab::{Cost, NetLab, Program};
use crate::updates::pacemaker::Cluster;

const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 100);
/// The third machine, which is the client too.
const BOX: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 3);
/// The default of `corosync-qdevice`.
const HEARTBEAT_MS: u32 = 8000;

fn start(lab: &NetLab, ns: &Netns) -> Result<Program> {
    let dir = lab.dir.display();
    let mut command = ns.command("corosync-qnetd")?;
    command.args(["-f", "-4", "-s", "off", "-p", &FAR.to_string(), "-S"]);
    command.arg(format!("lock_file={dir}/qnetd.pid,local_socket_file={dir}/qnetd.sock"));
    Program::start("corosync-qnetd", command, &lab.dir.join("qnetd"))
}

/// Milliseconds without an answer after a power cut of the owner.
pub(super) fn outage(programs: &Path, delay: Duration) -> Result<f64> {
    let lab = NetLab::new(3)?;
    let mut running = vec![start(&lab, &lab.nodes[2])?];
    let _line = SlowLine::start(&lab.nodes[2], delay)?;
    for (ns, name) in lab.nodes.iter().zip(["n1", "n2"]) {
        let mut app = ns.command(programs.join("wolfpack-demo-app"))?;
        app.args(["--port", &PORT.to_string()]).env("WOLFPACK_NODE", name);
        running.push(Program::start("the application", app, &lab.dir.join("app"))?);
    }
    let mut cluster = Cluster::with_device(&lab, 2, Some(SocketAddrV4::new(BOX, NEAR)))?;
    let address = format!(
        "<primitive id='ip' class='ocf' provider='heartbeat' type='IPaddr2'><instance_attributes id='i'>\
         <nvpair id='a' name='ip' value='{ADDRESS}'/></instance_attributes></primitive>"
    );
    cluster.sh(&lab, &format!("cibadmin --create --scope resources --xml-text \"{address}\""))?;
    let client = Client::start(&lab.nodes[2], SocketAddrV4::new(ADDRESS, PORT), PERIOD)?;
    let answered = |since: u64| {
        wait_for("an answer", TIMEOUT, || {
            let answers = client.answers_since(since);
            let found = answers.into_iter().find(|a| a.asked_us >= since);
            found.map(|a| a.node).ok_or_else(|| "there is none".to_owned())
        })
    };
    let owner = if answered(0)? == "n1" { 1 } else { 2 };
    cluster.sh(&lab, "crm_resource --wait; corosync-quorumtool | grep 'Total votes: *3'")?;
    let at = now_us();
    lab.plug(owner, false)?;
    cluster.end(owner)?;
    answered(now_us())?;
    let ms = client.outage(at).context("the client saw no outage")?.ms();
    eprintln!("    Pacemaker: {ms:.0} ms");
    Ok(ms)
}

/// Idle nodes register, and then send heartbeats.
pub(super) fn many() -> Result<Cost> {
    let lab = NetLab::new(1)?;
    let server = start(&lab, &lab.nodes[0])?;
    serving((&lab.nodes[0], server.pid()?), |cluster, number, pace| {
        let connect = || TcpStream::connect((Ipv4Addr::LOCALHOST, FAR)).map_err(|e| e.to_string());
        let mut stream = wait_for("corosync-qnetd", TIMEOUT, connect)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        ask(&mut stream, PREINIT, &[(CLUSTER_NAME, format!("c{cluster}").as_bytes())])?;
        let fields: [Field<'_>; 5] = [
            (NODE_ID, &[0, 0, 0, number]),
            (HEARTBEAT, &HEARTBEAT_MS.to_be_bytes()),
            FIFTY_FIFTY,
            FIRST_RING,
            LOWEST_NODE_WINS,
        ];
        ask(&mut stream, INIT, &fields)?;
        pace.each(Duration::from_millis(HEARTBEAT_MS.into()), || ask(&mut stream, ECHO, &[]))?;
        // When a node hangs up, the server starts a vote that the other played node cannot follow.
        Ok(stream)
    })
}

// Its protocol: messages, whose answers have the next number, and their fields.
const PREINIT: u16 = 0;
const INIT: u16 = 3;
const ECHO: u16 = 8;
type Field<'a> = (u16, &'a [u8]);
const CLUSTER_NAME: u16 = 1;
const NODE_ID: u16 = 9;
const HEARTBEAT: u16 = 12;
const FIFTY_FIFTY: Field<'_> = (11, &[0, 1]);
const FIRST_RING: Field<'_> = (13, &[0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1]);
const LOWEST_NODE_WINS: Field<'_> = (21, &[1, 0, 0, 0, 0]);

fn ask(stream: &mut TcpStream, message: u16, fields: &[Field<'_>]) -> Result<()> {
    let mut body = Vec::new();
    for (field, value) in fields {
        body.extend(field.to_be_bytes());
        body.extend(u16::try_from(value.len())?.to_be_bytes());
        body.extend(*value);
    }
    let length = u32::try_from(body.len())?.to_be_bytes();
    stream.write_all(&[&message.to_be_bytes()[..], &length, &body].concat())?;
    let mut head = [0; 6];
    stream.read_exact(&mut head)?;
    let [high, low, length @ ..] = head;
    ensure!(
        u16::from_be_bytes([high, low]) == message + 1,
        "corosync-qnetd refuses message {message}"
    );
    std::io::copy(&mut stream.take(u32::from_be_bytes(length).into()), &mut std::io::sink())?;
    Ok(())
}
