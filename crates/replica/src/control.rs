//! How a resource monitor starts a keeper, and what it asks on the keeper's socket: one line of JSON in
//! each direction.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader};
use std::net::IpAddr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wolfpack_host::write_json_line;
use wolfpack_kinds::replica::ReplicaProperties;
use wolfpack_types::NodeId;

/// Has the [`Setup`].
pub const SETUP_VARIABLE: &str = "WOLFPACK_REPLICA";
/// Begins the line in which a keeper says why it exits. Its other output is mostly the server's.
pub const FAILURE_PREFIX: &str = "the keeper exits: ";
const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Setup {
    pub node: NodeId,
    pub node_name: String,
    /// Of this node, the best network first.
    pub addresses: Vec<IpAddr>,
    /// Those on networks without encryption, by the networks' names.
    #[serde(default)]
    pub unencrypted: BTreeMap<String, IpAddr>,
    pub group: String,
    pub resource: String,
    /// The identity of the resource, the same on all nodes.
    pub definition: String,
    pub run_dir: PathBuf,
    pub state_dir: PathBuf,
    pub kept: Kept,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Kept {
    Server(ReplicaProperties),
    Agent(AgentSetup),
}

/// An OCF agent, which has its parameters in the environment.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AgentSetup {
    pub program: PathBuf,
    pub start_timeout: Duration,
    pub stop_timeout: Duration,
    pub monitor_timeout: Duration,
    pub interval: Duration,
}

/// Each is answered at once, with the [`Health`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Ask {
    Health,
    /// This node is to be the primary while the connection is open.
    Hold,
    Stop,
    /// A planned move is next.
    Prepare,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    /// The instance has come online.
    pub ready: bool,
    /// From the beginning of a promotion to the end of the demotion.
    pub promoted: bool,
    /// It is the primary, and is to stay so.
    pub serves: bool,
    /// An [`Ask::Prepare`] is being carried out.
    pub prepares: bool,
    /// Why it is not promoted, although that is asked for.
    pub refusal: Option<String>,
    pub concern: Option<String>,
}

#[must_use]
pub fn socket(run_dir: &Path, group: &str) -> PathBuf {
    run_dir.join(format!("replicas/{group}.sock"))
}

/// Returns the answer, and the connection.
///
/// # Errors
/// No keeper answers there.
pub fn ask(socket: &Path, ask: Ask) -> io::Result<(Health, UnixStream)> {
    let connection = UnixStream::connect(socket)?;
    let mut line = String::new();
    connection.set_read_timeout(Some(TIMEOUT))?;
    write_json_line(&connection, &ask)?;
    BufReader::new(&connection).read_line(&mut line)?;
    Ok((serde_json::from_str(&line)?, connection))
}
