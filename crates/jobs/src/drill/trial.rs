//! Carries out the stages of a drill, and records its results.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use wolfpack_admin::api::{ClusterStatus, GroupStatus, NodeState, Request};
use wolfpack_admin::copies::Health;
use wolfpack_admin::drill::{DrillResult, NewDrill, result_value};
use wolfpack_admin::rehearsal;
use wolfpack_admin::verdict::{Scenario, Verdict};
use wolfpack_client::ClientError;
use wolfpack_insight::forecast::outages;
use wolfpack_insight::instances::failing_check;
use wolfpack_insight::overview::address;
use wolfpack_insight::problems::reasons;
use wolfpack_insight::verdict::{self, Judge};
use wolfpack_insight::{Service, clock, guests, rehearsals, source};
use wolfpack_ipowner::{Undelivered, blackout};
use wolfpack_types::facts::{FENCES, SHARED_LOSS};
use wolfpack_types::objects::{GroupState, Wanted};
use wolfpack_types::pair::OwnerLoss;
use wolfpack_types::record::set;
use wolfpack_types::tree::TreeOp;
use wolfpack_types::{Incarnation, NodeId};

use super::{Drill, Stage, Subject, client, schedule};
use crate::goal::{self, Delay, Goal, TIMEOUT, resources};
use crate::job::{Action, Job, Step};
use crate::machine;
use crate::step::Trouble;

/// A group must serve for this long after a move: a health check runs every 5 s.
const STAY: Duration = Duration::from_secs(6);
/// After a failover it has served during the silence, and only the other nodes' events are awaited.
const STAY_AFTER_FAILOVER: Duration = Duration::from_secs(2);
/// A node that has just returned may need this long to find its neighbours again.
const TIMEOUT_MIN: Duration = Duration::from_secs(3);

/// Requests that are under way at a move get this long. Then their connections are reset, as a
/// failover would: a node cannot ask an address while it drains it.
const DRAIN_MAX: Duration = Duration::from_secs(2);

/// After a move was refused: each refusal is an event in the log.
const RETRY: Duration = Duration::from_secs(1);

/// What this node remembers of the stage that it is at.
#[derive(Debug)]
pub(crate) struct Trial {
    /// Exists from the beginning of a silence on, also if this program is restarted.
    mark: PathBuf,
    /// When work was last under way.
    worked: Instant,
    has_asked: bool,
    down_since: Option<Instant>,
    serving_since: Option<Instant>,
}

/// What a group does on the node that it is tried on.
enum Sight {
    Serves,
    /// It still serves on its former node.
    Prepares(String),
    /// It cannot be asked yet, because this node still has these addresses.
    Drains(BTreeSet<IpAddr>),
    Down(String),
    Failed(String),
}

pub(crate) fn open(service: &Service, order: &NewDrill, job: &mut Job) -> Result<(), Trouble> {
    let s = service.summary()?;
    if order.schedule.as_deref().is_some_and(schedule::is_off) {
        return schedule::delete(service, &s, order, job);
    }
    // The refusals must know neither more nor less than is wrong now.
    let groups = Subject::of(&s, order)?.groups;
    job.steps.extend(groups.iter().map(|group| super::rehearse(group)));
    job.steps.push_back(Step::silent(Action::Drill(Stage::Plan(order.clone()))));
    Ok(())
}

fn plan(service: &Service, order: &NewDrill, job: &mut Job) -> Result<(), Trouble> {
    let s = service.status()?;
    let agents = service.key(FENCES.key())?.map(|key| key.values).unwrap_or_default();
    let is_fenced = |node: &str| {
        let ids = s.nodes.iter().filter(|n| n.name == node).map(|n| n.id.to_string());
        let is_chosen = s.quorum.pair.as_ref().is_some_and(|pair| pair.chosen == OwnerLoss::Fence);
        is_chosen
            || ids.into_iter().any(|id| {
                agents
                    .iter()
                    .any(|by| FENCES.read(&by.value).is_some_and(|fenced| fenced.contains(&id)))
            })
    };
    let steps = super::plan(&s, &source::story(service)?, order, clock::now_us(), is_fenced, job)?;
    match &order.schedule {
        Some(window) => schedule::store(service, &s, order, window, job)?,
        None => job.plan(steps),
    }
    Ok(())
}

