//! P5: no member installs a view, ends or changes its database by the word of a node that was evicted,
//! though that machine has kept its keys and its address.

use wolfpack_core::Glance;
use wolfpack_types::{NodeInc, View};

use super::{Verdict, holds};
use crate::oracle::Oracle;

const NAME: &str = "P5 the evicted command nobody";

/// An evicted machine has said something to an instance, which looked like this before and looks like that
/// now (none: it has ended).
pub fn heard(from: NodeInc, who: NodeInc, before: &Glance, after: Option<&Glance>) -> Verdict {
    let Some(after) = after else {
        return holds(false, NAME, || format!("{who} ends because {from} says so"));
    };
    let same = (before.installed, before.digest) == (after.installed, after.digest);
    holds(same, NAME, || format!("{who} has another view or database because {from} says so"))
}

/// A view is durably accepted somewhere.
pub fn accepted(oracle: &Oracle, who: NodeInc, view: &View) -> Verdict {
    let theirs = oracle.ballots_of_the_evicted.contains(&view.ballot);
    holds(!theirs, NAME, || format!("{who} accepts view {}", view.ballot))
}
