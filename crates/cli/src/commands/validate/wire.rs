//! Checks that need real traffic: whether another machine uses this one's address, and whether
//! datagrams of the interface's full MTU reach the other nodes.

use std::net::IpAddr;
use std::thread;

use wolfpack_host::Program;
use wolfpack_ipowner::{Address, IpOwner, ProbeOutcome};
use wolfpack_netdrv::NodeKey;
use wolfpack_types::config::{Config, Role};

use super::rights::TABLE;
use super::{Finding, Topic, interface};

const NETWORKS: Topic = Topic("Networks");
const NODE: Topic = Topic("Configuration of this node");

/// Headers of IP and ICMP, which `ping -s` does not count.
const HEADERS_V4: u32 = 28;
const HEADERS_V6: u32 = 48;

/// Asks the network whether somebody else answers for the addresses of this node.
pub(super) fn duplicates(config: &Config) -> Vec<Finding> {
    let Ok(mut owner) = IpOwner::new(TABLE) else { return Vec::new() };
    let own = config.nodes.get(&config.me);
    let mine = config.networks.iter().filter_map(|network| {
        let ip = *own?.addresses.get(&network.id)?;
        let prefix = if ip.is_ipv4() { 32 } else { 128 };
        Some((network, Address::new(ip, prefix, &network.interface).ok()?))
    });
    let probed = mine.map(|(network, address)| {
        let name = &network.name;
        let ip = address.ip();
        match owner.probe(&address) {
            Ok(ProbeOutcome::Free) => NETWORKS.good(format!("{name}: no other machine uses {ip}")),
            Ok(ProbeOutcome::InUse { mac }) => NETWORKS.bad(
                format!("{name}: another machine ({mac}) uses {ip}, the address of this node"),
                "give one of them another address. If one is a clone, it has the same addresses \
                 and keys, and must be set up again",
            ),
            Err(e) => NETWORKS
                .unknown(format!("{name}: cannot check whether another machine uses {ip}: {e}")),
        }
    });
    probed.collect()
}

/// Sends datagrams of the interface's full size, unbroken, to every node over every network.
pub(super) fn sizes(config: &Config) -> Vec<Finding> {
    let wanted = config.networks.iter().filter(|n| n.role != Role::Client).flat_map(|network| {
        let interface = interface::kernel_name(&network.interface);
        let mtu = std::fs::read_to_string(format!("/sys/class/net/{interface}/mtu"));
        let mtu: Option<u32> = mtu.ok().and_then(|mtu| mtu.trim().parse().ok());
        config.peers().filter_map(move |peer| {
            Some((&network.name, &peer.name, *peer.addresses.get(&network.id)?, mtu?))
        })
    });
    // One that is silent costs a second or two: they are asked together.
    thread::scope(|scope| {
        let asked: Vec<_> = wanted
            .map(|(network, node, address, mtu)| {
                let ask = move || size(network, node, mtu, |bytes| ping(address, bytes));
                scope.spawn(ask)
            })
            .collect();
        asked.into_iter().filter_map(|thread| thread.join().ok()).collect()
    })
}

/// Whether an unbroken datagram of so many bytes is answered; none: it could not be asked.
fn ping(address: IpAddr, bytes: u32) -> Option<bool> {
    let headers = if address.is_ipv4() { HEADERS_V4 } else { HEADERS_V6 };
    let options = ["-n", "-q", "-c", "2", "-i", "0.2", "-W", "1", "-M", "do", "-s"];
    let ping = Program::new("ping").args(options).arg(bytes.saturating_sub(headers).to_string());
    Some(ping.arg(address.to_string()).output().ok()?.is_success())
}

fn size(network: &str, node: &str, mtu: u32, ask: impl Fn(u32) -> Option<bool>) -> Finding {
    const SMALL: u32 = 100;
    let path = format!("{network}: the path to node '{node}'");
    match (ask(mtu), ask(SMALL)) {
        (Some(true), _) => NETWORKS.good(format!("{path} carries packets of {mtu} bytes")),
        (Some(false), Some(true)) => NETWORKS.bad(
            format!(
                "{path} drops packets of {mtu} bytes, the MTU of the interface, but carries small \
                 ones"
            ),
            "set the same MTU on the interfaces of all nodes and on the switches",
        ),
        (None, _) => NETWORKS.unknown(format!(
            "the MTU of {path} was not checked: 'ping' is missing (package iputils-ping)"
        )),
        _ => NETWORKS
            .unknown(format!("the MTU of {path} was not checked: the node does not answer pings")),
    }
}

/// A machine that was copied after it had become a node speaks with the original's key.
pub(super) fn copies(config: &Config) -> Vec<Finding> {
    let path = config.state_dir.join("node.key");
    // Looking makes none.
    let Some(key) = path.exists().then(|| NodeKey::load_or_create(&path).ok()).flatten() else {
        return Vec::new();
    };
    let twin = config.peers().find(|peer| peer.public_key == Some(key.public()));
    vec![match twin {
        Some(peer) => NODE.bad(
            format!("this machine has the key of node '{}': one is a copy of the other", peer.name),
            "disconnect the copy from all networks. On it, run 'apt purge wolfpack; rm -f \
             /etc/machine-id /var/lib/dbus/machine-id; systemd-machine-id-setup', change its name \
             and addresses, and restart it. Then install Wolfpack and run 'wolfpack node join'. Do \
             not evict the node: that would evict the original",
        ),
        None => NODE.good("the machine has its own key"),
    }]
}

#[cfg(test)]
mod tests {
    use super::super::Grade;
    use super::*;

    #[test]
    fn a_switch_that_drops_large_frames_is_found() {
        let switch = |limit: u32| move |bytes: u32| Some(bytes <= limit);
        assert_eq!(size("lan", "b", 9000, switch(9000)).grade, Grade::Good);
        let small = size("lan", "b", 9000, switch(1500));
        assert!(small.grade == Grade::Bad && small.what.contains("9000"), "{}", small.what);
        assert_eq!(size("lan", "b", 1500, switch(0)).grade, Grade::Unknown);
        assert_eq!(size("lan", "b", 1500, |_| None).grade, Grade::Unknown);
    }
}
