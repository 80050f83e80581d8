//! Generic Application: a program that runs while its resource is online.
//!
//! It starts in its own session and, where available, its own cgroup, with a minimal environment
//! that names its resource. Its output is passed on to the guard's. It survives its monitor: a new
//! monitor attaches to it by process id and start time.
//!
//! Some programs delegate their work to a daemon (`docker run`). Killing them would not stop that
//! work, and its state would then be unknown, so they are asked to exit and waited for.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::Signal;
use wolfpack_host::boottime;
use wolfpack_kinds::generic_application::{self, ApplicationProperties};
use wolfpack_resource::kind::{Authority, Fault, ResourceType, Terminator};
use wolfpack_supervision::action::PATH;
use wolfpack_supervision::cgroup::Cgroup;
use wolfpack_supervision::daemons::{self, Work};
use wolfpack_supervision::launch::{self, Started};
use wolfpack_supervision::ledger::{self, Held};
use wolfpack_supervision::output::Output;
use wolfpack_supervision::processes::{Processes, births};
use wolfpack_supervision::sys;
use wolfpack_supervision::tree::{self, ProcessId};
use wolfpack_types::ResourceId;
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::monitor::{OnlineMode, ResourceSpec};

use super::checked::{self, HealthCheck};
use super::{Context, KILL_TIMEOUT, lock};

/// How often an application that is being ended is looked at.
const LOOK: Duration = Duration::from_millis(5);

/// How long one attempt to end waits for a client whose work is a daemon's; others follow.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(4);

/// Opens a resource.
///
/// # Errors
/// Its properties are wrong.
pub(super) fn open(
    spec: ResourceSpec,
    context: Arc<Context>,
) -> Result<Box<dyn ResourceType>, Fault> {
    let properties = generic_application::read(&spec.properties).map_err(|e| Fault::of(&e))?;
    let check = properties.check.clone();
    let check =
        check.map(|check| HealthCheck::new(check, &spec, &context, &properties.environment));
    Ok(checked::with(check, Box::new(GenericApplication::new(spec, properties, context))))
}

/// One application.
pub(super) struct GenericApplication {
    spec: ResourceSpec,
    properties: ApplicationProperties,
    context: Arc<Context>,
    end: Arc<End>,
    running: Option<Running>,
    output: Option<Output>,
    unfit: bool,
}

/// The first process.
struct Running {
    pid: i32,
    pidfd: OwnedFd,
    /// Ours to reap; none if a former monitor started it.
    child: Option<Started>,
}

/// Ends the application's processes.
pub(super) struct End {
    resource: ResourceId,
    processes: Mutex<Processes>,
    /// The program, where a daemon does its work.
    client: Option<String>,
}

impl End {
    pub(super) fn new(
        resource: ResourceId,
        first: Option<ProcessId>,
        cgroup: Option<Cgroup>,
        client: Option<String>,
    ) -> Self {
        Self { resource, processes: Mutex::new(Processes::new(resource, first, cgroup)), client }
    }

    fn set(&self, first: Option<ProcessId>, cgroup: Option<Cgroup>) {
        *lock(&self.processes) = Processes::new(self.resource, first, cgroup);
    }

    fn processes(&self) -> Processes {
        lock(&self.processes).clone()
    }

    /// Has a client pass on that the work is to end: as long as it lives, that has not ended.
    fn wait_for(&self, client: &str) -> Result<(), Fault> {
        let processes = self.processes();
        let until = boottime() + CLIENT_TIMEOUT;
        processes.signal(Signal::SIGTERM);
        while processes.any() {
            if boottime() >= until {
                return Err(Fault(format!(
                    "'{client}' is still waiting for its work, which would continue if '{client}' \
                     were killed: stop it manually ('{client} ps', '{client} kill')"
                )));
            }
            std::thread::sleep(LOOK);
        }
        Ok(())
    }
}

impl Terminator for End {
    fn terminate(&self) -> Result<(), Fault> {
        if let Some(client) = &self.client {
            self.wait_for(client)?;
        }
        self.processes()
            .kill(boottime() + KILL_TIMEOUT)
            .map_err(|left| Fault(format!("SIGKILL did not stop {}", left.join(", "))))
    }
}

impl GenericApplication {
    pub(super) fn is_at_work(&self) -> bool {
        self.context.is_at_work(self.spec.id)
    }

