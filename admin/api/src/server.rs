//! Dispatches HTTP requests to their handlers: authentication, authorization and limits.
//!
//! Handlers block on the service, so they run on separate threads, a few at a time. This bounds the
//! concurrent requests to the service regardless of the number of clients. Identical concurrent
//! queries are sent to it once.

use std::collections::HashMap;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use http_body_util::channel::Channel;
use http_body_util::{BodyExt, Either, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{HeaderMap, Request, Response, StatusCode, Uri};
use tokio::sync::{Semaphore, watch};
use wolfpack_client::ClientError;
use wolfpack_insight::{Service, clock};
use wolfpack_os::lock;
use wolfpack_types::access::Access;
use wolfpack_types::api::Reply;
use wolfpack_types::caller::Caller;

use crate::answer::{Answer, Context, JSON, forbidden};
use crate::call::{Call, malformed};
use crate::feed::Feed;
use crate::gate::{ASKED_MAX, Gate};
use crate::login::{self, Shown, Visitor};
use crate::operations::{Operations, State, ended};
use crate::problem::{Kind, Problem};
use crate::relay::{self, Relays};
use crate::routes::{Act, DESCRIPTION};
use crate::{console, router, stream};

/// Passwords that are looked at at a time: each takes a process, and a wrong one some seconds.
const PASSWORDS: usize = 4;
/// Questions to the service at a time. It has 64 connections, for all that is on the node.
const AT_ONCE: usize = 8;
/// Requests that may wait for their turn.
const WAITING_MAX: usize = 2 * ASKED_MAX;
/// Bytes of a body; and of a text with the configuration of a large cluster.
const BODY_MAX: usize = 1 << 20;
const CONFIG_MAX: usize = 15 << 20;
/// Bytes beyond that are read, and forgotten.
const DRAINED_MAX: usize = 16 << 20;
/// A body has to be there after this time.
const BODY_PATIENCE: Duration = Duration::from_secs(30);
pub(crate) const WAIT_MAX: u32 = 600;
const PROBLEM: &str = "application/problem+json";

pub(crate) type Body = Either<Full<Bytes>, Channel<Bytes>>;
type Answered = Result<Answer, Problem>;
type Shared = watch::Receiver<Option<Answered>>;

/// Who is at the other end of a connection.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) from: IpAddr,
    /// It has shown a valid token.
    pub(crate) known: AtomicBool,
}

/// A request that counts until it is answered, however that ends.
struct Asked<'a>(&'a Server, &'a str);

impl Drop for Asked<'_> {
    fn drop(&mut self) {
        self.0.gate().answered(self.1);
    }
}

