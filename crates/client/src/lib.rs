//! A blocking client for the service's local API: one JSON object per line over a Unix socket.
//!
//! Programs use [`Service`]. No change is ever repeated: if the connection breaks, the caller
//! must find out whether the request was executed. Used by the command line, the other Wolfpack
//! programs and the test labs.

#![forbid(unsafe_code)]

mod error;
mod line;
mod records;
mod reply;
mod service;

use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use wolfpack_admin::api::{ErrorReply, Reply, Request};
use wolfpack_admin::call::Call;
use wolfpack_host::json_line;
use wolfpack_types::caller::Caller;
use wolfpack_types::event::{EventQuery, StampedEvent};
use wolfpack_types::secrets::Secret;

pub use error::ClientError;
use line::Lines;
pub use reply::reply_from_json;
pub use service::{Door, Service};

/// Where the service listens unless told otherwise.
pub const DEFAULT_SOCKET: &str = "/run/wolfpack/api.sock";

/// A connection to the service of this node.
#[derive(Debug)]
pub struct Client {
    lines: Lines,
    path: PathBuf,
    caller: Option<Caller>,
    token: Option<Secret>,
    trial: bool,
}

impl Client {
    /// Connects to the socket at `path`. `timeout` bounds every later request.
    ///
    /// # Errors
    /// [`ClientError::NotRunning`] if nobody listens there, [`ClientError::Denied`] if this user
    /// may not ask, and [`ClientError::Io`] otherwise.
    pub fn connect(path: &Path, timeout: Duration) -> Result<Self, ClientError> {
        let stream = UnixStream::connect(path).map_err(|e| ClientError::connecting(path, e))?;
        Self::over(stream, path, timeout)
    }

    /// Speaks over a connection that exists, to a service that `name` stands for.
    ///
    /// # Errors
    /// [`ClientError::Io`]: the connection takes no timeout.
    pub fn over(stream: UnixStream, name: &Path, timeout: Duration) -> Result<Self, ClientError> {
        let lines = Lines::new(stream, timeout).map_err(|e| ClientError::io(name, e))?;
        Ok(Self { lines, path: name.to_owned(), caller: None, token: None, trial: false })
    }

    /// Asks for somebody else from now on, whose right counts. The service believes root; the API must show the
    /// `token` of its client.
    #[must_use]
    pub fn on_behalf(self, caller: Caller, token: Option<Secret>) -> Self {
        Self { caller: Some(caller), token, ..self }
    }

    /// Only wants to know what the answers would be from now on: nothing is changed.
    #[must_use]
    pub fn dry_run(self) -> Self {
        Self { trial: true, ..self }
    }

    /// Asks one thing and waits for its answer.
    ///
    /// # Errors
    /// A refusal of the service ([`ClientError::Refused`]), or a connection that broke or stayed
    /// silent for the timeout. For a change, that is a refusal with the reason `InDoubt`.
    pub fn request(&mut self, request: &Request) -> Result<Reply, ClientError> {
        self.send(request)?;
        let is_trial = self.trial || matches!(request, Request::ConfigApply { dry_run: true, .. });
        match self.receive() {
            Ok(Reply::Error(refusal)) => Err(ClientError::refused(refusal)),
            Err(lost) if request.changes() && !is_trial => Err(ErrorReply::in_doubt(lost).into()),
            received => received,
        }
    }

    /// Reads the events later than number `after`; with `follow` the iterator does not end by
    /// itself but waits for new ones.
    ///
    /// # Errors
    /// As [`Client::request`].
    pub fn events(self, after: u64, follow: bool) -> Result<Events, ClientError> {
        self.events_where(EventQuery { after, follow, ..EventQuery::default() })
    }

