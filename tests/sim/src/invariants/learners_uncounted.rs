//! P10.19: a learner, whose store has forgotten what it promised, counts in no majority until it has
//! accepted a view for which it did not count.

use wolfpack_types::{View, VoteTable};

use super::{Verdict, holds};
use crate::oracle::Oracle;

/// A view is established: those of its members that were let in before it are a majority of `table`.
pub fn established(oracle: &Oracle, view: &View, table: &VoteTable) -> Verdict {
    let let_in = oracle.let_in.get(&view.ballot);
    let counted =
        view.members.iter().filter(|(_, m)| !let_in.is_some_and(|s| s.contains(&m.store)));
    let enough = table.exceeds_half(counted.map(|(&n, _)| n), view.witness_in);
    holds(enough, "P10.19 learners do not count", || {
        format!("view {} is a majority with its learners only: {view:?}", view.ballot)
    })
}
