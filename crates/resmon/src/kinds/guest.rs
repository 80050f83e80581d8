//! Virtual Machine: a domain of libvirt. It is made paused, and runs only once the ledger has
//! its control group. So the guard freezes or kills it like a unit, also while libvirt hangs.

use std::fs::{self, File};
use std::io::Write;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use wolfpack_admin::api::{NodeState, Reply, Request};
use wolfpack_admin::guest::{Record, Stage};
use wolfpack_diskarb::gate::stand_in;
use wolfpack_guests::files::{
    DAEMON, FAILURE, FOREIGN, Files, HALT_MAX, MEMORY, RESUMED, REVERT, REVERTED, UNRESUMED,
};
use wolfpack_guests::handover::{self, Step};
use wolfpack_guests::stored::{Stored, ask, new_record};
use wolfpack_guests::{UNFIT, VIRSH_OPTIONS, power, socket, storage};
use wolfpack_host::boottime;
use wolfpack_kinds::virtual_machine::{self, GuestProperties};
use wolfpack_resource::kind::{Authority, Fault, Progress, ResourceType, Terminator};
use wolfpack_supervision::action::{Action, Keep};
use wolfpack_supervision::cgroup::Cgroup;
use wolfpack_supervision::ledger::Held;
use wolfpack_supervision::{sys, tree};
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::monitor::{Obstacle, OnlineMode, ResourceSpec};
use wolfpack_types::{Instant, Rules};

use super::{Context, program};

const LOOK: Duration = Duration::from_millis(20);
/// For a question to libvirt.
const BRIEF: Duration = Duration::from_secs(10);
/// A guest that is still booting misses the power button.
const PRESS_AGAIN: Duration = Duration::from_secs(5);

pub(super) fn open(
    spec: ResourceSpec,
    context: Arc<Context>,
) -> Result<Box<dyn ResourceType>, Fault> {
    let files = Files::new(&context.setup.config.run_dir, &spec.id.to_string());
    Ok(Box::new(VirtualMachine {
        properties: virtual_machine::read(&spec.properties).map_err(fault)?,
        end: Arc::new(End { processes: program::End::new(spec.id), files: files.clone() }),
        files,
        spec,
        context,
        qemu: None,
        stop_by: None,
        is_blocked: false,
        is_unfit: false,
        ending: None,
        state: None,
        failure: None,
    }))
}

struct VirtualMachine {
    spec: ResourceSpec,
    properties: GuestProperties,
    context: Arc<Context>,
    files: Files,
    end: Arc<End>,
    qemu: Option<(tree::ProcessId, OwnedFd)>,
    stop_by: Option<Instant>,
    /// A file server still has the locks of a lost node.
    is_blocked: bool,
    is_unfit: bool,
    /// Of a QEMU that has ended by itself.
    ending: Option<Ending>,
    /// What is wrong with its state in libvirt.
    state: Option<String>,
    /// Of its last migration, while that is recent.
    failure: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Crash,
    /// From inside, or by libvirt's tools.
    Shutdown,
    /// The same, and its group is about to be taken offline.
    StaysOff(Instant),
}

struct End {
    processes: program::End,
    files: Files,
}

impl Terminator for End {
    fn terminate(&self) -> Result<(), Fault> {
        self.processes.ended()?;
        stand_in::remove(&self.files.id).map_err(fault)
    }
}

fn fault(error: impl std::error::Error) -> Fault {
    Fault::of(&error)
}

fn virsh(
    arguments: &[&str],
    timeout: Duration,
    go_on: &dyn Fn() -> Result<(), Fault>,
) -> Result<String, Fault> {
    let outcome = Action::tool("virsh", &[&VIRSH_OPTIONS, arguments].concat(), timeout).run(
        None,
        Keep::End,
        go_on,
    )?;
    if outcome.status == Some(0) {
        Ok(outcome.line())
    } else {
        Err(Fault(outcome.line().replace("error: ", "")))
    }
}

/// Waits out a regroup, or `wolfpack-guests`.
fn with_retries<T>(
    authority: &dyn Authority,
    attempt: impl Fn() -> Result<Option<T>, Fault>,
) -> Result<T, Fault> {
    loop {
        match attempt()? {
            Some(done) => return Ok(done),
            None => authority.wait(LOOK)?,
        }
    }
}

impl VirtualMachine {
    fn name(&self) -> String {
        self.files.domain().unwrap_or_else(|| self.properties.domain.name.clone())
    }

