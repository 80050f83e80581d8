//! One part of a test run: a program with a time limit, whose output goes to a log.

use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use xtask::as_from_a_shell;
use xtask::step::root;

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
        let me = std::env::current_exe().context("the path of the running program")?;
        Ok(Self::new(&args.join(" "), me, args))
    }

    /// At the lowest priority, to run beside other parts.
    pub(super) fn idle(self) -> Self {
        Self { is_idle: true, shown: Shown::AtTheEnd, ..self }
    }

    pub(super) fn quiet(self) -> Self {
        Self { shown: Shown::IfFailed, ..self }
    }

    pub(super) fn variable(mut self, name: &'static str, value: impl Display) -> Self {
        self.variables.push((name, value.to_string()));
        self
    }

    /// Runs it, gives `watch` each line as it is written, and answers whether it passed.
    pub(super) fn execute(
        &self,
        log: &Path,
        skips: &Path,
        mut watch: impl FnMut(&str) -> Result<()>,
    ) -> Result<bool> {
        // Not a pipe: a server that a test leaves behind would keep it open.
        let file = File::options().create(true).append(true).open(log);
        let file = file.with_context(|| log.display().to_string())?;
        let mut written = BufReader::new(File::open(log)?);
        // What an interrupted run wrote stays, because it may explain a failure.
        written.seek_relative(file.metadata()?.len().try_into()?)?;
        let mut command = self.command();
        command.env(wolfpack_skip::FILE_VARIABLE, skips).stderr(file.try_clone()?).stdout(file);
        let mut child = as_from_a_shell(&mut command).spawn().context("starting 'setpriv'")?;
        let mut line = Vec::new();
        let status = loop {
            let ended = child.try_wait()?;
            written.read_until(b'\n', &mut line)?;
            if line.ends_with(b"\n") || ended.is_some() && !line.is_empty() {
                let text = String::from_utf8_lossy(&line);
                if self.shown == Shown::Live {
                    eprintln!("{}", text.trim_end());
                }
                watch(&text)?;
                line.clear();
            } else if let Some(status) = ended {
                break status;
            } else {
                std::thread::sleep(READ_EVERY);
            }
        };
        if self.shown == Shown::AtTheEnd || self.shown == Shown::IfFailed && !status.success() {
            eprint!("{}", String::from_utf8_lossy(&fs::read(log)?));
        }
        Ok(status.success())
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
        // Colours would hide the lines that name failed tests.
        command.env("CARGO_TERM_COLOR", "never").envs(self.variables.iter().cloned());
        command
    }
}
