//! Load balancers in the real kernel. Each server answers every request with its number.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use nix::sched::{CloneFlags, setns};
use wolfpack_lab::lab::{Lab, cluster_address};
use wolfpack_lab::netns::Netns;
use wolfpack_lab::network::Wire;
use wolfpack_lab::replicated::{TIMEOUT, run};
use wolfpack_lab::scenarios::Stage;
use wolfpack_lab::servers::{self, ADDRESS_V6, balancer};

use crate::{beside, eventually, on_stage, run_all, says};

const V4: &str = "servers=10.77.0.11,10.77.0.12";
const V6: &str = "servers=fd4d::b,fd4d::c";
const BRIEF: Duration = Duration::from_secs(5);

fn addresses() -> [IpAddr; 2] {
    [cluster_address().into(), ADDRESS_V6.parse().unwrap()]
}

/// A GET has the status 200 only if its path is the server's number.
fn answer(mut stream: TcpStream, host: u8) -> io::Result<()> {
    let mut request = [0; 1000];
    while stream.read(&mut request)? > 0 {
        let status =
            if request.starts_with(format!("GET /{host} ").as_bytes()) { 200 } else { 503 };
        match request[0] {
            b'G' => write!(stream, "HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n")?,
            _ => stream.write_all(&[host])?,
        }
    }
    Ok(())
}

/// `shared`: the addresses that the machine has besides its own.
fn serve(machine: &Netns, host: u8, port: u16, shared: Vec<IpAddr>) -> Result<()> {
    let bind = move || {
        let own = [Wire::Public.address(host).into(), Wire::Public.address_v6(host).into()];
        let datagrams: io::Result<Vec<_>> =
            shared.iter().chain(&own).map(|&ip| UdpSocket::bind((ip, port))).collect();
        io::Result::Ok((TcpListener::bind(("::", port))?, datagrams?))
    };
    let (listener, datagrams) = machine.thread("server", bind)?.join().unwrap()??;
    thread::spawn(move || {
        listener
            .incoming()
            .flatten()
            .for_each(|stream| drop(thread::spawn(move || answer(stream, host))))
    });
    for socket in datagrams {
        thread::spawn(move || {
            while socket
                .recv_from(&mut [0])
                .and_then(|(_, client)| socket.send_to(&[host], client))
                .is_ok()
            {}
        });
    }
    Ok(())
}

