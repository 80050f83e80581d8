//! Derives a joining machine's configuration from that of the member that admits it. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use toml::{Table, Value};
use wolfpack_admin::api::QuorumStatus;
use wolfpack_types::NodeId;
use wolfpack_types::config::{Config, NodeConfig, Role};
use wolfpack_types::security::PublicKey;

use super::wire::Application;
use crate::exit::{Exit, Failure};
use crate::setup::machine::Interface;
use crate::setup::{finished, witness_into};

/// The member that lets the machine in.
#[derive(Debug)]
pub(super) struct Host<'a> {
    /// Its configuration, as written.
    pub(super) text: &'a str,
    /// With the nodes that joined later.
    pub(super) config: &'a Config,
    pub(super) interfaces: &'a [Interface],
    pub(super) quorum: &'a QuorumStatus,
    pub(super) evicted: &'a BTreeSet<NodeId>,
}

/// The machine as a node.
#[derive(Debug)]
pub(super) struct Made {
    pub(super) text: String,
    pub(super) addresses: BTreeMap<String, IpAddr>,
}

fn refuse(what: String, advice: impl Into<String>) -> Failure {
    Failure::new(Exit::Invalid, what, advice)
}

/// Finds the guest's place on each of the cluster's networks: the one that was named for it, or else
/// one in the subnet of a node. Across a router nothing is guessed.
fn places(host: &Host<'_>, guest: &Application) -> Result<BTreeMap<String, Interface>, Failure> {
    let networks = &host.config.networks;
    if let Some(name) = guest.chosen.keys().find(|name| networks.iter().all(|n| n.name != **name)) {
        let names: Vec<&str> = networks.iter().map(|n| n.name.as_str()).collect();
        let what = format!("the cluster has no network '{}'", name.escape_debug());
        return Err(refuse(what, format!("its networks are {}", names.join(", "))));
    }
    let own = host.config.nodes.get(&host.config.me);
    let mut found = BTreeMap::new();
    for network in networks {
        let own = own.and_then(|own| own.addresses.get(&network.id)).copied();
        let chosen = guest.chosen.get(&network.name);
        let mut usable = guest.interfaces.iter().filter(|i| {
            own.is_none_or(|own| i.address != own && i.address.is_ipv4() == own.is_ipv4())
        });
        let place = match (chosen, own) {
            (Some(chosen), _) => {
                usable.find(|i| i.name == *chosen || chosen.parse::<IpAddr>() == Ok(i.address))
            }
            (None, None) => continue,
            (None, Some(own)) => {
                let link = link(host, own);
                let all =
                    || host.config.nodes.values().filter_map(|n| n.addresses.get(&network.id));
                let beside_another = |i: &&Interface| all().any(|&at| i.reaches(at));
                usable
                    .clone()
                    .find(|i| link.reaches(i.address))
                    .or_else(|| usable.find(beside_another))
            }
        };
        match place {
            Some(place) => drop(found.insert(network.name.clone(), place.clone())),
            None if chosen.is_none() && network.role == Role::Client => {}
            None => return Err(no_place(guest, &network.name, own.map(|own| link(host, own)))),
        }
    }
    Ok(found)
}

/// The host's address with its subnet.
fn link(host: &Host<'_>, address: IpAddr) -> Interface {
    let usual =
        Interface { name: String::new(), address, prefix: if address.is_ipv4() { 24 } else { 64 } };
    host.interfaces.iter().find(|i| i.address == address).cloned().unwrap_or(usual)
}

fn no_place(guest: &Application, network: &str, link: Option<Interface>) -> Failure {
    let all = guest.interfaces.iter().map(|i| format!("{} on {}", i.address, i.name));
    let all = all.collect::<Vec<_>>().join(", ");
    let at = guest.chosen.get(network).map(|at| format!(" at '{}'", at.escape_debug()));
    let link = link.map(|link| format!(" ({}/{})", link.address, link.prefix));
    refuse(
        format!(
            "machine '{}' has no address{} for the cluster's network '{network}'{}; its addresses \
             are {all}",
            guest.name,
            at.unwrap_or_default(),
            link.unwrap_or_default()
        ),
        format!(
            "configure one, or, if a router is between the nodes, name the interface with \
             '--network {network}=INTERFACE'; then join again with the same token"
        ),
    )
}

