//! The local state of one resource.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_types::condition::{Concern, ConcernKind, Condition, Failures, shorten};
use wolfpack_types::monitor::{DEFAULT_MONITOR, ResourceSpec};
use wolfpack_types::objects::{Resource, ResourceState, ResourceType, UNTIL_RESTART};
use wolfpack_types::policy::RestartAction;
use wolfpack_types::{GroupId, Instant, millis};

use super::load::Load;
use super::maintenance::Ignored;
use super::retry::Blocked;
use crate::failover::Trouble;

/// Where a resource stands here. `by`: when the manager stops to wait for the monitor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Nothing of it runs.
    Offline,
    Starting {
        call: u64,
        by: Instant,
    },
    Online,
    Stopping {
        call: u64,
        by: Instant,
    },
    /// It was online or starting when its monitor died: it may run, unwatched.
    Lost,
    /// It failed; it is terminated once its dependents are down.
    Broken,
    /// Being ended at once. `failed`: because it failed, not because it is unwanted.
    Terminating {
        call: u64,
        by: Instant,
        failed: bool,
    },
    /// It failed and nothing of it runs. None: not restarted here.
    Failed {
        restart_at: Option<Instant>,
    },
}

impl Phase {
    /// Nothing of it runs, for certain.
    pub(super) const fn is_down(&self) -> bool {
        matches!(self, Self::Offline | Self::Failed { .. })
    }

    /// The call whose answer is awaited.
    pub(super) const fn call(&self) -> Option<u64> {
        match self {
            Self::Starting { call, .. }
            | Self::Stopping { call, .. }
            | Self::Terminating { call, .. } => Some(*call),
            _ => None,
        }
    }

    /// As the administrator sees it.
    pub(super) const fn state(&self) -> ResourceState {
        match self {
            Self::Offline => ResourceState::Offline,
            Self::Starting { .. } | Self::Lost => ResourceState::OnlinePending,
            Self::Online => ResourceState::Online,
            Self::Stopping { .. } | Self::Terminating { failed: false, .. } => {
                ResourceState::OfflinePending
            }
            Self::Broken | Self::Terminating { failed: true, .. } | Self::Failed { .. } => {
                ResourceState::Failed
            }
        }
    }
}

/// What was proposed last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReportedState {
    pub(super) state: ResourceState,
    pub(super) why: (String, Condition),
    pub(super) at: Instant,
}

/// It could not be ended, again and again.
#[derive(Clone, Debug)]
pub(super) struct Stuck {
    pub(super) why: String,
    pub(super) tries: u32,
    /// When that was last said.
    pub(super) said: Instant,
}

