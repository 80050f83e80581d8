//! Path selection: sends each datagram over the best working path.
//!
//! The failure detector needs T_detect to notice a failed path. A stream notices within a round
//! trip, and avoids the path until something arrives over it again or one second has passed.
//!
//! A path may drop long datagrams without an ICMP error, while heartbeats pass. Data that is lost
//! again and again therefore goes in datagrams that fit the smallest path MTU.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wolfpack_types::{Instant, NetworkId};

use crate::errors::PATH_MTU_MIN;
use crate::packet::{DATAGRAM_BYTES_MAX, DATAGRAM_BYTES_MIN};

/// A path that lost a piece is tried again after this, even if nothing was heard over it.
const SHUN: Duration = Duration::from_secs(1);
/// The longest datagram in a packet of 1280 bytes, behind the headers of IPv6 and UDP.
pub(super) const NARROW_BYTES: usize = PATH_MTU_MIN as usize - 48;
/// Long datagrams are tried again after this (RFC 8899, PMTU_RAISE_TIMER). Short ones cost little,
/// and each failed try costs three timeouts.
pub(super) const NARROW: Duration = Duration::from_secs(600);

#[derive(Debug)]
#[cfg_attr(feature = "fuzz", derive(Clone))]
pub(super) struct Routes {
    /// All, and how they are preferred: the lowest first.
    networks: BTreeMap<NetworkId, u8>,
    /// What the failure detector takes for up.
    up: BTreeSet<NetworkId>,
    shunned: BTreeMap<NetworkId, Instant>,
    /// The longest datagram of each path that does not take the usual length.
    limits: BTreeMap<NetworkId, usize>,
    /// Until when each path is suspected of dropping long datagrams.
    narrow: BTreeMap<NetworkId, Instant>,
}

impl Routes {
    pub(super) const fn new(networks: BTreeMap<NetworkId, u8>) -> Self {
        Self {
            networks,
            up: BTreeSet::new(),
            shunned: BTreeMap::new(),
            limits: BTreeMap::new(),
            narrow: BTreeMap::new(),
        }
    }

    pub(super) fn set(&mut self, network: NetworkId, up: bool) {
        self.shunned.remove(&network);
        // Heartbeats were lost too, so the length was not the cause.
        self.narrow.remove(&network);
        if up && self.networks.contains_key(&network) {
            self.up.insert(network);
        } else {
            self.up.remove(&network);
        }
    }

    /// The longest datagram that a path carries.
    pub(super) fn set_limit(&mut self, network: NetworkId, bytes: usize) {
        self.limits.insert(network, bytes.clamp(DATAGRAM_BYTES_MIN, DATAGRAM_BYTES_MAX));
    }

    /// The path gets only short datagrams for a while.
    pub(super) fn narrow(&mut self, now: Instant, network: NetworkId) {
        self.narrow.insert(network, now + NARROW);
    }

    pub(super) fn limit(&self, now: Instant, network: NetworkId) -> usize {
        let known = self.limits.get(&network).copied().unwrap_or(DATAGRAM_BYTES_MAX);
        let narrow = self.narrow.get(&network).is_some_and(|&until| now < until);
        if narrow { known.min(NARROW_BYTES) } else { known }
    }

    /// Whether there is more than one path that may work.
    pub(super) fn several(&self) -> bool {
        if self.up.is_empty() { self.networks.len() > 1 } else { self.up.len() > 1 }
    }

    /// A piece sent on this path was not acknowledged in time.
    pub(super) fn shun(&mut self, now: Instant, network: NetworkId) {
        self.shunned.insert(network, now + SHUN);
    }

    /// Something that this path was needed for has arrived.
    pub(super) fn trust(&mut self, network: NetworkId) {
        self.shunned.remove(&network);
    }

    /// The best path: up, not shunned, of the lowest priority and number; else the one shunned for
    /// the longest time, so that several bad paths take turns. Without any that is up, all are tried.
    pub(super) fn best(&self, now: Instant) -> Option<NetworkId> {
        let until = |network: NetworkId| {
            self.shunned.get(&network).copied().filter(|&until| now < until).unwrap_or_default()
        };
        let usable = |network: &NetworkId| self.up.is_empty() || self.up.contains(network);
        let candidates = self.networks.iter().filter(|(network, _)| usable(network));
        let best = candidates.min_by_key(|&(&network, &first)| (until(network), first, network));
        best.map(|(&network, _)| network)
    }
}
