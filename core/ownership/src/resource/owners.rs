//! The check of possible owners before each start. Placement heeds them too, but they may change
//! while a group is on its node.
//!
//! What runs is left alone. Only the owner knows when a start is due, so the owner sends the group
//! on, not the leader.

use wolfpack_types::event::Cause;
use wolfpack_types::{Instant, ResourceId};

use super::local::Phase;
use super::{Here, REPEAT, ResourceManager};

impl ResourceManager {
    /// Whether possible owners forbid the start of a resource here. Then its group moves, or the
    /// resource stays down and says why.
    pub(super) fn is_misplaced(&mut self, now: Instant, here: &Here<'_>, id: ResourceId) -> bool {
        let database = here.database;
        let node = self.me.node;
        let Some(resource) = database.resources().get(&id) else { return false };
        let Some(group) = database.groups().get(&resource.group) else { return false };
        let mut barring = database.barring(group.id, node).peekable();
        let Some(&first) = barring.peek() else { return false };
        let runs = self.locals.values().any(|l| l.group == group.id && !l.phase.is_down());
        // A group that still serves may restart its other resources. Only a start here finds strays.
        if runs && !barring.any(|r| r.id == id) || self.has_strays(database, group.id) {
            return false;
        }
        if self.sent_on.contains_key(&group.id) {
            return true;
        }
        // Every release knows this cause, and it counts as no failover.
        if self.send_on(here, group, Cause::Administrator) {
            self.sent_on.insert(group.id, now + REPEAT);
            return true;
        }
        let why = format!(
            "it cannot come online: node '{}' is not a possible owner of resource '{}', and the \
             group cannot move",
            database.node_name(node),
            first.name
        );
        self.set(id, Phase::Failed { restart_at: Some(now + super::sole::LOOK_AGAIN) }, why);
        true
    }
}
