//! Finds out whose token a call has, and serves the requests of the Cluster API for logins, keys and reports. It runs on
//! the connection's thread, as an ordinary client of the core.

use std::time::{Instant, UNIX_EPOCH};

use wolfpack_admin::access::{
    AUTHORITY_KEY, Access, Authority, CERTIFICATE_KEY, SESSIONS_KEY, Session, TlsKeys, Token,
    USERS_KEY,
};
use wolfpack_admin::api::{ErrorKind, ErrorReply, Reply, Request};
use wolfpack_admin::call::{Call, Entry};
use wolfpack_admin::verbs::Server;
use wolfpack_host::lock;
use wolfpack_types::caller::{Caller, Right};
use wolfpack_types::secrets::Secret;
use wolfpack_types::tree::{Precondition, Transaction};

use super::Context;
use super::connection::ask;
use super::credentials::{Kind, Link, Signer, Visitor};
use crate::effects::{entropy, refusal};
use crate::jobs::Done;

const NEW_LINK: &str = "'wolfpack console' on a node prints a new one";

/// Takes the token out of a call, and makes its owner the caller.
///
/// # Errors
/// The token is not valid, or this node cannot know whether it still is.
pub(super) fn identify(context: &Context, call: &mut Call) -> Result<Option<Visitor>, ErrorReply> {
    let (Some(token), Some(caller)) = (call.token.take(), &mut call.caller) else {
        return Ok(None);
    };
    // Only the keys that are needed: there may be a thousand tokens.
    let access = match Session::read(&token, |_, _| true) {
        Some(claim) => {
            read(context, &[AUTHORITY_KEY, SESSIONS_KEY, USERS_KEY, &Token::key(&claim.user)])
        }
        None => read(context, &[&Token::key(&caller.user)]),
    }?;
    let visitor = Visitor::known(&access, token, now_s()).ok_or_else(wrong_token)?;
    (caller.user, caller.right) = (visitor.user.clone(), visitor.right);
    if visitor.right > Right::Viewer && !has_quorum(context)? {
        let verb = call.request.verb();
        if verb.right > Right::Viewer && verb.right <= visitor.right {
            let what = "this node has no quorum, so it cannot know whether the token was revoked";
            let advice = "ask another node; here a token can do only what a viewer can";
            return Err(refusal(ErrorKind::NoQuorum, what, advice));
        }
        caller.right = Right::Viewer;
    }
    Ok(Some(visitor))
}

/// Serves a request of [`Server::Access`].
pub(super) fn serve(
    context: &Context,
    call: Call,
    visitor: Option<&Visitor>,
) -> Result<Reply, ErrorReply> {
    debug_assert_eq!(call.request.verb().server, Server::Access);
    let visitor = || visitor.ok_or_else(wrong_token);
    let done = Reply::Done { seq: 0 };
    let event = call.event();
    Ok(match call.request {
        Request::AccessLogIn { link: Some(code) } => {
            let link = use_up(context, &code)?;
            begin(context, &link.user, link.right)?
        }
        Request::AccessLogIn { link: None } => {
            Reply::LoggedIn(visitor()?.welcomed(&signer(&authority(context)?)))
        }
        Request::AccessSession { user, right } => {
            context.report(event);
            begin(context, &user, right)?
        }
        Request::AccessLink { user, right } => {
            context.report(event);
            Reply::Link { code: signer(&authority(context)?).link(&user, right) }
        }
        Request::AccessLogOut => {
            if let Kind::Session(session) = &visitor()?.kind {
                end(context, &session.id, session.ends_s, Vec::new())?;
            }
            done
        }
        Request::ApiKeys => {
            let access = read(context, &[AUTHORITY_KEY, CERTIFICATE_KEY])?;
            let [authority, certificate] =
                [access.authority, access.certificate].map(|a| Some(a?.key));
            Reply::ApiKeys(TlsKeys { authority, certificate })
        }
        Request::ApiReport { port, trouble } => {
            let trouble = trouble.map(|why| format!("{why:.400}"));
            // The next report follows soon.
            let _ =
                context.listening.try_send([port.to_string()].into_iter().chain(trouble).collect());
            done
        }
        Request::ApiRefused { request, by, needs, more } => {
            let by = by.cleaned();
            tell_of_refusal(context, &by, Entry::of_api(&request, Some(by.clone())), needs, more);
            done
        }
        _ => Reply::LoggedIn(visitor()?.told()),
    })
}

