//! Makes a process a job of a group. `wolfpack-jobs` runs this as root, for the user of `wolfpack if-owner`.
//!
//! A command gets a control group below the one that it is in. So it keeps the limits of its user or
//! unit, and is stopped with its session or unit too.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use wolfpack_host::{boottime, replace_file};
use wolfpack_resource::kind::Fault;
use wolfpack_supervision::action::Action;
use wolfpack_supervision::cgroup::Cgroup;
use wolfpack_supervision::ledger::{AtLeaseEnd, Entry, Held, Job, Ledger};
use wolfpack_supervision::systemd::permits::{OF_JOBS, Permits};
use wolfpack_supervision::systemd::{self, State, Unit, drop_in};
use wolfpack_supervision::tag::{DEFAULT_SLACK, Tag};
use wolfpack_supervision::tree::{self, Process};
use wolfpack_types::{Guid, ResourceId};

use super::{admits_jobs, forget, is_over, timers};

/// The guard reads every entry when the lease ends.
const JOBS_OF_A_USER_MAX: usize = 256;
/// The stop must not wait its turn at a shutdown. A transient unit is gone after its run.
const STOP: &str = r#"systemctl stop --job-mode=ignore-dependencies -- "$0" ||
    [ "$(systemctl show -P LoadState -- "$0")" = not-found ]"#;

/// `words`: the run directory, `command` or `condition`, the caller's process and user, and the
/// identities of the group's resources or the name of its instance. Returns false if the run is
/// to be skipped, because another node has made it.
///
/// # Errors
/// The guard could not fence the job, so it must not start.
pub fn admit_job(words: &[String]) -> Result<bool, Fault> {
    let [run_dir, kind, pid, user, group @ ..] = words else {
        return Err("--admit-job lacks arguments".into());
    };
    let run_dir = Path::new(run_dir);
    let user = user.parse().map_err(|e| Fault::of(&e))?;
    // Another user's process may have got the number since the caller connected.
    let is_own = fs::metadata(format!("/proc/{pid}")).is_ok_and(|about| about.uid() == user);
    let caller = match pid.parse().ok().and_then(tree::process) {
        Some(caller) if is_own => caller,
        _ => return Err("the caller has ended".into()),
    };
    let home = Cgroup::of_process(caller.id.pid)
        .ok_or("this machine has no control groups of version 2, so a job could not be stopped")?;
    let ledger = Ledger::at(&run_dir.join("ledger"));
    if kind == "command" {
        return admit(&ledger, group, &caller, user, || command(run_dir, &caller, &home))
            .map(|()| true);
    }
    let Some((unit, mut cgroup)) = starting_unit(&home)? else { return Ok(true) };
    let run = timers::Run::of(run_dir, &unit.id)?;
    if run.as_ref().is_some_and(|run| run.is_repeated) {
        return Ok(false);
    }
    cgroup.tag = tag_of_unit(run_dir, &unit)?;
    admit(&ledger, group, &caller, user, || {
        let end = Action::tool("sh", &["-c", STOP, &unit.id], Duration::from_mins(2));
        // Each run replaces the entry of the one before it.
        let [name, group] = [unit.id.clone(), group.concat()].map(|t| crc32c::crc32c(t.as_bytes()));
        let id = ResourceId(Guid(u128::from(name) << 32 | u128::from(group)));
        Ok((id, format!("job {}", unit.id), Held::Program { end, cgroup: Some(cgroup) }))
    })?;
    run.map_or(Ok(()), timers::Run::record).map(|()| true)
}

