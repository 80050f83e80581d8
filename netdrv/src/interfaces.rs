//! This machine's interfaces and addresses, as rtnetlink(7) reports them. Pure: builds a picture of
//! them from messages, while `netlink` reads the socket.
//!
//! Of a link, only the wanted attributes are decoded. A kernel may add others in a form that the library
//! refuses, and that must not hide the link.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use netlink_packet_core::{
    Emitable, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REQUEST, NetlinkBuffer, NetlinkMessage,
    NlasIterator, Parseable, parse_string, parse_u32,
};
use netlink_packet_route::address::{AddressAttribute, AddressFlags, AddressMessage};
use netlink_packet_route::link::{LinkFlags, LinkHeader, LinkMessage, Prop};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};

/// One interface.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Interface {
    name: String,
    /// Alternative names (`ip link property add ... altname`): the kernel finds it by these as well.
    others: Vec<String>,
    /// Switched on, and with a carrier.
    running: bool,
    mtu: u32,
}

/// What is known of the machine.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Interfaces {
    interfaces: BTreeMap<u32, Interface>,
    addresses: BTreeSet<(u32, IpAddr)>,
}

/// What one interface and address look like.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Look {
    /// The interface's number; None: there is none of this name.
    pub(crate) index: Option<u32>,
    pub(crate) running: bool,
    /// The address is on it and can be used.
    pub(crate) address: bool,
    pub(crate) mtu: u32,
}

/// What a buffer of messages says of the answer to a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Taken {
    /// This was its end.
    pub(crate) done: bool,
    /// It is not whole: changes disturbed it.
    pub(crate) spoilt: bool,
    /// The kernel's error (errno) instead of an answer.
    pub(crate) refused: Option<i32>,
}

impl Interfaces {
    /// Takes a buffer of messages in; what they say of an answer counts for the request of this
    /// number alone.
    pub(crate) fn take(&mut self, mut bytes: &[u8], sequence: u32) -> Taken {
        let mut taken = Taken::default();
        while let Ok(message) = NetlinkBuffer::new(bytes) {
            let is_answer = message.sequence_number() == sequence;
            let body = message.payload();
            taken.spoilt |= is_answer && message.flags() & NLM_F_DUMP_INTR != 0;
            match message.message_type() {
                NLMSG_DONE => taken.done |= is_answer,
                NLMSG_ERROR if is_answer => taken.refused = Some(errno(body)),
                libc::RTM_NEWLINK => _ = self.take_link(true, body),
                libc::RTM_DELLINK => _ = self.take_link(false, body),
                libc::RTM_NEWADDR => _ = self.take_address(true, body),
                libc::RTM_DELADDR => _ = self.take_address(false, body),
                _ => {}
            }
            let length = (message.length() as usize).next_multiple_of(ALIGNMENT);
            bytes = bytes.get(length..).unwrap_or_default();
        }
        taken
    }

    fn take_link(&mut self, exists: bool, body: &[u8]) -> Option<()> {
        let header = LinkHeader::parse(body).ok()?;
        // Of another family are messages of bridges about their ports.
        if header.interface_family != AddressFamily::Unspec {
            return None;
        }
        if !exists {
            self.interfaces.remove(&header.index);
            self.addresses.retain(|&(of, _)| of != header.index);
            return Some(());
        }
        let mut name = None;
        let mut others = Vec::new();
        let mut mtu = 0;
        let attributes = NlasIterator::new(body.get(size_of::<libc::ifinfomsg>()..)?).ok()?;
        for attribute in attributes {
            match attribute.kind_bare() {
                libc::IFLA_IFNAME => name = parse_string(attribute.value()).ok(),
                libc::IFLA_MTU => mtu = parse_u32(attribute.value()).unwrap_or_default(),
                libc::IFLA_PROP_LIST => {
                    for property in attribute.nlas().into_iter().flatten() {
                        if let Ok(Prop::AltIfName(other)) = Prop::parse(&property) {
                            others.push(other);
                        }
                    }
                }
                _ => {}
            }
        }
        let running = header.flags.contains(LinkFlags::Up | LinkFlags::Running);
        self.interfaces.insert(header.index, Interface { name: name?, others, running, mtu });
        Some(())
    }

