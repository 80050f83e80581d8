//! Dispatches HTTP requests to their handlers: authentication, authorization and limits.
//!
//! Handlers block on the service, so they run on separate threads, a few at a time. This bounds the
//! concurrent requests to the service regardless of the number of clients. Identical concurrent
//! queries are sent to it once.

use std::collections::HashMap;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use http_body_util::channel::Channel;
use http_body_util::{Either, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{HeaderMap, Request, Response, StatusCode, Uri};
use tokio::sync::{Semaphore, watch};
use wolfpack_admin::access::Access;
use wolfpack_admin::api::{Reply, Request as Question, SMALL_BYTES_MAX};
use wolfpack_host::{Share, Shares, lock};
use wolfpack_insight::Service;
use wolfpack_types::caller::Right;
use wolfpack_types::secrets::Secret;

use crate::answer::{Answer, Context, JSON, forbidden};
use crate::body::Room;
use crate::call::{Call, malformed};
use crate::feed::Feed;
use crate::gate::{Gate, OPEN_MAX};
use crate::login::{self, Shown};
use crate::operations::{Operations, State, ended, examined};
use crate::problem::{Kind, Problem};
use crate::refusals::Refusals;
use crate::relay::{self, Relays};
use crate::routes::{Act, DESCRIPTION, Route};
use crate::visitors::{Visitor, Visitors};
use crate::{console, router, stream};

/// Passwords that are looked at at a time: each takes a process, and a wrong one some seconds.
const PASSWORDS: usize = 4;
/// Questions to the service at a time. It has 64 connections for this process.
const AT_ONCE: usize = 8;
/// Requests of one user that are worked on or wait: half of all, so that the others get in.
const ASKED_MAX: usize = 128;
const WAITING_MAX: usize = 2 * ASKED_MAX;
/// Bytes of an administrator's body; and of a text with the configuration of a large cluster.
const BODY_MAX: usize = 1 << 20;
const CONFIG_MAX: usize = 15 << 20;
pub(crate) const WAIT_MAX: u32 = 600;
const NEW_TOKEN: &str =
    "create one with 'wolfpack access create', and send it as 'Authorization: Bearer TOKEN'";
const PROBLEM: &str = "application/problem+json";

pub(crate) type Body = Either<Full<Bytes>, Channel<Bytes>>;
type Answered = Result<Answer, Problem>;
type Shared = watch::Receiver<Option<Answered>>;

/// Who is at the other end of a connection.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) from: IpAddr,
    /// Since it has shown a valid token, it counts among the connections of that user.
    pub(crate) known: OnceLock<Share>,
}

#[derive(Debug)]
pub(crate) struct Server {
    service: Service,
    access: watch::Receiver<Option<Arc<Access>>>,
    pub(crate) feed: Arc<Feed>,
    operations: Operations,
    gate: Mutex<Gate>,
    visitors: Visitors,
    pub(crate) refusals: Refusals,
    connections: Shares,
    asked: Shares,
    room: Room,
    slots: Arc<Semaphore>,
    waiting: Semaphore,
    pub(crate) passwords: Arc<Semaphore>,
    pub(crate) relays: Relays,
    /// Questions that have not been asked yet.
    shared: Mutex<HashMap<String, Shared>>,
}

impl Server {
    pub(crate) fn new(
        service: Service,
        access: watch::Receiver<Option<Arc<Access>>>,
        feed: Arc<Feed>,
    ) -> Self {
        Self {
            refusals: Refusals::new(service.clone()),
            visitors: Visitors::new(),
            connections: Shares::new(OPEN_MAX / 2, OPEN_MAX),
            asked: Shares::new(ASKED_MAX, OPEN_MAX),
            room: Room::new(),
            service,
            access,
            feed,
            operations: Operations::default(),
            gate: Mutex::default(),
            slots: Arc::new(Semaphore::new(AT_ONCE)),
            waiting: Semaphore::new(WAITING_MAX),
            passwords: Arc::new(Semaphore::new(PASSWORDS)),
            relays: Relays::default(),
            shared: Mutex::default(),
        }
    }

