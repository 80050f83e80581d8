//! Fuzzing entry points, only for `tests/fuzz/`: feed the decoders and the code behind them as a
//! peer would.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::OnceLock;
use std::time::Duration;

use wolfpack_types::peer::Class;
use wolfpack_types::{Incarnation, Instant, NetworkId, NodeId, NodeInc, Rules, Times};

use crate::engine::{Engine, Output};
use crate::handshake::Hello;
use crate::key::Key;
use crate::packet::{Datagram, Header, Kind, Protection, cluster_tag, sign};
use crate::session::Sessions;
use crate::stream::Stream;
use crate::{ClusterKey, DriverConfig, DriverNetwork, EventLoop, Security};

const NET: NetworkId = NetworkId(0);
const START: Instant = Instant(1_000_000_000_000);

fn node(n: u8) -> NodeId {
    NodeId::new(n).expect("1 to 64")
}

fn key() -> ClusterKey {
    ClusterKey::from_bytes([7; 32])
}

fn config(me: u8) -> DriverConfig {
    let address = |n| IpAddr::from(Ipv4Addr::new(10, 0, 0, n));
    let network = DriverNetwork {
        id: NET,
        name: "net".into(),
        interface: "none".into(),
        address: address(me),
        peers: [1, 2].map(|n| (node(n), address(n))).into(),
        priority: 0,
    };
    DriverConfig {
        me: NodeInc::new(node(me), Incarnation(3)),
        key: key(),
        times: Times::STANDARD,
        port: 3343,
        networks: vec![network],
        realtime: false,
        event_loop: EventLoop::Auto,
        rules: Rules::ALL,
        security: Security::default(),
    }
}

/// Node 1 with a session with node 2, and what node 2 said to it. Keys are agreed once for all
/// inputs, not for each: that takes a thousand times as long as what is fuzzed.
fn prepared() -> &'static (Engine, Vec<Vec<u8>>) {
    static PREPARED: OnceLock<(Engine, Vec<Vec<u8>>)> = OnceLock::new();
    PREPARED.get_or_init(|| {
        let engine = |n| Engine::new(&config(n), Key::new([n; 32]), START);
        let mut nodes = [engine(1), engine(2)];
        let mut said = Vec::new();
        let mut now = START;
        // Hellos, the session, a few heartbeats.
        for _ in 0..10 {
            for n in [0, 1] {
                nodes[n].tick(now);
                while let Some(output) = nodes[n].poll_output() {
                    if let Output::Datagram { bytes, .. } = output {
                        let from = if n == 0 { 1 } else { 2 };
                        let source = Ipv4Addr::new(10, 0, 0, from).into();
                        let _ = nodes[1 - n].receive(now, NET, source, &bytes);
                        if n == 1 {
                            said.push(bytes);
                        }
                    }
                }
            }
            now += Duration::from_millis(50);
        }
        let [one, _] = nodes;
        assert!(one.next_deadline().is_some() && said.len() > 3, "a session");
        (one, said)
    })
}

/// Datagrams as anybody may send them: the first byte of each gives its length; or, if it is
/// above 240, which of node 2's own datagrams is meant, with a bit of it changed.
pub fn packet(data: &[u8]) {
    let _ = Datagram::parse(data);
    let (engine, said) = prepared();
    let mut engine = engine.clone();
    let now = START + Duration::from_secs(1);
    let source = Ipv4Addr::new(10, 0, 0, 2).into();
    let mut rest = data;
    while let Some((&length, after)) = rest.split_first() {
        if length > 240
            && let Some((&[which, at, bit], after)) = after.split_first_chunk()
            && let Some(known) = said.get(usize::from(which) % said.len())
        {
            let mut bytes = known.clone();
            let at = usize::from(at) % bytes.len();
            bytes[at] ^= bit;
            let _ = engine.receive(now, NET, source, &bytes);
            rest = after;
            continue;
        }
        let (bytes, after) = after.split_at(usize::from(length).min(after.len()));
        let _ = engine.receive(now, NET, source, bytes);
        rest = after;
    }
    let _ = engine.receive(now, NET, source, data);
    engine.tick(now + Duration::from_millis(100));
    while engine.poll_output().is_some() {}
}