fn find<'a>(s: &'a ClusterStatus, name: &str) -> Result<&'a GroupStatus, String> {
    let found = s.groups.iter().find(|g| g.name == name && g.wanted == Wanted::Online);
    found.ok_or_else(|| format!("group '{name}' was deleted or taken offline meanwhile"))
}

fn ask_to_move(service: &Service, request: &Request) -> Result<(), String> {
    let Err(refusal) = service.ask(request) else { return Ok(()) };
    std::thread::sleep(RETRY);
    Err(refusal.to_string())
}

fn drill_of(job: &mut Job) -> Result<&mut Drill, String> {
    job.drill.as_mut().ok_or_else(|| "the job has no drill".into())
}

impl Trial {
    pub(crate) fn new(mark: PathBuf) -> Self {
        Self {
            mark,
            worked: Instant::now(),
            has_asked: false,
            down_since: None,
            serving_since: None,
        }
    }

    pub(crate) fn advance(
        &mut self,
        service: &Service,
        s: &ClusterStatus,
        job: &mut Job,
        stage: &Stage,
    ) -> Result<(), Trouble> {
        match stage {
            Stage::Plan(order) => plan(service, order, job),
            Stage::Baseline(group) => {
                // The record of a drain follows the move by a moment.
                let may_drain = s.drains.iter().any(|drain| drain.from == s.node)
                    || self.worked.elapsed() < DRAIN_MAX;
                if may_drain && !client::local(resources(s, group).filter_map(address)).is_empty() {
                    return Err(self
                        .wait(s, "this node still drains the address since the last move".into()));
                }
                let answers = client::baseline(s, find(s, group)?);
                if answers.is_empty() {
                    let node = &s.node;
                    job.say(&format!(
                        "note: no address of group '{group}' answers node {node}, so only its start and its health checks are tried"
                    ));
                }
                drill_of(job)?.baselines.insert(group.clone(), answers);
                Ok(())
            }
            Stage::Routers(group) => {
                let routed = client::routed(s, find(s, group)?)?;
                drill_of(job)?.routed.insert(group.clone(), routed);
                Ok(())
            }
            Stage::Conclude(group) => {
                let group = find(s, group)?;
                let before = drill_of(job)?.routed.get(&group.name).cloned().unwrap_or_default();
                let now =
                    if before.is_empty() { BTreeSet::new() } else { client::routed(s, group)? };
                let failure = before.difference(&now).next().map(|ip| {
                    format!("no router answers {ip} there: the node lacks its gateway, or the router has not followed the address")
                });
                record(service, s, job, group, &s.node, failure)
            }
            Stage::Verdict => conclude(s, job),
            Stage::Move { group, to } => {
                let group = find(s, group)?;
                self.order_move(service, s, group, to)?;
                self.watch(service, s, job, group, to)
            }
            Stage::Silence(seconds) => self.silence(service, s, job, Duration::from_secs(*seconds)),
            Stage::Confirm(group) => {
                let group = find(s, group)?;
                let taker = group.owner.as_ref().filter(|owner| **owner != s.node);
                let meant = super::others(s, group).next().or_else(|| {
                    let all = s.rehearsals.iter().filter(|r| r.group == group.name);
                    all.map(|r| &r.node).find(|node| **node != s.node)
                });
                let to = taker.or(meant).ok_or_else(|| "no other node is left".to_owned())?;
                self.watch(service, s, job, group, to)
            }
            Stage::Return(homes) => self.bring_back(service, s, job, homes),
        }
    }

