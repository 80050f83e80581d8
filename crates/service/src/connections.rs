//! Resets the connections that clients had with an address's former owner. The owner of an address
//! lists them once a second and sends changed lists to the members; the next owner tickles them.
//! New connections are reported as they open, and [`moves`] has them wait during a planned move.
//!
//! ```text
//!  core's thread: Lists (pure) --Errand--> thread "connections": lists, tickles
//!                   ^    |    <--Done---
//!                   +----+-- ConnectionList --> other services
//! ```
//! All of it is best effort and in memory. The core does not see it, and nothing waits for it.

mod lists;
mod moves;
mod news;
mod syns;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;
use std::{io, thread};

use crossbeam_channel::{Receiver, Sender, bounded};
use wolfpack_core::Core;
use wolfpack_host::boottime;
use wolfpack_ipowner::drain::stop_passing_back;
use wolfpack_types::connections::Connection;
use wolfpack_types::facts::DRAINS;
use wolfpack_types::monitor::MonitorEvent;
use wolfpack_types::peer::{Class, PeerMessage};
use wolfpack_types::{Instant, NodeId};

use crate::api::ApiCall;
use crate::effects::Effects;
use crate::jobs::Done;
use crate::missing_disks::keep;
use crate::post::Post;
pub(crate) use lists::Lists;

/// Errands that may wait: a tickle for each address of a large group.
const QUEUE: usize = 1024;
/// Listing rests so many times as long as it took. That bounds its share of a processor on a
/// machine with very many sockets.
const REST: u32 = 50;

/// A record that has had no effect, for want of a quorum, is proposed again after this time.
const RECORD_AGAIN: Duration = Duration::from_secs(10);

/// Connections by their address here.
pub(crate) type Listed = BTreeMap<IpAddr, Vec<Connection>>;

/// What needs the kernel.
#[derive(Debug)]
enum Errand {
    /// An `urgent` one does not wait for the rest: there will be no later list of an address.
    List {
        addresses: BTreeSet<IpAddr>,
        urgent: bool,
    },
    Tickle(IpAddr, Vec<Connection>),
    EndDrain(IpAddr),
    /// The entries of [`DRAINS`].
    Record(Vec<String>),
}

/// The lists, and the thread that works for them.
#[derive(Debug)]
pub(crate) struct Connections {
    pub(crate) lists: Lists,
    moves: moves::Moves,
    syns: syns::Syns,
    /// The drains that were last given to the thread to record, and when.
    recorded: Option<(Vec<String>, Instant)>,
    errands: Sender<Errand>,
}

impl Connections {
    /// Starts the thread; it ends with the service.
    ///
    /// # Errors
    /// There can be no thread.
    pub(crate) fn start(me: NodeId, done: Post<Done>, calls: Post<ApiCall>) -> io::Result<Self> {
        let moves = moves::Moves::default();
        let syns = syns::Syns::start(done.clone())?;
        let (errands, inbox) = bounded(QUEUE);
        let thread = thread::Builder::new().name("connections".into()).stack_size(256 << 10);
        thread.spawn(move || work(&inbox, &done, (me, &calls)))?;
        Ok(Self { lists: Lists::default(), moves, syns, recorded: None, errands })
    }

    /// A monitor has said something; an address that has come online is tickled at once.
    pub(crate) fn on_monitor(&mut self, now: Instant, event: &MonitorEvent) {
        if self.lists.on_monitor(now, event) {
            self.list();
        }
        self.tickle(now);
    }

    fn list(&self) {
        let addresses = self.lists.watched();
        let urgent = self.lists.has_gone_address();
        if !addresses.is_empty() && self.errands.is_empty() {
            let _ = self.errands.try_send(Errand::List { addresses, urgent });
        }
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
        for address in own.lists.end_drains(now) {
            // Without room in the queue the drain ends with its time.
            let _ = own.errands.try_send(Errand::EndDrain(address));
        }
        own.tickle(now);
        own.list();
        own.moves.tick(now, |id| own.lists.runs(id));
        let mut watched = own.lists.watched();
        watched.extend(own.moves.addresses());
        own.syns.watch(|all| *all = watched);
        self.record_drains(now, core);
    }

    /// Keeps the record of this node's drains in the tree up to date.
    fn record_drains(&mut self, now: Instant, core: &Core) {
        let own = &mut self.connections;
        let entry = |(address, former)| format!("{address} {}", self.config.name_of(former));
        let entries = Vec::from_iter(own.lists.draining().map(entry));
        let is_recorded = core.database().entries(DRAINS, self.me.node) == entries;
        let is_asked =
            |(asked, at): &(Vec<String>, Instant)| *asked == entries && now < *at + RECORD_AGAIN;
        if !is_recorded && !own.recorded.as_ref().is_some_and(is_asked) {
            own.recorded = Some((entries.clone(), now));
            let _ = own.errands.try_send(Errand::Record(entries));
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

fn work(errands: &Receiver<Errand>, done: &Post<Done>, (me, calls): (NodeId, &Post<ApiCall>)) {
    let mut rested = Instant::ZERO;
    let mut warned = false;
    for errand in errands {
        let begun = boottime();
        let result = match errand {
            Errand::List { urgent: false, .. } if begun < rested => continue,
            Errand::List { addresses, .. } => {
                wolfpack_ipowner::connections(&addresses).map(|listed| {
                    rested = begun + boottime().since(begun) * REST;
                    // A busy core gets the next list.
                    let _ = done.try_send(Done::Connections(listed));
                })
            }
            Errand::Record(entries) => {
                keep(calls, me, DRAINS, entries);
                continue;
            }
            Errand::EndDrain(address) => {
                if let Err(e) = stop_passing_back(address) {
                    tracing::debug!("the drain of {address} has ended by itself: {e}");
                }
                continue;
            }
            Errand::Tickle(address, connections) => {
                match wolfpack_ipowner::tickle(address, &connections) {
                    // The address of another site is idle here.
                    Err(wolfpack_ipowner::IpError::Kernel { source, .. })
                        if source.kind() == io::ErrorKind::AddrNotAvailable =>
                    {
                        Ok(())
                    }
                    result => result,
                }
            }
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
