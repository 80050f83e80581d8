//! Why a question about the machine has no answer.

use std::fmt::Display;
use std::io::{self, ErrorKind};

use nix::errno::Errno;
use serde::{Deserialize, Serialize};

pub type Result<T> = std::result::Result<T, Error>;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum Error {
    #[error("{program} is not installed")]
    Missing { program: String },
    #[error("{program} has not finished within {seconds} s")]
    TimedOut { program: String, seconds: u64 },
    #[error("{program} was killed")]
    Cancelled { program: String },
    #[error("{program} has failed: {reason}")]
    Failed { program: String, reason: String },
    #[error("{subject}: {reason}")]
    Io { subject: String, reason: String },
}

impl Error {
    pub fn io(subject: impl Display, reason: impl Display) -> Self {
        Self::Io { subject: subject.to_string(), reason: reason.to_string() }
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::other(error)
    }
}

/// None only on evidence that the file or process does not exist.
pub(crate) fn if_present<T>(subject: impl Display, result: io::Result<T>) -> Result<Option<T>> {
    let is_absent = |e: &io::Error| {
        matches!(
            e.kind(),
            ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::InvalidFilename
        ) || matches!(e.raw_os_error().map(Errno::from_raw), Some(Errno::ESRCH | Errno::ELOOP))
    };
    match result {
        Ok(value) => Ok(Some(value)),
        Err(e) if is_absent(&e) => Ok(None),
        Err(e) => Err(Error::io(subject, e)),
    }
}
