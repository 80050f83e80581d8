//! `wolfpack check`: the verdict as a monitoring plug-in gives it, in one line and the exit status.

use std::process::ExitCode;

use serde_json::json;
use wolfpack_admin::api::ClusterStatus;
use wolfpack_admin::verdict::Grade;
use wolfpack_insight::overview::{GroupLine, Overview};
use wolfpack_insight::verdict::Judge;
use wolfpack_types::event::Severity;
use wolfpack_types::objects::Wanted;

use crate::args::Args;
use crate::exit::Failure;
use crate::output::Output;
use crate::output::table::clean;
use crate::problems::{Code, Problem};

pub(crate) const HELP: &str = "\
Exit codes, as Nagios, Icinga and Zabbix know them:
  0  OK        all serves, and each failover is proved or expected
  1  WARNING   a failover is doubtful, or a warning is open
  2  CRITICAL  a group does not serve, a failover would fail, or an error is open
  3  UNKNOWN   the service does not answer, there is no such group, or the usage is wrong";

/// The exit codes of monitoring plug-ins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum State {
    Ok = 0,
    Warning = 1,
    Critical = 2,
    Unknown = 3,
}

/// An administrator has ordered these, so the failover that they prevent only warns.
const ORDERED: [Code; 4] =
    [Code::NodePaused, Code::ClusterMaintenance, Code::NodeMaintenance, Code::GroupMaintenance];

pub(crate) fn run(args: &Args, output: &mut Output, group: Option<&str>) -> ExitCode {
    let status = crate::reach::session(args).and_then(|session| Ok(session.service().summary()?));
    let (state, text) = match status {
        Ok(status) => judge(&status, group),
        Err(Failure { what, .. }) => (State::Unknown, plain(&what)),
    };
    report(output, state, &text)
}

/// Clap's own exit code would mean CRITICAL.
pub(crate) fn misused(error: &clap::Error) -> ExitCode {
    let text = error.to_string();
    report(&mut Output::new(false), State::Unknown, &plain(text.lines().next().unwrap_or_default()))
}

fn report(output: &mut Output, state: State, text: &str) -> ExitCode {
    let name = format!("{state:?}").to_uppercase();
    let line = format!("WOLFPACK {name} - {text}");
    let value = json!({ "reply": "check", "state": name, "exit": state as u8, "line": line });
    match output.local(&value, &line) {
        Ok(()) => ExitCode::from(state as u8),
        Err(_) => ExitCode::from(State::Unknown as u8),
    }
}

/// A bar would begin the performance data.
fn plain(text: &str) -> String {
    clean(text).replace('|', "/")
}

fn of_problem(problem: &Problem) -> Option<(State, String)> {
    let state = match problem.severity {
        _ if problem.silence.is_some() => return None,
        Severity::Info => return None,
        Severity::Warning => State::Warning,
        Severity::Error => State::Critical,
    };
    Some((state, problem.what.clone()))
}

fn of_group(judge: &Judge<'_>, group: &GroupLine) -> Option<(State, String)> {
    if !group.serves {
        let state = if group.moving_to.is_some() { State::Warning } else { State::Critical };
        return Some((state, format!("group '{}' does not serve", group.name)));
    }
    let verdict = group.verdict.as_ref()?;
    let objection = verdict.objections().find(|evidence| !judge.is_accepted(evidence))?;
    let cause = objection.problem.as_deref().and_then(Code::of_id);
    let (state, would) = match verdict.grade {
        Grade::WouldFail if cause.is_some_and(|code| ORDERED.contains(&code)) => {
            (State::Warning, "would")
        }
        Grade::WouldFail => (State::Critical, "would"),
        _ => (State::Warning, "might"),
    };
    Some((
        state,
        format!("group '{}' {would} stop {}: {}", group.name, verdict.scenario, objection.what),
    ))
}

