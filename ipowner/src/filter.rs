//! The packet filter that enforces a lease: packets of an owned address pass only while its lease
//! element exists, and the kernel expires that element by itself.
//!
//! There are two tables with the same name, because the ARP family has its own sets:
//!
//! | table | set | contains | drop rule |
//! |---|---|---|---|
//! | `inet` | `owned` | current and recent cluster addresses here | in or out, not in `leased` |
//! | `inet` | `leased` | addresses with a lease, each with its timeout | |
//! | `arp` | `owned`, `leased` | the same | sent from an owned address without a lease |
//! | `inet` | `owned6`, `leased6`, `homes6` | the same for IPv6 | in or out, not in `leased6` |
//! | `arp` | `homes` | address and interface | a reply through another interface |
//! | `inet` | `deferred`, `deferred6` | addresses in a planned move | a SYN of another machine |
//! | `inet` | `draining`, `draining6` | see [`crate::drain`] | none: TCP without SYN needs no lease |
//!
//! A draining address must still find its clients, so its ARP requests leave without a sender's address.
//! IPv6 neighbour discovery also passes through the `inet` table.
//!
//! Packets *to* an address are checked twice: on local delivery, and before address translation
//! (see [`early`]), because traffic for a container's published port is forwarded to the container.
//!
//! `nft` writes the rules once; elements are renewed directly over netlink. By design, elements
//! outlive every process.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use wolfpack_types::millis;

use wolfpack_host::{Error, Program};

use crate::IpError;
use crate::channel::{Channel, Ends};
use crate::nft::{self, Element, Family, Key, SetPlace, Step};
use crate::sys::close_elsewhere;

/// The longest lease that is given to the kernel. A wrong number in the caller's hands must not
/// keep an address open for hours.
pub const LEASE_MAX: Duration = Duration::from_secs(60);

/// The shortest lease that is given to the kernel. Below one tick of the kernel (10 ms at 100 Hz)
/// a timeout becomes zero, and zero means *for ever*; so what is left is given up instead.
pub const LEASE_MIN: Duration = Duration::from_millis(20);

/// Addresses in one transaction. Each has up to six steps, and the socket's buffer must hold the
/// acknowledgements of all.
pub const LEASE_BATCH: usize = 16;

/// How long an address stays shut after it was given up: longer than any lifetime that a renewal
/// which raced the removal can have given it (see [`IpOwner::renew`](crate::IpOwner::renew)).
const LINGER: Duration = LEASE_MAX.saturating_add(Duration::from_secs(10));

/// How long the kernel defers new connections. A group that takes longer to stop or start may have a
/// server that works meanwhile.
pub const DEFERRED_MAX: Duration = Duration::from_secs(2);

/// How a lease that runs is made longer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Renewal {
    /// Adding the element again gives it the new time (Linux 6.12 and later).
    Extend,
    /// The element is deleted and added in one transaction (every kernel). A packet that is looked
    /// up on another processor in the microsecond of the change may be lost.
    Replace,
}

/// The two tables of a node.
#[derive(Debug)]
pub(crate) struct Filter {
    table: String,
    channel: Channel,
    renewal: Option<Renewal>,
}

/// The kernel first does what former transactions have put off.
impl Drop for Filter {
    fn drop(&mut self) {
        close_elsewhere(&self.channel);
    }
}

impl Filter {
    pub(crate) fn open(table: &str) -> Result<Self, IpError> {
        if !valid_table(table) {
            return Err(IpError::TableName { table: table.into() });
        }
        let channel = Channel::open(libc::NETLINK_NETFILTER, "nftables netlink")?;
        Ok(Self { table: table.into(), channel, renewal: None })
    }

    /// Uses this way of renewal instead of finding out.
    pub(crate) fn set_renewal(&mut self, renewal: Renewal) {
        self.renewal = Some(renewal);
    }

    pub(crate) fn table(&self) -> &str {
        &self.table
    }

    /// Writes tables, sets and rules; what the sets hold stays.
    pub(crate) fn prepare(&self) -> Result<(), IpError> {
        let rules = script(&self.table);
        match run_nft(&format!("{rules}{}", early(&self.table))) {
            // An address without these rules is better than none: a kernel that was built without `fib`
            // has run the others for ever.
            Err(IpError::NftRefused { stderr }) => {
                run_nft(&rules)?;
                tracing::warn!(
                    "published ports of containers are not blocked when a lease expires, because \
                     the kernel refuses the necessary rules (they need CONFIG_NFT_FIB_INET): \
                     {stderr}"
                );
                Ok(())
            }
            done => done,
        }
    }

