//! The event feed: a single reader fetches the events of all nodes from the local service on behalf
//! of all clients, which can resume where they left off.
//!
//! A client's position is a [`Cursor`]: for each node, the number of the last event received. A
//! node's event numbers only grow, and every node receives them in order, so a client can resume at
//! any node of the cluster.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use tokio::sync::watch;
use wolfpack_client::ClientError;
use wolfpack_host::lock;
use wolfpack_insight::Service;
use wolfpack_insight::story::Story;
use wolfpack_types::NodeId;
use wolfpack_types::event::{EventFilter, EventId, EventQuery, StampedEvent};

use crate::counters::Counters;
use crate::metrics::Failover;

/// Events that are kept: as many as the service keeps of its own node and of the others.
const KEPT: usize = 20_000;
const PAUSE: Duration = Duration::from_secs(1);

/// How far a client has come: of each node the number of its last event.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Cursor(BTreeMap<NodeId, u64>);

impl Cursor {
    pub(crate) fn has(&self, id: EventId) -> bool {
        self.0.get(&id.node).is_some_and(|number| id.number <= *number)
    }

    pub(crate) fn pass(&mut self, id: EventId) {
        let number = self.0.entry(id.node).or_default();
        *number = id.number.max(*number);
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, (node, number)) in self.0.iter().enumerate() {
            write!(f, "{}{node}:{number}", if i == 0 { "" } else { "," })?;
        }
        Ok(())
    }
}

impl FromStr for Cursor {
    type Err = String;

    /// Empty: before everything. The identity of a single event is a cursor too.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut cursor = Self::default();
        for part in text.split(',').filter(|part| !part.is_empty()) {
            cursor.pass(part.trim().parse().map_err(|_| {
                let shown: String = part.chars().take(40).collect();
                format!("'{}' is no place in the events", shown.escape_debug())
            })?);
        }
        Ok(cursor)
    }
}

/// What a reader gets at once.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) events: Vec<Arc<StampedEvent>>,
    /// Events before these are not kept any more.
    pub(crate) gap: bool,
    /// Where to go on.
    pub(crate) place: u64,
}

#[derive(Debug, Default)]
struct Log {
    events: VecDeque<Arc<StampedEvent>>,
    known: HashSet<EventId>,
    /// How many events before the first of `events` were here.
    gone: u64,
    /// Of each node the last event that is not kept, or never was here.
    gone_of: Cursor,
    counters: Counters,
}

#[derive(Debug)]
pub(crate) struct Feed {
    log: Mutex<Log>,
    pub(crate) history: crate::history::History,
    news: watch::Sender<u64>,
    /// The last failover, as of this place.
    failover: Mutex<(u64, Option<Failover>)>,
}

impl Feed {
    pub(crate) fn new() -> Self {
        let log =
            Log { counters: Counters::new(wolfpack_insight::clock::now_us()), ..Log::default() };
        Self {
            log: Mutex::new(log),
            news: watch::Sender::new(0),
            failover: Mutex::default(),
            history: crate::history::History::default(),
        }
    }

    /// Follows the events of the service on a thread of its own, as long as somebody has the feed.
    pub(crate) fn follow(self: &Arc<Self>, service: Service) -> std::io::Result<()> {
        let feed = Arc::downgrade(self);
        let listen = move || -> Result<(), ClientError> {
            let query = EventQuery { all_nodes: true, follow: true, ..EventQuery::default() };
            for event in service.events(query)? {
                let event = event?;
                match feed.upgrade() {
                    Some(feed) => feed.add(event),
                    None => return Ok(()),
                }
            }
            Ok(())
        };
        let feed = Arc::downgrade(self);
        thread::Builder::new().name("events".into()).spawn(move || {
            while feed.strong_count() > 0 {
                if let Err(e) = listen() {
                    tracing::info!("the events of the cluster are not followed: {e}");
                }
                thread::sleep(PAUSE);
            }
        })?;
        Ok(())
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        lock(&self.log)
    }

    pub(crate) fn add(&self, event: StampedEvent) {
        let mut log = self.log();
        // The service begins again with what it has when it was away.
        if log.gone_of.has(event.id) || !log.known.insert(event.id) {
            return;
        }
        log.gone_of.0.entry(event.id.node).or_insert_with(|| event.number.saturating_sub(1));
        log.counters.count(&event);
        log.events.push_back(Arc::new(event));
        if log.events.len() > KEPT
            && let Some(old) = log.events.pop_front()
        {
            log.known.remove(&old.id);
            log.gone += 1;
            log.gone_of.pass(old.id);
        }
        let end = log.gone + log.events.len() as u64;
        drop(log);
        self.news.send_replace(end);
    }

