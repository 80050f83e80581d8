//! Address watcher: reports changes to this node's addresses, from kernel and network events rather
//! than by polling.
//!
//! One pollable descriptor covers the sockets: route netlink (links and addresses) and AF_PACKET
//! (ARP and neighbour discovery traffic). If the kernel drops netlink messages because they were
//! not read in time, the whole state is read again and compared, so the loss of an address never
//! goes unnoticed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd};

use netlink_sys::{Socket, SocketAddr};
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags};

use crate::frame::Frames;
use crate::neighbour::Neighbours;
use crate::route::{Link, News, Route, ipv4_subnet, news};
use crate::sys::Speech;
use crate::{Address, IpError, Mac};

/// Groups of `linux/rtnetlink.h`.
pub(crate) const RTMGRP_LINK: u32 = 0x1;
const RTMGRP_IPV4_IFADDR: u32 = 0x10;
const RTMGRP_IPV6_IFADDR: u32 = 0x100;

/// Messages taken from each socket in one call: a flood on the wire must not hold the caller.
pub(crate) const TAKE_MAX: usize = 256;

/// Something happened to a watched address or its interface.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum WatchEvent {
    /// Switched off, without carrier, or gone.
    LinkDown {
        interface: String,
    },
    LinkUp {
        interface: String,
    },
    /// Somebody took the address from its interface, or its coarse lifetime ran out.
    AddressRemoved {
        ip: IpAddr,
    },
    /// Somebody else says on the wire that he has the address (RFC 5227 section 2.4).
    ForeignClaim {
        ip: IpAddr,
        mac: Mac,
    },
}

/// Watches addresses. Poll its descriptor for readability, then take [`Watch::events`].
#[derive(Debug)]
pub struct Watch {
    epoll: Epoll,
    news: Socket,
    neighbours: [Neighbours; 2],
    route: Route,
    watched: BTreeMap<IpAddr, Watched>,
    /// By interface index.
    links: BTreeMap<u32, Link>,
    pending: BTreeSet<WatchEvent>,
    /// The addresses that the kernel has told of, to tell a new one from a renewal.
    known: BTreeSet<IpAddr>,
    is_reordered: bool,
}

#[derive(Debug)]
struct Watched {
    interface: String,
    /// `interface` may be an alternative name.
    kernel_name: String,
    index: u32,
    link_up: bool,
    present: bool,
}

/// An interface that was deleted and made again has a new index.
fn follow(all: &mut BTreeMap<IpAddr, Watched>, link: &Link) {
    for watched in all.values_mut().filter(|w| w.kernel_name == link.name && w.index != link.index)
    {
        (watched.index, watched.link_up) = (link.index, false);
    }
}

impl AsFd for Watch {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.epoll.0.as_fd()
    }
}

impl Watch {
    /// Begins to listen, watching nothing yet.
    ///
    /// # Errors
    /// No permission (CAP_NET_RAW).
    pub fn new() -> Result<Self, IpError> {
        let open = || -> io::Result<(Epoll, Socket, [Neighbours; 2])> {
            let news = Socket::new(libc::NETLINK_ROUTE)?;
            news.bind(&SocketAddr::new(0, RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR))?;
            news.set_nonblocking(true)?;
            let neighbours =
                [Neighbours::listener(Speech::Arp, 0)?, Neighbours::listener(Speech::Ndp, 0)?];
            let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
            epoll.add(&news, EpollEvent::new(EpollFlags::EPOLLIN, 0))?;
            for socket in &neighbours {
                epoll.add(socket, EpollEvent::new(EpollFlags::EPOLLIN, 1))?;
            }
            Ok((epoll, news, neighbours))
        };
        let (epoll, news, neighbours) =
            open().map_err(|e| IpError::kernel("watching addresses", e))?;
        let mut watch = Self {
            epoll,
            news,
            neighbours,
            route: Route::open()?,
            watched: BTreeMap::new(),
            links: BTreeMap::new(),
            pending: BTreeSet::new(),
            known: BTreeSet::new(),
            is_reordered: false,
        };
        watch.read_links()?;
        Ok(watch)
    }

    /// Watches an address that has been added. If it or its link is already gone again, that is the
    /// first event.
    ///
    /// # Errors
    /// No such interface.
    pub fn watch(&mut self, address: &Address) -> Result<(), IpError> {
        let link = self.route.link(address.interface())?;
        self.watched.insert(
            address.ip(),
            Watched {
                interface: address.interface().into(),
                kernel_name: link.name,
                index: link.index,
                link_up: true,
                present: true,
            },
        );
        self.compare()
    }

    /// Watches an address no longer; call it before removing one on purpose.
    pub fn unwatch(&mut self, ip: impl Into<IpAddr>) {
        let ip = ip.into();
        let Some(gone) = self.watched.remove(&ip) else { return };
        let link_watched = self.watched.values().any(|w| w.interface == gone.interface);
        self.pending.retain(|event| match event {
            WatchEvent::AddressRemoved { ip: of } | WatchEvent::ForeignClaim { ip: of, .. } => {
                *of != ip
            }
            WatchEvent::LinkDown { interface } | WatchEvent::LinkUp { interface } => {
                link_watched || *interface != gone.interface
            }
        });
    }

