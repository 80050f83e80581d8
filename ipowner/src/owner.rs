//! Address operations: block, add, lease, announce, remove. A resource monitor uses them to take
//! over and release an address, and the guard to renew leases and to remove everything. Both may
//! have an `IpOwner` at the same time, because all state is in the kernel.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use wolfpack_types::interfaces::Subnet;

use crate::drain::is_draining;
use crate::filter::{Filter, LEASE_MAX, Renewal};
use crate::neighbour;
use crate::probe::{self, ProbeOutcome};
use crate::route::{Assigned, Route, ipv4_subnet, seconds, send_error};
use crate::secondaries;
use crate::sys::PacketSocket;
use crate::{Address, IpError};

/// Bounds the time for which a renewal that has raced a removal leaves the address on its interface.
const RENEWALS_PER_CHECK: usize = 128;

/// An address that this node's filter owns, as the kernel remembers it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Claim {
    pub ip: IpAddr,
    pub interface: String,
}

/// One process's hand on the addresses of a node.
///
/// The order of a take-over is [`own`](Self::own) (the filter is shut), [`add`](Self::add),
/// [`lease`](Self::lease), [`announce`](Self::announce); [`take_over`](Self::take_over) does it all.
/// It belongs to the network namespace of the thread that made it, and is to be used there.
#[derive(Debug)]
pub struct IpOwner {
    filter: Filter,
    route: Route,
    speaker: PacketSocket,
}

impl IpOwner {
    /// Opens the sockets. `table` names the nftables tables of this node; all processes of a node
    /// give the same.
    ///
    /// # Errors
    /// No permission, or a name no table can have.
    pub fn new(table: &str) -> Result<Self, IpError> {
        let filter = Filter::open(table)?;
        let speaker =
            PacketSocket::sender().map_err(|e| IpError::kernel("opening a packet socket", e))?;
        Ok(Self { filter, route: Route::open()?, speaker })
    }

    /// Renews leases in this way instead of finding out what the kernel can, for kernels of which
    /// one knows better.
    #[must_use]
    pub fn with_renewal(mut self, renewal: Renewal) -> Self {
        self.filter.set_renewal(renewal);
        self
    }

    /// How leases are renewed on this kernel.
    ///
    /// # Errors
    /// As [`IpOwner::lease`].
    pub fn renewal(&mut self) -> Result<Renewal, IpError> {
        self.filter.renewal()
    }

    /// Writes the filter's tables and rules. Idempotent: what is owned and leased stays so. Needed
    /// once after the start, and after somebody has flushed the ruleset.
    ///
    /// # Errors
    /// nft is missing or refuses; no permission.
    pub fn prepare_filter(&mut self) -> Result<(), IpError> {
        self.filter.prepare()
    }

    /// The same address with the name that the kernel gives to its interface. `ip address` shows
    /// alternative names too (`altname`), and finds interfaces by them; but the filter's rules know the
    /// one name only, and would never let the address answer.
    ///
    /// # Errors
    /// No such interface.
    pub fn at_home(&mut self, address: &Address) -> Result<Address, IpError> {
        let link = self.route.link(address.interface())?;
        Ok(Address::new(address.ip(), address.prefix(), &link.name)?)
    }

    /// Shuts an address: nothing of it passes until it has a lease. Idempotent.
    ///
    /// # Errors
    /// [`IpError::AlreadyConfigured`] if it is on this machine without being the cluster's;
    /// [`IpError::OtherInterface`]; no such interface, or its name is not the kernel's (see
    /// [`IpOwner::at_home`]); no filter.
    pub fn own(&mut self, address: &Address) -> Result<(), IpError> {
        let link = self.route.link(address.interface())?;
        if link.name != address.interface() {
            let interface = address.interface().into();
            return Err(IpError::OtherName { interface, name: link.name });
        }
        let mine = self.claimed()?.into_iter().find(|c| c.ip == address.ip());
        match mine {
            Some(claim) if claim.interface != address.interface() => {
                return Err(IpError::OtherInterface {
                    ip: address.ip(),
                    interface: claim.interface,
                });
            }
            Some(_) => {}
            None => {
                if let Some(found) = self.assigned(address.ip())? {
                    return Err(self.foreign(address, &link.name, link.index, &found));
                }
            }
        }
        self.filter.own(address.ip(), address.interface())
    }