    /// Shuts an address until it has a lease.
    pub(crate) fn own(&mut self, ip: IpAddr, interface: &str) -> Result<(), IpError> {
        let table = self.table.clone();
        let home = home(&table, ip);
        let mut steps = replaced(&table, ip, None);
        steps.push(Step::Add(home, Key::address_at(ip, interface), None));
        self.commit("shutting an address in the filter", &steps)
    }

    /// Forgets an address: lease and home at once, ownership after [`LINGER`]. Idempotent.
    pub(crate) fn disown(&mut self, ip: IpAddr, interface: &str) -> Result<(), IpError> {
        let table = self.table.clone();
        let home = home(&table, ip);
        let key = Key::address_at(ip, interface);
        let mut steps = absent(&table, ip);
        steps.extend(replaced(&table, ip, Some(LINGER)));
        steps.push(Step::Add(home, key.clone(), None));
        steps.push(Step::Delete(home, key));
        self.commit("taking an address out of the filter", &steps)
    }

    /// Opens addresses for `remaining`, at most [`LEASE_MAX`]; below [`LEASE_MIN`] they are shut.
    pub(crate) fn lease(&mut self, ips: &[IpAddr], remaining: Duration) -> Result<(), IpError> {
        if remaining < LEASE_MIN {
            ips.iter().try_for_each(|&ip| self.unlease(ip))?;
            let given_ms = millis(remaining);
            return Err(IpError::LeaseTooShort { given_ms });
        }
        let remaining = remaining.min(LEASE_MAX);
        let renewal = self.renewal()?;
        let table = self.table.clone();
        let mut steps = Vec::new();
        for &ip in ips {
            for place in places(&table, Set::Leased, ip) {
                steps.extend(renew(renewal, place, &Key::address(ip), remaining));
            }
        }
        self.commit("renewing the lease of an address", &steps)
    }

    /// The same for the ports of a resource's table.
    pub(crate) fn lease_ports(&mut self, table: &str, remaining: Duration) -> Result<(), IpError> {
        let place = place(Family::Inet, table, "leased");
        let renewal = self.renewal()?;
        let steps = Key::tcp_and_udp().map(|key| {
            if remaining < LEASE_MIN {
                vec![Step::Add(place, key.clone(), Some(LEASE_MIN)), Step::Delete(place, key)]
            } else {
                renew(renewal, place, &key, remaining.min(LEASE_MAX))
            }
        });
        self.commit("renewing the lease of a port", &steps.concat())
    }

    pub(crate) fn defer(&mut self, ip: IpAddr, defers: bool) -> Result<(), IpError> {
        self.enter("deferred", ip, defers.then_some(DEFERRED_MAX))
    }

    pub(crate) fn drain(&mut self, ip: IpAddr, valid: Option<Duration>) -> Result<(), IpError> {
        let table = self.table.clone();
        if valid.is_some() {
            for place in places(&table, Set::Owned, ip).into_iter() {
                self.get(place, &Key::address(ip))?.ok_or(IpError::NotOwned { ip })?;
            }
        }
        self.enter("draining", ip, valid.filter(|&valid| valid >= LEASE_MIN))
    }

    /// Puts an address into its family's set for a time, or takes it out.
    fn enter(&mut self, set: &str, ip: IpAddr, time: Option<Duration>) -> Result<(), IpError> {
        let table = self.table.clone();
        let key = Key::address(ip);
        let set = format!("{set}{}", if ip.is_ipv4() { "" } else { "6" });
        let place = place(Family::Inet, &table, &set);
        let steps = match time {
            Some(time) => renew(Renewal::Replace, place, &key, time),
            None => vec![Step::Add(place, key.clone(), Some(LEASE_MIN)), Step::Delete(place, key)],
        };
        self.commit("changing the filter for a planned move", &steps)
    }

    /// Shuts an address now. Idempotent.
    pub(crate) fn unlease(&mut self, ip: IpAddr) -> Result<(), IpError> {
        let table = self.table.clone();
        let steps = absent(&table, ip);
        self.commit("ending the lease of an address", &steps)
    }