    pub(crate) fn gate(&self) -> MutexGuard<'_, Gate> {
        lock(&self.gate)
    }

    pub(crate) fn access(&self) -> Option<Arc<Access>> {
        self.access.borrow().clone()
    }

    pub(crate) const fn service(&self) -> &Service {
        &self.service
    }

    /// Answers one request.
    pub(crate) async fn serve(
        self: Arc<Self>,
        peer: Arc<Peer>,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Infallible> {
        let path = request.uri().path().to_owned();
        let mut response = match self.answer(&peer, request).await {
            Ok(response) => response,
            Err(problem) => refused(&problem, &path),
        };
        let headers = response.headers_mut();
        for (name, value) in [
            (header::CACHE_CONTROL, "no-store"),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::CONTENT_SECURITY_POLICY, "default-src 'none'; frame-ancestors 'none'"),
        ] {
            headers.entry(name).or_insert(HeaderValue::from_static(value));
        }
        Ok(response)
    }

    async fn answer(
        self: &Arc<Self>,
        peer: &Peer,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Problem> {
        let uri = request.uri().clone();
        if let Some(file) = console::file(request.method(), uri.path(), request.headers()) {
            return Ok(file);
        }
        if let Some(page) = console::manual_page(request.method(), uri.path()).await {
            return Ok(page);
        }
        let (route, names) = router::find(request.method().as_str(), uri.path())?;
        if matches!(route.act, Act::Describe) {
            return Ok(sent(Answer::text(JSON, DESCRIPTION)));
        }
        if matches!(route.act, Act::Health) {
            let service = self.service.clone();
            return self
                .read(route.path.into(), move || crate::read::health(&service))
                .await
                .map(sent);
        }
        let method = request.method().clone();
        let (answered, visitor) = match route.act {
            Act::LogIn => (login::log_in(self, peer, request).await, None),
            Act::ByLink => (login::by_link(self, peer, request).await, None),
            _ => {
                let Some(shown) = Shown::by(request.headers()) else {
                    return Err(Problem::new(Kind::NotLoggedIn, "no token was given", NEW_TOKEN));
                };
                shown.check(&method, request.headers())?;
                match self.visitor(peer, &shown.token).await {
                    Ok(one) => (self.serve_visitor(&one, (route, names), request).await, Some(one)),
                    Err(problem) => (Err(problem), None),
                }
            }
        };
        match (&answered, visitor) {
            (Err(Problem { needs: Some(needs), .. }), Some(visitor)) => {
                let request = format!("{method} {:.200}", uri.path());
                self.refusals.forbidden(&visitor.caller, request, *needs);
            }
            // Not the path itself: that is any text of any machine.
            (Err(Problem { kind: Kind::NotLoggedIn, .. }), None) => {
                self.refusals.wrong(peer.from, format!("{} {}", route.method, route.path));
            }
            _ => {}
        }
        answered
    }

    async fn serve_visitor(
        self: &Arc<Self>,
        visitor: &Visitor,
        (route, names): (&Route, Vec<String>),
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Problem> {
        let caller = &visitor.caller;
        let uri = request.uri().clone();
        if caller.right < route.right {
            return Err(forbidden(caller.right, route.right));
        }
        let known = route.query.iter().map(|(name, _)| *name);
        let query = Call::parameters(uri.query().unwrap_or_default(), known)?;
        let if_match = text(request.headers(), &header::IF_MATCH)?;
        let place = text(request.headers(), &HeaderName::from_static("last-event-id"))?;
        let limit = match route.act {
            _ if caller.right < Right::Administrator => SMALL_BYTES_MAX,
            Act::Relay => CONFIG_MAX,
            _ if route.path.starts_with("/v1/config") => CONFIG_MAX,
            _ => BODY_MAX,
        };
        let body = self.room.body(&caller.user, request, limit).await?;
        let call = Call { names, query, body, if_match };
        let valid = {
            let server = Arc::clone(self);
            let visitor = visitor.clone();
            move || server.access().is_some_and(|access| visitor.lasts(&access))
        };
        match route.act {
            Act::Listen => {
                let body = stream::listen(&self.feed, &call, place.as_deref(), valid)?;
                Ok(streamed("text/event-stream", body))
            }
            Act::Relay => {
                let body = relay::relay(self, visitor, &call.body, valid).await?;
                Ok(streamed("application/x-ndjson", body))
            }
            Act::Who => Ok(sent(Answer::json(&visitor.told())?)),
            Act::LogOut => login::log_out(self, visitor).await,
            act => self.act(act, visitor, call, &uri).await,
        }
    }

    /// What is answered as a whole.
    async fn act(
        self: &Arc<Self>,
        act: Act,
        visitor: &Visitor,
        call: Call,
        uri: &Uri,
    ) -> Result<Response<Body>, Problem> {
        let caller = &visitor.caller;
        match act {
            Act::Operations => {
                let all = serde_json::json!({ "operations": self.operations.list() });
                Ok(sent(Answer::json(&all)?))
            }
            Act::Operation => {
                let operation = examined(self.operations.get(&self.service, &call.name(0))?).await;
                Ok(sent(Answer::json(&ended(operation, timeout(&call)?).await)?))
            }
            Act::Read(handler) => {
                let key = format!("{} {uri}", caller.right);
                let context = self.context(visitor);
                let _asked = self.ask(&caller.user)?;
                let answer = self.read(key, move || handler(&context, &call)).await?;
                Ok(sent(Answer { body: self.room.answer(&caller.user, answer.body)?, ..answer }))
            }
            Act::Change(handler) => {
                let done = self.change(visitor, call, handler).await;
                let status = done.as_ref().map_or_else(|e| e.status, Response::status);
                tracing::info!("{} ({}): {uri}: {status}", caller.user, caller.way);
                done
            }
            _ => Err(Problem::new(Kind::Internal, "this has another answer", "")),
        }
    }

    fn context(&self, visitor: &Visitor) -> Context {
        Context {
            service: visitor.at(&self.service),
            right: visitor.caller.right,
            feed: Arc::clone(&self.feed),
        }
    }

    /// The owner of a token. A wrong one shuts no address out: 128 bits cannot be guessed.
    pub(crate) async fn visitor(&self, peer: &Peer, token: &Secret) -> Result<Visitor, Problem> {
        let access = self.access().unwrap_or_default();
        let Some(mut visitor) = self.visitors.known(&self.service, &access, token).await? else {
            let what = "the token is wrong, expired or revoked";
            return Err(Problem::new(Kind::NotLoggedIn, what, NEW_TOKEN));
        };
        let user = &visitor.caller.user;
        if peer.known.get().is_none() {
            let share = self.connections.take(user, 1).ok_or_else(|| {
                let what = format!("'{user}' has {} connections to this node", OPEN_MAX / 2);
                Problem::new(Kind::Busy, what, "close some of them first")
            })?;
            peer.known.get_or_init(|| share);
            self.gate().known(peer.from);
        }
        visitor.caller.way += &format!(" {}", peer.from.to_canonical());
        Ok(visitor)
    }

    /// A place among the requests that wait, as long as this user has not too many there.
    fn ask(&self, user: &str) -> Result<Share, Problem> {
        self.asked.take(user, 1).ok_or_else(|| {
            let what = format!("more than {ASKED_MAX} requests of '{user}' wait for their answers");
            Problem::new(Kind::Busy, what, "wait for some of them first")
        })
    }

    /// Sends one request to the service, when it is its turn.
    pub(crate) async fn request(
        &self,
        service: Service,
        request: Question,
    ) -> Result<Reply, Problem> {
        self.run(|| {}, move || Ok(service.ask(&request)?)).await
    }

    /// Runs a handler when it is its turn. `begun` is called then.
    async fn run<T: Send + 'static>(
        &self,
        begun: impl FnOnce(),
        handler: impl FnOnce() -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        // A client that hangs up drops this future, and its place with it.
        let turn = match self.waiting.try_acquire() {
            Ok(_place) => Arc::clone(&self.slots).acquire_owned().await.ok(),
            Err(_) => None,
        };
        begun();
        let Some(turn) = turn else {
            let what = "too many requests are waiting for the cluster service";
            return Err(Problem::new(Kind::Busy, what, "try again in a moment"));
        };
        // The turn is over when the service has answered, also if the client does not wait for that.
        let asked = move || {
            let answer = handler();
            drop(turn);
            answer
        };
        let done = tokio::task::spawn_blocking(asked).await;
        done.unwrap_or_else(|e| Err(Problem::new(Kind::Internal, e.to_string(), "")))
    }

    /// Asks, or waits for the answer to the same question if that was not asked yet.
    async fn read(
        self: &Arc<Self>,
        key: String,
        handler: impl FnOnce() -> Answered + Send + 'static,
    ) -> Answered {
        let mut answer = {
            let mut shared = lock(&self.shared);
            if let Some(answer) = shared.get(&key) {
                answer.clone()
            } else {
                let (done, answer) = watch::channel(None);
                shared.insert(key.clone(), answer.clone());
                let server = Arc::clone(self);
                tokio::spawn(async move {
                    let begun = || drop(lock(&server.shared).remove(&key));
                    done.send_replace(Some(server.run(begun, handler).await));
                });
                answer
            }
        };
        let answered =
            answer.wait_for(Option::is_some).await.ok().and_then(|answer| answer.clone());
        answered.unwrap_or_else(|| Err(Problem::new(Kind::Internal, "the answer was lost", "")))
    }

    async fn change(
        &self,
        visitor: &Visitor,
        call: Call,
        handler: fn(&Context, &Call) -> Answered,
    ) -> Result<Response<Body>, Problem> {
        let timeout = timeout(&call)?;
        let caller = &visitor.caller;
        let context = self.context(visitor);
        let asked = self.ask(&caller.user)?;
        let answer = self.run(|| {}, move || handler(&context, &call)).await?;
        drop(asked);
        let Some(goal) = answer.goal else { return Ok(sent(answer)) };
        let operation = self.operations.begin(self.service.clone(), goal, &caller.user);
        let operation = ended(operation, timeout).await;
        if let Some(problem) = operation.problem {
            return Err(problem);
        }
        let running = operation.state == State::Running;
        let status = if running { StatusCode::ACCEPTED } else { StatusCode::OK };
        let location = Some(format!("/v1/operations/{}", operation.id));
        Ok(sent(Answer { status, location, ..Answer::json(&operation)? }))
    }
}

