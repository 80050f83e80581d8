//! P10.51 and P10.52: the answers that clients get claim no more than is true.

use std::collections::BTreeSet;

use wolfpack_types::NodeInc;

use super::{Verdict, holds};
use crate::clients::History;

/// P10.51: a read has every write that was acknowledged `before` it began.
pub fn read(who: NodeInc, before: &BTreeSet<u64>, found: &BTreeSet<u64>) -> Verdict {
    let missed = before.difference(found).next();
    holds(missed.is_none(), "P10.51 reads are current", || {
        format!("{who} answers a read without the acknowledged write {missed:?}")
    })
}

/// P10.52: no read has a write that was refused, sooner or later.
pub fn refusals(history: &History) -> Verdict {
    let applied = history.refused.intersection(&history.seen).next();
    holds(applied.is_none(), "P10.52 refused is not applied", || {
        format!("write {applied:?} was refused, and applied")
    })
}
