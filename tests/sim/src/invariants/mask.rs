//! P10.10: no promise leaves before the mask is in force in the driver, and no acknowledgement goes
//! to an instance that a promise which has left, or is durable and may leave, leaves out, nor by one.

use std::collections::BTreeSet;

use wolfpack_types::heartbeat::Heartbeat;
use wolfpack_types::{Ballot, Members, NodeInc, View, same_members};

use super::{Verdict, holds};

const NAME: &str = "P10.10 mask before promise";

/// A promise leaves.
pub fn promise(
    who: NodeInc,
    ballot: Ballot,
    members: Option<&Members>,
    mask: &BTreeSet<NodeInc>,
) -> Verdict {
    let Some(members) = members else {
        return holds(false, NAME, || format!("{who} promises {ballot}, which nobody asked"));
    };
    let outside = mask.iter().find(|&&instance| !same_members(members, instance));
    holds(outside.is_none(), NAME, || {
        format!("{who} promises {ballot} while its driver still acknowledges {outside:?}")
    })
}

/// What bounds the acknowledgements of an instance, beside the view that it has accepted.
#[derive(Clone, Copy, Debug)]
pub struct Bounds<'a> {
    /// The members of the highest promise that has left, of this instance or an earlier one, and that no
    /// accepted view has come after.
    pub left: Option<(Ballot, &'a Members)>,
    /// The members of the promise that is durable. None: it has not left, and will not, since a higher
    /// ballot has been asked for meanwhile; nobody counts on it.
    pub durable: Option<(Ballot, &'a Members)>,
}

/// A heartbeat leaves, with acknowledgements, of an instance that has durably accepted this view.
pub fn acks(
    who: NodeInc,
    beat: &Heartbeat,
    accepted: Option<&View>,
    bounds: Bounds<'_>,
) -> Verdict {
    if beat.acks.iter().next().is_none() {
        return Ok(());
    }
    let acknowledged = beat.acks.iter().map(|(node, ack)| NodeInc::new(node, ack.inc));
    for instance in acknowledged.chain([who]) {
        holds(accepted.is_some_and(|view| view.has(instance)), NAME, || {
            format!("{who} acknowledges {instance}; not both are in its accepted view")
        })?;
        for (ballot, members) in [bounds.left, bounds.durable].into_iter().flatten() {
            holds(same_members(members, instance), NAME, || {
                format!("{who} acknowledges {instance}; not both are in its promise {ballot}")
            })?;
        }
    }
    Ok(())
}
