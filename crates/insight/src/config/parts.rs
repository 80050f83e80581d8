//! Splits a configuration that is too large for one update. It is validated as a whole, then
//! applied in parts. Each part is atomic and takes every node a fraction of a second, so other
//! updates are not held up.

use std::ops::Range;

use wolfpack_admin::api::{ClusterStatus, ErrorKind, LINE_BYTES_MAX, REQUEST_BYTES_MAX, Request};
use wolfpack_client::ClientError;
use wolfpack_kinds as kinds;
use wolfpack_types::objects::OBJECTS_MAX;
use wolfpack_types::update::UPDATE_BYTES_MAX;

use super::Step;
use crate::source::refusal;

/// Bytes in the log of one of several parts. After each, every node looks at all its resources: so they are few.
const PART_BYTES: usize = UPDATE_BYTES_MAX / 2;

/// Refuses what can never fit, before anybody is asked.
///
/// # Errors
/// The limit, and by how much it is exceeded.
pub(super) fn check_size(s: &ClusterStatus, steps: &[Step]) -> Result<(), ClientError> {
    let refuse = |what: String, advice| Err(refusal(ErrorKind::Invalid, what, advice));
    let counted = |step: &Step| match step.request {
        Request::GroupCreate { .. } | Request::ResourceCreate { .. } => (1, 0),
        Request::GroupDelete { .. } | Request::ResourceDelete { .. } => (0, 1),
        _ => (0, 0),
    };
    let (new, gone) = steps.iter().map(counted).fold((0, 0), |sum, n| (sum.0 + n.0, sum.1 + n.1));
    let would_be = (s.groups.len() + s.resources.len() + new).saturating_sub(gone);
    if new > 0 && would_be > OBJECTS_MAX {
        let what = format!(
            "the cluster would have {would_be} groups and resources, but the limit is \
             {OBJECTS_MAX}; nothing was changed"
        );
        return refuse(what, "remove some");
    }
    let bytes: usize = steps.iter().map(|step| json_bytes(&step.request) + 1).sum();
    if bytes + 100 > REQUEST_BYTES_MAX {
        let what = format!(
            "the file contains {} changes with {bytes} bytes, but only {REQUEST_BYTES_MAX} can be \
             checked at once; nothing was changed",
            steps.len()
        );
        return refuse(what, "split the file, and apply one part after the other");
    }
    Ok(())
}

fn json_bytes(request: &Request) -> usize {
    serde_json::to_vec(request).map_or(0, |json| json.len())
}

/// About how many bytes a change has in the log: identities are numbers there, and a resource has its whole
/// policy. The service counts them exactly and refuses what is too much.
fn log_bytes(request: &Request) -> usize {
    let text = |all: &std::collections::BTreeMap<String, String>| {
        all.iter().map(|(k, v)| k.len() + v.len() + 4).sum::<usize>()
    };
    match request {
        Request::GroupCreate { group, preferred, every } => {
            60 + group.len() + preferred.len() + every.as_ref().map_or(0, |nodes| 80 + nodes.len())
        }
        Request::ResourceCreate { resource, kind, properties, depends_on, .. } => {
            let kind = if kinds::built_in(kind).is_none() { kind.len() } else { 0 };
            76 + resource.len() + kind + 20 * depends_on.len() + text(properties)
        }
        Request::GroupSet { set, expect, .. } | Request::ResourceSet { set, expect, .. } => {
            28 + text(set) + expect.values().map(String::len).sum::<usize>()
        }
        // One that has failed takes up to four updates: its wanted state, itself, its group, its copied files.
        Request::ResourceDelete { .. } => 192,
        Request::GroupDelete { .. } => 128,
        other => json_bytes(other),
    }
}

/// The steps of each update: one if they fit into it.
pub(super) fn divide(steps: &[Step]) -> Vec<Range<usize>> {
    let sizes: Vec<usize> = steps.iter().map(|step| log_bytes(&step.request)).collect();
    let json: usize = steps.iter().map(|step| json_bytes(&step.request) + 1).sum();
    if sizes.iter().sum::<usize>() <= UPDATE_BYTES_MAX && json + 100 <= LINE_BYTES_MAX {
        return std::iter::once(0..steps.len()).collect();
    }
    let mut parts = Vec::new();
    let mut begin = 0;
    let mut bytes = 0;
    for (at, size) in sizes.into_iter().enumerate() {
        // A part is one line of JSON too.
        let size = size.max(json_bytes(&steps[at].request) / 2);
        if bytes > 0 && bytes + size > PART_BYTES {
            parts.push(begin..at);
            (begin, bytes) = (at, 0);
        }
        bytes += size;
    }
    parts.push(begin..steps.len());
    parts
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::fixtures::status;

    fn create(count: usize, bytes: usize) -> Vec<Step> {
        let one = |n| Step {
            request: Request::ResourceCreate {
                resource: format!("r{n}"),
                group: "web".into(),
                kind: "generic-application".into(),
                properties: BTreeMap::from([("command".into(), "x".repeat(bytes))]),
                depends_on: Vec::new(),
            },
            line: n,
            words: Vec::new(),
        };
        (0..count).map(one).collect()
    }

    #[test]
    fn what_fits_is_one_update_and_the_rest_is_divided_without_a_gap() {
        assert_eq!(divide(&create(5000, 15)), std::iter::once(0..5000).collect::<Vec<_>>());
        for steps in [create(10_000, 15), create(400, 4000), create(1, 2 << 20)] {
            let parts = divide(&steps);
            assert_eq!((parts[0].start, parts[parts.len() - 1].end), (0, steps.len()));
            assert!(parts.windows(2).all(|w| w[0].end == w[1].start), "{parts:?}");
            for part in parts.iter().filter(|part| part.len() > 1) {
                let bytes: usize = steps[part.clone()].iter().map(|s| log_bytes(&s.request)).sum();
                assert!(bytes <= PART_BYTES);
            }
        }
    }

    #[test]
    fn what_can_never_fit_is_refused_with_the_limit() {
        let refused = |steps: &[Step]| check_size(&status(), steps).unwrap_err().to_string();
        assert!(refused(&create(OBJECTS_MAX, 1)).contains(&OBJECTS_MAX.to_string()));
        assert!(refused(&create(6000, 4000)).contains(&REQUEST_BYTES_MAX.to_string()));
        check_size(&status(), &create(12_000, 15)).unwrap();
    }
}
