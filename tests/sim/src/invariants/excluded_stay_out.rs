//! P10.9: an instance that an established view excludes is in no later accepted view; and a node
//! installs a view only if its own instance is a member.

use wolfpack_types::{Member, NodeInc, View};

use super::{Verdict, holds};
use crate::oracle::{Established, Oracle};

const NAME: &str = "P10.9 the excluded stay out";

/// A force stands once all members of its view have stored it, even if the next regroup begins before
/// that view is established.
fn is_decided(oracle: &Oracle, view: &View) -> bool {
    let stores = oracle.accepted_in.get(&view.ballot);
    let has_stored = |member: &Member| stores.is_some_and(|stores| stores.contains(&member.store));
    oracle.established.contains_key(&view.ballot) || view.members.values().all(has_stored)
}

/// A view is durably accepted somewhere.
pub fn accepted(oracle: &Oracle, view: &View) -> Verdict {
    // A forced quorum goes on from the newest copy that is left (P9). What stood before the force in
    // stores that are lost or away, nobody in it can know.
    let known = |earlier: &Established| {
        let stores = oracle.accepted_in.get(&earlier.view.ballot);
        let here = |member: &Member| stores.is_some_and(|stores| stores.contains(&member.store));
        let is_forced = |later: &&View| {
            later.forces.len() > earlier.view.forces.len() && view.forces.starts_with(&later.forces)
        };
        let mut decided = oracle.views.values().filter(|view| is_decided(oracle, view));
        let forced = decided.find(is_forced).unwrap_or(view);
        earlier.view.forces == view.forces || forced.members.values().any(here)
    };
    for member in view.instances() {
        let mut was_member = false;
        // A view of another forced quorum excludes nobody of this one (P9).
        let same = |forces: &[_]| view.forces.starts_with(forces);
        let earlier = oracle.established.range(..view.ballot);
        for (ballot, earlier) in earlier.filter(|(_, e)| same(&e.view.forces) && known(e)) {
            let is_member = earlier.view.has(member);
            holds(is_member || !was_member, NAME, || {
                format!("view {} has {member}, whom view {ballot} has excluded", view.ballot)
            })?;
            was_member |= is_member;
        }
    }
    Ok(())
}

/// A view is established: later views that were accepted before this was known are looked at again.
pub fn established(oracle: &Oracle, view: &View) -> Verdict {
    for later in oracle.views.range(view.ballot..).map(|(_, v)| v) {
        if later.ballot > view.ballot && oracle.accepted.contains_key(&later.ballot) {
            accepted(oracle, later)?;
        }
    }
    Ok(())
}

/// A node installs a view.
pub fn installed(who: NodeInc, view: &View) -> Verdict {
    holds(view.has(who), NAME, || {
        format!("{who} installs view {}, in which it is no member", view.ballot)
    })
}
