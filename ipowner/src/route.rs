//! Interfaces and addresses over route netlink. The netlink library's types stay private to this
//! module, so that a new release of the library changes one file.

use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_REPLACE, NLM_F_REQUEST, NetlinkMessage,
    NetlinkPayload, parse_u32,
};
use netlink_packet_route::address::{
    AddressAttribute, AddressCacheInfo, AddressHeaderFlags, AddressMessage,
};
use netlink_packet_route::link::{
    LinkAttribute, LinkFlags, LinkHeader, LinkLayerType, LinkMessage,
};
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourMessage, NeighbourState,
};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteMessage, RouteProtocol, RouteType,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use wolfpack_types::interfaces::Subnet;

use crate::channel::{Channel, Ends};
use crate::frame::{Frame, Kind, Writer, attributes};
use crate::{IpError, Mac};

/// An interface as far as addresses care.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Link {
    pub(crate) index: u32,
    pub(crate) name: String,
    /// `None`: no Ethernet.
    pub(crate) mac: Option<Mac>,
    /// Switched on, and with a carrier.
    pub(crate) up: bool,
    pub(crate) build: Build,
}

/// What an interface is made of, as far as its carrier depends on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Build {
    /// A card, or something whose carrier follows its cards, such as a bond.
    Card,
    Bridge,
    /// A VLAN or macvlan on the interface with this index.
    On(u32),
    /// A virtual cable into another network namespace.
    Outwards,
    /// The port of a guest, or another device that leads nowhere.
    Local,
}

/// Where a route leads that the kernel has not derived from an address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Way {
    Direct(Subnet),
    /// The gateway of a default route.
    Gateway(IpAddr),
}

/// An address on an interface.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Assigned {
    pub(crate) ip: IpAddr,
    pub(crate) prefix: u8,
    pub(crate) interface: u32,
    /// Seconds of its lifetime that are left; `u32::MAX`: for ever.
    pub(crate) valid: u32,
}

/// What a message of the kernel says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum News {
    Link(Link),
    LinkGone(u32),
    Address(Assigned),
    AddressGone(Assigned),
}

/// Requests on route netlink.
#[derive(Debug)]
pub(crate) struct Route(Channel);

impl Route {
    pub(crate) fn open() -> Result<Self, IpError> {
        Channel::open(libc::NETLINK_ROUTE, "route netlink").map(Self)
    }

    /// Finds an interface by name.
    pub(crate) fn link(&mut self, name: &str) -> Result<Link, IpError> {
        let mut wanted = LinkMessage::default();
        wanted.attributes.push(LinkAttribute::IfName(name.into()));
        self.one_link(&wanted, name)
    }

    pub(crate) fn link_at(&mut self, index: u32) -> Result<Link, IpError> {
        let mut wanted = LinkMessage::default();
        wanted.header.index = index;
        self.one_link(&wanted, &index.to_string())
    }

    fn one_link(&mut self, wanted: &LinkMessage, name: &str) -> Result<Link, IpError> {
        let mut found = None;
        let missing = || IpError::NoSuchInterface { interface: name.into() };
        self.0
            .ask(
                Ends::Acks(1),
                |seq| bytes(seq, NLM_F_ACK, RouteNetlinkMessage::GetLink(wanted.clone())),
                |frame| {
                    if let Some(News::Link(link)) = news(frame) {
                        found = Some(link);
                    }
                },
            )?
            .map_err(|e| match e.raw_os_error() {
                // ENODEV of every kernel; ERANGE and EINVAL of names that are too long.
                Some(libc::ENODEV | libc::ERANGE | libc::EINVAL) => missing(),
                _ => IpError::kernel("asking for an interface", e),
            })?;
        found.ok_or(IpError::Garbled { what: "an interface" })
    }

    /// Finds an Ethernet interface by name, with its hardware address.
    pub(crate) fn ethernet(&mut self, name: &str) -> Result<(Link, Mac), IpError> {
        let link = self.link(name)?;
        let mac = link.mac.ok_or_else(|| IpError::NotEthernet { interface: name.into() })?;
        Ok((link, mac))
    }

    /// All interfaces.
    pub(crate) fn links(&mut self) -> Result<Vec<Link>, IpError> {
        self.links_like(&LinkMessage::default())
    }

    /// The ports of a bridge.
    pub(crate) fn ports(&mut self, bridge: u32) -> Result<Vec<Link>, IpError> {
        let mut get = LinkMessage::default();
        get.attributes.push(LinkAttribute::Controller(bridge));
        self.links_like(&get)
    }