    /// Puts QEMU into the ledger, and watches it.
    fn enlist(&mut self) -> Result<(), Fault> {
        let process = self.files.qemu().and_then(tree::process).ok_or("its QEMU has ended")?.id;
        let cgroup = match Cgroup::of_guest(process.pid) {
            Some(cgroup) => cgroup,
            None => {
                let own = self
                    .context
                    .cgroup_of(&self.spec)?
                    .ok_or("it needs control groups of version 2")?;
                File::from(own.procs_file().map_err(fault)?)
                    .write_all(process.pid.to_string().as_bytes())
                    .map_err(fault)?;
                own
            }
        };
        // Killing the control group is all: libvirt cleans up by itself.
        let end = Action::tool("true", &[], BRIEF);
        self.end.processes.set(end.clone(), Some(cgroup.clone()));
        self.context.record(&self.spec, Held::Program { end, cgroup: Some(cgroup) })?;
        self.qemu = Some((process, sys::pidfd_open(process.pid).map_err(fault)?));
        Ok(())
    }

    /// Takes over from a former monitor, which may have died at the last step of a start.
    fn attach(&mut self, authority: &dyn Authority) -> Result<(), Fault> {
        self.enlist()?;
        if self.files.read(UNRESUMED).is_some() {
            // It may run already. One that stays paused becomes a concern.
            let _ = virsh(&["resume", &self.name()], BRIEF, &|| authority.remaining().map(drop));
            self.files.forget(UNRESUMED);
        }
        Ok(())
    }

    /// Runs a command of `wolfpack-guests`, which keeps that work out of the guard's locked memory.
    fn helper(
        &mut self,
        command: &str,
        timeout: Duration,
        go_on: &dyn Fn() -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let program = std::env::current_exe().map_err(fault)?.with_file_name("wolfpack-guests");
        let arguments = [
            "--run-dir",
            &self.context.setup.config.run_dir.to_string_lossy(),
            command,
            &self.files.id,
        ];
        let outcome = Action::tool(&program.to_string_lossy(), &arguments, timeout).run(
            None,
            Keep::End,
            go_on,
        )?;
        self.is_unfit = outcome.status == Some(UNFIT.into());
        if outcome.status == Some(0) { Ok(()) } else { Err(Fault(outcome.line())) }
    }

    /// The next owner must get what the guest has last written. But a stop needs neither quorum nor libvirt.
    fn record(&mut self) {
        if let Err(why) = self.helper("record", BRIEF, &|| Ok(())) {
            tracing::warn!(
                resource = self.spec.name,
                "its last changes may not be recorded: {why}"
            );
        }
    }

    /// Reads the properties that need no boot. Without an answer, those of the start apply.
    fn refresh(&mut self) {
        let asked = Request::ResourceStatus { resource: Some(self.spec.name.clone()) };
        if let Ok(Reply::Resources { mut resources }) =
            ask(&self.context.setup.config.run_dir, &asked)
            && let Some(own) = resources.pop().filter(|own| own.id == self.files.id)
            && let Ok(new) = virtual_machine::read(&own.properties)
        {
            (self.properties.stop_timeout, self.properties.stays_off, self.spec.group) =
                (new.stop_timeout, new.stays_off, own.group);
        }
    }

    fn replace(
        &self,
        authority: &dyn Authority,
        former: &Record,
        new: &Record,
    ) -> Result<(), Fault> {
        let config = &self.context.setup.config;
        let stored = Stored::new(&config.run_dir, &self.files.id);
        let is_replaced =
            with_retries(authority, || Ok(stored.replace(former, new, &config.name).ok()))?;
        Ok(is_replaced.then_some(()).ok_or("another node has changed its record meanwhile")?)
    }

    /// Whether the memory was saved by another node, which could take it back.
    fn has_source(&self) -> bool {
        let source = self.files.read(FOREIGN);
        matches!(ask(&self.context.setup.config.run_dir, &Request::NodeStatus),
            Ok(Reply::Nodes { nodes }) if nodes.iter().any(|n| Some(&n.name) == source.as_ref() && n.state == NodeState::Up))
    }

