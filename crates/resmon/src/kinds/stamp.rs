//! Has the stamp of a timer that is a resource follow its group. With `Persistent=`, systemd makes up
//! for each event since the time of that file, also for one that another node has served.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, SystemTime};

use wolfpack_client::{ClientError, Service};
use wolfpack_kinds::generic_service;
use wolfpack_resource::kind::{Authority, Fault};
use wolfpack_types::config::Config;
use wolfpack_types::monitor::ResourceSpec;

use crate::jobs::timers::LastRun;

const STAMPS: &str = "/var/lib/systemd/timers";
const LOOK: Duration = Duration::from_millis(200);

/// Records each new time of the stamp, until it is dropped.
#[derive(Debug)]
pub(crate) struct Stamp {
    running: Sender<()>,
    thread: JoinHandle<()>,
}

fn time_of(file: &Path) -> Option<u64> {
    let modified = fs::metadata(file).ok()?.modified().ok()?;
    Some(modified.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_secs())
}

fn advance(file: &Path, at_s: u64) -> io::Result<()> {
    if time_of(file) >= Some(at_s) {
        return Ok(());
    }
    fs::create_dir_all(file.with_file_name(""))?;
    File::create(file)?.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(at_s))
}

impl Stamp {
    /// Precedes the start. None: the resource is no timer.
    ///
    /// # Errors
    /// The last run is unknown, or systemd cannot be told.
    pub(crate) fn begin(
        spec: &ResourceSpec,
        config: &Config,
        authority: &dyn Authority,
    ) -> Result<Option<Self>, Fault> {
        if spec.kind.name() != generic_service::NAME {
            return Ok(None);
        }
        let timer = generic_service::read(&spec.properties).map_err(|e| Fault::of(&e))?.unit;
        if !timer.ends_with(".timer") {
            return Ok(None);
        }
        let service = Service::of_node(&config.run_dir);
        let mut recorded = loop {
            match LastRun::read(&service, &timer) {
                Ok(last) => break last.map(|last| last.at_s),
                // Without the service, the guard ends all resources.
                Err(ClientError::NotRunning { .. }) => return Ok(None),
                Err(e) => authority
                    .wait(LOOK)
                    .map_err(|over| Fault(format!("its last run is unknown: {e} ({over})")))?,
            }
        };
        let file = Path::new(STAMPS).join(format!("stamp-{timer}"));
        recorded
            .map_or(Ok(()), |at_s| advance(&file, at_s))
            .map_err(|e| Fault::of(&e).while_doing(format_args!("writing {}", file.display())))?;
        let (running, end) = mpsc::channel();
        let node = config.name.clone();
        let follow = move || {
            let mut goes_on = true;
            while goes_on {
                goes_on = end.recv_timeout(LOOK) == Err(RecvTimeoutError::Timeout);
                let Some(at_s) = time_of(&file).filter(|&at_s| Some(at_s) != recorded) else {
                    continue;
                };
                match (LastRun { node: node.clone(), at_s }).write(&service, &timer) {
                    Ok(()) => recorded = Some(at_s),
                    Err(_) if goes_on => {}
                    Err(e) => tracing::warn!("the last run of {timer} is not recorded: {e}"),
                }
            }
        };
        let thread = thread::Builder::new().name("stamp".into()).spawn(follow);
        Ok(Some(Self { running, thread: thread.map_err(|e| Fault::of(&e))? }))
    }

    /// The timer has stopped: waits for the last record.
    pub(crate) fn end(self) {
        drop(self.running);
        // A panic has been logged.
        let _ = self.thread.join();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_only_advances() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("timers/stamp-daily.timer");
        for (recorded, then) in [(2000, 2000), (1000, 2000), (3000, 3000)] {
            advance(&file, recorded).unwrap();
            assert_eq!(time_of(&file), Some(then));
        }
    }
}
