//! Test fixture: a mock service, the API in front of it, and a client.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use serde_json::Value;
use sha2::{Digest, Sha256};
use tokio::sync::{oneshot, watch};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use wolfpack_admin::access::{Access, Authority, LOGIN_SOCKET, Scope, Token};
use wolfpack_admin::api::{Reply, Request};
use wolfpack_insight::Service;
use wolfpack_types::caller::Right;

use super::sessions::Sessions;
use crate::authority;
use crate::feed::Feed;
use crate::server::Server;
use crate::tls::{self, Basis, Certificates};

pub(super) const TOKEN: &str = "wolfpack_0123456789abcdef";
/// Only ends what hangs.
const TIMEOUT: Duration = Duration::from_secs(60);

type Asked = Arc<Mutex<Vec<wolfpack_admin::call::Call>>>;
type Tls = StreamOwned<ClientConnection, TcpStream>;

pub(super) struct Lab {
    pub(super) feed: Arc<Feed>,
    access: watch::Sender<Option<Arc<Access>>>,
    pub(super) authority: Authority,
    pub(super) sessions: Arc<Sessions>,
    tls: Arc<Certificates>,
    pub(super) port: u16,
    asked: Asked,
    socket: PathBuf,
    _dir: tempfile::TempDir,
    /// Ends the API with the laboratory.
    _running: oneshot::Sender<()>,
}

impl Lab {
    pub(super) fn new(answer: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("s");
        let listener = UnixListener::bind(&socket).unwrap();
        let asked = Asked::default();
        let sessions = Arc::new(Sessions::default());
        let (seen, answer, own) = (Arc::clone(&asked), Arc::new(answer), Arc::clone(&sessions));
        thread::spawn(move || {
            for stream in listener.incoming() {
                let (seen, answer) = (Arc::clone(&seen), Arc::clone(&answer));
                let own = Arc::clone(&own);
                thread::spawn(move || play(&stream.unwrap(), &seen, &own, &*answer));
            }
        });
        let scope =
            Some(Scope::from(["localhost", "127.0.0.1", "::1", "a"].map(String::from).to_vec()));
        let authority =
            authority::make("demo", Authority { scope, ..Authority::default() }).unwrap();
        let access = watch::Sender::new(None);
        let feed = Arc::new(Feed::new());
        let service = Service::new(&socket, TIMEOUT);
        let server = Arc::new(Server::new(service, access.subscribe(), Arc::clone(&feed)));
        let tls = Arc::new(Certificates::new(basis(authority.clone(), None)));
        let served = Arc::clone(&tls);
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let port = listener.local_addr().unwrap().port();
        let (running, end) = oneshot::channel::<()>();
        thread::spawn(move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let listener = tokio::net::TcpListener::from_std(listener).unwrap();
                tokio::select! {
                    () = crate::listen::serve(&listener, &server, &served) => {}
                    _ = end => {}
                }
            });
            // What waits for the service ends with it.
            runtime.shutdown_background();
        });
        let lab = Self {
            feed,
            access,
            authority,
            sessions,
            tls,
            port,
            asked,
            socket,
            _dir: dir,
            _running: running,
        };
        lab.token(Right::Administrator, u64::MAX);
        lab
    }

    /// The one token has this right and end from now on.
    pub(super) fn token(&self, right: Right, ends_s: u64) {
        let hash = Sha256::digest(TOKEN).to_vec();
        let token = Token { name: "ci".into(), right, hash, made_s: 0, ends_s };
        self.settings(|access| access.tokens = vec![token]);
    }

    pub(super) fn revoke(&self) {
        self.settings(|access| access.tokens.clear());
    }

    /// Changes what the cluster's database says.
    pub(super) fn settings(&self, change: impl FnOnce(&mut Access)) {
        let mut access = Access { authority: Some(self.authority.clone()), ..Access::default() };
        change(&mut access);
        self.access.send_replace(Some(Arc::new(access)));
    }

    /// The API shows other certificates from now on.
    pub(super) fn certify(&self, authority: Authority, own: Option<Authority>) {
        self.tls.change(basis(authority, own));
    }

    pub(super) fn url(&self) -> String {
        format!("https://127.0.0.1:{}", self.port)
    }

    /// The file with what clients trust.
    pub(super) fn certificate(&self) -> PathBuf {
        let path = self.socket.with_file_name("api.pem");
        std::fs::write(&path, &self.authority.certificate).unwrap();
        path
    }

    pub(super) fn fingerprint(&self) -> String {
        self.authority.fingerprint.clone()
    }

    /// Where the program that knows passwords would listen.
    pub(super) fn login_socket(&self) -> PathBuf {
        self.socket.with_file_name(LOGIN_SOCKET)
    }

    /// What the service was asked so far.
    pub(super) fn asked(&self) -> Vec<Request> {
        self.calls().into_iter().map(|call| call.request).collect()
    }

    /// The same, with who asked.
    pub(super) fn calls(&self) -> Vec<wolfpack_admin::call::Call> {
        self.asked.lock().unwrap().clone()
    }

    pub(super) fn end_service(&self) {
        std::fs::remove_file(&self.socket).unwrap();
    }

    pub(super) fn eventually(&self, holds: impl Fn(&Self) -> bool) {
        let end = std::time::Instant::now() + TIMEOUT;
        while !holds(self) {
            assert!(std::time::Instant::now() < end, "it never came about");
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// A connection that says nothing.
    pub(super) fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream
    }

    fn request(&self, method: &'static str, path: &str, body: &str) -> Call<'_> {
        let headers = vec![format!("Authorization: Bearer {TOKEN}")];
        Call { lab: self, line: format!("{method} {path}"), headers, body: body.to_owned() }
    }

    pub(super) fn get(&self, path: &str) -> Call<'_> {
        self.request("GET", path, "")
    }

    pub(super) fn post(&self, path: &str, body: &str) -> Call<'_> {
        self.request("POST", path, body)
    }

    pub(super) fn delete(&self, path: &str) -> Call<'_> {
        self.request("DELETE", path, "")
    }

    pub(super) fn patch(&self, path: &str, body: &str) -> Call<'_> {
        self.request("PATCH", path, body)
    }
}

