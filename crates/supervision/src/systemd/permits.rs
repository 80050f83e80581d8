//! A *permit* is the file without which systemd does not start a unit of the cluster (see
//! [`super::drop_in`]). It exists only while the unit's resource runs here under a lease.
//!
//! systemd runs the permit as a shell script before each start of a service. An empty one will do.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use wolfpack_host::replace_file;
use wolfpack_kinds::generic_service::PERMITS;

use crate::action::shell_quoted;

/// The shell command of the unit's `ExecCondition=`, with the permit as `$0`. The test is repeated, because
/// the permit may be withdrawn or suspended while it runs. systemd would go on after a status that is in
/// the unit's `SuccessExitStatus=`, as 1 and 2 often are.
pub(crate) const CONDITION: &str = r#"test -e "$0" && command . "$0"; test -e "$0" || exit 253"#;

/// Ends the name of the file by which a permit knows that its unit has started before.
const STARTED: &str = ".started";

/// Gives [`super::stop_unit`] the permits to withdraw, one on each line.
pub const VARIABLE: &str = "WOLFPACK_UNIT_PERMIT";

/// All permits of a node.
#[derive(Clone, Debug)]
pub struct Permits {
    valid: PathBuf,
    /// Where the directory is during a hold.
    suspended: PathBuf,
}

fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|e| if e.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(e) })
}

/// With `set -C`, only the first start can create the file. If the command fails, systemd skips the start
/// as without a permit, and the cluster's restart policy takes over.
fn script(command: &[String]) -> String {
    let command = Vec::from_iter(command.iter().map(|word| shell_quoted(word))).join(" ");
    format!("set -C\ntrue 2> /dev/null > \"$0{STARTED}\" || {command} || exit 253\n")
}

impl Permits {
    pub fn new(run_dir: &Path) -> Self {
        let valid = run_dir.join(PERMITS);
        Self { suspended: valid.with_extension("held"), valid }
    }

    pub fn path(&self, unit: &str) -> PathBuf {
        self.valid.join(unit)
    }

    /// `before_restarts`: a command that runs before each start but the first, which a failover waits for.
    pub fn grant(&self, unit: &str, before_restarts: Option<&[String]>) -> io::Result<()> {
        // Root runs the permit, so no umask may let others write here.
        DirBuilder::new().recursive(true).mode(0o755).create(&self.valid)?;
        let script = before_restarts.map(script).unwrap_or_default();
        replace_file(&self.path(unit), script.as_bytes(), 0o644)
    }

    pub fn withdraw(&self, unit: &str) -> io::Result<()> {
        let files =
            self.places().flat_map(|at| [at.join(unit), at.join(format!("{unit}{STARTED}"))]);
        files.map(fs::remove_file).try_for_each(unless_missing)
    }

    pub fn withdraw_all(&self) -> io::Result<()> {
        self.places().try_for_each(|place| unless_missing(fs::remove_dir_all(place)))
    }

    /// One system call, however many units there are.
    pub fn suspend(&self) -> io::Result<()> {
        unless_missing(fs::rename(&self.valid, &self.suspended))
    }

    pub fn resume(&self) -> io::Result<()> {
        unless_missing(fs::rename(&self.suspended, &self.valid))
    }

    fn places(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.valid, &self.suspended].into_iter()
    }
}

/// Lies among the permits of units while the guard enforces the lease. No unit has this name.
pub const OF_JOBS: &str = "jobs";

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    const UNIT: &str = "app.service";

    #[test]
    fn a_restart_runs_the_command_and_needs_the_permit_afterwards() {
        let run_dir = tempfile::Builder::new().prefix("it's a $dir").tempdir().unwrap();
        let permits = Permits::new(run_dir.path());
        let permit = permits.path(UNIT).display().to_string();
        let status = || Command::new("/bin/sh").args(["-c", CONDITION, &permit]).status().unwrap();
        let starts = || status().success();
        assert_eq!(status().code(), Some(253));
        permits.grant(UNIT, None).unwrap();
        assert!(starts());

        let withdrawal = ["rm".to_owned(), permit.clone()];
        for _ in 0..2 {
            permits.withdraw(UNIT).unwrap();
            permits.grant(UNIT, Some(&withdrawal)).unwrap();
            assert!(starts(), "the first start runs no command");
            // As a new monitor does for a unit that runs.
            permits.grant(UNIT, Some(&withdrawal)).unwrap();
            assert!(!starts());
        }

        for (command, code) in [("true", 0), ("false", 253), ("/missing/program", 253)] {
            permits.grant(UNIT, Some(&[command.to_owned()])).unwrap();
            assert_eq!(status().code(), Some(code), "{command}");
        }
    }
}
