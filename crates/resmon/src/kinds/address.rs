//! IP Address: an IPv4 or IPv6 address on the interface of a cluster network, which responds only
//! while the node's lease is valid. The kernel enforces this (see `ipowner`), and the guard renews
//! the address's lease.
//!
//! A link that is down does not fail the address, because no restart would bring it back. The core
//! moves the group if another node is better off.

mod absent;
mod drain;
mod watcher;
mod way_back;

use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use wolfpack_admin::access::CLUSTER_ADDRESS;
use wolfpack_host::boottime;
use wolfpack_ipowner::announce::{Input, Output, Schedule};
use wolfpack_ipowner::balance::spare_connections;
use wolfpack_ipowner::drain::{keep_all, pass_back};
use wolfpack_ipowner::{Address, IpError, Links, Mac, ProbeOutcome, WatchEvent};
use wolfpack_kinds::ip_address;
use wolfpack_kinds::properties::resolved::{BALANCED_PORTS, FORMER_OWNER};
use wolfpack_resource::kind::{Authority, Fault, ResourceType, Terminator};
use wolfpack_supervision::addresses::{self, Addresses};
use wolfpack_supervision::ledger::{Entry, Held};
use wolfpack_types::Instant;
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::interfaces::Subnet;
use wolfpack_types::monitor::{Obstacle, OnlineMode, ResourceSpec};

use self::absent::Absent;
use self::watcher::Subscription;
use super::sites::Sites;
use super::{Context, lock};

/// How long to wait before an address that somebody uses is probed again.
const PROBE_AGAIN: Duration = Duration::from_millis(200);

/// The cluster's own address stays this long when it is taken offline: the request for that may have
/// come through it, and its answer is sent at the same moment.
const LINGER: Duration = Duration::from_millis(500);

/// A second foreign claim within this time is not defended against (RFC 5227 section 2.4, DEFEND_INTERVAL).
const DEFEND_INTERVAL: Duration = Duration::from_secs(10);
/// Claims within this time after a defence count as the first one: a node that yields needs so long (P16).
const TO_YIELD: Duration = Duration::from_secs(1);

/// An address that another program removes more often than this within [`RESTORED_WITHIN`] is a concern, and is
/// put back only after a pause. One restart of a network service may take it more than once.
const RESTORED_MAX: usize = 3;
const RESTORED_WITHIN: Duration = Duration::from_secs(60);
const RESTORE_PAUSE: Duration = Duration::from_millis(100);
/// An address that cannot be put back for so long has failed.
const MISSING_MAX: Duration = Duration::from_secs(10);
const WAY_BACK_AGAIN: Duration = Duration::from_secs(10);

/// Opens a resource.
///
/// # Errors
/// Its properties are wrong, or name a network that this node does not have.
pub(super) fn open(
    spec: ResourceSpec,
    context: Arc<Context>,
) -> Result<Box<dyn ResourceType>, Fault> {
    if ip_address::is_none(&spec.properties) {
        return Ok(Box::new(Absent { is_idle: false }));
    }
    let mut resource = IpAddress::new(spec, context)?;
    Ok(if resource.fit_to_site()? {
        Box::new(resource)
    } else {
        Box::new(Absent { is_idle: true })
    })
}

/// One address.
pub(super) struct IpAddress {
    spec: ResourceSpec,
    address: Address,
    /// It is neither probed, announced nor defended.
    is_routed: bool,
    drain: Option<Duration>,
    context: Arc<Context>,
    end: Arc<End>,
    watch: Option<Subscription>,
    schedule: Schedule,
    defended: Option<Instant>,
    /// When it was added again, lately.
    restored: Vec<Instant>,
    trouble: Trouble,
    news: Vec<String>,
}

/// What the kernel and the wire have said against the address.
#[derive(Default)]
struct Trouble {
    removed: bool,
    may_be_source: bool,
    /// Since when it cannot be put back, and why.
    missing: Option<(Instant, Fault)>,
    /// The link was down, and has not been seen up since.
    link_down: bool,
    disputed: Option<Fault>,
    /// Another machine has answered the last probe.
    in_use: bool,
    /// When the routes are looked at again, and what they said.
    way_back: (Instant, Option<String>),
}

