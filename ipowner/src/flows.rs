//! The TCP connections that the kernel passes on to a server or container, as its connection tracking has them
//! (`linux/netfilter/nfnetlink_conntrack.h`).

use std::net::{IpAddr, SocketAddr};

use libc::NETLINK_NETFILTER;
use wolfpack_types::connections::Connection;

use crate::channel::{Channel, Ends};
use crate::frame::{Writer, attributes};
use crate::nft::{F_ACK, F_DUMP, F_REQUEST};
use crate::{IpError, tickle};

const WHAT: &str = "asking the connection tracking";
const GET: u16 = 0x101;
const DELETE: u16 = 0x102;
// Attributes of an entry, and paths to nested ones.
const ORIGINAL: u16 = 1;
const REPLY: u16 = 2;
const STATUS: u16 = 3;
const TCP_STATE: [u16; 3] = [4, 1, 1];
const DESTINATION_IS_TRANSLATED: u32 = 1 << 5;
/// From ESTABLISHED to LAST_ACK, a client may still wait for data.
const OPEN: std::ops::RangeInclusive<u8> = 3..=6;
// The attributes of an end of a tuple: IPv4, IPv6 and port.
const SOURCE: [u16; 3] = [1, 3, 2];
const DESTINATION: [u16; 3] = [2, 4, 3];

pub(crate) struct Flow {
    pub(crate) address: IpAddr,
    pub(crate) connection: Connection,
    server: SocketAddr,
    family: u8,
    tuple: Vec<u8>,
}

fn nested<'a>(bytes: &'a [u8], path: &[u16]) -> Option<&'a [u8]> {
    path.iter().try_fold(bytes, |bytes, wanted| {
        Some(attributes(bytes).find(|(kind, _)| kind == wanted)?.1)
    })
}

fn end(tuple: &[u8], [four, six, port]: [u16; 3]) -> Option<SocketAddr> {
    let ip = match nested(tuple, &[1, four]) {
        Some(bytes) => IpAddr::from(*bytes.first_chunk::<4>()?),
        None => IpAddr::from(*nested(tuple, &[1, six])?.first_chunk::<16>()?),
    };
    Some(SocketAddr::new(ip, u16::from_be_bytes(*nested(tuple, &[2, port])?.first_chunk()?)))
}

fn parse(body: &[u8]) -> Option<Flow> {
    let (&[family, ..], entry) = body.split_first_chunk::<4>()?;
    nested(entry, &TCP_STATE)?.first().filter(|state| OPEN.contains(state))?;
    let tuple = nested(entry, &[ORIGINAL])?;
    let client = end(tuple, SOURCE)?;
    let own = end(tuple, DESTINATION)?;
    let server = end(nested(entry, &[REPLY])?, SOURCE)?;
    let connection =
        Connection { port: own.port(), client: client.ip(), client_port: client.port() };
    (server != own).then(|| Flow {
        address: own.ip(),
        connection,
        server,
        family,
        tuple: tuple.into(),
    })
}

/// A listing walks the kernel's whole table, so it is left out where it would find nothing.
pub(crate) fn may_exist() -> bool {
    let is_on = |name: &str| {
        std::fs::read(format!("/proc/sys/net/{name}")).is_ok_and(|value| value != b"0\n")
    };
    is_on("netfilter/nf_conntrack_count")
        && (is_on("ipv4/ip_forward") || is_on("ipv6/conf/all/forwarding"))
}

pub(crate) fn for_each(mut each: impl FnMut(Flow)) -> Result<(), IpError> {
    let request = |seq| {
        let mut w = Writer::default();
        w.message(GET, F_REQUEST | F_DUMP, seq, |w| {
            w.raw(&[0; 4]);
            w.attribute(STATUS, &DESTINATION_IS_TRANSLATED.to_be_bytes());
        });
        w.into_bytes()
    };
    let answer = Channel::open(NETLINK_NETFILTER, WHAT)?
        .ask(Ends::Dump, request, |frame| parse(frame.body()).into_iter().for_each(&mut each))?;
    answer.map_err(|e| IpError::kernel(WHAT, e))
}

/// Has the clients reset that reach `server` through `front`.
///
/// # Errors
/// The kernel refuses.
pub fn reset_clients_of(front: SocketAddr, server: SocketAddr) -> Result<(), IpError> {
    let mut all = Vec::new();
    let mut channel = Channel::open(NETLINK_NETFILTER, WHAT)?;
    for_each(|flow| {
        all.extend(
            ((flow.address, flow.connection.port, flow.server)
                == (front.ip(), front.port(), server))
                .then_some(flow),
        )
    })?;
    for flow in &all {
        let request = |seq| {
            let mut w = Writer::default();
            w.message(DELETE, F_REQUEST | F_ACK, seq, |w| {
                w.raw(&[flow.family, 0, 0, 0]);
                w.nested(ORIGINAL, |w| w.raw(&flow.tuple));
            });
            w.into_bytes()
        };
        // It may have expired since.
        let _ = channel.ask(Ends::Acks(1), request, |_| ())?;
    }
    tickle(front.ip(), &Vec::from_iter(all.into_iter().map(|flow| flow.connection)))
}
