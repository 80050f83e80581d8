//! What becomes of an address in a subnet that this node does not have. Its prefix would bring a direct route,
//! and the node would lose the members or the witness that it reaches there through a router.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use wolfpack_admin::api::{ErrorReply, Reply, Request, ResourceStatus};
use wolfpack_kinds::ip_address;
use wolfpack_resource::kind::Fault;
use wolfpack_supervision::addresses::Addresses;
use wolfpack_types::interfaces::Subnet;
use wolfpack_types::monitor::ResourceSpec;

use super::Context;

type Listed = Result<Vec<ResourceStatus>, ErrorReply>;

#[derive(Default)]
pub(super) struct Sites {
    own: Vec<IpAddr>,
    of_others: BTreeMap<String, Vec<IpAddr>>,
    witness: Vec<IpAddr>,
    /// The group's, with their networks.
    addresses: Vec<(Subnet, String)>,
}

fn hosts_in(place: &str) -> Vec<IpAddr> {
    let host = |word: &str| {
        word.parse::<SocketAddr>()
            .map(|at| at.ip())
            .or_else(|_| word.trim_matches(['[', ']']).parse())
    };
    place.split(['/', ' ', '@', '-']).flat_map(host).collect()
}

fn resources(context: &Context, spec: &ResourceSpec, name: Option<&str>) -> Listed {
    let request = Request::ResourceStatus { resource: name.map(Into::into) };
    Ok(match context.own(spec).ask_freely(&request)? {
        Reply::Resources { resources } => resources,
        _ => Vec::new(),
    })
}

fn own_subnets(context: &Context) -> Vec<Subnet> {
    let mut kernel = Addresses::default();
    let networks = context.setup.config.networks.iter();
    let found = networks.map(|n| kernel.owner().and_then(|owner| owner.surroundings(&n.interface)));
    found.flatten().flat_map(|(_, subnets)| subnets).collect()
}

impl Sites {
    /// Asks the service, because nodes may have joined since this monitor has read its configuration.
    pub(super) fn read(context: &Context, spec: &ResourceSpec) -> Self {
        let config = &context.setup.config;
        let service = context.own(spec);
        let mut sites = Self::default();
        let mut nodes = Vec::from_iter(
            config
                .nodes
                .values()
                .flat_map(|n| n.addresses.values().map(|&ip| (n.name.clone(), ip))),
        );
        if let Ok(Reply::NetworkDriver(driver)) = service.ask_freely(&Request::NetworkDriver) {
            nodes.extend(driver.networks.into_iter().flat_map(|network| network.addresses));
        }
        for (node, ip) in nodes {
            if node == config.name {
                sites.own.push(ip)
            } else {
                sites.of_others.entry(node).or_default().push(ip)
            }
        }
        if let Ok(Reply::Quorum(quorum)) = service.ask_freely(&Request::QuorumShow) {
            sites.witness = hosts_in(&quorum.witness.unwrap_or_default());
        }
        sites
    }

    /// Listing all resources is costly, so this is left to addresses that are in none of the node's subnets.
    pub(super) fn with_group(self, context: &Context, spec: &ResourceSpec) -> Result<Self, Fault> {
        let all = resources(context, spec, None);
        self.with(
            context,
            all.map(|all| all.into_iter().filter(|r| r.group == spec.group).collect()),
        )
    }

    pub(super) fn with_dependencies(
        self,
        context: &Context,
        spec: &ResourceSpec,
    ) -> Result<Self, Fault> {
        let listed = resources(context, spec, Some(&spec.name)).and_then(|own| {
            let names = own.iter().flat_map(|r| &r.depends_on).flat_map(|set| set.split('|'));
            let all = names.map(|name| resources(context, spec, Some(name)));
            Ok(all.collect::<Result<Vec<_>, _>>()?.concat())
        });
        self.with(context, listed)
    }

    /// Without the list, the address of another site would pass for one of this site.
    fn with(mut self, context: &Context, listed: Listed) -> Result<Self, Fault> {
        if let Err(refusal) = &listed
            && self.has_nodes_beyond(&own_subnets(context))
        {
            let why = Fault(refusal.what.clone());
            return Err(why.while_doing("asking which addresses belong to this site"));
        }
        let all = listed
            .iter()
            .flatten()
            .filter(|r| r.kind == ip_address::NAME)
            .flat_map(|r| ip_address::read(&r.properties));
        self.addresses = all.map(|p| (Subnet { ip: p.ip, prefix: p.prefix }, p.network)).collect();
        if self.addresses.len() > 1 {
            // The configuration has only one family for each network.
            self.own.extend(own_subnets(context).iter().map(|own| own.ip));
        }
        Ok(self)
    }

    fn has_nodes_beyond(&self, present: &[Subnet]) -> bool {
        let is_near = |&ip: &IpAddr| present.iter().any(|own| own.contains(ip));
        self.own.iter().any(is_near) && !self.others().all(is_near)
    }

    fn others(&self) -> impl Iterator<Item = &IpAddr> {
        self.of_others.values().flatten()
    }

    fn knows_family(&self, ip: IpAddr) -> bool {
        self.others().any(|other| other.is_ipv4() == ip.is_ipv4())
    }