/// One resource here.
#[derive(Clone, Debug)]
pub(super) struct Local {
    pub(super) group: GroupId,
    pub(super) name: String,
    pub(super) kind: ResourceType,
    pub(super) phase: Phase,
    /// The resource monitor that has it, or had it last.
    pub(super) monitor: u32,
    /// Crashes and hangs of its monitor within the restart period that it is to blame for.
    pub(super) blamed: Vec<Instant>,
    /// To blame again and again: it has a monitor of its own, for as long as this service lives.
    pub(super) isolated: bool,
    /// Why it is in this phase, in words; may be empty.
    pub(super) why: String,
    /// The next start must ask the network first (RFC 5227).
    pub(super) probe: bool,
    /// Failures within the restart period.
    pub(super) failures: Vec<Instant>,
    /// Failed beyond its threshold: not restarted here.
    pub(super) exhausted: bool,
    /// Its monitor has said that it cannot run on this node.
    pub(super) unfit: bool,
    /// Its last start needed a long lease (H9).
    pub(super) needs_long: bool,
    /// Its monitor has said since its last start that it cannot be held.
    pub(super) is_not_held: bool,
    /// Its monitor was told since then that its group has a long wait (H15).
    pub(super) knows_long_wait: bool,
    /// Of the start under way, if its time says what a failover costs.
    pub(super) start_began: Option<Instant>,
    pub(super) start_took: Option<Duration>,
    /// When to propose (again) what becomes of the group.
    pub(super) escalate_at: Instant,
    pub(super) told: Option<ReportedState>,
    pub(super) restart_threshold: u32,
    pub(super) restart_period: Duration,
    pub(super) restart_delay: Duration,
    pub(super) pending_timeout: Duration,
    /// The pending timeout that its monitor has.
    pub(super) granted: Duration,
    /// Its last start has failed, or was ended for taking too long.
    pub(super) start_failed: bool,
    pub(super) restart_action: RestartAction,
    /// None: what has failed for good is not tried again.
    pub(super) retry_period: Option<Duration>,
    /// While it is being ended and that has failed.
    pub(super) stuck: Option<Stuck>,
    /// Made or changed while others of its group ran, and not online since: its failure is no reason to
    /// disturb them.
    pub(super) trial: bool,
    /// The properties with which it was last online.
    pub(super) worked: Option<BTreeMap<String, String>>,
    /// Failed, and by its restart action neither restarted at once nor a reason to move the group.
    pub(super) resting: bool,
    /// For how long it rests this time.
    pub(super) rest: Option<Duration>,
    /// How often it has rested since it last ran steadily.
    pub(super) rests: u32,
    /// This node lacked something for its group at the last look during a rest.
    pub(super) lacked: bool,
    /// When its last start succeeded.
    pub(super) online_at: Option<Instant>,
    pub(super) blocked: Option<Blocked>,
    /// Its group stays failed: the pause before the next attempt, and its end.
    pub(super) attempt: Option<(Duration, Instant)>,
    /// It was started again after such a pause, and has not run steadily since.
    pub(super) retried: bool,
    /// An administrator works on it, or on its group.
    pub(super) maintenance: bool,
    /// It was started by command: in maintenance nothing else starts it.
    pub(super) asked: bool,
    /// The properties that its monitor has.
    pub(super) given: BTreeMap<String, String>,
    /// The properties that it runs with; none before its first start here.
    pub(super) in_force: Option<BTreeMap<String, String>>,
    /// The names of those that have been changed since.
    pub(super) outdated: Vec<String>,
    /// What its monitor finds wrong with it in this phase.
    pub(super) concerns: Vec<Concern>,
    /// A failure during maintenance, of which nothing has followed yet.
    pub(super) ignored: Option<Ignored>,
    /// As it was set.
    pub(super) weight: u32,
    /// None: it reports none, or none yet since the others may have missed it.
    pub(super) load: Option<Load>,
    /// Of one that leaves something behind while it is offline: as it was started last.
    pub(super) leaves: Option<Box<ResourceSpec>>,
}

impl Local {
    pub(super) fn new(resource: &Resource) -> Self {
        let mut local = Self {
            group: resource.group,
            name: resource.name.clone(),
            kind: resource.kind,
            phase: Phase::Offline,
            monitor: DEFAULT_MONITOR,
            blamed: Vec::new(),
            isolated: false,
            why: String::new(),
            probe: true,
            failures: Vec::new(),
            exhausted: false,
            unfit: false,
            needs_long: false,
            is_not_held: false,
            knows_long_wait: false,
            start_began: None,
            start_took: None,
            escalate_at: Instant::ZERO,
            told: None,
            restart_threshold: 0,
            restart_period: Duration::ZERO,
            restart_delay: Duration::ZERO,
            pending_timeout: Duration::ZERO,
            granted: Duration::ZERO,
            start_failed: false,
            restart_action: RestartAction::default(),
            retry_period: None,
            stuck: None,
            trial: false,
            worked: None,
            resting: false,
            rest: None,
            rests: 0,
            lacked: false,
            online_at: None,
            blocked: None,
            attempt: None,
            retried: false,
            maintenance: false,
            asked: true,
            given: BTreeMap::new(),
            in_force: None,
            outdated: Vec::new(),
            concerns: Vec::new(),
            ignored: None,
            weight: 0,
            load: None,
            leaves: None,
        };
        local.take_policy(resource, false);
        local
    }

    /// The policy as it is now: administrators change it while the resource runs.
    pub(super) fn take_policy(&mut self, resource: &Resource, group_in_maintenance: bool) {
        if self.name != resource.name {
            self.name.clone_from(&resource.name);
        }
        let ms = |n: u32| Duration::from_millis(n.into());
        let policy = &resource.policy;
        self.group = resource.group;
        self.weight = resource.placing.weight;
        self.restart_threshold = policy.restart_threshold;
        self.restart_period = ms(policy.restart_period_ms);
        self.restart_delay = ms(policy.restart_delay_ms);
        self.pending_timeout = ms(policy.pending_timeout_ms);
        self.restart_action = policy.restart_action;
        self.retry_period = (policy.retry_period_ms > 0).then(|| ms(policy.retry_period_ms));
        self.maintenance = resource.placing.maintenance || group_in_maintenance;
    }