    /// Gives the claim up: [`IpOwner::claimed`] no longer names the address. It stays shut for 70
    /// seconds more, longer than the lifetime that an address can have which is still (or, by a
    /// renewal that was under way, again) on its interface. Idempotent.
    ///
    /// # Errors
    /// No filter, no permission.
    pub fn disown(&mut self, address: &Address) -> Result<(), IpError> {
        self.filter.disown(address.ip(), address.interface())
    }

    /// The same for a claim that a saved firewall has brought back.
    ///
    /// # Errors
    /// As [`IpOwner::disown`].
    pub fn forget(&mut self, claim: &Claim) -> Result<(), IpError> {
        self.filter.disown(claim.ip, &claim.interface)
    }

    /// Opens an owned address for `remaining` from now, or makes its lease longer. The kernel ends
    /// it by itself. At most [`LEASE_MAX`](crate::LEASE_MAX) is given.
    ///
    /// # Errors
    /// [`IpError::LeaseTooShort`] below [`LEASE_MIN`](crate::LEASE_MIN): the address is then shut.
    /// [`IpError::NoFilter`]: the tables are gone; while the lease holds one may call
    /// [`IpOwner::restore_filter`].
    pub fn lease(&mut self, ip: impl Into<IpAddr>, remaining: Duration) -> Result<(), IpError> {
        self.lease_all(&[ip.into()], remaining)
    }

    /// The same in one transaction, for one to [`LEASE_BATCH`](crate::LEASE_BATCH) addresses.
    ///
    /// # Errors
    /// As [`IpOwner::lease`].
    pub fn lease_all(&mut self, ips: &[IpAddr], remaining: Duration) -> Result<(), IpError> {
        self.filter.lease(ips, remaining)
    }

    /// The same for the ports of [`crate::Table::guard`].
    ///
    /// # Errors
    /// [`IpError::NoFilter`]: the resource has no table.
    pub fn lease_ports(&mut self, resource: u128, remaining: Duration) -> Result<(), IpError> {
        self.filter.lease_ports(&crate::table::name(resource), remaining)
    }

    /// Whether an interface is Ethernet, and those of its addresses that are not the cluster's.
    ///
    /// # Errors
    /// No such interface; no filter.
    pub fn surroundings(&mut self, interface: &str) -> Result<(bool, Vec<Subnet>), IpError> {
        let link = self.route.link(interface)?;
        let mut all = self.route.addresses()?;
        let claims = self.claimed()?;
        all.retain(|a| {
            a.interface == link.index && claims.binary_search_by_key(&a.ip, |c| c.ip).is_err()
        });
        Ok((
            link.mac.is_some(),
            all.iter().map(|a| Subnet { ip: a.ip, prefix: a.prefix }).collect(),
        ))
    }

    /// Prolongs the coarse lifetimes of those addresses that have less left than the lease (so about
    /// once a second). An address that is not on its interface is not added. `remaining` is asked
    /// for each address, because the kernel may keep the caller waiting.
    ///
    /// # Errors
    /// The first failure; the other addresses are prolonged all the same.
    pub fn renew(
        &mut self,
        claims: &[Claim],
        remaining: &dyn Fn() -> Option<Duration>,
    ) -> Result<(), IpError> {
        let remaining = || remaining().map(|left| left.min(LEASE_MAX));
        let mut ours = BTreeSet::from_iter(claims.iter().map(|claim| claim.ip));
        let mut due = self.route.addresses()?;
        let wanted = remaining().map_or(0, seconds);
        due.retain(|found| !is_draining(found) && ours.remove(&found.ip) && found.valid < wanted);
        let mut first = Ok(());
        for batch in due.chunks(RENEWALS_PER_CHECK) {
            for (found, left) in batch.iter().zip(std::iter::from_fn(remaining)) {
                let prolonged = self.route.add(found.ip, found.prefix, found.interface, left);
                first = first.and(prolonged);
            }
            // Another process may have given an address up since it was read, and the kernel cannot
            // be asked to prolong without adding: then this has added an address without a claim.
            let claimed = self.claimed()?;
            for found in batch {
                if claimed.binary_search_by_key(&found.ip, |claim| claim.ip).is_err() {
                    let removed = self.route.remove(found);
                    first = first.and(removed);
                }
            }
        }
        first
    }

