//! Runs the tools of a server, and speaks with its command-line client.

use std::ffi::OsStr;
use std::io::{self, PipeReader, Read, Write};
use std::os::fd::AsFd;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

const SLICE_MS: u8 = 10;
/// Of a program's output, so much of the end is kept: the history of 20,000 timelines.
const OUTPUT_BYTES_MAX: usize = 1 << 20;
/// How long a short command or a query may take.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
/// The line that ends an answer in a [`Session`].
pub(crate) const END: &str = "wolfpack-end";

#[expect(
    clippy::disallowed_methods,
    reason = "a hold freezes the keeper with its programs, so their limits count by `Stopwatch`"
)]
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    Command::new(program)
}

pub(crate) fn random() -> Result<u64> {
    getrandom::u64().ok().context("the kernel has no random numbers")
}

/// Counts time while it is asked often, so that a hold uses up no time limit.
#[derive(Debug, Default)]
pub(crate) struct Stopwatch {
    asked: Option<Instant>,
    total: Duration,
}

impl Stopwatch {
    pub(crate) fn elapsed(&mut self) -> Duration {
        let since = self.asked.replace(Instant::now()).map(|at| at.elapsed());
        self.total += since.unwrap_or_default().min(Duration::from_secs(1));
        self.total
    }
}

/// A program whose output is collected. It is killed when dropped.
#[derive(Debug)]
pub(crate) struct Tool {
    child: Child,
    pipe: PipeReader,
    output: Vec<u8>,
}

impl Tool {
    pub(crate) fn start(mut command: Command) -> Result<Self> {
        let (pipe, theirs) = io::pipe()?;
        let child = command.stdout(theirs.try_clone()?).stderr(theirs).spawn();
        let child =
            child.with_context(|| format!("cannot start {}", command.get_program().display()))?;
        Ok(Self { child, pipe, output: Vec::new() })
    }

    /// The program's input ends when this is dropped.
    pub(crate) fn input(&mut self) -> Option<ChildStdin> {
        self.child.stdin.take()
    }

    /// Returns whether there was any output.
    fn read(&mut self, wait_ms: u8) -> bool {
        if poll(&mut [PollFd::new(self.pipe.as_fd(), PollFlags::POLLIN)], wait_ms) != Ok(1) {
            return false;
        }
        let mut bytes = [0; 4096];
        let count = self.pipe.read(&mut bytes).unwrap_or_default();
        self.output.extend(&bytes[..count]);
        self.output.drain(..self.output.len().saturating_sub(OUTPUT_BYTES_MAX));
        if count == 0 {
            std::thread::sleep(Duration::from_millis(wait_ms.min(1).into()));
        }
        count > 0
    }

    /// Waits a moment for output, and says whether the program has ended.
    pub(crate) fn poll(&mut self) -> Result<Option<ExitStatus>> {
        self.read(SLICE_MS);
        let status = self.child.try_wait()?;
        while status.is_some() && self.read(0) {}
        Ok(status)
    }

    pub(crate) fn last_lines(&self, count: usize) -> String {
        let text = String::from_utf8_lossy(&self.output);
        let lines: Vec<_> =
            text.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty()).collect();
        lines[lines.len().saturating_sub(count)..].join("; ")
    }

    /// Returns its output if it succeeds. `go_on` is asked meanwhile.
    pub(crate) fn finish(mut self, mut go_on: impl FnMut(&Self) -> Result<()>) -> Result<String> {
        loop {
            if let Some(status) = self.poll()? {
                ensure!(status.success(), "{} ({status})", self.last_lines(2));
                return Ok(String::from_utf8_lossy(&self.output).trim().into());
            }
            go_on(&self)?;
        }
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        // Both fail only if it has ended.
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// The output of a short command.
pub(crate) fn output(command: Command) -> Result<String> {
    let mut time = Stopwatch::default();
    Tool::start(command)?.finish(|_| {
        ensure!(time.elapsed() < TIMEOUT, "no answer within {TIMEOUT:?}");
        Ok(())
    })
}

/// In the error of a login that has got no answer at all.
#[derive(Debug)]
pub(crate) struct LoginHangs;

impl std::fmt::Display for LoginHangs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "no answer within {TIMEOUT:?}")
    }
}

/// The same for a client that logs in to the server.
pub(crate) fn output_of_login(command: Command) -> Result<String> {
    let mut time = Stopwatch::default();
    Tool::start(command)?.finish(|_| {
        ensure!(time.elapsed() < TIMEOUT, LoginHangs);
        Ok(())
    })
}

/// None: it still runs after that time.
pub(crate) fn wait(child: &mut Child, limit: Duration) -> Result<Option<ExitStatus>> {
    let mut time = Stopwatch::default();
    while child.try_wait()?.is_none() && time.elapsed() < limit {
        std::thread::sleep(Duration::from_millis(SLICE_MS.into()));
    }
    Ok(child.try_wait()?)
}

/// Sends one signal after the other, each with its time, until the process has ended.
pub(crate) fn end(child: &mut Child, signals: &[(Signal, Duration)]) -> Result<()> {
    for &(signal, limit) in signals {
        if child.try_wait()?.is_none() {
            kill(Pid::from_raw(child.id().cast_signed()), signal)?;
            wait(child, limit)?;
        }
    }
    child.try_wait()?.map(drop).context("the server does not stop")
}

/// One connection to the server, which stays open: a server that is full admits no new one.
#[derive(Debug, Default)]
pub(crate) struct Session(Option<Tool>);

impl Session {
    /// `text` must make the client print [`END`] last. Returns what it has printed before.
    pub(crate) fn ask(
        &mut self,
        mut client: Command,
        text: &str,
        limit: Duration,
    ) -> Result<String> {
        client.stdin(Stdio::piped());
        let mut tool = self.0.take().map_or_else(|| Tool::start(client), Ok)?;
        tool.output.clear();
        // A client that has ended says why below.
        let _ = tool.child.stdin.as_mut().map(|input| writeln!(input, "{text}"));
        let mut time = Stopwatch::default();
        while time.elapsed() < limit {
            ensure!(tool.poll()?.is_none(), "{}", tool.last_lines(2));
            if let Some(answer) = String::from_utf8_lossy(&tool.output).trim_end().strip_suffix(END)
            {
                let answer = answer.trim().to_owned();
                self.0 = Some(tool);
                return Ok(answer);
            }
        }
        bail!("no answer within {limit:?}")
    }
}
