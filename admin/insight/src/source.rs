//! The handle through which a node's service is queried.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use wolfpack_client::{Client, ClientError, Events};
use wolfpack_types::api::{ClusterStatus, ErrorKind, ErrorReply, Reply, Request};
use wolfpack_types::caller::Caller;
use wolfpack_types::event::{EventFilter, EventKind, EventQuery};
use wolfpack_types::secrets::Secret;

use crate::overview::Overview;
use crate::story::Story;

/// Changes of nodes that are looked through for the last one of each.
const NODE_EVENTS: u32 = 500;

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
        match status(&mut self.connect()?, &Request::ClusterSummary) {
            // A service of the first release does not know the verb.
            Err(ClientError::Refused(_)) => self.status(),
            answer => answer,
        }
    }

    /// # Errors
    /// As [`Client::request`].
    pub fn events(&self, query: EventQuery) -> Result<Events, ClientError> {
        self.connect()?.events_where(query)
    }

    /// All events that the node has of all nodes.
    ///
    /// # Errors
    /// As [`Client::request`].
    pub fn story(&self) -> Result<Story, ClientError> {
        let events = self.events(EventQuery { all_nodes: true, ..EventQuery::default() })?;
        Ok(Story::new(events.collect::<Result<_, _>>()?))
    }

    /// The cluster's status, and the time (microseconds since 1970) at which each node became what it is, as far as
    /// that is known: what an [`Overview`] is made of.
    ///
    /// # Errors
    /// As [`Client::request`].
    pub fn status_since(&self) -> Result<(ClusterStatus, BTreeMap<String, u64>), ClientError> {
        let (status, client) = (self.summary()?, self.connect()?);
        let filter = EventFilter { kinds: vec!["node-state".into()], ..EventFilter::default() };
        let query = EventQuery { filter, last: Some(NODE_EVENTS), ..EventQuery::default() };
        let mut since = BTreeMap::new();
        for event in client.events_where(query)? {
            let event = event?;
            let EventKind::NodeState { node, state, .. } = event.event.kind else { continue };
            let Some(node) = status.nodes.iter().find(|n| n.id == node.get()) else { continue };
            // This node may not have seen the last change.
            match node.state == state && node.unknown.is_none() {
                true => since.insert(node.name.clone(), event.wall_us),
                false => since.remove(&node.name),
            };
        }
        Ok((status, since))
    }

    /// # Errors
    /// As [`Client::request`].
    pub fn overview(&self) -> Result<Overview, ClientError> {
        let (status, since) = self.status_since()?;
        Ok(Overview::of(&status, &since))
    }
}

fn status(client: &mut Client, request: &Request) -> Result<ClusterStatus, ClientError> {
    match client.request(request)? {
        Reply::Cluster(status) => Ok(*status),
        other => Err(ClientError::Unexpected { got: format!("{other:?}") }),
    }
}

/// What the service would refuse, found out before it is asked.
pub(crate) fn refusal(
    kind: ErrorKind,
    what: impl Into<String>,
    advice: impl Into<String>,
) -> ClientError {
    ClientError::Refused(ErrorReply { kind, what: what.into(), advice: advice.into() })
}
