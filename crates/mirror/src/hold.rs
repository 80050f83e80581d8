//! The client side of the agent's socket: a resource requests its mirror, or a process reports a
//! device event.
//!
//! Each direction carries one line of JSON. The mirror is held while the connection is open; after
//! that, its gate holds it.

use std::io::{self, BufRead, BufReader};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use wolfpack_host::write_json_line;

use crate::marks::DIRECTORY;

/// How often the asker may give up.
const LOOK: Duration = Duration::from_millis(50);

pub(crate) fn socket() -> PathBuf {
    PathBuf::from(DIRECTORY).join("socket")
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Ask {
    Hold {
        mirror: String,
    },
    /// Something has happened to this device.
    Look {
        minor: u32,
    },
}

/// What the agent says to who wants a mirror.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Answer {
    Ready { minor: u32 },
    Refused { why: String },
}

/// Why a resource has not got its mirror.
#[derive(Debug, thiserror::Error)]
pub enum HoldError {
    #[error(
        "wolfpack-mirror does not answer on this node ({0}): see 'systemctl status wolfpack-mirror'"
    )]
    Io(#[from] io::Error),
    /// Asking again on this node is in vain for now.
    #[error("{0}")]
    Refused(String),
    #[error("{0}, while it waited for its mirror: see 'wolfpack disk list'")]
    GivenUp(String),
}

/// This node's copy is primary, at least until this is dropped.
#[derive(Debug)]
pub struct Hold {
    pub minor: u32,
    _connection: UnixStream,
}

impl Hold {
    /// Waits until the mirror is primary here. For the owner of its group only; `go_on` is asked meanwhile.
    ///
    /// # Errors
    /// The agent refuses or is not there, or `go_on` has said why not.
    pub fn take(mirror: &str, go_on: &dyn Fn() -> Result<(), String>) -> Result<Self, HoldError> {
        let connection = say(&Ask::Hold { mirror: mirror.into() })?;
        connection.set_read_timeout(Some(LOOK))?;
        let mut reader = BufReader::new(&connection);
        let mut line = Vec::new();
        while let Err(e) = reader.read_until(b'\n', &mut line) {
            if e.kind() != io::ErrorKind::WouldBlock {
                return Err(e.into());
            }
            go_on().map_err(HoldError::GivenUp)?;
        }
        match serde_json::from_slice(&line).map_err(io::Error::from)? {
            Answer::Ready { minor } => Ok(Self { minor, _connection: connection }),
            Answer::Refused { why } => Err(HoldError::Refused(why)),
        }
    }
}

/// Has the agent look at a device now. If it does not hear this, it looks a moment later.
pub fn wake(minor: u32) {
    let _ = say(&Ask::Look { minor });
}

fn say(ask: &Ask) -> io::Result<UnixStream> {
    let mut connection = UnixStream::connect(socket())?;
    write_json_line(&mut connection, ask)?;
    Ok(connection)
}
