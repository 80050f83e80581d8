//! IP addresses of the node's resources, for the guard and the monitors. This thin layer over
//! `ipowner` works with ledger entries and opens its sockets on first use, so that a node without
//! nftables can run everything except addresses.

use std::net::IpAddr;
use std::slice::from_ref;
use std::time::Duration;

use wolfpack_host::boottime;
use wolfpack_ipowner::{Address, Claim, IpError, IpOwner, LEASE_BATCH, TABLE};
use wolfpack_resource::kind::Fault;
use wolfpack_types::ResourceId;

use crate::ledger::{Entry, Held};

/// A request that took longer has waited for somebody else's.
pub const QUICK: Duration = Duration::from_millis(20);

/// What is left of the node's lease now; none when it is over.
pub type Remaining<'a> = &'a dyn Fn() -> Option<Duration>;

/// The hand on the node's addresses.
#[derive(Debug, Default)]
pub struct Addresses {
    owner: Option<IpOwner>,
}

impl Addresses {
    /// Writes the filter, whatever is there of a former version. The guard does it when it starts.
    ///
    /// # Errors
    /// nft is missing, or this is not permitted.
    pub fn prepare(&mut self) -> Result<(), IpError> {
        let mut owner = IpOwner::new(TABLE)?;
        owner.prepare_filter()?;
        self.owner = Some(owner);
        Ok(())
    }

    /// With the filter there. Only if the guard's is gone it is written again: that takes some 20 ms,
    /// which a failover would have to wait for. Whoever does it here need not know the node's other
    /// addresses; the guard does, and claims them again at its next renewal.
    ///
    /// # Errors
    /// nft is missing, or this is not permitted.
    pub fn owner(&mut self) -> Result<&mut IpOwner, IpError> {
        if self.owner.is_none() {
            let mut owner = IpOwner::new(TABLE)?;
            match owner.claimed() {
                Ok(_) => {}
                Err(IpError::NoFilter { .. }) => owner.prepare_filter()?,
                Err(e) => return Err(e),
            }
            self.owner = Some(owner);
        }
        Ok(self.owner.as_mut().expect("it was put there above"))
    }

    /// Makes the leases of all addresses in `claims` as long as the node's own: in the filter alone, which
    /// no change of an interface holds up.
    ///
    /// # Errors
    /// The first failure; the others are leased all the same.
    pub fn lease(&mut self, claims: &[Claim], remaining: Remaining<'_>) -> Result<(), IpError> {
        let owner = self.owner()?;
        let each = claims.chunks(LEASE_BATCH).map(|batch| prolong(owner, claims, batch, remaining));
        each.fold(Ok(()), Result::and)
    }

    /// The same for the lifetimes of the addresses on their interfaces. What the filter has forgotten is
    /// claimed and leased again.
    ///
    /// # Errors
    /// As [`Addresses::lease`].
    pub fn renew(&mut self, claims: &[Claim], remaining: Remaining<'_>) -> Result<(), IpError> {
        let owner = self.owner()?;
        let held = match owner.claimed() {
            Err(IpError::NoFilter { .. }) => owner.restore_filter(claims).map(|()| Vec::new()),
            held => held,
        };
        let mut first = Ok(());
        let is_forgotten =
            |claim: &&Claim| held.as_ref().is_ok_and(|held| held.binary_search(claim).is_err());
        for claim in claims.iter().filter(is_forgotten) {
            let known = owner.reclaim(claim.ip);
            let leased = known.and_then(|()| prolong(owner, claims, from_ref(claim), remaining));
            first = first.and(leased);
        }
        let renewed = owner.renew(claims, remaining);
        first.and(renewed)
    }

