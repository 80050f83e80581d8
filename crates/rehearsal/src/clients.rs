//! The clients' path to a group: over the network to its owner, and through the firewall of each node.
//! These findings only warn, because a node is not a client.

mod migration;
mod routes;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use anyhow::{Context, Result};
use ipnet::IpNet;
use nix::net::if_::{if_indextoname, if_nametoindex};
use serde::{Deserialize, Serialize};
use wolfpack_admin::rehearsal::{Drift, DriftCode, Report};
use wolfpack_ipowner::{Answer, knock, source_for};

use crate::firewall::{Passed, Question, Target};
use crate::machine::sockets::{Socket, interface_with};
use crate::machine::{Machine, answers};
use crate::subject::{Address, Subject};

const ADDRESSES_MAX: usize = 8;
const PORTS_MAX: usize = 12;
/// Clients that no rule names. Their packets exist only in the copy of a firewall.
const STRANGERS: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(198, 51, 100, 77)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0x77)),
];

/// A port at an address of the group.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Port {
    address: SocketAddr,
    is_udp: bool,
    /// False: it is the cluster's own, and only shows whether packets reach the address.
    is_offered: bool,
    /// The sample of clients and nodes that the owner's firewall admits. None: that is not known.
    admitted: Option<BTreeSet<IpAddr>>,
}

/// The ports at a standby's own address that should answer the owner, each with whether its firewall is known
/// to admit that.
pub(crate) type Invitations = Vec<(SocketAddr, bool)>;

impl Port {
    /// Its place, if clients connect to it.
    pub(crate) fn for_clients(&self) -> Option<SocketAddr> {
        (self.is_offered && !self.is_udp).then_some(self.address)
    }

    const fn target(&self) -> Target {
        Target { address: self.address, is_udp: self.is_udp }
    }
}

fn name(Target { address, is_udp }: Target) -> String {
    format!("port {}/{}", address.port(), if is_udp { "udp" } else { "tcp" })
}

fn subnet(address: &Address) -> IpNet {
    IpNet::new(address.ip, address.prefix).unwrap_or_else(|_| address.ip.into())
}

pub(crate) struct Clients<'a> {
    pub(crate) machine: &'a mut Machine,
    pub(crate) subject: &'a Subject<'a>,
    pub(crate) report: &'a mut Report,
}

