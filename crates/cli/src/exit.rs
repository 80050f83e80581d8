//! Exit codes by kind of failure, and the error messages that go with them.

use std::io;
use std::path::Path;
use std::process::ExitCode;

use wolfpack_admin::api::{ErrorKind, Reason};
use wolfpack_client::ClientError;

/// Exit codes. Stable: scripts test for them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Exit {
    /// Something that should not happen.
    Internal = 1,
    /// The command line itself is wrong. Also clap's own code.
    Usage = 2,
    /// No such group, resource, node or file.
    Unknown = 3,
    /// A value is refused, or the name is taken.
    Invalid = 4,
    NoQuorum = 5,
    /// Regrouping or overloaded, or the state of an object does not allow it.
    Busy = 6,
    /// No service answers on this node.
    NotRunning = 7,
    /// Begun, and it failed or was not there in time. Also: `validate` has found something bad.
    Failed = 8,
    /// A change was passed on, and no answer says whether it was made.
    InDoubt = 9,
}

/// The list for `--help`.
pub(crate) const HELP: &str = "\
Exit codes:
  0  done
  1  internal error
  2  wrong usage
  3  not found
  4  already exists, or invalid value
  5  no quorum
  6  busy, or not possible in the present state: see the message
  7  wolfpackd is not running on this node, or does not answer
  8  started, but failed or not finished in time; validate: errors found
  9  the change may or may not have been made: look before you repeat it";

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// Turns the items of `NOUN list` into those of `NOUN show NAME`. Without a name, all stay.
///
/// # Errors
/// No item has that name.
pub(crate) fn keep_named<T>(
    items: &mut Vec<T>,
    noun: &str,
    name: Option<&str>,
    name_of: impl Fn(&T) -> &str,
) -> Result<(), Failure> {
    let Some(name) = name else { return Ok(()) };
    items.retain(|item| name_of(item) == name);
    if items.is_empty() {
        let advice = format!("'wolfpack {noun} list' shows all names");
        return Err(Failure::new(Exit::Unknown, format!("'{name}' does not exist"), advice));
    }
    Ok(())
}

/// Why the command was not carried out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Failure {
    pub(crate) exit: Exit,
    pub(crate) what: String,
    /// What to do about it; may be empty.
    pub(crate) advice: String,
    pub(crate) reason: Option<Reason>,
}

impl Failure {
    pub(crate) fn new(exit: Exit, what: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { exit, what: what.into(), advice: advice.into(), reason: None }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let exit = match &error {
            ClientError::NotRunning { .. }
            | ClientError::Denied { .. }
            | ClientError::Timeout { .. }
            | ClientError::Closed { .. }
            | ClientError::Io { .. }
            | ClientError::Unreachable { .. } => Exit::NotRunning,
            ClientError::Garbled { .. }
            | ClientError::Unexpected { .. }
            | ClientError::Unreadable(_) => Exit::Internal,
            ClientError::Refused(refusal) => match refusal.kind {
                _ if refusal.reason == Some(Reason::InDoubt) => Exit::InDoubt,
                ErrorKind::Invalid | ErrorKind::Exists => Exit::Invalid,
                ErrorKind::Unknown => Exit::Unknown,
                ErrorKind::NoQuorum => Exit::NoQuorum,
                ErrorKind::Busy => Exit::Busy,
                ErrorKind::Internal => Exit::Internal,
            },
        };
        let mut what = error.to_string();
        if let ClientError::Io { source, .. } = &error {
            what = format!("{what}: {source}");
        }
        let reason = if let ClientError::Refused(refusal) = &error { refusal.reason } else { None };
        Self { exit, what, advice: error.advice().to_owned(), reason }
    }
}

pub(crate) fn file_failure(act: &str, path: &Path, e: &io::Error) -> Failure {
    let exit = match e.kind() {
        io::ErrorKind::NotFound => Exit::Unknown,
        io::ErrorKind::AlreadyExists => Exit::Invalid,
        _ => Exit::Internal,
    };
    Failure::new(exit, format!("cannot {act} {}: {e}", path.display()), "")
}