    /// Shuts an address now. Idempotent.
    ///
    /// # Errors
    /// No filter, no permission.
    pub fn unlease(&mut self, ip: impl Into<IpAddr>) -> Result<(), IpError> {
        self.filter.unlease(ip.into())
    }

    /// What is left of an address's lease; `None` without one.
    ///
    /// # Errors
    /// No filter, no permission.
    pub fn lease_left(&mut self, ip: impl Into<IpAddr>) -> Result<Option<Duration>, IpError> {
        self.filter.lease_left(ip.into())
    }

    /// Writes the filter again after somebody has flushed it (a reload of the system's firewall
    /// does), and shuts `addresses` in it. Between the flush and this the kernel did not enforce the
    /// leases; the other hands did.
    ///
    /// # Errors
    /// As [`IpOwner::prepare_filter`].
    pub fn restore_filter(&mut self, addresses: &[Claim]) -> Result<(), IpError> {
        tracing::warn!(
            table = self.filter.table(),
            "the address filter was missing and has been restored"
        );
        self.filter.prepare()?;
        for claim in addresses {
            self.filter.own(claim.ip, &claim.interface)?;
        }
        Ok(())
    }

    /// Claims again an address of the cluster (the caller knows that it is one) that the filter has
    /// forgotten: somebody flushed it, and a process that knew nothing of this address wrote it anew.
    /// One that is on no interface was given up, and one that is there for ever is somebody else's:
    /// nothing is done.
    ///
    /// # Errors
    /// No filter, no permission.
    pub fn reclaim(&mut self, ip: IpAddr) -> Result<(), IpError> {
        if self.claimed()?.iter().any(|c| c.ip == ip) {
            return Ok(());
        }
        // Looked for after the claim: who gives an address up removes it first, so one that is still
        // there has lost its claim in another way.
        let Some(found) = self.assigned(ip)?.filter(|a| a.valid != u32::MAX) else {
            return Ok(());
        };
        let links = self.route.links()?;
        let Some(link) = links.into_iter().find(|l| l.index == found.interface) else {
            return Ok(());
        };
        tracing::warn!(%ip,
            "the address filter was replaced without this address, which has been added again");
        self.filter.own(ip, &link.name)?;
        // It may have gone meanwhile.
        if self.assigned(ip)?.is_none() {
            self.filter.disown(ip, &link.name)?;
        }
        Ok(())
    }

    /// All addresses that the filter owns, sorted: what a process that starts finds of former ones, and
    /// what the guard renews and ends.
    ///
    /// # Errors
    /// No filter, no permission.
    pub fn claimed(&mut self) -> Result<Vec<Claim>, IpError> {
        let homes = self.filter.homes()?;
        Ok(homes.into_iter().map(|(ip, interface)| Claim { ip, interface }).collect())
    }

    /// Asks the network whether somebody uses the address (RFC 5227, RFC 4862); takes 250 ms if nobody does.
    ///
    /// # Errors
    /// No such interface, no Ethernet, interface down, no permission.
    pub fn probe(&mut self, address: &Address) -> Result<ProbeOutcome, IpError> {
        probe::probe(&mut self.route, address.interface(), &[address.ip()], None)
    }

    /// Puts the address on its interface for `valid`, rounded up to whole seconds plus one: the
    /// coarse twin of the lease, with the same bound. Idempotent; also makes the time longer.
    ///
    /// # Errors
    /// [`IpError::NotOwned`] before [`IpOwner::own`]; no such interface; no permission.
    pub fn add(&mut self, address: &Address, valid: Duration) -> Result<(), IpError> {
        let wanted = Claim { ip: address.ip(), interface: address.interface().into() };
        if !self.claimed()?.contains(&wanted) {
            return Err(IpError::NotOwned { ip: address.ip() });
        }
        let link = self.route.link(address.interface())?;
        if address.ip().is_ipv4() {
            secondaries::keep(&link.name);
        }
        self.route.add(address.ip(), address.prefix(), link.index, valid.min(LEASE_MAX))
    }

