//! What the owner knows of a resource beside its state and the reason for that.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::objects::{Resource, ResourceState};

/// A trouble is over when its group has been online for so long: two thorough checks, by default.
pub const STAYS_UP: Duration = Duration::from_mins(2);
/// The default restart period.
pub const PROBATION_MAX: Duration = Duration::from_mins(15);

/// The concern of a unit that a person or a tool has stopped. Nodes of 0.4.0 know it only by these words.
pub const STOPPED_ON_REQUEST: &str = "it was stopped from outside the cluster, and stays stopped";

const REASON_BYTES_MAX: usize = 1024;
const NOT_ENDED: &str = "it cannot be ended: ";
const IGNORED: &str = "failed during maintenance: ";

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Condition {
    /// It has failed, and something of it may still run.
    pub not_ended: bool,
    /// It has failed during maintenance. Between nodes it stays online: it still has its disk or
    /// address, which no other resource may take.
    pub ignored: bool,
    /// None: it is not restarted by itself.
    pub restart_ms: Option<u64>,
    pub concerns: Vec<Concern>,
    pub failures: Option<Failures>,
}

/// The failures on one node that counted against the restart threshold at the last of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Failures {
    pub count: usize,
    /// From the first to the last.
    pub within_ms: u64,
}

impl Failures {
    /// For how long the resource must run before they say nothing about it any more.
    #[must_use]
    pub fn probation(self) -> Duration {
        Duration::from_millis(self.within_ms).clamp(STAYS_UP, PROBATION_MAX)
    }
}

/// What is wrong with a resource that has not failed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Concern {
    pub kind: ConcernKind,
    pub what: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ConcernKind {
    Other,
    /// Changed properties are not in force.
    Properties,
    /// Its program file was replaced or deleted.
    Program,
    Check,
    /// A file system is nearly full.
    Space,
    /// No fault: an address of another site, which is not configured here.
    Idle,
    /// It reaches none of its servers or routers, or not its disk, and another node may do better.
    CutOff,
}

impl Concern {
    #[must_use]
    pub fn is_requested_stop(&self) -> bool {
        self.what == STOPPED_ON_REQUEST
    }
}

impl ConcernKind {
    #[must_use]
    pub fn is_among(self, all: &[Concern]) -> bool {
        all.iter().any(|concern| concern.kind == self)
    }

    /// One concern, or none.
    #[must_use]
    pub fn of(self, what: Option<String>) -> Vec<Concern> {
        Vec::from_iter(what.map(|what| Concern { kind: self, what: shorten(&what) }))
    }
}

impl Condition {
    /// The reason with what this adds to it, for people.
    #[must_use]
    pub fn in_words(&self, why: &str) -> String {
        let first = match self {
            Self { not_ended: true, .. } => NOT_ENDED,
            Self { ignored: true, .. } => IGNORED,
            _ => "",
        };
        let parts = [why].into_iter().chain(self.concerns.iter().map(|c| &*c.what));
        first.to_owned() + &shorten(&Vec::from_iter(parts.filter(|p| !p.is_empty())).join("; "))
    }
}

impl Resource {
    #[must_use]
    pub const fn shown_state(&self) -> ResourceState {
        if self.condition.ignored { ResourceState::Failed } else { self.state }
    }

    /// A person or a tool has stopped its application. It stays online, so that its group does.
    #[must_use]
    pub fn is_stopped_on_request(&self) -> bool {
        self.state == ResourceState::Online
            && self.condition.concerns.iter().any(Concern::is_requested_stop)
    }

    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.state == ResourceState::Online && !self.is_stopped_on_request()
    }

    #[must_use]
    pub fn shown_reason(&self) -> String {
        self.condition.in_words(&self.state_why)
    }
}

/// Reasons come from resource types, and may be longer than an update takes.
#[must_use]
pub fn shorten(why: &str) -> String {
    let more = if why.len() > REASON_BYTES_MAX { " ..." } else { "" };
    why[..why.floor_char_boundary(REASON_BYTES_MAX)].to_owned() + more
}