/// Node 1 before any session, the first hello that it sends, and node 2, whose hellos' key it is.
fn strangers() -> &'static (Sessions, Vec<u8>, Sessions) {
    static STRANGERS: OnceLock<(Sessions, Vec<u8>, Sessions)> = OnceLock::new();
    STRANGERS.get_or_init(|| {
        let paths = |n| BTreeMap::from([(node(n), BTreeSet::from([NET]))]);
        let instance = |n| NodeInc::new(node(n), Incarnation(3));
        let sessions = |me: u8, peer, seed| {
            let security = Security::default();
            Sessions::new(
                instance(me),
                &key(),
                &security,
                Key::new([seed; 32]),
                &paths(peer),
                START,
            )
        };
        let mut one = sessions(1, 2, 1);
        let two = sessions(2, 1, 2);
        let mut out = Vec::new();
        one.seal_hello(&mut out, NET, node(2));
        (one, out, two)
    })
}

/// Sessions that one input may agree on: each costs four curve multiplications.
const AGREEMENTS: usize = 2;

/// Hellos of a holder of the keys: bodies one after the other.
pub fn hello(data: &[u8]) {
    if let Ok(hello) = Hello::decode(data) {
        assert_eq!(hello.encode()[..], *data);
    }
    let (one, first, two) = strangers();
    let mut one = one.clone();
    let mut out = first.clone();
    let (generation, mac) = two.hello_key(node(1)).expect("a peer");
    for (n, body) in data.chunks(Hello::BYTES).enumerate() {
        let mut body = body.to_vec();
        // Some give the offer back, as an adversary with the keys could.
        if n % 2 == 0 && n < AGREEMENTS * 2 && body.len() == Hello::BYTES {
            body[56..88].copy_from_slice(&out[32 + 24..32 + 56]);
            body[88] = 1 | body[88] & 6;
            body[89] &= 1;
            body[90] &= 1;
        }
        let header = Header {
            kind: Kind::Hello,
            from: node(2),
            to: Some(node(1)),
            network: 0,
            protection: Protection::Mac,
            session: generation,
            tag: cluster_tag(key().cluster_id()),
            counter: 0,
        };
        let mut bytes = Vec::new();
        sign(&mut bytes, &header, &body, mac);
        let datagram = Datagram::parse(&bytes).expect("well-formed");
        let now = START + Duration::from_secs(2) * u32::try_from(n).unwrap_or(0);
        if let Ok(greeted) = one.greet(now, NET, &datagram)
            && let Some(answer) = greeted.answer
        {
            one.seal_answer(&mut out, NET, node(2), answer);
        }
        one.seal_hello(&mut out, NET, node(2));
    }
}

/// Bodies of stream datagrams of a peer: two bytes of length before each.
pub fn stream(data: &[u8]) {
    let mut stream = Stream::new(BTreeMap::from([(NET, 0)]));
    stream.send(Class::Control, vec![1; 5000]);
    stream.send(Class::Bulk, vec![2; 5000]);
    let mut rest = data;
    let mut now = START;
    let mut out = Vec::new();
    while let Some((&[low, high], after)) = rest.split_first_chunk() {
        let length = usize::from(u16::from_le_bytes([low, high]));
        let (body, after) = after.split_at((length & 0x7ff).min(after.len()));
        let _ = stream.on_datagram(now, NET, body, high & 0x80 != 0);
        let _ = stream.resume(now);
        stream.tick(now);
        for _ in 0..100 {
            out.clear();
            if stream.poll_transmit(now, &mut out).is_none() {
                break;
            }
        }
        while stream.poll_message().is_some() {}
        now += Duration::from_millis(7);
        rest = after;
    }
}

/// The file of a cluster key.
pub fn key_file(data: &[u8]) {
    if let Some(key) = ClusterKey::parse(data) {
        let _ = key.cluster_id();
    }
}
