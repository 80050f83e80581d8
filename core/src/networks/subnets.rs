//! Compares addresses with the subnets of this node's interfaces: finds the network for a new one,
//! and warns of those that clients are unlikely to reach.
//!
//! Nothing is refused. Two interfaces may share a switch, and a router may know a subnet that the
//! machine does not.

use std::collections::BTreeSet;
use std::net::IpAddr;

use wolfpack_admin::api::Request;
use wolfpack_admin::lack::{Lack, Lacking};
use wolfpack_database::Database;
use wolfpack_kinds as kinds;
use wolfpack_types::condition::ConcernKind;
use wolfpack_types::interfaces::{InterfaceReport, Subnet};
use wolfpack_types::objects::{Resource, ResourceState};

use super::Interfaces;
use crate::CoreConfig;

/// The property of an address that names its network.
const NETWORK: &str = "network";

/// This node's networks, without the cluster's own addresses: those would fit themselves.
struct Machine(Vec<(String, InterfaceReport)>);

impl Machine {
    /// The network with the narrowest subnet around the address, if there is exactly one.
    fn fitting(&self, ip: IpAddr) -> Option<&str> {
        let prefixes = self.0.iter().filter_map(|(name, r)| Some((around(r, ip).max()?, name)));
        let narrowest = prefixes.clone().max()?.0;
        let mut best = prefixes.filter(|(prefix, _)| *prefix == narrowest);
        best.next().filter(|_| best.next().is_none()).map(|(_, name)| name.as_str())
    }

    fn only_for_clients(&self) -> Option<&str> {
        let mut all = self.0.iter().filter(|(_, report)| !report.internal);
        all.next().filter(|_| all.next().is_none()).map(|(name, _)| name.as_str())
    }

    /// Whether the group has another address for this node's site, unless its owner runs them all.
    fn has_substitute(&self, database: &Database, r: &Resource, ip: IpAddr, network: &str) -> bool {
        let all = || {
            database
                .resources_in(r.group)
                .filter_map(|other| Some((other, address(database, other)?.ip)))
        };
        self.fitting(ip).is_none()
            && all().any(|(_, other)| {
                other.is_ipv4() == ip.is_ipv4() && self.fitting(other) == Some(network)
            })
            && all().any(|(r, _)| {
                r.state != ResourceState::Online
                    || ConcernKind::Idle.is_among(&r.condition.concerns)
            })
    }

    /// What speaks against an address on a network.
    fn doubt(&self, address: Subnet, network: &str) -> Option<String> {
        let (_, report) = self.0.iter().find(|(name, _)| name == network)?;
        let widest = around(report, address.ip).min();
        if let Some(other) = self.fitting(address.ip)
            && widest.is_none()
        {
            return Some(format!("it belongs to a subnet of network '{other}'"));
        }
        if report.internal {
            return Some("that network is internal, and not meant for clients".into());
        }
        if let Some(prefix) = widest {
            let wider = address.prefix < prefix;
            return wider.then(|| format!("its subnet there has the prefix length {prefix}"));
        }
        // An interface without a subnet proves nothing, and single addresses are usually routed.
        let comparable = |s: &&Subnet| {
            let link_local = matches!(s.ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
            s.ip.is_ipv4() == address.ip.is_ipv4() && !s.is_host() && !link_local
        };
        let own = report.subnets.iter().find(comparable)?;
        if address.is_host() {
            return None;
        }
        Some(format!("it is in no subnet or route of that interface, which has {own}"))
    }
}

/// The prefix lengths of the subnets that contain the address.
fn around(report: &InterfaceReport, ip: IpAddr) -> impl Iterator<Item = u8> {
    report.subnets.iter().filter(move |s| s.contains(ip)).map(|s| s.prefix)
}

fn address(database: &Database, resource: &Resource) -> Option<Subnet> {
    Subnet::parse(database.address_of(resource)?)
}

impl Interfaces {
    fn machine(&self, config: &CoreConfig, database: &Database) -> Machine {
        let addresses = database.resources().values().filter_map(|r| address(database, r));
        let ours: BTreeSet<IpAddr> = addresses.map(|a| a.ip).collect();
        let one = |report: &InterfaceReport| {
            let mut report = report.clone();
            report.subnets.retain(|subnet| !ours.contains(&subnet.ip));
            (config.network_name(report.network), report)
        };
        Machine(self.reports.iter().map(one).collect())
    }