    /// The last failover. It is only looked for when there are new events: that takes some time.
    pub(crate) fn last_failover(&self) -> Option<Failover> {
        let mut known = lock(&self.failover);
        let end = self.end();
        if known.0 != end {
            let events = self.read(0, usize::MAX).events;
            let story = Story::new(events.iter().map(|event| event.as_ref().clone()).collect());
            *known = (end, Failover::last(&story));
        }
        known.1.clone()
    }

    pub(crate) fn counters(&self) -> Counters {
        self.log().counters.clone()
    }

    /// The place after the newest event.
    pub(crate) fn end(&self) -> u64 {
        *self.news.borrow()
    }

    /// Where each node's events end.
    pub(crate) fn newest(&self) -> Cursor {
        let log = self.log();
        let mut cursor = log.gone_of.clone();
        log.events.iter().for_each(|event| cursor.pass(event.id));
        cursor
    }

    /// Up to so many events from this place on.
    pub(crate) fn read(&self, place: u64, count: usize) -> Batch {
        let log = self.log();
        let skip = usize::try_from(place.saturating_sub(log.gone)).unwrap_or(usize::MAX);
        let events: Vec<_> = log.events.iter().skip(skip).take(count).cloned().collect();
        let gap = place < log.gone;
        Batch { gap, place: place.max(log.gone) + events.len() as u64, events }
    }

    /// The newest events that match, the oldest first.
    pub(crate) fn last(&self, filter: &EventFilter, count: usize) -> Vec<Arc<StampedEvent>> {
        let log = self.log();
        let matching = log.events.iter().rev().filter(|event| filter.matches(event));
        let mut events: Vec<_> = matching.take(count).cloned().collect();
        events.reverse();
        events
    }

    /// Whether some that come after this cursor are not kept any more. (Who has none begins with what there is.)
    pub(crate) fn misses(&self, cursor: &Cursor) -> bool {
        let log = self.log();
        let gone = |node: &NodeId| log.gone_of.0.get(node).copied().unwrap_or_default();
        cursor.0.iter().any(|(node, number)| *number < gone(node))
    }

    /// Tells when there is more.
    pub(crate) fn news(&self) -> watch::Receiver<u64> {
        self.news.subscribe()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use wolfpack_types::event::{Event, EventKind, Severity};

    use super::*;

    pub(crate) fn event(node: u8, number: u64) -> StampedEvent {
        let text = format!("event {number} of {node}");
        let event = Event { kind: EventKind::QuorumLost, severity: Severity::Info, text };
        StampedEvent::plain(EventId::new(NodeId::new(node).unwrap(), number), "a", event)
    }

    #[test]
    fn cursors_are_written_and_read() {
        let cursor: Cursor = "2:17,1:1000003,2:9".parse().unwrap();
        assert_eq!(cursor.to_string(), "1:1000003,2:17");
        assert_eq!("".parse(), Ok(Cursor::default()));
        for bad in ["x", "1", "0:1", "1:2;2:3", "1:-1", "65:1", "\u{1b}[31m"] {
            let why = bad.parse::<Cursor>().unwrap_err();
            assert!(!why.contains('\u{1b}'), "{why}");
        }
    }

    #[test]
    fn a_reader_goes_on_at_another_node() {
        let (here, there) = (Feed::new(), Feed::new());
        [(1, 1), (2, 1), (1, 2), (2, 2)].iter().for_each(|(n, i)| here.add(event(*n, *i)));
        let other_order = [(2, 1), (2, 2), (1, 1), (1, 2), (2, 3)];
        other_order.iter().for_each(|(n, i)| there.add(event(*n, *i)));
        let mut cursor = Cursor::default();
        here.read(0, 3).events.iter().for_each(|e| cursor.pass(e.id));
        let rest = there.read(0, 100).events;
        let rest: Vec<_> = rest.iter().map(|e| e.id).filter(|id| !cursor.has(*id)).collect();
        assert_eq!(rest, [event(2, 2).id, event(2, 3).id]);
    }

    #[test]
    fn what_is_gone_is_said_and_nothing_comes_twice() {
        let feed = Feed::new();
        let many = KEPT as u64 + 5;
        (1..=many).for_each(|i| feed.add(event(1, i)));
        // After a restart of the service it tells all again.
        (3..=many).for_each(|i| feed.add(event(1, i)));
        assert_eq!(feed.end(), many);
        let batch = feed.read(2, 1);
        assert!(batch.gap);
        assert_eq!((batch.events[0].number, batch.place), (6, 6));
        assert!(!feed.read(5, 1).gap);
        assert!(feed.misses(&"1:4".parse().unwrap()) && !feed.misses(&"1:5".parse().unwrap()));
        let nothing = feed.read(many, 10);
        assert_eq!((nothing.events.len(), nothing.place, nothing.gap), (0, many, false));
        assert_eq!(feed.last(&EventFilter::default(), 2)[0].number, many - 1);
    }
}
