//! Relays requests for the service's socket over HTTPS; `wolfpack` sends these after
//! `wolfpack login`. Each call carries one request and streams its replies, one per line. An empty
//! line means that there is no reply yet.
//!
//! Commands therefore work remotely as they do on a node, with the rights of the logged-in user.
//! The service checks those rights and hides what the user may not see.

use std::io;
use std::path::Path;
use std::time::Duration;

use http_body_util::channel::{Channel, Sender};
use hyper::body::Bytes;
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout};
use wolfpack_admin::api::Request;
use wolfpack_admin::call::Call;
use wolfpack_admin::verbs::Server as Part;
use wolfpack_client::ClientError;
use wolfpack_host::{Share, Shares, json_line};

use crate::answer::forbidden;
use crate::call::{invalid, malformed};
use crate::problem::{Kind, Problem};
use crate::server::Server;
use crate::visitors::Visitor;

/// Connections to the service at a time: for single answers, and for those that follow something. One user has half.
const ASKING: usize = 8;
const FOLLOWING: usize = 32;
/// A request waits so long for its turn.
const TURN: Duration = Duration::from_secs(10);
/// After so long without an answer a client hears that the connection lives. (Its token is looked at with each part too.)
const PULSE: Duration = Duration::from_secs(15);
/// Bytes that are passed on at once, and how many times as many may wait for the client.
const CHUNK: usize = 64 << 10;
const WAITING: usize = 16;

#[derive(Debug)]
pub(crate) struct Relays {
    asking: Shares,
    following: Shares,
}

impl Default for Relays {
    fn default() -> Self {
        let turns = |count| Shares::new(count / 2, count);
        Self { asking: turns(ASKING), following: turns(FOLLOWING) }
    }
}

impl Relays {
    async fn turn(&self, user: &str, follows: bool) -> Result<Share, Problem> {
        let (turns, timeout) =
            if follows { (&self.following, Duration::ZERO) } else { (&self.asking, TURN) };
        let end = Instant::now() + timeout;
        loop {
            if let Some(turn) = turns.take(user, 1) {
                return Ok(turn);
            }
            if Instant::now() >= end {
                let what = "too many commands ask the cluster service over this node's API";
                let advice = "try again in a moment, or ask another node";
                return Err(Problem::new(Kind::Busy, what, advice));
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Hands a request to the service; its answers. `valid`: whether the client may still hear them.
pub(crate) async fn relay(
    server: &Server,
    visitor: &Visitor,
    request: &[u8],
    valid: impl Fn() -> bool + Send + 'static,
) -> Result<Channel<Bytes>, Problem> {
    let call = Call::from_json(request).map_err(|e| {
        let what = format!("this is not a valid request: {e}");
        let is_object = request.trim_ascii_start().starts_with(b"{")
            && serde_json::from_slice::<serde::de::IgnoredAny>(request).is_ok();
        if is_object || request.is_empty() { invalid(what) } else { malformed(what) }
    })?;
    if call.caller.is_some() || call.token.is_some() {
        return Err(invalid("'caller' and 'token' come from the header: leave them out"));
    }
    let verb = call.request.verb();
    let caller = visitor.caller.clone();
    if caller.right < verb.right {
        return Err(forbidden(caller.right, verb.right));
    }
    if call.request.changes() && !call.is_trial() {
        tracing::info!("{} ({}): {}", caller.user, caller.way, call.request.in_words());
    }
    // The service takes the end of what is said to it for the end of who follows.
    let follows =
        verb.server == Part::Watch || matches!(&call.request, Request::Events(q) if q.follow);
    let call = Call { caller: Some(caller), token: Some(visitor.token.clone()), ..call };
    let line = json_line(&call).map_err(|e| malformed(e.to_string()))?;
    drop(call);
    let turn = server.relays.turn(&visitor.caller.user, follows).await?;
    let path = server.service().socket();
    let lost = |source| ClientError::NotRunning { path: path.to_owned(), source };
    let stream = ask(path, &line, follows).await.map_err(lost)?;
    let (to, body) = Channel::new(WAITING);
    tokio::spawn(async move {
        pass(&stream, to, valid).await;
        drop(turn);
    });
    Ok(body)
}

async fn ask(path: &Path, mut rest: &[u8], follows: bool) -> io::Result<UnixStream> {
    let stream = UnixStream::connect(path).await?;
    while !rest.is_empty() {
        stream.writable().await?;
        match stream.try_write(rest) {
            Ok(written) => rest = &rest[written..],
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
            Err(e) => return Err(e),
        }
    }
    if follows {
        return Ok(stream);
    }
    // It hangs up after the last answer then.
    let stream = stream.into_std()?;
    stream.shutdown(std::net::Shutdown::Write)?;
    UnixStream::from_std(stream)
}

/// Passes answers on until the service or the client hangs up.
async fn pass(stream: &UnixStream, mut to: Sender<Bytes>, valid: impl Fn() -> bool) {
    let mut chunk = vec![0; CHUNK];
    let mut between = true;
    loop {
        match timeout(PULSE, some(stream, &mut chunk)).await {
            Ok(Ok(0) | Err(_)) => return,
            Ok(Ok(read)) => {
                between = chunk[read - 1] == b'\n';
                if !valid() || to.send_data(Bytes::copy_from_slice(&chunk[..read])).await.is_err() {
                    return;
                }
            }
            Err(_) => {
                let pulse = Bytes::from_static(b"\n");
                if !valid() || between && to.send_data(pulse).await.is_err() {
                    return;
                }
            }
        }
    }
}

async fn some(stream: &UnixStream, chunk: &mut [u8]) -> io::Result<usize> {
    loop {
        stream.readable().await?;
        match stream.try_read(chunk) {
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
            read => return read,
        }
    }
}