    /// What is left of the lease of an address: of the shorter of the two elements.
    pub(crate) fn lease_left(&mut self, ip: IpAddr) -> Result<Option<Duration>, IpError> {
        let table = self.table.clone();
        let mut least = LEASE_MAX;
        for place in places(&table, Set::Leased, ip) {
            let Some(element) = self.get(place, &Key::address(ip))? else { return Ok(None) };
            least = least.min(element.left.unwrap_or(LEASE_MAX));
        }
        Ok(Some(least))
    }

    /// All owned addresses and their interfaces, as the kernel knows them.
    pub(crate) fn homes(&mut self) -> Result<Vec<(IpAddr, String)>, IpError> {
        let table = self.table.clone();
        let mut elements: Vec<Element> = Vec::new();
        for home in [place(Family::Arp, &table, "homes"), place(Family::Inet, &table, "homes6")] {
            let found = self
                .channel
                .dump(|seq| nft::list(seq, home), |frame, found| found.extend(nft::read(frame)))?;
            elements.extend(found.map_err(|e| self.explain("reading the filter", e))?);
        }
        let mut homes = Vec::new();
        for element in elements {
            let Some((ip, Some(interface))) = element.key.read() else {
                return Err(IpError::Garbled { what: "an owned address of the filter" });
            };
            homes.push((ip, interface));
        }
        homes.sort();
        Ok(homes)
    }

    /// Finds out, with an element that is no address of anybody (0.0.0.0/8) and that differs from
    /// process to process, whether adding again extends.
    pub(crate) fn renewal(&mut self) -> Result<Renewal, IpError> {
        if let Some(known) = self.renewal {
            return Ok(known);
        }
        let [_, b, c, d] = std::process::id().to_be_bytes();
        let key = Key::address(Ipv4Addr::new(0, b, c, d));
        let table = self.table.clone();
        let place = place(Family::Inet, &table, "leased");
        let what = "finding out how the kernel renews leases";
        let short = Duration::from_secs(2);
        let add = |time| [Step::Add(place, key.clone(), Some(time))];
        self.commit(what, &add(short))?;
        self.commit(what, &add(LEASE_MAX))?;
        let left = self.get(place, &key)?.and_then(|e| e.left).unwrap_or_default();
        self.commit(what, &[add(short)[0].clone(), Step::Delete(place, key.clone())])?;
        let renewal = if left > short { Renewal::Extend } else { Renewal::Replace };
        tracing::debug!(?renewal, "how this kernel renews the lease of an address");
        self.renewal = Some(renewal);
        Ok(renewal)
    }

    fn get(&mut self, place: SetPlace<'_>, key: &Key) -> Result<Option<Element>, IpError> {
        let mut found = Vec::new();
        let answer = self.channel.ask(
            Ends::Acks(1),
            |seq| nft::get(seq, place, key),
            |frame| found.extend(nft::read(frame)),
        )?;
        match answer {
            Ok(()) => Ok(found.into_iter().find(|e| e.key == *key)),
            // The set is there but not the element, or the set is not there: tell them apart.
            Err(e) if e.raw_os_error() == Some(libc::ENOENT) => {
                self.homes()?;
                Ok(None)
            }
            Err(e) => Err(self.explain("reading a lease", e)),
        }
    }

    pub(crate) fn commit(&mut self, what: &'static str, steps: &[Step<'_>]) -> Result<(), IpError> {
        let acks = u32::try_from(steps.len()).expect("a handful of steps");
        let answer =
            self.channel.ask(Ends::Acks(acks), |seq| nft::transaction(seq, steps), |_| ())?;
        answer.map_err(|e| self.explain(what, e))
    }

    /// Every transaction is made so that its elements exist: what is missing is the table or set.
    fn explain(&self, what: &'static str, e: io::Error) -> IpError {
        match e.raw_os_error() {
            Some(libc::ENOENT) => IpError::NoFilter { table: self.table.clone() },
            _ => IpError::kernel(what, e),
        }
    }
}

fn place<'a>(family: Family, table: &'a str, set: &'a str) -> SetPlace<'a> {
    SetPlace { family, table, set }
}

/// The sets that say of an address what it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Set {
    Owned,
    Leased,
}