    /// Waits for something that may pass, such as a refused move.
    fn wait(&mut self, s: &ClusterStatus, why: String) -> Trouble {
        if s.mirrors.iter().any(|mirror| mirror.health == Health::Syncing) {
            self.worked = Instant::now();
        }
        if self.worked.elapsed() < TIMEOUT {
            Trouble::NotYet(why)
        } else {
            Trouble::Failed(format!("after {} s, {why}", TIMEOUT.as_secs()))
        }
    }

    fn order_move(
        &mut self,
        service: &Service,
        s: &ClusterStatus,
        group: &GroupStatus,
        to: &String,
    ) -> Result<(), Trouble> {
        if self.has_asked
            || [&group.owner, &group.moving_to].iter().any(|node| node.as_ref() == Some(to))
        {
            self.has_asked = true;
            return Ok(());
        }
        // The core keeps a group off a node on which a drill has failed.
        let rehearsals = s.rehearsals.iter().filter(|r| r.group == group.name && r.node == *to);
        let force = rehearsals.flat_map(|r| &r.drills).any(|drill| drill.failure.is_some());
        let request = Request::GroupMove { group: group.name.clone(), to: Some(to.clone()), force };
        ask_to_move(service, &request).map_err(|refusal| self.wait(s, refusal))?;
        self.has_asked = true;
        Err(Trouble::NotYet(String::new()))
    }

    /// Ends when the group has served for a while on `to`, or has not for too long.
    fn watch(
        &mut self,
        service: &Service,
        s: &ClusterStatus,
        job: &mut Job,
        group: &GroupStatus,
        to: &String,
    ) -> Result<(), Trouble> {
        if s.nodes
            .iter()
            .any(|n| n.name == *to && matches!(n.state, NodeState::Down | NodeState::Joining))
        {
            return Err(format!("node '{to}' was lost meanwhile").into());
        }
        let drill = drill_of(job)?;
        let (stay, timeout) = match drill.silenced {
            Some(_) => (STAY_AFTER_FAILOVER, drill.timeout().max(TIMEOUT_MIN)),
            None => (STAY, drill.timeout()),
        };
        let before = drill.baselines.get(&group.name).cloned().unwrap_or_default();
        let looked = Instant::now();
        match look(s, group, to, &before) {
            Sight::Serves if self.serving_since.get_or_insert(looked).elapsed() >= stay => {
                let conclusion = Action::Drill(Stage::Conclude(group.name.clone()));
                job.steps.insert(1, Step::silent(conclusion).on(to));
                Ok(())
            }
            Sight::Serves => Err(Trouble::NotYet(String::new())),
            Sight::Prepares(what) => Err(Trouble::NotYet(what)),
            Sight::Drains(addresses) => {
                let mut progress = "this node still drains the address".to_owned();
                if self.down_since.get_or_insert(looked).elapsed() >= DRAIN_MAX.min(timeout / 2)
                    && let Err(e) = addresses.into_iter().try_for_each(Undelivered::abort_all_at)
                {
                    progress += &format!(", and cannot end that: {e}");
                }
                Err(Trouble::NotYet(progress))
            }
            Sight::Down(why) if self.down_since.get_or_insert(looked).elapsed() < timeout => {
                self.serving_since = None;
                Err(Trouble::NotYet(why))
            }
            Sight::Down(why) | Sight::Failed(why) => record(service, s, job, group, to, Some(why)),
        }
    }