    fn links_like(&mut self, get: &LinkMessage) -> Result<Vec<Link>, IpError> {
        self.0
            .dump(
                |seq| bytes(seq, NLM_F_DUMP, RouteNetlinkMessage::GetLink(get.clone())),
                |frame, found| {
                    if let Some(News::Link(link)) = news(frame) {
                        found.push(link);
                    }
                },
            )?
            .map_err(|e| IpError::kernel("asking for the interfaces", e))
    }

    /// All addresses, of both families.
    pub(crate) fn addresses(&mut self) -> Result<Vec<Assigned>, IpError> {
        let get = AddressMessage::default();
        self.0
            .dump(
                |seq| bytes(seq, NLM_F_DUMP, RouteNetlinkMessage::GetAddress(get.clone())),
                |frame, found| {
                    if let Some(News::Address(assigned)) = news(frame) {
                        found.push(assigned);
                    }
                },
            )?
            .map_err(|e| IpError::kernel("asking for the addresses", e))
    }

    /// The default routes and those without a gateway, with their interfaces.
    pub(crate) fn ways(&mut self) -> Result<Vec<(u32, Way)>, IpError> {
        let get = RouteMessage::default();
        self.0
            .dump(
                |seq| bytes(seq, NLM_F_DUMP, RouteNetlinkMessage::GetRoute(get.clone())),
                |frame, found| found.extend(way(frame)),
            )?
            .map_err(|e| IpError::kernel("asking for the routes", e))
    }

    /// Adds an address, or gives one that is there a new lifetime.
    pub(crate) fn add(
        &mut self,
        ip: IpAddr,
        prefix: u8,
        interface: u32,
        valid: Duration,
    ) -> Result<(), IpError> {
        let mut message = message(ip, prefix, interface);
        let mut lifetime = AddressCacheInfo::default();
        lifetime.ifa_valid = seconds(valid);
        // An IPv6 address that is not preferred answers, but nothing that this node begins is bound to
        // it: it may move away.
        lifetime.ifa_preferred = if ip.is_ipv4() { lifetime.ifa_valid } else { 0 };
        message.attributes.push(AddressAttribute::CacheInfo(lifetime));
        let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE;
        self.0
            .ask(
                Ends::Acks(1),
                |seq| bytes(seq, flags, RouteNetlinkMessage::NewAddress(message.clone())),
                |_| (),
            )?
            .map_err(|e| IpError::kernel("adding an address", e))
    }

    /// Removes an address; not an error if it is not there.
    pub(crate) fn remove(&mut self, assigned: &Assigned) -> Result<(), IpError> {
        let message = message(assigned.ip, assigned.prefix, assigned.interface);
        self.0
            .ask(
                Ends::Acks(1),
                |seq| bytes(seq, NLM_F_ACK, RouteNetlinkMessage::DelAddress(message.clone())),
                |_| (),
            )?
            .or_else(|e| match e.raw_os_error() {
                Some(libc::EADDRNOTAVAIL | libc::ENODEV) => Ok(()),
                _ => Err(IpError::kernel("removing an address", e)),
            })
    }

    /// The kernel never verifies this entry, and may drop it when it is unused.
    pub(crate) fn add_neighbour(
        &mut self,
        ip: Ipv6Addr,
        mac: Mac,
        interface: u32,
    ) -> Result<(), IpError> {
        let mut message = NeighbourMessage::default();
        message.header.family = AddressFamily::Inet6;
        (message.header.ifindex, message.header.state) = (interface, NeighbourState::NoArp);
        message.attributes = vec![
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(ip)),
            NeighbourAttribute::LinkLayerAddress(mac.0.into()),
        ];
        let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE;
        let request = |seq| bytes(seq, flags, RouteNetlinkMessage::NewNeighbour(message.clone()));
        self.0
            .ask(Ends::Acks(1), request, |_| ())?
            .map_err(|e| IpError::kernel("adding a neighbour", e))
    }
}

/// Reads a message; `None` for what does not concern addresses.
pub(crate) fn news(frame: &Frame<'_>) -> Option<News> {
    match frame.kind {
        Kind::Data(libc::RTM_NEWLINK) => return read_link(frame.body()).map(News::Link),
        Kind::Data(libc::RTM_DELLINK) => {
            return Some(News::LinkGone(read_link(frame.body())?.index));
        }
        _ => {}
    }
    let message = NetlinkMessage::<RouteNetlinkMessage>::deserialize(frame.whole).ok()?;
    let NetlinkPayload::InnerMessage(message) = message.payload else { return None };
    match message {
        RouteNetlinkMessage::NewAddress(a) => read_address(&a).map(News::Address),
        RouteNetlinkMessage::DelAddress(a) => read_address(&a).map(News::AddressGone),
        _ => None,
    }
}