fn judge(s: &ClusterStatus, only: Option<&str>) -> (State, String) {
    let seen = Overview::of(s, &Default::default(), crate::clock::now_us());
    let is_meant = |name: &String| only.is_none_or(|only| name.eq_ignore_ascii_case(only));
    let named = Vec::from_iter(seen.groups.iter().filter(|g| is_meant(&g.name)));
    if let Some(name) = only
        && named.is_empty()
        && s.quorum.has_quorum
    {
        return (State::Unknown, plain(&format!("there is no group '{name}'")));
    }
    // A group that is named must serve. An empty one has nothing to serve with.
    let groups = named
        .into_iter()
        .filter(|g| only.is_some() || g.wanted == Wanted::Online && g.resources > 0);
    let groups = Vec::from_iter(groups.filter(|_| s.quorum.has_quorum));
    let judge = Judge::new(s, crate::clock::now_us());
    let job = s.jobs.running();
    let is_planned = |g: &GroupLine| {
        job.is_some_and(|job| {
            job.groups.contains(&g.name)
                || job.node.is_some() && (g.serves || g.moving_to.is_some())
        })
    };
    let problems = crate::readiness::problems(s);
    let own = problems
        .iter()
        .filter(|p| only.is_none() || !s.quorum.has_quorum || p.group().is_some_and(is_meant));
    let of_groups = groups.iter().filter(|g| !is_planned(g)).filter_map(|g| of_group(&judge, g));
    // An error has the cause of an outage, so it comes first.
    let (errors, warnings): (Vec<_>, Vec<_>) =
        own.filter_map(of_problem).partition(|(state, _)| *state == State::Critical);
    let found = errors.into_iter().chain(of_groups).chain(warnings);
    let serving = groups.iter().filter(|g| g.serves).count();
    let count = |grade| {
        groups.iter().filter(|g| g.verdict.as_ref().is_some_and(|v| v.grade == grade)).count()
    };
    let (state, text) =
        found.min_by_key(|(state, _)| std::cmp::Reverse(*state)).unwrap_or_else(|| {
            let text = match job {
                Some(job) => format!("planned work is under way: {}", job.title),
                None => format!(
                    "{serving} of {} groups serve; failovers: {} proved, {} expected",
                    groups.len(),
                    count(Grade::Proved),
                    count(Grade::Expected)
                ),
            };
            (State::Ok, text)
        });
    let grades =
        Grade::ALL.map(|grade| format!("{}={}", grade.to_string().replace(' ', "_"), count(grade)));
    (
        state,
        format!(
            "{} | groups={} serving={serving} {}",
            plain(&text),
            groups.len(),
            grades.join(" ")
        ),
    )
}

#[cfg(test)]
mod tests {
    use wolfpack_admin::api::NodeState;
    use wolfpack_types::objects::GroupState;

    use super::*;
    use crate::fixtures::{node, rehearsed};

    #[test]
    fn the_worst_finding_gives_the_state_and_the_line() {
        let judged = |change: fn(&mut ClusterStatus)| {
            let mut s = rehearsed();
            change(&mut s);
            judge(&s, None)
        };
        let well = "1 of 1 groups serve; failovers: 0 proved, 1 expected | groups=1 serving=1 proved=0 expected=1 doubtful=0 would_fail=0";
        assert_eq!(judged(|_| ()), (State::Ok, well.into()));
        assert_eq!(judged(|s| s.rehearsals[1].report = None).0, State::Warning);
        assert_eq!(judged(|s| s.groups[0].state = GroupState::Failed).0, State::Critical);
        assert_eq!(judged(|s| s.quorum.has_quorum = false).0, State::Critical);
        let (state, line) = judged(|s| s.nodes[1] = node(2, "b", NodeState::Down));
        assert_eq!(state, State::Critical);
        assert!(
            line.starts_with("group 'web' would stop if node a fails: node 'b' is down |"),
            "{line}"
        );
        assert_eq!(judged(|s| s.nodes[1].state = NodeState::Paused).0, State::Warning);
        assert_eq!(judge(&rehearsed(), Some("WEB")).0, State::Ok);
        assert_eq!(
            judge(&rehearsed(), Some("w|\neb")),
            (State::Unknown, plain("there is no group 'w|\neb'"))
        );
    }
}
