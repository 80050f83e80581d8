//! Error responses as RFC 9457 problem details, with the same advice and exit code as the command
//! line gives.

use hyper::StatusCode;
use serde::Serialize;
use wolfpack_admin::api::{ErrorKind, ErrorReply, Mistake, Reason};
use wolfpack_client::ClientError;

/// A request that was not carried out.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(crate) struct Problem {
    /// `urn:wolfpack:problem:` and the kind: programs match on it.
    #[serde(rename = "type", serialize_with = "urn")]
    pub(crate) kind: Kind,
    pub(crate) title: &'static str,
    #[serde(serialize_with = "number")]
    pub(crate) status: StatusCode,
    /// One sentence about this case.
    pub(crate) detail: String,
    /// What to do about it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) advice: String,
    /// The exit code that the command line has for it.
    pub(crate) exit: u8,
    /// All that is wrong with a change of several parts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) mistakes: Vec<Mistake>,
    /// The right that the caller lacks, for the event log.
    #[serde(skip)]
    pub(crate) needs: Option<wolfpack_types::caller::Right>,
}

/// What kind of problem it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// The request itself cannot be understood.
    Malformed,
    /// Nobody known asks.
    NotLoggedIn,
    /// Who asks may not do this.
    Forbidden,
    /// There is no such address, object or method.
    Unknown,
    Method,
    /// Somebody else has changed it since it was read.
    Changed,
    TooLarge,
    TooMany,
    Invalid,
    Exists,
    NoQuorum,
    Busy,
    /// It was begun, and what it was for is not reached.
    Failed,
    /// The change may or may not have been made.
    InDoubt,
    /// The cluster service of this node does not answer.
    NotRunning,
    Internal,
}

impl Kind {
    #[cfg(test)]
    pub(crate) const ALL: [Self; 16] = [
        Self::Malformed,
        Self::NotLoggedIn,
        Self::Forbidden,
        Self::Unknown,
        Self::Method,
        Self::Changed,
        Self::TooLarge,
        Self::TooMany,
        Self::Invalid,
        Self::Exists,
        Self::NoQuorum,
        Self::Busy,
        Self::Failed,
        Self::InDoubt,
        Self::NotRunning,
        Self::Internal,
    ];

    /// Name, status, exit code of the command line, and title.
    pub(crate) const fn about(self) -> (&'static str, StatusCode, u8, &'static str) {
        use StatusCode as S;
        match self {
            Self::Malformed => ("malformed", S::BAD_REQUEST, 2, "The request is malformed"),
            Self::NotLoggedIn => ("not-logged-in", S::UNAUTHORIZED, 2, "A valid token is needed"),
            Self::Forbidden => ("forbidden", S::FORBIDDEN, 2, "The right does not suffice"),
            Self::Unknown => ("unknown", S::NOT_FOUND, 3, "It does not exist"),
            Self::Method => ("method", S::METHOD_NOT_ALLOWED, 2, "The method does not fit"),
            Self::Changed => ("changed", S::PRECONDITION_FAILED, 6, "It was changed meanwhile"),
            Self::TooLarge => ("too-large", S::PAYLOAD_TOO_LARGE, 2, "The request is too large"),
            Self::TooMany => ("too-many", S::TOO_MANY_REQUESTS, 6, "There were too many tries"),
            Self::Invalid => ("invalid", S::UNPROCESSABLE_ENTITY, 4, "A value is not valid"),
            Self::Exists => ("exists", S::CONFLICT, 4, "It exists already"),
            Self::NoQuorum => ("no-quorum", S::SERVICE_UNAVAILABLE, 5, "The cluster has no quorum"),
            Self::Busy => ("busy", S::SERVICE_UNAVAILABLE, 6, "The cluster is busy"),
            Self::Failed => ("failed", S::CONFLICT, 8, "It was begun, but failed"),
            Self::InDoubt => ("in-doubt", S::GATEWAY_TIMEOUT, 9, "The change may have been made"),
            Self::NotRunning => {
                ("not-running", S::SERVICE_UNAVAILABLE, 7, "The cluster service does not answer")
            }
            Self::Internal => ("internal", S::INTERNAL_SERVER_ERROR, 1, "Internal error"),
        }
    }
}

fn urn<S: serde::Serializer>(kind: &Kind, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("urn:wolfpack:problem:{}", kind.about().0))
}

fn number<S: serde::Serializer>(status: &StatusCode, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u16(status.as_u16())
}

impl Problem {
    pub(crate) fn new(kind: Kind, detail: impl Into<String>, advice: impl Into<String>) -> Self {
        let (_, status, exit, title) = kind.about();
        Self {
            kind,
            title,
            status,
            detail: detail.into(),
            advice: advice.into(),
            exit,
            mistakes: Vec::new(),
            needs: None,
        }
    }

    /// Of a change of several parts.
    pub(crate) fn mistakes(mistakes: Vec<Mistake>) -> Self {
        let detail = match mistakes.as_slice() {
            [one] => one.error.what.clone(),
            _ => format!("{} parts of the change are wrong", mistakes.len()),
        };
        Self { mistakes, ..Self::new(Kind::Invalid, detail, "nothing was changed") }
    }

    /// After how many seconds it may be worth to try again.
    pub(crate) const fn retry_after_s(&self) -> Option<u32> {
        match self.kind {
            _ if matches!(self.status, StatusCode::CONFLICT) => None,
            Kind::Busy | Kind::NotRunning => Some(1),
            Kind::NoQuorum => Some(5),
            Kind::TooMany => Some(60),
            _ => None,
        }
    }
}

impl From<ErrorReply> for Problem {
    fn from(refusal: ErrorReply) -> Self {
        let kind = match refusal.kind {
            _ if refusal.reason == Some(Reason::InDoubt) => Kind::InDoubt,
            ErrorKind::Invalid => Kind::Invalid,
            ErrorKind::Unknown => Kind::Unknown,
            ErrorKind::Exists => Kind::Exists,
            ErrorKind::NoQuorum => Kind::NoQuorum,
            ErrorKind::Busy => Kind::Busy,
            ErrorKind::Internal => Kind::Internal,
        };
        let lasts = matches!(refusal.reason, Some(Reason::State | Reason::Changed));
        let problem = Self::new(kind, refusal.what, refusal.advice);
        if lasts {
            Self {
                status: StatusCode::CONFLICT,
                title: "Its present state does not allow this",
                ..problem
            }
        } else {
            problem
        }
    }
}

impl From<ClientError> for Problem {
    fn from(error: ClientError) -> Self {
        let kind = match error {
            ClientError::Refused(refusal) => return refusal.into(),
            ClientError::Garbled { .. }
            | ClientError::Unexpected { .. }
            | ClientError::Unreadable(_) => Kind::Internal,
            _ => Kind::NotRunning,
        };
        Self::new(kind, error.to_string(), error.advice())
    }
}
