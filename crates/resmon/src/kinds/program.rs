//! Stops resources that need a program to stop them, such as agents and scripts. Processes that
//! were started for the resource are terminated too, whatever the program reports.
//!
//! If the program can no longer run, because it or its interpreter is gone, a resource whose work
//! was done by processes counts as stopped once they have exited. A resource that never had
//! processes is a mount, an address, or work under a daemon. Its state is unknown, so it counts as
//! running.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use wolfpack_host::boottime;
use wolfpack_resource::kind::{Fault, Terminator};
use wolfpack_supervision::action::{Action, Keep, Outcome};
use wolfpack_supervision::cgroup::Cgroup;
use wolfpack_supervision::launch;
use wolfpack_supervision::ledger::Entry;
use wolfpack_supervision::processes::Processes;
use wolfpack_types::monitor::ResourceSpec;
use wolfpack_types::{Instant, ResourceId};

use super::{Context, KILL_TIMEOUT, lock};

/// How long the program may take to end the resource in order, and how long once all its processes are
/// dead: both together stay below the time after which the service asks again.
const ORDERLY: Duration = Duration::from_secs(10);
const AFTER_KILL: Duration = Duration::from_secs(10);

/// The same where a call was overtaken: the monitor gives itself up if that takes too long.
const HURRIED: Duration = Duration::from_secs(4);

/// An overtaken call is followed by a second terminate within this time.
const HURRY: Duration = Duration::from_secs(15);

/// Ends the resource. Shared with the calls that it overtakes.
pub(super) struct End {
    resource: ResourceId,
    how: Mutex<How>,
    /// One at a time; holds until when there is hurry.
    hurry: Mutex<Instant>,
    /// Something was started since the last end.
    touched: AtomicBool,
    /// A program acts on the resource now.
    busy: AtomicBool,
    /// Its work is in processes of its own: some were there when it was online.
    own_processes: AtomicBool,
    /// Nobody waits for an orderly end any more: all its processes have been killed, and others may start it.
    at_once: bool,
    /// Of the latest action, if that has failed.
    output: Mutex<Option<String>>,
}

#[derive(Clone, Default)]
struct How {
    /// None: there are only processes to end.
    action: Option<Action>,
    cgroup: Option<Cgroup>,
}

impl End {
    /// Of a resource for which nothing was started.
    pub(super) fn new(resource: ResourceId) -> Self {
        Self {
            resource,
            how: Mutex::default(),
            hurry: Mutex::new(Instant(0)),
            touched: AtomicBool::new(false),
            busy: AtomicBool::new(false),
            own_processes: AtomicBool::new(false),
            at_once: false,
            output: Mutex::default(),
        }
    }

    /// For the guard, which clears up: with force from the beginning.
    pub(super) fn at_once(mut self) -> Self {
        self.at_once = true;
        self
    }

    /// Of a ledger entry: something may run.
    pub(super) fn of_entry(entry: &Entry, action: Action, cgroup: Option<Cgroup>) -> Self {
        let end = Self::new(entry.resource);
        end.own_processes.store(entry.own_processes, Ordering::SeqCst);
        end.set(action, cgroup);
        end.touched.store(true, Ordering::SeqCst);
        end
    }

    /// How it is to be ended from now on.
    pub(super) fn set(&self, action: Action, cgroup: Option<Cgroup>) {
        *lock(&self.how) = How { action: Some(action), cgroup };
    }

    pub(super) fn has_cgroup(&self) -> bool {
        lock(&self.how).cgroup.is_some()
    }

    /// Something is about to be started, or was found running.
    pub(super) fn touch(&self) {
        self.touched.store(true, Ordering::SeqCst);
    }

    /// It is online: looks where its work is, and has it recorded.
    pub(super) fn look(&self, context: &Context, spec: &ResourceSpec) {
        let processes = self.processes(&lock(&self.how));
        let own = !processes.are_absent() && processes.any();
        self.own_processes.store(own, Ordering::SeqCst);
        if let Some(Err(e)) = own.then(|| context.record_processes(spec)) {
            tracing::warn!(resource = spec.name, "cannot record that it has processes: {e}");
        }
    }

    fn processes(&self, how: &How) -> Processes {
        Processes::new(self.resource, None, how.cgroup.clone())
    }

    /// Runs a program that acts on the resource.
    pub(super) fn act(
        &self,
        action: &Action,
        go_on: &dyn Fn() -> Result<(), Fault>,
    ) -> Result<Outcome, Fault> {
        let cgroup = lock(&self.how).cgroup.clone();
        self.busy.store(true, Ordering::SeqCst);
        let outcome = action.run(cgroup.as_ref(), Keep::End, go_on);
        self.busy.store(false, Ordering::SeqCst);
        let failed = outcome.as_ref().ok().filter(|outcome| outcome.status != Some(0));
        *lock(&self.output) = failed.map(Outcome::text);
        outcome
    }

    pub(super) fn last_output(&self) -> Option<String> {
        lock(&self.output).clone()
    }

    /// The resource's program says that it has ended: what still runs of it is ended hard.
    pub(super) fn ended(&self) -> Result<(), Fault> {
        let how = lock(&self.how).clone();
        match how.cgroup.as_ref().filter(|c| self.processes(&how).are_absent() && c.kill().is_ok())
        {
            Some(cgroup) => cgroup.remove(),
            None => self.kill(&how)?,
        }
        self.touched.store(false, Ordering::SeqCst);
        Ok(())
    }

