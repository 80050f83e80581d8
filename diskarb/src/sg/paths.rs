//! Multipath: a kernel disk with all its paths. Registrations are sent over every path, all other
//! commands over one active path.
//!
//! The active path changes when it has failed and the caller reconnects. It also changes when the
//! array denies access through it because its controller is in standby: the command was then not
//! executed, and is tried on another path. A command whose outcome is unknown is never retried
//! here.
//!
//! A path that appears later is opened by [`ScsiDevice::refresh_paths`], and the arbiter registers
//! it before any other command uses it. Standby paths are registered too, because they are in use
//! as soon as the controllers fail over.

use std::time::Duration;

use wolfpack_types::disk::{DiskOp, DiskOutcome, PrOut};
use wolfpack_types::disks::DiskId;

use super::SgDevice;
use crate::device::{Capacity, Identity, Late, OpenError, ScsiDevice};
use crate::find::{Reach, Sysfs};
use crate::sense::no_access;

/// Paths of one disk at most: more are a mistake.
const PATHS_MAX: usize = 32;

/// All paths to one disk.
#[derive(Debug)]
pub(crate) struct PathSet {
    /// The disk as it was named.
    name: String,
    id: DiskId,
    paths: Vec<SgDevice>,
    /// The path in use.
    current: usize,
}

impl PathSet {
    /// Opens every path to the disk of this identity.
    pub(crate) fn open(name: &str, id: &DiskId) -> Result<Self, OpenError> {
        let mut set = Self { name: name.to_owned(), id: id.clone(), paths: Vec::new(), current: 0 };
        set.reconnect()?;
        Ok(set)
    }

    /// Opens the paths that are not open. A path that does not open is left out; that none does is
    /// an error, the first path's.
    fn open_missing(&mut self) -> Result<bool, OpenError> {
        let os = |source| OpenError::Os { disk: self.name.clone(), source };
        let mut found = Sysfs::default().paths_of(&self.id).map_err(os)?;
        found.retain(|f| f.reach == Reach::Scsi);
        found.truncate(PATHS_MAX);
        let names: Vec<String> =
            found.iter().map(|f| f.path().to_string_lossy().into_owned()).collect();
        let before = self.paths.len();
        let in_use = self.paths.get(self.current).filter(|path| path.connected());
        let in_use = in_use.map(|path| path.describe().to_owned());
        self.paths.retain(|p| p.connected() && names.iter().any(|n| n == p.describe()));
        let mut changed = self.paths.len() != before;
        let mut first_error = None;
        for name in names {
            if self.paths.iter().any(|p| p.describe() == name) {
                continue;
            }
            match SgDevice::open(&name) {
                // The name may stand for another disk by now.
                Ok(path) if path.identity().id.as_ref() == Some(&self.id) => {
                    self.paths.push(path);
                    changed = true;
                }
                Ok(_) => {}
                Err(e) => first_error = first_error.or(Some(e)),
            }
        }
        let used = self.paths.iter().position(|p| in_use.as_deref() == Some(p.describe()));
        // One that says its size carries out everything.
        let able = || self.paths.iter().position(|p| p.capacity().blocks > 0);
        self.current = used.or_else(able).unwrap_or(0);
        if !self.paths.is_empty() {
            return Ok(changed);
        }
        Err(first_error.unwrap_or_else(|| OpenError::NoUnit {
            disk: self.name.clone(),
            why: format!("no device of this node is {}", self.id),
        }))
    }

    /// A registration goes over every path: an I/O over a path that is not registered would fail, or
    /// pass where it must not. A path that is gone needs none.
    fn on_all(&mut self, op: &DiskOp, deadline: Duration) -> DiskOutcome {
        let mut worst = None;
        for path in &mut self.paths {
            let outcome = path.execute_until_known(op, deadline);
            match outcome {
                DiskOutcome::Good(_) => {
                    worst.get_or_insert(outcome);
                }
                DiskOutcome::Transport(_) => {}
                // It carries nothing at all now; when it does, the next look registers it.
                closed if no_access(&closed) => {}
                // What one path says decides; a conflict says most.
                other => {
                    if !matches!(worst, Some(DiskOutcome::Conflict)) {
                        worst = Some(other);
                    }
                }
            }
        }
        worst.unwrap_or_else(|| DiskOutcome::Transport("no path is available".into()))
    }
}

