//! The client: a node's session with a witness. One request is in flight at a time, and its reply
//! may arrive late.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use wolfpack_netdrv::join::token_name;
use wolfpack_types::{ClusterId, NodeId};

use crate::dial::dial;
use crate::line::Line;
use crate::link::Link;
use crate::seen::{self, Key};
use crate::wire::{Answer, Open, Request, Span};
use crate::{BLOCK, DISK_FULL, incoming};

/// For so long what a write brought along answers the read that follows it.
const AHEAD: Duration = Duration::from_millis(100);

/// Who opens a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Caller {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// Sessions of one node and purpose replace each other.
    pub purpose: u8,
}

/// A session cannot be opened.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Failure {
    /// Nobody answers, or nobody who understands.
    #[error("{0}")]
    Unreachable(String),
    /// The witness answers, and must not be used.
    #[error("{0}")]
    Refused(String),
}

/// What became of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Said {
    Answer(Answer),
    /// Nothing yet: it may still be carried out.
    Nothing,
    /// The session is over.
    Over(String),
}

/// A session.
#[derive(Debug)]
pub struct Session {
    link: Link,
    key: Key,
    /// Blocks of the register.
    pub blocks: u64,
    /// Nothing was ever written to it.
    pub blank: bool,
    /// The last request was such a write.
    wrote: bool,
    ahead: Option<(Instant, Span, Vec<u8>)>,
    /// What the request under way brings along.
    bringing: Option<Span>,
}

static IS_LOCAL: AtomicBool = AtomicBool::new(false);

/// Whether the witness that this process has reached last is on the same machine.
#[must_use]
pub fn is_on_this_machine() -> bool {
    IS_LOCAL.load(Ordering::Relaxed)
}

/// Connects to the witness, and agrees on keys with it. Only the connection that wins opens a session.
fn reach(line: &Line, key: Key, timeout: Duration) -> io::Result<Option<Link>> {
    let last = seen::with(key, |seen| seen.address);
    let secret = line.secret.clone();
    let greet = move |stream, left| Link::call(stream, &secret, left);
    let (link, address) = dial((&line.host, line.port), last, timeout, greet)?;
    if link.is_some() {
        seen::with(key, |seen| seen.address = Some(address));
    }
    Ok(link)
}

/// Agrees on keys with the witness over a connection that it has made.
fn receive_call(line: &Line, key: Key, timeout: Duration) -> io::Result<Option<Link>> {
    let end = Instant::now() + timeout;
    let left = || end.saturating_duration_since(Instant::now());
    loop {
        let stream = incoming::accept(line.port, key.0, left())?;
        match Link::call(stream, &line.secret, left() / 2) {
            // It waited here, and its witness has ended meanwhile. The next one comes.
            Err(_) if !left().is_zero() => {}
            result => return result,
        }
    }
}

impl Session {
    /// Opens it. It replaces an earlier one of the same node and purpose: no request of that is carried out
    /// any more.
    ///
    /// # Errors
    /// The witness cannot be reached in time, or must not be used.
    pub fn open(line: &Line, caller: &Caller, timeout: Duration) -> Result<Self, Failure> {
        let end = Instant::now() + timeout;
        let left = || end.saturating_duration_since(Instant::now());
        let lost = |e: io::Error| Failure::Unreachable(e.to_string());
        let Caller { cluster, node, purpose } = *caller;
        let key = (token_name(&line.secret), node);
        let link = if line.calls() {
            receive_call(line, key, timeout / 2)
        } else {
            reach(line, key, timeout)
        };
        let mut link = link.map_err(lost)?.ok_or_else(|| {
            Failure::Refused(
                "it does not know this line: 'wolfpack-witness invite' there prints a new one"
                    .into(),
            )
        })?;
        IS_LOCAL.store(link.is_local(), Ordering::Relaxed);
        let known = seen::with(key, |seen| seen.mark);
        let open = Request::Open(Open { cluster, node, purpose, mark: known });
        link.send(&open.to_bytes(), left()).map_err(lost)?;
        let answer = link.receive(left()).map_err(lost)?;
        let answer = answer.ok_or_else(|| Failure::Unreachable("no answer".into()))?;
        match Answer::parse(&answer) {
            // The server has compared them too.
            Some(Answer::Opened { mark, .. }) if known.is_some_and(|k| k.writes > mark.writes) => {
                Err(Failure::Refused("it was set back to an older state".into()))
            }
            Some(Answer::Opened { mark, blocks }) => {
                seen::with(key, |seen| seen.note(mark));
                let blank = mark.writes == 0;
                Ok(Self { link, key, blocks, blank, wrote: false, ahead: None, bringing: None })
            }
            Some(Answer::Refused(why) | Answer::Failed(why)) => Err(Failure::Refused(why)),
            Some(Answer::NoSpace) => Err(Failure::Refused(DISK_FULL.into())),
            _ => Err(Failure::Unreachable("its answer is not understood".into())),
        }
    }

    /// Makes a request and waits for its answer. After [`Said::Nothing`] the next call is [`Self::wait`].
    pub fn ask(&mut self, mut request: Request, timeout: Duration) -> Said {
        let ahead = self.ahead.take();
        let wrote = std::mem::take(&mut self.wrote);
        self.blank &= !matches!(request, Request::Write { .. });
        self.bringing = None;
        match &mut request {
            Request::Read(span) => {
                if wrote {
                    seen::with(self.key, |seen| seen.habit = Some(*span));
                }
                if let Some((at, what, data)) = ahead
                    && what == *span
                    && at.elapsed() < AHEAD
                {
                    let mark = seen::with(self.key, |seen| seen.mark).unwrap_or_default();
                    return Said::Answer(Answer::Done { mark, data });
                }
            }
            Request::Write { data, then, .. } if data.len() == BLOCK => {
                self.wrote = true;
                self.bringing = seen::with(self.key, |seen| seen.habit);
                *then = self.bringing;
            }
            _ => {}
        }
        match self.link.send(&request.to_bytes(), timeout) {
            Ok(()) => self.hear(timeout),
            Err(e) => Said::Over(e.to_string()),
        }
    }

    /// Waits for the late answer of the request under way.
    pub fn wait(&mut self, timeout: Duration) -> Said {
        let said = self.hear(timeout);
        // Nobody reads next what the write brought along.
        self.ahead = None;
        said
    }

    fn hear(&mut self, timeout: Duration) -> Said {
        let bytes = match self.link.receive(timeout) {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Said::Nothing,
            Err(e) => return Said::Over(e.to_string()),
        };
        match Answer::parse(&bytes) {
            Some(Answer::Done { mark, data }) => {
                seen::with(self.key, |seen| seen.note(mark));
                let data = match self.bringing.take() {
                    Some(span) => {
                        self.ahead = Some((Instant::now(), span, data));
                        Vec::new()
                    }
                    None => data,
                };
                Said::Answer(Answer::Done { mark, data })
            }
            Some(answer) => Said::Answer(answer),
            None => Said::Over("its answer is not understood".into()),
        }
    }
}