/// An evicted node keeps its addresses, as it may be added again: the members would not start with another
/// node at the same one. So the machine can only take that node's place.
fn check_addresses(
    host: &Host<'_>,
    id: NodeId,
    places: &BTreeMap<String, Interface>,
) -> Result<(), Failure> {
    let evicted = host.config.nodes.values().filter(|n| n.id != id && host.evicted.contains(&n.id));
    for node in evicted {
        let taken = |place: &&Interface| node.addresses.values().any(|&at| at == place.address);
        if let Some(Interface { address, .. }) = places.values().find(taken) {
            return Err(refuse(
                format!(
                    "{address} is still the address of node '{}', which was evicted",
                    node.name
                ),
                format!(
                    "join in its place, with the same token and '--name {}', or give this machine \
                     another address",
                    node.name
                ),
            ));
        }
    }
    Ok(())
}

/// A node that joined before one of the networks was there has no address on it, if only its join tells of
/// it here. No other configuration may name it so.
fn check_others(host: &Host<'_>, id: NodeId) -> Result<(), Failure> {
    let internal = || host.config.networks.iter().filter(|n| n.role != Role::Client);
    for node in host.config.nodes.values().filter(|node| node.id != id) {
        if let Some(network) = internal().find(|n| !node.addresses.contains_key(&n.id)) {
            return Err(refuse(
                format!(
                    "the configuration of '{}' has no address for node '{}' on network '{}'",
                    host.config.name, node.name, network.name
                ),
                format!(
                    "add '{}' with all its addresses in a [[peer]] section there, restart that \
                     node, and join again with the same token",
                    node.name
                ),
            ));
        }
    }
    Ok(())
}

/// Makes the configuration.
///
/// # Errors
/// The machine does not fit the cluster: what is wrong, and what to do.
pub(super) fn make(
    host: &Host<'_>,
    guest: &Application,
    id: NodeId,
    key: PublicKey,
) -> Result<Made, Failure> {
    let places = places(host, guest)?;
    check_addresses(host, id, &places)?;
    check_others(host, id)?;
    let mut file: Table =
        host.text.parse().map_err(|e: toml::de::Error| refuse(e.to_string(), ""))?;
    file.insert("node".into(), Value::String(guest.name.clone()));
    for own in ["cluster_key", "state_dir", "run_dir", "plugin_dir"] {
        file.remove(own);
    }
    let key_file = crate::setup::Places::default().key.display().to_string();
    file.insert("cluster_key".into(), Value::String(key_file));
    if let Some(Value::Table(security)) = file.get_mut("security") {
        security.remove("key_log");
    }
    for network in file.get_mut("network").and_then(Value::as_array_mut).into_iter().flatten() {
        let Some(network) = network.as_table_mut() else { continue };
        let name = network.get("name").and_then(Value::as_str).unwrap_or_default();
        if let Some(place) = places.get(name) {
            network.insert("interface".into(), Value::String(place.name.clone()));
        }
    }
    if host.quorum.kind.is_some_and(|kind| kind.has_witness()) {
        witness_into(&mut file, host.quorum.witness.as_deref(), host.quorum.exclusion.as_deref());
    }
    if let Some(kind) = host.quorum.kind {
        file.insert("quorum".into(), Value::String(kind.to_string()));
        if !kind.has_witness() {
            file.remove("witness");
        }
    }
    let fences = fences(&file);
    let others = host.config.nodes.values().filter(|node| node.id != id);
    let mut peers: Vec<Value> =
        others.map(|node| peer(host.config, node, fences.get(&node.name))).collect();
    let addresses: BTreeMap<String, IpAddr> =
        places.into_iter().map(|(network, place)| (network, place.address)).collect();
    peers.push(section(id, &guest.name, &addresses, Some(key)));
    file.insert("peer".into(), Value::Array(peers));
    Ok(Made { text: finished(&file, "wolfpack node join")?, addresses })
}

/// The fencing agents of each peer, as the host has them.
fn fences(file: &Table) -> BTreeMap<String, Value> {
    let peers = file.get("peer").and_then(Value::as_array).into_iter().flatten();
    let named = peers.filter_map(|peer| {
        Some((peer.get("name")?.as_str()?.to_owned(), peer.get("fence")?.clone()))
    });
    named.collect()
}

