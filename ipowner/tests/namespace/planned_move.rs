//! New and open TCP connections while their address moves, with IPv4 and IPv6.

use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use wolfpack_ipowner::drain::{Drain, keep_all, pass_back, stop_passing_back};
use wolfpack_ipowner::{Address, ProbeOutcome, SynGate, SynListener};

use crate::lab::{IP, Lab, address, owner, possible, wait};

const LONG: Duration = Duration::from_secs(60);

/// The first node has the address. `test` also gets that node's own one.
fn in_both_families(test: impl Fn(&Lab, &Address, IpAddr)) {
    let six = Address::new("fd77::5".parse::<IpAddr>().unwrap(), 64, "eth0").unwrap();
    for (address, first) in
        [(address(), "10.77.0.11"), (six.clone(), "fd77::11"), (six, "10.77.0.11")]
            .into_iter()
            .filter(|_| possible())
    {
        let lab = Lab::new(2);
        lab.client.ip("addr add fd77::1/64 dev br0 nodad");
        lab.nodes[0].ip("addr add fd77::11/64 dev eth0 nodad");
        lab.nodes[1].ip("addr add fd77::12/64 dev eth0 nodad");
        lab.nodes[0].run(|| owner().take_over(&address, false, LONG).unwrap());
        test(&lab, &address, first.parse().unwrap());
    }
}

fn listen() -> TcpListener {
    TcpListener::bind("[::]:80").unwrap()
}

fn nft(script: &str) {
    assert!(Command::new("nft").arg(script).status().unwrap().success());
}

fn accept(server: &TcpListener) -> TcpStream {
    socket2::SockRef::from(server).set_read_timeout(Some(LONG)).unwrap();
    server.accept().unwrap().0
}

fn connect(lab: &Lab, ip: IpAddr, server: &TcpListener) -> [TcpStream; 2] {
    let client = lab.client.run(|| TcpStream::connect((ip, 80)).unwrap());
    client.set_read_timeout(Some(LONG)).unwrap();
    [client, accept(server)]
}

fn talk([one, other]: &[TcpStream; 2]) {
    for (mut from, mut to) in [(one, other), (other, one)] {
        from.write_all(&[1; 9000]).unwrap();
        to.read_exact(&mut [0; 9000]).unwrap();
    }
}

#[test]
fn a_kept_syn_opens_its_connection_at_the_next_owner() {
    in_both_families(|lab, address, _| {
        let (ip, [old, new]) = (address.ip(), [0, 1].map(|n| &lab.nodes[n]));
        let (listener, mut gate) =
            old.run(|| (SynListener::open().unwrap(), SynGate::open().unwrap()));
        let server = SocketAddr::new(ip, 80);
        let client = lab.client.run(|| {
            // The client's own repetitions must not help.
            nft("add table inet t; add chain inet t c { type filter hook output priority 0; }; \
                 add rule inet t c tcp flags & syn == syn numgen inc mod 1000 != 0 drop");
            Socket::new(Domain::for_address(server), Type::STREAM, None).unwrap()
        });
        client.set_nonblocking(true).unwrap();
        gate.defer(ip, true).unwrap();
        client.connect(&server.into()).unwrap_err();
        let mut packets = Vec::new();
        wait("the SYN is heard", || {
            gate.defer(ip, true).unwrap();
            packets.extend(listener.take().into_iter().filter_map(|syn| syn.packet));
            !packets.is_empty()
        });
        old.run(|| owner().remove(address).unwrap());
        let server =
            new.run(|| owner().take_over(address, false, LONG).map(|()| listen()).unwrap());
        gate.repeat("eth0", new.mac("eth0"), &packets).unwrap();
        assert_eq!(
            accept(&server).peer_addr().unwrap().port(),
            TcpStream::from(client).local_addr().unwrap().port()
        );
    });
}

#[test]
fn open_connections_stay_with_the_former_owner_and_nothing_else_does() {
    in_both_families(|lab, address, first| {
        let (ip, [old, new]) = (address.ip(), [0, 1].map(|n| &lab.nodes[n]));
        let servers = [old, new].map(|node| node.run(listen));
        let mut early = connect(lab, ip, &servers[0]);
        let mut drain = old.run(|| Drain::new(ip).unwrap());
        drain.renew(LONG).unwrap();
        old.run(|| owner().remove(address).unwrap());
        talk(&early);
        let refused = lab
            .client
            .run(|| TcpStream::connect_timeout(&(ip, 80).into(), Duration::from_millis(200)));
        assert_eq!(refused.unwrap_err().kind(), ErrorKind::TimedOut);
        new.run(|| {
            assert_eq!(owner().probe(address).unwrap(), ProbeOutcome::Free);
            pass_back(address, first, LONG).unwrap();
            owner().take_over(address, false, LONG).unwrap();
        });
        talk(&connect(lab, ip, &servers[1]));
        old.ip("neighbour flush all");
        talk(&early);
        drain.end().unwrap();
        new.run(|| stop_passing_back(ip).unwrap());
        early[0].write_all(b"late").unwrap();
        assert_eq!(early[0].read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
        new.run(|| keep_all(ip).unwrap());
        assert!(!old.ip("addr").contains(&format!("{ip}/")));
    });
}

#[test]
fn no_drain_goes_on_with_a_filter_that_has_forgotten_the_address() {
    if !possible() {
        return;
    }
    Lab::new(1).nodes[0].run(|| {
        owner().take_over(&address(), false, LONG).unwrap();
        let mut drain = Drain::new(IP.into()).unwrap();
        drain.renew(LONG).unwrap();
        nft("flush ruleset");
        drain.renew(LONG).unwrap_err();
        owner();
        drain.renew(LONG).unwrap_err();
    });
}
