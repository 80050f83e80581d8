//! Analysis for operators, computed from the service's replies: problems and their remedies, the
//! causes of the current state, where the time of a failover went, and what a configuration text
//! would change.
//!
//! All results are data; the caller presents them as text, JSON or pages. Only [`Service`] talks to
//! a service. The rest is pure, except for [`clock::now_us`].

#![forbid(unsafe_code)]

pub mod access;
pub mod clock;
pub mod config;
pub mod declared;
#[cfg(test)]
mod fixtures;
pub mod forecast;
pub mod goal;
pub mod guests;
pub mod incident;
pub mod instances;
pub mod lines;
pub mod mirrors;
pub mod moment;
pub mod overview;
pub mod planned;
pub mod problems;
pub mod readiness;
pub mod receivers;
pub mod rehearsals;
pub mod servers;
mod sightings;
pub mod silences;
pub mod source;
pub mod story;
pub mod tokens;
pub mod verdict;
mod waiting;
pub mod why;

pub use wolfpack_types::text;

pub use wolfpack_client::{Door, Service};

/// Text that may come from elsewhere, on one line and without control characters.
#[must_use]
pub fn clean(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}
