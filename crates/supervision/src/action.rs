//! Runs a short-lived program for a resource: an agent's action, a script's entry point, or a
//! command such as `exportfs`.
//!
//! Its output is read while it runs, and only the tail is kept, because it may print gigabytes.
//! Processes that it leaves running belong to the resource.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::Signal;
use nix::unistd::pipe2;
use serde::{Deserialize, Serialize};
use wolfpack_host::boottime;
use wolfpack_kinds::properties::ProcessProperties;
use wolfpack_kinds::redaction::Secrets;
pub use wolfpack_resource::equipment::PATH;
use wolfpack_resource::kind::Fault;

use crate::cgroup::Cgroup;
use crate::{launch, output, secret_files, sys, tree};

/// How often it is asked whether somebody still wants it.
const LOOK: Duration = Duration::from_millis(50);

/// Of its words, so many at the end are kept.
pub const WORDS_MAX: usize = 4096;

/// What is read after its end, at most: what it left running may go on talking.
const AFTERWARDS_MAX: usize = 1 << 20;

/// What to run. Kept in the ledger where it is what ends a resource.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Action {
    pub program: PathBuf,
    pub arguments: Vec<String>,
    /// All of it.
    pub environment: BTreeMap<String, String>,
    /// How long it may take.
    pub timeout: Duration,
    /// Whether it runs in the resource's control group, with what it starts.
    pub inside: bool,
    /// Its user, sandbox and limits, whichever process runs it.
    #[serde(default)]
    pub process: ProcessProperties,
}

/// How it ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outcome {
    /// None: by a signal.
    pub status: Option<i32>,
    /// The end of what it said, on both channels unless only one was asked for.
    pub words: Vec<u8>,
    /// It said more than was kept.
    pub cut: bool,
    /// What the program was given, and may have printed.
    pub secrets: Secrets,
}

/// With this word a program begins the line in which it reports its load.
const LOAD: &str = "WOLFPACK_LOAD=";

impl Outcome {
    /// The load that it reports, if it does.
    pub fn load(&self) -> Option<u32> {
        let text = String::from_utf8_lossy(&self.words);
        text.lines().rev().find_map(|line| line.trim().strip_prefix(LOAD)?.trim().parse().ok())
    }

    /// The output as people may see it.
    pub fn text(&self) -> String {
        secret_files::hide(&self.secrets, &String::from_utf8_lossy(&self.words))
    }

    /// The last lines of what it said, on one line.
    pub fn line(&self) -> String {
        output::last_lines(&self.text()).unwrap_or_else(|| "no message".into())
    }
}

/// What of a program's words is kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Keep {
    /// The end, of both channels together.
    End,
    /// Standard output alone, up to so many bytes.
    Output(usize),
}

/// By these an OCF agent learns how long an action may take, and which ones end what they have another daemon
/// run (a virtual machine, a container) without asking it first.
const TIMEOUT: &str = "OCF_RESKEY_CRM_meta_timeout";
const FORCE: [&str; 2] = ["OCF_RESKEY_force_stop", "OCF_RESKEY_force_kill"];

impl Action {
    /// A program of the machine, as root and with no environment but the search path.
    pub fn tool(program: &str, arguments: &[&str], timeout: Duration) -> Self {
        Self {
            program: launch::place(program.as_ref()),
            arguments: arguments.iter().map(|&word| word.into()).collect(),
            environment: BTreeMap::from([("PATH".into(), PATH.into())]),
            timeout,
            inside: false,
            process: ProcessProperties::default(),
        }
    }

    /// The same with no more than this time, and told so: an agent uses force when its time is nearly over.
    pub fn within(&self, limit: Duration) -> Self {
        let mut action = Self { timeout: self.timeout.min(limit), ..self.clone() };
        if let Some(told) = action.environment.get_mut(TIMEOUT) {
            *told = action.timeout.as_millis().to_string();
        }
        action
    }

    /// The same for ending a resource, which neither a limit nor a missing secret file may prevent.
    pub fn for_ending(mut self) -> Self {
        self.process = self.process.unlimited();
        self.environment.retain(|_, value| secret_files::resolve(value).is_ok());
        self
    }

    /// The same with force from the beginning, if it is an agent's.
    pub fn with_force(mut self) -> Self {
        if self.environment.contains_key(TIMEOUT) {
            self.environment.extend(FORCE.map(|name| (name.to_owned(), "1".to_owned())));
        }
        self
    }

    /// Runs it to its end. `go_on` is asked meanwhile; when it refuses, or the time is over, the
    /// program and its session are ended. What it has made leave its session goes on.
    ///
    /// # Errors
    /// It cannot be started, took too long, or `go_on` has refused.
    pub fn run(
        &self,
        cgroup: Option<&Cgroup>,
        keep: Keep,
        go_on: &dyn Fn() -> Result<(), Fault>,
    ) -> Result<Outcome, Fault> {
        self.run_noting_work(cgroup, keep, go_on, &mut false)
    }

