//! The scripts for `nft` that make and remove a balancer's table. Pure.
//!
//! With translation, connection tracking keeps a connection with its server. It cannot follow a `direct`
//! one, of which it would see only half, so each server has a set of its connections. One that is in no
//! set goes by its bucket, which is how it survives a change of the owner.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use wolfpack_types::balancer::{BalancerProperties, Mode};
use wolfpack_types::interfaces::Subnet;

use super::Servers;
use super::buckets::{BUCKETS, fill};

/// Of each server. Further connections go by their buckets.
const REMEMBERED_MAX: u32 = 1 << 18;

fn is_v6(addresses: &[IpAddr]) -> bool {
    addresses.iter().any(IpAddr::is_ipv6)
}

/// The family of a table, and the type of its addresses.
fn family(addresses: &[IpAddr]) -> (&'static str, &'static str) {
    if is_v6(addresses) { ("ip6", "ipv6_addr") } else { ("ip", "ipv4_addr") }
}

fn list(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}

/// Of its chain and its set.
fn name(server: SocketAddr) -> String {
    format!("s{}", server.to_string().replace([':', '[', ']'], "_"))
}

pub(super) fn table(
    table: &str,
    p: &BalancerProperties,
    servers: &Servers,
    former: &Servers,
) -> String {
    let (ip, kind) = family(&p.addresses);
    let protocol = if p.is_udp { "udp" } else { "tcp" };
    // Without `fib` the filter has no rules before translation, and then these must fail too.
    let ours = format!("{ip} daddr @addresses {protocol} dport {} fib daddr type local", p.port);
    let hashed = format!("{ip} saddr{}", if p.by_client { "" } else { " . th sport" });
    let buckets = list(
        fill(servers)
            .into_iter()
            .enumerate()
            .map(|(n, server)| format!("{n}: goto {}", name(server))),
    );
    let pick = match () {
        () if !buckets.is_empty() => {
            format!("jhash {hashed} mod {BUCKETS} seed 1 vmap {{ {buckets} }}")
        }
        () if p.is_udp => "reject".into(),
        () => "reject with tcp reset".into(),
    };
    let chains = if p.mode == Mode::Direct {
        direct(p, &ours, servers)
    } else {
        translated(p, &ours, protocol, servers)
    };
    let addresses = list(p.addresses.iter().map(IpAddr::to_string));
    let is_new = |server: &SocketAddr| {
        p.mode == Mode::Direct && former.iter().all(|(known, _)| known != server)
    };
    let new = servers.iter().map(|(server, _)| *server).filter(is_new);
    let forgotten = new
        .map(|server| format!("flush set {ip} {table} {}\n", name(server)))
        .collect::<Vec<_>>()
        .concat();
    format!(
        "add table {ip} {table}\nflush table {ip} {table}
add set {ip} {table} addresses {{ type {kind}; }}\nflush set {ip} {table} addresses\ntable {ip} {table} {{
set addresses {{ type {kind}; elements = {{ {addresses} }}; }}
chain pick {{ {pick}; }}\n{chains}}}\n{forgotten}"
    )
}

/// Matches the connections that the balancer has translated.
fn tracked(p: &BalancerProperties) -> String {
    let (ip, _) = family(&p.addresses);
    let protocol = if p.is_udp { "udp" } else { "tcp" };
    format!(
        "meta l4proto {protocol} ct original {ip} daddr @addresses ct original proto-dst {} ct status dnat",
        p.port
    )
}

/// A server answers the clients of its own subnet past its gateway, so those must appear as this node.
pub(super) fn neighbours(
    table: &str,
    p: &BalancerProperties,
    servers: &Servers,
    own: &[Subnet],
) -> String {
    let (ip, _) = family(&p.addresses);
    let tracked = tracked(p);
    let subnets = BTreeSet::from_iter(
        servers
            .iter()
            .filter_map(|(server, _)| own.iter().find(|subnet| subnet.contains(server.ip()))),
    );
    let rule = |subnet| {
        format!(
            "add rule {ip} {table} leaving {ip} saddr {subnet} {ip} daddr {subnet} {tracked} masquerade\n"
        )
    };
    subnets.into_iter().map(rule).collect()
}