    fn silence(
        &mut self,
        service: &Service,
        s: &ClusterStatus,
        job: &mut Job,
        length: Duration,
    ) -> Result<(), Trouble> {
        let own = s.nodes.iter().find(|n| n.name == s.node);
        let own = own.ok_or_else(|| "this node is unknown".to_owned())?;
        if !self.mark.exists() && !machine::has_rebooted(job) {
            super::check_cluster(s, &s.node).map_err(super::refusal)?;
            // The loss must not count against the node.
            let excuse =
                NodeId::new(own.id).map(|me| SHARED_LOSS.set(me, Incarnation(s.incarnation)));
            service.apply(Vec::new(), Vec::from_iter(excuse))?;
            fs::create_dir_all(self.mark.with_file_name(""))
                .and_then(|()| File::create(&self.mark))
                .map_err(|e| format!("cannot create {}: {e}", self.mark.display()))?;
            blackout::begin(length).map_err(|e| e.to_string())?;
        }
        let silent_for = fs::metadata(&self.mark)
            .and_then(|mark| mark.modified())
            .ok()
            .and_then(|began| began.elapsed().ok());
        // The owner of a pair keeps its quorum, and learns of the take-over when it meets the other node.
        let is_apart =
            s.quorum.pair.is_some() && s.nodes.iter().any(|n| n.state == NodeState::Down);
        if silent_for.is_some_and(|time| time < length) || own.state != NodeState::Up || is_apart {
            return Err(Trouble::NotYet(String::new()));
        }
        blackout::remove().map_err(|e| e.to_string())?;
        let drill = drill_of(job)?;
        // Only a node that the others have excluded returns as a new instance. Where it had groups,
        // the next step records that they have not moved.
        let is_same = drill.silenced.as_ref().is_some_and(|(_, before)| *before == s.incarnation);
        if is_same && drill.baselines.is_empty() {
            let why = "the other nodes have not continued without it; see 'wolfpack log'";
            return Err(Trouble::Failed(why.into()));
        }
        Ok(())
    }

    fn bring_back(
        &mut self,
        service: &Service,
        s: &ClusterStatus,
        job: &mut Job,
        homes: &BTreeMap<String, String>,
    ) -> Result<(), Trouble> {
        let mut awaited = None;
        for (name, home) in homes {
            let Ok(group) = find(s, name) else { continue };
            if group.moving_to.as_ref().or(group.owner.as_ref()) != Some(home) {
                let request =
                    Request::GroupMove { group: name.clone(), to: Some(home.clone()), force: true };
                let refusal = ask_to_move(service, &request).err();
                awaited =
                    Some(refusal.unwrap_or_else(|| format!("group '{name}' moves to {home}")));
                continue;
            }
            match (Goal::Arrived { group: name.clone(), node: home.clone() }).check(s) {
                Ok(()) => {}
                Err(Delay::Working(what)) => {
                    self.worked = Instant::now();
                    awaited = Some(what);
                }
                Err(Delay::Waiting(why) | Delay::Failed(why)) => awaited = Some(why),
            }
        }
        if let Some(why) = awaited {
            return Err(self.wait(s, why));
        }
        for group in goal::wanted(s).filter(|g| homes.contains_key(&g.name)) {
            // A failure in the drill must not use up the group's failover threshold.
            if job.failure.is_some()
                && group.state == GroupState::Online
                && !group.failovers_wall_ms.is_empty()
            {
                service.ask(&Request::GroupOnline { group: group.name.clone() })?;
            }
        }
        Ok(())
    }
}

/// Stores how the group has fared on a node. A failure also fails the step.
fn record(
    service: &Service,
    s: &ClusterStatus,
    job: &mut Job,
    group: &GroupStatus,
    to: &String,
    failure: Option<String>,
) -> Result<(), Trouble> {
    let failed_node = drill_of(job)?.silenced.as_ref().map(|(node, _)| node.clone());
    let has_address = resources(s, &group.name).any(|r| address(r).is_some());
    let is_unasked =
        has_address && drill_of(job)?.baselines.get(&group.name).is_none_or(BTreeMap::is_empty);
    let outage_ms = match failure {
        Some(_) => None,
        None => outage_ms(service, job, &group.name)?,
    };
    let rehearsal = s.rehearsals.iter().find(|r| r.group == group.name && r.node == *to);
    let report = rehearsal.and_then(|r| r.report.as_ref());
    let result = DrillResult {
        node: to.clone(),
        failed_node,
        at_us: clock::now_us(),
        outage_ms,
        failure: failure.map(|why| format!("{why:.500}")),
        is_unasked,
        basis: report.map(|report| report.basis.clone()).unwrap_or_default(),
    };
    let key = rehearsal::key(&group.id);
    let mut ops = vec![set(key.clone(), &result_value(to, result.failed_node.is_some()), &result)];
    let mut moves = rehearsal.iter().flat_map(|r| &r.drills).filter(|d| d.failed_node.is_none());
    // A failover that passes also answers a move that has failed.
    if result.failure.is_none()
        && result.failed_node.is_some()
        && moves.any(|d| d.failure.is_some())
    {
        ops.push(TreeOp::DeleteValue { key, name: result_value(to, false) });
    }
    service.apply(Vec::new(), ops)?;
    let Some(why) = result.failure else {
        job.say(&format!("   {}", verdict::outcome(&result)));
        return Ok(());
    };
    drill_of(job)?.has_recorded_failure = true;
    Err(why.into())
}

