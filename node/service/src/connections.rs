//! Resets the connections that clients had with an address's former owner. The owner of an address
//! lists them once a second and sends changed lists to the members; the next owner tickles them.
//!
//! ```text
//!  core's thread: Lists (pure) --Errand--> thread "connections": lists, tickles
//!                   ^    |    <--Done---
//!                   +----+-- ConnectionList --> other services
//! ```
//! All of it is best effort and in memory. The core does not see it, and nothing waits for it.

mod lists;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::thread;

use crossbeam_channel::{Receiver, Sender, bounded};
use wolfpack_core::Core;
use wolfpack_os::boottime;
use wolfpack_types::connections::Connection;
use wolfpack_types::monitor::MonitorEvent;
use wolfpack_types::peer::{Class, PeerMessage};
use wolfpack_types::{Instant, VersionRange};

use crate::effects::Effects;
use crate::jobs::Done;
use crate::post::Post;
pub(crate) use lists::Lists;

/// Errands that may wait: a tickle for each address of a large group.
const QUEUE: usize = 1024;
/// Listing rests so many times as long as it took. That bounds its share of a processor on a
/// machine with very many sockets.
const REST: u32 = 50;

/// Connections by their address here.
pub(crate) type Listed = BTreeMap<IpAddr, Vec<Connection>>;

/// What needs the kernel.
#[derive(Debug)]
enum Errand {
    List(BTreeSet<IpAddr>),
    Tickle(IpAddr, Vec<Connection>),
}

/// The lists, and the thread that works for them.
#[derive(Debug)]
pub(crate) struct Connections {
    pub(crate) lists: Lists,
    errands: Sender<Errand>,
}

impl Connections {
    /// Starts the thread; it ends with the service.
    ///
    /// # Errors
    /// There can be no thread.
    pub(crate) fn start(done: Post<Done>) -> io::Result<Self> {
        let (errands, inbox) = bounded(QUEUE);
        let thread = thread::Builder::new().name("connections".into()).stack_size(256 << 10);
        thread.spawn(move || work(&inbox, &done))?;
        Ok(Self { lists: Lists::default(), errands })
    }

    /// A monitor has said something; an address that has come online is tickled at once.
    pub(crate) fn on_monitor(&mut self, now: Instant, event: &MonitorEvent) {
        self.lists.on_monitor(now, event);
        self.tickle(now);
    }

    fn tickle(&mut self, now: Instant) {
        for (address, connections) in self.lists.due(now) {
            // The next round repeats what finds no room.
            let _ = self.errands.try_send(Errand::Tickle(address, connections));
        }
    }
}

impl Effects {
    /// Once a second.
    pub(crate) fn tend_connections(&mut self, now: Instant, core: &Core) {
        let own = &mut self.connections;
        own.lists.tick(now, core.other_members());
        own.tickle(now);
        let addresses = own.lists.watched();
        if core.functional_level() >= VersionRange::THIRD
            && !addresses.is_empty()
            && own.errands.is_empty()
        {
            let _ = own.errands.try_send(Errand::List(addresses));
        }
    }

    /// The thread has listed the connections.
    pub(crate) fn connections_listed(&mut self, listed: Listed) {
        // A slow path gets fewer lists, not a longer queue.
        let idle = |node| self.driver.queued(node, Class::Bulk) == 0;
        for (to, list) in self.connections.lists.listed(listed, idle) {
            self.send(to, &PeerMessage::Connections(Box::new(list)));
        }
    }
}

fn work(errands: &Receiver<Errand>, done: &Post<Done>) {
    let (mut rested, mut warned) = (Instant::ZERO, false);
    for errand in errands {
        let begun = boottime();
        let result = match errand {
            Errand::List(_) if begun < rested => continue,
            Errand::List(addresses) => wolfpack_ipowner::connections(&addresses).map(|listed| {
                rested = begun + boottime().since(begun) * REST;
                // A busy core gets the next list.
                let _ = done.try_send(Done::Connections(listed));
            }),
            Errand::Tickle(address, connections) => wolfpack_ipowner::tickle(address, &connections),
        };
        if let Err(e) = result
            && !std::mem::replace(&mut warned, true)
        {
            let cause = std::error::Error::source(&e).map(|cause| format!(": {cause}"));
            tracing::warn!(
                "after a power cut, clients may wait on dead connections ({e}{}): give them \
                 timeouts or TCP keepalives",
                cause.unwrap_or_default()
            );
        }
    }
}
