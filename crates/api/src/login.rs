//! Logging in and out. Programs show a token, people a session.
//!
//! Browsers get no cookie, because they would send it to every port of the node, and so to the cluster's own web
//! applications. Scripts with a cookie jar get a session in it, never their token. A change that is authenticated by
//! cookie must name this API as its origin.

use std::time::Instant;

use hyper::body::Incoming;
use hyper::header::{self, HeaderValue};
use hyper::{HeaderMap, Method, Request, Response};
use serde::Deserialize;
use wolfpack_admin::access::{Login, SESSION_S};
use wolfpack_admin::api::{Reply, Request as Question};
use wolfpack_admin::remote::Credentials;
use wolfpack_types::secrets::Secret;

use crate::answer::{Answer, unexpected};
use crate::body::body;
use crate::call::{Call, invalid};
use crate::password;
use crate::problem::{Kind, Problem};
use crate::server::{Body, Peer, Server, sent};
use crate::visitors::Visitor;

/// The name of the cookie. By its beginning browsers take it from this very host over TLS alone, and from no neighbour.
pub(crate) const COOKIE: &str = "__Host-wolfpack";
/// Bytes of what somebody shows to log in.
const CREDENTIALS_MAX: usize = 4096;

/// What a request shows of who sends it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Shown {
    pub(crate) token: Secret,
    by_cookie: bool,
}

impl Shown {
    pub(crate) fn by(headers: &HeaderMap) -> Option<Self> {
        let bearer = |value: &HeaderValue| {
            let (scheme, token) = value.to_str().ok()?.split_once(' ')?;
            scheme.eq_ignore_ascii_case("bearer").then(|| token.trim().into())
        };
        if let Some(token) = headers.get(header::AUTHORIZATION).and_then(bearer) {
            return Some(Self { token, by_cookie: false });
        }
        let cookies = headers.get_all(header::COOKIE).iter().filter_map(|all| all.to_str().ok());
        let mut pairs =
            cookies.flat_map(|all| all.split(';')).filter_map(|one| one.split_once('='));
        let (_, token) = pairs.find(|(name, value)| name.trim() == COOKIE && !value.is_empty())?;
        Some(Self { token: token.trim().into(), by_cookie: true })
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
fn check_page(headers: &HeaderMap) -> Result<(), Problem> {
    if is_of_own_page(headers) == Some(false) { Err(from_elsewhere()) } else { Ok(()) }
}

fn from_elsewhere() -> Problem {
    let what = "a page of another site has sent this request";
    let advice = "programs send their token as 'Authorization: Bearer TOKEN', and no cookie";
    Problem::new(Kind::Forbidden, what, advice)
}

/// Has a client show this session from now on; none: forget what it has.
pub(crate) fn cookie(session: Option<&Secret>) -> HeaderValue {
    let (token, lasts_s) = session.map_or(("", 0), |session| (session.expose(), SESSION_S));
    let text =
        format!("{COOKIE}={token}; Path=/; Max-Age={lasts_s}; HttpOnly; Secure; SameSite=Strict");
    // A token that was accepted has nothing else; without a cookie nobody is logged in.
    HeaderValue::from_str(&text).unwrap_or_else(|_| HeaderValue::from_static(""))
}

/// `POST /v1/login`.
pub(crate) async fn log_in(
    server: &Server,
    peer: &Peer,
    request: Request<Incoming>,
) -> Result<Response<Body>, Problem> {
    check_page(request.headers())?;
    let of_browser = request.headers().contains_key("sec-fetch-site");
    let body = body(request, CREDENTIALS_MAX).await?;
    let token = match (Call { body, ..Call::default() }).body()? {
        Credentials { token: Some(token), user: None, password: None } => token,
        Credentials { token: None, user: Some(user), password: Some(password) } => {
            let from = peer.from.to_canonical().to_string();
            by_password(server, peer, Login { user, password, from }).await?
        }
        _ => return Err(invalid("the body has 'token', or 'user' and 'password'")),
    };
    welcome(server, peer, &token, of_browser).await
}

async fn by_password(server: &Server, peer: &Peer, login: Login) -> Result<Secret, Problem> {
    if server.gate().is_shut(Instant::now(), peer.from) {
        let what = "too many wrong passwords came from this address";
        return Err(Problem::new(Kind::TooMany, what, "wait a minute, or use a token"));
    }
    // It counts from the beginning: many could come at once, or hang up before the answer.
    server.gate().wrong(Instant::now(), peer.from);
    let session = password::session(server, login).await;
    if !session.as_ref().is_err_and(|problem| problem.kind == Kind::NotLoggedIn) {
        server.gate().forgive(peer.from);
    }
    session
}

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
struct Link {
    code: Secret,
}

/// `POST /console/login`, with the code of a link of `wolfpack console`.
pub(crate) async fn by_link(
    server: &Server,
    peer: &Peer,
    request: Request<Incoming>,
) -> Result<Response<Body>, Problem> {
    check_page(request.headers())?;
    let body = body(request, CREDENTIALS_MAX).await?;
    let Link { code } = Call { body, ..Call::default() }.body()?;
    let session = password::in_turn(server, {
        let service = server.service().clone();
        let request = Question::AccessLogIn { link: Some(code) };
        move || Ok(service.ask(&request)?)
    });
    match session.await {
        Ok(Reply::LoggedIn(login)) => {
            welcome(server, peer, &login.session.unwrap_or_default(), true).await
        }
        Ok(other) => Err(unexpected(&other)),
        Err(e) if e.kind == Kind::Invalid => {
            Err(Problem::new(Kind::NotLoggedIn, e.detail, e.advice))
        }
        Err(e) => Err(e),
    }
}

/// The answer to a login.
async fn welcome(
    server: &Server,
    peer: &Peer,
    token: &Secret,
    of_browser: bool,
) -> Result<Response<Body>, Problem> {
    let service = server.visitor(peer, token).await?.at(server.service());
    let login = match server.request(service, Question::AccessLogIn { link: None }).await? {
        Reply::LoggedIn(login) => login,
        other => return Err(unexpected(&other)),
    };
    tracing::info!("{} at {} has logged in: {}", login.user, peer.from.to_canonical(), login.right);
    let mut response = sent(Answer::json(&login)?);
    let cookie = cookie(login.session.as_ref().filter(|_| !of_browser));
    response.headers_mut().insert(header::SET_COOKIE, cookie);
    Ok(response)
}

/// `DELETE /v1/login`. A program's token stays valid: it may be used elsewhere.
pub(crate) async fn log_out(server: &Server, visitor: &Visitor) -> Result<Response<Body>, Problem> {
    server.request(visitor.at(server.service()), Question::AccessLogOut).await?;
    let mut response = sent(Answer::json(&visitor.told())?);
    response.headers_mut().insert(header::SET_COOKIE, cookie(None));
    Ok(response)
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
        let cookie = cookie(Some(&"wolfpack_00".into()));
        let text = cookie.to_str().unwrap();
        assert!(text.starts_with("__Host-wolfpack=wolfpack_00; Path=/;"), "{text}");
        for word in ["HttpOnly", "Secure", "SameSite=Strict", "=43200;"] {
            assert!(text.contains(word), "{text}");
        }
    }
}