/// A drill asks only some of what clients do, so it does not outweigh a rehearsal's finding.
fn conclude(s: &ClusterStatus, job: &mut Job) -> Result<(), Trouble> {
    let judge = Judge::new(s, clock::now_us());
    let drilled = Vec::from_iter(drill_of(job)?.baselines.keys().cloned());
    let mut findings = Vec::new();
    for group in s.groups.iter().filter(|g| drilled.contains(&g.name)) {
        if let Some(verdict) = judge.worst(group) {
            job.say(&format!("Verdict of {} {}: {}", group.name, verdict.scenario, verdict.grade));
        }
        let open = rehearsals::of(s, &group.name).flat_map(|r| r.open(&s.silences));
        findings.extend(open.map(|drift| rehearsals::problem(&group.name, drift)));
    }
    let Some(first) = findings.first() else { return Ok(()) };
    drill_of(job)?.has_recorded_failure = true;
    Err(format!("the drill has passed, but a finding remains: {}: {}", first.what, first.advice)
        .into())
}

fn outage_ms(service: &Service, job: &Job, group: &str) -> Result<Option<u64>, ClientError> {
    let story = source::story(service)?;
    let all = outages(&story, job.began_us, false);
    Ok(all.get(group).and_then(|newest_first| newest_first.first()).map(|us| us / 1000))
}

fn look(s: &ClusterStatus, group: &GroupStatus, to: &String, before: &client::Answers) -> Sight {
    let is_there = group.owner.as_ref() == Some(to);
    let failed = reasons(&group.name, &s.resources);
    match &group.moving_to {
        Some(_) if let Some(why) = guests::stuck(group) => return Sight::Failed(why),
        Some(target) if target == to && group.state == GroupState::Online => {
            return Sight::Prepares(guests::progress(group).unwrap_or_default());
        }
        Some(target) if target == to => {}
        None if is_there && failed.is_empty() => {}
        _ if !failed.is_empty() => return Sight::Failed(failed),
        _ => {
            let verdict = Judge::new(s, clock::now_us()).judge(group, Scenario::Move, Some(to));
            let mut known =
                verdict.iter().flat_map(Verdict::objections).map(|evidence| &evidence.what);
            let why = known.next().or_else(|| group.decision.rejected.get(to));
            let why = why.map_or("'wolfpack log' has the reason", String::as_str);
            return Sight::Failed(format!("the group has not come to stay there: {why}"));
        }
    }
    if let Err(Delay::Working(why) | Delay::Waiting(why) | Delay::Failed(why)) =
        Goal::Online(group.name.clone()).check(s)
    {
        return Sight::Down(why);
    }
    if let Some(why) = failing_check(s, group, resources(s, &group.name), |node| node == to) {
        return Sight::Down(why);
    }
    let draining = client::local(before.keys().map(SocketAddr::ip));
    if !draining.is_empty() {
        return Sight::Drains(draining);
    }
    client::compare(s, group, before).map_or_else(Sight::Down, |()| Sight::Serves)
}
