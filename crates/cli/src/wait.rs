//! `--wait`: polls until the group or resource reaches its target state or fails.

use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use wolfpack_admin::api::{Reply, Request};
use wolfpack_insight::goal::{FAILED_FOR, Progress};
pub(crate) use wolfpack_insight::goal::{Goal, Target};
use wolfpack_types::condition::ConcernKind;
use wolfpack_types::event::{EventFilter, EventQuery, Severity, StampedEvent};

use crate::exit::{Exit, Failure};
use crate::flags::seconds;
use crate::output::Output;
use crate::output::table::clean;
use crate::session::Session;

/// Between two questions.
const PERIOD: Duration = Duration::from_millis(100);

/// Whether to wait until the thing asked for has come about.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Wait {
    /// Wait until it is done or has failed, at most SECONDS (default: 60)
    #[arg(
        long,
        value_name = "SECONDS",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "60",
        value_parser = |text: &str| seconds(text, 86_400)
    )]
    wait: Option<u64>,
}

impl Wait {
    pub(crate) fn limit(self) -> Option<Duration> {
        self.wait.map(Duration::from_secs)
    }
}

/// Asks for a change of state, and waits for the state if so wanted.
pub(crate) fn change_and_wait(
    session: &Session,
    output: &mut Output,
    request: &Request,
    limit: Option<Duration>,
    goal: &Goal,
) -> Result<(), Failure> {
    let Some(limit) = limit else {
        return session.change(output, request, &format!("{goal}: started"));
    };
    // Where it is now, before it moves.
    let goal = goal.clone().settled(|status| session.ask(status))?;
    let moved = match &goal {
        Goal::Group(name, Target::Moved { .. }) => Some(name.as_str()),
        _ => None,
    };
    let known = moved.map(|group| troubles(session, group)).unwrap_or_default();
    let reply = session.ask(request)?;
    let last = wait(&goal, limit, output, |status| session.ask(status));
    let last = last.map_err(|mut failure| {
        let after = moved.map(|group| troubles(session, group)).unwrap_or_default();
        if let Some(first) = after.iter().find(|e| !known.iter().any(|k| k.id == e.id)) {
            failure.what += &format!("; {}", clean(&first.event.text));
        }
        failure
    })?;
    if let Some(group) = moved
        && let Ok(status) = session.service().summary()
    {
        for r in status.resources.iter().filter(|r| r.group == group) {
            for concern in r.concerns.iter().filter(|c| c.kind != ConcernKind::Idle) {
                output.progress(&format!(
                    "warning: resource '{}': {}",
                    r.name,
                    clean(&concern.what)
                ));
            }
        }
    }
    output.reply(last.as_ref().unwrap_or(&reply), || format!("{goal}: done"))
}

/// What failed in a group, by the log: a resource on a node that the group has left says nothing any more.
fn troubles(session: &Session, group: &str) -> Vec<StampedEvent> {
    let filter = EventFilter {
        kinds: vec!["resource-state".into()],
        severity: Some(Severity::Warning),
        group: Some(group.to_owned()),
        ..EventFilter::default()
    };
    let query = EventQuery { all_nodes: true, filter, last: Some(50), ..EventQuery::default() };
    let events = session.service().events(query);
    events.into_iter().flatten().filter_map(Result::ok).collect()
}

/// In a row. A program that exits as soon as it is started is online for a moment, at each of its restarts.
/// A busy machine prolongs that moment, so a failure during the wait calls for more looks.
const fn looks_needed(goal: &Goal, has_failed: bool) -> u32 {
    match goal {
        Goal::Group(_, Target::Online) | Goal::Resource(_, Target::Online) if has_failed => 20,
        Goal::Group(_, Target::Online) | Goal::Resource(_, Target::Online) => 3,
        _ => 1,
    }
}