/// Removes the address.
pub(super) struct End {
    address: Mutex<Result<Address, Fault>>,
    addresses: Mutex<Addresses>,
    /// The ledger has it, so it is not somebody else's.
    recorded: AtomicBool,
}

impl End {
    /// Of a ledger entry.
    pub(super) fn of(entry: &Entry) -> Self {
        let address = addresses::address_of(entry)
            .unwrap_or_else(|| Err(Fault(format!("'{}' is not an address", entry.name))));
        Self {
            address: Mutex::new(address),
            addresses: Mutex::default(),
            recorded: AtomicBool::new(true),
        }
    }
}

impl Terminator for End {
    fn terminate(&self) -> Result<(), Fault> {
        let address = lock(&self.address).clone()?;
        lock(&self.addresses).remove(&address, self.recorded.load(Ordering::Acquire))?;
        self.recorded.store(false, Ordering::Release);
        Ok(())
    }
}

impl IpAddress {
    fn new(spec: ResourceSpec, context: Arc<Context>) -> Result<Self, Fault> {
        let properties = ip_address::read(&spec.properties).map_err(|e| Fault::of(&e))?;
        let networks = &context.setup.config.networks;
        let Some(network) = networks.iter().find(|n| n.name == properties.network) else {
            let known: Vec<&str> = networks.iter().map(|n| n.name.as_str()).collect();
            return Err(Fault(format!(
                "this node has no network '{}'; it has: {}",
                properties.network,
                known.join(", ")
            )));
        };
        let address = Address::new(properties.ip, properties.prefix, &network.interface)
            .map_err(|e| Fault::of(&e))?;
        let end = Arc::new(End {
            address: Mutex::new(Ok(address.clone())),
            addresses: Mutex::default(),
            recorded: AtomicBool::new(false),
        });
        let schedule = Schedule::new();
        Ok(Self {
            is_routed: spec
                .properties
                .get(ip_address::ANNOUNCE)
                .is_some_and(|how| how == ip_address::NONE),
            drain: properties.drain,
            spec,
            address,
            context,
            end,
            watch: None,
            schedule,
            defended: None,
            restored: Vec::new(),
            trouble: Trouble::default(),
            news: Vec::new(),
        })
    }

    /// Chooses its prefix length. False: it stays idle on this node.
    fn fit_to_site(&mut self) -> Result<bool, Fault> {
        let ip = self.address.ip();
        let interface = self.address.interface().to_owned();
        // The start reports a missing interface.
        let found =
            lock(&self.end.addresses).owner().and_then(|owner| owner.surroundings(&interface));
        let (is_ethernet, present) = found.unwrap_or((true, Vec::new()));
        self.is_routed |= !is_ethernet;
        let wanted = Subnet { ip, prefix: self.address.prefix() };
        let is_usual = wanted.is_host()
            || present.iter().any(|own| own.contains(ip) && own.prefix == wanted.prefix);
        let sites = (!is_usual).then(|| Sites::read(&self.context, &self.spec)).filter(|sites| {
            sites.is_disturbed_by(wanted, &present) || sites.may_be_remote(ip, &present)
        });
        let is_single = self.is_routed || sites.is_some();
        let prefix = match self.context.ledger.get(self.spec.id) {
            Ok(Some(Entry { what: Held::Address { ip: held, prefix, .. }, .. })) if held == ip => {
                prefix
            }
            _ if sites
                .map(|sites| sites.with_group(&self.context, &self.spec))
                .transpose()?
                .is_some_and(|sites| sites.is_idle(ip)) =>
            {
                return Ok(false);
            }
            _ if !is_single => wanted.prefix,
            _ if ip.is_ipv4() => 32,
            _ => 128,
        };
        if let Ok(address) = Address::new(ip, prefix, &interface) {
            self.address = address;
        }
        Ok(true)
    }

    /// The configuration may have an alternative name of the interface. Looked up each time: interfaces
    /// come and go.
    fn find_home(&mut self) -> Result<(), Fault> {
        let home = lock(&self.end.addresses).owner().and_then(|o| o.at_home(&self.address));
        self.address = home.map_err(|e| Fault::of(&e))?;
        *lock(&self.end.address) = Ok(self.address.clone());
        Ok(())
    }