    /// The same. Sets `was_at_work` if the program is ended while it waits for a processor or disk.
    pub fn run_noting_work(
        &self,
        cgroup: Option<&Cgroup>,
        keep: Keep,
        go_on: &dyn Fn() -> Result<(), Fault>,
        was_at_work: &mut bool,
    ) -> Result<Outcome, Fault> {
        go_on()?;
        let (hear, speak) = pipe2(nix::fcntl::OFlag::O_CLOEXEC).map_err(|e| Fault::of(&e))?;
        #[expect(
            clippy::disallowed_methods,
            reason = "an action runs in its resource's control group and sandbox"
        )]
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).env_clear().current_dir("/");
        for (name, value) in &self.environment {
            command.env(name, secret_files::resolve(value)?.expose());
        }
        let copy = speak.try_clone().map_err(|e| Fault::of(&e))?;
        command.stdin(Stdio::null()).stdout(copy);
        match keep {
            Keep::End => command.stderr(speak),
            Keep::Output(_) => command.stderr(Stdio::null()),
        };
        let mut child = launch::start(&mut command, cgroup.filter(|_| self.inside), &self.process)?;
        // With it this process's copies of the pipe's other end.
        drop(command);
        let ended = self.listen(child.id(), hear, keep, go_on);
        if ended.is_err() {
            // Its leader is the program itself.
            *was_at_work = end_session(child.id());
        }
        let status = child.wait().map_err(|e| Fault::of(&e).while_doing(self.named()))?;
        let (words, cut) = ended?;
        Ok(Outcome { status: ExitStatus::code(&status), words, cut, secrets: self.secrets() })
    }

    fn secrets(&self) -> Secrets {
        let mut secrets = Secrets::default();
        self.environment.iter().for_each(|(name, value)| secrets.add_variable(name, value));
        secrets
    }

    fn listen(
        &self,
        pid: i32,
        hear: OwnedFd,
        keep: Keep,
        go_on: &dyn Fn() -> Result<(), Fault>,
    ) -> Result<(Vec<u8>, bool), Fault> {
        let until = boottime() + self.timeout;
        let pidfd = sys::pidfd_open(pid).map_err(|e| Fault::of(&e).while_doing("watching it"))?;
        let mut said = Said::new(keep);
        let mut pipe = Some(File::from(hear));
        loop {
            let now = boottime();
            if now >= until {
                let ms = self.timeout.as_millis();
                let late = format!("{} had not finished after {ms} ms", self.named());
                tracing::warn!(
                    "{late}: {}",
                    output::plain_lines(&String::from_utf8_lossy(&said.bytes))
                );
                return Err(Fault(late));
            }
            go_on().map_err(|f| f.while_doing(format_args!("{} was killed", self.named())))?;
            let wait =
                PollTimeout::try_from(until.since(now).min(LOOK)).unwrap_or(PollTimeout::ZERO);
            let ended = {
                let mut fds = vec![PollFd::new(pidfd.as_fd(), PollFlags::POLLIN)];
                fds.extend(pipe.iter().map(|p| PollFd::new(p.as_fd(), PollFlags::POLLIN)));
                // Interrupted: looked at again.
                let _ = poll(&mut fds, wait);
                fds[0].any() == Some(true)
            };
            if ended {
                let mut left = AFTERWARDS_MAX;
                while left > 0 && said.take(&mut pipe) {
                    left = left.saturating_sub(PIECE);
                }
                return Ok((said.bytes, said.cut));
            }
            said.take(&mut pipe);
        }
    }

    /// As people know it: the program's name and its first argument.
    pub fn named(&self) -> String {
        let name = self.program.file_name().unwrap_or_default().to_string_lossy();
        self.arguments.first().map_or_else(|| format!("'{name}'"), |a| format!("'{name} {a}'"))
    }
}

/// The text as one word of a shell script.
pub fn shell_quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// SIGKILL to what is still in the session of a program that was started in one of its own.
/// Returns whether any of it was at work.
fn end_session(pid: i32) -> bool {
    let mut session = tree::snapshot();
    session.retain(|p| pid > 1 && p.session == pid);
    // On a starved machine the program may have ended while the processes were listed.
    let was_at_work =
        session.iter().any(|p| p.id.pid == pid && p.zombie || tree::is_at_work(p.id.pid));
    for p in session {
        // One that is gone meanwhile is what is wanted.
        let _ = tree::signal(p.id, Signal::SIGKILL);
    }
    was_at_work
}

/// Read at once, at most.
const PIECE: usize = 4096;

struct Said {
    keep: Keep,
    bytes: Vec<u8>,
    cut: bool,
}

impl Said {
    const fn new(keep: Keep) -> Self {
        Self { keep, bytes: Vec::new(), cut: false }
    }

