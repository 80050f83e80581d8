//! The node's configuration and cluster, which the guard reads at start-up and passes to each
//! monitor. Later edits to the files have no effect.

use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use nix::sys::memfd::{MFdFlags, memfd_create};
use serde::{Deserialize, Serialize};
use wolfpack_host::{CONFIG_BYTES_MAX, read_config};
use wolfpack_netdrv::{ClusterKey, KeyError};
use wolfpack_types::codec::{self, DecodeError};
use wolfpack_types::config::{Config, ConfigError, joined_path};
use wolfpack_types::{ClusterId, NodeInc};

use crate::cgroup::Base;

/// A node that cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error("cannot read the configuration {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error(
        "this machine does not belong to a cluster: there is no configuration {}; run 'wolfpack \
         cluster create NAME' on the first machine of a cluster, or 'wolfpack node join TOKEN' on \
         the others",
        path.display()
    )]
    NoConfig { path: PathBuf },
    #[error("{}: {source}", path.display())]
    Config { path: PathBuf, source: ConfigError },
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error("cannot hand the node's configuration to a monitor")]
    Hand(#[source] io::Error),
    #[error("what the guard handed over is not a monitor's set-up")]
    Handed(#[source] DecodeError),
    #[error("what the guard handed over is not a configuration")]
    HandedConfig(#[source] ConfigError),
}

/// A node as its guard knows it.
#[derive(Debug)]
pub struct Node {
    text: String,
    path: PathBuf,
    pub config: Config,
    pub key: ClusterKey,
}

/// A node as a monitor knows it.
#[derive(Debug)]
pub struct Setup {
    pub config: Config,
    pub cluster: ClusterId,
    pub instance: NodeInc,
    pub number: u32,
    pub cgroups: Option<Base>,
}

#[derive(Serialize, Deserialize)]
struct Handed {
    text: String,
    cluster: ClusterId,
    #[serde(rename = "life")]
    instance: NodeInc,
    number: u32,
    cgroups: Option<Base>,
    joined: String,
}

impl Node {
    /// Reads configuration and cluster key.
    ///
    /// # Errors
    /// Either cannot be read or used; the words say which and why.
    pub fn load(path: &Path) -> Result<Self, NodeError> {
        let text = read_config(path).map_err(|source| match source.kind() {
            io::ErrorKind::NotFound => NodeError::NoConfig { path: path.into() },
            _ => NodeError::Read { path: path.into(), source },
        })?;
        let config = with_joined(path, &text)?;
        let key = ClusterKey::load(&config.key_file)?;
        Ok(Self { text, path: path.into(), config, key })
    }

    /// Reads again which nodes have joined or were readdressed. What cannot be used changes
    /// nothing.
    pub fn reload_peers(&mut self) {
        match with_joined(&self.path, &self.text) {
            Ok(config) => self.config = config,
            Err(e) => tracing::error!("{e}: the nodes known so far remain in use"),
        }
    }

    /// Reads the cluster key again, after a step of its change. What cannot be used changes nothing:
    /// the peers would not believe AllTerminated, and wait for the lease instead.
    pub fn reload_key(&mut self) {
        let path = self.config.key_file.display();
        match ClusterKey::load(&self.config.key_file) {
            Ok(key) if key.cluster_id() == self.key.cluster_id() => self.key = key,
            Ok(_) => tracing::error!(
                "{path} is the key of another cluster: the former key remains in use"
            ),
            Err(e) => tracing::error!("{e}: the former key remains in use"),
        }
    }

    /// What a monitor of this node inherits, as a file in memory.
    ///
    /// # Errors
    /// No memory.
    pub fn hand(
        &self,
        instance: NodeInc,
        number: u32,
        cgroups: Option<&Base>,
    ) -> Result<OwnedFd, NodeError> {
        let handed = Handed {
            text: self.text.clone(),
            cluster: self.key.cluster_id(),
            instance,
            number,
            cgroups: cgroups.cloned(),
            joined: self.config.joined_text(),
        };
        let fd = memfd_create(c"wolfpack-setup", MFdFlags::MFD_CLOEXEC)
            .map_err(|e| NodeError::Hand(e.into()))?;
        let mut file = File::from(fd);
        file.write_all(&codec::encode(&handed)).map_err(NodeError::Hand)?;
        file.rewind().map_err(NodeError::Hand)?;
        Ok(file.into())
    }
}

/// The configuration with the nodes that joined later.
fn with_joined(path: &Path, text: &str) -> Result<Config, NodeError> {
    let beside = joined_path(path);
    let joined = match fs::read_to_string(&beside) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => String::new(),
        read => read.map_err(|source| NodeError::Read { path: beside, source })?,
    };
    let parsed = Config::parse_with(text, &joined);
    parsed.map_err(|source| NodeError::Config { path: path.into(), source })
}

impl Setup {
    /// Reads what [`Node::hand`] made.
    ///
    /// # Errors
    /// It is something else.
    pub fn receive(fd: OwnedFd) -> Result<Self, NodeError> {
        let mut bytes = Vec::new();
        let limit = CONFIG_BYTES_MAX + 64 * 1024;
        File::from(fd).take(limit).read_to_end(&mut bytes).map_err(NodeError::Hand)?;
        let Handed { text, cluster, instance, number, cgroups, joined } =
            codec::decode("monitor's set-up", &bytes).map_err(NodeError::Handed)?;
        let config = Config::parse_with(&text, &joined).map_err(NodeError::HandedConfig)?;
        wolfpack_diskarb::device::log_in_as(&config.iscsi);
        Ok(Self { config, cluster, instance, number, cgroups })
    }
}

/// Makes the run directory.
///
/// # Errors
/// It cannot be made.
pub fn make_run_dir(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)
}