    /// Whoever uses the address may be its former owner, whose lease ends soon: asked again for a
    /// lease's length, and only then given up. Nothing is announced meanwhile, so there is no
    /// ping-pong.
    fn probe(&mut self, authority: &dyn Authority) -> Result<(), Fault> {
        let until = boottime() + self.context.setup.config.times.lease;
        loop {
            authority.remaining()?;
            let outcome = lock(&self.end.addresses).owner().and_then(|o| o.probe(&self.address));
            match outcome.map_err(|e| Fault::of(&e))? {
                ProbeOutcome::Free => return Ok(()),
                ProbeOutcome::InUse { mac } if boottime() >= until => {
                    self.trouble.in_use = true;
                    return Err(Fault::of(&IpError::InUse { ip: self.address.ip(), mac }));
                }
                ProbeOutcome::InUse { mac } => {
                    tracing::debug!(address = %self.address, %mac, "in use; asking again");
                    authority.wait(PROBE_AGAIN)?;
                }
            }
        }
    }

    fn take(&mut self, authority: &dyn Authority) -> Result<(), Fault> {
        let what = Held::Address {
            ip: self.address.ip(),
            prefix: self.address.prefix(),
            interface: self.address.interface().into(),
        };
        let mut addresses = lock(&self.end.addresses);
        let owner = addresses.owner().map_err(|e| Fault::of(&e))?;
        // Shut first: from here on it answers only while its lease element lives. Refused for an
        // address that is somebody else's, before anything is recorded.
        owner.own(&self.address).map_err(|e| Fault::of(&e))?;
        self.context.record(&self.spec, what)?;
        self.end.recorded.store(true, Ordering::Release);
        let remaining = authority.remaining()?;
        owner.add(&self.address, remaining).map_err(|e| Fault::of(&e))?;
        let watch = Subscription::new(&self.address)?;
        let remaining = authority.remaining()?;
        owner.lease(self.address.ip(), remaining).map_err(|e| Fault::of(&e))?;
        self.watch = Some(watch);
        authority.remaining().map(drop)
    }

    /// Decides where the segments of unknown connections go.
    fn sort_connections(&self, mode: OnlineMode) -> Result<(), IpError> {
        let Some(span) = self.drain else { return Ok(()) };
        if mode == OnlineMode::Restore {
            return Ok(());
        }
        match self.spec.properties.get(FORMER_OWNER).and_then(|ip| ip.parse().ok()) {
            Some(former) => pass_back(&self.address, former, span),
            None => keep_all(self.address.ip()),
        }
    }

    fn announce_due(&mut self, now: Instant, input: Input) -> Result<(), Fault> {
        if self.is_routed {
            return Ok(());
        }
        let is_new = matches!(input, Input::Online | Input::Again);
        self.schedule.handle(now, input);
        while let Some(Output::Announce) = self.schedule.poll_output() {
            lock(&self.end.addresses)
                .owner()
                .and_then(|o| o.announce(&self.address))
                .map_err(|e| Fault::of(&e).while_doing("announcing the address"))?;
            if is_new {
                let ip = self.address.ip();
                let interface = self.address.interface();
                let means = if ip.is_ipv4() { "gratuitous ARP" } else { "neighbour advertisement" };
                self.news.push(format!("announced {ip} on {interface} by {means}"));
            }
        }
        Ok(())
    }

    fn listen(&mut self) -> Result<(), Fault> {
        let Some(watch) = &self.watch else {
            return Err("changes to it are not noticed".into());
        };
        let news = watch.take_news().map_err(|e| Fault::of(&e))?;
        self.trouble.may_be_source |= news.may_be_source;
        for event in news.events {
            match event {
                WatchEvent::AddressRemoved { .. } => self.trouble.removed = true,
                // A link that went and came back is reported only as up.
                WatchEvent::LinkDown { .. } | WatchEvent::LinkUp { .. } => {
                    self.trouble.link_down = true;
                }
                WatchEvent::ForeignClaim { .. } if self.is_routed => {}
                WatchEvent::ForeignClaim { mac, .. } => {
                    self.trouble.disputed = self.defend(mac).err()
                }
            }
        }
        Ok(())
    }

