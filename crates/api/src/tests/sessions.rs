//! Test fixture: the part of the mock service that begins, checks and ends sessions.

use std::sync::Mutex;

use wolfpack_admin::access::Session;
use wolfpack_admin::api::{ErrorKind, Reply, Request};
use wolfpack_admin::call::Call;
use wolfpack_admin::remote::LoggedIn;
use wolfpack_admin::verbs::Server;
use wolfpack_types::caller::Right;
use wolfpack_types::secrets::Secret;

const SIGNATURE: &[u8] = b"signed";
const END_S: u64 = 4_000_000_000;

/// The token of a session that the mock accepts, or with another signature.
pub(super) fn token(user: &str, right: Right, signed: bool) -> Secret {
    let (id, user) = (format!("of-{user}"), user.to_owned());
    let session = Session { id, user, right, began_s: 1, ends_s: END_S, of_token: None };
    session.token(|_| if signed { SIGNATURE.to_vec() } else { vec![0] })
}

/// The code of a link is its right.
#[derive(Default)]
pub(super) struct Sessions {
    pub(super) asked: Mutex<Vec<Request>>,
}

impl Sessions {
    /// None: the request is for another part of the service.
    pub(super) fn answer(&self, call: &Call) -> Option<Reply> {
        if call.request.verb().server != Server::Access {
            return None;
        }
        let mut asked = self.asked.lock().unwrap();
        let repeated = asked.contains(&call.request);
        asked.push(call.request.clone());
        let refuse = |what| super::refusal(ErrorKind::Invalid, what, "");
        let welcome = |user: &str, right| {
            let (session, user) = (Some(token(user, right, true)), user.to_owned());
            Reply::LoggedIn(LoggedIn {
                user,
                right,
                ends_ms: END_S * 1000,
                token: call.token.clone(),
                session,
            })
        };
        let is_signed = |token| Session::read(token, |_, shown| shown == SIGNATURE).is_some();
        Some(match (&call.request, &call.caller) {
            (Request::AccessLogIn { link: Some(_) }, _) if repeated => {
                refuse("this link is used or too old")
            }
            (Request::AccessLogIn { link: Some(code) }, _) => {
                welcome("anna", code.expose().parse().unwrap())
            }
            (Request::AccessCheck, _) if !call.token.as_ref().is_some_and(is_signed) => {
                refuse("wrong")
            }
            (_, Some(caller)) => welcome(&caller.user, caller.right),
            _ => Reply::Done { seq: 0 },
        })
    }
}
