//! Remote clusters that this user has logged in to, and connections to them. This program has no
//! TLS, so `wolfpack-api connect` makes each connection; the result behaves like a node's socket.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead, BufReader};
use std::os::fd::OwnedFd;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wolfpack_admin::api::{ErrorKind, ErrorReply};
use wolfpack_admin::remote::{Authorities, Credentials, First, LoggedIn, Opened, Opening};
use wolfpack_client::ClientError;
use wolfpack_host::{replace_file, write_json_line};
use wolfpack_insight::Door;
use wolfpack_types::secrets::Secret;

use crate::exit::{Exit, Failure};

/// A connection, and a login by a password, which may be checked slowly on purpose.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// For one node, while there are others to try.
const QUICK: Duration = Duration::from_secs(3);

/// A cluster that this user has logged in to.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Known {
    pub(crate) url: String,
    pub(crate) fingerprint: String,
    pub(crate) user: String,
    pub(crate) ends_ms: u64,
    pub(crate) token: Secret,
    /// They have vouched for the cluster's certificate at the login, and may for its successors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) authorities: Option<Authorities>,
    /// The API of each node, for when `url` does not answer.
    #[serde(default)]
    pub(crate) others: Vec<String>,
}

impl Known {
    /// Connects to the first node that answers. Each must show the certificate of the login.
    pub(crate) fn reach(&self, first: First, timeout: Duration) -> Result<UnixStream, ClientError> {
        /// The one that has answered last: a command makes many connections.
        static LAST: AtomicUsize = AtomicUsize::new(0);
        let urls: Vec<&String> = [&self.url].into_iter().chain(&self.others).collect();
        let to = |url: &String| Self { url: url.clone(), ..self.clone() }.opening(first);
        let turns = if urls.len() > 1 { urls.len() } else { 0 };
        for (index, url) in
            urls.iter().enumerate().cycle().skip(LAST.load(Ordering::Relaxed)).take(turns)
        {
            match dial(&to(url), timeout.min(QUICK)) {
                Err(ClientError::Unreachable { .. }) => {}
                answered => {
                    if LAST.swap(index, Ordering::Relaxed) != index && index > 0 {
                        eprintln!("note: {} cannot be used, so {url} is asked", self.url);
                    }
                    return Ok(answered?.0);
                }
            }
        }
        Ok(dial(&to(&self.url), timeout)?.0)
    }

    fn opening(self, first: First) -> Opening {
        let Self { url, fingerprint, token, authorities, .. } = self;
        let credentials = Credentials { token: Some(token), ..Credentials::default() };
        Opening { url, fingerprint: Some(fingerprint), authorities, credentials, first }
    }
}

/// All of them, in a file that only this user reads.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Book {
    /// The last login: commands are for it where no other cluster is meant.
    pub(crate) last: Option<String>,
    pub(crate) clusters: BTreeMap<String, Known>,
}

fn place() -> io::Result<PathBuf> {
    let set = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let config = set("XDG_CONFIG_HOME").or_else(|| Some(set("HOME")?.join(".config")));
    let config = config.ok_or_else(|| io::Error::other("HOME is not set"))?;
    Ok(config.join("wolfpack/logins.toml"))
}

impl Book {
    /// Reads it; there may be none yet.
    pub(crate) fn open() -> Result<Self, Failure> {
        let failed = |why: String| {
            let what = format!("cannot read the saved logins: {why}");
            Failure::new(Exit::Internal, what, "delete the file, then log in again")
        };
        let place = place().map_err(|e| failed(e.to_string()))?;
        match fs::read_to_string(&place) {
            Ok(text) => toml::from_str(&text)
                .map_err(|e| failed(format!("{}: {}", place.display(), e.message()))),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(e) => Err(failed(format!("{}: {e}", place.display()))),
        }
    }

    /// Keeps it: the whole new one, or the former.
    pub(crate) fn save(&self) -> Result<(), Failure> {
        let write = || -> io::Result<()> {
            let place = place()?;
            let dir = place.parent().unwrap_or(&place);
            fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
            let text = toml::to_string(self).map_err(io::Error::other)?;
            // Several commands may save at the same time.
            let turn = fs::File::open(dir)?;
            turn.lock()?;
            replace_file(&place, text.as_bytes(), 0o600)
        };
        write().map_err(|e| Failure::new(Exit::Internal, format!("cannot save the login: {e}"), ""))
    }
}

