//! One [`Watch`] for all addresses of a monitor. With one each, every renewal and every ARP packet
//! would wake every resource.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::eventfd::{EfdFlags, EventFd};
use wolfpack_host::lock;
use wolfpack_ipowner::{Address, IpError, Watch, WatchEvent};
use wolfpack_resource::kind::Fault;
use wolfpack_supervision::STACK;

/// Lets a burst of renewals be read at once.
const GATHER: Duration = Duration::from_millis(2);
const AFTER_FAILURE: Duration = Duration::from_millis(100);
/// Foreign claims that are kept for a resource which does not look.
const EVENTS_MAX: usize = 256;

/// Made for the first address, and kept until the monitor ends.
static WATCHER: Mutex<Option<Arc<Mutex<Watcher>>>> = Mutex::new(None);

struct Watcher {
    watch: Watch,
    mailboxes: BTreeMap<IpAddr, Mailbox>,
}

struct Mailbox {
    interface: String,
    bell: Arc<EventFd>,
    news: News,
}

/// What has happened to one address and its interface.
#[derive(Default)]
pub(super) struct News {
    pub(super) events: BTreeSet<WatchEvent>,
    /// The kernel may now take the address as the source of the node's own connections.
    pub(super) may_be_source: bool,
}

impl Mailbox {
    fn ring(&self) {
        // A counter that is full has woken the resource already.
        let _ = self.bell.write(1);
    }

    fn post(&mut self, event: &WatchEvent) {
        if self.news.events.len() < EVENTS_MAX || !matches!(event, WatchEvent::ForeignClaim { .. })
        {
            self.news.events.insert(event.clone());
        }
        self.ring();
    }
}

impl Watcher {
    fn shared() -> Result<Arc<Mutex<Self>>, Fault> {
        let mut shared = lock(&WATCHER);
        if let Some(watcher) = &*shared {
            return Ok(Arc::clone(watcher));
        }
        let watch = Watch::new().map_err(|e| Fault::of(&e))?;
        let readable = watch.as_fd().try_clone_to_owned().map_err(|e| Fault::of(&e))?;
        let watcher = Arc::new(Mutex::new(Self { watch, mailboxes: BTreeMap::new() }));
        let theirs = Arc::clone(&watcher);
        let thread = thread::Builder::new().name("addresses".into()).stack_size(STACK);
        thread.spawn(move || Self::run(&theirs, &readable)).map_err(|e| Fault::of(&e))?;
        Ok(Arc::clone(shared.insert(watcher)))
    }

    fn run(watcher: &Mutex<Self>, readable: &OwnedFd) {
        loop {
            // An interrupted wait only costs a round.
            let _ =
                poll(&mut [PollFd::new(readable.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE);
            // Each resource meets a lasting failure at its own next look.
            let delivered = lock(watcher).deliver();
            thread::sleep(if delivered.is_ok() { GATHER } else { AFTER_FAILURE });
        }
    }

    fn deliver(&mut self) -> Result<(), IpError> {
        for event in self.watch.events()? {
            match &event {
                WatchEvent::AddressRemoved { ip } | WatchEvent::ForeignClaim { ip, .. } => {
                    self.mailboxes.get_mut(ip).into_iter().for_each(|to| to.post(&event));
                }
                WatchEvent::LinkDown { interface } | WatchEvent::LinkUp { interface } => {
                    let all = self.mailboxes.values_mut();
                    all.filter(|to| to.interface == *interface).for_each(|to| to.post(&event));
                }
            }
        }
        // The changes that have disturbed a listing bring another round.
        for ip in self.watch.take_sources().unwrap_or_default() {
            if let Some(mailbox) = self.mailboxes.get_mut(&ip) {
                mailbox.news.may_be_source = true;
                mailbox.ring();
            }
        }
        Ok(())
    }
}

/// One address's share of the watcher. Its descriptor is readable when there is news.
pub(super) struct Subscription {
    watcher: Arc<Mutex<Watcher>>,
    address: Address,
    bell: Arc<EventFd>,
}

impl Subscription {
    /// Replaces an earlier one of the same address.
    pub(super) fn new(address: &Address) -> Result<Self, Fault> {
        let bell = EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK);
        let bell = Arc::new(bell.map_err(|e| Fault::of(&e))?);
        let subscription = Self { watcher: Watcher::shared()?, address: address.clone(), bell };
        subscription.restart().map_err(|e| Fault::of(&e))?;
        Ok(subscription)
    }

    /// Forgets the news so far, and looks the interface up anew.
    pub(super) fn restart(&self) -> Result<(), IpError> {
        let mut watcher = lock(&self.watcher);
        let ip = self.address.ip();
        watcher.deliver()?;
        watcher.mailboxes.insert(
            ip,
            Mailbox {
                interface: self.address.interface().into(),
                bell: Arc::clone(&self.bell),
                news: News::default(),
            },
        );
        watcher.watch.watch(&self.address)?;
        watcher.deliver()
    }

    pub(super) fn take_news(&self) -> Result<News, IpError> {
        let mut watcher = lock(&self.watcher);
        watcher.deliver()?;
        // Fails if the bell has not rung.
        let _ = self.bell.read();
        Ok(self.mailbox(&mut watcher).map(|own| std::mem::take(&mut own.news)).unwrap_or_default())
    }

    fn mailbox<'a>(&self, watcher: &'a mut Watcher) -> Option<&'a mut Mailbox> {
        let mailbox = watcher.mailboxes.get_mut(&self.address.ip());
        mailbox.filter(|mailbox| Arc::ptr_eq(&mailbox.bell, &self.bell))
    }
}

impl AsFd for Subscription {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.bell.as_fd()
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut watcher = lock(&self.watcher);
        if self.mailbox(&mut watcher).is_some() {
            watcher.mailboxes.remove(&self.address.ip());
            watcher.watch.unwatch(self.address.ip());
        }
    }
}