    fn take_address(&mut self, exists: bool, body: &[u8]) -> Option<()> {
        let message = AddressMessage::parse(body).ok()?;
        let mut local = None;
        let mut address = None;
        let mut flags = AddressFlags::from_bits_retain(message.header.flags.bits().into());
        for attribute in message.attributes {
            match attribute {
                AddressAttribute::Local(ip) => local = Some(ip),
                AddressAttribute::Address(ip) => address = Some(ip),
                AddressAttribute::Flags(all) => flags = all,
                _ => {}
            }
        }
        // On a point-to-point link the plain one is the peer's.
        let entry = (message.header.index, local.or(address)?);
        let is_tentative =
            flags.contains(AddressFlags::Tentative) && !flags.contains(AddressFlags::Optimistic);
        if exists && !is_tentative && !flags.contains(AddressFlags::DadFailed) {
            self.addresses.insert(entry);
        } else {
            self.addresses.remove(&entry);
        }
        Some(())
    }

    /// How an interface and an address on it look.
    pub(crate) fn look(&self, name: &str, address: IpAddr) -> Look {
        let called = |i: &Interface| i.name == name || i.others.iter().any(|other| other == name);
        let found = self.interfaces.iter().find(|(_, interface)| called(interface));
        let Some((&index, interface)) = found else { return Look::default() };
        Look {
            index: Some(index),
            running: interface.running,
            // All of 127/8 is on the loopback interface.
            address: self.addresses.contains(&(index, address))
                || address.is_loopback() && name == "lo",
            mtu: interface.mtu,
        }
    }
}

/// The error of an NLMSG_ERROR, which has it negative; 0 if there is none in it.
fn errno(body: &[u8]) -> i32 {
    body.first_chunk().map_or(0, |&bytes| i32::from_ne_bytes(bytes).saturating_neg())
}

// linux/netlink.h
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const ALIGNMENT: usize = 4;

/// What a request asks for all of.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Dump {
    Links,
    Addresses,
}