    fn start(&mut self, authority: &dyn Authority) -> Result<(), Fault> {
        let files = self.files.clone();
        let _lock = with_retries(authority, || files.lock().map_err(fault))?;
        let stored = Stored::new(&self.context.setup.config.run_dir, &files.id);
        let record = with_retries(authority, || Ok(stored.record().ok()))?;
        let claim = new_record(Stage::Runs).map_err(fault)?;
        let receipt = if files.qemu().is_some() && files.has_disks_of(&self.properties.domain) {
            files.receipt()
        } else {
            None
        };
        [FOREIGN, MEMORY, RESUMED].into_iter().for_each(|ending| files.forget(ending));
        for step in handover::start(&Rules::ALL, &record, receipt) {
            authority.remaining()?;
            tracing::info!(resource = self.spec.name, "start: {step:?}");
            let Err(why) = self.take(step, (&record, &claim), authority) else { continue };
            if handover::may_return(&Rules::ALL, &record, step) && self.has_source() {
                self.replace(authority, &claim, &Record { stage: Stage::Saved, ..claim })?;
                self.is_unfit = true;
            }
            return Err(why);
        }
        Ok(())
    }

    fn take(
        &mut self,
        step: Step,
        (record, claim): (&Record, &Record),
        authority: &dyn Authority,
    ) -> Result<(), Fault> {
        let files = self.files.clone();
        let domain = &self.properties.domain;
        let timeout = Duration::from_millis(self.spec.policy.pending_timeout_ms.into());
        let go_on = || authority.remaining().map(drop);
        let virsh = |arguments: &[&str]| virsh(arguments, timeout, &go_on);
        match step {
            Step::Claim => self.replace(authority, record, claim)?,
            Step::Discard => {
                files.discard(|arguments| virsh(arguments).map_err(|e| e.0)).map_err(fault)?;
                files
                    .expect(&domain.name, claim.number)
                    .and_then(|()| files.note_disks(domain))
                    .map_err(fault)?;
                // libvirt may not have noticed yet that a former one was killed.
                let _ = virsh(&["destroy", &domain.name]);
            }
            Step::Connect => storage::raw_devices(domain)
                .try_for_each(|(n, disk)| stand_in::connect(&files.id, n, disk))
                .map_err(fault)?,
            Step::Create => {
                self.helper("prepare-boot", timeout, &go_on)?;
                if let Some(snapshot) = files.read(REVERT)
                    && files.is_taken(REVERT)
                {
                    files.forget(REVERT);
                    let done =
                        virsh(&["snapshot-revert", "--paused", "--", &self.name(), &snapshot]);
                    files
                        .write(REVERTED, done.as_ref().err().map_or("", |why| &why.0))
                        .map_err(fault)?;
                    return done.map(drop);
                }
                virsh(&["start", "--paused", "--force-boot", &self.name()])?;
            }
            Step::Restore => {
                self.helper("prepare-restore", timeout, &go_on)?;
                virsh(&["restore", "--paused", &files.read(MEMORY).unwrap_or_default()])?;
            }
            Step::Enlist => {
                self.enlist()?;
                files.forget(FAILURE);
                files.write(UNRESUMED, "").map_err(fault)?;
                fs::remove_file(files.path("receipt")).map_err(fault)?;
                // Mostly there is none.
                let _ = files.read(MEMORY).map(fs::remove_file);
            }
            Step::Resume => {
                let name = self.name();
                if socket::resume(&name).is_err()
                    && let Err(why) = virsh(&["resume", &name])
                    && !virsh(&["domstate", &name])?.starts_with("running")
                {
                    return Err(why);
                }
                fs::rename(files.path(UNRESUMED), files.path(RESUMED)).map_err(fault)?;
            }
        }
        Ok(())
    }

    /// Asks libvirt why QEMU has ended, which it knows a moment later.
    fn find_ending(&mut self) -> Ending {
        let until = boottime() + BRIEF / 2;
        let state = loop {
            match virsh(&["domstate", "--reason", &self.name()], BRIEF / 2, &|| Ok(())) {
                Ok(state) if !state.starts_with("shut off") && boottime() < until => {
                    std::thread::sleep(LOOK)
                }
                state => break state.unwrap_or_default(),
            }
        };
        self.record();
        if !["shut off (shutdown)", "shut off (destroyed)", "shut off (from snapshot)"]
            .contains(&state.trim())
        {
            return Ending::Crash;
        }
        self.refresh();
        let offline = Request::GroupOffline { group: self.spec.group.clone() };
        if self.properties.stays_off
            && !self.files.is_taken(REVERT)
            && ask(&self.context.setup.config.run_dir, &offline).is_ok()
        {
            Ending::StaysOff(boottime() + BRIEF)
        } else {
            Ending::Shutdown
        }
    }

    fn runs(&mut self) -> bool {
        self.qemu.take_if(|(process, _)| !tree::runs(*process));
        self.qemu.is_some()
    }
}