    fn kill(&self, how: &How) -> Result<(), Fault> {
        self.processes(how)
            .kill(boottime() + KILL_TIMEOUT)
            .map_err(|left| Fault(format!("SIGKILL did not stop {}", left.join(", "))))
    }
}

impl Terminator for End {
    fn terminate(&self) -> Result<(), Fault> {
        let mut hurry = lock(&self.hurry);
        if !self.touched.swap(false, Ordering::SeqCst) {
            return Ok(());
        }
        let how = lock(&self.how).clone();
        if self.busy.load(Ordering::SeqCst) {
            *hurry = boottime() + HURRY;
        }
        // First in order, then with force: what holds a mount or a port is dead then.
        let rounds = match boottime() < *hurry {
            _ if self.at_once => &[(true, AFTER_KILL)][..],
            true => &[(true, HURRIED)],
            false => &[(false, ORDERLY), (true, AFTER_KILL)],
        };
        let mut outcome = Ok(());
        for &(force, limit) in rounds {
            outcome = if force { self.kill(&how) } else { Ok(()) };
            let killed = force && outcome.is_ok();
            outcome = outcome.and_then(|()| match end_with(self, &how, limit, force) {
                Ok(()) => Ok(()),
                Err(Failure::NotRun(why))
                    if killed && self.own_processes.load(Ordering::SeqCst) =>
                {
                    tracing::warn!(
                        resource = %self.resource,
                        "it counts as stopped, because none of its processes is left; its stop \
                         program could not run: {why}"
                    );
                    Ok(())
                }
                Err(Failure::NotRun(why) | Failure::Failed(why)) => Err(why),
            });
            if outcome.is_ok() {
                // What the program has left, and itself if it forked.
                outcome = self.kill(&how);
                break;
            }
        }
        if outcome.is_err() {
            self.touched.store(true, Ordering::SeqCst);
        }
        outcome
    }
}

/// Why a program has not ended a resource.
enum Failure {
    /// It could do nothing at all: it, or something that it needs, is not there.
    NotRun(Fault),
    Failed(Fault),
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Self::Failed(fault)
    }
}

fn end_with(end: &End, how: &How, limit: Duration, force: bool) -> Result<(), Failure> {
    let Some(action) = &how.action else { return Ok(()) };
    launch::startable(&action.program).map_err(Failure::NotRun)?;
    action.process.user.as_deref().map(launch::user).transpose().map_err(Failure::NotRun)?;
    let action = action.within(limit).for_ending();
    let action = if force { action.with_force() } else { action };
    let cgroup = how.cgroup.as_ref();
    let run = |action: &Action| action.run(cgroup, Keep::End, &|| Ok(()));
    let mut outcome = run(&action)?;
    // An agent that does not stop what is promoted (OCF) wants it demoted first.
    if outcome.status == Some(8) {
        run(&Action { arguments: vec!["demote".into()], ..action.clone() })?;
        outcome = run(&action)?;
    }
    match outcome.status {
        // 7: it does not run (OCF and LSB).
        Some(0 | 7) => Ok(()),
        Some(status) => {
            // Only the guard's reasons stay in the journal. A monitor's reach every viewer.
            let output = if end.at_once { format!(": {}", outcome.line()) } else { String::new() };
            *lock(&end.output) = Some(outcome.text());
            let why = Fault(format!("{} failed with status {status}{output}", action.named()));
            // 5: something that it needs is not installed (OCF and LSB).
            Err(if status == 5 { Failure::NotRun(why) } else { Failure::Failed(why) })
        }
        None => Err(Failure::Failed(Fault(format!("{} was killed by a signal", action.named())))),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use wolfpack_supervision::ledger::Held;
    use wolfpack_types::{Guid, Incarnation, NodeId, NodeInc};

    use super::*;

    /// As an agent that has another daemon run something: it asks politely first, unless it is to use force.
    #[test]
    fn an_agent_is_told_its_time_and_when_to_use_force() {
        let dir = tempfile::tempdir().unwrap();
        let said = dir.path().join("said");
        let script = "echo $OCF_RESKEY_CRM_meta_timeout $OCF_RESKEY_force_stop >> $SAID; \
                      test -n \"$OCF_RESKEY_force_stop\"";
        let action = Action {
            program: "/bin/sh".into(),
            arguments: vec!["-c".into(), script.into()],
            environment: BTreeMap::from([
                ("OCF_RESKEY_CRM_meta_timeout".into(), "90000".into()),
                ("SAID".into(), said.display().to_string()),
            ]),
            timeout: Duration::from_secs(90),
            inside: false,
            process: Default::default(),
        };
        let instance = NodeInc::new(NodeId::new(1).unwrap(), Incarnation(1));
        let resource = ResourceId(Guid(u128::from(std::process::id()) << 64 | 0xf0_4ce));
        let held = Held::Program { end: action.clone(), cgroup: None };
        let entry = Entry::new(instance, resource, "guest", held);
        let took = |end: End| {
            end.terminate().unwrap();
            let text = std::fs::read_to_string(&said).unwrap();
            std::fs::remove_file(&said).unwrap();
            text
        };
        assert_eq!(took(End::of_entry(&entry, action.clone(), None)), "10000\n10000 1\n");
        assert_eq!(took(End::of_entry(&entry, action, None).at_once()), "10000 1\n");
    }
}
