//! P10.41: what cannot be held runs only under a lease that rests on long grants, or in a group whose long
//! wait is committed.

use super::{Verdict, holds};
use crate::monitor::Run;
use crate::node::Node;

/// The lease of a node has changed, or a resource has started.
pub fn check(node: &Node) -> Verdict {
    let Some(instance) = node.instance.as_ref().filter(|i| i.detector.counts_short_grants()) else {
        return Ok(());
    };
    let database = instance.core.database();
    let waits =
        |run: &Run| database.group_by_name(&run.group).is_ok_and(|g| database.has_long_wait(g));
    let fine = node.machine.runs().all(|run| run.fingerprint.is_some() || waits(run));
    holds(fine, "P10.41 long margin", || {
        format!("node {} runs what cannot be held under a short lease", node.id)
    })
}
