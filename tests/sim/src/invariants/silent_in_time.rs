//! P10.50: while its service runs, a node is silent by the end of its lease and margin, even if its
//! guard hangs.

use super::{Verdict, holds};
use crate::node::Node;

/// Lease and margin of this node are over.
pub fn check(node: &Node) -> Verdict {
    holds(node.machine.runs().all(|run| run.frozen), "P10.50 silent in time", || {
        format!("node {} still acts after its lease and margin", node.id)
    })
}
