//! Authentication: programs present a token, people a session. A browser stores either in a cookie
//! and also attaches it to requests made by pages of other sites, so a change that is authenticated
//! by cookie must come from a page of this API.

use std::sync::Arc;

use hyper::body::Incoming;
use hyper::header::{self, HeaderValue};
use hyper::{HeaderMap, Method, Request, Response};
use sha2::{Digest, Sha256};
use wolfpack_insight::clock;
use wolfpack_types::access::{Access, Login};
use wolfpack_types::api::Request as Question;
use wolfpack_types::caller::{Caller, Right};
use wolfpack_types::remote::{Credentials, LoggedIn};
use wolfpack_types::tree::{Transaction, TreeOp};

use crate::answer::Answer;
use crate::call::{Call, malformed};
use crate::password;
use crate::problem::{Kind, Problem};
use crate::server::{Body, Peer, Server, body, sent};
use crate::session::Session;

/// The name of the cookie. By its beginning browsers take it from this very host over TLS alone, and from no neighbour.
pub(crate) const COOKIE: &str = "__Host-wolfpack";
/// Bytes of what somebody shows to log in.
const CREDENTIALS_MAX: usize = 4096;

/// What a request shows of who sends it. It has no text for logs.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Shown {
    pub(crate) token: String,
    by_cookie: bool,
}

impl Shown {
    pub(crate) fn by(headers: &HeaderMap) -> Option<Self> {
        let bearer = |value: &HeaderValue| {
            let (scheme, token) = value.to_str().ok()?.split_once(' ')?;
            scheme.eq_ignore_ascii_case("bearer").then(|| token.trim().to_owned())
        };
        if let Some(token) = headers.get(header::AUTHORIZATION).and_then(bearer) {
            return Some(Self { token, by_cookie: false });
        }
        let cookies = headers.get_all(header::COOKIE).iter().filter_map(|all| all.to_str().ok());
        let mut pairs =
            cookies.flat_map(|all| all.split(';')).filter_map(|one| one.split_once('='));
        let (_, token) = pairs.find(|(name, value)| name.trim() == COOKIE && !value.is_empty())?;
        Some(Self { token: token.trim().to_owned(), by_cookie: true })
    }

    /// Whether the request may change something.
    pub(crate) fn check(&self, method: &Method, headers: &HeaderMap) -> Result<(), Problem> {
        if !self.by_cookie || method.is_safe() || is_of_own_page(headers) == Some(true) {
            return Ok(());
        }
        Err(from_elsewhere())
    }
}

/// Whether a page of this API has sent the request; None: no browser has. (Pages cannot write this header.)
fn is_of_own_page(headers: &HeaderMap) -> Option<bool> {
    let origin = headers.get(header::ORIGIN)?.to_str().unwrap_or_default();
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let own = origin.strip_prefix("https://");
    Some(!host.is_empty() && own.is_some_and(|own| own.eq_ignore_ascii_case(host)))
}

/// Whether somebody may log in by this request.
pub(crate) fn check_page(headers: &HeaderMap) -> Result<(), Problem> {
    if is_of_own_page(headers) == Some(false) { Err(from_elsewhere()) } else { Ok(()) }
}

fn from_elsewhere() -> Problem {
    let what = "a page of another site has sent this request";
    let advice = "programs send their token as 'Authorization: Bearer TOKEN', and no cookie";
    Problem::new(Kind::Forbidden, what, advice)
}

/// Who has shown a valid token.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Visitor {
    pub(crate) caller: Caller,
    ends_s: u64,
    /// None: a program.
    session: Option<Session>,
}

impl Visitor {
    pub(crate) fn known(access: &Access, token: &str, now_s: u64) -> Option<Self> {
        let caller = |user: &str, right| Caller { user: user.into(), right, way: "api".into() };
        if let Some(session) = Session::read(token, access, now_s) {
            let (caller, ends_s) = (caller(&session.user, session.right), session.ends_s);
            return Some(Self { caller, ends_s, session: Some(session) });
        }
        let hash = Sha256::digest(token);
        // A hash tells nothing of the token, however long it is compared.
        let mut valid = access.tokens.iter().filter(|token| token.is_valid(now_s));
        let token = valid.find(|token| token.hash == hash.as_slice())?;
        let caller = caller(&token.name, token.right);
        Some(Self { caller, ends_s: token.ends_s, session: None })
    }

    fn told(&self, token: Option<&str>) -> LoggedIn {
        let Caller { user, right, .. } = self.caller.clone();
        let ends_ms = self.ends_s.saturating_mul(1000);
        LoggedIn { user, right, ends_ms, token: token.map(ToOwned::to_owned) }
    }
}

/// What has a browser show the token from now on, for so long.
pub(crate) fn cookie(token: &str, lasts_s: u64) -> HeaderValue {
    let text =
        format!("{COOKIE}={token}; Path=/; Max-Age={lasts_s}; HttpOnly; Secure; SameSite=Strict");
    // A token that was accepted has nothing else; without a cookie nobody is logged in.
    HeaderValue::from_str(&text).unwrap_or_else(|_| HeaderValue::from_static(""))
}