/// Sends a command by the path in use, or by the next one to which the array gives access.
fn by_one<D: ScsiDevice>(
    paths: &mut [D],
    current: &mut usize,
    op: &DiskOp,
    deadline: Duration,
) -> DiskOutcome {
    let mut last = DiskOutcome::Transport("no path is available".into());
    for _ in 0..paths.len() {
        let Some(path) = paths.get_mut(*current) else { break };
        last = path.execute(op, deadline);
        if !no_access(&last) {
            break;
        }
        *current = (*current + 1) % paths.len();
    }
    last
}

impl SgDevice {
    /// As `execute`; unit attentions, of which each path has its own, are asked away here.
    fn execute_until_known(&mut self, op: &DiskOp, deadline: Duration) -> DiskOutcome {
        let mut outcome = self.execute(op, deadline);
        for _ in 0..super::ATTENTIONS_MAX {
            if !matches!(outcome, DiskOutcome::UnitAttention { .. }) {
                break;
            }
            outcome = self.execute(op, deadline);
        }
        outcome
    }
}

impl ScsiDevice for PathSet {
    fn execute(&mut self, op: &DiskOp, deadline: Duration) -> DiskOutcome {
        if let DiskOp::Pr(PrOut::Register { .. } | PrOut::RegisterIgnore { .. }) = op {
            return self.on_all(op, deadline);
        }
        let outcome = by_one(&mut self.paths, &mut self.current, op, deadline);
        if matches!(outcome, DiskOutcome::Transport(_))
            && let Some(path) = self.paths.get_mut(self.current)
        {
            path.close();
        }
        outcome
    }

    fn late(&mut self, _wait: Duration) -> Late {
        Late::Ended
    }

    fn resets_at_deadline(&self) -> bool {
        true
    }

    fn connected(&self) -> bool {
        self.paths.get(self.current).is_some_and(ScsiDevice::connected)
    }

    fn reconnect(&mut self) -> Result<(), OpenError> {
        self.open_missing().map(drop)
    }

    fn refresh_paths(&mut self) -> bool {
        // No path at all is found out, and said, by the next command.
        self.open_missing().unwrap_or(true)
    }

    fn capacity(&self) -> Capacity {
        let none = Capacity { blocks: 0, block_size: 512 };
        self.paths.iter().map(ScsiDevice::capacity).find(|c| c.blocks > 0).unwrap_or(none)
    }

    fn identity(&self) -> &Identity {
        const NOBODY: &Identity = &Identity {
            vendor: String::new(),
            product: String::new(),
            serial: String::new(),
            designator: String::new(),
            id: None,
        };
        self.paths.get(self.current).map_or(NOBODY, ScsiDevice::identity)
    }

    fn describe(&self) -> &str {
        &self.name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A path that answers always the same.
    #[derive(Debug)]
    struct Fixed(DiskOutcome, Identity);

    impl ScsiDevice for Fixed {
        fn execute(&mut self, _: &DiskOp, _: Duration) -> DiskOutcome {
            self.0.clone()
        }
        fn late(&mut self, _: Duration) -> Late {
            Late::Ended
        }
        fn connected(&self) -> bool {
            true
        }
        fn reconnect(&mut self) -> Result<(), OpenError> {
            Ok(())
        }
        fn capacity(&self) -> Capacity {
            Capacity { blocks: 8, block_size: 512 }
        }
        fn identity(&self) -> &Identity {
            &self.1
        }
        fn describe(&self) -> &str {
            "fixed"
        }
    }

    #[test]
    fn a_controller_in_standby_is_passed_over_and_a_failure_is_not() {
        let standby = DiskOutcome::Sense { key: 2, asc: 4, ascq: 0x0b };
        let good = DiskOutcome::Good(Vec::new());
        let gone = DiskOutcome::Transport("gone".into());
        let ask = |answers: &[&DiskOutcome], mut current: usize| {
            let path = |&answer: &&DiskOutcome| Fixed(answer.clone(), Identity::default());
            let mut paths: Vec<Fixed> = answers.iter().map(path).collect();
            let end = by_one(&mut paths, &mut current, &DiskOp::Test, Duration::from_secs(1));
            (end, current)
        };
        assert_eq!(ask(&[&standby, &good], 0), (good.clone(), 1));
        assert_eq!(ask(&[&good, &standby], 1), (good.clone(), 0));
        // Whether it was carried out is not known: not repeated elsewhere.
        assert_eq!(ask(&[&gone, &good], 0), (gone, 0));
        assert_eq!(ask(&[&standby, &standby], 0), (standby, 0));
    }
}
