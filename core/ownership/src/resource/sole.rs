//! Conflicts in which two resources have the same exclusive item. Databases of earlier releases
//! allowed this, and a reconfigured resource keeps using its old item until it is restarted. The
//! second resource is not started, so that two applications never write to one disk, and the reason
//! is reported.

use std::time::Duration;

use wolfpack_database::{Rival, is_down};
use wolfpack_types::objects::{ResourceState, Wanted};
use wolfpack_types::{Instant, ResourceId, Rule};

use super::local::Phase;
use super::reconcile::group_runs;
use super::{Here, ResourceManager};

/// Until a start that was refused is considered again.
pub(super) const LOOK_AGAIN: Duration = Duration::from_secs(5);

impl ResourceManager {
    /// Whether another resource has what this one needs for itself; then it stays down, and says so.
    pub(super) fn is_taken(&mut self, now: Instant, here: &Here<'_>, id: ResourceId) -> bool {
        if !here.rules.holds(Rule::StartOnce) {
            return false;
        }
        let mut rivals = here.database.rivals(id);
        let Some(rival) = rivals.find(|rival| self.comes_first(here, id, rival)) else {
            return false;
        };
        let whose = here.database.holder_in_words(rival.sole, rival.by);
        let why = if rival.still {
            format!(
                "it cannot come online: {whose} until that resource restarts with its new \
                 properties"
            )
        } else {
            format!("it cannot come online: {whose}; change or delete one of the two")
        };
        let phase = Phase::Failed { restart_at: Some(now + LOOK_AGAIN) };
        self.set(id, phase, why);
        true
    }

    /// Whoever runs has it; of two that do not, the one with the smaller identity, on every node the same.
    fn comes_first(&self, here: &Here<'_>, id: ResourceId, rival: &Rival<'_>) -> bool {
        let other = rival.by;
        let Some(group) = here.database.groups().get(&other.group) else { return false };
        let is_here = group.owner == Some(self.me);
        let runs = match self.locals.get(&other.id) {
            Some(local) => !local.phase.is_down(),
            None => !is_down(other.state),
        };
        if rival.sole.is_of_a_node() && !is_here {
            return false;
        }
        let wanted = other.wanted == Wanted::Online && group_runs(group) && !rival.still;
        runs || wanted && other.state != ResourceState::Failed && other.id < id
    }
}