    /// Programs that configure a machine's network (systemd-networkd, NetworkManager) take away what they do not
    /// know whenever they set an interface up anew. While lease and claim hold, the address is added again
    /// and announced; connections outlive that.
    fn restore(&mut self) -> Result<(), Fault> {
        let now = boottime();
        if self.is_fought_over() {
            std::thread::sleep(RESTORE_PAUSE);
        }
        let has_lapsed = match self.put_back() {
            Ok(has_lapsed) => has_lapsed,
            Err(e) => {
                let fault =
                    Fault(format!("{} is gone, and cannot be added again: {e}", self.address));
                let (since, _) = self.trouble.missing.get_or_insert_with(|| (now, fault.clone()));
                return if now.since(*since) < MISSING_MAX { Ok(()) } else { Err(fault) };
            }
        };
        (self.trouble.removed, self.trouble.missing) = (false, None);
        let Some(has_lapsed) = has_lapsed else { return Ok(()) };
        if !self.is_fought_over() {
            self.news.push(if has_lapsed {
                "the kernel has not taken its renewals in time, as while a large firewall is loaded: added again".into()
            } else {
                "another program has removed the address: added again".into()
            });
        }
        self.restored.retain(|&then| now.since(then) < RESTORED_WITHIN);
        if !has_lapsed {
            self.restored.push(now);
        }
        self.announce();
        Ok(())
    }

    /// Returns whether its lease had lapsed, or none if nothing was to do: the guard withdraws it for a hold, and
    /// puts it back before the thaw.
    fn put_back(&mut self) -> Result<Option<bool>, IpError> {
        let mut addresses = lock(&self.end.addresses);
        let owner = addresses.owner()?;
        let ip = self.address.ip();
        if owner.present(&self.address)? || !self.end.recorded.load(Ordering::Acquire) {
            return Ok(None);
        }
        let has_lapsed = matches!(owner.lease_left(ip), Ok(None));
        let remaining = || self.context.lease.remaining(boottime());
        remaining().ok_or(IpError::NotLeased { ip })?;
        addresses.reinstate(&self.address, &remaining)?;
        // Anew, because the interface may be another one of the same name.
        if let Some(watch) = &self.watch {
            watch.restart()?;
        }
        Ok(Some(has_lapsed))
    }

    fn is_fought_over(&self) -> bool {
        self.restored.iter().filter(|&&then| boottime().since(then) < RESTORED_WITHIN).count()
            > RESTORED_MAX
    }

    /// Keeps the node's own connections off this address, which may move away.
    fn step_back(&self) {
        let mut addresses = lock(&self.end.addresses);
        if let Err(e) = addresses.owner().and_then(|owner| owner.step_back(&self.address)) {
            tracing::warn!(address = %self.address, "it may be the node's source address: {e}");
        }
    }

    /// The address may have gone with the link, which is no sign of a quarrel. Neighbours may have
    /// missed announcements.
    fn link_back(&mut self) -> Result<(), Fault> {
        self.trouble.link_down = false;
        (self.restored, self.trouble.missing) = Default::default();
        let present = lock(&self.end.addresses).owner().and_then(|o| o.present(&self.address));
        self.trouble.removed = !present.map_err(|e| Fault::of(&e))?;
        if self.trouble.removed {
            self.restore()?;
            self.news.retain(|news| news.starts_with("announced"));
        } else {
            self.announce();
        }
        Ok(())
    }

    /// A first foreign claim may be a late word of the former owner: the address is defended once.
    fn defend(&mut self, mac: Mac) -> Result<(), Fault> {
        let now = boottime();
        let since = self.defended.map(|then| now.since(then));
        if since.is_some_and(|since| since < TO_YIELD) {
            return Ok(());
        }
        if since.is_some_and(|since| since < DEFEND_INTERVAL) {
            return Err(Fault(format!(
                "{mac} keeps claiming the address; remove it there, or choose another address"
            )));
        }
        tracing::warn!(address = %self.address, %mac, "another machine claims the address");
        self.defended = Some(now);
        self.announce_due(now, Input::Again)
    }
}