fn peer(config: &Config, node: &NodeConfig, fence: Option<&Value>) -> Value {
    let name_of = |id| config.networks.iter().find(|n| n.id == id).map(|n| n.name.clone());
    let addresses = node.addresses.iter().filter_map(|(&id, &at)| Some((name_of(id)?, at)));
    let mut section = section(node.id, &node.name, &addresses.collect(), node.public_key);
    if let Value::Table(section) = &mut section {
        // The database has the addresses with which it joined; these may be newer.
        if let Some(since) = config.joined_since(node.id).and_then(|s| i64::try_from(s.0).ok()) {
            section.insert("since".into(), Value::Integer(since));
        }
        if let Some(fence) = fence {
            section.insert("fence".into(), fence.clone());
        }
    }
    section
}

fn section(
    id: NodeId,
    name: &str,
    addresses: &BTreeMap<String, IpAddr>,
    key: Option<PublicKey>,
) -> Value {
    let addresses = addresses.iter().map(|(n, at)| (n.clone(), Value::String(at.to_string())));
    let mut section = Table::new();
    section.insert("id".into(), Value::Integer(id.get().into()));
    section.insert("name".into(), Value::String(name.to_owned()));
    section.insert("addresses".into(), Value::Table(addresses.collect()));
    if let Some(key) = key {
        section.insert("public_key".into(), Value::String(key.to_string()));
    }
    Value::Table(section)
}

#[cfg(test)]
mod tests {
    use wolfpack_types::membership::QuorumType;
    use wolfpack_types::{Guid, VersionRange};

    use super::*;

    const HOST: &str = r#"
        node = "a"
        cluster_key = "/somewhere/key"
        state_dir = "/elsewhere"
        quorum = "local"
        profile = "fast"
        [[network]]
        name = "lan"
        interface = "eth0"
        [[network]]
        name = "clients"
        interface = "eth7"
        role = "client"
        [[peer]]
        id = 1
        name = "a"
        addresses = { lan = "10.0.0.1" }
        [[peer.fence]]
        agent = "fence_dummy"
        [security]
        key_log = "/tmp/keys"
    "#;

    fn interface(name: &str, address: &str) -> Interface {
        Interface { name: name.into(), address: address.parse().unwrap(), prefix: 24 }
    }

    fn guest(address: &str) -> Application {
        Application {
            release: "1".into(),
            versions: VersionRange::OWN,
            name: "b".into(),
            machine: Guid(5),
            interfaces: vec![interface("enp1s0", "192.168.0.2"), interface("enp2s0", address)],
            chosen: BTreeMap::new(),
        }
    }

    fn made(address: &str) -> Result<Made, Failure> {
        made_by(HOST, address, 2)
    }

    fn made_by(text: &str, address: &str, id: u8) -> Result<Made, Failure> {
        made_with(text, "", address, id)
    }

    /// Node 3, if there is one, is evicted.
    fn made_with(text: &str, joined: &str, address: &str, id: u8) -> Result<Made, Failure> {
        made_for(text, joined, &guest(address), id)
    }

    fn made_for(text: &str, joined: &str, guest: &Application, id: u8) -> Result<Made, Failure> {
        let config = Config::parse_with(text, joined).unwrap();
        let evicted = BTreeSet::from([NodeId::new(3).unwrap()]);
        let quorum = QuorumStatus {
            kind: Some(QuorumType::NodeAndDisk),
            witness: Some("/dev/disk/by-id/wwn-1".into()),
            exclusion: Some("reserve".into()),
            votes: BTreeMap::new(),
            witness_votes: 1,
            have: 2,
            total: 2,
            has_quorum: true,
            witness_fails: false,
            witness_slow: false,
            witness_full: false,
            witness_on: None,
            pair: None,
            without_witness: Vec::new(),
            witness_sealed: None,
            explanation: String::new(),
            critical: Vec::new(),
        };
        let interfaces = [interface("eth0", "10.0.0.1")];
        let host = Host {
            text,
            config: &config,
            interfaces: &interfaces,
            quorum: &quorum,
            evicted: &evicted,
        };
        make(&host, guest, NodeId::new(id).unwrap(), PublicKey([2; 32]))
    }

