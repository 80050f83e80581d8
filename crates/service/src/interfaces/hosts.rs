//! Asks the hosts under a network's `reach` for an ICMP echo, through that network's interface
//! alone. A port with a carrier may still pass nothing, and two nodes cannot tell whose port it is.

use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};
use wolfpack_types::Instant;
use wolfpack_types::config::Network;

/// Between two requests to a host.
const ASK: Duration = Duration::from_secs(1);
/// The hosts count as silent after this time, in which each was asked three times.
const SILENCE: Duration = Duration::from_millis(3500);
/// Packets that are read from a socket in one look: a flood must not hold the thread.
const READ_MAX: usize = 64;

/// The hosts of one network.
pub(super) struct Hosts {
    interface: String,
    hosts: Vec<IpAddr>,
    /// None: they are not asked.
    gateways: Option<Vec<IpAddr>>,
    /// A gateway that never answers says nothing about the network.
    has_answered: bool,
    /// The requests of this round and the last, so that a slow answer counts too.
    rounds: [Vec<Request>; 2],
    next_round: Instant,
    answered: Instant,
}

struct Request {
    socket: Socket,
    reply: u8,
    /// Identifier and sequence number, which the reply repeats.
    mark: [u8; 4],
}

impl Hosts {
    pub(super) fn new(network: &Network, now: Instant) -> Self {
        Self {
            interface: network.interface.clone(),
            hosts: network.reach.clone(),
            gateways: network.reaches_gateway.then(Vec::new),
            has_answered: false,
            rounds: Default::default(),
            next_round: now,
            answered: now,
        }
    }

    /// A route goes with its carrier or its lease, so the last known gateways stay.
    pub(super) fn set_gateways(&mut self, found: Vec<IpAddr>) {
        if let Some(gateways) = self.gateways.as_mut()
            && !found.is_empty()
        {
            *gateways = found;
        }
    }

    pub(super) fn are_asked(&self) -> bool {
        self.all().next().is_some()
    }

    fn all(&self) -> impl Iterator<Item = &IpAddr> {
        self.hosts.iter().chain(self.gateways.iter().flatten())
    }

    /// Reads the replies and asks again when that is due. Returns whether a host has answered
    /// lately, or there is none to ask.
    pub(super) fn answer(&mut self, now: Instant) -> bool {
        if self.rounds.iter().flatten().any(Request::is_answered) {
            (self.answered, self.rounds) = (now, Default::default());
            self.has_answered = true;
        }
        if now >= self.next_round {
            self.next_round = now + ASK;
            // A request that cannot be sent, for want of a route, is one without an answer.
            let send = |&host: &IpAddr| Request::send(&self.interface, host).ok();
            let round = self.all().filter_map(send).collect();
            self.rounds.swap(0, 1);
            self.rounds[0] = round;
        }
        self.hosts.is_empty() && !self.has_answered || now.since(self.answered) < SILENCE
    }
}

impl Request {
    /// Each request has its own socket, because the interface may have been made anew.
    fn send(interface: &str, host: IpAddr) -> io::Result<Self> {
        let (domain, protocol, request, reply) = match host {
            IpAddr::V4(_) => (Domain::IPV4, Protocol::ICMPV4, 8, 0),
            IpAddr::V6(_) => (Domain::IPV6, Protocol::ICMPV6, 128, 129),
        };
        let socket = Socket::new(domain, Type::RAW.nonblocking(), Some(protocol))?;
        socket.bind_device(Some(interface.as_bytes()))?;
        socket.connect(&SocketAddr::new(host, 0).into())?;
        let mut mark = [0; 4];
        getrandom::fill(&mut mark).map_err(|e| io::Error::other(e.to_string()))?;
        socket.send(&echo(request, mark))?;
        Ok(Self { socket, reply, mark })
    }

    fn is_answered(&self) -> bool {
        let mut packet = [0; 128];
        for _ in 0..READ_MAX {
            let Ok(length) = (&self.socket).read(&mut packet) else { return false };
            // The message is at the end: with IPv4 the kernel leaves the IP header before it.
            if let Some([kind, _, _, _, mark @ ..]) = packet[..length].last_chunk::<8>()
                && (*kind, *mark) == (self.reply, self.mark)
            {
                return true;
            }
        }
        false
    }
}

/// An echo request without data (RFC 792). For IPv6 the kernel replaces the checksum.
fn echo(kind: u8, [a, b, c, d]: [u8; 4]) -> [u8; 8] {
    let add = |sum: u16, word: [u8; 2]| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(word));
        sum + u16::from(carry)
    };
    let [high, low] = (![[kind, 0], [a, b], [c, d]].into_iter().fold(0, add)).to_be_bytes();
    [kind, 0, high, low, a, b, c, d]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_takes_the_carry_around() {
        assert_eq!(echo(8, [0, 1, 0, 1]), [8, 0, 0xf7, 0xfd, 0, 1, 0, 1]);
        assert_eq!(echo(8, [0xff, 0xff, 0xf8, 0]), [8, 0, 0xff, 0xfe, 0xff, 0xff, 0xf8, 0]);
    }
}
