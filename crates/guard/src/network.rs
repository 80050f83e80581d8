//! The guard's kernel calls for IP addresses: extending their leases, blocking them and removing
//! them.
//!
//! These calls can block indefinitely. The kernel holds its single lock for addresses (RTNL) while
//! a network card is reset, and the nftables lock while a firewall is loaded, and leases tend to
//! expire at just such moments. So the guard's own thread never makes the calls. These two threads
//! do, and may hang:
//!
//! ```text
//!  thread       does                                           waits for
//!  leases       leases in the filter, and blocking             nftables
//!  addresses    lifetimes on the interfaces, and removal       RTNL too
//! ```
//!
//! A renewal that is still pending is replaced by the next one, so no backlog builds up.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, thread};

use wolfpack_host::{boottime, lock};
use wolfpack_ipowner::{Address, Claim, IpError};
use wolfpack_resource::kind::Fault;
use wolfpack_resource::section::LeaseReader;
use wolfpack_supervision::STACK;
use wolfpack_supervision::addresses::{Addresses, Remaining};
use wolfpack_types::ResourceId;

use super::priority;

/// What could not be shut is tried again after this time.
const AGAIN: Duration = Duration::from_millis(100);

/// The kernel, as these threads see it.
pub(super) trait Kernel: Send + 'static {
    /// Once, before anything else.
    fn prepare(&mut self) -> Result<(), IpError>;
    /// Makes the leases in the filter as long as the node's own.
    fn lease(&mut self, claims: &[Claim], remaining: Remaining<'_>) -> Result<(), IpError>;
    /// The same for the lifetimes of the addresses.
    fn renew(&mut self, claims: &[Claim], remaining: Remaining<'_>) -> Result<(), IpError>;
    fn lease_ports(&mut self, of: ResourceId, remaining: Remaining<'_>) -> Result<(), IpError>;
    fn shut(&mut self, ip: IpAddr) -> Result<(), IpError>;
    fn remove(&mut self, address: &Address) -> Result<(), Fault>;
}

impl Kernel for Addresses {
    fn prepare(&mut self) -> Result<(), IpError> {
        Self::prepare(self)
    }

    fn lease(&mut self, claims: &[Claim], remaining: Remaining<'_>) -> Result<(), IpError> {
        Self::lease(self, claims, remaining)
    }

    fn renew(&mut self, claims: &[Claim], remaining: Remaining<'_>) -> Result<(), IpError> {
        Self::renew(self, claims, remaining)
    }

    fn lease_ports(&mut self, of: ResourceId, remaining: Remaining<'_>) -> Result<(), IpError> {
        Self::lease_ports(self, of, remaining)
    }

    fn shut(&mut self, ip: IpAddr) -> Result<(), IpError> {
        Self::shut(self, ip)
    }

    fn remove(&mut self, address: &Address) -> Result<(), Fault> {
        Self::remove(self, address, true)
    }
}

/// The guard's side. Nothing here waits for the kernel.
#[derive(Debug)]
pub(super) struct Network {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    orders: Mutex<Orders>,
    changed: Condvar,
    /// Wakes the guard.
    poke: OwnedFd,
}

/// What is to be done, and what was.
#[derive(Debug, Default)]
struct Orders {
    /// The filter is written, or cannot be.
    ready: bool,
    /// For each of the threads.
    lease: Option<Renewal>,
    renew: Option<Renewal>,
    shut: BTreeSet<IpAddr>,
    remove: BTreeMap<ResourceId, Address>,
    removed: BTreeMap<ResourceId, Result<(), String>>,
}

#[derive(Clone, Debug)]
struct Renewal {
    claims: Arc<[Claim]>,
    ports: Arc<[ResourceId]>,
    lease: Arc<LeaseReader>,
}

impl Renewal {
    fn remaining(&self) -> Option<Duration> {
        self.lease.remaining(boottime())
    }
}

impl Network {
    /// Starts the threads, each with a kernel of its own; `poke` wakes the guard.
    ///
    /// # Errors
    /// No threads.
    pub(super) fn start(poke: OwnedFd, kernels: [Box<dyn Kernel>; 2]) -> io::Result<Self> {
        let shared = Arc::new(Shared { orders: Mutex::default(), changed: Condvar::new(), poke });
        let [leases, addresses] = kernels;
        let first = Arc::clone(&shared);
        let second = Arc::clone(&shared);
        let named = |name: &str| thread::Builder::new().name(name.into()).stack_size(STACK);
        named("leases").spawn(move || first.leases(leases))?;
        named("addresses").spawn(move || second.addresses(addresses))?;
        Ok(Self { shared })
    }

    /// Whether the filter was seen to.
    pub(super) fn is_ready(&self) -> bool {
        self.shared.lock().ready
    }

    /// Has the leases of these addresses and ports made as long as the node's own.
    pub(super) fn renew(
        &self,
        claims: Arc<[Claim]>,
        ports: Arc<[ResourceId]>,
        lease: Arc<LeaseReader>,
    ) {
        let renewal = Renewal { claims, ports, lease };
        let mut orders = self.shared.lock();
        orders.lease = Some(renewal.clone());
        orders.renew = Some(renewal);
        self.shared.changed.notify_all();
    }

    /// Has nothing of these addresses pass any more, though they may still be there.
    pub(super) fn shut(&self, ips: impl Iterator<Item = IpAddr>) {
        let mut orders = self.shared.lock();
        (orders.lease, orders.renew) = (None, None);
        orders.shut.extend(ips);
        self.shared.changed.notify_all();
    }

    /// Has the address of a resource removed. To be asked again until it says what came of it.
    pub(super) fn remove(&self, of: ResourceId, address: Address) -> Option<Result<(), String>> {
        let mut orders = self.shared.lock();
        let removed = orders.removed.remove(&of);
        if removed.is_none() {
            orders.remove.entry(of).or_insert(address);
            self.shared.changed.notify_all();
        }
        removed
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Orders> {
        lock(&self.orders)
    }

    fn wait<'a>(&self, orders: MutexGuard<'a, Orders>) -> MutexGuard<'a, Orders> {
        self.changed.wait(orders).unwrap_or_else(PoisonError::into_inner)
    }

    fn wake_guard(&self) {
        // A counter that is full has woken it already.
        let _ = nix::unistd::write(self.poke.as_fd(), &1_u64.to_ne_bytes());
    }

    fn leases(&self, mut kernel: Box<dyn Kernel>) {
        if let Err(e) = kernel.prepare() {
            tracing::warn!("IP addresses cannot be taken over on this node: {e}");
        }
        priority::for_renewals();
        let mut orders = self.lock();
        orders.ready = true;
        self.wake_guard();
        loop {
            if let Some(ip) = orders.shut.pop_first() {
                drop(orders);
                let shut = kernel.shut(ip);
                if let Err(e) = &shut {
                    wolfpack_supervision::log::error_once(format!(
                        "cannot block {ip} yet, trying again: {e}"
                    ));
                    thread::sleep(AGAIN);
                }
                orders = self.lock();
                if shut.is_err() {
                    orders.shut.insert(ip);
                }
            } else if let Some(renewal) = orders.lease.take() {
                drop(orders);
                if let Err(e) = kernel.lease(&renewal.claims, &|| renewal.remaining()) {
                    tracing::error!("an address could not be leased: {e}");
                }
                for &of in &*renewal.ports {
                    if let Err(e) = kernel.lease_ports(of, &|| renewal.remaining()) {
                        tracing::error!("a port could not be leased: {e}");
                    }
                }
                orders = self.lock();
            } else {
                orders = self.wait(orders);
            }
        }
    }

    fn addresses(&self, mut kernel: Box<dyn Kernel>) {
        priority::for_renewals();
        let mut orders = self.lock();
        loop {
            let next = orders.remove.first_key_value().map(|(of, address)| (*of, address.clone()));
            if let Some((of, address)) = next {
                drop(orders);
                let removed = kernel.remove(&address).map_err(|e| e.to_string());
                orders = self.lock();
                orders.remove.remove(&of);
                orders.removed.insert(of, removed);
                self.wake_guard();
            } else if let Some(renewal) = orders.renew.take() {
                drop(orders);
                if let Err(e) = kernel.renew(&renewal.claims, &|| renewal.remaining()) {
                    tracing::error!("an address could not be renewed: {e}");
                }
                orders = self.lock();
            } else {
                orders = self.wait(orders);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use nix::sys::eventfd::{EfdFlags, EventFd};
    use wolfpack_resource::section::{LeaseWriter, Section};
    use wolfpack_types::{Guid, Incarnation, NodeId, NodeInc};

    use super::*;

    const LONG: Duration = Duration::from_secs(30);

    /// Says what it is asked for, and what was left of the lease; goes on only when it is told to.
    struct Slow {
        said: Sender<(&'static str, bool)>,
        go_on: Receiver<()>,
    }

    impl Slow {
        fn act(&self, what: &'static str, leased: bool) {
            let _ = self.said.send((what, leased));
            let _ = self.go_on.recv();
        }
    }

    impl Kernel for Slow {
        fn lease_ports(&mut self, _: ResourceId, _: Remaining<'_>) -> Result<(), IpError> {
            unreachable!()
        }

        fn prepare(&mut self) -> Result<(), IpError> {
            Ok(())
        }
        fn lease(&mut self, _: &[Claim], remaining: Remaining<'_>) -> Result<(), IpError> {
            self.act("lease", remaining().is_some());
            self.act("lease later", remaining().is_some());
            Ok(())
        }
        fn renew(&mut self, _: &[Claim], remaining: Remaining<'_>) -> Result<(), IpError> {
            self.act("renew", remaining().is_some());
            Ok(())
        }
        fn shut(&mut self, _: IpAddr) -> Result<(), IpError> {
            self.act("shut", false);
            Ok(())
        }
        fn remove(&mut self, _: &Address) -> Result<(), Fault> {
            self.act("remove", false);
            Ok(())
        }
    }

    type Ends = (Receiver<(&'static str, bool)>, Sender<()>);

    fn slow() -> (Box<dyn Kernel>, Ends) {
        let ((said, hear), (tell, go_on)) = (channel(), channel());
        (Box::new(Slow { said, go_on }), (hear, tell))
    }

    #[test]
    fn the_guard_waits_for_no_answer_and_a_lease_that_is_over_is_not_given() {
        let me = NodeInc::new(NodeId::new(1).unwrap(), Incarnation(1));
        let section = Section::create(me).unwrap();
        let writer = LeaseWriter::open(section.as_fd(), me).unwrap();
        writer.publish(boottime() + LONG * 10);
        let lease = Arc::new(LeaseReader::open(section.as_fd()).unwrap());
        let poke = EventFd::from_value_and_flags(0, EfdFlags::EFD_CLOEXEC).unwrap();
        let ((first, (leases, go_on_leases)), (second, (addresses, go_on_addresses))) =
            (slow(), slow());
        let poke = poke.as_fd().try_clone_to_owned().unwrap();
        let network = Network::start(poke, [first, second]).unwrap();
        let address = Address::new([10, 77, 0, 5], 24, "eth0").unwrap();
        let claims: Arc<[Claim]> = Arc::new([Claim { ip: address.ip(), interface: "eth0".into() }]);

        // Both threads hang in the kernel from here on; none of these calls waits for them.
        network.renew(Arc::clone(&claims), Arc::new([]), Arc::clone(&lease));
        assert_eq!(leases.recv_timeout(LONG), Ok(("lease", true)));
        assert_eq!(addresses.recv_timeout(LONG), Ok(("renew", true)));
        for _ in 0..3 {
            network.renew(Arc::clone(&claims), Arc::new([]), Arc::clone(&lease));
        }
        section.mark_ended(boottime());
        network.shut([address.ip()].into_iter());
        let resource = ResourceId(Guid(1));
        assert_eq!(network.remove(resource, address.clone()), None);

        // The kernel answers again: what comes next is not the renewals that have waited.
        go_on_leases.send(()).unwrap();
        assert_eq!(leases.recv_timeout(LONG), Ok(("lease later", false)), "it is over");
        go_on_leases.send(()).unwrap();
        assert_eq!(leases.recv_timeout(LONG), Ok(("shut", false)));
        go_on_addresses.send(()).unwrap();
        assert_eq!(addresses.recv_timeout(LONG), Ok(("remove", false)));
        assert_eq!(network.remove(resource, address.clone()), None, "it is under way");
        go_on_addresses.send(()).unwrap();
        let removed = loop {
            if let Some(removed) = network.remove(resource, address.clone()) {
                break removed;
            }
            thread::yield_now();
        };
        assert_eq!(removed, Ok(()));
    }
}
