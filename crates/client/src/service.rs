//! The handle through which a node's service is queried.

use std::fmt::Debug;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use wolfpack_admin::api::{ClusterStatus, Reply, Request};
use wolfpack_types::caller::Caller;
use wolfpack_types::event::EventQuery;
use wolfpack_types::secrets::Secret;

use crate::{Client, ClientError, Events};

/// The service answers a change within 10 s, or says that it cannot make it.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Another way to a service than its socket.
pub trait Door: Debug + Send + Sync {
    /// A new connection, which speaks as the socket does.
    ///
    /// # Errors
    /// The service cannot be reached, or does not let this user in.
    fn open(&self) -> Result<UnixStream, ClientError>;
}

/// The service of a node, by its socket. Each question has a connection of its own.
#[derive(Clone, Debug)]
pub struct Service {
    socket: PathBuf,
    door: Option<Arc<dyn Door>>,
    timeout: Duration,
    caller: Option<(Caller, Option<Secret>)>,
    trial: bool,
}

impl Service {
    /// `timeout`: how long an answer may take.
    pub fn new(socket: impl Into<PathBuf>, timeout: Duration) -> Self {
        Self { socket: socket.into(), door: None, timeout, caller: None, trial: false }
    }

    /// For a program of the node that has this run directory.
    #[must_use]
    pub fn of_node(run_dir: &Path) -> Self {
        Self::new(run_dir.join("api.sock"), TIMEOUT)
    }

    /// A service that is reached by another way; `name` stands for it in messages.
    pub fn behind(door: Arc<dyn Door>, name: &str, timeout: Duration) -> Self {
        Self { door: Some(door), ..Self::new(name, timeout) }
    }

    #[must_use]
    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// The same service, asked for somebody else ([`Client::on_behalf`]).
    #[must_use]
    pub fn on_behalf(&self, caller: Caller, token: Option<Secret>) -> Self {
        Self { caller: Some((caller, token)), ..self.clone() }
    }

    /// The same service, of which only the answers are wanted ([`Client::dry_run`]).
    #[must_use]
    pub fn dry_run(&self) -> Self {
        Self { trial: true, ..self.clone() }
    }

    /// # Errors
    /// Nobody listens there, or this user may not ask.
    pub fn connect(&self) -> Result<Client, ClientError> {
        let mut client = match &self.door {
            Some(door) => Client::over(door.open()?, &self.socket, self.timeout)?,
            None => Client::connect(&self.socket, self.timeout)?,
        };
        if let Some((caller, token)) = self.caller.clone() {
            client = client.on_behalf(caller, token);
        }
        Ok(if self.trial { client.dry_run() } else { client })
    }

    /// # Errors
    /// As [`Client::request`].
    pub fn ask(&self, request: &Request) -> Result<Reply, ClientError> {
        self.connect()?.request(request)
    }

    /// The cluster at a glance.
    ///
    /// # Errors
    /// As [`Client::request`].
    pub fn status(&self) -> Result<ClusterStatus, ClientError> {
        status(&mut self.connect()?, &Request::ClusterStatus)
    }

    /// The same without the policies of groups and resources: much quicker in a large cluster.
    ///
    /// # Errors
    /// As [`Client::request`].
    pub fn summary(&self) -> Result<ClusterStatus, ClientError> {
        status(&mut self.connect()?, &Request::ClusterSummary)
    }

    /// # Errors
    /// As [`Client::request`].
    pub fn events(&self, query: EventQuery) -> Result<Events, ClientError> {
        self.connect()?.events_where(query)
    }

    /// Calls `wake` from a new thread at each answer to a watch, and at each attempt to begin the watch
    /// again, because changes may have been missed. `pause` is between two attempts.
    pub fn follow(&self, watch: Request, pause: Duration, wake: impl Fn() + Send + 'static) {
        let service = self.clone();
        thread::spawn(move || {
            loop {
                let replies = service.connect().and_then(|client| client.watch(&watch));
                wake();
                replies.into_iter().flatten().for_each(|_| wake());
                thread::sleep(pause);
            }
        });
    }
}

fn status(client: &mut Client, request: &Request) -> Result<ClusterStatus, ClientError> {
    match client.request(request)? {
        Reply::Cluster(status) => Ok(*status),
        other => Err(ClientError::Unexpected { got: format!("{other:?}") }),
    }
}
