//! Server-sent events: one stream per client, at the client's pace and from its last position.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::channel::{Channel, Sender};
use hyper::body::Bytes;
use serde_json::json;
use wolfpack_types::event::{EventFilter, StampedEvent};

use crate::call::{Call, malformed};
use crate::feed::{Cursor, Feed};
use crate::problem::Problem;
use crate::read::filter;

/// Events that are made ready at once.
const BATCH: usize = 64;
/// After so long without an event a client hears that the connection lives, and its token is looked at again.
const PULSE: Duration = Duration::from_secs(15);

/// Begins a stream. `place`: what the client was told last, by its own account. `valid`: whether it may still listen.
///
/// # Errors
/// The place or the filter is none.
pub(crate) fn listen(
    feed: &Arc<Feed>,
    call: &Call,
    place: Option<&str>,
    valid: impl Fn() -> bool + Send + 'static,
) -> Result<Channel<Bytes>, Problem> {
    let filter = filter(call)?;
    let after = place.or_else(|| call.query.get("after").map(String::as_str));
    let after = after.map(str::parse::<Cursor>).transpose().map_err(malformed)?;
    // What comes from now on is not held against the place: events of other nodes may come late.
    let old = feed.end();
    let reader = match after {
        Some(cursor) => Reader { gap: feed.misses(&cursor), place: 0, old, cursor, filter },
        None => Reader { gap: false, place: old, old, cursor: feed.newest(), filter },
    };
    let (to, body) = Channel::new(BATCH);
    tokio::spawn(reader.follow(Arc::clone(feed), to, valid));
    Ok(body)
}

struct Reader {
    gap: bool,
    /// In the feed of this node.
    place: u64,
    /// Before this place there may be what the client has.
    old: u64,
    cursor: Cursor,
    filter: EventFilter,
}

impl Reader {
    /// Sends events until the client is gone or may not hear them any more.
    async fn follow(
        mut self,
        feed: Arc<Feed>,
        mut to: Sender<Bytes>,
        valid: impl Fn() -> bool + Send,
    ) {
        let mut news = feed.news();
        if to.send_data(Bytes::from_static(b"retry: 1000\n\n")).await.is_err() {
            return;
        }
        while valid() {
            let end = *news.borrow_and_update();
            while self.place < end {
                let batch = feed.read(self.place, BATCH);
                // A client that does not know the beginning has asked for what there is.
                let gap = std::mem::take(&mut self.gap) || batch.gap && self.place > 0;
                if gap && to.send_data(gap_told()).await.is_err() {
                    return;
                }
                let first = batch.place - batch.events.len() as u64;
                for (at, event) in (first..).zip(&batch.events) {
                    if let Some(text) = self.told(at, event)
                        && to.send_data(text).await.is_err()
                    {
                        return;
                    }
                }
                self.place = batch.place;
            }
            if tokio::time::timeout(PULSE, news.changed()).await.is_err()
                && to.send_data(Bytes::from_static(b": alive\n\n")).await.is_err()
            {
                return;
            }
        }
    }

    fn told(&mut self, at: u64, event: &StampedEvent) -> Option<Bytes> {
        if at < self.old && self.cursor.has(event.id) {
            return None;
        }
        self.cursor.pass(event.id);
        if !self.filter.matches(event) {
            return None;
        }
        // JSON has no line ends of its own.
        let event = serde_json::to_string(event).ok()?;
        Some(format!("id: {}\ndata: {event}\n\n", self.cursor).into())
    }
}

/// In place of events that are not kept any more.
fn gap_told() -> Bytes {
    let what = "events are missing here: they are not kept any more";
    format!("event: gap\ndata: {}\n\n", json!({ "what": what })).into()
}
