//! Reads the body of a request within its limits. The limits on bodies and answers bound the memory of the process.

use std::time::Duration;

use http_body_util::BodyExt;
use hyper::body::{Body as _, Bytes, Incoming};
use hyper::{Request, header};
use wolfpack_admin::api::{REPLY_BYTES_MAX, SMALL_BYTES_MAX};
use wolfpack_host::{Share, Shares};

use crate::call::malformed;
use crate::problem::{Kind, Problem};

/// Bytes beyond the limit that are read and forgotten: a client that still sends does not hear why it is refused.
const DRAINED_MAX: usize = 16 << 20;
/// A body has to be there after this time.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Bytes of large bodies and answers that are in memory.
#[derive(Debug)]
pub(crate) struct Room {
    bodies: Shares,
    answers: Shares,
}

/// Bytes that count until the last copy of them is dropped.
struct Counted(Bytes, #[expect(dead_code, reason = "it is only held")] Share);

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Room {
    pub(crate) fn new() -> Self {
        let answers = Shares::new(REPLY_BYTES_MAX, 2 * REPLY_BYTES_MAX);
        Self { bodies: Shares::new(16 << 20, 32 << 20), answers }
    }

    /// The body of a user's request.
    pub(crate) async fn body(
        &self,
        user: &str,
        request: Request<Incoming>,
        limit: usize,
    ) -> Result<Bytes, Problem> {
        let length = announced(&request).unwrap_or(limit);
        if length <= SMALL_BYTES_MAX || length > limit {
            return body(request, limit).await;
        }
        let share = self.bodies.take(user, length).ok_or_else(|| crowded("requests"))?;
        Ok(Bytes::from_owner(Counted(body(request, limit).await?, share)))
    }

    /// An answer that waits until the user has read it.
    pub(crate) fn answer(&self, user: &str, answer: Bytes) -> Result<Bytes, Problem> {
        if answer.len() <= SMALL_BYTES_MAX {
            return Ok(answer);
        }
        let share = self.answers.take(user, answer.len().min(REPLY_BYTES_MAX));
        Ok(Bytes::from_owner(Counted(answer, share.ok_or_else(|| crowded("answers"))?)))
    }
}

fn crowded(what: &str) -> Problem {
    let what = format!("too many large {what} are under way");
    Problem::new(Kind::Busy, what, "wait for some of them first")
}

fn announced(request: &Request<Incoming>) -> Option<usize> {
    request.body().size_hint().exact().map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX))
}

/// The whole body, if it is not too large and comes in time.
pub(crate) async fn body(request: Request<Incoming>, limit: usize) -> Result<Bytes, Problem> {
    let too_large = || {
        let what = format!("the body is too large: the limit is {limit} bytes");
        Problem::new(Kind::TooLarge, what, "divide it")
    };
    // A client that expects `100 Continue` has sent nothing yet.
    let waits = request.headers().contains_key(header::EXPECT);
    let length = announced(&request).unwrap_or(0);
    if length > limit + if waits { 0 } else { DRAINED_MAX } {
        return Err(too_large());
    }
    let mut body = request.into_body();
    let read = async {
        let mut all = Vec::new();
        let mut size = 0;
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|e| malformed(format!("the body is incomplete: {e}")))?;
            let Ok(data) = frame.into_data() else { continue };
            size += data.len();
            if size.max(length) <= limit {
                all.extend_from_slice(&data);
            } else if size > limit + DRAINED_MAX {
                break;
            }
        }
        if size > limit { Err(too_large()) } else { Ok(all.into()) }
    };
    let read = tokio::time::timeout(TIMEOUT, read).await;
    read.unwrap_or_else(|_| Err(malformed("the body did not arrive in time")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_that_a_user_does_not_read_take_only_that_users_room() {
        let (room, large) = (Room::new(), Bytes::from(vec![0; 1 << 20]));
        let unread: Vec<_> =
            (0..640).map_while(|_| room.answer("wall", large.clone()).ok()).collect();
        assert_eq!(unread.len(), 64);
        room.answer("anna", large.clone()).unwrap();
        drop(unread);
        room.answer("wall", large).unwrap();
    }
}
