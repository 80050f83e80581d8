//! IPv6 neighbour discovery (RFC 4861), limited to what a moving address needs: the duplicate
//! address probe (RFC 4862 section 5.4), and the unsolicited advertisement that updates the
//! neighbours' caches. Works on whole IPv6 packets, because they bypass the kernel's IPv6 stack.
//! Pure.

use std::net::Ipv6Addr;

use crate::Mac;

const IP_BYTES: usize = 40;
const ICMP: u8 = 58;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
/// Of an advertisement: it replaces what a neighbour knows.
const OVERRIDE: u8 = 0x20;
const ROUTER: u8 = 0x80;
const SOURCE_OPTION: u8 = 1;
const TARGET_OPTION: u8 = 2;

const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// A packet, and the hardware address that it goes to.
pub(crate) type Packet = (Mac, Vec<u8>);

/// What a neighbour says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ndp {
    /// It has the address.
    Claim(Ipv6Addr),
    /// It is about to take it, and asks whether somebody has it.
    Probe(Ipv6Addr),
}

/// Asks without claiming: the source is the unspecified address, so the answer goes to all.
pub(crate) fn probe(ip: Ipv6Addr) -> Packet {
    let [.., a, b, c] = ip.octets();
    let high = |x: u8, y: u8| u16::from_be_bytes([x, y]);
    let group = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, high(0xff, a), high(b, c));
    packet(Ipv6Addr::UNSPECIFIED, group, SOLICITATION, 0, ip, None)
}

/// Says to all that the address is at `mac`. A link-local address that moves is a gateway's, and hosts
/// drop a default router that does not call itself one (RFC 4861 section 7.2.5).
pub(crate) fn announcement(mac: Mac, ip: Ipv6Addr) -> Packet {
    let flags = if ip.is_unicast_link_local() { OVERRIDE | ROUTER } else { OVERRIDE };
    packet(ip, ALL_NODES, ADVERTISEMENT, flags, ip, Some((TARGET_OPTION, mac)))
}

fn packet(
    from: Ipv6Addr,
    to: Ipv6Addr,
    kind: u8,
    flags: u8,
    target: Ipv6Addr,
    option: Option<(u8, Mac)>,
) -> Packet {
    let mut icmp = vec![kind, 0, 0, 0, flags, 0, 0, 0];
    icmp.extend(target.octets());
    if let Some((kind, mac)) = option {
        icmp.extend([kind, 1]);
        icmp.extend(mac.0);
    }
    let length = u8::try_from(icmp.len()).expect("32 bytes at most");
    let sum = checksum(from, to, &icmp);
    icmp[2..4].copy_from_slice(&sum.to_be_bytes());
    // Version 6; a hop limit of 255 proves that no router has touched it.
    let mut bytes = vec![0x60, 0, 0, 0, 0, length, ICMP, 255];
    bytes.extend(from.octets());
    bytes.extend(to.octets());
    bytes.extend(icmp);
    // RFC 2464 section 7: multicast goes to 33:33 and the last four bytes of the group.
    let [.., a, b, c, d] = to.octets();
    (Mac([0x33, 0x33, a, b, c, d]), bytes)
}

/// RFC 4443 section 2.3, with the pseudo-header of RFC 8200 section 8.1.
fn checksum(from: Ipv6Addr, to: Ipv6Addr, icmp: &[u8]) -> u16 {
    let length = u32::try_from(icmp.len()).unwrap_or(0).to_be_bytes();
    let parts = [&from.octets()[..], &to.octets(), &length, &[0, 0, 0, ICMP], icmp];
    let mut sum: u32 = 0;
    for pair in parts.concat().chunks(2) {
        sum += u32::from(u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)]));
    }
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !u16::try_from(sum).unwrap_or(0)
}

/// Reads an IPv6 packet; `None` for anything else than such a word of a neighbour. A wrong checksum
/// is as good as silence.
pub(crate) fn parse(bytes: &[u8]) -> Option<Ndp> {
    let (head, rest) = bytes.split_first_chunk::<IP_BYTES>()?;
    let icmp = rest.get(..usize::from(u16::from_be_bytes([head[4], head[5]])))?;
    let ip = |bytes: &[u8]| <[u8; 16]>::try_from(bytes).ok().map(Ipv6Addr::from);
    let from = ip(&head[8..24])?;
    let to = ip(&head[24..40])?;
    let good = head[0] >> 4 == 6 && head[6] == ICMP && head[7] == 255 && icmp.len() >= 24;
    if !good || icmp[1] != 0 || checksum(from, to, icmp) != 0 {
        return None;
    }
    let target = ip(&icmp[8..24])?;
    match icmp[0] {
        ADVERTISEMENT => Some(Ndp::Claim(target)),
        SOLICITATION if from.is_unspecified() => Some(Ndp::Probe(target)),
        // Who asks with an address of his own has that address.
        SOLICITATION if icmp.get(24) == Some(&SOURCE_OPTION) => Some(Ndp::Claim(from)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MAC: Mac = Mac([2, 0, 0, 0, 0, 0xab]);
    const IP: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0x12, 0x3456);

    #[test]
    fn a_probe_goes_to_the_solicited_node_group() {
        let (to, bytes) = probe(IP);
        assert_eq!(to, Mac([0x33, 0x33, 0xff, 0x12, 0x34, 0x56]));
        assert_eq!(bytes.len(), 64);
        assert_eq!(&bytes[24..40], &"ff02::1:ff12:3456".parse::<Ipv6Addr>().unwrap().octets());
        assert_eq!(parse(&bytes), Some(Ndp::Probe(IP)));
    }

    #[test]
    fn an_announcement_names_its_hardware_address_to_all() {
        let (to, bytes) = announcement(MAC, IP);
        assert_eq!((to, bytes.len()), (Mac([0x33, 0x33, 0, 0, 0, 1]), 72));
        assert_eq!(&bytes[64..], &[2, 1, 2, 0, 0, 0, 0, 0xab]);
        assert_eq!(parse(&bytes), Some(Ndp::Claim(IP)));
    }

    #[test]
    fn what_came_through_a_router_or_was_damaged_says_nothing() {
        let (_, good) = announcement(MAC, IP);
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 0x41;
            // The traffic class and the flow label mean nothing here.
            assert!(parse(&bad).is_none() || (1..4).contains(&at), "byte {at}");
            assert_eq!(parse(&good[..at]), None);
        }
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..128)) {
            let _ = parse(&bytes);
        }
    }
}
