//! What the worker keeps up on its node between jobs: the copy of its roles, and the removal of files that
//! would pile up.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use wolfpack_client::ClientError;
use wolfpack_insight::Service;

use crate::departure::OwnRoles;
use crate::stored::Jobs;

pub(crate) const CONFIG: &str = "/etc/wolfpack/wolfpack.toml";
/// Without a job, only a restore or the deletion of a resource changes anything.
const PERIOD: Duration = Duration::from_hours(1);
/// So long a resource must have been gone, because an administrator may restore the database.
const GRACE: Duration = Duration::from_hours(30 * 24);

#[derive(Debug, Default)]
pub(crate) struct Housekeeping {
    /// The last change of the jobs that was followed, and when.
    done: Option<(u64, Instant)>,
}

impl Housekeeping {
    pub(crate) fn round(
        &mut self,
        service: &Service,
        jobs: &Jobs,
        logs: &Path,
    ) -> Result<(), ClientError> {
        if self.done.is_some_and(|(changed, at)| changed == jobs.changed && at.elapsed() < PERIOD) {
            return Ok(());
        }
        let Some(roles) = OwnRoles::ask(service)? else { return Ok(()) };
        if let Err(e) = roles.keep() {
            eprintln!("this node's copy of its roles cannot be written: {e}");
        }
        remove_logs(logs, &jobs.numbers);
        let status = service.summary()?;
        // A node with another socket, as in a lab, has another configuration too.
        let config = wolfpack_host::load_config(CONFIG.as_ref()).ok();
        let config = config.filter(|config| logs.starts_with(&config.run_dir));
        if let Some(config) = config
            && status.quorum.has_quorum
        {
            let ids = Vec::from_iter(status.resources.iter().map(|r| r.id.as_str()));
            remove_checkpoints(&config.state_dir.join("checkpoints"), &ids);
        }
        self.done = Some((jobs.changed, Instant::now()));
        Ok(())
    }
}

/// Each entry with the part of its name before the separator.
fn entries(
    directory: &Path,
    separator: char,
) -> impl Iterator<Item = (String, std::path::PathBuf)> {
    fs::read_dir(directory).into_iter().flatten().flatten().filter_map(move |entry| {
        Some((entry.file_name().to_str()?.split(separator).next()?.to_owned(), entry.path()))
    })
}

/// A failed removal is repeated in the next round.
fn remove(path: &Path) {
    let _ = fs::remove_file(path).or_else(|_| fs::remove_dir_all(path));
}

fn remove_logs(directory: &Path, kept: &[u64]) {
    for (job, path) in entries(directory, '-') {
        if job.parse().is_ok_and(|number| !kept.contains(&number)) {
            remove(&path);
        }
    }
}

/// A file `ID.gone` dates the absence of a resource. `ID.first` stays: it has the node's own files.
fn remove_checkpoints(directory: &Path, resources: &[&str]) {
    for (id, path) in entries(directory, '.') {
        let mark = directory.join(format!("{id}.gone"));
        if resources.contains(&id.as_str()) {
            remove(&mark);
        } else if path.extension().is_none_or(|ending| ending != "first") {
            match fs::metadata(&mark).and_then(|about| about.modified()) {
                Ok(since) if since.elapsed().is_ok_and(|time| time > GRACE) => {
                    [directory.join(&id), directory.join(format!("{id}.last")), mark]
                        .iter()
                        .for_each(|path| remove(path));
                }
                Err(_) if path.exists() => drop(fs::write(mark, "")),
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    fn names(directory: &Path) -> String {
        let mut all = Vec::from_iter(entries(directory, '/').map(|(name, _)| name));
        all.sort();
        all.join(" ")
    }

    fn with(files: &str) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        files.split(' ').for_each(|name| fs::write(directory.path().join(name), "").unwrap());
        directory
    }

    #[test]
    fn logs_go_with_their_jobs() {
        let directory = with("7-1.log 7-1.pid 70-2.log other");
        remove_logs(directory.path(), &[70]);
        assert_eq!(names(directory.path()), "70-2.log other");
    }

    #[test]
    fn kept_checkpoints_go_a_month_after_their_resource() {
        let directory = with("a a.last a.gone b b.first b.last");
        let path = directory.path();
        for _ in 0..2 {
            remove_checkpoints(path, &["a"]);
            assert_eq!(names(path), "a a.last b b.first b.gone b.last");
        }
        let mark = fs::File::open(path.join("b.gone")).unwrap();
        mark.set_modified(SystemTime::now() - 2 * GRACE).unwrap();
        remove_checkpoints(path, &["a"]);
        assert_eq!(names(path), "a a.last b.first");
    }
}
