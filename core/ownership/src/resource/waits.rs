//! What the owner records about a group, so that every leader knows how long to wait for it: that it needs a long
//! wait (P13, H15), which resource cannot be held, and that its start is slow (H16).
//!
//! A long wait names the ownership for which it holds. So it is never taken back, and no late update can
//! shorten it: a precondition refuses the record of an earlier ownership.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_database::Database;
use wolfpack_types::facts::{LONG_WAIT, NOT_HELD, SLOW_START};
use wolfpack_types::monitor::MonitorCommand;
use wolfpack_types::objects::Group;
use wolfpack_types::tree::Transaction;
use wolfpack_types::update::Update;
use wolfpack_types::{GroupId, Instant, ResourceId, Rule};

use super::local::Phase;
use super::{Here, ResourceManager, ResourceOutput};

const SLOW: Duration = Duration::from_secs(20);
/// A full tree refuses the record.
const AGAIN: Duration = Duration::from_secs(10);

/// Of the resources of one group that run here.
#[derive(Default)]
struct Running {
    need_long: Vec<ResourceId>,
    not_held: Vec<String>,
    start: Option<Duration>,
    is_pending: bool,
}

impl ResourceManager {
    /// Whether a group that needs the long margin may run under a short lease. Work in another daemon needs a
    /// proof, which only the end of the whole instance gives (P7).
    pub(super) fn is_covered(here: &Here<'_>, group: GroupId) -> bool {
        let is_recorded =
            |g| here.database.has_long_wait(g) || !here.rules.holds(Rule::LongWaitCommitted);
        here.database.groups().get(&group).is_some_and(is_recorded)
            && here.database.outside(group).is_none()
    }

    /// Before a resource enters the phase of its start.
    pub(super) fn note_start(&mut self, now: Instant, here: &Here<'_>, id: ResourceId) {
        let Some(local) = self.locals.get_mut(&id) else { return };
        // Disks and replicas are slow when they wait for another node.
        let waits = here.database.schema(local.kind).is_some_and(|schema| {
            [&schema.traits.disk, &schema.traits.promotes, &schema.traits.first_copy]
                .iter()
                .any(|name| name.is_some())
        });
        local.start_began = (local.phase.is_down() && !waits).then_some(now);
        (local.is_not_held, local.knows_long_wait) = (false, false);
    }

    fn running(&self) -> BTreeMap<GroupId, Running> {
        let mut all = BTreeMap::<GroupId, Running>::new();
        for (&id, local) in self.locals.iter().filter(|(_, local)| !local.phase.is_down()) {
            let group = all.entry(local.group).or_default();
            if local.needs_long {
                group.need_long.push(id);
            }
            if local.is_not_held {
                group.not_held.push(id.to_string());
            }
            group.start = group.start.max(local.start_took);
            group.is_pending |= local.phase != Phase::Online;
        }
        all
    }

    /// Keeps the records right, and finds out whether this node needs a long lease.
    pub(super) fn mind_waits(&mut self, now: Instant, here: &Here<'_>) {
        let all = self.running();
        let database = here.database;
        let (slow, quick): (Vec<_>, Vec<_>) =
            all.iter().partition(|(_, running)| !running.need_long.is_empty());
        self.needs_long |= slow.iter().any(|&(&id, _)| !Self::is_covered(here, id));
        // Without a group that gains by it, a long lease is better: it outlasts more.
        let gains = here.could_be_short
            && !quick.is_empty()
            && slow.iter().all(|&(&id, _)| database.outside(id).is_none());
        self.recorded.retain(|_, (again, _)| now < *again);
        for (&id, running) in &all {
            let Some(group) = database.groups().get(&id).filter(|g| g.owner == Some(self.me))
            else {
                continue;
            };
            if Self::is_covered(here, id) {
                for &resource in running.need_long.iter() {
                    let local =
                        self.locals.get_mut(&resource).filter(|local| local.phase == Phase::Online);
                    if local
                        .is_some_and(|local| !std::mem::replace(&mut local.knows_long_wait, true))
                    {
                        self.command(resource, MonitorCommand::LongWait { resource });
                    }
                }
            }
            if !self.authority || running.is_pending {
                continue;
            }
            let record = record(
                database,
                group,
                running,
                gains && here.rules.holds(Rule::LongWaitCommitted),
            );
            if !record.ops.is_empty()
                && self.recorded.get(&id).is_none_or(|(_, last)| *last != record)
            {
                self.recorded.insert(id, (now + AGAIN, record.clone()));
                self.output.push_back(ResourceOutput::Propose(Update::Tree(record)));
            }
        }
    }
}

/// What differs from the tree.
fn record(database: &Database, group: &Group, running: &Running, gains: bool) -> Transaction {
    let mut transaction = Transaction { preconditions: Vec::new(), ops: Vec::new() };
    if gains && !running.need_long.is_empty() && !database.has_long_wait(group) {
        transaction.preconditions.push(database.unchanged(LONG_WAIT, group.id));
        transaction.ops.push(LONG_WAIT.set(group.id, group.owned_since));
    }
    if running.not_held != database.entries(NOT_HELD, group.id) {
        transaction.ops.push(NOT_HELD.set(group.id, running.not_held.clone()));
    }
    if let Some(took) = running.start {
        let seconds = if took < SLOW { 0 } else { took.as_secs() };
        if seconds != database.get(SLOW_START, group.id).unwrap_or(0) {
            transaction.ops.push(SLOW_START.set(group.id, seconds));
        }
    }
    transaction
}