    /// As [`Addresses::lease`], for the ports that a resource guards. Its monitor restores a missing table.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn lease_ports(&mut self, of: ResourceId, remaining: Remaining<'_>) -> Result<(), IpError> {
        let owner = self.owner()?;
        // The kernel counts from when it hears the request, so one that has waited is corrected.
        for is_last in [false, false, true] {
            let asked = boottime();
            let left = remaining();
            if is_last && left.is_some() {
                break;
            }
            match owner.lease_ports(of.0.0, left.unwrap_or_default()) {
                Ok(()) if boottime().since(asked) >= QUICK => {}
                Err(IpError::NoFilter { .. })
                    if matches!(owner.renewal(), Err(IpError::NoFilter { .. })) =>
                {
                    owner.prepare_filter()?
                }
                Ok(()) | Err(IpError::NoFilter { .. }) => break,
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }

    /// Shuts an address: nothing passes, whatever still runs.
    ///
    /// # Errors
    /// No permission.
    pub fn shut(&mut self, ip: IpAddr) -> Result<(), IpError> {
        match self.owner()?.unlease(ip) {
            Err(IpError::NoFilter { .. }) => Ok(()),
            other => other,
        }
    }

    /// Puts an address back that a hold has withdrawn, and opens it for what is left of the lease.
    ///
    /// # Errors
    /// Its interface is gone, or the kernel refuses.
    pub fn reinstate(
        &mut self,
        address: &Address,
        remaining: Remaining<'_>,
    ) -> Result<(), IpError> {
        let owner = self.owner()?;
        if let Err(IpError::NoFilter { .. }) = owner.claimed() {
            owner.prepare_filter()?;
        }
        owner.own(address)?;
        let Some(left) = remaining() else { return Ok(()) };
        owner.add(address, left)?;
        let claim = Claim { ip: address.ip(), interface: address.interface().into() };
        self.lease(&[claim], remaining)
    }

    /// Removes an address and sees that nothing of it is ours any more. The same address given to
    /// the interface by somebody else stays: it is not the cluster's. One that is `recorded` in the
    /// ledger is.
    ///
    /// # Errors
    /// It could not be removed, or the kernel does not say.
    pub fn remove(&mut self, address: &Address, recorded: bool) -> Result<(), Fault> {
        // A filter that is gone is not written for this: it would know nothing of the address, which would
        // be taken for somebody else's and stay.
        let mut other;
        let owner = match &mut self.owner {
            Some(owner) => owner,
            None => {
                other = IpOwner::new(TABLE).map_err(|e| Fault::of(&e))?;
                &mut other
            }
        };
        if recorded {
            // So would one that is missing in a filter that another monitor has written.
            match owner.reclaim(address.ip()) {
                Ok(()) | Err(IpError::NoFilter { .. }) => {}
                Err(e) => return Err(Fault::of(&e)),
            }
        }
        owner.remove(address).map_err(|e| Fault::of(&e))?;
        match owner.claimed() {
            Ok(claims) if claims.iter().any(|c| c.ip == address.ip()) => {
                Err(Fault(format!("{address} is still configured")))
            }
            Ok(_) | Err(IpError::NoFilter { .. }) => Ok(()),
            Err(e) => Err(Fault::of(&e)),
        }
    }
}

/// Makes the leases of a batch as long as what is left now. The kernel counts from when it hears it, and may let the
/// caller wait before: then it is told again, and what is over is shut.
fn prolong(
    owner: &mut IpOwner,
    claims: &[Claim],
    batch: &[Claim],
    remaining: Remaining<'_>,
) -> Result<(), IpError> {
    let ips = Vec::from_iter(batch.iter().map(|claim| claim.ip));
    let mut outcome = Ok(());
    for _ in 0..2 {
        let Some(left) = remaining() else { break };
        let asked = boottime();
        outcome = match owner.lease_all(&ips, left) {
            // The next round tells it to the new one.
            Err(IpError::NoFilter { .. }) => {
                owner.restore_filter(claims)?;
                continue;
            }
            // The lease is over to within what can be told to the kernel: it is shut.
            Err(IpError::LeaseTooShort { .. }) => Ok(()),
            done => done,
        };
        if boottime().since(asked) < QUICK {
            break;
        }
    }
    match remaining() {
        Some(_) => outcome,
        None => match ips.iter().try_for_each(|&ip| owner.unlease(ip)) {
            Err(IpError::NoFilter { .. }) => Ok(()),
            other => other,
        },
    }
}

/// The address of a ledger entry, if it is one's.
#[must_use]
pub fn address_of(entry: &Entry) -> Option<Result<Address, Fault>> {
    match &entry.what {
        Held::Address { ip, prefix, interface } => {
            Some(Address::new(*ip, *prefix, interface).map_err(|e| Fault::of(&e)))
        }
        Held::Application { .. }
        | Held::Program { .. }
        | Held::Disk { .. }
        | Held::Plugin { .. } => None,
    }
}

/// The claims among ledger entries.
#[must_use]
pub fn claims(entries: &[Entry]) -> Vec<Claim> {
    let claim = |e: &Entry| match &e.what {
        Held::Address { ip, interface, .. } => {
            Some(Claim { ip: *ip, interface: interface.clone() })
        }
        Held::Application { .. }
        | Held::Program { .. }
        | Held::Disk { .. }
        | Held::Plugin { .. } => None,
    };
    entries.iter().filter_map(claim).collect()
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use nix::sched::{CloneFlags, unshare};

    use super::*;

    const LONG: Duration = Duration::from_secs(50);

    fn run(program: &str, arguments: &str) -> bool {
        let mut command = Command::new(program);
        command.args(arguments.split(' ')).stdout(Stdio::null());
        command.status().is_ok_and(|status| status.success())
    }

    fn address(last: u8) -> Address {
        Address::new([10, 77, 0, last], 24, "eth0").unwrap()
    }

    fn claim(last: u8) -> Claim {
        Claim { ip: address(last).ip(), interface: "eth0".into() }
    }

    /// Somebody flushes the ruleset, and a monitor with another address is faster than the guard.
    fn another_writes_the_filter(last: u8) {
        assert!(run("nft", "flush ruleset"));
        let mut monitor = Addresses::default();
        monitor.owner().unwrap().take_over(&address(last), false, LONG).unwrap();
        assert_eq!(monitor.owner().unwrap().claimed().unwrap(), [claim(last)]);
    }

    fn play() {
        if !run("ip", "-V") || !run("nft", "-v") || unshare(CloneFlags::CLONE_NEWNET).is_err() {
            wolfpack_skip::skip("missing root, ip (iproute2) or nft (nftables)");
            return;
        }
        assert!(run("ip", "link add eth0 type veth peer name eth1"));
        assert!(run("ip", "link set eth0 up") && run("ip", "link set eth1 up"));
        let (mut guard, mut monitor) = (Addresses::default(), Addresses::default());
        guard.prepare().unwrap();
        monitor.owner().unwrap().take_over(&address(5), false, Duration::from_secs(5)).unwrap();

        another_writes_the_filter(6);
        let long = || Some(LONG);
        guard.renew(&[claim(5), claim(6)], &long).unwrap();
        let owner = guard.owner().unwrap();
        assert!(owner.present(&address(5)).unwrap(), "it was online all the time");
        assert_eq!(owner.claimed().unwrap(), [claim(5), claim(6)]);
        assert!(owner.lease_left(address(5).ip()).unwrap().is_some());

        // The lease ends before the guard has renewed anything.
        another_writes_the_filter(7);
        for last in 5..=7 {
            guard.remove(&address(last), true).unwrap();
            assert!(!guard.owner().unwrap().present(&address(last)).unwrap(), "{last}");
        }

        // Removed by who knows it from the ledger alone, while there is no filter.
        another_writes_the_filter(8);
        assert!(run("nft", "flush ruleset"));
        Addresses::default().remove(&address(8), true).unwrap();
        assert!(!guard.owner().unwrap().present(&address(8)).unwrap());
        guard.prepare().unwrap();

        // What a resource has given up is not brought back, though the ledger still has it.
        guard.renew(&[claim(5)], &long).unwrap();
        let owner = guard.owner().unwrap();
        assert!(!owner.present(&address(5)).unwrap() && owner.claimed().unwrap().is_empty());

        // A lease that ends while the kernel is asked leaves the address shut.
        let many = Vec::from_iter((9..50).map(claim));
        let leased = |guard: &mut Addresses| {
            let owner = guard.owner().unwrap();
            many.iter().filter(|claim| owner.lease_left(claim.ip).unwrap().is_some()).count()
        };
        guard.lease(&many, &long).unwrap();
        assert_eq!(leased(&mut guard), many.len());
        let once = std::cell::Cell::new(Some(LONG));
        guard.lease(&many, &|| once.take()).unwrap();
        assert_eq!(leased(&mut guard), 0);
    }

    #[test]
    fn a_filter_that_a_monitor_wrote_anew_costs_the_other_addresses_nothing() {
        // In a network of its own, which ends with the thread.
        std::thread::spawn(play).join().unwrap();
    }
}