/// Waits; returns the last answer.
pub(crate) fn wait(
    goal: &Goal,
    limit: Duration,
    output: &mut Output,
    mut ask: impl FnMut(&Request) -> Result<Reply, Failure>,
) -> Result<Option<Reply>, Failure> {
    let deadline = Instant::now() + limit;
    let mut said = String::new();
    let mut failed_since: Option<Instant> = None;
    let mut last = None;
    let mut seen = 1;
    let mut has_failed = false;
    loop {
        let answer = ask(&goal.question());
        let state = match &answer {
            Ok(reply) => match goal.progress(reply) {
                Progress::There
                    if seen < looks_needed(goal, has_failed) && Instant::now() < deadline =>
                {
                    (seen, failed_since) = (seen + 1, None);
                    thread::sleep(PERIOD);
                    continue;
                }
                Progress::There => return answer.map(Some),
                Progress::Under(state) => {
                    failed_since = None;
                    state
                }
                Progress::Failed(state, because) => {
                    has_failed = true;
                    let since = *failed_since.get_or_insert_with(Instant::now);
                    if since.elapsed() >= FAILED_FOR {
                        let said = goal.reasons(Some(reply), &mut ask);
                        let why = if said.is_empty() { because } else { said };
                        let why = if why.is_empty() { why } else { format!(": {why}") };
                        let what = format!("{goal}: {state}{why}");
                        return Err(Failure::new(Exit::Failed, what, "see 'wolfpack status'"));
                    }
                    state
                }
            },
            // The service may just be starting anew, or the cluster be regrouping.
            Err(e) if matches!(e.exit, Exit::NotRunning | Exit::Busy | Exit::NoQuorum) => {
                e.what.clone()
            }
            Err(_) => return answer.map(Some),
        };
        seen = 1;
        last = answer.ok().or(last);
        if state != said {
            output.progress(&format!("{goal}: {state}"));
            said = state;
        }
        let now = Instant::now();
        if now >= deadline {
            let why = goal.reasons(last.as_ref(), &mut ask);
            let why = if why.is_empty() { why } else { format!(" ({why})") };
            return Err(Failure::new(
                Exit::Failed,
                format!("{goal}: not finished after {} s: {said}{why}", limit.as_secs()),
                "it may still finish: see 'wolfpack status'",
            ));
        }
        thread::sleep(PERIOD.min(deadline - now));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use wolfpack_admin::api::{GroupStatus, Protection};
    use wolfpack_types::objects::{GroupState, Wanted};

    use super::*;

    fn group(state: GroupState, owner: &str, wanted: Wanted) -> Reply {
        Reply::Groups {
            groups: vec![GroupStatus {
                unknown: None,
                name: "web".into(),
                id: String::new(),
                state,
                wanted,
                owner: Some(owner.into()),
                moving_to: None,
                preferred: Vec::new(),
                because: "disk broke".into(),
                policy: BTreeMap::new(),
                unproven: None,
                failed: None,
                retries_in_ms: None,
                instances: Vec::new(),
                needs: Vec::new(),
                guest: None,
                awaits: None,
                failover: None,
                protection: Protection::Lease,
                decision: Default::default(),
                failovers_wall_ms: Vec::new(),
                as_wanted: false,
            }],
        }
    }

    fn run(goal: &Goal, limit: Duration, replies: Vec<Reply>) -> Result<Option<Reply>, Failure> {
        let mut replies = replies.into_iter().peekable();
        let mut output = Output::new(true);
        wait(goal, limit, &mut output, |_| {
            let next = replies.next().expect("asked after the end");
            if replies.peek().is_none() {
                // The last answer stands.
                replies = vec![next.clone(), next.clone()].into_iter().peekable();
            }
            Ok(next)
        })
    }

    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn waits_until_online() {
        let goal = Goal::Group("web".into(), Target::Online);
        let there = group(GroupState::Online, "a", Wanted::Online);
        let replies = vec![
            group(GroupState::Failed, "a", Wanted::Online),
            group(GroupState::Pending, "a", Wanted::Online),
            there.clone(),
        ];
        assert_eq!(run(&goal, LONG, replies), Ok(Some(there)));
    }

    #[test]
    fn a_guess_is_no_answer() {
        let mut guess = group(GroupState::Offline, "a", Wanted::Offline);
        let Reply::Groups { groups } = &mut guess else { unreachable!() };
        groups[0].unknown = Some("no quorum".into());
        for goal in [Goal::Group("web".into(), Target::Offline), Goal::Drained("a".into())] {
            let err = run(&goal, Duration::ZERO, vec![guess.clone()]).unwrap_err();
            assert!(err.what.contains("no quorum"), "{}", err.what);
        }
    }

    #[test]
    fn online_for_a_moment_is_not_online() {
        let goal = Goal::Group("web".into(), Target::Online);
        let [online, failed] =
            [GroupState::Online, GroupState::Failed].map(|state| group(state, "a", Wanted::Online));
        let mut replies = vec![online; 10];
        (replies[2], replies[9]) = (failed.clone(), failed);
        assert_eq!(run(&goal, LONG, replies).unwrap_err().exit, Exit::Failed);
    }

    #[test]
    fn a_lasting_failure_ends_the_wait() {
        let goal = Goal::Group("web".into(), Target::Online);
        let err = run(&goal, LONG, vec![group(GroupState::Failed, "a", Wanted::Online)]);
        let err = err.unwrap_err();
        assert_eq!(err.exit, Exit::Failed);
        assert!(err.what.contains("failed on a: disk broke"), "{}", err.what);
    }

    #[test]
    fn a_move_is_over_on_the_other_node() {
        let goal = Goal::Group("web".into(), Target::Moved { to: None, from: None });
        let goal = goal
            .settled(|_| Ok::<_, Failure>(group(GroupState::Online, "a", Wanted::Online)))
            .unwrap();
        let there = group(GroupState::Online, "b", Wanted::Online);
        let replies = vec![
            group(GroupState::Online, "a", Wanted::Online),
            group(GroupState::Pending, "b", Wanted::Online),
            there.clone(),
        ];
        assert_eq!(run(&goal, LONG, replies), Ok(Some(there)));
        let offline = group(GroupState::Offline, "b", Wanted::Offline);
        assert_eq!(run(&goal, LONG, vec![offline.clone()]), Ok(Some(offline)));
    }

    #[test]
    fn the_limit_holds_and_says_where_it_is() {
        let goal = Goal::Group("web".into(), Target::Offline);
        let limit = Duration::from_millis(120);
        let err = run(&goal, limit, vec![group(GroupState::Pending, "a", Wanted::Offline)]);
        let err = err.unwrap_err();
        assert_eq!(err.exit, Exit::Failed);
        assert!(err.what.contains("pending on a"), "{}", err.what);

        let goal = Goal::Group("web".into(), Target::Online);
        let waits = vec![group(GroupState::Offline, "a", Wanted::Online)];
        let err = run(&goal, Duration::ZERO, waits).unwrap_err();
        assert!(err.what.ends_with("offline on a (disk broke)"), "{}", err.what);
    }

    #[test]
    fn a_deleted_thing_or_a_wrong_question_is_not_waited_for() {
        let goal = Goal::Resource("ip".into(), Target::Online);
        let err = run(&goal, LONG, vec![Reply::Resources { resources: Vec::new() }]).unwrap_err();
        assert!(err.what.contains("no longer exists"), "{}", err.what);
        let gone = wait(&goal, LONG, &mut Output::new(true), |_| {
            Err(Failure::new(Exit::Unknown, "no such resource", ""))
        });
        assert_eq!(gone.unwrap_err().exit, Exit::Unknown);
    }

    #[test]
    fn a_drain_is_over_when_nothing_that_runs_is_left() {
        let goal = Goal::Drained("a".into());
        let gone = vec![
            group(GroupState::Online, "a", Wanted::Online),
            group(GroupState::Pending, "a", Wanted::Online),
            group(GroupState::Online, "b", Wanted::Online),
        ];
        assert!(run(&goal, Duration::from_secs(60), gone).is_ok());
        let offline = vec![group(GroupState::Offline, "a", Wanted::Offline)];
        assert!(run(&goal, Duration::from_secs(60), offline).is_ok());
        let stays = vec![group(GroupState::Online, "a", Wanted::Online)];
        let why = run(&goal, Duration::ZERO, stays).unwrap_err();
        assert!(why.what.contains("it still runs"), "{}", why.what);
    }
}