impl Clients<'_> {
    fn warn(&mut self, code: DriftCode, node: &str, thing: String, what: String, remedy: &str) {
        self.report.findings.push(Drift::new(code, node, thing, what, remedy.into()));
    }

    /// A node's own address beside one of the group's.
    fn address_of(&self, node: &str, beside: &Address) -> Option<IpAddr> {
        let config = &self.machine.config;
        let network = config.networks.iter().find(|network| network.name == beside.network)?;
        let own =
            config.nodes.values().find(|known| known.name == node)?.addresses.get(&network.id)?;
        Some(*own).filter(|ip| ip.is_ipv4() == beside.ip.is_ipv4())
    }

    fn sample_of_clients(&mut self, address: &Address) -> BTreeSet<IpAddr> {
        let nodes = BTreeSet::from_iter(
            self.machine.config.nodes.values().flat_map(|node| node.addresses.values().copied()),
        );
        let is_usable = |ip: IpAddr| {
            let is_ordinary = match ip {
                IpAddr::V4(ip) => (1..224).contains(&ip.octets()[0]) && !ip.is_loopback(),
                IpAddr::V6(ip) => (0x2000..0xfe00).contains(&ip.segments()[0]),
            };
            let is_server = self.subject.forwards.iter().any(|forward| forward.server.ip() == ip);
            is_ordinary
                && ip.is_ipv4() == address.ip.is_ipv4()
                && !nodes.contains(&ip)
                && !self.subject.has_address(ip)
                && !is_server
        };
        let mut all = self.machine.firewall.named_sources(&is_usable);
        all.extend(subnet(address).hosts().rev().take(8).find(|&ip| is_usable(ip)));
        all.extend(STRANGERS.into_iter().filter(|&ip| is_usable(ip)));
        all
    }

    /// None: the report says why the firewall cannot be asked.
    fn ask(
        &mut self,
        network: &str,
        sources: BTreeSet<IpAddr>,
        targets: BTreeSet<Target>,
        server: Option<SocketAddr>,
    ) -> Option<Passed> {
        let ask = || -> Result<Passed> {
            let network = self
                .machine
                .config
                .networks
                .iter()
                .find(|known| known.name == network)
                .context("it lacks the network")?;
            // Rules know an interface only by its first name.
            let interface = if_indextoname(if_nametoindex(&*network.interface)?)?
                .to_string_lossy()
                .into_owned();
            let towards = |server| {
                source_for(server)
                    .ok()
                    .and_then(interface_with)
                    .unwrap_or_else(|| interface.clone())
            };
            let onward = server.map(|server| (server, towards(server)));
            self.machine.firewall.ask(&Question { interface, sources, targets, onward })
        };
        let error = match ask() {
            Ok(passed) => return Some(passed),
            Err(error) => error,
        };
        let node = self.machine.config.name.clone();
        let what = format!("node '{node}' cannot try its firewall: {:.300}", format!("{error:#}"));
        let remedy =
            "repair that, or acknowledge this and test the clients' path with 'wolfpack drill'";
        self.warn(DriftCode::PartlyRehearsed, &node, "firewall".into(), what, remedy);
        None
    }

    /// On the owner. `own`: the sockets of the group's processes.
    pub(crate) fn offered(&mut self, own: &[Socket]) -> Vec<Port> {
        let mut ports = Vec::new();
        let node = self.machine.config.name.clone();
        for address in self.subject.addresses.iter().take(ADDRESSES_MAX) {
            let at = |port, is_udp| Target { address: SocketAddr::new(address.ip, port), is_udp };
            // A socket of IPv6 may or may not serve IPv4.
            let is_dual = |socket: &Socket| {
                socket.local.is_ipv6()
                    && !socket.is_udp
                    && knock(at(socket.local.port(), false).address)
                        .is_ok_and(|a| a == Answer::Accepted)
            };
            let wide = own.iter().filter(|socket| {
                socket.local.ip().is_unspecified()
                    && (socket.local.is_ipv4() == address.ip.is_ipv4() || is_dual(socket))
            });
            // Time and name servers bind their UDP ports to every address that appears.
            let bound = self.machine.sockets().listeners.iter().filter(|socket| {
                socket.local.ip() == address.ip && (!socket.is_udp || own.contains(socket))
            });
            let offered = wide
                .chain(bound)
                .map(|socket| at(socket.local.port(), socket.is_udp))
                .chain(self.subject.ports.iter().map(|&port| at(port, false)));
            let offered =
                BTreeSet::from_iter(BTreeSet::from_iter(offered).into_iter().take(PORTS_MAX));
            let mut targets = offered.clone();
            if offered.iter().all(|target| target.is_udp) {
                targets.insert(at(self.machine.config.port, false));
            }
            let mut sources = self.sample_of_clients(address);
            let others = self.machine.config.nodes.values().filter(|other| other.name != node);
            sources.extend(others.filter_map(|other| self.address_of(&other.name, address)));
            let passed = self.ask(&address.network, sources, targets.clone(), None);
            for target in targets {
                let passed = if self.machine.firewall.translates(target.address.port()) {
                    None
                } else {
                    passed.as_ref()
                };
                let admitted = passed.map(|all| {
                    all.iter().filter(|(to, _)| *to == target).map(|(_, from)| *from).collect()
                });
                ports.push(Port {
                    address: target.address,
                    is_udp: target.is_udp,
                    is_offered: offered.contains(&target),
                    admitted,
                });
            }
        }
        // One closed port among open ones is usually meant to be closed.
        let is_closed = |port: &&Port| {
            port.admitted.as_ref().is_some_and(|all| all.iter().all(|&ip| self.machine.is_node(ip)))
        };
        let (closed, open): (Vec<&Port>, Vec<_>) =
            ports.iter().filter(|port| port.is_offered).partition(is_closed);
        if let Some(target) = closed.first().filter(|_| open.is_empty()).map(|port| port.target()) {
            let what = format!(
                "the firewall of node '{node}' has {} closed for all clients",
                name(target)
            );
            self.warn(
                DriftCode::PortClosed,
                &node,
                name(target),
                what,
                &self.machine.firewall.remedy(target, false),
            );
        } else if let Some((port, socket)) =
            ports.first().zip(own.iter().find(|socket| !socket.is_udp))
            && open.is_empty()
            && self.subject.forwards.is_empty()
        {
            let ip = port.address.ip();
            let local = socket.local;
            let what = format!(
                "nothing listens at {ip} on node '{node}': the application listens at {local}"
            );
            self.warn(
                DriftCode::PortClosed,
                &node,
                format!("address {ip}"),
                what,
                "have the application listen on the group's address, or on all",
            );
        }
        ports
    }

    /// On every node. Of an address without a known port, only the cluster's own port can be tried: a
    /// firewall that admits it at the node's address alone treats the two addresses differently.
    pub(crate) fn try_bare_addresses(&mut self, ports: &[Port]) {
        let node = self.machine.config.name.clone();
        if self.subject.forwards.is_empty() {
            for address in self.subject.addresses.iter() {
                let mut there = ports.iter().filter(|port| port.address.ip() == address.ip);
                let bare = there.clone().next().filter(|_| there.all(|port| !port.is_offered));
                let Some((shared, own)) =
                    bare.map(Port::target).zip(self.address_of(&node, address))
                else {
                    continue;
                };
                let own = Target { address: SocketAddr::new(own, shared.address.port()), ..shared };
                let mut sources = self.sample_of_clients(address);
                sources.extend(
                    self.subject.peers.iter().filter_map(|peer| self.address_of(peer, address)),
                );
                let passed = self.ask(&address.network, sources, [shared, own].into(), None);
                if passed.is_some_and(|all| !all.is_empty() && all.iter().all(|(to, _)| *to == own))
                {
                    let ip = address.ip;
                    let what = format!(
                        "the firewall of node '{node}' drops packets for {ip} that it admits for the node's own address"
                    );
                    let remedy =
                        "admit the group's address too; 'nft list ruleset' there shows the rules";
                    self.warn(DriftCode::PortClosed, &node, format!("address {ip}"), what, remedy);
                }
            }
        }
    }

    /// On a standby whose server runs already, and must listen where the owner's does.
    pub(crate) fn try_listeners(&mut self, owner: &str, ports: &[Port]) {
        let node = self.machine.config.name.clone();
        for place in ports.iter().filter_map(Port::for_clients) {
            let all = self.machine.sockets().listeners.iter();
            let mut at_port =
                all.filter(|socket| !socket.is_udp && socket.local.port() == place.port());
            // Without any, the server is stopped, or the port is that of a part which runs on the owner alone.
            let Some(local) = at_port.clone().next().map(|socket| socket.local) else { continue };
            if !at_port.any(|socket| socket.local.ip().is_unspecified() || socket.local == place) {
                let what = format!(
                    "node '{node}' listens at {local}, but not at {place} as '{owner}' does"
                );
                let remedy = "restart the server there, so that it reads its present configuration";
                self.warn(DriftCode::PortClosed, &node, format!("address {place}"), what, remedy);
            }
        }
    }

    /// The command that opens a port of this node, if its firewall admits no client on any network.
    pub(crate) fn remedy_if_closed(&mut self, port: u16) -> Option<String> {
        let config = self.machine.config.clone();
        let mut remedy = None;
        for network in &config.networks {
            let Some(&ip) = config.nodes.get(&config.me)?.addresses.get(&network.id) else {
                continue;
            };
            let prefix = if ip.is_ipv4() { 24 } else { 64 };
            let own = Address { ip, prefix, network: network.name.clone(), drain: None };
            let target = Target { address: SocketAddr::new(ip, port), is_udp: false };
            let sources = self.sample_of_clients(&own);
            if !self.ask(&network.name, sources, [target].into(), None)?.is_empty() {
                return None;
            }
            remedy = Some(self.machine.firewall.remedy(target, false));
        }
        remedy
    }

    /// On every node.
    pub(crate) fn try_forwarding(&mut self) {
        let node = self.machine.config.name.clone();
        for forward in &self.subject.forwards {
            let Some(address) = self
                .subject
                .addresses
                .iter()
                .find(|address| address.ip.is_ipv4() == forward.server.is_ipv4())
            else {
                continue;
            };
            let sources = self.sample_of_clients(address);
            let target = Target {
                address: SocketAddr::new(address.ip, forward.port),
                is_udp: forward.is_udp,
            };
            match self
                .ask(&address.network, sources, [target].into(), Some(forward.server))
                .map(|passed| passed.is_empty())
            {
                Some(true) => {
                    let what = format!(
                        "the firewall of node '{node}' does not forward {} to server {}",
                        name(target),
                        forward.server
                    );
                    let remedy = self
                        .machine
                        .firewall
                        .remedy(Target { address: forward.server, ..target }, true);
                    self.warn(DriftCode::PortClosed, &node, name(target), what, &remedy);
                }
                Some(false) => {
                    self.report.proved.push(format!("the firewall forwards {}", name(target)))
                }
                None => {}
            }
        }
    }

    /// On a standby.
    pub(crate) fn try_ports(&mut self, owner: &str, ports: &[Port]) -> Invitations {
        let mut invitations = Invitations::new();
        let node = self.machine.config.name.clone();
        for address in &self.subject.addresses {
            let ports = Vec::from_iter(ports.iter().filter(|port| port.address.ip() == address.ip));
            let reached = self.reach(owner, address, &ports);
            let offered = Vec::from_iter(ports.into_iter().filter(|port| port.is_offered));
            let own = self.address_of(&node, address);
            let owners = self.address_of(owner, address);
            let at_own = |port: &Port| {
                Some(Target {
                    address: SocketAddr::new(own?, port.address.port()),
                    ..port.target()
                })
            };
            let clients = BTreeSet::from_iter(
                offered
                    .iter()
                    .flat_map(|port| port.admitted.iter().flatten())
                    .copied()
                    .filter(|&ip| !self.machine.is_node(ip)),
            );
            if clients.is_empty() {
                self.report.unknown.extend(offered.iter().map(|port| {
                    format!("whether the firewall would admit clients to {}", name(port.target()))
                }));
                continue;
            }
            let targets = offered
                .iter()
                .flat_map(|port| at_own(port).into_iter().chain([port.target()]))
                .collect();
            let passed = self.ask(
                &address.network,
                clients.iter().copied().chain(owners).collect(),
                targets,
                None,
            );
            for port in offered {
                passed.iter().for_each(|passed| self.compare(owner, port, &clients, passed));
                // A filter in front of the nodes shows only to real packets, and should treat the nodes alike.
                let Some((target, from)) = at_own(port).zip(owners) else {
                    continue;
                };
                if !reached.contains(&port.address) || port.is_udp {
                    continue;
                }
                let admits = passed.as_ref().map(|passed| passed.contains(&(target, from)));
                if admits != Some(false) && answers(SocketAddr::new(from, target.address.port())) {
                    invitations.push((target.address, admits.is_some()));
                }
            }
        }
        invitations
    }

    fn compare(&mut self, owner: &str, port: &Port, clients: &BTreeSet<IpAddr>, passed: &Passed) {
        let node = self.machine.config.name.clone();
        let target = port.target();
        let expected = port.admitted.iter().flat_map(|all| all.intersection(clients));
        let (admitted, refused): (Vec<IpAddr>, Vec<_>) =
            expected.partition(|&&ip| passed.contains(&(target, ip)));
        let whom = match refused.iter().find(|ip| !STRANGERS.contains(ip)) {
            _ if refused.is_empty() => {
                return self
                    .report
                    .proved
                    .push(format!("the firewall admits the owner's clients to {}", name(target)));
            }
            _ if admitted.is_empty() => "the clients".into(),
            Some(ip) => format!("clients such as {ip}"),
            None => "clients of other networks".into(),
        };
        let what = format!(
            "the firewall of node '{node}' has {} closed for {whom} that '{owner}' admits",
            name(target)
        );
        self.warn(
            DriftCode::PortClosed,
            &node,
            name(target),
            what,
            &self.machine.firewall.remedy(target, false),
        );
    }

    /// Returns the ports that answer.
    fn reach(&mut self, owner: &str, address: &Address, ports: &[&Port]) -> BTreeSet<SocketAddr> {
        let mut reached = BTreeSet::new();
        let node = self.machine.config.name.clone();
        for port in ports.iter().filter(|port| !port.is_udp && !self.subject.is_cut_off) {
            let to = port.address;
            let place = if port.is_offered { to.to_string() } else { to.ip().to_string() };
            // A server of a direct balancer has the address itself.
            let Some(from) = source_for(to).ok().filter(|from| *from != to.ip()) else {
                self.report
                    .unknown
                    .push(format!("whether {place} answers: this node has no route to it"));
                continue;
            };
            let admitted = if Some(from) == self.address_of(&node, address) {
                port.admitted.as_ref()
            } else {
                None
            };
            if port.admitted.as_ref().is_some_and(BTreeSet::is_empty)
                || admitted.is_some_and(|all| !all.contains(&from))
            {
                self.report.unknown.push(format!("whether {place} answers clients: the owner's firewall has it closed for this node"));
                continue;
            }
            let owner_answers = || {
                self.address_of(owner, address)
                    .is_some_and(|ip| answers(SocketAddr::new(ip, self.machine.config.port)))
            };
            match knock(to) {
                Ok(answer)
                    if answer == Answer::Accepted
                        || answer == Answer::Refused && !port.is_offered =>
                {
                    self.report.proved.push(format!("{place} on the owner answers this node"));
                    reached.insert(to);
                }
                Ok(_)
                    if port.is_offered && subnet(address).contains(&from)
                        || admitted.is_some() && owner_answers() =>
                {
                    let verdict = if admitted.is_some() {
                        "although its firewall admits that"
                    } else {
                        "and its firewall does not show whether clients fare better"
                    };
                    let what = format!(
                        "{place} on node '{owner}' does not answer node '{node}', {verdict}"
                    );
                    let remedy = "try it from a client; a router, a provider's filter or another machine may get the packets";
                    self.warn(
                        DriftCode::Unreachable,
                        owner,
                        format!("address {place}"),
                        what,
                        remedy,
                    );
                }
                _ => self
                    .report
                    .unknown
                    .push(format!("whether {place} answers clients: this node cannot ask it")),
            }
        }
        reached
    }

    /// On the owner.
    pub(crate) fn visit(&mut self, node: &str, invitations: &Invitations) {
        if self.subject.is_cut_off {
            return;
        }
        let migration =
            self.subject.has_guest.then(|| wolfpack_guests::port::number(&self.machine.config));
        let (for_guest, for_clients): (Invitations, Invitations) =
            invitations.iter().partition(|(address, _)| Some(address.port()) == migration);
        self.visit_for_migration(node, &for_guest);
        for (address, is_admitted) in for_clients {
            let port = name(Target { address, is_udp: false });
            if knock(address).is_ok_and(|answer| answer == Answer::Silent)
                && answers(SocketAddr::new(address.ip(), self.machine.config.port))
            {
                let cause = if is_admitted {
                    "a filter in front of it"
                } else {
                    "a firewall whose rules cannot be tried"
                };
                let what = format!(
                    "{port} of node '{node}' is closed for the owner by {cause}; whether for clients too is not known"
                );
                self.warn(
                    DriftCode::PortClosed,
                    node,
                    port,
                    what,
                    "open it as for the owner: in its firewall, the hypervisor's or the provider's",
                );
            }
        }
    }
}