    /// Adds an address again that somebody has taken from its interface while its lease holds.
    ///
    /// # Errors
    /// [`IpError::NotLeased`], [`IpError::NotOwned`]: it was given up, here or by another process, and is
    /// not brought back. Those of [`IpOwner::add`].
    pub fn add_again(&mut self, address: &Address) -> Result<(), IpError> {
        let ip = address.ip();
        let left = self.lease_left(ip)?.ok_or(IpError::NotLeased { ip })?;
        self.add(address, left)?;
        // Given up by another process between its look and its act: as in `renew`.
        let claim = Claim { ip, interface: address.interface().into() };
        if self.claimed()?.contains(&claim) {
            return Ok(());
        }
        self.remove_from_interface(&claim, true)?;
        Err(IpError::NotOwned { ip })
    }

    /// Adds an address anew if it has come before the node's own in their subnet. IPv4 takes the first one as the
    /// source of the node's connections.
    ///
    /// # Errors
    /// As [`IpOwner::add_again`].
    pub fn step_back(&mut self, address: &Address) -> Result<(), IpError> {
        let ip = address.ip();
        let Some(subnet) = ipv4_subnet(ip, address.prefix()) else { return Ok(()) };
        let link = self.route.link(address.interface())?;
        let mut all = self.route.addresses()?;
        all.retain(|a| a.interface == link.index && a.ip.is_ipv4());
        // Where no subnet has the gateway, the first address of the interface is the source.
        if all.iter().any(|a| a.prefix < 32) {
            all.retain(|a| ipv4_subnet(a.ip, a.prefix) == Some(subnet));
        }
        if all.first().is_none_or(|first| first.ip != ip) {
            return Ok(());
        }
        let claims = self.claimed()?;
        // Without promotion, the removal would take the node's address along.
        if all.iter().all(|a| claims.iter().any(|c| c.ip == a.ip))
            || !secondaries::are_promoted(&link.name)
        {
            return Ok(());
        }
        self.withdraw(address)?;
        self.add_again(address)
    }

    /// Makes the coarse lifetime of an added address longer.
    ///
    /// # Errors
    /// As [`IpOwner::add`]; an address that somebody has removed is not added again
    /// ([`IpError::NotOwned`]).
    pub fn refresh_valid(&mut self, address: &Address, valid: Duration) -> Result<(), IpError> {
        if !self.present(address)? {
            return Err(IpError::NotOwned { ip: address.ip() });
        }
        self.add(address, valid)
    }

    /// Gives an address up: shuts the filter, removes the address, takes it out of the filter.
    /// Idempotent. An address that is not claimed is somebody else's, and left alone. When the
    /// filter is missing, an address with a limited lifetime is removed: the cluster's have one.
    ///
    /// # Errors
    /// The first thing that failed; an address that could not be removed stays shut.
    pub fn remove(&mut self, address: &Address) -> Result<(), IpError> {
        self.remove_claim(&Claim { ip: address.ip(), interface: address.interface().into() })
    }

    /// As [`IpOwner::remove`], for who knows the address from [`IpOwner::claimed`].
    ///
    /// # Errors
    /// As [`IpOwner::remove`].
    pub fn remove_claim(&mut self, claim: &Claim) -> Result<(), IpError> {
        match self.claimed() {
            Ok(claims) if !claims.contains(claim) => return Ok(()),
            Ok(_) => self.filter.unlease(claim.ip)?,
            Err(IpError::NoFilter { .. }) => return self.remove_from_interface(claim, true),
            Err(e) => return Err(e),
        }
        self.remove_from_interface(claim, false)?;
        self.filter.disown(claim.ip, &claim.interface)?;
        // A renewal in another process may have added it again before the claim was gone; one that
        // adds it later finds no claim and takes it away itself.
        self.remove_from_interface(claim, false)
    }

