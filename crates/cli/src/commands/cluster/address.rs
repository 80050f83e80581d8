//! `wolfpack cluster set --address --name`: the address at which clients reach the Cluster API,
//! whichever nodes are healthy. It is a resource in its own group, so it fails over like any other.
//! The names go into the certificates.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use clap::Args;
use wolfpack_admin::access::{ApiSettings, CLUSTER_ADDRESS};
use wolfpack_admin::api::{AddressStatus, Reply, Request, ResourceStatus};
use wolfpack_insight::access;
use wolfpack_kinds as kinds;
use wolfpack_types::objects::ResourceState;
use wolfpack_types::tree::Transaction;

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;
use crate::wait::{Goal, Target, change_and_wait};

const GROUP: &str = "cluster";
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
pub(crate) struct Place {
    /// Address of the Cluster API that moves to a healthy node, such as 10.0.0.40/24
    #[arg(long, value_name = "ADDRESS/PREFIX")]
    address: Option<String>,
    /// The cluster network of this address; default: the one that it fits
    #[arg(long, value_name = "NETWORK", requires = "address")]
    network: Option<String>,
    /// DNS names of the cluster, for the certificates of its API; '' for none
    #[arg(long = "name", value_name = "NAME,...", value_delimiter = ',')]
    names: Option<Vec<String>>,
}

impl Place {
    pub(crate) const fn is_given(&self) -> bool {
        self.address.is_some() || self.names.is_some()
    }
}

/// Makes or changes the address, and the names.
pub(crate) fn set(session: &Session, output: &mut Output, place: &Place) -> Result<(), Failure> {
    let api = access::read(&session.service())?.api;
    if !api.enabled {
        output.progress("note: the Cluster API is off: 'wolfpack api enable' enables it");
    }
    let names = place.names.iter().flatten().filter(|name| !name.is_empty());
    let names: Vec<String> = names.cloned().collect();
    crate::commands::api::check_names(&names)?;
    if let Some(address) = &place.address {
        set_address(session, output, address, place.network.as_deref())?;
    }
    if place.names.is_some() {
        let shown = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        let ops = ApiSettings { names, ..api }.ops();
        let transaction = Transaction { preconditions: Vec::new(), ops };
        session.change(output, &Request::TreeApply { transaction }, &format!("names: {shown}"))?;
    }
    crate::commands::api::cover(session, output)
}

fn set_address(
    session: &Session,
    output: &mut Output,
    address: &str,
    network: Option<&str>,
) -> Result<(), Failure> {
    let resources = match session.ask(&Request::ResourceStatus { resource: None })? {
        Reply::Resources { resources } => resources,
        _ => Vec::new(),
    };
    let known = resources.iter().find(|resource| resource.name == CLUSTER_ADDRESS);
    let network = match (network, known) {
        (Some(network), _) => network.to_owned(),
        (None, Some(known)) if known.properties.contains_key("network") => {
            known.properties["network"].clone()
        }
        _ => network_of(session, address)?,
    };
    let properties = BTreeMap::from([
        ("address".to_owned(), address.to_owned()),
        ("network".to_owned(), network),
    ]);
    let group = known.map_or(GROUP, |known| &known.group).to_owned();
    match known {
        Some(known) => change(session, output, known, properties)?,
        None => create(session, &group, properties)?,
    }
    let goal = Goal::Group(group.clone(), Target::Online);
    change_and_wait(session, output, &Request::GroupOnline { group }, Some(TIMEOUT), &goal)
}

/// All of it or nothing.
fn create(
    session: &Session,
    group: &str,
    properties: BTreeMap<String, String>,
) -> Result<(), Failure> {
    let groups = match session.ask(&Request::GroupStatus { group: None })? {
        Reply::Groups { groups } => groups,
        _ => Vec::new(),
    };
    let mut changes = Vec::new();
    if !groups.iter().any(|known| known.name == group) {
        changes.push(Request::GroupCreate {
            group: group.to_owned(),
            preferred: Vec::new(),
            every: None,
        });
    }
    let kind = kinds::all().iter().find(|schema| schema.traits.address.is_some());
    changes.push(Request::ResourceCreate {
        resource: CLUSTER_ADDRESS.to_owned(),
        group: group.to_owned(),
        kind: kind.expect("a built-in type gives addresses").name.to_string(),
        properties,
        depends_on: Vec::new(),
    });
    match session.ask(&Request::ConfigApply { changes, dry_run: false, text: None })? {
        Reply::Mistakes { mistakes } => {
            let why: Vec<String> = mistakes.into_iter().map(|one| one.error.what).collect();
            Err(Failure::new(Exit::Invalid, why.join("\n"), "nothing was changed"))
        }
        _ => Ok(()),
    }
}

