//! Tunnels on the loopback interface.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread;

use super::*;

const SECRET: &[u8] = b"CARD-4711";

struct End {
    node: NodeId,
    tunnel: Tunnel,
    address: SocketAddr,
    server: TcpListener,
}

fn free() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").unwrap()
}

fn end(number: u8) -> End {
    let listener = free();
    let address = listener.local_addr().unwrap();
    let server = free();
    let identity = Identity::new().unwrap();
    let timeout = Duration::from_secs(60);
    let tunnel = Tunnel::start(identity, vec![listener], server.local_addr().unwrap(), timeout);
    End { node: NodeId::new(number).unwrap(), tunnel: tunnel.unwrap(), address, server }
}

impl End {
    fn trust(&self, others: &[&Self]) {
        self.tunnel.trust(others.iter().map(|o| (o.node, o.tunnel.certificate().into())).collect());
    }

    fn connect(&self, node: NodeId, by: SocketAddr) -> TcpStream {
        let entrance = free();
        let address = entrance.local_addr().unwrap();
        self.tunnel.route(node, by);
        self.tunnel.lead_to(node, entrance, |_| true).unwrap();
        TcpStream::connect(address).unwrap()
    }
}

fn pair() -> [End; 2] {
    let [a, b] = [1, 2].map(end);
    a.trust(&[&b]);
    b.trust(&[&a]);
    [a, b]
}

fn is_closed(mut stream: impl Read) -> bool {
    !matches!(stream.read(&mut [0]), Ok(1))
}

#[test]
fn the_server_sees_the_stand_in_and_the_wire_sees_nothing() {
    let [a, b] = pair();
    let tap = free();
    let mut client = a.connect(b.node, tap.local_addr().unwrap());
    let sent = SECRET.repeat(200_000);
    thread::scope(|scope| {
        let heard = scope.spawn(|| {
            let mut from = tap.accept().unwrap().0;
            let mut to = TcpStream::connect(b.address).unwrap();
            let mut back = [to.try_clone().unwrap(), from.try_clone().unwrap()];
            thread::spawn(move || {
                let [far, near] = &mut back;
                io::copy(far, near)
            });
            let mut heard: Vec<u8> = Vec::new();
            let mut bytes = [0; 8192];
            while let count @ 1.. = from.read(&mut bytes).unwrap() {
                heard.extend(&bytes[..count]);
                to.write_all(&bytes[..count]).unwrap();
            }
            heard
        });
        scope.spawn(|| {
            client.write_all(&sent).unwrap();
            client.shutdown(std::net::Shutdown::Write).unwrap();
        });
        let (mut served, from) = b.server.accept().unwrap();
        assert_eq!(from.ip(), stand_in(a.node));
        let mut received = Vec::new();
        served.read_to_end(&mut received).unwrap();
        assert!(received == sent);
        served.write_all(b"done").unwrap();
        let heard = heard.join().unwrap();
        assert!(heard.len() > sent.len() && !heard.windows(SECRET.len()).any(|w| w == SECRET));
    });
    let mut answer = [0; 4];
    client.read_exact(&mut answer).unwrap();
    assert_eq!(&answer, b"done");
}

#[test]
fn neither_an_outsider_nor_an_impostor_gets_a_connection() {
    let [a, b] = pair();
    let outsider = end(3);
    outsider.trust(&[&a, &b]);
    assert!(is_closed(outsider.connect(b.node, b.address)));
    assert!(is_closed(a.connect(b.node, outsider.address)));
    for end in [b, outsider] {
        end.server.set_nonblocking(true).unwrap();
        assert!(end.server.accept().is_err());
    }
}

#[test]
fn a_connection_ends_with_the_trust_or_the_route_but_not_for_silent_clients() {
    let [a, b] = pair();
    let established = || {
        let client = a.connect(b.node, b.address);
        (client, b.server.accept().unwrap().0)
    };
    let (mut client, mut served) = established();
    let _silent = [(); 100].map(|()| TcpStream::connect(b.address).unwrap());
    client.write_all(b"x").unwrap();
    assert!(!is_closed(&mut served));
    a.tunnel.route(b.node, a.address);
    assert!(is_closed(client) && is_closed(served));

    let (client, served) = established();
    b.trust(&[]);
    assert!(is_closed(client) && is_closed(served));
}

#[test]
fn a_call_reaches_the_program() {
    let [a, b] = pair();
    a.tunnel.route(b.node, b.address);
    let mut call = a.tunnel.call(b.node).unwrap();
    let mut caller = std::iter::repeat_with(|| b.tunnel.caller()).flatten().next().unwrap();
    caller.write_all(SECRET).unwrap();
    drop(caller);
    let mut received = Vec::new();
    call.read_to_end(&mut received).unwrap();
    assert_eq!(received, SECRET);
}
