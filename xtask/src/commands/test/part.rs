//! One part of a test run: a program with a time limit, whose output goes to a log.

use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use xtask::step::root;
use xtask::{as_from_a_shell, programs};

use super::journal::Kind;

/// Runs a program at the lowest priority. Where the kernel shares the processor among sessions, as it does with
/// autogroups, the priority of a process counts only within its own; so the session gets the lowest too.
const IDLE: &str = r#"echo 19 2>/dev/null >/proc/self/autogroup; exec chrt --idle 0 "$0" "$@""#;
const READ_EVERY: Duration = Duration::from_millis(100);

/// When a part's output is shown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Shown {
    Live,
    AtTheEnd,
    IfFailed,
}

#[derive(Debug)]
pub(super) struct Part {
    /// Identifies it in the journal.
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) directory: PathBuf,
    /// Only ends what hangs.
    pub(super) minutes_max: u64,
    words: Vec<OsString>,
    variables: Vec<(&'static str, String)>,
    is_idle: bool,
    shown: Shown,
}

impl Part {
    pub(super) fn new(name: &str, program: impl AsRef<OsStr>, args: &[&str]) -> Self {
        let words = [program.as_ref()].into_iter().chain(args.iter().map(OsStr::new));
        Self {
            name: name.into(),
            kind: Kind::Step,
            directory: root().into(),
            minutes_max: 240,
            words: words.map(OsString::from).collect(),
            variables: Vec::new(),
            is_idle: false,
            shown: Shown::Live,
        }
    }

    /// Another command of this program.
    pub(super) fn xtask(args: &[&str]) -> Result<Self> {
        Ok(Self::new(&args.join(" "), programs::directory("debug")?.join("xtask"), args))
    }

    /// At the lowest priority, to run beside other parts.
    pub(super) fn idle(self) -> Self {
        let shown = if self.shown == Shown::Live { Shown::AtTheEnd } else { self.shown };
        Self { is_idle: true, shown, ..self }
    }

    pub(super) fn quiet(self) -> Self {
        Self { shown: Shown::IfFailed, ..self }
    }

    pub(super) fn live(self) -> Self {
        Self { shown: Shown::Live, ..self }
    }

    pub(super) fn variable(mut self, name: &'static str, value: impl Display) -> Self {
        self.variables.push((name, value.to_string()));
        self
    }

    /// Runs it, and answers whether it passed.
    pub(super) fn execute(&self, log: &Path, skips: &Path) -> Result<bool> {
        // Not a pipe: a server that a test leaves behind would keep it open. What an interrupted run
        // wrote stays, because it may explain a failure.
        let file = File::options().create(true).append(true).open(log);
        let file = file.with_context(|| log.display().to_string())?;
        let mut written = File::open(log)?;
        let mut command = self.command();
        command.env(wolfpack_skip::FILE_VARIABLE, skips).stderr(file.try_clone()?).stdout(file);
        let mut child = as_from_a_shell(&mut command).spawn().context("starting 'setpriv'")?;
        while self.shown == Shown::Live && child.try_wait()?.is_none() {
            io::copy(&mut written, &mut io::stderr())?;
            std::thread::sleep(READ_EVERY);
        }
        let passed = child.wait()?.success();
        if self.shown != Shown::IfFailed || !passed {
            io::copy(&mut written, &mut io::stderr().lock())?;
        }
        Ok(passed)
    }

    /// `timeout` makes a process group, which Ctrl-C does not reach. The part ends only after this
    /// program, so an interruption is never recorded as a failure.
    fn command(&self) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "TERM"]);
        if self.is_idle {
            command.args(["setsid", "sh", "-c", IDLE]);
        }
        command.args([
            "timeout",
            "--verbose",
            "--kill-after=1m",
            &format!("{}m", self.minutes_max),
        ]);
        command.args(&self.words).current_dir(&self.directory).stdin(Stdio::null());
        // A backtrace of each error would push the failure out of the end of the log.
        command.env("RUST_LIB_BACKTRACE", "0").envs(self.variables.iter().cloned());
        command
    }
}