    pub(super) fn new(
        spec: ResourceSpec,
        properties: ApplicationProperties,
        context: Arc<Context>,
    ) -> Self {
        let client = match daemons::work(command_of(&spec)) {
            Work::Passed(client) => Some(client),
            Work::Own | Work::Lost(_) => None,
        };
        let end = Arc::new(End::new(spec.id, None, None, client));
        Self { spec, properties, context, end, running: None, output: None, unfit: false }
    }

    fn record(&self, process: Option<ProcessId>, cgroup: Option<Cgroup>) -> Result<(), Fault> {
        let client = self.end.client.clone();
        self.context.record(&self.spec, Held::Application { process, cgroup, client })
    }

    fn pipe(&self) -> PathBuf {
        self.context.setup.config.run_dir.join(format!("output/{}", self.spec.id))
    }

    fn capture(&mut self, command: &mut Command) -> std::io::Result<()> {
        let (output, theirs) = Output::create(&self.pipe())?;
        command.stdout(theirs.try_clone()?).stderr(theirs);
        self.output = Some(output);
        Ok(())
    }

    /// Attaches to what a former monitor started; false if it does not run any more.
    fn attach(&mut self) -> Result<bool, Fault> {
        let entry = self.context.ledger.get(self.spec.id).map_err(|e| Fault::of(&e))?;
        let Some(entry) = entry.filter(ledger::Entry::of_this_boot) else { return Ok(false) };
        let Held::Application { process, cgroup, .. } = entry.what else {
            return Err(Fault(format!("its record is not that of an application: {entry:?}")));
        };
        self.end.set(process, cgroup.clone());
        let Some(first) = process.filter(|p| tree::runs(*p)) else { return Ok(false) };
        let Ok(pidfd) = sys::pidfd_open(first.pid) else { return Ok(false) };
        // The number may have gone to another process before the descriptor was made.
        if !tree::runs(first) {
            return Ok(false);
        }
        self.record(process, cgroup)?;
        self.running = Some(Running { pid: first.pid, pidfd, child: None });
        self.output = match Output::attach(&self.pipe()) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => None,
            // It would block once the pipe is full.
            attached => {
                Some(attached.map_err(|e| Fault::of(&e).while_doing("reading its output"))?)
            }
        };
        tracing::info!(
            resource = self.spec.name,
            pid = first.pid,
            "attached to the running processes"
        );
        Ok(true)
    }

    fn start(&mut self, authority: &dyn Authority) -> Result<(), Fault> {
        let cgroup = self.context.cgroup_of(&self.spec)?;
        self.end.set(None, cgroup.clone());
        self.record(None, cgroup.clone())?;
        authority.remaining()?;
        let mut command = self.command()?;
        if let Err(e) = self.capture(&mut command) {
            tracing::warn!(resource = self.spec.name, "its output is only in the journal: {e}");
        }
        if let Some(tag) = cgroup.as_ref().and_then(|cgroup| cgroup.tag) {
            births::note_start(tag);
        }
        let child = launch::start(&mut command, cgroup.as_ref(), &self.properties.process)?;
        let pid = child.id();
        // Not reaped before `child` is asked, so the number is its own until then.
        let first = tree::process(pid).map(|p| p.id);
        self.end.set(first, cgroup.clone());
        let pidfd = sys::pidfd_open(pid)
            .map_err(|e| Fault::of(&e).while_doing("watching the new process"))?;
        self.running = Some(Running { pid, pidfd, child: Some(child) });
        self.record(first, cgroup)?;
        // The lease may have ended while it was started.
        authority.remaining()?;
        tracing::info!(resource = self.spec.name, pid, "started");
        Ok(())
    }

    fn command(&self) -> Result<Command, Fault> {
        let p = &self.properties;
        #[expect(clippy::disallowed_methods, reason = "this is the application")]
        let mut command = Command::new(&p.program);
        command
            .args(&p.arguments)
            .current_dir(&p.directory)
            .env_clear()
            .env("PATH", PATH)
            .env("HOME", "/root")
            .envs(self.context.marks(&self.spec))
            .stdin(Stdio::null());
        for (name, value) in &p.environment {
            command.env(name, wolfpack_supervision::secret_files::resolve(value)?.expose());
        }
        let disks = lock(&self.context.disks);
        for (name, place) in disks.get(&self.spec.group).into_iter().flatten() {
            command.env(super::disk::variable(name), place);
        }
        Ok(command)
    }

    /// How the first process ended, if it has.
    fn ended(&mut self) -> Option<String> {
        let Some(running) = &mut self.running else { return Some("it does not run".into()) };
        if !readable(running.pidfd.as_fd()) {
            return None;
        }
        let status = running.child.as_mut().and_then(|c| c.try_wait().ok().flatten());
        if status.is_some_and(|s| s.success()) && self.end.processes().any() {
            return Some(
                "it went to the background: give it its option to stay in the foreground".into(),
            );
        }
        Some(status.map_or_else(|| "its process has exited".into(), |s| format!("it exited: {s}")))
    }

    /// Until the first process ends, and where it has ended before its children, for a moment.
    fn rest(&self) {
        match self.running.as_ref().filter(|r| !readable(r.pidfd.as_fd())) {
            Some(running) => {
                let mut fds = [PollFd::new(running.pidfd.as_fd(), PollFlags::POLLIN)];
                // Interrupted: looked at again.
                let _ = poll(&mut fds, PollTimeout::try_from(LOOK).unwrap_or(PollTimeout::ZERO));
            }
            None => std::thread::sleep(LOOK),
        }
    }

    /// Reaps the first process, which has ended.
    fn forget(&mut self) {
        if let Some(mut child) = self.running.take().and_then(|r| r.child) {
            // It was killed or has ended; an error says that there is nothing to reap.
            let _ = child.wait();
        }
    }
}

