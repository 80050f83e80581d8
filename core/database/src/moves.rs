//! Which moves are planned, and which of them can still be cancelled.

use wolfpack_types::event::Cause;
use wolfpack_types::objects::{Group, Move};

use super::Database;

/// The move of a group that could stay, and that its owner has not released yet.
pub(super) fn planned_move(group: &Group) -> Option<&Move> {
    group.moving.as_ref().filter(|going| {
        !group.released
            && matches!(
                going.cause,
                Cause::Administrator
                    | Cause::OwnerLeft { .. }
                    | Cause::Failback { .. }
                    | Cause::Room { .. }
            )
    })
}

impl Database {
    /// A guest may already be paused on the target, so only its record ends a move (P15).
    pub fn cancellable_move<'a>(&self, group: &'a Group) -> Option<&'a Move> {
        if self.guest_of(group.id).is_some() { None } else { planned_move(group) }
    }
}