    /// This call is its start, and awaited.
    pub(super) fn starts_by(&self, call: u64) -> bool {
        matches!(self.phase, Phase::Starting { .. }) && self.phase.call() == Some(call)
    }

    /// After how long it is restarted here once nothing of it runs; none: not by itself.
    pub(super) fn restarts_after(&self) -> Option<Duration> {
        match () {
            () if let Some(blocked) = self.blocked => Some(blocked.pause),
            () if self.exhausted => None,
            () if self.resting => self.rest,
            () => Some(self.restart_delay),
        }
    }

    /// As the administrator sees it. What cannot be ended has failed, whatever it was ended for.
    pub(super) fn state(&self) -> ResourceState {
        if self.stuck.is_some() { ResourceState::Failed } else { self.phase.state() }
    }

    /// The reason of its state, with the whole pause before its next start.
    pub(super) fn says(&self) -> (String, Condition) {
        self.says_with(self.pause())
    }

    /// The same as the others are told it: with what is left of the pause.
    pub(super) fn says_at(&self, now: Instant) -> (String, Condition) {
        let end = match self.phase {
            Phase::Failed { restart_at: Some(at) } => Some(at),
            _ => self.attempt.filter(|_| self.blocked.is_none()).map(|(_, end)| end),
        };
        let (why, mut condition) =
            self.says_with(self.pause().map(|whole| end.map_or(whole, |end| end.since(now))));
        condition.failures.take_if(|f| self.failures.iter().all(|&at| now - at >= f.probation()));
        (why, condition)
    }

    fn pause(&self) -> Option<Duration> {
        let attempt = self.attempt.map(|(pause, _)| pause);
        match self.phase {
            _ if self.maintenance => None,
            Phase::Broken
            | Phase::Terminating { failed: true, .. }
            | Phase::Failed { restart_at: Some(_) } => self.restarts_after().or(attempt),
            Phase::Failed { restart_at: None } => attempt,
            _ => None,
        }
    }

    fn says_with(&self, pause: Option<Duration>) -> (String, Condition) {
        let outdated = (!self.outdated.is_empty())
            .then(|| format!("the change of '{}' is {UNTIL_RESTART}", self.outdated.join("', '")));
        let span = self.failures.first().zip(self.failures.last());
        let count = self.failures.len();
        let condition = Condition {
            not_ended: self.stuck.is_some(),
            ignored: self.ignored.is_some() && self.phase == Phase::Online,
            restart_ms: pause.filter(|_| self.stuck.is_none()).map(millis),
            concerns: [ConcernKind::Properties.of(outdated), self.concerns.clone()].concat(),
            failures: span
                .map(|(&first, &last)| Failures { count, within_ms: millis(last - first) }),
        };
        (shorten(self.stuck.as_ref().map_or(&self.why, |stuck| &stuck.why)), condition)
    }

    /// Counts a failure. True: it was one too many ("2 in the period": the third is).
    pub(super) fn count_failure(&mut self, now: Instant) -> bool {
        let period = self.restart_period;
        self.failures.retain(|&at| now.since(at) < period);
        self.failures.push(now);
        self.has_no_restarts_left()
    }

    /// What the failover manager must know of it when it is not restarted here.
    pub(super) fn trouble(&self) -> Trouble<'_> {
        Trouble {
            resource: &self.name,
            ran: self.worked.is_some(),
            unfit: self.unfit,
            blocked: self.blocked.map(|blocked| blocked.by),
            retried: self.retried,
        }
    }

    pub(super) fn has_no_restarts_left(&self) -> bool {
        self.failures.len() > usize::try_from(self.restart_threshold).unwrap_or(usize::MAX)
    }

    /// Counts a death of its monitor that it is to blame for; how many within the restart period.
    pub(super) fn count_blame(&mut self, now: Instant) -> usize {
        let period = self.restart_period;
        self.blamed.retain(|&at| now.since(at) < period);
        self.blamed.push(now);
        self.blamed.len()
    }

    /// Its restarts begin anew.
    pub(super) fn forgive(&mut self) {
        self.failures.clear();
        self.exhausted = false;
        self.resting = false;
    }
}
