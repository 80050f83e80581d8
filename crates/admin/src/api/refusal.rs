//! Why the service has not carried out a request, or cannot say whether it has.

use serde::{Deserialize, Serialize};
use wolfpack_types::update::Refusal;

/// A refusal: what, and what to do.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{what}{}{advice}", if .advice.is_empty() { "" } else { "; " })]
pub struct ErrorReply {
    pub kind: ErrorKind,
    pub what: String,
    pub advice: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
}

impl ErrorReply {
    pub fn new(kind: ErrorKind, what: impl Into<String>, advice: impl Into<String>) -> Self {
        let reason = matches!(kind, ErrorKind::Busy | ErrorKind::NoQuorum).then_some(Reason::Later);
        Self { kind, what: what.into(), advice: advice.into(), reason }
    }

    /// The answer to a change that was passed on, and has not been confirmed. `why` is a clause.
    #[must_use]
    pub fn in_doubt(why: impl std::fmt::Display) -> Self {
        let what = format!("the change may or may not have been made: {why}");
        let advice = "look at the result on a node that has a quorum before you repeat it";
        Self::new(ErrorKind::Busy, what, advice).because(Reason::InDoubt)
    }

    #[must_use]
    pub fn because(self, reason: Reason) -> Self {
        Self { reason: Some(reason), ..self }
    }
}

/// What the released kinds do not tell apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reason {
    /// The same request may succeed in a moment.
    Later,
    /// Something else must happen first.
    State,
    /// A value is no longer as the caller has read it.
    Changed,
    /// The caller lacks the right.
    Forbidden,
    /// The change may have been made, or may still be. With any other reason, or none, it is not.
    InDoubt,
}

/// Kinds of failure; the command line gives each its exit code.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorKind {
    Invalid,
    Unknown,
    Exists,
    NoQuorum,
    Busy,
    Internal,
}

/// A refusal as the administrator gets it: what, and what to do.
#[must_use]
pub fn refused(refusal: &Refusal) -> ErrorReply {
    let (kind, advice) = match refusal {
        Refusal::Invalid(_) => (ErrorKind::Invalid, String::new()),
        // Only these three have a command that lists them; a good guess needs none.
        Refusal::Unknown { what, hint, .. }
            if what == "resource type" && !hint.contains("did you mean") =>
        {
            (ErrorKind::Unknown, "'wolfpack resource-type list' lists the known types".into())
        }
        Refusal::Unknown { what, hint, .. }
            if ["node", "group", "resource"].contains(&&**what)
                && !hint.contains("did you mean") =>
        {
            (ErrorKind::Unknown, format!("'wolfpack {what} list' lists them all"))
        }
        Refusal::Unknown { .. } => (ErrorKind::Unknown, String::new()),
        Refusal::Exists { what, .. } => {
            (ErrorKind::Exists, format!("choose another name, or delete that {what} first"))
        }
        Refusal::NoQuorum(_) => {
            (ErrorKind::NoQuorum, "'wolfpack quorum show' shows what is missing".into())
        }
        Refusal::Regrouping | Refusal::Busy(_) | Refusal::State(_) => {
            (ErrorKind::Busy, String::new())
        }
        Refusal::Precondition { .. } => {
            (ErrorKind::Busy, "read it again, then retry with the current value".into())
        }
    };
    let reply = ErrorReply::new(kind, refusal.to_string(), advice);
    match refusal {
        Refusal::State(_) => reply.because(Reason::State),
        Refusal::Precondition { .. } => reply.because(Reason::Changed),
        _ => reply,
    }
}
