//! Errors in the communication with the service. Each message tells the administrator what to do.

use std::io;
use std::path::{Path, PathBuf};

use wolfpack_admin::api::{ErrorReply, Reason};
use wolfpack_types::record::Unreadable;

/// Of the node that listens at the usual socket.
const CONFIG: &str = "/etc/wolfpack/wolfpack.toml";

/// A request without an answer, or with a refusal for an answer.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("wolfpackd is not running on this node (nothing listens on {})", path.display())]
    NotRunning {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("this user is not allowed to connect to wolfpackd at {}", path.display())]
    Denied {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("wolfpackd at {} did not answer in time", path.display())]
    Timeout { path: PathBuf },
    #[error("wolfpackd closed the connection at {} before it answered", path.display())]
    Closed { path: PathBuf },
    #[error("the connection to wolfpackd at {} failed", path.display())]
    Io {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("wolfpackd at {} uses another protocol: {why}", path.display())]
    Garbled { path: PathBuf, why: String },
    #[error("unexpected answer from wolfpackd: {got}")]
    Unexpected { got: String },
    /// A service that is reached by another way than its socket.
    #[error("{what}")]
    Unreachable { what: String, advice: String },
    #[error("{}", .0.what)]
    Refused(#[from] ErrorReply),
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
}

impl ClientError {
    /// Whether the same request may succeed later, as after a regroup or a restart of the service.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        match self {
            Self::Refused(refusal) => {
                matches!(refusal.reason, Some(Reason::Later | Reason::Changed | Reason::InDoubt))
            }
            Self::Unreadable(_) => false,
            _ => true,
        }
    }

    /// What the administrator can do; empty if nothing is known to help.
    #[must_use]
    pub fn advice(&self) -> &str {
        match self {
            Self::NotRunning { path, .. } if path == Path::new(crate::DEFAULT_SOCKET) => {
                to_start(Path::new(CONFIG))
            }
            Self::NotRunning { .. } => START,
            Self::Denied { .. } => {
                "run the command as root, or have root add this user to a group: wolfpack-viewer, \
                 wolfpack-operator or wolfpack-admin"
            }
            Self::Timeout { .. } => "see 'journalctl -u wolfpackd'",
            Self::Closed { .. } => "see 'journalctl -u wolfpackd': the service may be restarting",
            Self::Io { .. } => "try again; 'journalctl -u wolfpackd' may have details",
            Self::Garbled { .. } | Self::Unexpected { .. } => {
                "use the 'wolfpack' command of the same version as the service"
            }
            Self::Unreachable { advice, .. } => advice,
            Self::Refused(refusal) => &refusal.advice,
            Self::Unreadable(_) => Unreadable::ADVICE,
        }
    }

    /// A service of an earlier release answers a verb that it does not know with the list of all that it does.
    pub(crate) fn refused(mut refusal: ErrorReply) -> Self {
        let unknown = refusal.what.split_once("unknown variant `").and_then(|(_, rest)| {
            let (verb, known) = rest.split_once('`')?;
            known.contains("`cluster-status`").then(|| verb.to_owned())
        });
        if let Some(verb) = unknown {
            refusal.what = format!("the service is of an earlier release, which has no '{verb}'");
            refusal.advice = "finish the upgrade of that node with 'systemctl restart \
                              wolfpack-guard', or use the 'wolfpack' command of its release"
                .into();
        }
        Self::Refused(refusal)
    }

    pub(crate) fn connecting(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => {
                Self::NotRunning { path, source }
            }
            io::ErrorKind::PermissionDenied => Self::Denied { path, source },
            _ => Self::Io { path, source },
        }
    }

    pub(crate) fn io(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => Self::Timeout { path },
            io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset => Self::Closed { path },
            io::ErrorKind::InvalidData => Self::Garbled { path, why: source.to_string() },
            _ => Self::Io { path, source },
        }
    }

    pub(crate) fn garbled(path: &Path, why: impl std::fmt::Display) -> Self {
        Self::Garbled { path: path.to_owned(), why: why.to_string() }
    }
}

const START: &str = "start it with 'systemctl start wolfpackd'; if it has started, 'systemctl status wolfpackd' \
                     says what it waits for. Or give its socket with --socket";
const CHECK: &str = "its configuration is invalid: 'wolfpack config check \
                     /etc/wolfpack/wolfpack.toml' shows the error";

/// What lets the service of this machine run, by its configuration: a start may be of no use.
fn to_start(config: &Path) -> &'static str {
    match wolfpack_host::load_config(config) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            "this machine does not belong to a cluster: 'wolfpack cluster create NAME' creates \
                 one, 'wolfpack node join TOKEN' joins one ('wolfpack node token' on one of its \
                 nodes prints the token)"
        }
        Err(e) if e.kind() == io::ErrorKind::InvalidData => CHECK,
        // It is valid, or not for this user's eyes.
        _ => START,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_looks_at_the_machine() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("wolfpack.toml");
        assert!(to_start(&file).contains("cluster create"));
        std::fs::write(&file, "node = = 1").unwrap();
        assert!(to_start(&file).contains("config check"));
        let good = "node = \"a\"\ncluster_key = \"/k\"\nquorum = \"local\"\n\
                    [[network]]\nname = \"lan\"\ninterface = \"eth0\"\n\
                    [[peer]]\nid = 1\nname = \"a\"\naddresses = { lan = \"10.0.0.1\" }\n";
        std::fs::write(&file, good).unwrap();
        assert_eq!(to_start(&file), START);
        std::fs::write(&file, good.replace('\n', "\r")).unwrap();
        assert_eq!(to_start(&file), START);
        std::fs::write(&file, b"# Stra\xdfe").unwrap();
        assert_eq!(to_start(&file), CHECK);
    }
}