/// Where an address is in them: for IPv4 also in the ARP family's; neighbour discovery is IPv6 itself.
fn places(table: &str, set: Set, ip: IpAddr) -> Vec<SetPlace<'_>> {
    let (four, six) = match set {
        Set::Owned => ("owned", "owned6"),
        Set::Leased => ("leased", "leased6"),
    };
    match ip {
        IpAddr::V4(_) => vec![place(Family::Inet, table, four), place(Family::Arp, table, four)],
        IpAddr::V6(_) => vec![place(Family::Inet, table, six)],
    }
}

/// Where its interface is kept.
fn home(table: &str, ip: IpAddr) -> SetPlace<'_> {
    match ip {
        IpAddr::V4(_) => place(Family::Arp, table, "homes"),
        IpAddr::V6(_) => place(Family::Inet, table, "homes6"),
    }
}

/// Ends its leases. Adding first makes deleting possible whether there was one or not; packets see
/// only the end.
fn absent(table: &str, ip: IpAddr) -> Vec<Step<'_>> {
    let key = Key::address(ip);
    places(table, Set::Leased, ip)
        .into_iter()
        .flat_map(|place| {
            [Step::Add(place, key.clone(), Some(LEASE_MIN)), Step::Delete(place, key.clone())]
        })
        .collect()
}

/// Makes an address owned for ever or for a time, whatever it was.
fn replaced(table: &str, ip: IpAddr, time: Option<Duration>) -> Vec<Step<'_>> {
    let key = Key::address(ip);
    places(table, Set::Owned, ip)
        .into_iter()
        .flat_map(|place| {
            let add = Step::Add(place, key.clone(), time);
            [add.clone(), Step::Delete(place, key.clone()), add]
        })
        .collect()
}

fn renew<'a>(renewal: Renewal, place: SetPlace<'a>, key: &Key, time: Duration) -> Vec<Step<'a>> {
    let add = Step::Add(place, key.clone(), Some(time));
    match renewal {
        Renewal::Extend => vec![add],
        Renewal::Replace => vec![add.clone(), Step::Delete(place, key.clone()), add],
    }
}

/// The name is written into a script for `nft`: nothing may be hidden in it.
fn valid_table(name: &str) -> bool {
    (1..=31).contains(&name.len())
        && name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_')
}

/// Tables, sets and rules, in one transaction: chains are emptied and filled again, sets keep what
/// they hold.
fn script(table: &str) -> String {
    format!(
        "\
table inet {table} {{
  set owned {{ type ipv4_addr; flags timeout; }}
  set leased {{ type ipv4_addr; flags timeout; }}
  set owned6 {{ type ipv6_addr; flags timeout; }}
  set leased6 {{ type ipv6_addr; flags timeout; }}
  set homes6 {{ type ipv6_addr . ifname; }}
  set deferred {{ type ipv4_addr; flags timeout; }}
  set deferred6 {{ type ipv6_addr; flags timeout; }}
  set draining {{ type ipv4_addr; flags timeout; }}
  set draining6 {{ type ipv6_addr; flags timeout; }}
  chain input {{ type filter hook input priority 0; policy accept; }}
  chain output {{ type filter hook output priority 0; policy accept; }}
}}
table arp {table} {{
  set owned {{ type ipv4_addr; flags timeout; }}
  set leased {{ type ipv4_addr; flags timeout; }}
  set homes {{ type ipv4_addr . ifname; }}
  chain output {{ type filter hook output priority 0; policy accept; }}
}}
flush chain inet {table} input
flush chain inet {table} output
flush chain arp {table} output
add rule inet {table} input ip daddr @draining tcp flags & syn == 0 accept
add rule inet {table} output ip saddr @draining tcp flags & syn == 0 accept
add rule inet {table} input ip6 daddr @draining6 tcp flags & syn == 0 accept
add rule inet {table} output ip6 saddr @draining6 tcp flags & syn == 0 accept
add rule inet {table} input ip daddr @owned ip daddr != @leased drop
add rule inet {table} output ip saddr @owned ip saddr != @leased drop
add rule inet {table} input ip6 daddr @owned6 ip6 daddr != @leased6 drop
add rule inet {table} output ip6 saddr @owned6 ip6 saddr != @leased6 drop
add rule arp {table} output arp operation request arp saddr ip @owned arp saddr ip != @leased \
arp saddr ip set 0.0.0.0 accept
add rule arp {table} output arp saddr ip @owned arp saddr ip != @leased drop
add rule arp {table} output arp operation reply arp saddr ip @owned \
arp saddr ip . oifname != @homes drop
"
    )
}