/// The test's thread is the client.
fn with_servers(test: impl FnOnce(&mut Stage<'_>) -> Result<()>) -> Result<()> {
    on_stage(2, "/usr/sbin/conntrack", |stage| {
        let start = |host| {
            servers::machine(stage.lab.prefix(), &stage.lab.switch, host)
                .and_then(|machine| serve(&machine, host, 80, addresses().into()).map(|()| machine))
        };
        let _machines = [start(11)?, start(12)?, start(13)?];
        servers::create(stage)?;
        setns(stage.lab.client_ns.open()?, CloneFlags::CLONE_NEWNET)?;
        test(stage)
    })
}

fn ask(mut stream: &TcpStream) -> io::Result<u8> {
    let mut host = [0];
    stream.write_all(b"?").and_then(|()| stream.read_exact(&mut host)).map(|()| host[0])
}

/// Connections with their servers.
fn open(to: &[IpAddr]) -> Result<Vec<(TcpStream, u8)>> {
    let one = |&ip| {
        let stream = TcpStream::connect_timeout(&SocketAddr::new(ip, 80), BRIEF)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(ask(&stream).map(|host| (stream, host))?)
    };
    to.iter().cycle().take(40).map(one).collect()
}

fn reached(to: &[IpAddr]) -> Result<Vec<u8>> {
    Ok(open(to)?.iter().map(|(_, host)| *host).collect::<BTreeSet<_>>().into_iter().collect())
}

fn alive(connections: &[(TcpStream, u8)]) -> Result<()> {
    for (stream, host) in connections {
        ensure!(ask(stream)? == *host);
    }
    Ok(())
}

/// They are in use all the while.
fn survive(connections: &[(TcpStream, u8)], fault: impl FnOnce() -> Result<()>) -> Result<()> {
    thread::scope(|scope| {
        let (running, over) = std::sync::mpsc::channel::<()>();
        let client = scope.spawn(move || {
            while over.recv_timeout(Duration::from_millis(1))
                == Err(std::sync::mpsc::RecvTimeoutError::Timeout)
            {
                alive(connections)?;
            }
            alive(connections)
        });
        fault()?;
        drop(running);
        client.join().unwrap()
    })
}

fn is(lab: &Lab, host: u8, state: &str) -> Result<()> {
    says(lab, "resource status four", &format!("{host}:80, weight 1, is {state}"))?;
    says(lab, "resource status six", &format!("{host:x}]:80, weight 1, is {state}"))
}

fn create_all(lab: &Lab, mode: &str) -> Result<()> {
    for (name, address, servers) in [("four", "v4", V4), ("six", "v6", V6)] {
        run(lab, &balancer(name, address, &format!("{servers} mode={mode}")))?;
        run(
            lab,
            &balancer(
                &format!("{name}-udp"),
                address,
                &format!("{servers} mode={mode} protocol=udp check=tcp"),
            ),
        )?;
    }
    run(lab, "group online web --wait")?;
    is(lab, 11, "up")
}

fn datagram(socket: &UdpSocket) -> Result<u8> {
    let mut host = [0];
    socket.set_read_timeout(Some(Duration::from_millis(500)))?;
    Ok(socket.send(b"?").and_then(|_| socket.recv(&mut host)).map(|_| host[0])?)
}

/// Server 12 is drained, dies and returns. Only its death disturbs any client, and only its own.
fn a_server_goes_and_comes(lab: &Lab) -> Result<()> {
    let mut connections = open(&addresses())?;
    ensure!(reached(&addresses())? == [11, 12]);
    run_all(
        lab,
        &["resource set four --set drain=10.77.0.12", "resource set six --set drain=fd4d::c"],
    )?;
    is(lab, 12, "drained")?;
    ensure!(reached(&addresses())? == [11]);
    alive(&connections)?;
    says(lab, "status", "all is well")?;
    run_all(lab, &["resource set four --set drain=", "resource set six --set drain="])?;

    let flow = |ip| {
        eventually("a flow to server 12", || {
            let socket = UdpSocket::bind("[::]:0")?;
            socket.connect((ip, 80))?;
            ensure!(datagram(&socket)? == 12);
            Ok(socket)
        })
    };
    let flows = addresses().map(flow);
    connections.retain(|(_, host)| *host == 11);
    survive(&connections, || {
        lab.switch.cable("s12", Wire::Public, false).and_then(|()| is(lab, 12, "down"))
    })?;
    says(lab, "status", "server 10.77.0.12:80 of 'four' is down")?;
    says(lab, "events", "server 10.77.0.12:80 is down")?;
    connections.extend(open(&addresses())?);
    ensure!(connections.iter().all(|(_, host)| *host == 11));
    for flow in flows {
        let flow = flow?;
        ensure!(eventually("the flow to move", || datagram(&flow))? == 11);
    }
    survive(&connections, || {
        lab.switch.cable("s12", Wire::Public, true).and_then(|()| is(lab, 12, "up"))
    })?;
    ensure!(reached(&addresses())? == [11, 12]);
    Ok(())
}

#[test]
fn direct_connections_survive_a_move_and_a_power_cut() -> Result<()> {
    with_servers(|stage| {
        let lab = &mut stage.lab;
        create_all(lab, "direct")?;
        a_server_goes_and_comes(lab)?;
        let connections = open(&addresses())?;
        survive(&connections, || run(lab, "group move web --to b --wait").map(drop))?;
        survive(&connections, || {
            lab.power_cut("b").and_then(|_| lab.wait_online("a", "web")).map(drop)
        })?;
        survive(&connections, || {
            lab.node("a")
                .kill(lab.node("a").monitor()?)
                .and_then(|_| says(lab, "events", "monitor"))
        })?;
        lab.node("a").netns()?.nft("flush ruleset")?;
        let connections = eventually("the rules to return", || open(&addresses()))?;

        // No process is left to remove a rule, and the address stays: only its lease ends.
        lab.node("a").signal_all(nix::sys::signal::Signal::SIGSTOP)?;
        lab.node("a")
            .netns()?
            .ip(&format!("address replace {}/24 dev public", cluster_address()))?;
        connections[0].0.set_read_timeout(Some(BRIEF))?;
        eventually("silence", || {
            ask(&connections[0].0).map_or(Ok(()), |_| anyhow::bail!("it answers"))
        })
    })
}

#[test]
fn translation_reaches_servers_nodes_and_the_fallback() -> Result<()> {
    with_servers(|stage| {
        let (lab, v4) = (&stage.lab, &addresses()[..1]);
        servers::forward(lab, "a")?;
        servers::sysctl(lab.node("b").netns()?, "ipv4/ip_forward", "0")?;
        create_all(lab, "nat")?;
        says(lab, "status", "net.ipv4.ip_forward=1")?;
        servers::forward(lab, "b")?;
        for (properties, refusal) in
            [(V4, "'four' has port 80"), (V6, "mix IPv4 and IPv6"), ("instances=web", "'--every'")]
        {
            says(lab, &balancer("wrong", "v4", properties), refusal)?;
        }
        a_server_goes_and_comes(lab)?;
        let reaches = |settings: &str, said: &str, hosts: &[u8]| {
            run(lab, &format!("resource set four --set={}", settings.replace(' ', " --set=")))?;
            says(lab, "status", said)?;
            eventually(settings, || {
                let reached = reached(v4)?;
                ensure!(reached == hosts, "it reaches {reached:?}");
                Ok(())
            })
        };
        reaches("check=http/11", "HTTP status 503", &[11])?;
        reaches("check=http/none fallback=10.77.0.13", "new clients get its fallback", &[13])?;
        reaches("check=tcp", "all is well", &[11, 12])?;
        run(lab, "resource set four --set affinity=client")?;
        eventually("affinity", || Ok(<[u8; 1]>::try_from(&reached(v4)?[..])?))?;

        lab.nodes.iter().try_for_each(|node| serve(node.netns()?, node.host(), 81, Vec::new()))?;
        run_all(
            lab,
            &[
                "group create app --every all",
                "resource create app --group app --type ocf:heartbeat:Dummy",
                "group online app --wait",
            ],
        )?;
        reaches("affinity=none servers= instances=app server_port=81", "all is well", &[1, 2])?;
        ensure!(
            lab.node("a")
                .netns()?
                .thread("local", || reached(&addresses()[..1]))?
                .join()
                .unwrap()??
                == [1, 2]
        );
        run(lab, "node pause a --drain --wait")?;
        reaches("check_failures=3", "10.77.0.1:81 drained", &[2])?;

        // The client is in the subnet of the server, which has no route through the node.
        run(
            lab,
            "resource set four --set mode=gateway --set instances= --set servers=10.77.0.11:80",
        )?;
        says(lab, "status", "resource restart four")?;
        run(lab, "resource restart four")?;
        reaches("check_failures=2", "10.77.0.11:80 up", &[11])?;
        run(lab, "group offline web --wait")?;
        ensure!(
            !String::from_utf8(
                lab.node("b").netns()?.command("nft")?.args(["list", "ruleset"]).output()?.stdout
            )?
            .contains("pick")
        );
        Ok(())
    })
}

fn are_reset(connections: Vec<(TcpStream, u8)>) -> Result<()> {
    ensure!(!connections.is_empty());
    for (mut stream, _) in connections {
        let end = stream.read(&mut [0]).map_err(|e| e.kind());
        ensure!(end == Err(io::ErrorKind::ConnectionReset), "{end:?} for {stream:?}");
    }
    Ok(())
}

#[test]
fn waiting_clients_are_reset_and_the_group_goes_where_servers_answer() -> Result<()> {
    with_servers(|stage| {
        let lab = &stage.lab;
        ["a", "b"].iter().try_for_each(|node| servers::forward(lab, node))?;
        create_all(lab, "nat reset_after_ms=1000")?;
        let (kept, lost): (Vec<_>, Vec<_>) =
            open(&addresses())?.into_iter().partition(|(_, host)| *host == 11);
        lab.switch.cable("s12", Wire::Public, false)?;
        are_reset(lost)?;
        alive(&kept)?;

        run_all(
            lab,
            &[
                "resource set four --set reset_after_ms=0",
                "resource set six --set reset_after_ms=0",
            ],
        )?;
        let _sentry = beside(lab, "b", "wolfpack-resmon --sentry")?;
        lab.switch.part("a", "s11", Wire::Public)?;
        are_reset(kept)?;
        ensure!(eventually("a server", || reached(&addresses()))? == [11]);
        says(lab, "why group web", "did not work on node a")
    })
}