    /// Reads what is there now; false if there is nothing.
    fn take(&mut self, pipe: &mut Option<File>) -> bool {
        let Some(file) = pipe else { return false };
        let ready = poll(&mut [PollFd::new(file.as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO);
        if ready != Ok(1) {
            return false;
        }
        let mut piece = [0; PIECE];
        match file.read(&mut piece) {
            Ok(0) | Err(_) => {
                // Nobody speaks any more.
                *pipe = None;
                false
            }
            Ok(count) => {
                self.add(&piece[..count]);
                true
            }
        }
    }

    fn add(&mut self, piece: &[u8]) {
        match self.keep {
            Keep::End => {
                self.bytes.extend_from_slice(piece);
                let over = self.bytes.len().saturating_sub(WORDS_MAX);
                self.cut |= over > 0;
                self.bytes.drain(..over);
            }
            Keep::Output(most) => {
                let room = most - self.bytes.len();
                self.cut |= piece.len() > room;
                self.bytes.extend_from_slice(&piece[..piece.len().min(room)]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str, timeout: Duration) -> Action {
        Action {
            program: "/bin/sh".into(),
            arguments: vec!["-c".into(), script.into()],
            environment: BTreeMap::from([("PATH".into(), PATH.into())]),
            timeout,
            inside: true,
            process: ProcessProperties::default(),
        }
    }

    const LONG: Duration = Duration::from_secs(60);

    fn run(action: &Action, keep: Keep) -> Result<Outcome, Fault> {
        action.run(None, keep, &|| Ok(()))
    }

    #[test]
    fn a_program_that_needs_more_processor_time_differs_from_one_that_waits() {
        for (script, expected) in [("sh -c 'while :; do :; done'; :", true), ("sleep 60; :", false)]
        {
            let action = shell(script, Duration::from_secs(3));
            let mut was_at_work = !expected;
            action.run_noting_work(None, Keep::End, &|| Ok(()), &mut was_at_work).unwrap_err();
            assert_eq!(was_at_work, expected, "{script}");
        }
    }

    #[test]
    fn the_end_of_its_words_and_its_status_come_back() {
        let script = "yes waste | head -c 3000000; echo reason >&2; exit 7";
        let done = run(&shell(script, LONG), Keep::End).unwrap();
        assert_eq!((done.status, done.cut, done.words.len()), (Some(7), true, WORDS_MAX));
        assert!(done.line().ends_with("; reason"), "{}", done.line());
        let done = run(&shell("echo out; echo err >&2", LONG), Keep::Output(3)).unwrap();
        assert_eq!((done.words, done.cut), (b"out".to_vec(), true));
        let done = run(&shell("kill -9 $$", LONG), Keep::End).unwrap();
        assert_eq!((done.status, done.line().as_str()), (None, "no message"));
    }

    #[test]
    fn an_agent_is_told_the_time_that_it_has() {
        let mut stop = shell("echo $OCF_RESKEY_CRM_meta_timeout $OCF_RESKEY_force_stop", LONG);
        assert_eq!(stop.clone().with_force(), stop, "no agent");
        stop.environment.insert(TIMEOUT.into(), "60000".into());
        let said = |action: &Action| run(action, Keep::End).unwrap().line();
        assert_eq!(said(&stop.within(LONG * 2)), "60000");
        assert_eq!(said(&stop.within(LONG / 2)), "30000");
        assert_eq!(said(&stop.within(LONG / 2).with_force()), "30000 1");
    }

    #[test]
    fn what_it_leaves_running_is_not_waited_for() {
        let done = run(&shell("sleep 600 & echo $!", LONG), Keep::End).unwrap();
        let pid: i32 = done.line().parse().unwrap();
        let left = tree::process(pid).expect("it goes on");
        assert!(tree::signal(left.id, Signal::SIGKILL));
    }

    #[test]
    fn what_takes_too_long_is_ended_with_its_children() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let script =
            format!("echo password; sleep 600 & echo $! > {}; wait", file.path().display());
        let err = run(&shell(&script, Duration::from_secs(3)), Keep::End).unwrap_err();
        assert_eq!(err.0, "'sh -c' had not finished after 3000 ms");
        let pid: i32 = std::fs::read_to_string(&file).unwrap().trim().parse().unwrap();
        while tree::process(pid).is_some_and(|p| !p.zombie) {
            std::thread::yield_now();
        }
        let asked = std::cell::Cell::new(0);
        let go_on = || {
            asked.set(asked.get() + 1);
            if asked.get() > 3 { Err(Fault("enough".into())) } else { Ok(()) }
        };
        let action = shell("sleep 600", LONG);
        let err = action.run(None, Keep::End, &go_on).unwrap_err();
        assert_eq!(err.0, "'sh -c' was killed: enough");
    }
}
