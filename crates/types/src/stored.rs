//! How today's code reads what earlier releases have stored. Nodes of those releases are not served:
//! [`VersionRange::OWN`] keeps them out.

use serde::{Deserialize, Serialize};

use crate::VersionRange;
use crate::event::{Event, EventKind};

/// The content of a variant that no node sends any more. Postcard numbers variants by their position.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Retired {}

/// Whether a cluster with this value of its level was last run at a level below the oldest of this release.
/// Raising a level has never converted anything, so such a database is read like one of the oldest level.
#[must_use]
pub fn predates_oldest_level(level: Option<u32>) -> bool {
    level.is_none_or(|level| level < VersionRange::FIFTH.into())
}

/// Adds the values that an old event log has only in its sentences.
pub fn complete_event(Event { kind, text, .. }: &mut Event) {
    match kind {
        EventKind::GroupOwner { first, because, .. } if because.is_empty() => {
            *because = text.split_once(" because ").unwrap_or_default().1.into();
            *first = because == "it was created there";
        }
        EventKind::ResourceState { name, entered: entered @ None, .. } => {
            *entered = Some(text.starts_with(&format!("resource '{name}' is ")));
        }
        _ => {}
    }
}

/// Whether a group has failed for this resource. Its row keeps only the sentence.
#[must_use]
pub fn blames(failed: &str, resource: &str) -> bool {
    failed.starts_with(&format!("resource '{resource}' failed "))
}