impl Dump {
    pub(crate) fn request(self, sequence: u32) -> Vec<u8> {
        let mut message = NetlinkMessage::from(match self {
            Self::Links => RouteNetlinkMessage::GetLink(LinkMessage::default()),
            Self::Addresses => RouteNetlinkMessage::GetAddress(AddressMessage::default()),
        });
        message.header.flags = NLM_F_REQUEST | NLM_F_DUMP;
        message.header.sequence_number = sequence;
        let mut bytes = Vec::new();
        message.emit(&mut bytes).expect("a message without attributes fits");
        bytes
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use libc::{
        IFA_ADDRESS, IFA_F_DADFAILED, IFA_F_TENTATIVE, IFA_FLAGS, IFA_LOCAL, IFLA_ALT_IFNAME,
        IFLA_IFNAME, IFLA_MTU, IFLA_PROP_LIST, RTM_DELADDR, RTM_DELLINK, RTM_NEWADDR, RTM_NEWLINK,
    };
    use proptest::prelude::*;

    use super::*;

    const IFF_UP: u32 = LinkFlags::Up.bits();
    const IFF_RUNNING: u32 = LinkFlags::Running.bits();
    const MESSAGE_HEADER: usize = size_of::<libc::nlmsghdr>();

    const V4: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
    const V6: IpAddr = IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1));

    fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
        let length = 4 + value.len();
        let mut bytes = u16::try_from(length).unwrap().to_ne_bytes().to_vec();
        bytes.extend(kind.to_ne_bytes());
        bytes.extend(value);
        bytes.resize(length.next_multiple_of(ALIGNMENT), 0);
        bytes
    }

    fn message(kind: u16, body: &[u8]) -> Vec<u8> {
        let length = MESSAGE_HEADER + body.len();
        let mut bytes = u32::try_from(length).unwrap().to_ne_bytes().to_vec();
        bytes.extend(kind.to_ne_bytes());
        bytes.extend([0; 10]);
        bytes.extend(body);
        bytes.resize(length.next_multiple_of(ALIGNMENT), 0);
        bytes
    }

    fn link(kind: u16, index: u32, name: &str, flags: u32) -> Vec<u8> {
        let mut body = vec![0; 4];
        body.extend(index.to_ne_bytes());
        body.extend(flags.to_ne_bytes());
        body.extend([0; 4]);
        body.extend(attribute(IFLA_MTU, &1280_u32.to_ne_bytes()));
        body.extend(attribute(IFLA_IFNAME, format!("{name}\0").as_bytes()));
        let other = attribute(IFLA_ALT_IFNAME, format!("other-{name}\0").as_bytes());
        body.extend(attribute(IFLA_PROP_LIST, &other));
        // Of a form that the library refuses.
        body.extend(attribute(libc::IFLA_TXQLEN, &[1]));
        message(kind, &body)
    }

    fn address(kind: u16, index: u32, address: IpAddr, flags: u32) -> Vec<u8> {
        let mut body = vec![if address.is_ipv4() { 2 } else { 10 }, 24, 0, 0];
        body.extend(index.to_ne_bytes());
        match address {
            IpAddr::V4(v4) => body.extend(attribute(IFA_LOCAL, &v4.octets())),
            IpAddr::V6(v6) => body.extend(attribute(IFA_ADDRESS, &v6.octets())),
        }
        body.extend(attribute(IFA_FLAGS, &flags.to_ne_bytes()));
        message(kind, &body)
    }

    const RUNS: u32 = IFF_UP | IFF_RUNNING;

    #[test]
    fn an_interface_and_its_addresses_come_and_go() {
        let mut all = Interfaces::default();
        assert_eq!(all.look("eth1", V4), Look::default());
        all.take(&link(RTM_NEWLINK, 7, "eth1", RUNS), 1);
        let there = Look { index: Some(7), running: true, address: false, mtu: 1280 };
        assert_eq!(all.look("eth1", V4), there);
        assert_eq!(all.look("other-eth1", V4), there);
        all.take(&[address(RTM_NEWADDR, 7, V4, 0), address(RTM_NEWADDR, 7, V6, 0)].concat(), 1);
        assert_eq!(all.look("eth1", V4), Look { address: true, ..there });
        assert_eq!(all.look("eth1", V6), Look { address: true, ..there });
        all.take(&link(RTM_NEWLINK, 7, "eth1", IFF_UP), 1);
        assert_eq!(all.look("eth1", V4), Look { address: true, running: false, ..there });
        all.take(&address(RTM_DELADDR, 7, V4, 0), 1);
        assert!(!all.look("eth1", V4).address && all.look("eth1", V6).address);
        all.take(&link(RTM_DELLINK, 7, "eth1", 0), 1);
        // Another of the same name has none of its addresses.
        all.take(&link(RTM_NEWLINK, 8, "eth1", RUNS), 1);
        assert_eq!(all.look("eth1", V6), Look { index: Some(8), ..there });
    }

    #[test]
    fn an_address_that_is_still_proved_or_another_has_is_not_usable() {
        let mut all = Interfaces::default();
        all.take(&link(RTM_NEWLINK, 7, "eth1", RUNS), 1);
        all.take(&address(RTM_NEWADDR, 7, V6, IFA_F_TENTATIVE), 1);
        assert!(!all.look("eth1", V6).address);
        all.take(&address(RTM_NEWADDR, 7, V6, 0), 1);
        assert!(all.look("eth1", V6).address);
        all.take(&address(RTM_NEWADDR, 7, V6, IFA_F_DADFAILED | IFA_F_TENTATIVE), 1);
        assert!(!all.look("eth1", V6).address);
    }

    #[test]
    fn the_end_of_an_answer_and_a_disturbed_one_are_seen() {
        let mut all = Interfaces::default();
        let done = message(NLMSG_DONE, &[0; 4]);
        assert_eq!(all.take(&done, 0), Taken { done: true, ..Taken::default() });
        let mut disturbed = link(RTM_NEWLINK, 7, "eth1", RUNS);
        disturbed[6] = 0x10;
        assert!(all.take(&disturbed, 0).spoilt);
        let refused = message(NLMSG_ERROR, &[0xff; 20]);
        assert_eq!(all.take(&refused, 0).refused, Some(1));
        // What is said of another request's answer.
        for other in [done, disturbed, refused] {
            assert_eq!(all.take(&other, 1), Taken::default());
        }
    }

    proptest! {
        #[test]
        fn any_bytes_are_borne(bytes in prop::collection::vec(any::<u8>(), 0..512)) {
            Interfaces::default().take(&bytes, 0);
        }

        /// Real messages, damaged: no panic, no loop, and nothing believed of what was cut off.
        #[test]
        fn damaged_messages_are_borne(
            at in any::<prop::sample::Index>(), to in any::<u8>(), cut in 0..128usize,
        ) {
            let mut bytes = link(RTM_NEWLINK, 7, "eth1", RUNS);
            bytes.extend(address(RTM_NEWADDR, 7, V4, 0));
            bytes.extend(address(RTM_NEWADDR, 7, V6, 0));
            let at = at.index(bytes.len());
            bytes[at] = to;
            bytes.truncate(bytes.len().saturating_sub(cut));
            let mut all = Interfaces::default();
            all.take(&bytes, 0);
            prop_assert!(all.interfaces.len() <= 1 && all.addresses.len() <= 2);
        }
    }
}
