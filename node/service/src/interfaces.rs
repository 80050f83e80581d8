//! Watches the interfaces of all configured networks, also those without cluster traffic, and tells
//! the core of each change: carrier, answers of the hosts under `reach` ([`hosts`]), and subnets.
//!
//! It runs on its own thread, because the kernel may keep a netlink request waiting. It decides
//! nothing: the core records the faults and moves groups.

mod hosts;

use std::time::Duration;
use std::{io, thread};

use wolfpack_ipowner::{IpError, Links};
use wolfpack_os::boottime;
use wolfpack_types::Instant;
use wolfpack_types::api::ClusterStatus;
use wolfpack_types::config::{Config, Network, Role};
use wolfpack_types::interfaces::{InterfaceReport, NetworkFault, Subnet};

use crate::jobs::Done;
use crate::post::Post;
use hosts::Hosts;

/// Between two looks while answers of hosts are awaited.
const LISTEN: Duration = Duration::from_millis(100);
/// Subnets are read this often: a router's table is large, and they only serve warnings.
const SUBNETS: Duration = Duration::from_secs(10);

/// Starts the thread; it ends with the service.
///
/// # Errors
/// There can be no thread, or no netlink socket.
pub(crate) fn start(networks: Vec<Network>, core: Post<Done>) -> io::Result<()> {
    let links = Links::open().map_err(io::Error::other)?;
    let pause = if networks.iter().all(|n| n.reach.is_empty()) { SUBNETS } else { LISTEN };
    let hosts = networks.iter().map(|n| Hosts::new(n, boottime())).collect();
    let mut watcher = Watcher { links, networks, hosts, subnets: Vec::new(), read: Instant::ZERO };
    let work = move || -> Option<()> {
        let mut told = Vec::new();
        loop {
            match watcher.look(boottime()) {
                Ok(reports) if reports != told => {
                    core.send(Done::Interfaces(reports.clone())).ok()?;
                    told = reports;
                }
                Ok(_) => {}
                Err(e) => {
                    tracing::warn!("cannot read the state of the network interfaces: {e}");
                    thread::sleep(Duration::from_secs(1));
                    continue;
                }
            }
            watcher.links.wait(pause);
        }
    };
    thread::Builder::new().name("interfaces".into()).spawn(work).map(drop)
}

/// A node that has lost its own address would otherwise blame the others for the missing quorum.
pub(crate) fn name_missing_address(config: &Config, status: &mut ClusterStatus) {
    let Some(awaited) = status.waiting_for.as_mut().filter(|_| !status.quorum.has_quorum) else {
        return;
    };
    for network in config.networks.iter().filter(|n| n.role != Role::Client) {
        if let Some(&ip) = config.nodes.get(&config.me).and_then(|me| me.addresses.get(&network.id))
            && std::net::UdpSocket::bind((ip, 0))
                .is_err_and(|e| e.kind() == io::ErrorKind::AddrNotAvailable)
        {
            *awaited =
                format!("its own address {ip} on '{}', and for {awaited}", network.interface);
        }
    }
}

struct Watcher {
    links: Links,
    networks: Vec<Network>,
    /// By network, as are the subnets.
    hosts: Vec<Hosts>,
    subnets: Vec<Vec<Subnet>>,
    /// When the subnets are read next.
    read: Instant,
}

impl Watcher {
    fn look(&mut self, now: Instant) -> Result<Vec<InterfaceReport>, IpError> {
        if now >= self.read {
            let names: Vec<&str> = self.networks.iter().map(|n| n.interface.as_str()).collect();
            (self.subnets, self.read) = (self.links.subnets(&names)?, now + SUBNETS);
        }
        let mut reports = Vec::new();
        let all = self.networks.iter().zip(&mut self.hosts).zip(&self.subnets);
        for ((network, hosts), subnets) in all {
            let fault = match self.links.has_carrier(&network.interface)? {
                true => (!hosts.answer(now)).then_some(NetworkFault::Unanswered),
                false => Some(NetworkFault::NoCarrier),
            };
            let (internal, subnets) = (network.role == Role::Internal, subnets.clone());
            reports.push(InterfaceReport { network: network.id, fault, internal, subnets });
        }
        Ok(reports)
    }
}