/// The rules for what is sent to an address, before connection tracking (-200) and translation (-100).
///
/// Docker, podman and firewalld publish ports by translation: where `input` would look, the packet has
/// another destination and is forwarded. But an address that has moved away goes on in `owned` for a
/// while, and this node's containers and guests must reach it at its new owner. So only what is meant
/// for this node is dropped:
///
/// | packet to an address without lease | |
/// |---|---|
/// | the address is on this node | drop |
/// | it would leave by the interface that it came by | its sender has not heard of the new owner, and a known connection would still be translated: drop |
/// | the same on a bridge | may be a guest's, which `br_netfilter` shows here on its way through: pass |
///
/// Connections of the node to itself have the address as sender too, and end at `output`.
///
/// The lease's rules here have no set of their own, so that programs which write its elements get on with
/// tables of the first version. Those of planned moves come first.
fn early(table: &str) -> String {
    let rules = [("ip", ""), ("ip6", "6")].map(|(family, six)| {
        let shut = format!("{family} daddr @owned{six} {family} daddr != @leased{six}");
        format!(
            "\
add rule inet {table} prerouting {family} daddr @draining{six} tcp flags & syn == 0 accept
add rule inet {table} prerouting {family} daddr @deferred{six} tcp flags & (syn | ack) == syn \
iif != lo fib daddr type local drop
add rule inet {table} prerouting {shut} fib daddr type local drop
add rule inet {table} prerouting {shut} meta iifkind != \"bridge\" fib daddr . iif oif exists drop
"
        )
    });
    format!(
        "\
table inet {table} {{
  chain prerouting {{ type filter hook prerouting priority -300; policy accept; }}
}}
flush chain inet {table} prerouting
{}",
        rules.concat()
    )
}

pub(crate) fn run_nft(script: &str) -> Result<(), IpError> {
    feed("nft", script)
}

fn feed(program: &str, script: &str) -> Result<(), IpError> {
    let what = "running nft";
    match Program::isolated(program).args(["-f", "-"]).input(script).run() {
        Ok(_) => Ok(()),
        Err(Error::Missing { .. }) => Err(IpError::NftMissing),
        Err(Error::Failed { reason, .. }) if reason.contains("Operation not permitted") => {
            Err(IpError::Permission { what })
        }
        Err(Error::Failed { reason, .. }) => Err(IpError::NftRefused { stderr: reason }),
        Err(e) => Err(IpError::kernel(what, e.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_carry_commands() {
        for good in ["wolfpack", "w", "wolfpack_2"] {
            assert!(valid_table(good), "{good}");
        }
        for bad in ["", "2w", "W", "a b", "a;b", "a\n", "a{", &"a".repeat(32)] {
            assert!(!valid_table(bad), "{bad:?}");
            assert!(matches!(Filter::open(bad), Err(IpError::TableName { .. })), "{bad:?}");
        }
    }

    #[test]
    fn a_missing_nft_is_named() {
        let e = feed("/nonexistent/nft", "").unwrap_err();
        assert!(matches!(e, IpError::NftMissing), "{e}");
    }

    #[test]
    fn a_program_that_refuses_is_quoted() {
        let e = feed("false", "").unwrap_err();
        assert!(matches!(&e, IpError::NftRefused { stderr } if stderr.contains('1')), "{e}");
    }

    #[test]
    fn ending_something_never_fails_for_its_absence() {
        let four = Ipv4Addr::new(10, 0, 0, 5).into();
        let six = std::net::Ipv6Addr::LOCALHOST.into();
        let four = absent("t", four);
        let six = absent("t", six);
        assert_eq!((four.len(), six.len()), (4, 2));
        for pair in four.chunks(2).chain(six.chunks(2)) {
            let [Step::Add(at, key, Some(time)), Step::Delete(from, gone)] = pair else {
                panic!("{pair:?}")
            };
            assert_eq!((at, key), (from, gone));
            assert!(*time >= LEASE_MIN, "zero would mean for ever");
        }
    }
}
