//! What keeps a virtual machine from moving, and how far its migration is.

use wolfpack_admin::api::GroupStatus;
use wolfpack_admin::guest::{Pace, Way};
use wolfpack_types::objects::GroupState;

use crate::problems::{Code, Problem};

/// None: it is not migrating.
#[must_use]
pub fn progress(g: &GroupStatus) -> Option<String> {
    let guest = g.guest.as_ref()?;
    let mut text = format!("{} % of its memory is copied", guest.progress?);
    let Pace { round, throttle } = guest.pace.unwrap_or_default();
    if round > 1 {
        text.push_str(&format!(" in round {round}"));
    }
    if throttle > 0 {
        text.push_str(&format!(", and it is slowed down by {throttle} %"));
    }
    Some(text)
}

/// Why a move that is still wanted has not happened.
#[must_use]
pub fn stuck(g: &GroupStatus) -> Option<String> {
    let guest = g.guest.as_ref().filter(|guest| {
        g.moving_to.is_some() && g.state != GroupState::Pending && !guest.by_request
    })?;
    Some(format!("group '{}' cannot move: {}", g.name, guest.failure.as_ref()?))
}

pub(crate) fn problems(g: &GroupStatus) -> impl Iterator<Item = Problem> {
    let unprotected = g.guest.iter().flat_map(|guest| &guest.trouble).map(|why| {
        let what = format!("the guest of group '{}' could not fail over as it runs: {why}", g.name);
        Code::GuestUnprotected.error(
            &[&g.name],
            what,
            "correct that on its owner; the guest keeps running",
        )
    });
    let unfit = g
        .guest
        .iter()
        .filter(|guest| guest.trouble.is_none())
        .flat_map(|guest| &guest.ways)
        .filter_map(|(node, way)| {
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
    unprotected.chain(unfit).chain(stuck(g).map(|what| {
        Code::GuestStuck.warning(
            &[&g.name],
            what,
            "the guest keeps running, and it is tried again every minute",
        )
    }))
}
