//! P10.8: the accepts of an established view and the promises of the next share a voter.

use wolfpack_types::View;

use super::{Verdict, holds};
use crate::oracle::Oracle;

/// A view is installed for the first time; its neighbours by ballot in its lineage are looked at.
pub fn established(oracle: &Oracle, view: &View) -> Verdict {
    // A forced quorum owes its predecessor no voter: people vouch for it. What comes after it does.
    let same = |forces: &[_]| view.forces == forces;
    let mut below = oracle.established.range(..view.ballot).rev();
    let mut above = oracle.established.range(view.ballot..);
    let below = below.find(|(_, e)| same(&e.view.forces));
    let above = above.find(|(ballot, e)| **ballot > view.ballot && same(&e.view.forces));
    for other in below.into_iter().chain(above).map(|(_, e)| &e.view) {
        let (older, newer) = if other.ballot < view.ballot { (other, view) } else { (view, other) };
        let by_node = older.members.keys().any(|&n| newer.has_node(n) && older.votes.of(n) > 0);
        let same = older.same_witness(newer.witness.as_ref());
        let by_witness = older.witness_in && newer.witness_in && same && older.votes.witness > 0;
        holds(by_node || by_witness, "P10.8 shared voter", || {
            format!("views {} and {} share no voter", older.ballot, newer.ballot)
        })?;
    }
    Ok(())
}
