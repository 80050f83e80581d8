//! Lets no new connection fail in a planned move. Both nodes drop and keep its SYN, and the former owner
//! repeats them all when the group serves again. Pure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use wolfpack_ipowner::{Mac, Syn};
use wolfpack_types::connections::Connection;
use wolfpack_types::{Instant, NodeId, ResourceId};

/// The newest so many are kept, over all addresses: 200 kB.
const SYNS_MAX: usize = 2_000;
/// A move that takes longer is forgotten.
const MOVE_MAX: Duration = Duration::from_mins(1);
/// Some clients follow the announcement late. And the kernel defers for so long, which must be ended
/// if the group fails back meanwhile.
const AFTERWARDS: Duration = wolfpack_ipowner::DEFERRED_MAX;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Defer(IpAddr),
    /// Ends that, and has [`Moves::hand_over`] called once the last dropped SYN is known.
    Admit(Home),
    Repeat {
        interface: String,
        to: Mac,
        packets: Vec<Vec<u8>>,
    },
}

/// An announced address of this node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Home {
    pub(crate) address: IpAddr,
    pub(crate) interface: String,
}

#[derive(Debug)]
enum Side {
    Leaving { interface: String },
    Left { interface: String, to: Mac },
    Expected,
    Arriving,
}

#[derive(Debug)]
struct Move {
    side: Side,
    partner: NodeId,
    until: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Moves {
    /// By the name that their group had at their start.
    homes: BTreeMap<String, BTreeMap<ResourceId, Home>>,
    moves: BTreeMap<IpAddr, Move>,
    syns: VecDeque<Syn>,
    pub(super) steps: Vec<Step>,
}

impl Moves {
    /// An address starts here. Returns the node from which a planned move brings it.
    pub(super) fn start(&mut self, group: &str, id: ResourceId, home: Home) -> Option<NodeId> {
        let address = home.address;
        self.homes.entry(group.into()).or_default().insert(id, home);
        let known = self.moves.get_mut(&address).filter(|m| matches!(m.side, Side::Expected))?;
        known.side = Side::Arriving;
        self.steps.push(Step::Defer(address));
        Some(known.partner)
    }

    /// A group begins to stop. Returns the addresses that the next owner is to expect.
    pub(super) fn leave(&mut self, now: Instant, group: &str, to: NodeId) -> Vec<IpAddr> {
        let homes = self.homes.get(group).into_iter().flat_map(BTreeMap::values).cloned();
        let leave = |Home { address, interface }| {
            let side = Side::Leaving { interface };
            self.moves.insert(address, Move { side, partner: to, until: now + MOVE_MAX });
            self.steps.push(Step::Defer(address));
            address
        };
        homes.map(leave).collect()
    }

    pub(super) fn expect(&mut self, now: Instant, from: NodeId, address: IpAddr) {
        self.moves
            .insert(address, Move { side: Side::Expected, partner: from, until: now + MOVE_MAX });
    }

    /// A group stays here, and nothing more of it is starting. Its move may have been cancelled.
    pub(super) fn settle(&mut self, group: &str) {
        let homes = self.homes.get(group).into_iter().flat_map(BTreeMap::values);
        let moved = homes.filter(|home| self.moves.contains_key(&home.address));
        self.steps.extend(moved.cloned().map(Step::Admit));
    }

    /// Returns the former owner, and the packets that it is to send back.
    pub(super) fn hand_over(&mut self, address: IpAddr) -> Option<(NodeId, Vec<Vec<u8>>)> {
        let known = self.moves.remove(&address)?;
        let packets = self.take(address);
        matches!(known.side, Side::Arriving).then_some((known.partner, packets))
    }

    pub(super) fn arrived(&mut self, now: Instant, address: IpAddr, to: Mac, theirs: &[Vec<u8>]) {
        let Some(known) = self.moves.get_mut(&address) else { return };
        let Side::Leaving { interface } = &known.side else { return };
        let interface = interface.clone();
        (known.side, known.until) =
            (Side::Left { interface: interface.clone(), to }, now + AFTERWARDS);
        let theirs = theirs.iter().take(SYNS_MAX).filter_map(|packet| Syn::parse(packet));
        self.syns.extend(theirs.filter(|syn| syn.address == address));
        let packets = self.take(address);
        self.steps.push(Step::Repeat { interface, to, packets });
    }

