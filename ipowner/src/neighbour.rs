//! Neighbour messages, independent of the protocol: ARP for IPv4, neighbour discovery for IPv6.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsFd, BorrowedFd};

use crate::Mac;
use crate::arp::Arp;
use crate::ndp::{self, Ndp};
use crate::sys::{PacketSocket, Speech};

/// A word of a neighbour about an address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Word {
    pub(crate) ip: IpAddr,
    pub(crate) mac: Mac,
    pub(crate) interface: u32,
    /// It says that it has it; else it asks because it wants to take it.
    pub(crate) claim: bool,
    /// It is this machine's own.
    pub(crate) outgoing: bool,
}

/// A socket that speaks one of the protocols.
#[derive(Debug)]
pub(crate) struct Neighbours {
    socket: PacketSocket,
    speech: Speech,
}

const fn speech_of(ip: IpAddr) -> Speech {
    if ip.is_ipv4() { Speech::Arp } else { Speech::Ndp }
}

impl Neighbours {
    /// Hears what is said of addresses like `ip`, on one interface, or on all with index 0.
    pub(crate) fn of(ip: IpAddr, interface: u32) -> io::Result<Self> {
        Self::listener(speech_of(ip), interface)
    }

    pub(crate) fn listener(speech: Speech, interface: u32) -> io::Result<Self> {
        Ok(Self { socket: PacketSocket::listener(speech, interface)?, speech })
    }

    /// Asks who has an address. With a `sender_ip`, an ARP probe becomes an ordinary request.
    pub(crate) fn probe(
        &self,
        interface: u32,
        (own, sender_ip): (Mac, Ipv4Addr),
        ip: IpAddr,
    ) -> io::Result<()> {
        let (to, packet) = match ip {
            IpAddr::V4(ip) => {
                (Mac::BROADCAST, Arp { sender_ip, ..Arp::probe(own, ip) }.to_bytes().to_vec())
            }
            IpAddr::V6(ip) => ndp::probe(ip),
        };
        self.socket.send(self.speech, interface, to, &packet)
    }

    /// The next word that waits; what is no such word is passed over. `most`: packets that are read.
    pub(crate) fn hear(&self, most: &mut usize) -> io::Result<Option<Word>> {
        let mut buffer = [0; 128];
        while *most > 0 {
            *most -= 1;
            let Some(received) = self.socket.receive(&mut buffer)? else { return Ok(None) };
            let bytes = &buffer[..received.length];
            let word = match self.speech {
                Speech::Arp => Arp::parse(bytes).and_then(|arp| {
                    let claim = !arp.sender_ip.is_unspecified();
                    let ip = if claim { arp.sender_ip } else { arp.target_ip };
                    (claim || arp.probes_for(ip)).then_some((ip.into(), arp.sender_mac, claim))
                }),
                Speech::Syn | Speech::Syn6 => None,
                Speech::Ndp => ndp::parse(bytes).map(|said| match said {
                    Ndp::Claim(ip) => (ip.into(), received.mac, true),
                    Ndp::Probe(ip) => (ip.into(), received.mac, false),
                }),
            };
            if let Some((ip, mac, claim)) = word {
                return Ok(Some(Word {
                    ip,
                    mac,
                    interface: received.interface,
                    claim,
                    outgoing: received.outgoing,
                }));
            }
        }
        Ok(None)
    }
}

impl AsFd for Neighbours {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Says on the wire that an address is here.
pub(crate) fn announce(
    socket: &PacketSocket,
    interface: u32,
    mac: Mac,
    ip: IpAddr,
) -> io::Result<()> {
    match ip {
        IpAddr::V4(ip) => Arp::announcements(mac, ip).iter().try_for_each(|arp| {
            socket.send(Speech::Arp, interface, Mac::BROADCAST, &arp.to_bytes())
        }),
        IpAddr::V6(ip) => {
            let (to, packet) = ndp::announcement(mac, ip);
            socket.send(Speech::Ndp, interface, to, &packet)
        }
    }
}
