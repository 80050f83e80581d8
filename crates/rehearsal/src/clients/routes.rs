//! The routes by which answers reach clients beyond the group's subnet. The nodes ask each other
//! without a router, so nothing else shows that one is missing.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use wolfpack_admin::rehearsal::DriftCode;

use super::Clients;

/// A node with more is a router, and its routing daemon is responsible for them.
const ROUTES_MAX: usize = 200;
/// `RTF_GATEWAY` and `RTF_REJECT`.
const HAS_GATEWAY: u32 = 0x2;
const REJECTS: u32 = 0x200;

/// A line of `/proc/net/route` or `ipv6_route`: the destination, and whether it has a gateway.
fn parse(line: &str) -> Option<(IpNet, bool)> {
    let hex = |text: &str| u32::from_str_radix(text, 16).ok();
    let (ip, prefix, flags): (IpAddr, _, _) = match Vec::from_iter(line.split_whitespace())[..] {
        [_, ip, _, flags, _, _, _, mask, _, _, _] => {
            (Ipv4Addr::from(hex(ip)?.to_ne_bytes()).into(), hex(mask)?.count_ones(), hex(flags)?)
        }
        [ip, prefix, _, _, _, _, _, _, flags, _] => (
            Ipv6Addr::from_bits(u128::from_str_radix(ip, 16).ok()?).into(),
            hex(prefix)?,
            hex(flags)?,
        ),
        _ => return None,
    };
    let network = IpNet::new(ip, prefix.try_into().ok()?).ok()?;
    (flags & REJECTS == 0).then_some((network, flags & HAS_GATEWAY != 0))
}

/// None: there are too many.
fn read(is_ipv4: bool) -> Option<Vec<(IpNet, bool)>> {
    let name = if is_ipv4 { "route" } else { "ipv6_route" };
    let file = File::open(format!("/proc/thread-self/net/{name}")).into_iter();
    let lines = file.flat_map(|file| BufReader::new(file).lines().map_while(Result::ok));
    let all = Vec::from_iter(lines.filter_map(|line| parse(&line)).take(ROUTES_MAX + 1));
    (all.len() <= ROUTES_MAX).then_some(all)
}

/// A default route does not replace another one, which the owner would not need if it did.
fn covers(own: IpNet, wanted: IpNet) -> bool {
    own.contains(&wanted) && (own.prefix_len() > 0 || wanted.prefix_len() == 0)
}

impl Clients<'_> {
    /// On the owner: the networks behind its gateways, in the families of the group's addresses.
    pub(crate) fn routed_networks(&self) -> BTreeSet<String> {
        let families = BTreeSet::from_iter(self.subject.addresses.iter().map(|a| a.ip.is_ipv4()));
        let routes = families.into_iter().filter_map(read).flatten();
        routes.filter(|(_, has_gateway)| *has_gateway).map(|(to, _)| to.to_string()).collect()
    }

    /// On a standby.
    pub(crate) fn try_routes(&mut self, owner: &str, networks: &BTreeSet<String>) {
        let node = self.machine.config.name.clone();
        for wanted in networks.iter().filter_map(|network| network.parse::<IpNet>().ok()) {
            let own = read(wanted.addr().is_ipv4());
            if own.is_none_or(|all| all.iter().any(|(to, _)| covers(*to, wanted)))
                || self.machine.is_node(wanted.addr())
            {
                continue;
            }
            let route = match wanted.prefix_len() {
                0 => "default route".into(),
                _ => format!("route to {wanted}"),
            };
            let what = format!(
                "node '{node}' lacks the {route} that '{owner}' has, so clients beyond it might get no answer"
            );
            let remedy = "add it to the network configuration there; compare 'ip route' and 'ip -6 route' on both";
            self.warn(DriftCode::NodeLacks, &node, format!("route {wanted}"), what, remedy);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_are_read_and_only_a_default_one_replaces_a_default_one() {
        let net = |text: &str| text.parse::<IpNet>().unwrap();
        let hex = |octets: [u8; 4]| format!("{:08X}", u32::from_ne_bytes(octets));
        let four = format!(
            "e\t{}\t0\t0003\t0\t0\t0\t{}\t0\t0\t0",
            hex([10, 55, 0, 0]),
            hex([255, 255, 255, 0])
        );
        assert_eq!(parse(&four), Some((net("10.55.0.0/24"), true)));
        let six = |flags| {
            format!("{0:032} 00 {0:032} 00 {0:032} 00000400 00000001 00000000 {flags} e", 0)
        };
        assert_eq!(parse(&six("00000003")), Some((net("::/0"), true)));
        assert_eq!(parse(&six("00200200")), None);
        assert!(covers(net("10.0.0.0/8"), net("10.55.0.0/24")));
        assert!(!covers(net("0.0.0.0/0"), net("10.55.0.0/24")));
        assert!(covers(net("0.0.0.0/0"), net("0.0.0.0/0")));
    }
}
