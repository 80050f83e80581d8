//! Virtual Machine: a transient domain of libvirt. It is made paused, and runs only once the ledger has
//! its control group. So the guard freezes or kills it like a unit, also while libvirt hangs.

use std::fs::{self, File};
use std::io::Write;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use wolfpack_diskarb::gate::stand_in;
use wolfpack_guests::files::{DAEMON, FAILURE, Files};
use wolfpack_guests::handover::{self, Step};
use wolfpack_guests::stored::{Stored, new_record};
use wolfpack_guests::{VIRSH_OPTIONS, storage};
use wolfpack_os::boottime;
use wolfpack_resource::kind::{Authority, Fault, Progress, ResourceType, Terminator};
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::guest::Stage;
use wolfpack_types::kinds::virtual_machine::{self, GuestProperties};
use wolfpack_types::monitor::{Obstacle, OnlineMode, ResourceSpec};
use wolfpack_types::{Instant, Rules};

use super::Context;
use super::program;
use crate::action::{Action, Keep};
use crate::cgroup::Cgroup;
use crate::ledger::Held;
use crate::{sys, tree};

const LOOK: Duration = Duration::from_millis(20);
/// The ending of the file that exists from the end of a receipt until the guest runs.
const UNRESUMED: &str = "unresumed";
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
    /// What is wrong with its state in libvirt.
    state: Option<String>,
    /// Of its last migration, while that is recent.
    failure: Option<String>,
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
fn patiently<T>(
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
        // Killing the control group is all: libvirt forgets a transient domain by itself.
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

    fn start(&mut self, authority: &dyn Authority) -> Result<(), Fault> {
        let (files, domain) = (self.files.clone(), self.properties.domain.clone());
        if let Some(path) = storage::without_gate(&domain).filter(|_| !self.properties.is_shared) {
            return Err(format!("{path} is missing, or on no disk of the cluster; if all nodes share it, set storage=shared").into());
        }
        let timeout = Duration::from_millis(self.spec.policy.pending_timeout_ms.into());
        let virsh =
            |arguments: &[&str]| virsh(arguments, timeout, &|| authority.remaining().map(drop));
        let _lock = patiently(authority, || files.lock().map_err(fault))?;
        let stored = Stored::new(&self.context.setup.config.run_dir, &files.id);
        let (record, claim) = (
            patiently(authority, || Ok(stored.record().ok()))?,
            new_record(Stage::Runs).map_err(fault)?,
        );
        let receipt =
            files.receipt().filter(|_| files.qemu().is_some() && files.has_disks_of(&domain));
        let saved = storage::saved_memory(&domain).unwrap_or_default();
        for step in handover::start(&Rules::ALL, &record, receipt) {
            authority.remaining()?;
            tracing::info!(resource = self.spec.name, "start: {step:?}");
            match step {
                Step::Claim => {
                    let claimed =
                        patiently(authority, || Ok(stored.replace(&record, &claim).ok()))?;
                    claimed.then_some(()).ok_or("another node has changed its record meanwhile")?;
                }
                Step::Discard => {
                    files.discard(|arguments| virsh(arguments).map_err(|e| e.0)).map_err(fault)?;
                    files
                        .expect(&domain.name, claim.number)
                        .and_then(|()| files.note_disks(&domain))
                        .map_err(fault)?;
                    // libvirt may not have noticed yet that a former one was killed.
                    let _ = virsh(&["destroy", &domain.name]);
                }
                Step::Connect => storage::raw_devices(&domain)
                    .try_for_each(|(n, disk)| stand_in::connect(&files.id, n, disk))
                    .map_err(fault)?,
                Step::Create => {
                    let devices = storage::raw_devices(&domain)
                        .map(|(n, _)| (n, stand_in::path(&files.id, n).display().to_string()));
                    let text =
                        domain.with_devices(&Vec::from_iter(devices), Some(self.spec.id.0.0));
                    virsh(&["create", "--paused", &files.write("xml", &text).map_err(fault)?])?;
                }
                Step::Restore => drop(virsh(&["restore", "--paused", &saved])?),
                Step::Enlist => {
                    self.enlist()?;
                    files.forget(FAILURE);
                    files.write(UNRESUMED, "").map_err(fault)?;
                    fs::remove_file(files.path("receipt")).map_err(fault)?;
                    // Mostly there is none.
                    let _ = fs::remove_file(&saved);
                }
                Step::Resume => {
                    virsh(&["resume", &self.name()]).map(|_| files.forget(UNRESUMED))?
                }
            }
        }
        Ok(())
    }

    fn runs(&mut self) -> bool {
        self.qemu.take_if(|(process, _)| !tree::runs(*process));
        self.qemu.is_some()
    }
}

impl ResourceType for VirtualMachine {
    fn online(&mut self, mode: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        (self.stop_by, self.state) = (None, None);
        let is_there = mode == OnlineMode::Restore
            && self.files.receipt().is_none()
            && self.files.qemu().is_some();
        let outcome = if is_there { self.attach(authority) } else { self.start(authority) };
        self.is_blocked =
            outcome.as_ref().is_err_and(|why| why.0.contains("another process using the image"));
        outcome.and_then(|()| authority.remaining().map(drop))
    }

    fn obstacle(&self) -> Option<Obstacle> {
        self.is_blocked.then_some(Obstacle::Everywhere)
    }

    fn offline(&mut self, _: &dyn Authority) -> Result<(), Fault> {
        self.stop_by = Some(boottime() + self.properties.stop_timeout);
        Ok(())
    }

    fn proceed(&mut self, _: &dyn Authority) -> Result<Progress, Fault> {
        let Some(stop_by) = self.stop_by else { return Ok(Progress::Done) };
        if self.runs() {
            let is_late = boottime() >= stop_by;
            // If libvirt does not answer, QEMU is killed in the end.
            let _ = virsh(
                &[if is_late { "destroy" } else { "shutdown" }, &self.name()],
                BRIEF,
                &|| Ok(()),
            );
            if !is_late {
                return Ok(Progress::Pending { again: PRESS_AGAIN.min(stop_by.since(boottime())) });
            }
            tracing::warn!(
                resource = self.spec.name,
                "it has not shut down within its stop_timeout_ms, and is switched off"
            );
        }
        self.end.terminate().map(|()| Progress::Done)
    }

    fn looks_alive(&mut self) -> Result<(), Fault> {
        if !self.runs() && !self.files.is_locked() {
            return Err(format!(
                "its QEMU has ended; see /var/log/libvirt/qemu/{}.log",
                self.name()
            )
            .into());
        }
        if self.state.is_some() { self.is_alive() } else { Ok(()) }
    }

    /// A guest that is paused for a full disk goes on when there is room, and a restart would lose its memory.
    fn is_alive(&mut self) -> Result<(), Fault> {
        self.state = None;
        self.looks_alive()?;
        match virsh(&["domstate", "--reason", &self.name()], BRIEF, &|| Ok(())) {
            _ if self.files.is_locked() => {}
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
            is_alone.then(|| "wolfpack-guests does not run, so a planned move would wait".into())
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