    /// Keeps the SYNs of moving addresses, and returns the connections of the others.
    pub(super) fn hear(&mut self, syns: Vec<Syn>) -> BTreeMap<IpAddr, Vec<Connection>> {
        let mut opened = BTreeMap::<_, Vec<_>>::new();
        for syn in syns {
            match self.moves.get(&syn.address).map(|known| &known.side) {
                None => opened.entry(syn.address).or_default().push(syn.connection),
                Some(Side::Left { interface, to }) => {
                    self.steps.push(Step::Repeat {
                        interface: interface.clone(),
                        to: *to,
                        packets: Vec::from_iter(syn.packet),
                    });
                }
                Some(_) => self.syns.push_back(syn),
            }
        }
        self.syns.drain(..self.syns.len().saturating_sub(SYNS_MAX));
        opened
    }

    pub(super) fn tick(&mut self, now: Instant, runs: impl Fn(ResourceId) -> bool) {
        self.moves.retain(|_, known| now < known.until);
        self.syns.retain(|syn| self.moves.contains_key(&syn.address));
        self.homes.values_mut().for_each(|homes| homes.retain(|&id, _| runs(id)));
        self.homes.retain(|_, homes| !homes.is_empty());
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.moves.keys().copied()
    }

    /// One packet for each connection.
    fn take(&mut self, address: IpAddr) -> Vec<Vec<u8>> {
        let mut taken = Vec::new();
        let mut seen = BTreeSet::new();
        self.syns.retain_mut(|syn| {
            taken.extend(
                syn.packet.take_if(|_| syn.address == address && seen.insert(syn.connection)),
            );
            syn.address != address
        });
        taken
    }
}

#[cfg(test)]
mod tests {
    use wolfpack_types::Guid;

    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 5));
    const NOW: Instant = Instant::ZERO;

    fn syns(ports: impl IntoIterator<Item = u16>) -> Vec<Syn> {
        let syn = |client_port: u16| Syn {
            address: ADDRESS,
            connection: Connection { client: [10, 0, 0, 9].into(), client_port, port: 80 },
            packet: Some(client_port.to_be_bytes().into()),
        };
        ports.into_iter().map(syn).collect()
    }

    fn leaving() -> Moves {
        let (mut moves, home) =
            (Moves::default(), Home { address: ADDRESS, interface: "e".into() });
        assert_eq!(moves.start("web", ResourceId(Guid(1)), home), None);
        assert_eq!(moves.leave(NOW, "web", NodeId::new(2).unwrap()), [ADDRESS]);
        assert_eq!(std::mem::take(&mut moves.steps), [Step::Defer(ADDRESS)]);
        moves
    }

    #[test]
    fn the_newest_syns_are_repeated_once_and_no_other_packet() {
        let mut moves = leaving();
        assert!(moves.hear(syns((0..5000).chain([4999]))).is_empty());
        moves.arrived(NOW, ADDRESS, Mac([2; 6]), &[vec![0x45; 60]]);
        let packets = syns(3001..5000).into_iter().filter_map(|syn| syn.packet).collect();
        assert_eq!(moves.steps, [Step::Repeat { interface: "e".into(), to: Mac([2; 6]), packets }]);
    }

    #[test]
    fn a_group_that_fails_back_at_once_admits_its_clients() {
        let (mut moves, home) = (leaving(), Home { address: ADDRESS, interface: "e".into() });
        moves.arrived(NOW, ADDRESS, Mac([2; 6]), &[]);
        moves.tick(NOW + Duration::from_millis(1999), |_| false);
        moves.start("web", ResourceId(Guid(1)), home.clone());
        moves.settle("web");
        assert_eq!(moves.steps.last(), Some(&Step::Admit(home)));
    }

    #[test]
    fn a_move_that_is_cancelled_or_never_ends_leaves_nothing() {
        let (mut cancelled, mut endless) = (leaving(), leaving());
        cancelled.settle("web");
        assert!(matches!(cancelled.steps[..], [Step::Admit(_)]));
        assert_eq!(cancelled.hand_over(ADDRESS), None);
        endless.hear(syns([1]));
        endless.tick(NOW + MOVE_MAX, |_| false);
        assert!(endless.syns.is_empty() && endless.homes.is_empty());
        assert!([cancelled, endless].iter_mut().all(|moves| moves.hear(syns([2])).len() == 1));
    }
}
