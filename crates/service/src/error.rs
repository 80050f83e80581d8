//! Start-up errors and their exit codes.

use std::path::PathBuf;

use wolfpack_netdrv::{DriverError, KeyError};
use wolfpack_resource::rpc::RpcError;
use wolfpack_resource::section::SectionError;
use wolfpack_store::StoreError;
use wolfpack_types::config::ConfigError;
use wolfpack_types::security::PublicKey;

use crate::args::exit;
use crate::fence::AgentError;

/// A start that came to nothing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    #[error("cannot read the configuration {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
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
    #[error(
        "the configuration has public_key {named} for this node, but its key is {ours} ({}): \
         correct the configuration of all nodes, or restore the key file",
        path.display()
    )]
    OtherNodeKey { path: PathBuf, named: PublicKey, ours: PublicKey },
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Driver(#[from] DriverError),
    #[error("the guard (wolfpack-resmon --guard) at {} failed", path.display())]
    Guard {
        path: PathBuf,
        #[source]
        source: RpcError,
    },
    #[error("the guard at {} uses another protocol version: {why}", path.display())]
    GuardSpeech { path: PathBuf, why: String },
    #[error("the guard's shared section cannot be used")]
    Section(#[from] SectionError),
    #[error(
        "profile '{profile}' (failures are detected after {detect_ms} ms) needs real-time \
         scheduling, which this process cannot get ({why}): allow it (CAP_SYS_NICE, and a control \
         group with a real-time share), or choose profile 'fast' or 'standard' on all nodes. To \
         accept that busy nodes may be taken for dead, set 'without_realtime = true' under [times]"
    )]
    NoRealtime { profile: &'static str, detect_ms: u128, why: std::io::Error },
    #[error(
        "this machine is too slow for profile '{profile}': a thread ran {worst_ms} ms late, and \
         the limit is {allowed_ms} ms (a third of the detection time). Reduce its load, or choose \
         a slower profile on all nodes. To accept that busy nodes may be taken for dead, set \
         'without_realtime = true' under [times]"
    )]
    TooSlow { profile: &'static str, worst_ms: u128, allowed_ms: u128 },
    #[error("fencing agent {agent} of node '{node}' cannot be used")]
    Fence {
        node: String,
        agent: String,
        #[source]
        source: AgentError,
    },
    #[error("cannot {act}")]
    System {
        act: &'static str,
        #[source]
        source: std::io::Error,
    },
    #[error("cannot listen on {}", path.display())]
    Listen {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
}

impl StartError {
    /// The exit code that fits.
    pub(crate) const fn exit_code(&self) -> u8 {
        match self {
            Self::Read { .. }
            | Self::NoConfig { .. }
            | Self::Config { .. }
            | Self::Key(_)
            | Self::OtherNodeKey { .. }
            | Self::NoRealtime { .. }
            | Self::Fence { .. }
            | Self::Driver(DriverError::Config(_) | DriverError::NoNetworks) => exit::CONFIG,
            Self::Store(StoreError::Damaged { .. } | StoreError::Version { .. }) => exit::DAMAGED,
            Self::Store(StoreError::InUse { .. })
            | Self::Driver(DriverError::PortInUse { .. })
            | Self::Listen { .. } => exit::UNAVAILABLE,
            Self::Store(_) => exit::STORE,
            Self::Guard { .. } | Self::GuardSpeech { .. } | Self::TooSlow { .. } => exit::AGAIN,
            Self::Driver(_) | Self::Section(_) | Self::System { .. } => exit::SYSTEM,
        }
    }

    /// Whether it is worth another start, but not at once: a full disk, a port that is taken, a machine that
    /// is busy booting or has no room for a process.
    pub(crate) const fn lasts(&self) -> bool {
        matches!(self, Self::TooSlow { .. } | Self::GuardSpeech { .. })
            || matches!(self.exit_code(), exit::STORE | exit::SYSTEM | exit::UNAVAILABLE)
    }

    /// The error with its causes. A cause that its error already repeats is not said twice.
    pub(crate) fn in_full(&self) -> String {
        let mut text = self.to_string();
        let mut cause = std::error::Error::source(self);
        while let Some(e) = cause {
            let why = e.to_string();
            if !text.contains(&why) {
                text.push_str(": ");
                text.push_str(&why);
            }
            cause = e.source();
        }
        if matches!(self, Self::Store(e) if e.is_full()) {
            text.push_str("; free some space there (see 'df'), and the service starts by itself");
        }
        text
    }
}
