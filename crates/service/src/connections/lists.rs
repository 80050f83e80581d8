//! Keeps the lists of connections: which addresses are online here, which member has which list,
//! and what is to be tickled when. Pure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use wolfpack_kinds as kinds;
use wolfpack_kinds::sole::Sole;
use wolfpack_types::connections::{CONNECTIONS_MAX, Connection, ConnectionList};
use wolfpack_types::monitor::{MonitorCommand, MonitorEvent, ResourceSpec};
use wolfpack_types::{Instant, NodeId, ResourceId};

use super::Listed;

/// The pauses between the rounds of tickles. A segment may be lost, or a router may not know the
/// new owner yet.
const PAUSES: [Duration; 3] =
    [Duration::from_secs(1), Duration::from_secs(2), Duration::from_secs(6)];
/// Another node's list is forgotten after this, such as when its address was deleted.
const KEPT: Duration = Duration::from_secs(900);
/// Unchanged lists are sent again so often, so that they are kept.
const REFRESH: Duration = Duration::from_secs(300);
/// An address that has gone offline is listed for so long. Its server may outlive it, and then
/// cannot close the connections that were opened since the last list.
const LINGER: Duration = Duration::from_secs(3);
/// By then a new connection is in a list, or closed.
const YOUNG: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Starting { call: u64 },
    Online,
    Stopping { call: u64 },
    Gone { since: Instant },
}

/// An address of this node.
#[derive(Debug)]
struct Own {
    address: IpAddr,
    phase: Phase,
    /// None until it has had a connection: an idle address causes no message.
    listed: Option<Vec<Connection>>,
    /// The members that have this list.
    told: BTreeSet<NodeId>,
    former: Option<Former>,
    drain: Option<Duration>,
    /// Until then the former owner gets the answers to tickles, so the rounds begin again afterwards.
    drain_end: Option<Instant>,
}

impl Own {
    /// Begins the rounds of tickles for these connections, and for those that are being tickled.
    fn reset(&mut self, now: Instant, connections: Vec<Connection>) {
        if connections.is_empty() {
            return;
        }
        let earlier = self.former.take().map(|former| former.connections).unwrap_or_default();
        let connections = union(connections, &earlier, 2 * CONNECTIONS_MAX);
        let count = connections.len();
        let address = self.address;
        tracing::info!("resetting {count} connections to the former owner of {address}");
        self.former = Some(Former { connections, next: now, rounds: 0 });
    }
}

/// The connections of former owners, while they are tickled.
#[derive(Debug)]
struct Former {
    connections: Vec<Connection>,
    next: Instant,
    rounds: usize,
}

/// The lists of this node and of the others.
#[derive(Debug, Default)]
pub(crate) struct Lists {
    own: BTreeMap<ResourceId, Own>,
    /// By sender, so that a late list of a former owner does not replace the present owner's.
    theirs: BTreeMap<(NodeId, IpAddr), (Instant, Vec<Connection>)>,
    /// What each sender has reported in the last moments before its last report, oldest first.
    young: BTreeMap<NodeId, VecDeque<(Instant, IpAddr, Connection)>>,
    pub(super) members: BTreeSet<NodeId>,
    /// The former owner of each address whose older connections are passed back.
    pub(super) drains: BTreeMap<ResourceId, NodeId>,
    refreshed: Instant,
}

impl Lists {
    /// The core gives a monitor this command.
    pub(crate) fn on_command(&mut self, command: &MonitorCommand) {
        match command {
            MonitorCommand::Online { call, resource, .. } => {
                if let Some(address) = address_of(resource) {
                    let phase = Phase::Starting { call: *call };
                    let told = BTreeSet::new();
                    let drain =
                        kinds::announced_address(resource.kind.name(), &resource.properties)
                            .and_then(|p| p.drain);
                    let own = Own {
                        address,
                        phase,
                        listed: None,
                        told,
                        former: None,
                        drain,
                        drain_end: None,
                    };
                    self.own.insert(resource.id, own);
                }
            }
            MonitorCommand::Offline { call, resource } => {
                if let Some(own) = self.own.get_mut(resource) {
                    (own.phase, own.former) = (Phase::Stopping { call: *call }, None);
                }
            }
            // The members keep the last list: what is still open when the address goes is dead.
            MonitorCommand::Terminate { resource, .. } => drop(self.own.remove(resource)),
            _ => {}
        }
    }

