//! One connection to the local API: reads request lines and writes reply lines. Everything is
//! bounded.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{RecvTimeoutError, SendTimeoutError};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{MsgFlags, recv};
use wolfpack_admin::api::{ErrorKind, ErrorReply, REPLY_BYTES_MAX, Reply, Request};
use wolfpack_admin::call::Call;
use wolfpack_admin::verbs::Server;
use wolfpack_host::json_line;
use wolfpack_types::caller::Right;
use wolfpack_types::event::{EventFilter, EventId, EventQuery, StampedEvent, chain, timeline};

use super::credentials::Visitor;
use super::peer::{self, Peer};
use super::{ApiCall, Context, access, moves};
use crate::effects::refusal;
use crate::journal::{Cursor, NotYet};
use crate::post;

/// Events sent between two looks at whether the reader is still there.
const EVENTS_AT_ONCE: usize = 256;
/// How long a follower may have gone before that is noticed.
const HANG_UP_CHECK: Duration = Duration::from_secs(1);
/// Answers to a watch that may wait for its client.
const WATCH_QUEUE: usize = 1024;
/// The core takes a request at once, unless it is overloaded.
const HAND_OVER: Duration = Duration::from_secs(2);
const STOPPING: &str = "the cluster service is stopping";

/// Says no and hangs up.
pub(super) fn refuse(stream: UnixStream, what: &str) {
    // A reader that is not there need not be told.
    let _ = stream.set_write_timeout(Some(Duration::from_millis(100)));
    let _ = say(&stream, &error(ErrorKind::Busy, what, "try again in a moment"));
}

/// Serves a connection until it ends, however that is.
pub(super) fn serve(stream: UnixStream, context: &Context) {
    match serve_lines(&stream, context) {
        Ok(()) => {}
        Err(e)
            if matches!(e.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) => {}
        Err(e) if matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
            tracing::info!(
                "a client of the local API was disconnected because it was too slow or idle"
            );
        }
        Err(e) => tracing::info!("a connection to the local API failed: {e}"),
    }
}

fn serve_lines(stream: &UnixStream, context: &Context) -> io::Result<()> {
    stream.set_write_timeout(Some(context.limits.write))?;
    let peer = match Peer::of(stream, &context.accounts)? {
        Ok(peer) => peer,
        Err(refusal) => return say(stream, &Reply::Error(refusal)),
    };
    let _place = match context.places.take(&peer) {
        Ok(place) => place,
        Err(refusal) => return say(stream, &Reply::Error(refusal)),
    };
    let mut reader = BufReader::new(TimedReader { stream, timeout: context.limits.idle });
    let limit = peer.line_limit();
    loop {
        let mut line = Vec::new();
        (&mut reader).take(limit as u64 + 1).read_until(b'\n', &mut line)?;
        if line.last() != Some(&b'\n') {
            if line.len() > limit {
                let what = format!("the request is too long: the limit is {limit} bytes");
                say(stream, &error(ErrorKind::Invalid, &what, "divide it"))?;
            }
            // The end, or half a request that will never be whole.
            return Ok(());
        }
        match admitted(context, &peer, &line) {
            Ok((call, visitor)) => serve_call(stream, context, call, visitor.as_ref())?,
            Err(refusal) => say(stream, &Reply::Error(refusal))?,
        }
    }
}

/// The call in a line, if its caller may send it; and the owner of its token.
fn admitted(
    context: &Context,
    peer: &Peer,
    line: &[u8],
) -> Result<(Call, Option<Visitor>), ErrorReply> {
    let call = Call::from_json(line).map_err(|e| {
        let advice = "use the 'wolfpack' command of the same version as the service";
        refusal(ErrorKind::Invalid, format!("this is not a valid request: {e}"), advice)
    })?;
    let mut call = peer.name(call)?;
    let visitor = access::identify(context, &mut call)?;
    if let (Some(caller), Some(needed)) = (&call.caller, peer::missing_right(&call)) {
        access::tell_of_refusal(context, caller, call.entry(), Some(needed), 0);
    }
    peer::admit(&call).map(|()| (call, visitor))
}