fn basis(authority: Authority, own: Option<Authority>) -> Basis {
    let names = ["a", "localhost", "new.example.com", "www.a"].map(String::from).to_vec();
    Basis { cluster: "demo".into(), authority, own, names }
}

/// Serves one connection as the cluster service does.
fn play(
    stream: &UnixStream,
    asked: &Asked,
    sessions: &Sessions,
    answer: &dyn Fn(&Request) -> Reply,
) {
    for line in BufReader::new(stream).lines().map_while(Result::ok) {
        let call: wolfpack_admin::call::Call = serde_json::from_str(&line).unwrap();
        let request = call.request.clone();
        let trial = call.dry_run && request.changes();
        let reply = sessions.answer(&call).unwrap_or_else(|| {
            asked.lock().unwrap().push(call);
            // What is only tried changes nothing.
            if trial { Reply::Done { seq: 8 } } else { answer(&request) }
        });
        let mut reply = serde_json::to_vec(&reply).unwrap();
        reply.push(b'\n');
        if { stream }.write_all(&reply).is_err() {
            return;
        }
    }
}

/// Whether the other side hangs up without a word.
pub(super) fn is_closed(mut stream: &TcpStream) -> bool {
    match stream.read(&mut [0]) {
        Ok(read) => read == 0,
        Err(e) => e.kind() == ErrorKind::ConnectionReset,
    }
}

/// A request under way.
pub(super) struct Call<'a> {
    lab: &'a Lab,
    line: String,
    headers: Vec<String>,
    body: String,
}

#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: u16,
    head: String,
    pub(super) text: String,
}

impl Answer {
    pub(super) fn header(&self, name: &str) -> Option<String> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(": "));
        headers
            .find(|(header, _)| header.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.to_owned())
    }

    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|e| panic!("{e}: {}", self.text))
    }
}

/// Events as they come.
pub(super) struct Stream(BufReader<Tls>);

impl Stream {
    pub(super) fn next_event(&mut self) -> Value {
        let mut line = String::new();
        loop {
            line.clear();
            assert!(self.0.read_line(&mut line).unwrap() > 0, "the stream ended");
            if let Some(data) = line.strip_prefix("data: ") {
                return serde_json::from_str(data).unwrap();
            }
        }
    }
}

impl Call<'_> {
    pub(super) fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push(format!("{name}: {value}"));
        self
    }

    pub(super) fn token(mut self, token: Option<&str>) -> Self {
        self.headers = token.iter().map(|token| format!("Authorization: Bearer {token}")).collect();
        self
    }

    pub(super) fn without_token(self) -> Self {
        self.token(None)
    }

    fn begin(&self) -> std::io::Result<Tls> {
        let mut roots = RootCertStore::empty();
        let authority = CertificateDer::from_pem_slice(self.lab.authority.certificate.as_bytes());
        roots.add(authority.unwrap()).unwrap();
        let config = ClientConfig::builder_with_provider(tls::provider());
        let config = config.with_safe_default_protocol_versions().unwrap();
        let config = config.with_root_certificates(roots).with_no_client_auth();
        let name = ServerName::try_from("127.0.0.1").unwrap();
        let client = ClientConnection::new(Arc::new(config), name).unwrap();
        let mut stream = StreamOwned::new(client, self.lab.connect());
        let headers: String = self.headers.iter().map(|header| format!("{header}\r\n")).collect();
        let length = self.body.len();
        write!(
            stream,
            "{} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n",
            self.line
        )?;
        // Who is refused before he has said all is told all the same.
        if !headers.contains("Expect") {
            let _ = stream.write_all(self.body.as_bytes());
        }
        Ok(stream)
    }

    pub(super) fn open(self) -> Stream {
        Stream(BufReader::new(self.begin().unwrap()))
    }

    pub(super) fn send(self) -> Answer {
        let line = self.line.clone();
        self.try_send().unwrap_or_else(|| panic!("no answer to {line}"))
    }

    pub(super) fn try_send(self) -> Option<Answer> {
        let (mut stream, mut all) = (self.begin().ok()?, Vec::new());
        // Some end without the goodbye of TLS.
        let _ = stream.read_to_end(&mut all);
        let all = String::from_utf8(all).unwrap();
        let (head, text) = all.split_once("\r\n\r\n")?;
        let status = head.split(' ').nth(1)?.parse().ok()?;
        Some(Answer { status, head: head.to_owned(), text: text.to_owned() })
    }
}