/// How long a client wants to wait for the end of a change.
fn timeout(call: &Call) -> Result<Duration, Problem> {
    Ok(Duration::from_secs(call.number("wait", WAIT_MAX)?.unwrap_or_default().into()))
}

fn text(headers: &HeaderMap, name: &HeaderName) -> Result<Option<String>, Problem> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    match value.to_str() {
        Ok(text) => Ok(Some(text.to_owned())),
        Err(_) => Err(malformed(format!("the header {name} is not ASCII"))),
    }
}

fn streamed(kind: &'static str, body: Channel<Bytes>) -> Response<Body> {
    let mut response = Response::new(Either::Right(body));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

pub(crate) fn sent(answer: Answer) -> Response<Body> {
    let mut response = Response::new(Either::Left(Full::new(answer.body)));
    *response.status_mut() = answer.status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(answer.kind));
    let more = [(header::ETAG, answer.tag), (header::LOCATION, answer.location)];
    for (name, value) in more {
        if let Some(value) = value.and_then(|value| HeaderValue::from_str(&value).ok()) {
            headers.insert(name, value);
        }
    }
    response
}

fn refused(problem: &Problem, path: &str) -> Response<Body> {
    let body = serde_json::to_vec(problem).unwrap_or_default();
    let mut response = sent(Answer { status: problem.status, ..Answer::text(PROBLEM, body) });
    let headers = response.headers_mut();
    if let Some(seconds) = problem.retry_after_s() {
        headers.insert(header::RETRY_AFTER, seconds.into());
    }
    if problem.kind == Kind::NotLoggedIn {
        headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    if problem.kind == Kind::Method
        && let Ok(methods) = HeaderValue::from_str(&router::methods(path))
    {
        headers.insert(header::ALLOW, methods);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::answer::JSON;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test]
    async fn what_many_ask_at_once_is_asked_once() {
        let (_news, access) = watch::channel(None);
        let service = Service::new("/nowhere", Duration::from_secs(1));
        let server = Arc::new(Server::new(service, access, Arc::new(Feed::new())));
        let turns = server.slots.acquire_many(u32::try_from(AT_ONCE).unwrap()).await.unwrap();
        let (came, asked) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        let ask = |_| {
            let (server, came, asked) =
                (Arc::clone(&server), Arc::clone(&came), Arc::clone(&asked));
            tokio::spawn(async move {
                came.fetch_add(1, Ordering::SeqCst);
                let handler = move || {
                    asked.fetch_add(1, Ordering::SeqCst);
                    Ok(Answer::text(JSON, "{}"))
                };
                server.read("viewer /v1/groups".into(), handler).await
            })
        };
        let all: Vec<_> = (0..20).map(ask).collect();
        while came.load(Ordering::SeqCst) < 20 {
            tokio::task::yield_now().await;
        }
        drop(turns);
        for one in all {
            assert_eq!(one.await.unwrap().unwrap().body, "{}");
        }
        assert_eq!(asked.load(Ordering::SeqCst), 1);
        // What is asked later is asked anew.
        server.read("viewer /v1/groups".into(), || Err(malformed("later"))).await.unwrap_err();
    }

    #[tokio::test]
    async fn clients_that_hang_up_while_they_wait_leave_their_places() {
        let service = Service::new("/none", Duration::ZERO);
        let server = Server::new(service, watch::channel(None).1, Arc::new(Feed::new()));
        let all = u32::try_from(server.slots.available_permits()).unwrap();
        let busy = server.slots.acquire_many(all).await.unwrap();
        let ask = || server.run(|| {}, || Answer::json(&1));
        for _ in 0..WAITING_MAX {
            tokio::time::timeout(Duration::ZERO, ask()).await.unwrap_err();
        }
        drop(busy);
        ask().await.unwrap();
    }
}
