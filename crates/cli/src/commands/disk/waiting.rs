//! Waits for `wolfpack-mirror` on the nodes to carry out a plan, by polling their reports. There is
//! no timeout, because a large disk takes hours. The wait ends if a node reports a problem, is
//! down, or does not report.

use std::time::{Duration, Instant};

use wolfpack_admin::copies::{Health, MirrorStatus, size};
use wolfpack_admin::mirror::{Choice, CopyState, Good, Mirror, Report};

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::output::table::clean;
use crate::session::Session;

/// Between two questions.
const PERIOD: Duration = Duration::from_millis(300);
/// A program that runs has reported by then, and a service that regroups is back.
const SILENCE: Duration = Duration::from_secs(30);
/// Copies that do not reach each other for so long are not going to.
const APART: Duration = Duration::from_secs(60);

/// What is waited for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Goal {
    /// A new mirror has a good copy, and its file system.
    Usable,
    /// Both copies have this size, and so has the file system if it is to follow.
    Bytes(u64),
    /// The new copy has met the other.
    Met,
    /// The last comparison has ended.
    Compared,
    /// The chosen copy has taken the choice.
    Chosen,
}

impl Goal {
    fn is_reached(self, mirror: &Mirror) -> bool {
        let [first, _] = &mirror.reports;
        let all = |has: &dyn Fn(&Report) -> bool| {
            mirror.reports.iter().all(|r| r.as_ref().is_some_and(has))
        };
        match self {
            Self::Usable => mirror.standing.good != Good::New && mirror.blank.is_none(),
            Self::Bytes(bytes) => all(&|r| r.bytes >= bytes) && mirror.unfilled_bytes().is_none(),
            Self::Met => all(&|r| {
                matches!(r.state, CopyState::Sending | CopyState::Receiving | CopyState::InSync)
            }),
            Self::Compared => first.as_ref().is_some_and(|r| r.compared >= mirror.plan.comparisons),
            Self::Chosen => mirror.standing.choice != Some(Choice::Made),
        }
    }

    fn progress(self, shown: &MirrorStatus) -> String {
        let copies = shown.copies.iter().map(|c| format!("{}: {}", c.node, c.doing()));
        match (self, &shown.blank) {
            (Self::Usable, Some(kind)) if shown.health != Health::New => {
                format!("making the {kind} file system")
            }
            (Self::Bytes(bytes), _) => format!("growing to {}", size(bytes)),
            (Self::Compared, _) => {
                format!("comparing the copies; {} differ so far", size(shown.differing_bytes()))
            }
            _ => copies.collect::<Vec<_>>().join("; "),
        }
    }
}

/// Why it is no use to wait. `waited`: for a report; `apart`: for how long the copies have not reached each other.
fn hopeless(
    goal: Goal,
    shown: &MirrorStatus,
    waited: Duration,
    apart: Duration,
) -> Option<Failure> {
    let name = &shown.name;
    let failed = |what: String, advice: String| {
        let then =
            format!("the nodes keep trying; 'wolfpack disk show {name}' shows how far they are");
        Some(Failure::new(Exit::Failed, clean(&what), format!("{advice}; {then}")))
    };
    // A choice is taken by one copy alone, and is often the remedy for its trouble.
    let chosen = goal == Goal::Chosen;
    for copy in shown.copies.iter().filter(|c| !chosen || c.good) {
        let node = &copy.node;
        if !copy.up {
            return failed(
                format!("disk '{name}' waits for node '{node}', which is down"),
                "start it".into(),
            );
        }
        if let Some(why) = copy.trouble.as_ref()
            && !chosen
        {
            let undo = match goal {
                Goal::Usable => format!(", or run 'wolfpack disk remove {name}'"),
                _ => String::new(),
            };
            return failed(
                format!("disk '{name}' on node '{node}': {why}"),
                format!("correct that{undo}"),
            );
        }
        if (copy.state.is_none() || chosen) && waited >= SILENCE {
            let what = format!(
                "node '{node}' has not reported on disk '{name}' for {} s",
                waited.as_secs()
            );
            return failed(what, "see 'systemctl status wolfpack-mirror' there".into());
        }
    }
    if shown.health == Health::Diverged && !chosen {
        let advice = format!("choose one with 'wolfpack disk choose {name} --keep NODE'");
        return failed(format!("the copies of disk '{name}' have diverged"), advice);
    }
    if apart < APART {
        return None;
    }
    let addresses: Vec<String> = shown.copies.iter().map(|c| c.address.to_string()).collect();
    let what = format!(
        "the copies of disk '{name}' do not reach each other at {}",
        addresses.join(" and ")
    );
    failed(what, "check addresses and firewalls ('wolfpack validate' on both nodes)".into())
}

/// The mirror when it has reached the goal; without one, as it is.
pub(super) fn wait(
    session: &Session,
    output: &mut Output,
    name: &str,
    goal: Option<Goal>,
) -> Result<MirrorStatus, Failure> {
    let began = Instant::now();
    let mut answered = began;
    let mut together = began;
    let mut said = String::new();
    let mut reported = began;
    loop {
        match super::mirror::read(session, name) {
            Ok((mirror, shown)) => {
                answered = Instant::now();
                let Some(goal) = goal.filter(|goal| !goal.is_reached(&mirror)) else {
                    return Ok(shown);
                };
                if !shown.copies.iter().all(|c| c.state == Some(CopyState::Alone)) {
                    together = answered;
                }
                // A keeper counts as silent during a long step, such as making a volume.
                if goal != Goal::Chosen && shown.copies.iter().all(|c| c.state.is_some()) {
                    reported = answered;
                }
                if let Some(failure) =
                    hopeless(goal, &shown, reported.elapsed(), together.elapsed())
                {
                    return Err(failure);
                }
                let state = goal.progress(&shown);
                if state != said {
                    output.progress(&clean(&format!("disk '{name}': {state}")));
                    said = state;
                }
            }
            Err(e) => {
                let passes = matches!(e.exit, Exit::NotRunning | Exit::Busy | Exit::NoQuorum);
                if !passes || answered.elapsed() >= SILENCE {
                    return Err(e);
                }
            }
        }
        std::thread::sleep(PERIOD);
    }
}

#[cfg(test)]
mod tests {
    use wolfpack_admin::mirror::CopyState::Alone;

    use super::*;
    use crate::fixtures::{mirror, shown};

    #[test]
    fn trouble_and_silence_end_a_wait() {
        let mut data = mirror(Good::New, [Alone; 2]);
        let (soon, late) = (Duration::from_secs(1), Duration::from_secs(100));
        let ends = |data: &Mirror, waited, apart| {
            hopeless(Goal::Usable, &shown(data, &[1, 2]), waited, apart)
                .map(|f| f.what)
                .unwrap_or_default()
        };
        assert_eq!(ends(&data, late, soon), "");
        assert!(ends(&data, late, late).contains("do not reach each other"));
        data.reports[1] = None;
        assert_eq!(ends(&data, soon, soon), "");
        assert!(ends(&data, late, soon).contains("node 'b' has not reported"));
        data.reports[0].as_mut().unwrap().trouble = Some("no such volume group".into());
        assert_eq!(ends(&data, soon, soon), "disk 'data' on node 'a': no such volume group");
    }
}
