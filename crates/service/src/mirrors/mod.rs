//! Serves the `mirror-*` requests. Each becomes one transaction on the tree, conditional on the state against which it
//! was checked. `wolfpack-mirror` on the nodes carries it out.
//!
//! A request is an ordinary client of the core, on its own thread. [`create`] and [`change`] are pure.

mod change;
mod create;
mod seen;
pub(crate) mod silent;
#[cfg(test)]
mod tests;

use std::thread;

use wolfpack_admin::api::{AddressStatus, ErrorKind, ErrorReply, Reason, Reply, Request};
use wolfpack_admin::call::Call;
use wolfpack_core::Input;
use wolfpack_types::tree::Transaction;

use self::seen::{Fresh, Seen, ask};
use crate::api::ApiCall;
use crate::effects::{Effects, entropy};
use crate::jobs::Done;
use crate::node_addresses;
use crate::post::Post;

impl Effects {
    pub(crate) fn change_mirror(&self, id: u64, call: Call) -> Result<Option<Input>, ErrorReply> {
        let calls = self.calls.clone();
        let done = self.jobs.clone();
        let networks = node_addresses::all(&self.config);
        let work = move || {
            let reply = serve(&calls, networks, call).unwrap_or_else(Reply::Error);
            // The service may be ending.
            let _ = done.send(Done::Written { id, reply });
        };
        let started = thread::Builder::new().name("mirror".into()).spawn(work);
        started.map(|_| None).map_err(|e| {
            refusal(ErrorKind::Busy, format!("cannot start a thread: {e}"), "try again")
        })
    }
}

fn serve(
    calls: &Post<ApiCall>,
    networks: Vec<AddressStatus>,
    call: Call,
) -> Result<Reply, ErrorReply> {
    let id = || u64::try_from(entropy() >> 64).unwrap_or(0).max(1);
    let wall_s = std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());
    let fresh = Fresh { secret: format!("{:032x}", entropy()).into(), ids: [id(), id()], wall_s };
    let transaction = transaction(&Seen::read(calls, networks)?, &call.request, fresh)?;
    // Without a caller: the event log has the request itself.
    let call = Call { caller: None, request: Request::TreeApply { transaction }, ..call };
    ask(calls, call).map_err(|e| {
        if e.reason == Some(Reason::Changed) {
            let what = "nothing was done: a mirrored disk has changed meanwhile";
            return refusal(ErrorKind::Busy, what, "look at 'wolfpack disk list', then try again");
        }
        e
    })
}

fn transaction(seen: &Seen, request: &Request, fresh: Fresh) -> Result<Transaction, ErrorReply> {
    match request {
        Request::MirrorCreate(new) => create::mirror(seen, new, fresh),
        Request::MirrorGrow { disk, bytes, device_only } => {
            change::grow(seen, disk, *bytes, *device_only)
        }
        Request::MirrorReplace { disk, node, on, line } => {
            change::replace(seen, disk, node, (on, line), fresh)
        }
        Request::MirrorVerify { disk } => change::verify(seen, disk),
        Request::MirrorChoose { disk, keep } => change::choose(seen, disk, keep, fresh.wall_s),
        Request::MirrorSet { disk, rate_bytes, wait_s, line } => {
            change::settings(seen, disk, *rate_bytes, *wait_s, line.as_ref())
        }
        Request::MirrorRemove { disk } => change::remove(seen, disk),
        other => {
            let what = format!("the cluster service does not serve '{}'", other.in_words());
            Err(refusal(ErrorKind::Internal, what, ""))
        }
    }
}

/// The texts quote what users have written.
fn refusal(kind: ErrorKind, what: impl AsRef<str>, advice: impl AsRef<str>) -> ErrorReply {
    let plain = |text: &str| format!("{text:.1000}").replace(char::is_control, " ");
    ErrorReply::new(kind, plain(what.as_ref()), plain(advice.as_ref()))
}

fn invalid(what: impl AsRef<str>, advice: impl AsRef<str>) -> ErrorReply {
    refusal(ErrorKind::Invalid, what, advice)
}
