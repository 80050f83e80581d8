//! Interfaces, read-only: their carrier and their subnets, and a wait for the next change of any
//! link. The service watches the cluster's networks with it, whether or not they have an address of
//! the cluster. It needs no privilege.

use std::os::fd::AsFd;
use std::time::Duration;

use netlink_sys::{Socket, SocketAddr};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use wolfpack_types::interfaces::Subnet;

use crate::IpError;
use crate::route::{Link, Route};
use crate::watch::{RTMGRP_LINK, TAKE_MAX};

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
            let mut news = Socket::new(netlink_sys::protocols::NETLINK_ROUTE)?;
            news.bind(&SocketAddr::new(0, RTMGRP_LINK))?;
            news.set_non_blocking(true)?;
            Ok(news)
        };
        let news = listen().map_err(|e| IpError::kernel("watching interfaces", e))?;
        Ok(Self { route: Route::open()?, news })
    }

    /// Whether the interface exists, is switched on, and has a carrier.
    ///
    /// # Errors
    /// The kernel's refusal.
    pub fn has_carrier(&mut self, interface: &str) -> Result<bool, IpError> {
        Ok(self.find(interface)?.is_some_and(|link| link.up))
    }

    /// For each interface its addresses, and its routes that need no gateway.
    ///
    /// # Errors
    /// The kernel's refusal.
    pub fn subnets(&mut self, interfaces: &[&str]) -> Result<Vec<Vec<Subnet>>, IpError> {
        let addresses = self.route.addresses()?.into_iter();
        let mut all: Vec<_> =
            addresses.map(|a| (a.interface, Subnet { ip: a.ip, prefix: a.prefix })).collect();
        all.extend(self.route.direct_routes()?);
        all.sort_unstable();
        let of = |interface: &&str| {
            let index = self.find(interface)?.map(|link| link.index);
            Ok(all.iter().filter(|(on, _)| Some(*on) == index).map(|(_, subnet)| *subnet).collect())
        };
        interfaces.iter().map(of).collect()
    }

    /// Waits until a link changes, at most for `patience`. The caller then asks for what it wants
    /// to know, so lost messages and early returns do no harm.
    pub fn wait(&mut self, patience: Duration) {
        let timeout = PollTimeout::try_from(patience).unwrap_or(PollTimeout::MAX);
        let _ = poll(&mut [PollFd::new(self.news.as_fd(), PollFlags::POLLIN)], timeout);
        for _ in 0..TAKE_MAX {
            if self.news.recv_from_full().is_err() {
                break;
            }
        }
    }

    fn find(&mut self, interface: &str) -> Result<Option<Link>, IpError> {
        match self.route.link(interface) {
            Err(IpError::NoSuchInterface { .. }) => Ok(None),
            found => found.map(Some),
        }
    }
}
