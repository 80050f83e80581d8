//! What an operator wants to know of a cluster, computed from what its service answers: what is wrong and what to do,
//! why something is as it is, where the time of a failover went, what a text with groups and resources would change.
//!
//! All of it is data: how it is shown (text, JSON, pages) is for whoever asks. Only [`Service`] talks to a service; the
//! rest is pure, apart from [`clock::now_us`].

#![forbid(unsafe_code)]

pub mod access;
pub mod clock;
pub mod config;
pub mod declared;
#[cfg(test)]
mod fixtures;
pub mod forecast;
pub mod goal;
pub mod incident;
pub mod lines;
pub mod mirrors;
pub mod moment;
pub mod overview;
pub mod problems;
pub mod readiness;
mod source;
pub mod story;
pub mod why;

pub use source::{Door, Service};

/// Text that may come from elsewhere, on one line and without control characters.
#[must_use]
pub fn clean(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}
