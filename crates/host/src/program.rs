//! Runs a program to its end, within a time limit.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, thread};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::memfd::{MFdFlags, memfd_create};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process_group, pidfd_open};
use serde::{Deserialize, Serialize};

use crate::{Error, Result};

/// The search path of resources, and of [isolated](Program::isolated) programs.
pub const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// Of each output. A large ruleset or journal has tens of megabytes.
const OUTPUT_BYTES_MAX: usize = 256 << 20;
const POLL: Duration = Duration::from_millis(20);

/// This process's search path, followed by the directories that ordinary users lack in theirs.
#[must_use]
pub fn search_path() -> OsString {
    let own = env::var_os("PATH").filter(|own| !own.is_empty());
    let mut path = own.unwrap_or_else(|| "/usr/bin:/bin".into());
    path.push(":/usr/sbin:/sbin");
    path
}

/// A program with its arguments. It gets no input, prints in English, and has [`TIMEOUT`].
#[derive(Debug)]
pub struct Program {
    command: Command,
    input: Option<Vec<u8>>,
    timeout: Duration,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Output {
    program: String,
    /// None: a signal has ended the program.
    pub status: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Output {
    #[must_use]
    pub fn is_success(&self) -> bool {
        self.status == Some(0)
    }

    /// The program's errors on one line, or else its exit status.
    #[must_use]
    pub fn reason(&self) -> String {
        let lines = self.stderr.lines().map(str::trim).filter(|line| !line.is_empty());
        match (Vec::from_iter(lines).join("; "), self.status) {
            (errors, _) if !errors.is_empty() => format!("{errors:.500}"),
            (_, Some(status)) => format!("exit status {status}"),
            (_, None) => "killed by a signal".into(),
        }
    }

    /// The standard output, if the program has succeeded.
    pub fn success(self) -> Result<String> {
        if self.is_success() {
            return Ok(self.stdout);
        }
        Err(Error::Failed { reason: self.reason(), program: self.program })
    }
}

pub(crate) fn locate(name: &OsStr, path: &OsStr) -> Option<PathBuf> {
    if name.as_encoded_bytes().contains(&b'/') {
        return None;
    }
    env::split_paths(path).map(|directory| directory.join(name)).find(|file| {
        file.metadata().is_ok_and(|m| m.is_file() && m.permissions().mode() & 0o111 != 0)
    })
}

impl Program {
    /// With this process's environment and [`search_path`].
    pub fn new(name: impl AsRef<OsStr>) -> Self {
        Self::in_path(name.as_ref(), &search_path(), false)
    }

    /// In `/`, and with nothing of this process's environment.
    pub fn isolated(name: impl AsRef<OsStr>) -> Self {
        Self::in_path(name.as_ref(), PATH.as_ref(), true)
    }

    fn in_path(name: &OsStr, path: &OsStr, is_isolated: bool) -> Self {
        // Without the file's path, the standard library would fork the caller, whose memory may be locked.
        #[expect(clippy::disallowed_methods, reason = "this is the runner")]
        let mut command = Command::new(locate(name, path).unwrap_or_else(|| name.into()));
        if is_isolated {
            command.env_clear().current_dir("/");
        }
        command.arg0(name).env("PATH", path).env("LC_ALL", "C.UTF-8").process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Self { command, input: None, timeout: TIMEOUT }
    }

    #[must_use]
    pub fn arg(self, argument: impl AsRef<OsStr>) -> Self {
        self.args([argument])
    }

    #[must_use]
    pub fn args(mut self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        self.command.args(arguments);
        self
    }

    #[must_use]
    pub fn input(self, input: impl Into<Vec<u8>>) -> Self {
        Self { input: Some(input.into()), ..self }
    }

    /// `Duration::MAX` is for work that grows with the data, and that its caller can end.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets anything else, such as the environment or a file for the output.
    #[must_use]
    pub fn with(mut self, configure: impl FnOnce(&mut Command) -> &mut Command) -> Self {
        configure(&mut self.command);
        self
    }

    /// For a job's long copy: its progress goes to the job's log, and the job's limits apply.
    #[must_use]
    pub fn with_progress(self) -> Self {
        self.with(|command| command.stdout(Stdio::inherit())).timeout(Duration::MAX)
    }

    fn name(&self) -> String {
        let file = Path::new(self.command.get_program()).file_name();
        file.unwrap_or_default().display().to_string()
    }

    pub(crate) fn command_line(&self) -> String {
        let arguments = self.command.get_args();
        arguments.fold(self.name(), |line, argument| format!("{line} {}", argument.display()))
    }

    /// The standard output of a program that must succeed.
    pub fn run(self) -> Result<String> {
        self.output()?.success()
    }

    /// For a program whose exit status is part of the answer.
    pub fn output(self) -> Result<Output> {
        self.finish(Duration::MAX, &mut || true)
    }

    /// The same, but kills the program and waits for its end as soon as `is_wanted` says no.
    pub fn output_while(self, is_wanted: &mut dyn FnMut() -> bool) -> Result<Output> {
        self.finish(POLL, is_wanted)
    }

    /// Wakes only as often as `interval` asks: a job recognizes a script that hangs by its processor time.
    fn finish(mut self, interval: Duration, is_wanted: &mut dyn FnMut() -> bool) -> Result<Output> {
        let program = self.name();
        let mut child = self.spawn().map_err(|e| match e.kind() {
            io::ErrorKind::NotFound => Error::Missing { program: program.clone() },
            _ => Error::io(format_args!("cannot start {program}"), e),
        })?;
        let outcome = self.collect(&mut child, interval, is_wanted);
        if outcome.is_err() {
            // The group may just have ended.
            let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
        }
        if matches!(outcome, Err(Error::TimedOut { .. })) {
            // A process that hangs in the kernel outlasts the signal. Without a thread it stays a zombie.
            let _ = thread::Builder::new().spawn(move || child.wait());
            return outcome;
        }
        let status = child.wait().map_err(|e| Error::io(&program, e))?.code();
        Ok(Output { status, ..outcome? })
    }

    /// The input is a file, so writing it cannot block, and the program may open `/dev/stdin`.
    fn spawn(&mut self) -> io::Result<Child> {
        if let Some(input) = &self.input {
            let mut file = File::from(memfd_create(c"input", MFdFlags::MFD_CLOEXEC)?);
            file.write_all(input)?;
            file.rewind()?;
            self.command.stdin(file);
        }
        self.command.spawn()
    }

    /// Reads until the program ends. A daemon that it has started may keep the pipes open.
    fn collect(
        &self,
        child: &mut Child,
        interval: Duration,
        is_wanted: &mut dyn FnMut() -> bool,
    ) -> Result<Output> {
        let program = self.name();
        let failure = |e: io::Error| Error::io(self.name(), e);
        let began = Instant::now();
        let process = pidfd_open(Pid::from_child(child), PidfdFlags::empty());
        let process = process.map_err(|e| failure(e.into()))?;
        let mut stdout = Pipe::new(child.stdout.take());
        let mut stderr = Pipe::new(child.stderr.take());
        loop {
            let pipes = stdout.file.iter().chain(&stderr.file).map(AsFd::as_fd);
            let all = pipes.chain([process.as_fd()]).map(|fd| PollFd::new(fd, PollFlags::POLLIN));
            let wait = self.timeout.saturating_sub(began.elapsed()).min(interval);
            // An interruption only shortens the wait.
            let _ = poll(
                &mut Vec::from_iter(all),
                PollTimeout::try_from(wait).unwrap_or(PollTimeout::MAX),
            );
            let has_ended = is_readable(&process);
            let has_read = stdout.read().map_err(failure)? | stderr.read().map_err(failure)?;
            if has_ended && !has_read {
                let [stdout, stderr] = [stdout, stderr].map(Pipe::into_text);
                return Ok(Output { program, status: None, stdout, stderr });
            }
            if !is_wanted() {
                return Err(Error::Cancelled { program });
            }
            if began.elapsed() > self.timeout && !has_ended {
                return Err(Error::TimedOut { program, seconds: self.timeout.as_secs() });
            }
        }
    }
}

fn is_readable(fd: impl AsFd) -> bool {
    loop {
        match poll(&mut [PollFd::new(fd.as_fd(), PollFlags::POLLIN)], 0_u8) {
            Err(Errno::EINTR) => {}
            ready => return ready == Ok(1),
        }
    }
}

struct Pipe {
    /// None after its end.
    file: Option<File>,
    bytes: Vec<u8>,
}

impl Pipe {
    fn new(fd: Option<impl Into<OwnedFd>>) -> Self {
        Self { file: fd.map(|fd| File::from(fd.into())), bytes: Vec::new() }
    }

    /// Does not block. Returns whether there was any output.
    fn read(&mut self) -> io::Result<bool> {
        let Some(mut file) = self.file.as_ref().filter(|file| is_readable(file)) else {
            return Ok(false);
        };
        let mut piece = [0; 16 << 10];
        let count = file.read(&mut piece)?;
        self.bytes.extend(&piece[..count]);
        if count == 0 {
            self.file = None;
        }
        if self.bytes.len() > OUTPUT_BYTES_MAX {
            return Err(io::Error::other("the output exceeds 256 MiB"));
        }
        Ok(count > 0)
    }

    fn into_text(self) -> String {
        String::from_utf8_lossy(&self.bytes).into_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Process;

    fn shell(script: &str) -> Program {
        Program::new("sh").args(["-c", script])
    }

    #[test]
    fn input_and_both_outputs_may_exceed_a_pipe() {
        let input = "a line\n".repeat(100_000);
        let output = shell("cat; cat /dev/stdin >&2; exit 3").input(&*input).output().unwrap();
        assert_eq!(output.status, Some(3));
        assert!(output.stdout == input && output.stderr == input);
    }

    #[test]
    fn no_failure_is_an_empty_answer() {
        for (program, message) in [
            (Program::new("no-such-program"), "no-such-program is not installed"),
            (Program::new("/etc/passwd"), "cannot start passwd: Permission denied (os error 13)"),
            (shell("exit 1"), "sh has failed: exit status 1"),
            (shell("echo one >&2; echo two >&2; exit 1"), "sh has failed: one; two"),
            (shell("kill -9 $$"), "sh has failed: killed by a signal"),
            (shell("yes"), "sh: the output exceeds 256 MiB"),
            (shell("sleep 600").timeout(Duration::ZERO), "sh has not finished within 0 s"),
        ] {
            assert_eq!(program.run().unwrap_err().to_string(), message);
        }
    }

    #[test]
    fn a_daemon_that_keeps_the_pipe_is_not_awaited() {
        let pid = shell("sleep 600 & echo $!").run().unwrap();
        Program::new("sh").args(["-c", "kill $0", pid.trim()]).run().unwrap();
    }

    #[test]
    fn cancelling_kills_the_children_too() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("pid");
        let child = || std::fs::read_to_string(&file).ok()?.trim().parse().ok().map(Process);
        let program = shell("sleep 600 & echo $! > $0; wait").arg(&file);
        let error = program.output_while(&mut || child().is_none()).unwrap_err();
        assert_eq!(error, Error::Cancelled { program: "sh".into() });
        while child().unwrap().link("exe").is_ok_and(|program| program.is_some()) {
            thread::yield_now();
        }
    }

    #[test]
    fn programs_for_administrators_are_found_and_isolation_drops_the_environment() {
        assert!(shell("echo $PATH").run().unwrap().ends_with(":/usr/sbin:/sbin\n"));
        let environment = Program::isolated("env").run().unwrap();
        assert_eq!(environment, format!("LC_ALL=C.UTF-8\nPATH={PATH}\n"));
    }
}
