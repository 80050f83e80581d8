//! Fixed phrases in the reason of a resource's state: that the resource could not be terminated,
//! that it has failed during maintenance, and the delay before its restart. The message between
//! nodes has no other field for them, so the owner encodes them in the reason and the status code
//! parses them back.

use std::borrow::Cow;
use std::time::Duration;

use wolfpack_types::objects::{Resource, ResourceState, UNTIL_RESTART};

const NOT_ENDED: &str = "it cannot be ended: ";
const IGNORED: &str = "failed during maintenance: ";
const RESTART: &str = "; it is restarted after ";

/// The longest reason that is passed on, in bytes; the database takes not much more.
const KEPT: usize = 1024;

/// Reasons come from resource types and may be long.
pub(super) fn shorten(why: &str) -> Cow<'_, str> {
    if why.len() <= KEPT {
        return Cow::Borrowed(why);
    }
    let end = (0..=KEPT).rev().find(|&i| why.is_char_boundary(i)).unwrap_or(0);
    Cow::Owned(format!("{} ...", &why[..end]))
}

pub(super) fn not_ended(why: &str) -> String {
    format!("{NOT_ENDED}{}", shorten(why))
}

pub(super) fn ignored(why: &str) -> String {
    format!("{IGNORED}{why}")
}

/// The state to show. Between nodes, what has failed during maintenance stays online: it still has
/// its disk or address, which no other resource may take.
pub(crate) fn shown(resource: &Resource) -> ResourceState {
    match resource.state {
        ResourceState::Online if resource.state_why.starts_with(IGNORED) => ResourceState::Failed,
        state => state,
    }
}

/// A reason, with what else is wrong with a resource that runs.
pub(super) fn concerned(why: &str, outdated: &[String], concern: Option<&str>) -> String {
    let outdated = (!outdated.is_empty())
        .then(|| format!("the change of '{}' is {UNTIL_RESTART}", outdated.join("', '")));
    let parts = [Some(why).filter(|why| !why.is_empty()), outdated.as_deref(), concern];
    shorten(&parts.into_iter().flatten().collect::<Vec<_>>().join("; ")).into_owned()
}

pub(super) fn again(why: &str) -> String {
    format!("the start before this one failed: {why}")
}

pub(super) fn restarted(why: &str, after: Duration) -> String {
    let ms = after.as_millis();
    let after =
        if ms.is_multiple_of(1000) { format!("{} s", ms / 1000) } else { format!("{ms} ms") };
    format!("{}{RESTART}{after}", shorten(why))
}

/// Something of it may still run, though it has failed.
pub(crate) fn is_not_ended(why: &str) -> bool {
    why.starts_with(NOT_ENDED)
}

/// The reason itself, and after how long the resource is restarted; none: not by itself.
pub(crate) fn split(why: &str) -> (&str, Option<Duration>) {
    let found = || {
        let (reason, after) = why.rsplit_once(RESTART)?;
        let (number, unit) = after.split_once(' ')?;
        let number = number.parse().ok()?;
        match unit {
            "s" => Some((reason, Duration::from_secs(number))),
            "ms" => Some((reason, Duration::from_millis(number))),
            _ => None,
        }
    };
    found().map_or((why, None), |(reason, after)| (reason, Some(after)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_put_into_a_reason_is_found_there_again() {
        for ms in [0, 500, 30_000, 90_500, 3_600_000] {
            let after = Duration::from_millis(ms);
            let said = restarted("killed; it is restarted after a while", after);
            assert_eq!(split(&said), ("killed; it is restarted after a while", Some(after)));
        }
        for plain in ["", "killed", "x; it is restarted after", "x; it is restarted after 5 min"] {
            assert_eq!(split(plain), (plain, None));
        }
        let long = "\u{fc}".repeat(4000);
        assert!(is_not_ended(&not_ended(&long)) && not_ended(&long).len() < 1100);
        assert!(split(&restarted(&long, Duration::ZERO)).1.is_some());
        assert!(!is_not_ended("killed"));
    }
}