fn translated(p: &BalancerProperties, ours: &str, protocol: &str, servers: &Servers) -> String {
    let (ip, _) = family(&p.addresses);
    let tracked = tracked(p);
    let masked = if p.mode == Mode::Nat { "" } else { "fib saddr type local" };
    let chains = format!(
        "chain arriving {{ type nat hook prerouting priority -100; {ours} goto pick; }}
chain local {{ type nat hook output priority -100; {ours} goto pick; }}
chain leaving {{ type nat hook postrouting priority 100; {tracked} {masked} masquerade; }}
chain answers {{ type filter hook postrouting priority 110; {ip} saddr @addresses {tracked} fib saddr type != local drop; }}\n"
    );
    let one = |server: SocketAddr| {
        format!("chain {} {{ meta l4proto {protocol} dnat to {server}; }}\n", name(server))
    };
    servers.iter().fold(chains, |all, (server, _)| all + &one(*server))
}

fn direct(p: &BalancerProperties, ours: &str, servers: &Servers) -> String {
    let (ip, kind) = family(&p.addresses);
    let flow = format!("{ip} saddr . th sport . {ip} daddr");
    let set = |name: &str| {
        format!(
            "set {name} {{ type {kind} . inet_service . {kind}; flags dynamic, timeout; size {REMEMBERED_MAX}; }}\n"
        )
    };
    let each = |rule: &dyn Fn(&str, IpAddr) -> String| {
        servers.iter().map(|(s, _)| rule(&name(*s), s.ip())).collect::<String>()
    };
    let own = each(&|s, address| {
        format!(
            "{}chain {s} {{ dup to {address}
tcp flags & (syn | ack) == ack {flow} != @closed update @{s} {{ {flow} timeout 15m }} drop
update @{s} {{ {flow} timeout 30s }}; drop; }}\n",
            set(s)
        )
    });
    let known = each(&|s, _| format!("{flow} @{s} goto {s}; "));
    let forget = each(&|s, _| format!("delete @{s} {{ {flow} }}; "));
    // A router's complaint about a large packet is for one of the servers.
    let too_big = if is_v6(&p.addresses) {
        "icmpv6 type packet-too-big"
    } else {
        "icmp type destination-unreachable icmp code frag-needed"
    };
    let closed = set("closed");
    let everyone = each(&|_, address| format!("dup to {address}; "));
    format!(
        "{closed}{own}chain everyone {{ {everyone}}}
chain opening {{ delete @closed {{ {flow} }}; {forget}goto pick; }}
chain lookup {{ tcp flags & (syn | ack) == syn goto opening
tcp flags & (fin | rst) != 0 update @closed {{ {flow} timeout 30s }}; {known}goto pick; }}
chain untrack {{ type filter hook prerouting priority -290; {ours} notrack; }}
chain incoming {{ type filter hook input priority 50; {ours} goto lookup
{ip} daddr @addresses {too_big} limit rate 100/second goto everyone; }}\n"
    )
}

pub(super) fn no_resets(address: IpAddr, port: u16) -> String {
    let (ip, kind) = family(&[address]);
    let table = format!("{ip} wolfpack_spared");
    let element = format!("ports {{ {address} . {port} }}");
    format!(
        "add table {table}\nflush table {table}\ntable {table} {{
set ports {{ type {kind} . inet_service; timeout 1m; }}
chain output {{ type filter hook output priority 0; tcp flags == rst {ip} saddr . tcp sport @ports drop; }}
}}\nadd element {table} {element}\ndelete element {table} {element}\nadd element {table} {element}\n"
    )
}

pub(super) fn removal(table: &str, p: &BalancerProperties) -> String {
    let (ip, _) = family(&p.addresses);
    let spared = p
        .addresses
        .iter()
        .filter(|_| p.keeps_connections())
        .map(|&address| no_resets(address, p.port));
    format!("{}add table {ip} {table}\ndelete table {ip} {table}\n", spared.collect::<String>())
}