    /// Returns whether an address has gone, so that a list is due before its server stops.
    pub(super) fn on_monitor(&mut self, now: Instant, event: &MonitorEvent) -> bool {
        match event {
            MonitorEvent::Done { call, resource, outcome } => {
                let Some(own) = self.own.get_mut(resource) else { return false };
                if own.phase == (Phase::Stopping { call: *call }) {
                    own.phase = Phase::Gone { since: now };
                    return true;
                }
                if own.phase != (Phase::Starting { call: *call }) {
                    return false;
                }
                if outcome.is_err() {
                    self.own.remove(resource);
                    return false;
                }
                own.phase = Phase::Online;
                own.drain_end = own.drain.map(|span| now + span);
                let mut connections = Vec::new();
                self.theirs.retain(|&(_, address), (_, list)| {
                    if address == own.address {
                        connections.append(list);
                    }
                    address != own.address
                });
                for young in self.young.values_mut() {
                    young.retain(|&(_, address, connection)| {
                        if address == own.address {
                            connections.push(connection);
                        }
                        address != own.address
                    });
                }
                own.reset(now, connections);
            }
            MonitorEvent::Terminated { .. } => self.own.clear(),
            _ => {}
        }
        false
    }

    /// Another node has sent a list.
    pub(crate) fn heard(&mut self, now: Instant, from: NodeId, list: ConnectionList) {
        let ConnectionList { address, mut connections } = list;
        self.theirs.remove(&(from, address));
        connections.retain(|connection| connection.client.is_ipv4() == address.is_ipv4());
        // A move can be faster than the former owner's last list.
        let is_online = |own: &&mut Own| own.address == address && own.phase == Phase::Online;
        if let Some(own) = self.own.values_mut().find(is_online) {
            own.reset(now, connections);
            return;
        }
        // Twice a node's limit, because lists of addresses that it has given up are kept for a while.
        let of_sender = self.theirs.iter().filter(|((node, _), _)| *node == from);
        let held: usize = of_sender.map(|(_, (_, list))| list.len()).sum();
        connections.truncate((2 * CONNECTIONS_MAX).saturating_sub(held));
        connections.shrink_to_fit();
        if !connections.is_empty() {
            self.theirs.insert((from, address), (now, connections));
        }
    }

    /// Another node has new connections.
    pub(super) fn opened(&mut self, now: Instant, from: NodeId, list: ConnectionList) {
        let young = self.young.entry(from).or_default();
        let new =
            list.connections.into_iter().filter(|c| c.client.is_ipv4() == list.address.is_ipv4());
        young.extend(new.map(|connection| (now, list.address, connection)));
        let old = young.partition_point(|&(at, ..)| now.since(at) > YOUNG);
        young.drain(..old.max(young.len().saturating_sub(CONNECTIONS_MAX)));
    }

    pub(super) fn runs(&self, address: ResourceId) -> bool {
        self.own.get(&address).is_some_and(|own| !matches!(own.phase, Phase::Gone { .. }))
    }

    /// A session with a node begins: it may be a new instance, or have missed a list.
    pub(crate) fn tell_again(&mut self, node: NodeId) {
        for own in self.own.values_mut() {
            own.told.remove(&node);
        }
    }

    /// Time passes; these are the other members now.
    pub(super) fn tick(&mut self, now: Instant, members: BTreeSet<NodeId>) {
        self.theirs.retain(|_, (heard, _)| now.since(*heard) < KEPT);
        self.young.retain(|_, young| young.back().is_some_and(|&(at, ..)| now.since(at) < KEPT));
        self.own.retain(
            |_, own| !matches!(own.phase, Phase::Gone { since } if now.since(since) >= LINGER),
        );
        if now.since(self.refreshed) >= REFRESH {
            self.refreshed = now;
            self.own.values_mut().for_each(|own| own.told.clear());
        }
        self.members = members;
    }