fn command_of(spec: &ResourceSpec) -> &str {
    spec.properties.get("command").map_or("", String::as_str)
}

fn readable(fd: BorrowedFd<'_>) -> bool {
    poll(&mut [PollFd::new(fd, PollFlags::POLLIN)], PollTimeout::ZERO) == Ok(1)
}

impl ResourceType for GenericApplication {
    fn online(&mut self, mode: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        authority.remaining()?;
        self.forget();
        self.output = None;
        if mode == OnlineMode::Restore {
            if self.attach()? {
                return authority.remaining().map(drop);
            }
            // Its children may outlive the first process.
            self.end.terminate()?;
        }
        let work = daemons::work(command_of(&self.spec));
        self.unfit = matches!(work, Work::Lost(_));
        if let Work::Lost(why) = work {
            return Err(Fault(why));
        }
        self.start(authority)
    }

    fn unfit(&self) -> bool {
        self.unfit
    }

    fn concerns(&self) -> Vec<Concern> {
        ConcernKind::Program.of(self.running.as_ref().and_then(|r| tree::outdated(r.pid)))
    }

    fn doubt(&self) -> Option<String> {
        launch::doubt(Path::new(&self.properties.program), &self.properties.process)
    }

    fn offline(&mut self, authority: &dyn Authority) -> Result<(), Fault> {
        let processes = self.end.processes();
        let until = boottime() + self.properties.stop_timeout;
        processes.signal(Signal::SIGTERM);
        let mut late = false;
        while processes.any() && !authority.cancelled() {
            if !late && boottime() >= until {
                late = true;
                let ms = self.properties.stop_timeout.as_millis();
                let name = &self.spec.name;
                tracing::warn!(
                    resource = name,
                    "did not exit within {ms} ms after SIGTERM; raise its stop_timeout_ms"
                );
            }
            // A client is waited for as long as the resource may take.
            if late && self.end.client.is_none() {
                break;
            }
            self.rest();
        }
        self.end.terminate()?;
        self.forget();
        Ok(())
    }

    fn looks_alive(&mut self) -> Result<(), Fault> {
        self.ended().map_or(Ok(()), |how| Err(Fault(how)))
    }

    fn is_alive(&mut self) -> Result<(), Fault> {
        self.looks_alive()
    }

    fn last_output(&self) -> Option<String> {
        Some(self.output.as_ref()?.tail())
    }

    fn close(&mut self) {
        // After a terminate it is a zombie, which would keep its removed control group in the kernel.
        if let Some(mut child) = self.running.take().and_then(|running| running.child) {
            let _ = child.try_wait();
        }
        self.output.take().into_iter().for_each(Output::remove);
    }

    fn terminator(&self) -> Arc<dyn Terminator> {
        Arc::clone(&self.end) as Arc<dyn Terminator>
    }

    fn watch(&self) -> Option<BorrowedFd<'_>> {
        self.running.as_ref().map(|r| r.pidfd.as_fd())
    }
}
