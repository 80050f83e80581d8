//! Rejects requests that would give a node's own address to a resource, because the address would
//! leave the node with the group.
//!
//! The core checks the addresses of nodes that joined, which are in the database. Addresses that
//! appear only in the configuration file are checked here, before the request reaches the core.

use std::net::IpAddr;

use wolfpack_admin::api::{AddressStatus, ErrorKind, ErrorReply, Mistake, Reply, Request};
use wolfpack_kinds as kinds;
use wolfpack_types::config::{Config, Network, Role};

/// The addresses of all nodes, by network.
pub(crate) fn all(config: &Config) -> Vec<AddressStatus> {
    let one = |network: &Network| {
        let nodes = config.nodes.values();
        let there = nodes.filter_map(|n| Some((n.name.clone(), *n.addresses.get(&network.id)?)));
        AddressStatus {
            name: network.name.clone(),
            cluster: network.role != Role::Client,
            clients: network.role != Role::Internal,
            addresses: there.collect(),
        }
    };
    config.networks.iter().map(one).collect()
}

/// What to answer where a request would give a node's own address to a resource.
pub(crate) fn refusal(config: &Config, request: &Request) -> Option<Reply> {
    let own = |ip: IpAddr| {
        let node = config.nodes.values().find(|n| n.addresses.values().any(|a| *a == ip))?;
        Some(node.name.as_str())
    };
    refused(request, &own)
}

fn refused<'a>(request: &Request, own: &dyn Fn(IpAddr) -> Option<&'a str>) -> Option<Reply> {
    let Request::ConfigApply { changes, .. } = request else {
        return given(request, own).map(Reply::Error);
    };
    let all = changes.iter().enumerate();
    let mistakes = all.filter_map(|(index, r)| Some(Mistake { index, error: given(r, own)? }));
    let mistakes: Vec<_> = mistakes.collect();
    (!mistakes.is_empty()).then_some(Reply::Mistakes { mistakes })
}

fn given<'a>(request: &Request, own: &dyn Fn(IpAddr) -> Option<&'a str>) -> Option<ErrorReply> {
    let (resource, address) = match request {
        Request::ResourceCreate { resource, kind, properties, .. } => {
            (resource, kinds::built_in(kind)?.address(properties)?)
        }
        // Of which type it is, only the core knows.
        Request::ResourceSet { resource, set, .. } => {
            (resource, kinds::all().iter().find_map(|schema| schema.address(set))?)
        }
        _ => return None,
    };
    // Only with its prefix length is it an address that a node would get.
    let ip: IpAddr = address.split_once('/')?.0.trim().parse().ok()?;
    let node = own(ip)?;
    Some(ErrorReply::new(
        ErrorKind::Invalid,
        format!("resource '{resource}': address {ip} belongs to node '{node}' itself"),
        "choose an address that no machine uses",
    ))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn the_address_of_a_node_is_given_to_no_group() {
        let own = |ip: IpAddr| (ip == IpAddr::from([10, 0, 0, 1])).then_some("a");
        let create = |kind: &str, address: &str| Request::ResourceCreate {
            resource: "ip".into(),
            group: "web".into(),
            kind: kind.into(),
            properties: BTreeMap::from([("address".into(), address.into())]),
            depends_on: Vec::new(),
        };
        let error = given(&create("ip-address", "10.0.0.1/24"), &own).unwrap();
        assert_eq!(error.what, "resource 'ip': address 10.0.0.1 belongs to node 'a' itself");
        assert_eq!(given(&create("ip-address", "10.0.0.5/24"), &own), None);
        assert_eq!(given(&create("acme", "10.0.0.1/24"), &own), None, "what it means is not known");
        let set = BTreeMap::from([("address".into(), "10.0.0.1/24".into())]);
        let set = Request::ResourceSet { resource: "ip".into(), set, expect: BTreeMap::new() };
        let good = create("ip-address", "10.0.0.5/24");
        let all = Request::ConfigApply { changes: vec![good, set], dry_run: false, text: None };
        let Some(Reply::Mistakes { mistakes }) = refused(&all, &own) else { panic!("let pass") };
        assert_eq!(mistakes.iter().map(|m| m.index).collect::<Vec<_>>(), [1]);
    }
}