    /// Takes an address from its interface for the time of a hold. It stays claimed, and so shut.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn withdraw(&mut self, address: &Address) -> Result<(), IpError> {
        let claim = Claim { ip: address.ip(), interface: address.interface().into() };
        self.remove_from_interface(&claim, true)
    }

    fn remove_from_interface(&mut self, claim: &Claim, only_mortal: bool) -> Result<(), IpError> {
        let link = match self.route.link(&claim.interface) {
            Ok(link) => link,
            Err(IpError::NoSuchInterface { .. }) => return Ok(()),
            Err(e) => return Err(e),
        };
        for found in self.route.addresses()? {
            let mortal = found.valid != u32::MAX;
            if found.ip == claim.ip && found.interface == link.index && (mortal || !only_mortal) {
                if found.ip.is_ipv4() {
                    secondaries::keep(&link.name);
                }
                self.route.remove(&found)?;
            }
        }
        Ok(())
    }

    /// Whether the address is on its interface.
    ///
    /// # Errors
    /// The kernel's refusal. An interface that does not exist has no address.
    pub fn present(&mut self, address: &Address) -> Result<bool, IpError> {
        let link = match self.route.link(address.interface()) {
            Ok(link) => link,
            Err(IpError::NoSuchInterface { .. }) => return Ok(false),
            Err(e) => return Err(e),
        };
        let found = self.route.addresses()?;
        Ok(found.iter().any(|a| {
            a.ip == address.ip() && a.prefix == address.prefix() && a.interface == link.index
        }))
    }

    /// Says on the wire that the address is here: gratuitous ARP, request and reply form; for IPv6 an
    /// unsolicited neighbour advertisement. When, is
    /// [`crate::announce::Schedule`]'s.
    ///
    /// # Errors
    /// [`IpError::NotLeased`]: packet sockets pass by the filter, and an announcement without lease
    /// would draw clients away from the rightful owner. No such interface, interface down.
    pub fn announce(&mut self, address: &Address) -> Result<(), IpError> {
        if self.lease_left(address.ip())?.is_none() {
            return Err(IpError::NotLeased { ip: address.ip() });
        }
        let (link, mac) = self.route.ethernet(address.interface())?;
        neighbour::announce(&self.speaker, link.index, mac, address.ip())
            .map_err(|e| send_error(address.interface(), "announcing an address", e))
    }

    /// A whole take-over: probe if asked to, shut, add, lease for `remaining`, announce once. What
    /// was done is undone on failure.
    ///
    /// # Errors
    /// [`IpError::InUse`] with the other's hardware address, and those of the single steps.
    pub fn take_over(
        &mut self,
        address: &Address,
        probe: bool,
        remaining: Duration,
    ) -> Result<(), IpError> {
        // Refused before anything is touched: what cannot be announced cannot be taken over.
        self.route.ethernet(address.interface())?;
        if probe && let ProbeOutcome::InUse { mac } = self.probe(address)? {
            return Err(IpError::InUse { ip: address.ip(), mac });
        }
        self.own(address)?;
        let done = self
            .add(address, remaining)
            .and_then(|()| self.lease(address.ip(), remaining))
            .and_then(|()| self.announce(address));
        if done.is_err()
            && let Err(e) = self.remove(address)
        {
            tracing::warn!(%address, "an address whose takeover failed stays blocked: {e}");
        }
        done
    }

    fn assigned(&mut self, ip: IpAddr) -> Result<Option<Assigned>, IpError> {
        Ok(self.route.addresses()?.into_iter().find(|a| a.ip == ip && !is_draining(a)))
    }

    /// Names the interface that has the address; the wanted one's name is known already.
    fn foreign(&mut self, address: &Address, name: &str, index: u32, found: &Assigned) -> IpError {
        let interface = if found.interface == index {
            name.into()
        } else {
            let links = self.route.links().unwrap_or_default();
            let link = links.into_iter().find(|l| l.index == found.interface);
            link.map_or_else(|| format!("interface {}", found.interface), |l| l.name)
        };
        IpError::AlreadyConfigured { ip: address.ip(), interface }
    }
}
