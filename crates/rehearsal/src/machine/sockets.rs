//! The sockets of this node's network namespace, from `/proc/net`.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use nix::ifaddrs::getifaddrs;

/// Of each table: a busy server has far more sockets.
const LINES_MAX: usize = 10_000;
/// From here on the kernel chooses ports at random.
pub(crate) const EPHEMERAL: u16 = 32_768;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Socket {
    pub(crate) local: SocketAddr,
    pub(crate) remote: SocketAddr,
    pub(crate) is_udp: bool,
    pub(crate) inode: u64,
}

pub(crate) struct Sockets {
    pub(crate) listeners: Vec<Socket>,
    unix: OnceCell<BTreeMap<PathBuf, u64>>,
}

fn lines(table: &str) -> impl Iterator<Item = String> + use<> {
    let file = File::open(format!("/proc/net/{table}")).into_iter();
    file.flat_map(|file| BufReader::new(file).split(b'\n').map_while(Result::ok))
        .skip(1)
        .take(LINES_MAX)
        .flat_map(String::from_utf8)
}

fn address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let words = (0..ip.len())
        .step_by(8)
        .map(|at| Some(u32::from_str_radix(ip.get(at..at + 8)?, 16).ok()?.to_ne_bytes()));
    let bytes = words.collect::<Option<Vec<_>>>()?.concat();
    let ip = <[u8; 4]>::try_from(&*bytes)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(&*bytes).map(IpAddr::from));
    Some(SocketAddr::new(ip.ok()?.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

fn table(name: &'static str) -> impl Iterator<Item = Socket> {
    lines(name).filter_map(move |line| {
        let fields = Vec::from_iter(line.split_whitespace());
        let inode = fields.get(9)?.parse().ok()?;
        Some(Socket {
            local: address(fields[1])?,
            remote: address(fields[2])?,
            is_udp: name.starts_with("udp"),
            inode,
        })
    })
}

pub(crate) fn connections() -> impl Iterator<Item = Socket> {
    ["tcp", "tcp6"].into_iter().flat_map(table).filter(|socket| socket.remote.port() != 0)
}

pub(crate) fn interface_with(ip: IpAddr) -> Option<String> {
    getifaddrs().ok()?.find_map(|entry| {
        let address = entry.address?;
        let own = address
            .as_sockaddr_in()
            .map(|a| IpAddr::from(a.ip()))
            .or_else(|| Some(address.as_sockaddr_in6()?.ip().into()))?;
        entry.interface_name.split(':').next().filter(|_| own == ip).map(Into::into)
    })
}

impl Sockets {
    pub(crate) fn read() -> Self {
        // The kernel lists those that listen first.
        let tcp = ["tcp", "tcp6"]
            .into_iter()
            .flat_map(|name| table(name).take_while(|socket| socket.remote.port() == 0));
        let udp = ["udp", "udp6"]
            .into_iter()
            .flat_map(table)
            .filter(|socket| socket.remote.port() == 0 && socket.local.port() < EPHEMERAL);
        Self { listeners: tcp.chain(udp).collect(), unix: OnceCell::new() }
    }

    /// The inode of the socket that listens at a path.
    pub(crate) fn unix(&self, path: &Path) -> Option<u64> {
        let listener = |line: String| match Vec::from_iter(line.split_whitespace())[..] {
            [_, _, _, "00010000", _, _, inode, path] => {
                Some((path.replace("/var/run/", "/run/").into(), inode.parse().ok()?))
            }
            _ => None,
        };
        self.unix
            .get_or_init(|| lines("unix").filter_map(listener).collect())
            .get(&fs::canonicalize(path).ok()?)
            .copied()
    }

    /// Whether a TCP server could not listen there.
    pub(crate) fn is_taken(&self, wanted: SocketAddr) -> bool {
        let same_port = self
            .listeners
            .iter()
            .filter(|socket| !socket.is_udp && socket.local.port() == wanted.port());
        let covers =
            |a: IpAddr, b: IpAddr| a == b || a.is_unspecified() && (a.is_ipv6() || b.is_ipv4());
        same_port
            .map(|socket| socket.local.ip())
            .any(|ip| covers(ip, wanted.ip()) || covers(wanted.ip(), ip))
    }
}
