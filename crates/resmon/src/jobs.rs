//! Jobs: commands under `wolfpack if-owner`, and runs of units that have it as their condition.
//!
//! A job has an entry in the ledger, so the guard freezes, filters and kills it like a resource. The
//! entry names the resources of its group, and the monitor of the last one to stop ends the job.
//! So a group is never given away while a job of it runs, and a job outlasts the restart of one resource.
//!
//! Nothing locks an [`admission`] against a stop or a hold. Each side writes before it reads:
//!
//! ```text
//!  admission   write the job's entry        then read the permit and `admits_jobs`
//!  stop        clear `admits_jobs`          then read the jobs
//!  hold, end   take the permit away         then read the ledger
//! ```

mod admission;
pub(crate) mod timers;

use std::thread;
use std::time::Duration;

use nix::sys::signal::Signal;
use wolfpack_host::boottime;
use wolfpack_resource::kind::Fault;
use wolfpack_supervision::ledger::Job;
use wolfpack_types::ResourceId;

pub use self::admission::admit_job;
use wolfpack_supervision::ledger::{Entry, Held, Ledger};
use wolfpack_supervision::processes::Processes;
use wolfpack_supervision::{tag, tree};

use crate::kinds;

/// Between SIGTERM and SIGKILL, in an orderly stop.
pub(crate) const GRACE: Duration = Duration::from_secs(10);
const LOOK: Duration = Duration::from_millis(5);

fn admits_jobs(ledger: &Ledger, resource: ResourceId) -> bool {
    ledger.get(resource).is_ok_and(|entry| entry.is_some_and(|entry| entry.admits_jobs))
}

/// Precedes the end of a resource. Ends its group's jobs if it is the last one, or a disk: without that, a job
/// would read and write the node's own directories.
///
/// # Errors
/// A job may still run.
pub(crate) fn end_with(
    ledger: &Ledger,
    resource: ResourceId,
    grace: Duration,
) -> Result<(), Fault> {
    let ends_all = match ledger.get(resource) {
        Ok(None) => false,
        Ok(Some(mut entry)) => {
            let is_closed = !std::mem::take(&mut entry.admits_jobs) || ledger.put(&entry).is_ok();
            !is_closed || matches!(entry.what, Held::Disk { .. })
        }
        Err(_) => true,
    };
    let mut jobs = ledger.jobs().map_err(|e| Fault::of(&e))?;
    jobs.retain(|entry| {
        entry.job.as_ref().is_some_and(|Job { resources, .. }| {
            resources.contains(&resource)
                && (ends_all || !resources.iter().any(|&other| admits_jobs(ledger, other)))
        })
    });
    let running = Vec::from_iter(jobs.iter().filter(|job| !is_over(job)));
    let mut asked = Vec::new();
    for job in &running {
        crate::monitor::make_way();
        tracing::info!("{} is stopped with group '{}'", job.name, job.group);
        let processes = Processes::new(job.resource, None, job.what.cgroup().cloned());
        asked.extend(processes.signal(Signal::SIGTERM));
    }
    let until = boottime() + grace;
    while asked.iter().any(|process| tree::runs(process.id)) && boottime() < until {
        thread::sleep(LOOK);
    }
    for job in running {
        let ended = kinds::clearer_of(job).terminate();
        ended.map_err(|fault| fault.while_doing(format_args!("stopping {}", job.name)))?;
    }
    jobs.iter().try_for_each(|job| {
        job.footprint.finish(|_| false).map_err(|e| Fault::of(&e))?;
        forget(ledger, job)
    })
}

/// Whether no process of a job is left.
fn is_over(entry: &Entry) -> bool {
    let (Some(job), Some(cgroup)) = (&entry.job, entry.what.cgroup()) else { return false };
    // A listing can miss a process that forks and exits. The removal cannot.
    if cgroup.processes().is_empty() {
        cgroup.remove();
    }
    cgroup.inode() != Some(job.inode) && tag::escapees_of(cgroup).is_empty()
}

fn forget(ledger: &Ledger, job: &Entry) -> Result<(), Fault> {
    // A unit keeps its tag for its next run.
    if let Held::Application { cgroup: Some(cgroup), .. } = &job.what
        && let Some(tag) = cgroup.tag
    {
        tag.release(ledger.run_dir(), &job.resource.to_string());
    }
    ledger.remove(job.resource).map_err(|e| Fault::of(&e))
}

#[cfg(test)]
mod tests;
