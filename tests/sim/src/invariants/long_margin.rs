//! P10.41: what cannot be held runs only under a lease that rests on long grants.

use super::{Verdict, holds};
use crate::node::Node;

/// The lease of a node has changed, or a resource has started.
pub fn check(node: &Node) -> Verdict {
    let short = node.instance.as_ref().is_some_and(|i| i.detector.counts_short_grants());
    let fine = !short || node.machine.runs().all(|run| run.fingerprint.is_some());
    holds(fine, "P10.41 long margin", || {
        format!("node {} runs what cannot be held under a short lease", node.id)
    })
}
