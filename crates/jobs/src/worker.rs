//! The loop of `wolfpack-jobs`: it takes the present step of the job if that is this node's, and
//! otherwise watches that the other node is alive. Without a job it sleeps until one is ordered.

use std::path::{Path, PathBuf};
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use wolfpack_admin::api::{NodeState, Request, ViewStatus};
use wolfpack_admin::jobs::KEY;
use wolfpack_admin::programs::JOBS;
use wolfpack_client::ClientError;
use wolfpack_host::beat;
use wolfpack_insight::{Service, clock};

use crate::drill::schedule;
use crate::housekeeping::Housekeeping;
use crate::job::{Action, Duty, Job, Step};
use crate::machine;
use crate::process::Process;
use crate::step::{Attempt, Trouble};
use crate::stored::{Jobs, Record};
use crate::update::reboot_timeout;

/// For an answer of the service.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Between two looks at an own step: a quarter of its time so far, within these bounds.
const PACE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
/// The longest such pause in a drill, where it may prolong an outage.
const DRILL_PACE: Duration = Duration::from_millis(250);
/// Between two looks at another node's step or for a job, and two attempts to reach the service.
const LOOK: Duration = Duration::from_secs(5);
/// Between two reports of a step's progress.
const REPORT: Duration = Duration::from_secs(5);
/// A member that has not reported for so long has no `wolfpack-jobs`.
const SILENCE: Duration = Duration::from_secs(60);

struct Worker {
    service: Service,
    /// For the output of scripts.
    directory: PathBuf,
    /// The step that this node is at, by the number of the job and its own.
    attempt: Option<((u64, u32), Attempt)>,
    /// The record's last change, whether its step's node was a member, and since when both hold.
    quiet: Option<((u64, bool), Instant)>,
    housekeeping: Housekeeping,
}

/// Runs until the process is killed.
pub fn run(socket: &Path) -> ! {
    let service = Service::new(socket, TIMEOUT);
    let (wake, woken) = sync_channel(1);
    let watch = Request::TreeWatch { key: KEY.into(), recursive: true };
    // A full channel wakes the worker already.
    service.follow(watch, LOOK, move || wake.try_send(()).unwrap_or(()));
    let directory = socket.with_file_name("jobs");
    let housekeeping = Housekeeping::default();
    let mut worker = Worker { service, directory, attempt: None, quiet: None, housekeeping };
    let mut said = None;
    loop {
        let round = worker.round();
        if !matches!(round, Err(ClientError::Unreadable(_))) {
            beat::promise(&socket.with_file_name(JOBS.beat_file), SILENCE);
        }
        let round = round.map_err(|e| e.to_string());
        if let Some(why) = round.as_ref().err().filter(|why| said.as_ref() != Some(*why)) {
            eprintln!("{why}; it is tried again");
        }
        // A change of the job and the end of the pause both lead to the next round.
        let _ = woken.recv_timeout(*round.as_ref().unwrap_or(&LOOK));
        said = round.err();
    }
}

/// The part of a ballot such as `f1:13.2` that counts forced quorums and restores.
fn forced(view: &ViewStatus) -> &str {
    view.ballot.split_once(':').map_or("", |(forced, _)| forced)
}

fn node_of<'a>(step: &'a Step, job: &'a Job, view: &'a ViewStatus) -> &'a String {
    let planner = Some(&job.asked.node).filter(|node| view.members.contains(node));
    step.node.as_ref().or(planner).unwrap_or(&view.leader)
}

