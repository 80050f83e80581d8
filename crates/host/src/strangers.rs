//! Connections that have not shown yet who they are. A new one is never refused for them: it displaces the oldest of
//! the address that has the most, so silent connections keep no node out.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, Shutdown, TcpStream};
use std::sync::{Arc, Mutex};

use crate::lock;
use crate::net::party;

/// Such connections at once.
pub const STRANGERS_MAX: usize = 128;

/// The strangers of one server.
#[derive(Clone, Debug, Default)]
pub struct Strangers(Arc<Mutex<Waiting>>);

#[derive(Debug, Default)]
struct Waiting {
    last: u64,
    by_party: BTreeMap<IpAddr, VecDeque<(u64, TcpStream)>>,
}

/// A connection counts until this is dropped.
#[derive(Debug)]
pub struct Stranger {
    all: Strangers,
    number: u64,
    /// The address of the connection that was shut down for this one.
    pub displaced: Option<IpAddr>,
}

impl Strangers {
    /// Counts a connection.
    ///
    /// # Errors
    /// It has ended, or the process has too many open files.
    pub fn enter(&self, stream: &TcpStream) -> io::Result<Stranger> {
        let from = party(stream.peer_addr()?.ip());
        let stream = stream.try_clone()?;
        let mut waiting = lock(&self.0);
        waiting.last += 1;
        let number = waiting.last;
        waiting.by_party.entry(from).or_default().push_back((number, stream));
        Ok(Stranger { all: self.clone(), number, displaced: waiting.make_room() })
    }
}

impl Waiting {
    fn make_room(&mut self) -> Option<IpAddr> {
        if self.by_party.values().map(VecDeque::len).sum::<usize>() <= STRANGERS_MAX {
            return None;
        }
        let (&address, all) = self
            .by_party
            .iter_mut()
            .max_by_key(|(_, all)| (all.len(), Reverse(all.front().map(|first| first.0))))?;
        // That ends its thread. One that is closed already is as good.
        let _ = all.pop_front()?.1.shutdown(Shutdown::Both);
        Some(address)
    }
}

impl Drop for Stranger {
    fn drop(&mut self) {
        lock(&self.all.0).by_party.retain(|_, all| {
            all.retain(|(number, _)| *number != self.number);
            !all.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::{SocketAddr, TcpListener};

    use socket2::{Domain, Socket, Type};

    use super::*;

    #[test]
    fn an_address_with_silent_connections_displaces_only_its_own() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let strangers = Strangers::default();
        let enter = |from: IpAddr| {
            let client = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
            client.bind(&SocketAddr::new(from, 0).into()).unwrap();
            client.connect(&listener.local_addr().unwrap().into()).unwrap();
            (strangers.enter(&listener.accept().unwrap().0).unwrap(), client)
        };
        let node = IpAddr::from([127, 0, 0, 2]);
        let silent = IpAddr::from([127, 0, 0, 3]);
        let first = enter(node);
        let mut others = Vec::from_iter((1..STRANGERS_MAX).map(|_| enter(silent)));
        assert!(others.iter().all(|(stranger, _)| stranger.displaced.is_none()));
        let second = enter(node);
        assert_eq!(second.0.displaced, Some(silent));
        assert_eq!(others[0].1.read(&mut [0]).unwrap(), 0, "the oldest is shut down");
        drop(first);
        assert_eq!(enter(silent).0.displaced, None);
    }
}
