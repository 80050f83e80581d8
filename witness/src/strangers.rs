//! Connections that have not shown yet that they have a line. A new one is never refused for them: it displaces the
//! oldest of the address that has the most, so idle connections keep no node out.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

use wolfpack_host::net::party;

/// Such connections at once.
pub(crate) const STRANGERS_MAX: usize = 128;

#[derive(Debug, Default)]
pub(crate) struct Strangers(BTreeMap<IpAddr, VecDeque<u64>>);

impl Strangers {
    /// Counts a connection. The result is the one to hang up on, with its address.
    pub(crate) fn enter(&mut self, from: IpAddr, connection: u64) -> Option<(IpAddr, u64)> {
        self.0.entry(party(from)).or_default().push_back(connection);
        if self.0.values().map(VecDeque::len).sum::<usize>() <= STRANGERS_MAX {
            return None;
        }
        let oldest = |all: &VecDeque<u64>| std::cmp::Reverse(all.front().copied());
        let (&address, all) = self.0.iter().max_by_key(|(_, all)| (all.len(), oldest(all)))?;
        let displaced = *all.front()?;
        self.leave(displaced);
        Some((address, displaced))
    }

    /// The connection has shown its line, or has ended.
    pub(crate) fn leave(&mut self, connection: u64) {
        self.0.retain(|_, all| {
            all.retain(|other| *other != connection);
            !all.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_with_idle_connections_displaces_only_its_own() {
        let (node, idle) = (IpAddr::from([192, 0, 2, 1]), IpAddr::from([192, 0, 2, 2]));
        let mut strangers = Strangers::default();
        assert_eq!(strangers.enter(node, 0), None);
        let count = 10 * STRANGERS_MAX as u64;
        let displaced: Vec<_> = (1..count).filter_map(|n| strangers.enter(idle, n)).collect();
        let oldest = (1..=count - STRANGERS_MAX as u64).map(|n| (idle, n));
        assert_eq!(displaced, oldest.collect::<Vec<_>>());
        strangers.leave(0);
        assert_eq!(strangers.enter(node, count), None);
    }
}