/// `place` gives the job's identity, name and processes.
pub(super) fn admit(
    ledger: &Ledger,
    group: &[String],
    caller: &Process,
    user: u32,
    place: impl FnOnce() -> Result<(ResourceId, String, Held), Fault>,
) -> Result<(), Fault> {
    // One admission must not forget an entry that another one is replacing.
    let _turn = File::open(ledger.dir())
        .and_then(|directory| directory.lock().map(|()| directory))
        .map_err(|e| Fault::of(&e).while_doing("locking the guard's ledger"))?;
    let mut resources = Vec::new();
    let mut count = 0;
    for entry in ledger.all().map_err(|e| Fault::of(&e))?.0 {
        match &entry.job {
            Some(_) if is_over(&entry) && entry.footprint.is_silent() => forget(ledger, &entry)?,
            Some(job) => count += usize::from(job.user == user),
            None if group.contains(&entry.resource.to_string()) || group.contains(&entry.group) => {
                resources.push(entry);
            }
            None => {}
        }
    }
    if count >= JOBS_OF_A_USER_MAX {
        return Err(Fault(format!("this user has {count} jobs running, which is the limit")));
    }
    let first = resources.first().ok_or("the guard has no resource of the group")?;
    let resources = Vec::from_iter(resources.iter().map(|entry| entry.resource));
    has_authority(ledger, &resources)?;
    let (id, name, what) = place()?;
    let mut entry = Entry::new(first.instance, id, &name, what);
    let cgroup = entry.what.cgroup().ok_or("the job has no control group")?.clone();
    let inode = cgroup.inode().ok_or("the caller has ended")?;
    let former = ledger.get(id).map_err(|e| Fault::of(&e))?;
    former.iter().for_each(|former| entry.footprint.merge(&former.footprint));
    entry.footprint.note(&cgroup);
    entry.footprint.trim();
    entry.monitor = caller.id;
    entry.own_processes = true;
    entry.at_lease_end = AtLeaseEnd::Hold;
    entry.group.clone_from(&first.group);
    entry.job = Some(Job { resources: resources.clone(), user, inode });
    ledger.put(&entry).map_err(|e| Fault::of(&e))?;
    let admitted = has_authority(ledger, &resources);
    if admitted.is_err() && former.is_none() {
        forget(ledger, &entry)?;
    }
    admitted
}

fn has_authority(ledger: &Ledger, resources: &[ResourceId]) -> Result<(), Fault> {
    if !Permits::new(ledger.run_dir()).path(OF_JOBS).exists() {
        return Err("this node has lost its lease, or its guard is of an earlier release; see \
                    'wolfpack status'"
            .into());
    }
    if !resources.iter().all(|&resource| admits_jobs(ledger, resource)) {
        return Err("a resource of the group is starting or stopping".into());
    }
    Ok(())
}

pub(super) fn command(
    run_dir: &Path,
    caller: &Process,
    home: &Cgroup,
) -> Result<(ResourceId, String, Held), Fault> {
    let pid = caller.id.pid;
    let id = ResourceId(Guid(u128::from(boottime().0) << 64 | u128::from(pid.cast_unsigned())));
    let mut cgroup = home.child(&format!("wolfpack-job-{id}"));
    let mut enter = || -> io::Result<()> {
        nix::unistd::write(cgroup.procs_file()?, pid.to_string().as_bytes())?;
        // The tag of a resource stays, and so does a slack that the user has chosen.
        if Tag::on(pid) == Some(Tag(DEFAULT_SLACK)) {
            cgroup.tag = Tag::for_program(run_dir, &id.to_string());
            cgroup.tag.map_or(Ok(()), |tag| tag.put_on(pid))?;
        }
        Ok(())
    };
    enter().map_err(|e| Fault::of(&e).while_doing("moving the job into a control group"))?;
    let what = Held::Application { process: None, cgroup: Some(cgroup), client: None };
    Ok((id, format!("the job of process {pid}"), what))
}

/// The unit whose start depends on the caller. None: the caller only asks, or the unit is a resource.
fn starting_unit(home: &Cgroup) -> Result<Option<(State, Cgroup)>, Fault> {
    let Some(cgroup) = home.service() else { return Ok(None) };
    let state = Unit::load(cgroup.name().trim_start_matches('_'))?.state()?;
    let is_job = ["condition", "start-pre"].contains(&&*state.sub)
        && Cgroup::of_unit(&state.cgroup, &state.id).as_ref() == Some(&cgroup)
        && !drop_in::exists(&state.id);
    Ok(is_job.then_some((state, cgroup)))
}

/// By its tag, a job is followed into the sessions of `su`. The first run since the boot installs it.
fn tag_of_unit(run_dir: &Path, unit: &State) -> Result<Option<Tag>, Fault> {
    if unit.file_state == "transient" {
        return Ok(None);
    }
    let Some(tag) = Tag::for_program(run_dir, &unit.id) else { return Ok(None) };
    if unit.slack != DEFAULT_SLACK {
        return Ok((unit.slack == tag.0).then_some(tag));
    }
    let directory = Path::new("/run/systemd/system").join(format!("{}.d", unit.id));
    let text = format!("[Service]\nTimerSlackNSec={}\n", tag.0);
    fs::create_dir_all(&directory)
        .and_then(|()| {
            replace_file(&directory.join("zz-wolfpack-job.conf"), text.as_bytes(), 0o644)
        })
        .map_err(|e| Fault::of(&e).while_doing(format_args!("writing a drop-in of {}", unit.id)))?;
    systemd::reload().map(|()| Some(tag))
}