    #[test]
    fn the_guest_gets_the_hosts_settings_its_own_interfaces_and_the_quorum_of_now() {
        let made = made("10.0.0.2").unwrap();
        let config = Config::parse(&made.text).unwrap();
        assert_eq!((config.name.as_str(), config.nodes.len()), ("b", 2));
        assert_eq!(config.networks[0].interface, "enp2s0");
        assert_eq!(config.quorum, QuorumType::NodeAndDisk);
        assert_eq!(config.witness.unwrap().place, "/dev/disk/by-id/wwn-1");
        assert_eq!(config.profile, wolfpack_types::times::Profile::Fast);
        assert_eq!(config.security.key_log, None);
        assert_eq!(config.state_dir, std::path::Path::new("/var/lib/wolfpack"));
        let fences: usize = config.nodes.values().map(|n| n.fence.len()).sum();
        assert_eq!(fences, 1, "a can be ended from b, too");
        assert_eq!(made.addresses["lan"].to_string(), "10.0.0.2");
    }

    #[test]
    fn a_machine_that_is_not_on_the_networks_is_told_which() {
        for address in ["10.0.9.2", "10.0.0.1"] {
            let e = made(address).unwrap_err();
            assert!(e.what.contains("'lan'") && e.what.contains("192.168.0.2"), "{}", e.what);
        }
    }

    #[test]
    fn a_machine_behind_a_router_names_its_interface_and_the_next_one_there_need_not() {
        let with = |network: &str, place: &str| {
            let chosen = BTreeMap::from([(network.to_owned(), place.to_owned())]);
            made_for(HOST, "", &Application { chosen, ..guest("10.0.9.2") }, 2)
        };
        assert!(made("10.0.9.2").unwrap_err().advice.contains("--network lan=INTERFACE"));
        for place in ["enp2s0", "10.0.9.2"] {
            let made = with("lan", place).unwrap();
            assert_eq!(made.addresses["lan"].to_string(), "10.0.9.2");
            assert_eq!(Config::parse(&made.text).unwrap().networks[0].interface, "enp2s0");
        }
        assert!(with("lan", "eth5").unwrap_err().what.contains("'eth5'"));
        assert!(with("wan", "enp2s0").unwrap_err().advice.contains("lan, clients"));
        let joined = format!(
            "[[peer]]\nid = 4\nname = \"d\"\naddresses = {{ lan = \"10.0.9.4\" }}\npublic_key = \"{}\"\n",
            PublicKey([4; 32])
        );
        let made = made_with(HOST, &joined, "10.0.9.2", 2).unwrap();
        assert_eq!(made.addresses["lan"].to_string(), "10.0.9.2");
    }

    #[test]
    fn a_network_that_is_newer_than_a_node_is_asked_for_its_address() {
        let joined = format!(
            "[[peer]]\nid = 4\nname = \"d\"\naddresses = {{ lan = \"10.0.0.4\" }}\nsince = 9\n\
             public_key = \"{}\"\n",
            PublicKey([4; 32])
        );
        made_with(HOST, &joined, "10.0.0.2", 2).unwrap();
        let newer = HOST
            .replace("lan = \"10.0.0.1\"", "lan = \"10.0.0.1\", spare = \"192.168.0.1\"")
            + "[[network]]\nname = \"spare\"\ninterface = \"eth8\"\n";
        let e = made_with(&newer, &joined, "10.0.0.2", 2).unwrap_err();
        assert!(e.what.contains("node 'd' on network 'spare'"), "{e:?}");
    }

    #[test]
    fn at_the_address_of_an_evicted_node_a_machine_is_told_to_take_its_place() {
        let host = format!(
            "{}\n[[peer]]\nid = 3\nname = \"gone\"\naddresses = {{ lan = \"10.0.0.3\" }}\n\
             [witness]\ndisk = \"/w\"\n",
            HOST.replace("\"local\"", "\"node-and-disk\"")
        );
        let e = made_by(&host, "10.0.0.3", 2).unwrap_err();
        assert!(e.what.contains("10.0.0.3") && e.advice.contains("'--name gone'"), "{e:?}");
        made_by(&host, "10.0.0.2", 2).unwrap();
        made_by(&host, "10.0.0.3", 3).unwrap();
    }
}
