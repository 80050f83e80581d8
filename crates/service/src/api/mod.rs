//! The local API: a Unix socket for this node's administrator, with one JSON object per line.
//!
//! Each connection has its own thread, so a slow reader blocks no other. The thread passes requests
//! to the core through a bounded channel and decides nothing itself; `moves` only sends several
//! requests for one.

mod access;
mod connection;
mod credentials;
mod forecasts;
pub(crate) mod listening;
mod moves;
mod peer;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use std::{fs, io, thread};

use crossbeam_channel::Sender;
use wolfpack_admin::api::Reply;
use wolfpack_admin::call::Call;
use wolfpack_host::Ration;

use crate::error::StartError;
use crate::jobs::Done;
use crate::journal::Journal;
use crate::post::Post;
pub(crate) use peer::Accounts;
use peer::Places;

/// Connections at once. All but root together have [`Places`] for 160 of them.
const CONNECTIONS_MAX: usize = 192;
/// Refused requests of one user that the event log has in a minute.
const REFUSALS: Ration = Ration::new(5, Duration::from_secs(60));

/// A request for the core.
#[derive(Debug)]
pub(crate) struct ApiCall {
    pub(crate) call: Call,
    /// Takes exactly one reply, unless it is a watch.
    pub(crate) reply: Post<Reply>,
    /// For a watch: gone when its client is.
    pub(crate) watch: Option<Weak<()>>,
}

/// The open socket; its file goes with it.
#[derive(Debug)]
pub(crate) struct Api {
    path: PathBuf,
}

/// What every connection needs.
#[derive(Clone, Debug)]
struct Context {
    calls: Post<ApiCall>,
    /// Takes what the event log should have.
    news: Post<Done>,
    journal: Journal,
    limits: Limits,
    accounts: Accounts,
    /// Connections that are open.
    open: Arc<AtomicUsize>,
    places: Places,
    refusals: Arc<Mutex<Ration>>,
    /// The links that this instance has accepted, and when they expire.
    used_links: Arc<Mutex<BTreeMap<String, u64>>>,
    /// Takes the reports of the Cluster API.
    listening: Sender<Vec<String>>,
}

/// How long anybody is waited for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// A connection on which nothing is asked.
    idle: Duration,
    /// A client that does not read what it asked for.
    write: Duration,
    /// The core, for an answer. It answers a change within 10 s or says that it cannot; preparing
    /// a witness disk may wait for storage.
    answer: Duration,
}

impl Limits {
    pub(crate) const STANDARD: Self = Self {
        idle: Duration::from_secs(600),
        write: Duration::from_secs(5),
        answer: Duration::from_secs(120),
    };
}

impl Api {
    /// Listens at `path`. A file that an earlier instance left there is replaced: the caller holds the
    /// lock of the store, so no other service of this node lives.
    pub(crate) fn start(
        path: &Path,
        (calls, news, listening): (Post<ApiCall>, Post<Done>, Sender<Vec<String>>),
        journal: Journal,
        limits: Limits,
        accounts: Accounts,
    ) -> Result<Self, StartError> {
        let failed = |source| StartError::Listen { path: path.to_owned(), source };
        match fs::remove_file(path) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(failed(e)),
            _ => {}
        }
        let listener = UnixListener::bind(path).map_err(failed)?;
        // Whoever connects before this is asked for its credentials all the same.
        fs::set_permissions(path, fs::Permissions::from_mode(0o600)).map_err(failed)?;
        let groups = accounts.groups();
        if !groups.is_empty()
            && let Err(e) = wolfpack_resource::open_to_groups(path, &groups)
        {
            tracing::warn!("only root can use {}, not the groups of Wolfpack: {e}", path.display());
        }
        let context = Context {
            calls,
            news,
            journal,
            limits,
            accounts,
            open: Arc::default(),
            places: Places::new(),
            refusals: Arc::new(Mutex::new(REFUSALS)),
            used_links: Arc::default(),
            listening,
        };
        thread::Builder::new()
            .name("wolfpack-api".into())
            .stack_size(128 * 1024)
            .spawn(move || accept(&listener, &context))
            .map_err(failed)?;
        Ok(Self { path: path.to_owned() })
    }
}

impl Drop for Api {
    fn drop(&mut self) {
        // A file that stays is replaced by the next instance.
        let _ = fs::remove_file(&self.path);
    }
}

fn accept(listener: &UnixListener, context: &Context) {
    let open = &context.open;
    for stream in listener.incoming() {
        let stream = match stream {
            Ok(stream) => stream,
            Err(e) => {
                tracing::warn!("cannot accept a connection to the local API: {e}");
                // As when there are no descriptors left: not to spin.
                thread::sleep(Duration::from_millis(100));
                continue;
            }
        };
        if open.fetch_add(1, Ordering::SeqCst) >= CONNECTIONS_MAX {
            open.fetch_sub(1, Ordering::SeqCst);
            connection::refuse(stream, "too many connections to the local API at once");
            continue;
        }
        let context = context.clone();
        let spawned = thread::Builder::new()
            .name("wolfpack-api-c".into())
            .stack_size(512 * 1024)
            .spawn(move || {
                connection::serve(stream, &context);
                context.open.fetch_sub(1, Ordering::SeqCst);
            });
        if let Err(e) = spawned {
            open.fetch_sub(1, Ordering::SeqCst);
            tracing::warn!("cannot serve a connection to the local API: {e}");
        }
    }
}
