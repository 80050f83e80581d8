//! The Cluster API client that `wolfpack`, which has no TLS of its own, uses after
//! `wolfpack login`. It is started for each connection and communicates over standard input, which
//! is a socket: first [`Opening`] and [`Opened`], then requests and replies as on a node's socket.

use std::io::{self, BufRead, BufReader, Write};
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{AUTHORIZATION, HOST};
use hyper::{Method, Request, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use wolfpack_admin::access::API_PORT;
use wolfpack_admin::api::{ErrorKind, ErrorReply, Reply};
use wolfpack_admin::remote::{Credentials, First, LoggedIn, Opened, Opening};
use wolfpack_host::{lock, write_json_line};

use crate::pinned::{Pinned, Seen};

/// Until there is a connection.
const CONNECTING: Duration = Duration::from_secs(10);
/// A server that lives says so more often.
const SILENCE: Duration = Duration::from_secs(60);

/// Serves standard input until it ends.
pub(crate) fn connect() -> io::Result<()> {
    let user = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    serve(&user)
}

pub(crate) fn serve(user: &UnixStream) -> io::Result<()> {
    let mut lines = BufReader::new(user.try_clone()?).split(b'\n');
    let Some(first) = lines.next().transpose()? else { return Ok(()) };
    let opening: Opening = serde_json::from_slice(&first)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let far = match runtime.block_on(open(&opening)) {
        Ok((far, opened)) => {
            write_json_line(user, &opened)?;
            far
        }
        Err(refused) => return write_json_line(user, &refused),
    };
    // Who hangs up is heard at once, also while there is nothing to tell them.
    let (said, requests) = mpsc::channel(1);
    let (here, gone) = oneshot::channel::<()>();
    thread::spawn(move || {
        let _here = here;
        lines.map_while(Result::ok).try_for_each(|line| said.blocking_send(line))
    });
    let served = runtime.block_on(far.serve(requests, gone, user));
    // The thread may wait for more. Who has hung up has no need of this.
    let _ = user.shutdown(Shutdown::Both);
    served
}

/// A connection to the API of a node.
struct Far {
    sender: SendRequest<Full<Bytes>>,
    host: String,
    token: Option<wolfpack_types::secrets::Secret>,
}

/// `https://host:port`, or less of it.
fn address(url: &str) -> Option<(String, u16)> {
    let full = if url.contains("://") { url.to_owned() } else { format!("https://{url}") };
    let uri: Uri = full.parse().ok()?;
    let plain = matches!(uri.path(), "" | "/") && uri.query().is_none();
    let host = uri.host()?;
    if !plain || uri.scheme_str() != Some("https") {
        return None;
    }
    // Neither a user before it, nor anything but a port behind it.
    let port = match uri.authority()?.as_str().strip_prefix(host)? {
        "" => API_PORT,
        rest => rest.strip_prefix(':')?.parse().ok()?,
    };
    Some((host.to_owned(), port))
}

async fn open(opening: &Opening) -> Result<(Far, Opened), Opened> {
    let url = &opening.url;
    let unreachable =
        |what: String, advice: &str| Opened::Unreachable { what, advice: advice.into() };
    let Some((host, port)) = address(url) else {
        let what = format!("'{}' is no address of a Cluster API", url.escape_debug());
        return Err(unreachable(what, "expected https://NODE:3344"));
    };
    let plain = host.trim_matches(['[', ']']).to_owned();
    let lost = |why: String| {
        let advice =
            "'wolfpack api status' on a node shows whether the API is on, and its addresses";
        unreachable(format!("cannot connect to {url}: {why}"), advice)
    };
    let late = || lost("no answer in time".to_owned());
    let connected = timeout(CONNECTING, TcpStream::connect((plain.as_str(), port))).await;
    let stream = connected.map_err(|_| late())?.map_err(|e| lost(e.to_string()))?;
    let _ = stream.set_nodelay(true);
    let seen = Arc::new(Mutex::default());
    let expected = opening.fingerprint.clone();
    let pinned =
        Pinned { expected, authorities: opening.authorities.clone(), seen: Arc::clone(&seen) };
    let name = ServerName::try_from(plain).map_err(|e| lost(e.to_string()))?;
    let config = pinned.config().map_err(|e| lost(e.to_string()))?;
    let shaken = timeout(CONNECTING, TlsConnector::from(config).connect(name, stream)).await;
    let shaken = shaken.map_err(|_| late())?;
    let Seen { fingerprint: seen, vouched } = lock(&seen).clone();
    if let Some(expected) = &opening.fingerprint
        && !seen.is_empty()
        && seen != *expected
        && !vouched
    {
        let what = format!(
            "{url} does not have the certificate that it had at the login.\n  now:    {seen}\n  before: {expected}"
        );
        let advice = "somebody may be between you and the cluster. Compare with 'wolfpack api status' on a node; \
                      if it is right, run 'wolfpack login' again";
        return Err(unreachable(what, advice));
    }
    let stream = shaken.map_err(|e| lost(e.to_string()))?;
    let (sender, connection) =
        handshake(TokioIo::new(stream)).await.map_err(|e| lost(e.to_string()))?;
    tokio::spawn(connection);
    let token = opening.credentials.token.clone();
    let mut far = Far { sender, host: format!("{host}:{port}"), token };
    // Nobody's password or token is shown to somebody unknown.
    let first = if opening.fingerprint.is_some() { opening.first } else { First::Nothing };
    let login = match first {
        First::Nothing => None,
        First::LogIn => Some(far.log(Method::POST, &opening.credentials).await),
        First::LogOut => Some(far.log(Method::DELETE, &Credentials::default()).await),
    };
    let login = login.transpose().map_err(|e| lost(e.to_string()))?;
    let login = login.transpose().map_err(Opened::Refused)?;
    Ok((far, Opened::Open { fingerprint: seen, vouched, login }))
}

/// What is read of a problem.
#[derive(Deserialize)]
struct ProblemBody {
    #[serde(rename = "type")]
    kind: String,
    detail: String,
    #[serde(default)]
    advice: String,
}

impl ProblemBody {
    fn refusal(self) -> ErrorReply {
        let kind = match self.kind.rsplit(':').next().unwrap_or_default() {
            "unknown" => ErrorKind::Unknown,
            "exists" => ErrorKind::Exists,
            "no-quorum" => ErrorKind::NoQuorum,
            "busy" | "not-running" | "too-many" => ErrorKind::Busy,
            "internal" => ErrorKind::Internal,
            _ => ErrorKind::Invalid,
        };
        let advice = if self.kind.ends_with("not-logged-in") {
            "log in again: 'wolfpack login'".to_owned()
        } else {
            self.advice
        };
        ErrorReply::new(kind, self.detail, advice)
    }
}

impl Far {
    async fn send(
        &mut self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> io::Result<Response<Incoming>> {
        let mut request = Request::builder().method(method).uri(path).header(HOST, &self.host);
        if let Some(token) = &self.token {
            request = request.header(AUTHORIZATION, format!("Bearer {}", token.expose()));
        }
        let request = request.body(Full::new(body.into())).map_err(io::Error::other)?;
        // After the answer before it.
        self.sender.ready().await.map_err(io::Error::other)?;
        self.sender.send_request(request).await.map_err(io::Error::other)
    }

    /// Logs in or out.
    async fn log(
        &mut self,
        method: Method,
        credentials: &Credentials,
    ) -> io::Result<Result<LoggedIn, ErrorReply>> {
        let response = self.send(method, "/v1/login", serde_json::to_vec(credentials)?).await?;
        let well = response.status() == StatusCode::OK;
        let body = response.into_body().collect().await.map_err(io::Error::other)?.to_bytes();
        if !well {
            let told: ProblemBody = serde_json::from_slice(&body)?;
            // Who just tries to log in needs more than to be told to.
            let advice = told.advice.clone();
            return Ok(Err(ErrorReply { advice, ..told.refusal() }));
        }
        let login: LoggedIn = serde_json::from_slice(&body)?;
        if login.token.is_some() {
            self.token.clone_from(&login.token);
        }
        Ok(Ok(login))
    }

    /// Has requests answered until there are no more.
    async fn serve(
        mut self,
        mut requests: mpsc::Receiver<Vec<u8>>,
        mut gone: oneshot::Receiver<()>,
        user: &UnixStream,
    ) -> io::Result<()> {
        while let Some(request) = requests.recv().await {
            tokio::select! {
                done = self.relay(request, user) => done?,
                _ = &mut gone => return Ok(()),
            }
        }
        Ok(())
    }

    /// Has a request answered, line by line.
    async fn relay(&mut self, request: Vec<u8>, mut user: &UnixStream) -> io::Result<()> {
        let response = self.send(Method::POST, "/v1/socket", request).await?;
        let well = response.status() == StatusCode::OK;
        let mut body = response.into_body();
        if !well {
            let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
            let refusal = serde_json::from_slice::<ProblemBody>(&body)?.refusal();
            return write_json_line(user, &Reply::Error(refusal));
        }
        let mut between = true;
        loop {
            let frame = timeout(SILENCE, body.frame()).await.map_err(io::Error::other)?;
            let Some(frame) = frame else { return Ok(()) };
            let Ok(data) = frame.map_err(io::Error::other)?.into_data() else { continue };
            // An empty line only says that the connection lives.
            let data: Vec<u8> = data
                .iter()
                .copied()
                .filter(|&byte| {
                    let empty = between && byte == b'\n';
                    between = byte == b'\n';
                    !empty
                })
                .collect();
            user.write_all(&data)?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_need_no_more_than_a_name() {
        let is = |host: &str, port| Some((host.to_owned(), port));
        assert_eq!(address("https://a.example.com:443/"), is("a.example.com", 443));
        assert_eq!(address("https://a"), is("a", 3344));
        assert_eq!(address("a:8443"), is("a", 8443));
        assert_eq!(address("10.0.0.1"), is("10.0.0.1", 3344));
        assert_eq!(address("https://[fd00::1]:1"), is("[fd00::1]", 1));
        for bad in ["", "http://a", "https://a/v1", "https://a?b", "https://u:p@a", "a b", "a:x"] {
            assert_eq!(address(bad), None, "{bad}");
        }
    }

    #[test]
    fn problems_are_refusals_as_on_a_node() {
        let told = |kind: &str| {
            let kind = format!("urn:wolfpack:problem:{kind}");
            ProblemBody { kind, detail: "x".into(), advice: "y".into() }.refusal()
        };
        assert_eq!(told("unknown").kind, ErrorKind::Unknown);
        assert_eq!(told("forbidden"), ErrorReply::new(ErrorKind::Invalid, "x", "y"));
        assert!(told("not-logged-in").advice.contains("wolfpack login"));
    }
}