/// Has the event log say that a request was refused, unless this user has had too many of them.
pub(super) fn tell_of_refusal(
    context: &Context,
    by: &Caller,
    entry: Entry,
    needs: Option<Right>,
    more: u64,
) {
    let left_out = lock(&context.refusals).one_more(Instant::now(), &by.user);
    context.report(left_out.map(|left_out| entry.lacks(needs, more.saturating_add(left_out))));
}

impl Context {
    fn report(&self, event: Option<wolfpack_types::event::Event>) {
        if let Some(event) = event {
            // Where there is no room for it, the service has more urgent work.
            let _ = self.news.try_send(Done::Happened(event));
        }
    }
}

fn begin(context: &Context, user: &str, right: Right) -> Result<Reply, ErrorReply> {
    let authority = authority(context)?;
    let signer = signer(&authority);
    Ok(Reply::LoggedIn(Visitor::begin(&signer, user, right).welcomed(&signer)))
}

/// Of two who show the same link, one gets in.
fn use_up(context: &Context, code: &Secret) -> Result<Link, ErrorReply> {
    let foreign = || refusal(ErrorKind::Invalid, "this link is not one of this cluster", NEW_LINK);
    let used = || refusal(ErrorKind::Invalid, "this link is used or too old", NEW_LINK);
    let link = Link::read(code, &authority(context)?).ok_or_else(foreign)?;
    // Without quorum, this node's memory and its last database are all that there is.
    let mut here = lock(&context.used_links);
    here.retain(|_, ends_s| *ends_s > now_s());
    if now_s() >= link.ends_s || here.insert(link.id.clone(), link.ends_s).is_some() {
        return Err(used());
    }
    drop(here);
    if read(context, &[SESSIONS_KEY])?.ended.sessions.contains_key(&link.id) {
        return Err(used());
    }
    let once = Precondition::ValueAbsent { key: SESSIONS_KEY.into(), name: link.id.clone() };
    match end(context, &link.id, link.ends_s, vec![once]) {
        Err(e) if e.kind == ErrorKind::Busy => Err(used()),
        Err(e) if e.kind != ErrorKind::NoQuorum => Err(e),
        _ => Ok(link),
    }
}

/// Records that a session or link is over.
fn end(
    context: &Context,
    id: &str,
    ends_s: u64,
    preconditions: Vec<Precondition>,
) -> Result<(), ErrorReply> {
    let ops = read(context, &[SESSIONS_KEY])?.ended.session(id, ends_s, now_s());
    let alone = ops.last().cloned().into_iter().collect();
    let apply = |ops| {
        let transaction = Transaction { preconditions: preconditions.clone(), ops };
        answer(context, Request::TreeApply { transaction }).map(drop)
    };
    // Another node may forget the same old ones at this moment.
    apply(ops).or_else(|_| apply(alone))
}

fn signer(authority: &Authority) -> Signer<'_> {
    Signer { authority, now_s: now_s(), random: entropy() }
}

fn authority(context: &Context) -> Result<Authority, ErrorReply> {
    read(context, &[AUTHORITY_KEY])?.authority.ok_or_else(|| {
        refusal(
            ErrorKind::Unknown,
            "the Cluster API was never enabled",
            "run 'wolfpack api enable'",
        )
    })
}

/// As much of it as these keys have.
fn read(context: &Context, keys: &[&str]) -> Result<Access, ErrorReply> {
    let mut all = Vec::new();
    for &key in keys {
        match answer(context, Request::TreeGet { key: key.into(), name: None }) {
            Ok(Reply::TreeKey(key)) => all.push(key),
            Err(e) if !matches!(e.kind, ErrorKind::Unknown | ErrorKind::Invalid) => return Err(e),
            _ => {}
        }
    }
    Ok(Access::read(&all))
}

fn has_quorum(context: &Context) -> Result<bool, ErrorReply> {
    Ok(matches!(answer(context, Request::QuorumShow)?, Reply::Quorum(q) if q.has_quorum))
}

fn answer(context: &Context, request: Request) -> Result<Reply, ErrorReply> {
    match ask(context, request.into()) {
        Reply::Error(e) => Err(e),
        reply => Ok(reply),
    }
}

fn wrong_token() -> ErrorReply {
    let advice = "create one with 'wolfpack access create', or log in again";
    refusal(ErrorKind::Invalid, "the token is wrong, expired or revoked", advice)
}

fn now_s() -> u64 {
    UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs())
}