    /// The request with the network that fits, if it creates an address and names none.
    pub(crate) fn with_network(
        &self,
        config: &CoreConfig,
        database: &Database,
        request: &Request,
    ) -> Option<Request> {
        let Request::ResourceCreate { kind, properties, .. } = request else { return None };
        let schema = kinds::built_in(kind)?;
        if properties.contains_key(NETWORK) {
            return None;
        }
        let machine = self.machine(config, database);
        let address = Subnet::parse(schema.address(properties)?);
        let routed = || machine.only_for_clients().filter(|_| address.is_none_or(Subnet::is_host));
        let network =
            address.and_then(|address| machine.fitting(address.ip)).or_else(routed)?.to_owned();
        let mut request = request.clone();
        if let Request::ResourceCreate { properties, .. } = &mut request {
            properties.insert(NETWORK.into(), network);
        }
        Some(request)
    }

    /// A line of `status` for each doubtful address that this node may have to run.
    pub(crate) fn misplaced(&self, config: &CoreConfig, database: &Database) -> Vec<Lack> {
        let machine = self.machine(config, database);
        let me = config.me.node;
        let line = |r: &Resource| {
            let address = address(database, r)?;
            let network = database.network_of(r)?;
            let why = machine.doubt(address, &network)?;
            if machine.has_substitute(database, r, address.ip, &network) {
                return None;
            }
            let of = Lacking::Subnet {
                resource: r.name.clone(),
                address: address.to_string(),
                network,
                why,
            };
            database.may_own(r.group, me).then_some(Lack {
                node: config.node_name(me).into(),
                group: database.group_name(r.group),
                of,
            })
        };
        database.resources().values().filter_map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use wolfpack_types::NetworkId;

    use super::*;

    fn machine() -> Machine {
        let networks: [(&str, &[&str]); 5] = [
            ("private", &["10.88.0.1/24"]),
            ("public", &["10.77.0.1/24", "192.0.2.16/28", "fe80::1/64"]),
            ("left", &["172.16.0.1/16"]),
            ("right", &["172.16.0.2/16", "172.16.5.0/24"]),
            ("bare", &[]),
        ];
        let one = |(name, subnets): (&str, &[&str])| {
            let subnets = subnets.iter().map(|s| Subnet::parse(s).unwrap()).collect();
            let (network, internal) = (NetworkId(0), name == "private");
            (name.to_owned(), InterfaceReport { network, fault: None, internal, subnets })
        };
        Machine(networks.map(one).into())
    }

    #[test]
    fn a_network_is_inferred_only_where_one_fits_best() {
        let machine = machine();
        let fitting = |ip: &str| machine.fitting(ip.parse().unwrap());
        assert_eq!(fitting("10.77.0.50"), Some("public"));
        assert_eq!(fitting("172.16.5.9"), Some("right"));
        assert_eq!((fitting("172.16.9.9"), fitting("10.1.1.1")), (None, None));
    }

    #[test]
    fn only_addresses_that_do_not_fit_are_doubted() {
        let doubt = |address, network| machine().doubt(Subnet::parse(address).unwrap(), network);
        for (address, network, words) in [
            ("10.77.0.50/24", "private", "a subnet of network 'public'"),
            ("10.77.0.50/32", "bare", "a subnet of network 'public'"),
            ("10.88.0.50/24", "private", "is internal"),
            ("10.77.0.50/8", "public", "prefix length 24"),
            ("10.78.0.50/24", "public", "which has 10.77.0.1/24"),
        ] {
            assert!(doubt(address, network).is_some_and(|d| d.contains(words)), "{address}");
        }
        for (address, network) in [
            ("10.77.0.50/24", "public"),
            ("10.77.0.50/32", "public"),
            ("192.0.2.20/28", "public"),
            ("198.51.100.7/32", "public"),
            ("2001:db8::5/64", "public"),
            ("172.16.5.9/16", "left"),
            ("10.78.0.50/24", "bare"),
        ] {
            assert_eq!(doubt(address, network), None, "{address}");
        }
    }
}
