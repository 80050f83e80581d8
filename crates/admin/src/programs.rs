//! The programs beside the service. Each shows by a beat that it works, and the service of its node
//! records an overdue beat in the tree.

use wolfpack_types::facts::{self, Readiness};

use crate::{guest, notify};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Program {
    /// Also the name of its unit.
    pub name: &'static str,
    /// In the run directory.
    pub beat_file: &'static str,
    /// There too: a file that the program keeps locked, so that its end shows at once.
    pub lock_file: Option<&'static str>,
    pub silent: Readiness,
    /// The program is needed once this key exists. None: wherever the package starts it.
    pub key: Option<&'static str>,
}

pub const NOTIFIER: Program = Program {
    name: "wolfpack-notify",
    beat_file: "notify.beat",
    lock_file: None,
    silent: facts::NOTIFIER_SILENT,
    key: Some(notify::KEY),
};
pub const GUESTS: Program = Program {
    name: "wolfpack-guests",
    beat_file: "guests.beat",
    lock_file: Some("guests/daemon.lock"),
    silent: facts::GUESTS_SILENT,
    key: Some(guest::KEY),
};
pub const JOBS: Program = Program {
    name: "wolfpack-jobs",
    beat_file: "jobs.beat",
    lock_file: None,
    silent: facts::JOBS_SILENT,
    key: None,
};
pub const SENTRY: Program = Program {
    name: "wolfpack-sentry",
    beat_file: "sentry.beat",
    lock_file: None,
    silent: facts::SENTRY_SILENT,
    key: None,
};
pub const REHEARSAL: Program = Program {
    name: "wolfpack-rehearsal",
    beat_file: "rehearsal.beat",
    lock_file: None,
    silent: facts::REHEARSAL_SILENT,
    key: None,
};
pub const FILES: Program = Program {
    name: "wolfpack-files",
    beat_file: "files.beat",
    lock_file: None,
    silent: facts::FILES_SILENT,
    key: None,
};

pub const ALL: [Program; 6] = [NOTIFIER, GUESTS, JOBS, SENTRY, REHEARSAL, FILES];
