//! Finds the servers of a load balancer, checks them, and judges their states.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::thread;

use nix::sys::socket::SockaddrStorage;
use wolfpack_admin::balance::{ServerState, ServerStatus};
use wolfpack_admin::instances::InstanceStatus;
use wolfpack_ipowner::balance::Servers;
use wolfpack_ipowner::{Answer, knock};
use wolfpack_kinds::health::{Check, Probe};
use wolfpack_types::balancer::{BalancerProperties, Mode};
use wolfpack_types::config::Config;
use wolfpack_types::monitor::ResourceSpec;
use wolfpack_types::objects::GroupState;

use crate::kinds::Context;
use crate::kinds::checked::HealthCheck;
use crate::kinds::miss::Miss;

/// Of each server that has been checked: its failures in a row, and why the last one failed.
pub(super) type Failures = BTreeMap<SocketAddr, (u32, String)>;

pub(super) struct Server {
    address: SocketAddr,
    weight: u16,
    is_drained: bool,
    /// What is known without a check.
    verdict: Option<(ServerState, String)>,
}

fn bits(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => ip.to_bits().into(),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

fn is_neighbour(server: IpAddr) -> bool {
    let read = |a: SockaddrStorage| match server {
        IpAddr::V4(_) => Some(bits(a.as_sockaddr_in()?.ip().into())),
        IpAddr::V6(_) => Some(bits(a.as_sockaddr_in6()?.ip().into())),
    };
    nix::ifaddrs::getifaddrs().map_or(true, |interfaces| {
        let mut networks = interfaces.filter_map(|i| Some((read(i.address?)?, read(i.netmask?)?)));
        networks.any(|(own, mask)| (own ^ bits(server)) & mask == 0)
    })
}

pub(super) fn servers(
    p: &BalancerProperties,
    instances: &[InstanceStatus],
    config: &Config,
) -> Vec<Server> {
    let is_node =
        |ip| config.nodes.values().flat_map(|node| node.addresses.values()).any(|own| *own == ip);
    let named = p.servers.iter().map(|&(address, weight)| {
        let bar = match p.mode {
            Mode::Direct | Mode::Gateway if is_node(address.ip()) => {
                Some("a node can be a server only with mode=nat")
            }
            Mode::Direct if !is_neighbour(address.ip()) => {
                Some("mode=direct needs it on a network of this node")
            }
            _ => None,
        };
        Server {
            address,
            weight,
            is_drained: p.drains(address, ""),
            verdict: bar.map(|why| (ServerState::Down, why.into())),
        }
    });
    let nodes = instances.iter().filter_map(|i| {
        let own = *p.addresses.first()?;
        let configured =
            config.nodes.values().filter(|n| n.name == i.node).flat_map(|n| n.addresses.values());
        let all = i.addresses.iter().chain(configured).filter(|ip| ip.is_ipv4() == own.is_ipv4());
        let address = SocketAddr::new(*all.min_by_key(|ip| bits(**ip) ^ bits(own))?, p.server_port);
        let state = if i.expected { ServerState::Down } else { ServerState::Drained };
        let verdict = (i.state != GroupState::Online)
            .then(|| (state, format!("its instance on {} is {}", i.node, i.state)));
        let server = Server { address, weight: 1, is_drained: p.drains(address, &i.node), verdict };
        p.servers.iter().all(|(named, _)| *named != address).then_some(server)
    });
    named.chain(nodes).collect()
}

fn ask(
    p: &BalancerProperties,
    server: SocketAddr,
    spec: &ResourceSpec,
    context: &Arc<Context>,
) -> Result<(), Miss> {
    let Some(check) = &p.check else { return Ok(()) };
    let place = check.port.map_or(server, |port| SocketAddr::new(server.ip(), port));
    let Some((scheme, path)) = &check.http else {
        return TcpStream::connect_timeout(&place, p.timeout)
            .map(drop)
            .map_err(|e| Miss::Dead(e.kind().to_string()));
    };
    let probe = Probe::Network(format!("{scheme}://{place}{path}").into());
    HealthCheck::new(
        Check { probe, timeout: p.timeout, failures: p.failures, is_lenient: false },
        spec,
        context,
        &[],
    )
    .run()
}

/// Checks all at once. Also returns why a check could not run, which says nothing about its server.
pub(super) fn round(
    p: &BalancerProperties,
    servers: &[Server],
    former: &Failures,
    (spec, context): (&ResourceSpec, &Arc<Context>),
) -> (Failures, Option<String>) {
    let mut all = Failures::new();
    let mut trouble = None;
    thread::scope(|scope| {
        let start = |address| {
            (
                address,
                thread::Builder::new().spawn_scoped(scope, move || ask(p, address, spec, context)),
            )
        };
        let checks: Vec<_> =
            servers.iter().filter(|s| s.verdict.is_none()).map(|s| start(s.address)).collect();
        for (address, check) in checks {
            let outcome = check.ok().and_then(|check| check.join().ok());
            let entry = match (
                outcome.unwrap_or_else(|| Err(Miss::Unknown("there is no thread for it".into()))),
                former.get(&address),
            ) {
                (Ok(()), _) => (0, String::new()),
                (Err(Miss::Unknown(why)), known) => {
                    trouble = Some(format!("its check cannot run: {why}"));
                    known.cloned().unwrap_or_default()
                }
                // The first reason stays, because each new one is written to the database.
                (Err(_), Some(down)) if down.0 >= p.failures => down.clone(),
                (Err(miss), known) => (
                    known.map_or(u32::MAX, |(count, _)| count + 1),
                    format!("{:.200}", miss.into_reason()),
                ),
            };
            all.insert(address, entry);
        }
    });
    (all, trouble)
}

/// The servers whose machines answer a SYN to the port of the check, each with whether it is accepted.
pub(in crate::kinds) fn answering(
    p: &BalancerProperties,
    servers: impl Iterator<Item = SocketAddr>,
) -> BTreeMap<SocketAddr, bool> {
    let port = p.check.as_ref().and_then(|check| check.port);
    thread::scope(|scope| {
        let start = |server: SocketAddr| {
            let place = SocketAddr::new(server.ip(), port.unwrap_or_else(|| server.port()));
            (
                server,
                thread::Builder::new()
                    .spawn_scoped(scope, move || knock(place).unwrap_or(Answer::Silent)),
            )
        };
        let answers = Vec::from_iter(servers.map(start))
            .into_iter()
            .map(|(server, asked)| (server, asked.ok().and_then(|asked| asked.join().ok())));
        answers
            .filter(|(_, answer)| *answer != Some(Answer::Silent))
            .map(|(server, answer)| (server, answer == Some(Answer::Accepted)))
            .collect()
    })
}

/// What people see, and what the kernel gets.
pub(super) fn judge(
    p: &BalancerProperties,
    servers: &[Server],
    failures: &Failures,
) -> (Vec<ServerStatus>, Servers) {
    let mut shown = Vec::new();
    let mut used = Servers::new();
    for server in servers {
        let (state, why) =
            server.verdict.clone().unwrap_or_else(|| match failures.get(&server.address) {
                None => (ServerState::Down, "it has not been checked yet".into()),
                Some((count, why)) if *count >= p.failures => (ServerState::Down, why.clone()),
                Some(_) => (ServerState::Up, String::new()),
            });
        if state == ServerState::Up {
            used.push((server.address, if server.is_drained { 0 } else { server.weight }));
        }
        let state = if server.is_drained { ServerState::Drained } else { state };
        shown.push(ServerStatus {
            address: server.address.to_string(),
            weight: server.weight,
            state,
            why,
        });
    }
    if let Some(fallback) = p.fallback
        && used.iter().all(|(_, weight)| *weight == 0)
    {
        used.retain(|(address, _)| *address != fallback);
        used.push((fallback, 1));
        shown.retain(|server| server.address != fallback.to_string());
        shown.push(ServerStatus {
            address: fallback.to_string(),
            weight: 1,
            state: ServerState::Fallback,
            why: String::new(),
        });
    }
    (shown, used)
}

/// What the former owner knew, so that the buckets stay as they were.
pub(super) fn inherited(stored: &[ServerStatus]) -> Failures {
    let one = |s: &ServerStatus| {
        Some((
            s.address.parse().ok()?,
            (if s.why.is_empty() { 0 } else { u32::MAX }, s.why.clone()),
        ))
    };
    stored.iter().filter(|s| s.state != ServerState::Fallback).filter_map(one).collect()
}