    /// Forgets the drains that are over. Returns the addresses whose former owner has left the view
    /// before their time: its own side has ended with its lease, so its clients are reset now.
    pub(super) fn end_drains(&mut self, now: Instant) -> Vec<IpAddr> {
        let mut orphaned = Vec::new();
        self.drains.retain(|resource, former| {
            let Some(own) = self.own.get_mut(resource) else { return false };
            if own.phase != Phase::Online || own.drain_end.is_none_or(|end| now >= end) {
                return matches!(own.phase, Phase::Starting { .. });
            }
            let is_member = self.members.contains(former);
            if !is_member {
                own.drain_end = None;
                own.former = own.former.take().map(|rest| Former { next: now, rounds: 0, ..rest });
                orphaned.push(own.address);
            }
            is_member
        });
        orphaned
    }

    /// Each address that is draining, with its former owner.
    pub(super) fn draining(&self) -> impl Iterator<Item = (IpAddr, NodeId)> {
        self.drains.iter().filter_map(|(id, &former)| Some((self.own.get(id)?.address, former)))
    }

    /// The addresses whose connections another member may need.
    pub(super) fn watched(&self) -> BTreeSet<IpAddr> {
        let started = self.own.values().filter(|own| !matches!(own.phase, Phase::Starting { .. }));
        started.filter(|_| !self.members.is_empty()).map(|own| own.address).collect()
    }

    pub(super) fn has_gone_address(&self) -> bool {
        self.own.values().any(|own| matches!(own.phase, Phase::Gone { .. }))
    }

    /// Takes the present connections, and returns the lists that the `idle` members lack.
    pub(super) fn listed(
        &mut self,
        mut listed: Listed,
        idle: impl Fn(NodeId) -> bool,
    ) -> Vec<(NodeId, ConnectionList)> {
        let ready: Vec<NodeId> = self.members.iter().copied().filter(|&node| idle(node)).collect();
        let mut out = Vec::new();
        for own in self.own.values_mut() {
            let Some(mut now) = listed.remove(&own.address) else { continue };
            let before = own.listed.as_deref().unwrap_or_default();
            if own.phase != Phase::Online {
                // Without the address, a client does not learn that its connection was closed.
                now = union(now, before, CONNECTIONS_MAX);
            }
            if before != now {
                own.listed = Some(now);
                own.told.clear();
            }
            let Some(connections) = &own.listed else { continue };
            for &node in ready.iter().filter(|&&node| own.told.insert(node)) {
                let connections = connections.clone();
                out.push((node, ConnectionList { address: own.address, connections }));
            }
        }
        out
    }

    /// The connections that are to be tickled now.
    pub(super) fn due(&mut self, now: Instant) -> Vec<(IpAddr, Vec<Connection>)> {
        let mut out = Vec::new();
        for own in self.own.values_mut() {
            let Some(former) = own.former.take_if(|former| former.next <= now) else { continue };
            out.push((own.address, former.connections.clone()));
            let next = PAUSES.get(former.rounds).map(|&pause| (now + pause, former.rounds + 1));
            let again = own.drain_end.filter(|&end| now < end).map(|end| (end, 0));
            let first = next.into_iter().chain(again).min();
            own.former = first.map(|(next, rounds)| Former { next, rounds, ..former });
        }
        out
    }
}

/// The connections of both lists, sorted, and at most `limit`.
fn union(mut all: Vec<Connection>, more: &[Connection], limit: usize) -> Vec<Connection> {
    all.extend(more);
    all.sort_unstable();
    all.dedup();
    all.truncate(limit);
    all
}

/// The address that a resource of a built-in type puts on this machine.
fn address_of(resource: &ResourceSpec) -> Option<IpAddr> {
    let schema = kinds::built_in(resource.kind.name()).filter(|s| s.traits.address.is_some())?;
    Sole::of(schema, &resource.properties).into_iter().find_map(|sole| match sole {
        Sole::Address(address) => Some(address),
        _ => None,
    })
}

#[cfg(test)]
mod tests;