/// A cluster elsewhere that commands are for.
#[derive(Clone, Debug)]
pub(crate) struct Far {
    name: String,
    known: Result<Known, Failure>,
    /// Until there is a connection.
    timeout: Duration,
}

impl Far {
    /// The one that is called so. Whether there is one is said when it is asked.
    pub(crate) fn named(name: &str) -> Self {
        let known = Book::open().and_then(|mut book| {
            book.clusters.remove(name).ok_or_else(|| {
                let what = format!("there is no login to a cluster '{}'", name.escape_debug());
                let advice = "'wolfpack login' lists all logins; 'wolfpack login https://NODE:3344' adds one";
                Failure::new(Exit::Unknown, what, advice)
            })
        });
        Self { name: name.to_owned(), known, timeout: TIMEOUT }
    }

    /// One that is not saved yet.
    pub(crate) const fn to(known: Known) -> Self {
        Self { name: String::new(), known: Ok(known), timeout: TIMEOUT }
    }

    /// The one of the last login.
    pub(crate) fn last() -> Option<Self> {
        match Book::open() {
            Ok(book) => book.last.as_deref().map(Self::named),
            Err(failure) => {
                Some(Self { name: String::new(), known: Err(failure), timeout: TIMEOUT })
            }
        }
    }

    /// The same, for whom it has to answer within this time.
    pub(crate) fn within(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Whether it is reached by this host, as the login has it.
    pub(crate) fn is_at(&self, host: &str) -> bool {
        let url = self.known.as_ref().map_or("", |known| known.url.as_str());
        let place = url.rsplit('/').find(|part| !part.is_empty()).unwrap_or_default();
        let named = match place.rsplit_once(':') {
            Some((named, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => named,
            _ => place,
        };
        !host.is_empty() && named.trim_matches(['[', ']']).eq_ignore_ascii_case(host)
    }

    /// What stands for it in messages.
    pub(crate) fn name(&self) -> String {
        self.known.as_ref().map_or_else(|_| self.name.clone(), |known| known.url.clone())
    }
}

impl Door for Far {
    fn open(&self) -> Result<UnixStream, ClientError> {
        let known = self.known.clone().map_err(|failure| {
            let kind = match failure.exit {
                Exit::Unknown => ErrorKind::Unknown,
                _ => ErrorKind::Internal,
            };
            ClientError::Refused(ErrorReply::new(kind, failure.what, failure.advice))
        })?;
        known.reach(First::Nothing, self.timeout)
    }
}

/// What a connection has begun with: the fingerprint of the cluster, whether authorities vouch for it, and who has logged in.
pub(crate) type Greeting = (String, bool, Option<LoggedIn>);

/// Connects to a cluster.
///
/// # Errors
/// Nobody answers there, it is another cluster, or it does not let this user in.
pub(crate) fn dial(
    opening: &Opening,
    timeout: Duration,
) -> Result<(UnixStream, Greeting), ClientError> {
    let program = crate::commands::api::program(None);
    let failed = |e: io::Error| ClientError::Unreachable {
        what: format!("{} did not connect to {}: {e}", program.display(), opening.url),
        advice: "install wolfpack-api of the same release on this machine".into(),
    };
    let (ours, theirs) = UnixStream::pair().map_err(failed)?;
    #[expect(clippy::disallowed_methods, reason = "the connection lasts as long as its socket")]
    let mut command = Command::new(&program);
    command.arg("connect").stdin(OwnedFd::from(theirs)).stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = command.spawn().map_err(failed)?;
    // It holds the other end of the pair: else nobody would notice that it has gone.
    drop(command);
    // Who watches a cluster for days makes many of them.
    std::thread::spawn(move || child.wait());
    let greet = || -> io::Result<Opened> {
        ours.set_read_timeout(Some(timeout))?;
        write_json_line(&ours, opening)?;
        let mut reply = String::new();
        BufReader::new(&ours).read_line(&mut reply)?;
        ours.set_read_timeout(None)?;
        Ok(serde_json::from_str(&reply)?)
    };
    let greeted = greet().map_err(|e| match e.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => ClientError::Unreachable {
            what: format!("{} does not answer in time", opening.url),
            advice: "try another node, or wait longer (--timeout)".into(),
        },
        _ => failed(e),
    });
    match greeted? {
        Opened::Open { fingerprint, vouched, login } => Ok((ours, (fingerprint, vouched, login))),
        Opened::Unreachable { what, advice } => Err(ClientError::Unreachable { what, advice }),
        Opened::Refused(refusal) => Err(refusal.into()),
    }
}