    /// Reads the events that the query asks for; see [`Client::events`].
    ///
    /// # Errors
    /// As [`Client::request`].
    pub fn events_where(mut self, query: EventQuery) -> Result<Events, ClientError> {
        let follow = query.follow;
        self.send(&Request::Events(query))?;
        if follow {
            // The next event may come tomorrow.
            self.lines.wait_for_ever().map_err(|e| ClientError::io(&self.path, e))?;
        }
        Ok(Events { client: self, over: false, gap: None })
    }

    /// Asks for something that is answered again and again: each answer as it comes, until the
    /// service ends it. The iterator waits for the next as long as it takes.
    ///
    /// # Errors
    /// As [`Client::request`].
    pub fn watch(mut self, request: &Request) -> Result<Replies, ClientError> {
        self.send(request)?;
        self.lines.wait_for_ever().map_err(|e| ClientError::io(&self.path, e))?;
        Ok(Replies { client: self, over: false })
    }

    fn send(&mut self, request: &Request) -> Result<(), ClientError> {
        let line = if self.caller.is_none() && !self.trial {
            json_line(request)
        } else {
            let call = Call {
                caller: self.caller.clone(),
                token: self.token.clone(),
                ..request.clone().into()
            };
            json_line(&if self.trial { call.on_trial() } else { call })
        };
        let line = line.map_err(|e| ClientError::garbled(&self.path, e))?;
        let Err(e) = self.lines.write(&line) else { return Ok(()) };
        // A service that hangs up before it has read all says why first.
        let failure = ClientError::io(&self.path, e);
        if matches!(failure, ClientError::Closed { .. })
            && let Ok(Reply::Error(refusal)) = self.receive()
        {
            return Err(ClientError::Refused(refusal));
        }
        Err(failure)
    }

    fn receive(&mut self) -> Result<Reply, ClientError> {
        let line = self.lines.read().map_err(|e| ClientError::io(&self.path, e))?;
        let line = line.ok_or_else(|| ClientError::Closed { path: self.path.clone() })?;
        let mut reply = reply_from_json(&line).map_err(|e| ClientError::garbled(&self.path, e))?;
        if let Reply::Event(stamped) = &mut reply {
            wolfpack_types::stored::complete_event(&mut stamped.event);
        }
        Ok(reply)
    }
}

/// Answers that come one after the other.
#[derive(Debug)]
pub struct Replies {
    client: Client,
    over: bool,
}

impl Iterator for Replies {
    type Item = Result<Reply, ClientError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.over {
            return None;
        }
        let failure = match self.client.receive() {
            Ok(Reply::Error(refusal)) => ClientError::Refused(refusal),
            Ok(reply) => return Some(Ok(reply)),
            Err(e) => e,
        };
        self.over = true;
        Some(Err(failure))
    }
}

/// The events of a node, oldest first.
#[derive(Debug)]
pub struct Events {
    client: Client,
    over: bool,
    gap: Option<Option<u64>>,
}

impl Events {
    /// Whether events are missing before the last item (no longer kept, or this reader was too
    /// slow), and how many, if that is known. Asked once, it is forgotten.
    pub const fn take_gap(&mut self) -> Option<Option<u64>> {
        self.gap.take()
    }
}

impl Iterator for Events {
    type Item = Result<StampedEvent, ClientError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.over {
            return None;
        }
        let received = loop {
            match self.client.receive() {
                Ok(Reply::Dropped { count }) => {
                    let before = self.gap.unwrap_or(Some(0));
                    let sum = before.zip(count).map(|(a, b)| a.saturating_add(b));
                    self.gap = Some(sum);
                }
                received => break received,
            }
        };
        let item = match received {
            Ok(Reply::Event(event)) => return Some(Ok(*event)),
            Ok(Reply::End) => None,
            Ok(Reply::Error(refusal)) => Some(Err(ClientError::Refused(refusal))),
            Ok(other) => Some(Err(ClientError::Unexpected { got: format!("{other:?}") })),
            Err(e) => Some(Err(e)),
        };
        self.over = true;
        item
    }
}

#[cfg(test)]
mod tests;