/// Has a request answered by the part that serves it. Every reply of the core passes [`wolfpack_admin::hiding::hide`].
fn serve_call(
    stream: &UnixStream,
    context: &Context,
    call: Call,
    visitor: Option<&Visitor>,
) -> io::Result<()> {
    let right = call.caller.as_ref().map_or(Right::Viewer, |caller| caller.right);
    let key = match &call.request {
        Request::Events(query) => return events(stream, context, query),
        Request::TreeGet { key, .. } => key.clone(),
        _ => String::new(),
    };
    let pass_on = |mut reply: Reply| {
        wolfpack_admin::hiding::hide(&mut reply, right, &key);
        if let Reply::Cluster(status) = &mut reply {
            status.log_level = Some(crate::logging::level().to_string());
        }
        say(stream, &reply)
    };
    match call.request.verb().server {
        Server::Watch => watch(stream, context, call, pass_on),
        Server::Access => {
            pass_on(access::serve(context, call, visitor).unwrap_or_else(Reply::Error))
        }
        Server::Journal | Server::Core | Server::Records | Server::Service => {
            match moves::prepare(&call, |call| ask(context, call), || hung_up(stream)) {
                Ok(()) => pass_on(super::forecasts::answer(call, |call| ask(context, call))),
                Err(refusal) => pass_on(Reply::Error(refusal)),
            }
        }
    }
}

/// Reads what is there, or waits for it so long. A poll, because the kernel also wakes a blocked read
/// when the other side has read what was written.
struct TimedReader<'a> {
    stream: &'a UnixStream,
    timeout: Duration,
}

impl Read for TimedReader<'_> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        let timeout = PollTimeout::try_from(self.timeout).unwrap_or(PollTimeout::MAX);
        let mut fds = [PollFd::new(self.stream.as_fd(), PollFlags::POLLIN)];
        if poll(&mut fds, timeout)? == 0 {
            return Err(io::ErrorKind::TimedOut.into());
        }
        self.stream.read(to)
    }
}

/// Asks the core.
pub(super) fn ask(context: &Context, call: Call) -> Reply {
    let (reply, answer) = post::queue(1);
    let has_effect = call.has_effect();
    if let Err(refusal) = hand_over(context, ApiCall { call, reply, watch: None }) {
        return *refusal;
    }
    let why = match post::recv_timeout(&answer, context.limits.answer) {
        Ok(reply) => return reply,
        Err(RecvTimeoutError::Timeout) => "the service did not answer in time",
        Err(RecvTimeoutError::Disconnected) => STOPPING,
    };
    if has_effect { Reply::Error(ErrorReply::in_doubt(why)) } else { busy(why) }
}

fn hand_over(context: &Context, call: ApiCall) -> Result<(), Box<Reply>> {
    let refusal = match context.calls.send_timeout(call, HAND_OVER) {
        Ok(()) => return Ok(()),
        Err(SendTimeoutError::Timeout(_)) => {
            error(ErrorKind::Busy, "the service is overloaded", "try again in a moment")
        }
        Err(SendTimeoutError::Disconnected(_)) => busy(STOPPING),
    };
    Err(Box::new(refusal))
}