fn way(frame: &Frame<'_>) -> Option<(u32, Way)> {
    let message = NetlinkMessage::<RouteNetlinkMessage>::deserialize(frame.whole).ok()?;
    let NetlinkPayload::InnerMessage(RouteNetlinkMessage::NewRoute(route)) = message.payload else {
        return None;
    };
    if route.header.kind != RouteType::Unicast || route.header.protocol == RouteProtocol::Kernel {
        return None;
    }
    let mut interface = None;
    let mut ip = None;
    let mut gateway = None;
    for attribute in route.attributes {
        match attribute {
            RouteAttribute::Gateway(RouteAddress::Inet(by)) => gateway = Some(by.into()),
            RouteAttribute::Gateway(RouteAddress::Inet6(by)) => gateway = Some(by.into()),
            RouteAttribute::Gateway(_) | RouteAttribute::Via(_) => return None,
            RouteAttribute::Oif(index) => interface = Some(index),
            RouteAttribute::Destination(RouteAddress::Inet(to)) => ip = Some(to.into()),
            RouteAttribute::Destination(RouteAddress::Inet6(to)) => ip = Some(to.into()),
            _ => {}
        }
    }
    let way = match (gateway, route.header.destination_prefix_length) {
        (Some(gateway), 0) => Way::Gateway(gateway),
        (Some(_), _) => return None,
        (None, prefix) => Way::Direct(Subnet { ip: ip?, prefix }),
    };
    Some((interface?, way))
}

/// Reads only the attributes that matter here. The library refuses a whole message for one attribute
/// that it misreads, and links have a hundred, whose forms differ between kernels and drivers.
fn read_link(body: &[u8]) -> Option<Link> {
    let header = LinkHeader::parse(body).ok()?;
    let all = body.get(size_of::<libc::ifinfomsg>()..)?;
    let ethernet = header.link_layer_type == LinkLayerType::Ether;
    let mac = if ethernet { attribute(all, libc::IFLA_ADDRESS) } else { None };
    let kind = attribute(all, libc::IFLA_LINKINFO);
    let kind = kind.and_then(|info| attribute(info, libc::IFLA_INFO_KIND)).map(text);
    let lower = attribute(all, libc::IFLA_LINK).and_then(|index| parse_u32(index).ok());
    let leaves = attribute(all, libc::IFLA_LINK_NETNSID).is_some();
    Some(Link {
        index: header.index,
        name: attribute(all, libc::IFLA_IFNAME).map(text).unwrap_or_default(),
        mac: mac.and_then(|bytes| bytes.try_into().ok()).map(Mac),
        up: header.flags.contains(LinkFlags::Up | LinkFlags::LowerUp),
        build: match (kind.as_deref(), lower) {
            (Some("bridge"), _) => Build::Bridge,
            (Some("veth"), _) if leaves => Build::Outwards,
            (Some("veth" | "tun" | "dummy"), _) => Build::Local,
            (Some("vlan" | "macvlan"), Some(lower)) if !leaves => Build::On(lower),
            _ => Build::Card,
        },
    })
}

fn attribute(list: &[u8], wanted: u16) -> Option<&[u8]> {
    attributes(list).find_map(|(kind, value)| (kind == wanted).then_some(value))
}

fn text(value: &[u8]) -> String {
    String::from_utf8_lossy(value.strip_suffix(&[0]).unwrap_or(value)).into_owned()
}

fn read_address(message: &AddressMessage) -> Option<Assigned> {
    if !matches!(message.header.family, AddressFamily::Inet | AddressFamily::Inet6) {
        return None;
    }
    let find = |local: bool| {
        message.attributes.iter().find_map(|a| match a {
            AddressAttribute::Local(ip) if local => Some(*ip),
            AddressAttribute::Address(ip) if !local => Some(*ip),
            _ => None,
        })
    };
    // IFA_ADDRESS is the peer's on point-to-point links; IFA_LOCAL is always this machine's.
    let ip = find(true).or_else(|| find(false))?;
    let valid = message.attributes.iter().find_map(|a| match a {
        AddressAttribute::CacheInfo(lifetime) => Some(lifetime.ifa_valid),
        _ => None,
    });
    Some(Assigned {
        ip,
        prefix: message.header.prefix_len,
        interface: message.header.index,
        valid: valid.unwrap_or(u32::MAX),
    })
}

fn message(ip: IpAddr, prefix: u8, interface: u32) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family = match ip {
        IpAddr::V4(_) => AddressFamily::Inet,
        IpAddr::V6(_) => AddressFamily::Inet6,
    };
    message.header.prefix_len = prefix;
    message.header.index = interface;
    message.attributes.push(AddressAttribute::Local(ip));
    message.attributes.push(AddressAttribute::Address(ip));
    match ip {
        IpAddr::V4(ip) if prefix < 31 => {
            let broadcast = u32::from(ip) | (u32::MAX >> prefix);
            message.attributes.push(AddressAttribute::Broadcast(broadcast.into()));
        }
        IpAddr::V4(_) => {}
        // Whether somebody has it is asked before; the kernel's own question would take a second.
        IpAddr::V6(_) => message.header.flags |= AddressHeaderFlags::NoDad,
    }
    message
}

