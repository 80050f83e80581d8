//! Interfaces: their carrier and their surroundings, and a wait for the next change of any
//! link. The service watches the cluster's networks with it, whether or not they have an address of
//! the cluster. Only an announcement needs a privilege.

use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsFd;
use std::time::Duration;

use netlink_sys::{Socket, SocketAddr};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use wolfpack_types::interfaces::Subnet;

use crate::probe::{ProbeOutcome, probe};
use crate::route::{Build, Link, Route, Way, send_error};
use crate::sys::PacketSocket;
use crate::watch::{RTMGRP_LINK, TAKE_MAX};
use crate::{IpError, neighbour};

/// What an interface leads to.
#[derive(Clone, Debug, Default)]
pub struct Surroundings {
    /// Its addresses, and its routes that need no gateway.
    pub subnets: Vec<Subnet>,
    /// Of its default routes.
    pub gateways: Vec<IpAddr>,
}

/// The interfaces of the network namespace in which it was opened.
#[derive(Debug)]
pub struct Links {
    route: Route,
    news: Socket,
}

impl Links {
    /// Opens the sockets.
    ///
    /// # Errors
    /// The kernel's refusal.
    pub fn open() -> Result<Self, IpError> {
        let listen = || {
            let news = Socket::new(libc::NETLINK_ROUTE)?;
            news.bind(&SocketAddr::new(0, RTMGRP_LINK))?;
            news.set_nonblocking(true)?;
            Ok(news)
        };
        let news = listen().map_err(|e| IpError::kernel("watching interfaces", e))?;
        Ok(Self { route: Route::open()?, news })
    }

    /// Whether the interface exists, is switched on, and has a carrier. A guest's port keeps up the
    /// carrier of a bridge, so there that of an uplink counts.
    ///
    /// # Errors
    /// The kernel's refusal.
    pub fn has_carrier(&mut self, interface: &str) -> Result<bool, IpError> {
        let Some(mut link) = self.find(interface)? else { return Ok(false) };
        while let (true, Build::On(lower)) = (link.up, link.build) {
            link = self.route.link_at(lower)?;
        }
        if !link.up || link.build != Build::Bridge {
            return Ok(link.up);
        }
        let ports = self.route.ports(link.index)?;
        let uplinks = |is_uplink: fn(Build) -> bool| {
            ports.iter().filter(|port| is_uplink(port.build)).map(|port| port.up).max()
        };
        // The uplink of a node that is itself a container is a virtual cable.
        let cards = uplinks(|build| matches!(build, Build::Card | Build::On(_)));
        Ok(cards.or_else(|| uplinks(|build| build == Build::Outwards)).unwrap_or(true))
    }

    /// The surroundings of each interface.
    ///
    /// # Errors
    /// The kernel's refusal.
    pub fn surroundings(&mut self, interfaces: &[&str]) -> Result<Vec<Surroundings>, IpError> {
        let addresses = self.route.addresses()?.into_iter();
        let own =
            addresses.map(|a| (a.interface, Way::Direct(Subnet { ip: a.ip, prefix: a.prefix })));
        let all = Vec::from_iter(own.chain(self.route.ways()?));
        let of = |interface: &&str| {
            let index = self.find(interface)?.map(|link| link.index);
            let mut found = Surroundings::default();
            for (_, way) in all.iter().filter(|(on, _)| Some(*on) == index) {
                match *way {
                    Way::Direct(subnet) => found.subnets.push(subnet),
                    Way::Gateway(gateway) => found.gateways.push(gateway),
                }
            }
            found.subnets.sort_unstable();
            Ok(found)
        };
        interfaces.iter().map(of).collect()
    }

    /// Whether another machine answers a probe for one of these addresses; takes 250 ms if none does.
    /// Some routers answer ARP only to a `sender` in their subnet.
    ///
    /// # Errors
    /// No such interface, no Ethernet, interface down, no permission.
    pub fn any_answers(
        &mut self,
        interface: &str,
        ips: &[IpAddr],
        sender: Option<Ipv4Addr>,
    ) -> Result<bool, IpError> {
        Ok(probe(&mut self.route, interface, ips, sender)? != ProbeOutcome::Free)
    }

    /// Announces one of the node's own addresses on its interface. Linux answers ARP for it on every
    /// card of the same switch, so peers may know it by a card that has just failed.
    ///
    /// # Errors
    /// The kernel's refusal.
    pub fn announce_own(&mut self, interface: &str, ip: Ipv4Addr) -> Result<(), IpError> {
        let Some(Link { index, mac: Some(mac), .. }) = self.find(interface)? else { return Ok(()) };
        PacketSocket::sender()
            .and_then(|speaker| neighbour::announce(&speaker, index, mac, ip.into()))
            .map_err(|e| send_error(interface, "announcing the node's address", e))
    }

    /// Waits until a link changes, at most for `limit`, and returns whether one has. The caller then
    /// asks for what it wants to know, so lost messages and early returns do no harm.
    pub fn wait(&mut self, limit: Duration) -> bool {
        let timeout = PollTimeout::try_from(limit).unwrap_or(PollTimeout::MAX);
        let ready = poll(&mut [PollFd::new(self.news.as_fd(), PollFlags::POLLIN)], timeout);
        for _ in 0..TAKE_MAX {
            if self.news.recv_from_full().is_err() {
                break;
            }
        }
        ready != Ok(0)
    }

    fn find(&mut self, interface: &str) -> Result<Option<Link>, IpError> {
        match self.route.link(interface) {
            Err(IpError::NoSuchInterface { .. }) => Ok(None),
            found => found.map(Some),
        }
    }
}
