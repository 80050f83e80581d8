//! Rate limits: connections and wrong passwords per source address. Pure.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use wolfpack_host::net::party;

/// Connections at a time.
pub(crate) const OPEN_MAX: usize = 2000;
/// Of one address, as long as they have not shown a valid token.
const STRANGERS_MAX: usize = 32;
/// Wrong passwords of one address within [`WINDOW`], before it has to wait for the window's end.
const TRIES_MAX: u32 = 10;
const WINDOW: Duration = Duration::from_secs(60);
/// Addresses that are remembered.
const ADDRESSES_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub(crate) struct Gate {
    open: usize,
    strangers: HashMap<IpAddr, usize>,
    /// Wrong passwords, and the end of the window that they count in.
    tries: HashMap<IpAddr, (u32, Instant)>,
}

impl Gate {
    /// A connection: whether it may come in.
    pub(crate) fn enter(&mut self, from: IpAddr) -> bool {
        let strangers = self.strangers.get(&party(from)).copied().unwrap_or_default();
        if self.open >= OPEN_MAX || strangers >= STRANGERS_MAX {
            return false;
        }
        self.open += 1;
        self.strangers.insert(party(from), strangers + 1);
        true
    }

    /// It has shown a valid token.
    pub(crate) fn known(&mut self, from: IpAddr) {
        if let Some(strangers) = self.strangers.get_mut(&party(from)) {
            *strangers -= 1;
            if *strangers == 0 {
                self.strangers.remove(&party(from));
            }
        }
    }

    /// It has ended.
    pub(crate) fn leave(&mut self, from: IpAddr, was_known: bool) {
        self.open -= 1;
        if !was_known {
            self.known(from);
        }
    }

    /// Whether this address has to wait before it may show another password.
    pub(crate) fn is_shut(&self, now: Instant, from: IpAddr) -> bool {
        self.tries.get(&party(from)).is_some_and(|(tries, end)| *tries >= TRIES_MAX && now < *end)
    }

    /// The last one that it has shown was none that is wrong.
    pub(crate) fn forgive(&mut self, from: IpAddr) {
        if let Some((tries, _)) = self.tries.get_mut(&party(from)) {
            *tries = tries.saturating_sub(1);
        }
    }

    /// It has shown a wrong password.
    pub(crate) fn wrong(&mut self, now: Instant, from: IpAddr) {
        if self.tries.len() >= ADDRESSES_MAX {
            self.tries.retain(|_, (_, end)| now < *end);
        }
        if self.tries.len() >= ADDRESSES_MAX {
            // PAM still delays each of them, and only a few are checked at a time.
            self.tries.clear();
        }
        let tries = self.tries.entry(party(from)).or_insert((0, now + WINDOW));
        if now >= tries.1 {
            *tries = (0, now + WINDOW);
        }
        tries.0 += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn strangers_leave_room_for_others() {
        let mut gate = Gate::default();
        assert!((0..STRANGERS_MAX).all(|_| gate.enter(ip("192.0.2.1"))));
        assert!(!gate.enter(ip("192.0.2.1")));
        // The same address as a socket for both families has it.
        assert!(!gate.enter(ip("::ffff:192.0.2.1")));
        assert!(gate.enter(ip("192.0.2.2")));
        gate.known(ip("192.0.2.1"));
        assert!(gate.enter(ip("192.0.2.1")));
        gate.leave(ip("192.0.2.1"), false);
        assert!(gate.enter(ip("192.0.2.1")));
        // One that is known has left: that makes no room for strangers.
        gate.leave(ip("192.0.2.1"), true);
        assert!(!gate.enter(ip("192.0.2.1")));
    }

    #[test]
    fn there_is_an_end_also_for_those_who_are_known() {
        let mut gate = Gate::default();
        for _ in 0..OPEN_MAX {
            assert!(gate.enter(ip("192.0.2.1")));
            gate.known(ip("192.0.2.1"));
        }
        assert!(!gate.enter(ip("192.0.2.2")));
        assert!(gate.strangers.is_empty());
    }

    #[test]
    fn guessing_has_to_wait() {
        let (mut gate, now) = (Gate::default(), Instant::now());
        for _ in 0..TRIES_MAX {
            assert!(!gate.is_shut(now, ip("2001:db8::1")));
            gate.wrong(now, ip("2001:db8::1"));
        }
        // Its neighbour is the same party; another network is not.
        assert!(gate.is_shut(now, ip("2001:db8::2")));
        assert!(!gate.is_shut(now, ip("2001:db8:0:1::2")));
        assert!(!gate.is_shut(now + WINDOW, ip("2001:db8::1")));
        gate.wrong(now + WINDOW, ip("2001:db8::1"));
        assert!(!gate.is_shut(now + WINDOW, ip("2001:db8::1")));
        (1..TRIES_MAX).for_each(|_| gate.wrong(now + WINDOW, ip("2001:db8::1")));
        assert!(gate.is_shut(now + WINDOW, ip("2001:db8::1")));
        gate.forgive(ip("2001:db8::1"));
        assert!(!gate.is_shut(now + WINDOW, ip("2001:db8::1")));
    }
}