    /// Whether it may be of another node's subnet, in a family of which the cluster knows no addresses.
    pub(super) fn may_be_remote(&self, ip: IpAddr, present: &[Subnet]) -> bool {
        let is_near = |&ip: &IpAddr| present.iter().any(|own| own.contains(ip));
        let is_of_family = |own: &Subnet| match own.ip {
            IpAddr::V4(_) => ip.is_ipv4(),
            IpAddr::V6(own) => ip.is_ipv6() && !own.is_unicast_link_local(),
        };
        !self.knows_family(ip)
            && !is_near(&ip)
            && present.iter().any(is_of_family)
            && self.own.iter().any(is_near)
            && self.of_others.values().any(|node| !node.iter().any(is_near))
    }

    /// Whether its prefix would change the route or the source address towards the cluster. `present`: the
    /// node's own addresses on the interface.
    pub(super) fn is_disturbed_by(&self, address: Subnet, present: &[Subnet]) -> bool {
        let is_covered = |ip| {
            present
                .iter()
                .any(|own| own.contains(ip) && own.prefix >= address.prefix && !own.is_host())
        };
        self.own
            .iter()
            .chain(self.others())
            .chain(&self.witness)
            .any(|&ip| address.contains(ip) && !is_covered(ip))
    }

    /// The resource's addresses of this site, if it also has those of another one. `online` may lack them,
    /// because an idle alternative is online first.
    pub(super) fn local(&self, online: &[IpAddr]) -> Option<Vec<IpAddr>> {
        let all = BTreeSet::from_iter(
            self.addresses.iter().map(|(address, _)| &address.ip).chain(online).copied(),
        );
        let (idle, local): (Vec<_>, Vec<_>) = all.into_iter().partition(|&ip| self.is_idle(ip));
        (!idle.is_empty() && !local.is_empty()).then_some(local)
    }

    /// Whether it belongs to the subnet of another node, and the group has one for this node's. Addresses of
    /// a family that the cluster does not use follow the example of the other one.
    pub(super) fn is_idle(&self, ip: IpAddr) -> bool {
        let is_here = |address: &Subnet| self.own.iter().any(|&own| address.contains(own));
        let is_remote = |address: &Subnet| {
            !is_here(address) && self.others().any(|&other| address.contains(other))
        };
        let Some((address, network)) = self.addresses.iter().find(|(address, _)| address.ip == ip)
        else {
            return false;
        };
        let all =
            || self.addresses.iter().filter(|(_, on)| on == network).map(|(address, _)| address);
        let follows = !self.knows_family(ip)
            && !address.is_host()
            && !is_here(address)
            && all().any(is_remote);
        (is_remote(address) || follows)
            && all().any(|other| other.ip.is_ipv4() == ip.is_ipv4() && is_here(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subnet(text: &str) -> Subnet {
        Subnet::parse(text).unwrap()
    }

    fn sites(addresses: &str) -> Sites {
        Sites {
            own: hosts_in("10.0.1.1 fd01::1"),
            of_others: [("b".into(), hosts_in("10.0.1.200 10.0.2.1 [fd02::1]"))].into(),
            witness: hosts_in("iscsi://10.0.9.1:3260/iqn.x/1"),
            addresses: addresses
                .split_whitespace()
                .map(|text| (subnet(text), "public".into()))
                .collect(),
        }
    }

    #[test]
    fn a_prefix_is_kept_unless_it_changes_a_path_of_the_cluster() {
        let disturbs = |address, own| sites("").is_disturbed_by(subnet(address), &[subnet(own)]);
        for address in
            ["10.0.2.50/24", "10.0.9.50/24", "10.0.1.50/16", "10.0.1.150/25", "fd02::50/64"]
        {
            assert!(disturbs(address, "10.0.1.1/24"), "{address}");
        }
        for address in ["10.0.1.50/24", "10.0.1.50/23", "10.0.3.50/24"] {
            assert!(!disturbs(address, "10.0.1.1/24"), "{address}");
        }
        assert!(disturbs("10.0.1.50/25", "10.0.1.1/32"));
    }

    #[test]
    fn an_address_is_idle_only_where_another_one_takes_its_place() {
        let idle = |all| {
            let sites = sites(all);
            Vec::from_iter(sites.addresses.iter().map(|(address, _)| sites.is_idle(address.ip)))
        };
        assert_eq!(idle("10.0.1.50/24 10.0.2.50/24 10.0.3.50/24"), [false, true, false]);
        assert_eq!(idle("fd01::50/64 10.0.2.50/24"), [false, false]);
    }

    #[test]
    fn ipv6_follows_the_sites_of_a_cluster_on_ipv4() {
        let with_peer = |peer| Sites {
            of_others: [("b".into(), hosts_in(peer))].into(),
            ..sites("10.0.1.50/24 10.0.2.50/24 fd01::50/64 fd02::50/64")
        };
        let present = ["10.0.1.1/24", "fd01::1/64"].map(subnet);
        for (peer, ip, expected) in [
            ("10.0.2.1", "fd02::50", true),
            ("10.0.2.1", "fd01::50", false),
            ("10.0.1.2", "fd02::50", false),
        ] {
            let (sites, ip) = (with_peer(peer), ip.parse().unwrap());
            assert_eq!(
                [sites.is_idle(ip), sites.may_be_remote(ip, &present)],
                [expected; 2],
                "{peer} {ip}"
            );
        }
    }
}
