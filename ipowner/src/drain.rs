//! Lets open TCP connections finish on the former owner of an address.
//!
//! The new owner alone answers ARP and SYNs, and passes the segments of connections that it does not
//! have to the former owner. There the address is on loopback, and the filter admits only TCP without SYN.

use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, UNIX_EPOCH};

use crate::filter::{Filter, run_nft};
use crate::nft::{Family, Key, SetPlace, Step};
use crate::probe::{ProbeOutcome, probe};
use crate::route::{Assigned, Route};
use crate::{Address, IpError, TABLE, connections};

const LOOPBACK: u32 = 1;
/// With an IPv4 address at its end, this names a neighbour whose IPv6 addresses are unknown.
const STAND_IN: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0x776f, 0x6c66, 0, 0);

/// The former owner's side. Without renewals the kernel ends it.
#[derive(Debug)]
pub struct Drain {
    ip: IpAddr,
    filter: Filter,
    route: Route,
}

impl Drain {
    /// # Errors
    /// No permission.
    pub fn new(ip: IpAddr) -> Result<Self, IpError> {
        Ok(Self { ip, filter: Filter::open(TABLE)?, route: Route::open()? })
    }

    /// Begins or prolongs the drain.
    ///
    /// # Errors
    /// The filter would not keep this node from answering ARP.
    pub fn renew(&mut self, valid: Duration) -> Result<(), IpError> {
        self.filter.drain(self.ip, Some(valid))?;
        self.route.add(self.ip, if self.ip.is_ipv4() { 32 } else { 128 }, LOOPBACK, valid)
    }

    /// # Errors
    /// The kernel refuses.
    pub fn end(&mut self) -> Result<(), IpError> {
        if let Some(found) =
            self.route.addresses()?.iter().find(|a| a.ip == self.ip && is_draining(a))
        {
            self.route.remove(found)?;
        }
        self.filter.drain(self.ip, None)
    }
}

/// An administrator's address on loopback has no lifetime.
pub(crate) const fn is_draining(address: &Assigned) -> bool {
    address.interface == LOOPBACK && address.valid != u32::MAX
}

/// The new owner's side, before it adds the address. It ends by itself after `span`.
///
/// # Errors
/// `nft` refuses, or the former owner cannot be reached in the family of the address.
pub fn pass_back(address: &Address, former: IpAddr, span: Duration) -> Result<(), IpError> {
    let former = next_hop(address, former)?;
    let address = address.ip();
    let (ip, kind) = if address.is_ipv4() { ("ip", "ipv4_addr") } else { ("ip6", "ipv6_addr") };
    let table = format!("{ip} {}", table(address));
    let ms = span.as_millis();
    // A saved firewall brings a timeout back, but not a date.
    let end = (UNIX_EPOCH.elapsed().unwrap_or_default() + span).as_secs() + 1;
    let flow = format!("{ip} saddr . tcp sport . tcp dport");
    // The address may come back while this node still drains it.
    let own = connections(&[address].into())?.into_values().flatten().map(|c| {
        format!("add element {table} own {{ {} . {} . {} }}\n", c.client, c.client_port, c.port)
    });
    // A full set ends the drain, or new connections would be taken for the former owner's.
    let script = format!(
        "add table {table}\ndelete table {table}\ntable {table} {{
set draining {{ type {kind}; flags dynamic, timeout; elements = {{ {address} timeout {ms}ms }}; }}
set own {{ type {kind} . inet_service . inet_service; flags dynamic, timeout; timeout 70s; size 1000000; }}
chain sort {{ tcp flags & syn == syn add @own {{ {flow} }} accept
tcp flags & syn == syn delete @draining {{ {ip} daddr }} accept
{flow} != @own dup to {former} drop; }}
chain arriving {{ type filter hook prerouting priority -280; {ip} daddr @draining meta time < {end} iif != lo fib daddr type local goto sort; }}
}}\n{}",
        own.collect::<String>()
    );
    run_nft(&script)
}

/// The former owner, in the words of `nft`. The cluster knows a node by one address on each network.
fn next_hop(address: &Address, former: IpAddr) -> Result<String, IpError> {
    let fail = |why: &str| IpError::kernel("finding the former owner", io::Error::other(why));
    let four = match (address.ip(), former) {
        (IpAddr::V6(_), IpAddr::V4(four)) => four,
        (IpAddr::V4(_), IpAddr::V6(_)) => {
            return Err(fail("the cluster knows only its IPv6 address"));
        }
        _ => return Ok(former.to_string()),
    };
    let mut route = Route::open()?;
    let link = route.link(address.interface())?;
    let ProbeOutcome::InUse { mac } = probe(&mut route, address.interface(), &[four.into()], None)?
    else {
        return Err(fail("it does not answer ARP"));
    };
    let stand_in = Ipv6Addr::from_bits(STAND_IN.to_bits() | u128::from(four.to_bits()));
    route.add_neighbour(stand_in, mac, link.index)?;
    Ok(format!("{stand_in} device {}", link.index))
}

/// Removes the rules of [`pass_back`].
///
/// # Errors
/// `nft` refuses.
pub fn keep_all(address: IpAddr) -> Result<(), IpError> {
    let family = if address.is_ipv4() { "ip" } else { "ip6" };
    run_nft(&format!("add table {family} {0}\ndelete table {family} {0}\n", table(address)))
}

/// Ends [`pass_back`] before its time, without a program. Older connections are reset from now on.
///
/// # Errors
/// There is no such drain, or no permission.
pub fn stop_passing_back(address: IpAddr) -> Result<(), IpError> {
    let family = if address.is_ipv4() { Family::Ip } else { Family::Ip6 };
    let place = SetPlace { family, table: &table(address), set: "draining" };
    Filter::open(TABLE)?.commit("ending a drain", &[Step::Delete(place, Key::address(address))])
}

fn table(address: IpAddr) -> String {
    format!("wolfpack_drain_{}", address.to_string().replace([':', '.'], "_"))
}