/// Whoever asks over the address that goes would not be there to bring the new one online.
fn check_way(session: &Session, known: &ResourceStatus) -> Result<(), Failure> {
    let Some(far) = session.afar() else { return Ok(()) };
    let names = access::read(&session.service())?.api.names;
    let old = known.properties.get("address").and_then(|address| address.split('/').next());
    if !old.into_iter().chain(names.iter().map(String::as_str)).any(|host| far.is_at(host)) {
        return Ok(());
    }
    let what = "this login uses the address that is to be changed";
    Err(Failure::new(Exit::Usage, what, "log in to a node by its own name or address first"))
}

/// A new address applies from the next start.
fn change(
    session: &Session,
    output: &mut Output,
    known: &ResourceStatus,
    set: BTreeMap<String, String>,
) -> Result<(), Failure> {
    let same = set.iter().all(|(name, value)| known.properties.get(name) == Some(value));
    if same {
        return Ok(());
    }
    check_way(session, known)?;
    let resource = known.name.clone();
    session.ask(&Request::ResourceSet {
        resource: resource.clone(),
        set,
        expect: BTreeMap::new(),
    })?;
    if known.state == ResourceState::Offline {
        return Ok(());
    }
    let goal = Goal::Resource(resource.clone(), Target::Offline);
    let request = Request::ResourceOffline { resource: resource.clone() };
    change_and_wait(session, output, &request, Some(TIMEOUT), &goal)?;
    let goal = Goal::Resource(resource.clone(), Target::Online);
    let request = Request::ResourceOnline { resource };
    change_and_wait(session, output, &request, Some(TIMEOUT), &goal)
}

/// The network whose nodes have addresses beside this one.
fn network_of(session: &Session, address: &str) -> Result<String, Failure> {
    let names = match session.ask(&Request::NetworkStatus { network: None, paths: false })? {
        Reply::Networks { networks, .. } => networks.into_iter().map(|n| n.name).collect(),
        _ => Vec::new(),
    };
    if let [only] = names.as_slice() {
        return Ok(only.clone());
    }
    let networks = match session.ask(&Request::NetworkDriver)? {
        Reply::NetworkDriver(status) => status.networks,
        _ => Vec::new(),
    };
    fitting(&networks, address).or_else(|| only_with_heartbeats(networks)).ok_or_else(|| {
        let what =
            format!("no network is known to have addresses like '{}'", address.escape_debug());
        Failure::new(Exit::Usage, what, format!("add --network with one of: {}", names.join(", ")))
    })
}

/// The network with cluster traffic, if there is just one.
fn only_with_heartbeats(networks: Vec<AddressStatus>) -> Option<String> {
    let mut all = networks.into_iter().filter(|network| network.cluster);
    all.next().filter(|_| all.next().is_none()).map(|network| network.name)
}

fn fitting(networks: &[AddressStatus], address: &str) -> Option<String> {
    let (address, prefix) = address.split_once('/')?;
    let (address, prefix): (IpAddr, u32) = (address.parse().ok()?, prefix.parse().ok()?);
    let beside = |other: &IpAddr| match (address, other) {
        (IpAddr::V4(a), IpAddr::V4(b)) => {
            prefix <= 32 && (a.to_bits() ^ b.to_bits()).leading_zeros() >= prefix
        }
        (IpAddr::V6(a), IpAddr::V6(b)) => {
            prefix <= 128 && (a.to_bits() ^ b.to_bits()).leading_zeros() >= prefix
        }
        _ => false,
    };
    networks.iter().find(|n| n.addresses.values().any(beside)).map(|n| n.name.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_finds_its_network() {
        let networks = [("private", 88), ("public", 77)].map(|(name, net)| AddressStatus {
            name: name.into(),
            cluster: true,
            clients: true,
            addresses: [("a".into(), [10, net, 0, 1].into())].into(),
        });
        let fitting = |address| fitting(&networks, address);
        assert_eq!(fitting("10.77.0.40/24").as_deref(), Some("public"));
        assert_eq!(fitting("10.88.0.40/24").as_deref(), Some("private"));
        for none in ["10.77.0.40", "10.77.0.40/99", "10.99.0.1/24", "fd00::1/64", "x/24", ""] {
            assert_eq!(fitting(none), None, "{none}");
        }
    }
}