impl ResourceType for IpAddress {
    fn online(&mut self, mode: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        self.trouble.in_use = false;
        authority.remaining()?;
        self.find_home()?;
        if mode == (OnlineMode::Start { probe: true }) && !self.is_routed {
            self.probe(authority)?;
        }
        (self.defended, self.trouble) = (None, Trouble::default());
        self.restored.clear();
        if let Some(ports) = self.spec.properties.get(BALANCED_PORTS) {
            let ports: Vec<u16> = ports.split(' ').flat_map(str::parse).collect();
            if let Err(e) = spare_connections(self.address.ip(), &ports) {
                tracing::warn!(resource = self.spec.name, "open connections may be reset: {e}");
            }
        }
        let drained = drain::take_back(self.address.ip());
        if let Err(e) = self.sort_connections(mode) {
            tracing::warn!(resource = self.spec.name, "open connections may be reset: {e}");
        }
        self.take(authority)?;
        if let Some(Err(e)) = drained.map(|mut drain| drain.end()) {
            tracing::warn!(resource = self.spec.name, "its drain is left to expire: {e}");
        }
        self.announce_due(boottime(), Input::Online)
    }

    fn offline(&mut self, authority: &dyn Authority) -> Result<(), Fault> {
        if self.spec.name == CLUSTER_ADDRESS {
            // Without a lease it is removed at once.
            let _ = authority.wait(LINGER);
        }
        self.schedule.handle(boottime(), Input::Offline);
        self.watch = None;
        if let Some(span) = self.drain
            && !self.is_routed
            && let Err(e) = drain::begin(self.address.ip(), span, &self.context)
        {
            tracing::warn!(resource = self.spec.name, "open connections are reset: {e}");
        }
        self.end.terminate()
    }

    fn looks_alive(&mut self) -> Result<(), Fault> {
        self.listen()?;
        if self.trouble.link_down {
            // By name, because the interface may have been made anew.
            let up = Links::open().and_then(|mut l| l.has_carrier(self.address.interface()));
            if !up.map_err(|e| Fault::of(&e))? {
                return Ok(());
            }
            self.link_back()?;
        }
        if self.trouble.removed {
            self.restore()?;
        }
        if std::mem::take(&mut self.trouble.may_be_source) {
            self.step_back();
        }
        if self.is_routed && boottime() >= self.trouble.way_back.0 {
            self.trouble.way_back = (boottime() + WAY_BACK_AGAIN, way_back::trouble(&self.address));
        }
        self.trouble.disputed.clone().map_or(Ok(()), Err)
    }

    fn is_alive(&mut self) -> Result<(), Fault> {
        self.listen()?;
        let present = lock(&self.end.addresses).owner().and_then(|o| o.present(&self.address));
        self.trouble.removed = !present.map_err(|e| Fault::of(&e))?;
        self.looks_alive()
    }

    fn concerns(&self) -> Vec<Concern> {
        let fought = self.is_fought_over().then(|| {
            format!(
                "another program keeps removing {}; if it is systemd-networkd, set 'KeepConfiguration=yes' for this interface",
                self.address
            )
        });
        ConcernKind::Other.of(self
            .trouble
            .missing
            .as_ref()
            .map(|(_, fault)| fault.0.clone())
            .or(fought)
            .or_else(|| self.trouble.way_back.1.clone()))
    }

    fn news(&mut self) -> Vec<String> {
        std::mem::take(&mut self.news)
    }

    fn obstacle(&self) -> Option<Obstacle> {
        self.trouble.in_use.then_some(Obstacle::Everywhere)
    }

    fn terminator(&self) -> Arc<dyn Terminator> {
        Arc::clone(&self.end) as Arc<dyn Terminator>
    }

    fn watch(&self) -> Option<BorrowedFd<'_>> {
        self.watch.as_ref().map(AsFd::as_fd)
    }

    fn announce(&mut self) {
        if let Err(e) = self.announce_due(boottime(), Input::Again) {
            tracing::warn!("{e}");
        }
    }

    fn housekeeping(&mut self, now: Instant) -> Option<Instant> {
        if let Err(e) = self.announce_due(now, Input::Deadline) {
            tracing::warn!("{e}");
        }
        self.schedule.next_deadline()
    }
}