/// Sends one answer after the other, until the client hangs up or is too slow to hear them all.
fn watch(
    stream: &UnixStream,
    context: &Context,
    call: Call,
    pass_on: impl Fn(Reply) -> io::Result<()>,
) -> io::Result<()> {
    let (reply, answers) = post::queue(WATCH_QUEUE);
    let alive = Arc::new(());
    let call = ApiCall { call, reply, watch: Some(Arc::downgrade(&alive)) };
    if let Err(refusal) = hand_over(context, call) {
        return say(stream, &refusal);
    }
    loop {
        match post::recv_timeout(&answers, HANG_UP_CHECK) {
            Ok(reply @ Reply::Error(_)) => return pass_on(reply),
            Ok(reply) => pass_on(reply)?,
            Err(RecvTimeoutError::Timeout) if hung_up(stream) => {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => {
                let what = "the watch ended: changes arrived faster than they were read, or the service \
                     is stopping";
                return say(
                    stream,
                    &error(ErrorKind::Busy, what, "read all values, then watch again"),
                );
            }
        }
    }
}

fn busy(what: &str) -> Reply {
    error(ErrorKind::Busy, what, "see 'wolfpack status' in a moment")
}

fn error(kind: ErrorKind, what: &str, advice: &str) -> Reply {
    Reply::Error(ErrorReply::new(kind, what, advice))
}

fn say(mut stream: &UnixStream, reply: &Reply) -> io::Result<()> {
    let mut line = json_line(reply).map_err(io::Error::other)?;
    if line.len() - 1 > REPLY_BYTES_MAX {
        let what = "the answer is too long for one line";
        let reply = error(ErrorKind::Internal, what, "request one group or resource by name");
        line = json_line(&reply).map_err(io::Error::other)?;
    }
    stream.write_all(&line)
}

/// Sends the events that are asked for.
fn events(stream: &UnixStream, context: &Context, query: &EventQuery) -> io::Result<()> {
    if let Some(id) = query.chain {
        return causes(stream, context, id, query.follow);
    }
    let (cursor, gone) = match context.journal.after(query.after, query.all_nodes) {
        Ok(start) => start,
        Err(NotYet { newest }) => {
            let what = format!(
                "event {} has not happened on this node: the newest is {newest}",
                query.after
            );
            let advice = "the numbers are those of this node's own events; omit it to see all";
            return say(stream, &error(ErrorKind::Invalid, &what, advice));
        }
    };
    if gone {
        say(stream, &Reply::Dropped { count: None })?;
    }
    if let Some(last) = query.last {
        return newest(stream, context, cursor, query, last);
    }
    if query.all_nodes && !query.follow {
        return merged(stream, context, cursor, &query.filter);
    }
    follow(stream, context, cursor, query)
}

/// Sends what is later than the cursor in the order in which it came; with `follow` until the client
/// hangs up.
fn follow(
    stream: &UnixStream,
    context: &Context,
    mut cursor: Cursor,
    query: &EventQuery,
) -> io::Result<()> {
    loop {
        let read = context.journal.read(&mut cursor, EVENTS_AT_ONCE);
        if read.dropped > 0 {
            say(stream, &Reply::Dropped { count: Some(read.dropped) })?;
        }
        for event in read.events.iter().filter(|e| query.filter.matches(e)) {
            say(stream, &Reply::Event(Box::new(event.as_ref().clone())))?;
        }
        if !read.events.is_empty() {
            continue;
        }
        if !query.follow {
            return say(stream, &Reply::End);
        }
        context.journal.wait(cursor, HANG_UP_CHECK);
        if hung_up(stream) {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
    }
}

/// The events of all nodes in one order.
fn merged(
    stream: &UnixStream,
    context: &Context,
    mut cursor: Cursor,
    filter: &EventFilter,
) -> io::Result<()> {
    let kept = context.journal.read(&mut cursor, usize::MAX).events;
    let mut events: Vec<&StampedEvent> = kept.iter().map(AsRef::as_ref).collect();
    timeline(&mut events);
    for event in events.into_iter().filter(|e| filter.matches(e)) {
        say(stream, &Reply::Event(Box::new(event.clone())))?;
    }
    say(stream, &Reply::End)
}

/// The newest events that match, in one order; then, if so wanted, those that come.
fn newest(
    stream: &UnixStream,
    context: &Context,
    mut cursor: Cursor,
    query: &EventQuery,
    last: u32,
) -> io::Result<()> {
    let kept = context.journal.read(&mut cursor, usize::MAX).events;
    let matching = kept.iter().rev().map(AsRef::as_ref).filter(|e| query.filter.matches(e));
    let mut events: Vec<&StampedEvent> =
        matching.take(usize::try_from(last).unwrap_or(usize::MAX)).collect();
    timeline(&mut events);
    for event in events {
        say(stream, &Reply::Event(Box::new(event.clone())))?;
    }
    if query.follow { follow(stream, context, cursor, query) } else { say(stream, &Reply::End) }
}

/// An event and what led to it, the first cause first.
fn causes(stream: &UnixStream, context: &Context, id: EventId, follow: bool) -> io::Result<()> {
    if follow {
        let what = "a chain of causes lies in the past and cannot be followed";
        return say(stream, &error(ErrorKind::Invalid, what, "omit --follow"));
    }
    let kept = context.journal.everything();
    let by_id: BTreeMap<EventId, &StampedEvent> = kept.iter().map(|e| (e.id, e.as_ref())).collect();
    let chain = chain(|id| by_id.get(&id).copied(), id);
    if chain.links.is_empty() {
        let what = format!("event {id} is not in the log of this node");
        let advice = "it may be too old, not have arrived here yet, or not exist; 'wolfpack events \
             --all-nodes' lists all events";
        return say(stream, &error(ErrorKind::Unknown, &what, advice));
    }
    if chain.missing.is_some() {
        say(stream, &Reply::Dropped { count: None })?;
    }
    for event in chain.links {
        say(stream, &Reply::Event(Box::new(event.clone())))?;
    }
    say(stream, &Reply::End)
}

fn hung_up(stream: &UnixStream) -> bool {
    let flags = MsgFlags::MSG_PEEK | MsgFlags::MSG_DONTWAIT;
    matches!(recv(stream.as_raw_fd(), &mut [0], flags), Ok(0))
}
