//! Watches the interfaces of all configured networks, also those without cluster traffic, and tells
//! the core of each change: carrier, answers of the hosts under `reach` ([`hosts`]), and subnets.
//!
//! It runs on its own thread, because the kernel may keep a netlink request waiting. It decides
//! nothing: the core records the faults and moves groups.

mod hosts;

use std::net::IpAddr;
use std::time::Duration;
use std::{io, thread};

use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;
use wolfpack_admin::api::ClusterStatus;
use wolfpack_host::boottime;
use wolfpack_ipowner::{IpError, Links};
use wolfpack_types::Instant;
use wolfpack_types::config::{Config, Network, Role};
use wolfpack_types::interfaces::{InterfaceReport, NetworkFault, Subnet};

use crate::jobs::Done;
use crate::post::Post;
use hosts::Hosts;

/// Between two looks while answers of hosts are awaited.
const LISTEN: Duration = Duration::from_millis(100);
/// The kernel reports lost carriers once a second, so after one report the next may be so late.
const LATE_NEWS: Duration = Duration::from_millis(1200);
/// Subnets are read this often: a router's table is large, and they only serve warnings.
const SUBNETS: Duration = Duration::from_secs(10);

/// Starts the thread; it ends with the service.
///
/// # Errors
/// There can be no thread, or no netlink socket.
pub(crate) fn start(config: &Config, core: Post<Done>) -> io::Result<()> {
    let links = Links::open().map_err(io::Error::other)?;
    let own = config.nodes.get(&config.me).map(|me| &me.addresses);
    let watch = |network: &Network| Watched {
        address: own.and_then(|own| own.get(&network.id)).copied(),
        hosts: Hosts::new(network, boottime()),
        network: network.clone(),
        subnets: Vec::new(),
        has_carrier: true,
    };
    let all = config.networks.iter().map(watch).collect();
    let mut watcher = Watcher { links, all, read: Instant::ZERO, changed: boottime() };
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
            watcher.wait();
        }
    };
    thread::Builder::new().name("interfaces".into()).spawn(work).map(drop)
}

/// A bind would not show that: with `ip_nonlocal_bind` it succeeds for any address.
pub(crate) fn is_missing(ip: IpAddr) -> bool {
    let has = |address: &SockaddrStorage| {
        address.as_sockaddr_in().is_some_and(|v4| v4.ip() == ip)
            || address.as_sockaddr_in6().is_some_and(|v6| v6.ip() == ip)
    };
    !ip.is_loopback() && getifaddrs().is_ok_and(|all| !all.flat_map(|i| i.address).any(|a| has(&a)))
}

/// A node that has lost its own address would otherwise blame the others for the missing quorum.
pub(crate) fn name_missing_address(config: &Config, status: &mut ClusterStatus) {
    let Some(awaited) = status.waiting_for.as_mut() else {
        return;
    };
    if status.quorum.has_quorum {
        return;
    }
    for network in config.networks.iter().filter(|n| n.role != Role::Client) {
        if let Some(&ip) = config.nodes.get(&config.me).and_then(|me| me.addresses.get(&network.id))
            && is_missing(ip)
        {
            status.missing_address = Some(ip);
            *awaited = format!(
                "its own address {ip} on '{}' (if that has changed: \
                 'wolfpack cluster readdress {ip}=NEW'), and for {awaited}",
                network.interface
            );
        }
    }
}

struct Watcher {
    links: Links,
    all: Vec<Watched>,
    /// When the subnets are read next.
    read: Instant,
    /// When the kernel last reported a change of any link.
    changed: Instant,
}

struct Watched {
    network: Network,
    /// This node's own.
    address: Option<IpAddr>,
    hosts: Hosts,
    subnets: Vec<Subnet>,
    has_carrier: bool,
}

impl Watcher {
    fn wait(&mut self) {
        let is_busy =
            boottime() < self.changed + LATE_NEWS || self.all.iter().any(|w| w.hosts.are_asked());
        if self.links.wait(if is_busy { LISTEN } else { SUBNETS }) {
            self.changed = boottime();
        }
    }

    fn look(&mut self, now: Instant) -> Result<Vec<InterfaceReport>, IpError> {
        if now < self.changed + LATE_NEWS || now >= self.read {
            self.read_carriers()?;
        }
        if now >= self.read {
            let names = Vec::from_iter(self.all.iter().map(|w| w.network.interface.as_str()));
            let found = self.links.surroundings(&names)?;
            for (watched, found) in self.all.iter_mut().zip(found) {
                watched.hosts.set_gateways(found.gateways);
                watched.subnets = found.subnets;
            }
            self.read = now + SUBNETS;
        }
        let report = |w: &mut Watched| InterfaceReport {
            network: w.network.id,
            fault: if w.has_carrier {
                (!w.hosts.answer(now)).then_some(NetworkFault::Unanswered)
            } else {
                Some(NetworkFault::NoCarrier)
            },
            internal: w.network.role == Role::Internal,
            subnets: w.subnets.clone(),
        };
        Ok(self.all.iter_mut().map(report).collect())
    }

    fn read_carriers(&mut self) -> Result<(), IpError> {
        let mut has_lost_one = false;
        for watched in &mut self.all {
            let has_carrier = self.links.has_carrier(&watched.network.interface)?;
            has_lost_one |=
                std::mem::replace(&mut watched.has_carrier, has_carrier) && !has_carrier;
        }
        for watched in self.all.iter().filter(|watched| has_lost_one && watched.has_carrier) {
            if let Some(IpAddr::V4(ip)) = watched.address
                && let Err(e) = self.links.announce_own(&watched.network.interface, ip)
            {
                tracing::debug!("{e}");
            }
        }
        Ok(())
    }
}