/// What the addresses of one IPv4 subnet have in common.
pub(crate) fn ipv4_subnet(ip: IpAddr, prefix: u8) -> Option<(u64, u8)> {
    let IpAddr::V4(ip) = ip else { return None };
    Some((u64::from(ip.to_bits()) >> 32_u8.checked_sub(prefix)?, prefix))
}

/// The kernel counts whole seconds, and its last may be cut short: one more, never less.
pub(crate) fn seconds(valid: Duration) -> u32 {
    let whole = valid.as_secs().saturating_add(u64::from(valid.subsec_nanos() > 0));
    // All ones would mean "for ever".
    u32::try_from(whole.saturating_add(1)).unwrap_or(u32::MAX - 1).min(u32::MAX - 1)
}

fn bytes(seq: u32, flags: u16, message: RouteNetlinkMessage) -> Vec<u8> {
    let mut writer = Writer::default();
    writer.typed_message(NLM_F_REQUEST | flags, seq, message);
    writer.into_bytes()
}

/// An error of sending on an interface, in words.
pub(crate) fn send_error(interface: &str, what: &'static str, e: io::Error) -> IpError {
    match e.raw_os_error() {
        Some(libc::ENETDOWN) => IpError::InterfaceDown { interface: interface.into() },
        Some(libc::ENXIO | libc::ENODEV) => {
            IpError::NoSuchInterface { interface: interface.into() }
        }
        _ => IpError::kernel(what, e),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;
    use crate::frame::Frames;

    #[test]
    fn lifetimes_round_up_and_are_never_for_ever() {
        assert_eq!(seconds(Duration::ZERO), 1);
        assert_eq!(seconds(Duration::from_millis(1)), 2);
        assert_eq!(seconds(Duration::from_millis(1000)), 2);
        assert_eq!(seconds(Duration::from_millis(1001)), 3);
        assert_eq!(seconds(Duration::MAX), u32::MAX - 1);
    }

    #[test]
    fn an_added_address_reads_back_from_its_message() {
        let six = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 5);
        for ip in [IpAddr::from(Ipv4Addr::new(10, 0, 0, 5)), six.into()] {
            let sent = bytes(7, NLM_F_ACK, RouteNetlinkMessage::NewAddress(message(ip, 24, 3)));
            let frame = Frames(&sent).next().unwrap();
            assert_eq!(frame.seq, 7);
            assert_eq!(
                news(&frame),
                Some(News::Address(Assigned { ip, prefix: 24, interface: 3, valid: u32::MAX }))
            );
        }
    }

    #[test]
    fn a_link_is_read_beside_attributes_of_unknown_form() {
        let mut header = LinkHeader::default();
        header.index = 9;
        header.link_layer_type = LinkLayerType::Ether;
        let mut head = Vec::new();
        netlink_packet_core::Emitable::emit(&header, &mut head).unwrap();
        let mut w = Writer::default();
        w.message(libc::RTM_NEWLINK, 0, 1, |w| {
            w.raw(&head);
            w.attribute(libc::IFLA_MTU, &[1]);
            w.attribute(libc::IFLA_IFNAME, b"eth0.7\0");
            w.attribute(libc::IFLA_ADDRESS, &[2, 0, 0, 0, 0, 7]);
            w.attribute(libc::IFLA_LINK, &4_u32.to_ne_bytes());
            w.nested(libc::IFLA_LINKINFO, |w| {
                w.attribute(libc::IFLA_INFO_KIND, b"vlan\0");
                w.attribute(libc::IFLA_INFO_DATA, &[1, 2, 3]);
            });
        });
        let sent = w.into_bytes();
        let mac = Some(Mac([2, 0, 0, 0, 0, 7]));
        let link = Link { index: 9, name: "eth0.7".into(), mac, up: false, build: Build::On(4) };
        assert_eq!(news(&Frames(&sent).next().unwrap()), Some(News::Link(link)));
    }

    #[test]
    fn stumps_are_no_news() {
        let ip = Ipv4Addr::new(10, 0, 0, 5).into();
        let sent = bytes(7, 0, RouteNetlinkMessage::NewAddress(message(ip, 24, 3)));
        for cut in 16..sent.len() {
            let mut stump = sent[..cut].to_vec();
            stump[0..4].copy_from_slice(&u32::try_from(cut).unwrap().to_ne_bytes());
            if let Some(frame) = Frames(&stump).next() {
                let _ = news(&frame);
            }
        }
    }
}