impl ResourceType for VirtualMachine {
    fn online(&mut self, mode: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        (self.stop_by, self.state, self.ending, self.is_unfit) = Default::default();
        let is_there = mode == OnlineMode::Restore
            && self.files.receipt().is_none()
            && self.files.qemu().is_some();
        let outcome = if is_there { self.attach(authority) } else { self.start(authority) };
        self.is_blocked =
            outcome.as_ref().is_err_and(|why| why.0.contains("another process using the image"));
        outcome.and_then(|()| authority.remaining().map(drop))
    }

    fn unfit(&self) -> bool {
        self.is_unfit
    }

    fn is_interrupted(&self) -> bool {
        self.ending.is_some_and(|ending| ending != Ending::Crash)
    }

    fn obstacle(&self) -> Option<Obstacle> {
        self.is_blocked.then_some(Obstacle::Everywhere)
    }

    fn offline(&mut self, _: &dyn Authority) -> Result<(), Fault> {
        if self.runs() {
            self.refresh();
            self.record();
        }
        self.stop_by = Some(boottime() + self.properties.stop_timeout);
        Ok(())
    }

    fn proceed(&mut self, _: &dyn Authority) -> Result<Progress, Fault> {
        let Some(stop_by) = self.stop_by else { return Ok(Progress::Done) };
        if self.runs() {
            let is_late = boottime() >= stop_by;
            // If libvirt does not answer, QEMU is killed in the end.
            let asked = virsh(
                &[if is_late { "destroy" } else { "shutdown" }, &self.name()],
                BRIEF,
                &|| Ok(()),
            );
            if is_late {
                tracing::warn!(
                    resource = self.spec.name,
                    "it has not shut down within its stop_timeout_ms, and is switched off"
                );
            } else if asked.is_ok() || !power::press(&self.name()).unwrap_or(false) {
                return Ok(Progress::Pending { again: PRESS_AGAIN.min(stop_by.since(boottime())) });
            }
        }
        self.end.terminate()?;
        // A migration has taken everything along, and the guest is paused until this returns.
        if !self.files.is_locked() {
            self.record();
        }
        Ok(Progress::Done)
    }

    fn looks_alive(&mut self) -> Result<(), Fault> {
        // `wolfpack-guests` may have died or hung while it had QEMU wait.
        self.files.release(HALT_MAX);
        if !self.runs() && !self.files.is_locked() {
            let ending = self.ending.unwrap_or_else(|| self.find_ending());
            return match *self.ending.insert(ending) {
                Ending::StaysOff(until) if boottime() < until => Ok(()),
                Ending::Crash => Err(format!(
                    "its QEMU has ended; see /var/log/libvirt/qemu/{}.log",
                    self.name()
                )
                .into()),
                _ => Err("the guest was shut down".into()),
            };
        }
        if self.state.is_some() { self.is_alive() } else { Ok(()) }
    }

    /// A guest that is paused for a full disk goes on when there is room, and a restart would lose its memory.
    fn is_alive(&mut self) -> Result<(), Fault> {
        self.state = None;
        self.looks_alive()?;
        match virsh(&["domstate", "--reason", &self.name()], BRIEF, &|| Ok(())) {
            _ if self.files.is_locked() || !self.runs() => {}
            Ok(state) if state.starts_with("running") => {}
            Ok(state) if state.starts_with("crashed") => {
                return Err(format!("the guest has {state}").into());
            }
            Ok(state) => self.state = Some(format!("the guest is {state}; see 'virsh resume'")),
            Err(_) => {
                self.state = Some("libvirt does not answer, so the guest cannot migrate".into())
            }
        }
        Ok(())
    }

    fn news(&mut self) -> Vec<String> {
        let known = std::mem::replace(&mut self.failure, self.files.read(FAILURE));
        Vec::from_iter(self.failure.clone().filter(|_| self.failure != known))
    }

    fn concerns(&self) -> Vec<Concern> {
        let is_alone = !Files::new(&self.context.setup.config.run_dir, DAEMON).is_locked();
        ConcernKind::Other.of(self.state.clone().or_else(|| self.failure.clone()).or_else(|| {
            is_alone.then(|| "wolfpack-guests does not run, so changes are not recorded and a switchover would wait".into())
        }))
    }

    fn terminator(&self) -> Arc<dyn Terminator> {
        Arc::clone(&self.end) as Arc<dyn Terminator>
    }

    fn watch(&self) -> Option<BorrowedFd<'_>> {
        self.qemu.as_ref().map(|(_, fd)| fd.as_fd())
    }

    fn watch_changes(&self) -> bool {
        true
    }
}
