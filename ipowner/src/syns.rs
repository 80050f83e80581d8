//! Copies of the SYNs that reach this machine, and their repetition after a move.
//!
//! A SYN is repeated on the wire, so that it meets the next owner's firewall and lease like any
//! delayed packet. Over loopback it would pass most firewalls.

use std::net::IpAddr;
use std::os::fd::AsFd;

use nix::poll::{PollFd, PollFlags, poll};
use wolfpack_types::connections::Connection;

use crate::filter::Filter;
use crate::route::{Route, send_error};
use crate::sys::{PacketSocket, Speech};
use crate::tickle::set_checksum;
use crate::{IpError, Mac};

/// Of each family at a time. This bounds what a flood costs.
const BATCH: usize = 256;
const TCP: u8 = 6;

/// The first segment of a TCP connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Syn {
    pub address: IpAddr,
    pub connection: Connection,
    /// The IP packet. None if it has data (TCP Fast Open), which must not arrive twice.
    pub packet: Option<Vec<u8>>,
}

impl Syn {
    #[must_use]
    pub fn parse(packet: &[u8]) -> Option<Self> {
        let word = |at: usize| packet.get(at..)?.first_chunk().map(|b| u16::from_be_bytes(*b));
        let v4 = |at: usize| packet.get(at..)?.first_chunk::<4>().map(|b| IpAddr::from(*b));
        let v6 = |at: usize| packet.get(at..)?.first_chunk::<16>().map(|b| IpAddr::from(*b));
        let (client, address, start, end) = match *packet.first()? {
            first @ 0x45..=0x4f if *packet.get(9)? == TCP && word(6)? & 0x3fff == 0 => {
                (v4(12)?, v4(16)?, usize::from(first & 15) * 4, usize::from(word(2)?))
            }
            0x60..=0x6f if *packet.get(6)? == TCP => {
                (v6(8)?, v6(24)?, 40, 40 + usize::from(word(4)?))
            }
            _ => return None,
        };
        let [words, flags] = word(start + 12)?.to_be_bytes();
        let header = usize::from(words >> 4) * 4;
        if flags & 0x17 != 0x02 || header < 20 {
            return None;
        }
        let connection = Connection { client, client_port: word(start)?, port: word(start + 2)? };
        let mut packet = packet.get(..end).filter(|_| end == start + header).map(<[u8]>::to_vec);
        if let Some(packet) = &mut packet {
            // A virtual card leaves the checksum to hardware that this packet has never met.
            set_checksum(client, address, &mut packet[start..]);
        }
        Some(Self { address, connection, packet })
    }
}

/// Hears SYNs before the packet filter does, and also those for an address that has gone.
#[derive(Debug)]
pub struct SynListener([PacketSocket; 2]);

impl SynListener {
    /// # Errors
    /// No permission.
    pub fn open() -> Result<Self, IpError> {
        let open = |speech| {
            PacketSocket::listener(speech, 0).map_err(|e| IpError::kernel("listening for SYNs", e))
        };
        Ok(Self([open(Speech::Syn)?, open(Speech::Syn6)?]))
    }

    /// Waits for one, at most so long.
    pub fn wait(&self, ms: u16) {
        // An interrupted wait is only shorter.
        let _ = poll(&mut self.0.each_ref().map(|s| PollFd::new(s.as_fd(), PollFlags::POLLIN)), ms);
    }

    /// Those that other machines have sent since the last call.
    #[must_use]
    pub fn take(&self) -> Vec<Syn> {
        let mut all = Vec::new();
        let mut buffer = [0; 128];
        for socket in &self.0 {
            for _ in 0..BATCH {
                let Ok(Some(received)) = socket.receive(&mut buffer) else { break };
                let syn = Syn::parse(&buffer[..received.length]);
                all.extend(syn.filter(|syn| syn.connection.client != syn.address));
            }
        }
        all
    }
}

/// Makes new connections wait while their server moves.
#[derive(Debug)]
pub struct SynGate {
    filter: Filter,
    route: Route,
    speaker: PacketSocket,
}

impl SynGate {
    /// # Errors
    /// No permission.
    pub fn open() -> Result<Self, IpError> {
        let speaker =
            PacketSocket::sender().map_err(|e| IpError::kernel("opening a packet socket", e))?;
        Ok(Self { filter: Filter::open(crate::TABLE)?, route: Route::open()?, speaker })
    }

    /// Drops the SYNs of other machines, for at most two seconds, or ends that.
    ///
    /// # Errors
    /// The filter is missing, or is that of an earlier release.
    pub fn defer(&mut self, address: IpAddr, defers: bool) -> Result<(), IpError> {
        self.filter.defer(address, defers)
    }

    /// # Errors
    /// There is no such Ethernet interface.
    pub fn mac(&mut self, interface: &str) -> Result<Mac, IpError> {
        Ok(self.route.ethernet(interface)?.1)
    }

    /// # Errors
    /// The interface is missing or down.
    pub fn repeat(&mut self, interface: &str, to: Mac, packets: &[Vec<u8>]) -> Result<(), IpError> {
        let (link, _) = self.route.ethernet(interface)?;
        packets.iter().try_for_each(|packet| {
            let is_v6 = packet.first().is_some_and(|first| first >> 4 == 6);
            self.speaker
                .send(if is_v6 { Speech::Syn6 } else { Speech::Syn }, link.index, to, packet)
                .map_err(|e| send_error(interface, "repeating a SYN", e))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packet() -> Vec<u8> {
        let ip = [0x45, 0, 0, 40, 0, 0, 0x40, 0, 64, 6, 0, 0, 10, 0, 0, 9, 10, 0, 0, 5];
        [ip, [1, 0, 0, 80, 0, 0, 0, 1, 0, 0, 0, 0, 0x50, 2, 1, 0, 7, 7, 0, 0]].concat()
    }

    #[test]
    fn a_syn_loses_its_padding_and_gets_its_checksum() {
        let syn = Syn::parse(&[packet(), vec![0; 6]].concat()).unwrap();
        let client = [10, 0, 0, 9].into();
        assert_eq!(syn.connection, Connection { client, client_port: 256, port: 80 });
        assert_eq!(syn.packet.unwrap()[36..], [0x99, 0x84, 0, 0]);
    }

    #[test]
    fn nothing_but_a_whole_syn_without_data_is_repeated() {
        let repeated = |packet: &[u8]| Syn::parse(packet).and_then(|syn| syn.packet);
        assert!((0..40).all(|length| repeated(&packet()[..length]).is_none()));
        for (at, value) in [(3, 44), (3, 0), (7, 1), (9, 17), (32, 0), (32, 0xf0), (33, 0x12)] {
            let mut packet = [packet(), vec![0; 6]].concat();
            packet[at] = value;
            assert_eq!(repeated(&packet), None, "byte {at}");
        }
    }
}
