//! A check that computes, run beside the tests: most of those wait, and it gets the processor time that they leave.

use std::ffi::OsStr;
use std::process::{Child, Command};

use anyhow::{Context, Result, ensure};
use xtask::step::root;
use xtask::with_signals;

/// Runs a program at the lowest priority. Where the kernel shares the processor among sessions, as it does with
/// autogroups, the priority of a process counts only within its own; so the session gets the lowest too.
const IDLE: &str = r#"echo 19 2>/dev/null >/proc/self/autogroup; exec chrt --idle 0 "$0" "$@""#;

#[derive(Debug)]
pub(crate) struct Beside {
    child: Child,
    /// What is said if it fails.
    failure: &'static str,
}

impl Beside {
    pub(crate) fn start(
        program: impl AsRef<OsStr>,
        args: &[&str],
        failure: &'static str,
    ) -> Result<Self> {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "TERM", "setsid", "sh", "-c", IDLE]);
        command.arg(program).args(args).current_dir(root());
        let child = with_signals(&mut command).spawn().context("starting 'setpriv'")?;
        Ok(Self { child, failure })
    }

    pub(crate) fn wait(mut self) -> Result<()> {
        let status = self.child.wait().context("waiting for a check")?;
        ensure!(status.success(), "{} ({status})", self.failure);
        Ok(())
    }
}
