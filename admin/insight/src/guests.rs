//! What keeps a virtual machine from moving, and how far its migration is.

use wolfpack_types::api::GroupStatus;
use wolfpack_types::guest::Way;

use crate::problems::{Code, Problem};

/// None: it is not migrating.
#[must_use]
pub fn progress(g: &GroupStatus) -> Option<String> {
    Some(format!("{} % of its memory is copied", g.guest.as_ref()?.progress?))
}

/// Why a move that is still wanted has not happened.
#[must_use]
pub fn stuck(g: &GroupStatus) -> Option<String> {
    let guest = g.guest.as_ref().filter(|guest| g.moving_to.is_some() && !guest.by_request)?;
    Some(format!("group '{}' cannot move: {}", g.name, guest.failure.as_ref()?))
}

pub(crate) fn problems(g: &GroupStatus) -> impl Iterator<Item = Problem> {
    let unfit = g.guest.iter().flat_map(|guest| &guest.ways).filter_map(|(node, way)| {
        let Way::Impossible(why) = way else { return None };
        let what = format!("node {node} cannot take the guest of group '{}': {why}", g.name);
        Some(
            Code::GuestUnfit
                .warning(
                    &[&g.name, node],
                    what,
                    "correct it there; that is noticed within a minute",
                )
                .explained_by(node),
        )
    });
    unfit.chain(stuck(g).map(|what| {
        Code::GuestStuck.warning(
            &[&g.name],
            what,
            "the guest keeps running, and it is tried again every minute",
        )
    }))
}