impl Worker {
    /// Returns the pause until the next round.
    fn round(&mut self) -> Result<Duration, ClientError> {
        // Time in which this node cannot see the job does not count against another one.
        let quiet = self.quiet.take();
        let jobs = Jobs::read(&self.service)?;
        let Some((number, asked)) = jobs.current.clone() else {
            self.attempt = None;
            jobs.forget_settled(&self.service)?;
            self.housekeeping.round(&self.service, &jobs, &self.directory)?;
            return schedule::order_due(&self.service).map(|()| LOOK);
        };
        let status = self.service.summary()?;
        let Some(view) = status.view.as_ref() else {
            return Ok(PACE.1);
        };
        if !status.quorum.has_quorum {
            return Ok(PACE.1);
        }
        // Only now: until a node has joined, its database may show a step that is long over.
        let Some(mut record) = Record::read(&self.service, number)? else {
            // This job may pause the node that was resumed a moment ago.
            if asked.node == status.node && !jobs.forget_settled(&self.service)? {
                let job = Job::new(asked, clock::now_us(), forced(view).into());
                jobs.add(&self.service, number, &job)?;
            }
            return Ok(PACE.1);
        };
        if record.changed > status.commit_seq {
            // The status may lack the effects of the last step.
            return Ok(PACE.0);
        }
        let Some(step) = record.job.steps.front().cloned() else { return Ok(LOOK) };
        let node = node_of(&step, &record.job, view).clone();
        let at = (number, record.job.ended);
        let is_member = view.members.contains(&node);
        let is_own = node == status.node;
        let seen = (record.changed, is_member);
        let since = quiet.filter(|(was, _)| *was == seen).map_or_else(Instant::now, |(_, at)| at);
        self.quiet = Some((seen, since));
        self.attempt.take_if(|(of, _)| *of != at || !is_own);

        let job = &mut record.job;
        let files = self.directory.join(format!("{}-{}", at.0, at.1));
        let cancelled = jobs.cancelled == Some(number);
        let is_evicted =
            status.nodes.iter().all(|n| n.name != node || n.state == NodeState::Evicted);
        let may_stop = !matches!(step.action, Action::Run(script) if !script.may_be_killed());
        // Without a witness, the take-over that a drill brings about is a forced quorum.
        let expects_force = job.drill.as_ref().is_some_and(|drill| drill.silenced.is_some())
            && status.quorum.pair.is_some();
        if job.forced != forced(view) && !expects_force {
            job.abandon("a quorum was forced or a backup restored meanwhile; nothing was undone");
        } else if is_evicted && !is_member {
            job.end_step(Err(format!("node '{node}' was evicted")));
        } else if cancelled && !is_member && step.duty != Some(Duty::Vital) {
            job.end_step(Err(format!("the job was cancelled while node '{node}' was down")));
        } else if !is_own {
            let is_lost = !is_member && step.action != Action::Restart;
            match silence(job, &step, (&node, is_member), since.elapsed()) {
                Some(why) => job.end_step(Err(why)),
                None if is_lost && job.set_stall(Some(format!("node '{node}' is down"))) => {}
                None => return Ok(LOOK),
            }
        } else if cancelled
            && job.failure.is_none()
            && !step.says.is_empty()
            && step.duty.is_none()
            && (may_stop || job.begun.is_none())
        {
            Process::new(files).end();
            job.end_step(Err("the job was cancelled".into()));
        } else if job.begun.is_none() && (step.undo.is_some() || !step.says.is_empty()) {
            job.begin_step(machine::boot());
        } else {
            let (_, attempt) = self.attempt.get_or_insert_with(|| (at, Attempt::new(files)));
            match attempt.advance(&self.service, &status, job, &step.action) {
                Ok(()) => job.end_step(Ok(())),
                Err(Trouble::Failed(why)) => job.end_step(Err(why)),
                Err(Trouble::NotYet(progress)) => {
                    let stall = attempt.stall(&progress, job.failure.is_some());
                    match stall.map(|why| job.set_stall(why)) {
                        Err(why) => job.end_step(Err(why)),
                        Ok(true) => {}
                        Ok(false) => {
                            if since.elapsed() >= REPORT {
                                record.report(&self.service, &progress)?;
                            }
                            let is_drill = matches!(step.action, Action::Drill(_));
                            let longest = if is_drill { DRILL_PACE } else { PACE.1 };
                            return Ok((attempt.began.elapsed() / 4).clamp(PACE.0, longest));
                        }
                    }
                }
            }
        }
        record.write(&self.service, &jobs).map(|()| Duration::ZERO)
    }
}

/// Why the step of another node has failed, if that node has been silent for too long.
fn silence(
    job: &Job,
    step: &Step,
    (node, is_member): (&str, bool),
    time: Duration,
) -> Option<String> {
    let seconds = time.as_secs();
    if is_member && step.action != Action::Restart {
        let advice = "see 'systemctl status wolfpack-jobs' there";
        return (time >= SILENCE)
            .then(|| format!("node '{node}' has not answered for {seconds} s; {advice}"));
    }
    (time >= reboot_timeout(job))
        .then(|| format!("node '{node}' has not returned within {seconds} s"))
}

#[cfg(test)]
mod tests;