/// `POST /v1/login`.
pub(crate) async fn log_in(
    server: &Arc<Server>,
    peer: &Peer,
    request: Request<Incoming>,
) -> Result<Response<Body>, Problem> {
    check_page(request.headers())?;
    let body = body(request.into_body(), CREDENTIALS_MAX).await?;
    let token = match (Call { body, ..Call::default() }).body()? {
        Credentials { token: Some(token), user: None, password: None } => token,
        Credentials { token: None, user: Some(user), password: Some(password) } => {
            server.check_gate(peer)?;
            let from = peer.from.to_canonical().to_string();
            let login = Login { user: user.clone(), password, from };
            // It counts from the beginning: many could come at once, or hang up before the answer.
            let refused = server.wrong(peer, password::REFUSED, password::ADVICE);
            let checked = password::right(server, login).await;
            if !matches!(checked, Ok(None)) {
                server.gate().forgive(peer.from);
            }
            let Some(right) = checked? else { return Err(refused) };
            begin(server, &user, right)?
        }
        _ => return Err(malformed("the body has 'token', or 'user' and 'password'")),
    };
    welcome(server, peer, &token)
}

/// The answer to who has logged in.
pub(crate) fn welcome(
    server: &Server,
    peer: &Peer,
    token: &str,
) -> Result<Response<Body>, Problem> {
    let visitor = server.visitor(peer, Some(token))?;
    let (user, right) = (&visitor.caller.user, visitor.caller.right);
    tracing::info!("{user} at {} has logged in: {right}", peer.from.to_canonical());
    let lasts_s = visitor.ends_s.saturating_sub(now_s());
    let mut response = sent(Answer::json(&visitor.told(Some(token)))?);
    response.headers_mut().insert(header::SET_COOKIE, cookie(token, lasts_s));
    Ok(response)
}

/// The token of a new session.
pub(crate) fn begin(server: &Server, user: &str, right: Right) -> Result<String, Problem> {
    let internal = |why: String| Problem::new(Kind::Internal, why, "");
    let session = Session::begin(user, right, now_s()).map_err(|e| internal(e.to_string()))?;
    let access = server.access();
    let authority = access.as_ref().and_then(|access| access.authority.as_ref());
    let authority = authority.ok_or_else(|| internal("the cluster has no authority".into()))?;
    Ok(session.token(authority))
}

/// `GET /v1/login`.
pub(crate) fn who(visitor: &Visitor) -> Result<Response<Body>, Problem> {
    Ok(sent(Answer::json(&visitor.told(None))?))
}

/// `DELETE /v1/login`. A program's token stays valid: it may be used elsewhere.
pub(crate) async fn log_out(
    server: &Arc<Server>,
    visitor: &Visitor,
) -> Result<Response<Body>, Problem> {
    if let (Some(session), Some(access)) = (&visitor.session, server.access()) {
        let ops = access.ended.session(&session.id, session.ends_s, now_s());
        // Another node may forget the same old ones at this moment; then this one alone.
        let alone: Vec<TreeOp> = ops.last().cloned().into_iter().collect();
        server
            .own(move |service| {
                let end = |ops| {
                    let transaction = Transaction { preconditions: Vec::new(), ops };
                    service.ask(&Question::TreeApply { transaction })
                };
                end(ops).or_else(|_| end(alone))
            })
            .await?;
    }
    let mut response = sent(Answer::json(&visitor.told(None))?);
    response.headers_mut().insert(header::SET_COOKIE, cookie("", 0));
    Ok(response)
}

fn now_s() -> u64 {
    clock::now_us() / clock::SECOND
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(all: &[(&'static str, &str)]) -> HeaderMap {
        let pair = |(name, value): &(&'static str, &str)| {
            (header::HeaderName::from_static(name), HeaderValue::from_str(value).unwrap())
        };
        all.iter().map(pair).collect()
    }

    #[test]
    fn a_token_comes_by_header_or_cookie() {
        let shown =
            |all: &[_]| Shown::by(&headers(all)).map(|shown| (shown.token, shown.by_cookie));
        assert_eq!(shown(&[("authorization", "bearer  x ")]), Some(("x".into(), false)));
        let both = [("authorization", "Bearer x"), ("cookie", "__Host-wolfpack=y")];
        assert_eq!(shown(&both), Some(("x".into(), false)));
        assert_eq!(shown(&[("cookie", "a=b; __Host-wolfpack=y; c=d")]), Some(("y".into(), true)));
        for none in ["", "__Host-wolfpack", "__Host-wolfpack=", "wolfpack=y", "a=__Host-wolfpack=y"]
        {
            assert_eq!(shown(&[("cookie", none)]), None, "{none}");
        }
    }

    #[test]
    fn pages_of_other_sites_change_nothing() {
        let check = |method, origin: Option<&str>| {
            let mut all = vec![("cookie", "__Host-wolfpack=y"), ("host", "a.example.com:3344")];
            all.extend(origin.map(|origin| ("origin", origin)));
            let headers = headers(&all);
            Shown::by(&headers).unwrap().check(&method, &headers).is_ok()
        };
        assert!(check(Method::GET, None) && check(Method::GET, Some("https://evil.example.com")));
        assert!(check(Method::POST, Some("https://A.example.com:3344")));
        for other in [
            None,
            Some("null"),
            Some("https://evil.example.com"),
            Some("http://a.example.com:3344"),
            Some("https://a.example.com"),
        ] {
            assert!(!check(Method::POST, other), "{other:?}");
            assert!(!check(Method::DELETE, other), "{other:?}");
        }
        let program = headers(&[("authorization", "Bearer x")]);
        Shown::by(&program).unwrap().check(&Method::POST, &program).unwrap();
    }

    #[test]
    fn cookies_are_for_this_api_alone() {
        let cookie = cookie("wolfpack_00", 60);
        let text = cookie.to_str().unwrap();
        assert!(text.starts_with("__Host-wolfpack=wolfpack_00; Path=/;"), "{text}");
        for word in ["HttpOnly", "Secure", "SameSite=Strict", "=60;"] {
            assert!(text.contains(word), "{text}");
        }
    }
}