#[derive(Debug)]
pub(crate) struct Server {
    service: Service,
    access: watch::Receiver<Option<Arc<Access>>>,
    pub(crate) feed: Arc<Feed>,
    operations: Operations,
    gate: Mutex<Gate>,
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
        let (route, names) = router::find(request.method().as_str(), uri.path())?;
        if matches!(route.act, Act::Describe) {
            return Ok(sent(Answer::text(JSON, DESCRIPTION)));
        }
        if matches!(route.act, Act::LogIn) {
            return login::log_in(self, peer, request).await;
        }
        if matches!(route.act, Act::ByLink) {
            return console::log_in(self, peer, request).await;
        }
        let shown = Shown::by(request.headers());
        let token = shown.as_ref().map(|shown| shown.token.clone());
        let visitor = self.visitor(peer, token.as_deref())?;
        if let Some(shown) = &shown {
            shown.check(request.method(), request.headers())?;
        }
        let caller = visitor.caller.clone();
        if caller.right < route.right {
            return Err(forbidden(caller.right, route.right));
        }
        let known = route.query.iter().map(|(name, _)| *name);
        let query = Call::parameters(uri.query().unwrap_or_default(), known)?;
        let if_match = text(request.headers(), &header::IF_MATCH)?;
        let place = text(request.headers(), &HeaderName::from_static("last-event-id"))?;
        let large = route.path == "/v1/config" || matches!(route.act, Act::Relay);
        let limit = if large { CONFIG_MAX } else { BODY_MAX };
        let body = body(request.into_body(), limit).await?;
        let call = Call { names, query, body, if_match };
        let valid = {
            let server = Arc::clone(self);
            move || server.known(token.as_deref()).is_some()
        };
        match route.act {
            Act::Listen => {
                let body = stream::listen(&self.feed, &call, place.as_deref(), valid)?;
                Ok(streamed("text/event-stream", body))
            }
            Act::Relay => {
                let body = relay::relay(self, caller, &call.body, valid).await?;
                Ok(streamed("application/x-ndjson", body))
            }
            Act::Who => login::who(&visitor),
            Act::LogOut => login::log_out(self, &visitor).await,
            act => self.act(act, &caller, call, &uri).await,
        }
    }

    /// What is answered as a whole.
    async fn act(
        self: &Arc<Self>,
        act: Act,
        caller: &Caller,
        call: Call,
        uri: &Uri,
    ) -> Result<Response<Body>, Problem> {
        match act {
            Act::Operations => {
                let all = serde_json::json!({ "operations": self.operations.list() });
                Ok(sent(Answer::json(&all)?))
            }
            Act::Operation => {
                let operation = self.operations.get(&call.name(0))?;
                Ok(sent(Answer::json(&ended(operation, patience(&call)?).await)?))
            }
            Act::Read(handler) => {
                let key = format!("{} {uri}", caller.right);
                let context = self.context(caller);
                let _asked = self.ask(&caller.user)?;
                let answer = self.read(key, move || handler(&context, &call)).await?;
                Ok(sent(answer))
            }
            Act::Change(handler) => {
                let done = self.change(caller, call, handler).await;
                let status = done.as_ref().map_or_else(|e| e.status, Response::status);
                tracing::info!("{} ({}): {uri}: {status}", caller.user, caller.way);
                done
            }
            _ => Err(Problem::new(Kind::Internal, "this has another answer", "")),
        }
    }

    fn context(&self, caller: &Caller) -> Context {
        let service = self.service.on_behalf(caller.clone());
        Context { service, right: caller.right, feed: Arc::clone(&self.feed) }
    }

    /// Who has this token.
    fn known(&self, token: Option<&str>) -> Option<Visitor> {
        Visitor::known(self.access()?.as_ref(), token?, clock::now_us() / clock::SECOND)
    }

    /// Whether anybody may show something from there now.
    pub(crate) fn check_gate(&self, peer: &Peer) -> Result<(), Problem> {
        if self.gate().is_shut(Instant::now(), peer.from) {
            let what = "too many wrong tokens or passwords came from this address";
            return Err(Problem::new(Kind::TooMany, what, "wait a minute"));
        }
        Ok(())
    }

    /// Something wrong was shown.
    pub(crate) fn wrong(&self, peer: &Peer, what: &str, advice: &str) -> Problem {
        self.gate().wrong(Instant::now(), peer.from);
        Problem::new(Kind::NotLoggedIn, what, advice)
    }

    pub(crate) fn visitor(&self, peer: &Peer, token: Option<&str>) -> Result<Visitor, Problem> {
        self.check_gate(peer)?;
        if let Some(mut visitor) = self.known(token) {
            if !peer.known.swap(true, Ordering::Relaxed) {
                self.gate().known(peer.from);
            }
            visitor.caller.way += &format!(" {}", peer.from.to_canonical());
            return Ok(visitor);
        }
        let advice = "create one with 'wolfpack access create', and send it as 'Authorization: Bearer \
             TOKEN'";
        match token {
            Some(_) => Err(self.wrong(peer, "the token is wrong, expired or revoked", advice)),
            None => Err(Problem::new(Kind::NotLoggedIn, "no token was given", advice)),
        }
    }

    /// A place among the requests that wait, as long as this user has not too many there.
    fn ask<'a>(&'a self, user: &'a str) -> Result<Asked<'a>, Problem> {
        if self.gate().ask(user) {
            return Ok(Asked(self, user));
        }
        let what = format!("more than {ASKED_MAX} requests of '{user}' wait for their answers");
        Err(Problem::new(Kind::Busy, what, "wait for some of them first"))
    }

    /// Asks the service something of its own.
    pub(crate) async fn own(
        &self,
        ask: impl FnOnce(&Service) -> Result<Reply, ClientError> + Send + 'static,
    ) -> Result<(), Problem> {
        let service = self.service.clone();
        self.run(|| {}, move || Answer::json(&ask(&service)?)).await.map(drop)
    }

    /// Runs a handler when it is its turn. `begun` is called then.
    async fn run(
        &self,
        begun: impl FnOnce(),
        handler: impl FnOnce() -> Answered + Send + 'static,
    ) -> Answered {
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
        caller: &Caller,
        call: Call,
        handler: fn(&Context, &Call) -> Answered,
    ) -> Result<Response<Body>, Problem> {
        let patience = patience(&call)?;
        let context = self.context(caller);
        let asked = self.ask(&caller.user)?;
        let answer = self.run(|| {}, move || handler(&context, &call)).await?;
        drop(asked);
        let Some(goal) = answer.goal else { return Ok(sent(answer)) };
        let operation = self.operations.begin(self.service.clone(), goal, &caller.user);
        let operation = ended(operation, patience).await;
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
fn patience(call: &Call) -> Result<Duration, Problem> {
    Ok(Duration::from_secs(call.number("wait", WAIT_MAX)?.unwrap_or_default().into()))
}

fn text(headers: &HeaderMap, name: &HeaderName) -> Result<Option<String>, Problem> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    match value.to_str() {
        Ok(text) => Ok(Some(text.to_owned())),
        Err(_) => Err(malformed(format!("the header {name} is not ASCII"))),
    }
}

/// The whole body, if it is not too large and comes in time. What is too large is read to its end where that is near: a
/// client that still sends does not hear why it is refused.
pub(crate) async fn body(mut body: Incoming, limit: usize) -> Result<Bytes, Problem> {
    let read = async {
        let (mut all, mut size) = (Vec::new(), 0);
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|e| malformed(format!("the body is incomplete: {e}")))?;
            let Ok(data) = frame.into_data() else { continue };
            size += data.len();
            if size <= limit {
                all.extend_from_slice(&data);
            } else if size > limit + DRAINED_MAX {
                break;
            }
        }
        if size > limit {
            let what = format!("the body is too large: the limit is {limit} bytes");
            return Err(Problem::new(Kind::TooLarge, what, "divide it"));
        }
        Ok(all.into())
    };
    let read = tokio::time::timeout(BODY_PATIENCE, read).await;
    read.unwrap_or_else(|_| Err(malformed("the body did not arrive in time")))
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
    use std::sync::atomic::AtomicUsize;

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