    /// What happened since the last call, each once; never waits.
    ///
    /// # Errors
    /// The sockets failed.
    pub fn events(&mut self) -> Result<Vec<WatchEvent>, IpError> {
        self.take_news()?;
        self.take_claims().map_err(|e| IpError::kernel("listening to the neighbours", e))?;
        Ok(std::mem::take(&mut self.pending).into_iter().collect())
    }

    /// If any address has come or gone since the last call, as far as [`Watch::events`] has read: the
    /// IPv4 addresses that are the first of their subnet, or of their interface.
    ///
    /// # Errors
    /// The kernel does not list them; the next call asks again.
    pub fn take_sources(&mut self) -> Result<Vec<IpAddr>, IpError> {
        if !self.is_reordered {
            return Ok(Vec::new());
        }
        let mut interfaces = BTreeSet::new();
        let mut subnets = BTreeSet::new();
        let mut all = self.route.addresses()?;
        self.is_reordered = false;
        all.retain(|a| {
            let Some(subnet) = ipv4_subnet(a.ip, a.prefix) else { return false };
            let leads_subnet = a.prefix < 32 && subnets.insert((a.interface, subnet));
            interfaces.insert(a.interface) || leads_subnet
        });
        Ok(all.iter().map(|a| a.ip).collect())
    }

    fn take_news(&mut self) -> Result<(), IpError> {
        for _ in 0..TAKE_MAX {
            match self.news.recv_from_full() {
                Ok((bytes, from)) if from.port_number() == 0 => {
                    for news in Frames(&bytes).filter_map(|frame| news(&frame)) {
                        self.note(news);
                    }
                }
                Ok(_) => {} // Not from the kernel.
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => break,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                // Messages were lost.
                Err(e) if e.raw_os_error() == Some(libc::ENOBUFS) => self.compare()?,
                Err(e) => return Err(IpError::kernel("watching addresses", e)),
            }
        }
        Ok(())
    }

    fn note(&mut self, news: News) {
        match news {
            News::Link(link) => {
                follow(&mut self.watched, &link);
                self.note_link(link.index, link.up);
                self.links.insert(link.index, link);
            }
            News::LinkGone(index) => {
                self.note_link(index, false);
                self.links.remove(&index);
            }
            News::Address(assigned) => {
                self.is_reordered |= self.known.insert(assigned.ip);
                if let Some(watched) = self.watched.get_mut(&assigned.ip)
                    && watched.index == assigned.interface
                {
                    watched.present = true;
                }
            }
            News::AddressGone(assigned) => {
                self.is_reordered |= self.known.remove(&assigned.ip);
                if let Some(watched) = self.watched.get_mut(&assigned.ip)
                    && watched.index == assigned.interface
                    && watched.present
                {
                    watched.present = false;
                    self.pending.insert(WatchEvent::AddressRemoved { ip: assigned.ip });
                }
            }
        }
    }

    fn note_link(&mut self, index: u32, up: bool) {
        for watched in self.watched.values_mut().filter(|w| w.index == index && w.link_up != up) {
            watched.link_up = up;
            let interface = watched.interface.clone();
            let (now, before) = if up {
                (
                    WatchEvent::LinkUp { interface: interface.clone() },
                    WatchEvent::LinkDown { interface },
                )
            } else {
                (
                    WatchEvent::LinkDown { interface: interface.clone() },
                    WatchEvent::LinkUp { interface },
                )
            };
            // Only the last state counts; a link that flapped is reported as what it is now.
            self.pending.remove(&before);
            self.pending.insert(now);
        }
    }

    /// Reads the whole state and notes what differs from what was known.
    fn compare(&mut self) -> Result<(), IpError> {
        self.read_links()?;
        self.links.values().for_each(|link| follow(&mut self.watched, link));
        let assigned = self.route.addresses()?;
        (self.known, self.is_reordered) = (assigned.iter().map(|a| a.ip).collect(), true);
        let indices: BTreeSet<u32> = self.watched.values().map(|w| w.index).collect();
        for index in indices {
            let up = self.links.get(&index).is_some_and(|l| l.up);
            self.note_link(index, up);
        }
        let assigned = BTreeSet::from_iter(assigned.iter().map(|a| (a.ip, a.interface)));
        for (&ip, watched) in &mut self.watched {
            let present = assigned.contains(&(ip, watched.index));
            if watched.present && !present {
                self.pending.insert(WatchEvent::AddressRemoved { ip });
            }
            watched.present = present;
        }
        Ok(())
    }

    fn read_links(&mut self) -> Result<(), IpError> {
        self.links = self.route.links()?.into_iter().map(|l| (l.index, l)).collect();
        Ok(())
    }

    fn take_claims(&mut self) -> io::Result<()> {
        for socket in &self.neighbours {
            let mut most = TAKE_MAX;
            while most > 0 {
                let word = match socket.hear(&mut most) {
                    Ok(Some(word)) => word,
                    Ok(None) => break,
                    // An interface that goes down leaves this error once on every packet socket.
                    Err(e) if e.raw_os_error() == Some(libc::ENETDOWN) => continue,
                    Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
                    Err(e) => return Err(e),
                };
                let own = self.links.values().any(|l| l.mac == Some(word.mac));
                let watched = self.watched.get(&word.ip);
                let here = watched.is_some_and(|w| w.index == word.interface);
                if word.claim && !word.outgoing && !own && here {
                    self.pending.insert(WatchEvent::ForeignClaim { ip: word.ip, mac: word.mac });
                }
            }
        }
        Ok(())
    }
}
