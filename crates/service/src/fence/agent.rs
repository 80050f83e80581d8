//! Runs one program of the `fence-agents` family by its protocol: `name=value` lines on standard
//! input, and the exit status as the result.
//!
//! The program's output is untrusted: at most [`SAID_MAX`] bytes are kept. At its deadline, the
//! program and everything in its process group get SIGKILL. Its environment contains only `PATH`
//! and `LANG`.

use std::fmt::Write as _;
use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use wolfpack_host::trust;
use wolfpack_types::fence::{FenceAction, FenceAgent};

/// Where agents are installed.
const PLACES: [&str; 4] = ["/usr/sbin", "/usr/bin", "/sbin", "/usr/local/sbin"];
/// Bytes of a file of secrets.
const SECRETS_MAX: u64 = 16 << 10;
/// Bytes that an agent is told: a pipe takes them whether they are read or not.
const TOLD_MAX: usize = 48 << 10;
/// Bytes of what an agent says that are kept: the last ones.
const SAID_MAX: usize = 2048;
/// Bytes of the description of an agent.
const METADATA_MAX: usize = 1 << 20;
/// An agent says so quickly what it takes.
const METADATA_TIMEOUT: Duration = Duration::from_secs(20);
/// The exit status of `status` for a machine that is off.
const IS_OFF: i32 = 2;
/// A child that has closed its outputs is looked at so often.
const SLICE: Duration = Duration::from_millis(20);

/// What an agent is run for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Task {
    End(FenceAction),
    /// Whether its device answers. That says nothing about a machine on it.
    Monitor,
    /// Whether the machine is on.
    Status,
    /// Its description of itself.
    Metadata,
}

impl Task {
    const fn name(self) -> &'static str {
        match self {
            Self::End(action) => action.name(),
            Self::Monitor => "monitor",
            Self::Status => "status",
            Self::Metadata => "metadata",
        }
    }
}

/// An agent did not do what it was to do.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AgentError {
    #[error(
        "{agent} is not installed ({}): install the fence-agents package that contains it", PLACES.join(", "))]
    Missing { agent: String },
    #[error("{} cannot be run: {why}", path.display())]
    NotAProgram { path: PathBuf, why: String },
    #[error("its secrets cannot be used: {}: {why}", path.display())]
    Secrets { path: PathBuf, why: String },
    #[error("its options have {bytes} bytes; the limit is {TOLD_MAX}")]
    TooMuch { bytes: usize },
    #[error("it cannot be started: {0}")]
    Start(#[source] std::io::Error),
    #[error("it did not finish within {} ms and was killed{said}", after.as_millis())]
    Late { after: Duration, said: String },
    #[error("it failed with {}{said}", in_words(*status))]
    Failed { status: ExitStatus, said: String },
    #[error("it has no option '{option}'; its options are {}", takes.join(", "))]
    NoOption { option: String, takes: Vec<String> },
    #[error("it does not support '{action}'")]
    NoAction { action: &'static str },
    #[error(
        "it only cuts a node off from its storage or network, and programs there continue to run. \
         Use an agent that switches the machine off; the cluster itself fences its disks"
    )]
    CutsOnly,
    #[error(
        "it says that the machine is off while the node runs, so it names another machine or none \
         (is 'plug' right?)"
    )]
    OtherMachine,
}

/// What an agent says about its machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Power {
    On,
    Off,
    /// It has no action `status`, and its device answers.
    Untold,
}

/// Runs the agent for a task on a node, and waits for its end, at most as long as it may take.
///
/// # Errors
/// Anything but its success, in words.
pub(crate) fn run(agent: &FenceAgent, task: Task, node: &str) -> Result<Vec<u8>, AgentError> {
    let path = find(&agent.agent)?;
    let input = input(agent, task, node)?;
    let (limit, keep) = match task {
        Task::Metadata => (METADATA_TIMEOUT, METADATA_MAX),
        _ => (agent.timeout, SAID_MAX),
    };
    let mut child = start(&path).map_err(AgentError::Start)?;
    // It may answer without reading all.
    let told = child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes()));
    if let Some(Err(e)) = told
        && e.kind() != ErrorKind::BrokenPipe
    {
        tracing::debug!("{}: {e}", path.display());
    }
    let (status, said) = wait(&mut child, limit, keep);
    match status {
        Some(status) if status.success() => Ok(said),
        Some(status) => Err(AgentError::Failed { status, said: quoted(&said) }),
        None => Err(AgentError::Late { after: limit, said: quoted(&said) }),
    }
}

/// Whether an agent is there, may be used, and takes what it is to be told, as it says itself.
///
/// # Errors
/// What is wrong, in words.
pub(crate) fn examine(agent: &FenceAgent, node: &str) -> Result<(), AgentError> {
    if let Err(why) = trust::program(&find(&agent.agent)?, 0) {
        tracing::warn!("{why}");
    }
    input(agent, Task::Monitor, node)?;
    let description = run(agent, Task::Metadata, node)?;
    let description = String::from_utf8_lossy(&description);
    if is_fabric(&description) {
        return Err(AgentError::CutsOnly);
    }
    let takes = names(&description, "<parameter ");
    // A program that does not describe itself is taken as it is.
    if takes.is_empty() {
        return Ok(());
    }
    if let Some(option) = agent.options.keys().find(|o| !takes.contains(*o)) {
        return Err(AgentError::NoOption { option: option.clone(), takes });
    }
    let can = names(&description, "<action ");
    let action = agent.action.name();
    if can.is_empty() || can.iter().any(|c| c == action) {
        return Ok(());
    }
    Err(AgentError::NoAction { action })
}

/// Whether an agent ends machines, as it says itself; one that says nothing is believed. It may take
/// some time to say it.
///
/// # Errors
/// It only cuts them off.
pub(super) fn ends_machines(agent: &FenceAgent, node: &str) -> Result<(), AgentError> {
    let description = run(agent, Task::Metadata, node).unwrap_or_default();
    let cuts = is_fabric(&String::from_utf8_lossy(&description));
    if cuts { Err(AgentError::CutsOnly) } else { Ok(()) }
}

/// Asks an agent about the very machine, if it can tell. With a hypervisor or a power strip, `monitor`
/// only lists the outlets, and passes whatever `plug` says.
///
/// # Errors
/// It does not work, or does not find the machine.
pub(super) fn power(agent: &FenceAgent, node: &str) -> Result<Power, AgentError> {
    let description = match run(agent, Task::Metadata, node) {
        // A program need not describe itself.
        Err(AgentError::Failed { .. }) => Vec::new(),
        description => description?,
    };
    let actions = names(&String::from_utf8_lossy(&description), "<action ");
    if !actions.iter().any(|action| action == Task::Status.name()) {
        return run(agent, Task::Monitor, node).map(|_| Power::Untold);
    }
    match run(agent, Task::Status, node) {
        Ok(_) => Ok(Power::On),
        Err(AgentError::Failed { status, .. }) if status.code() == Some(IS_OFF) => Ok(Power::Off),
        Err(e) => Err(e),
    }
}

/// Agents that cut a node off from storage or a switch have its way opened again when it comes back: their
/// action `on` is automatic.
fn is_fabric(description: &str) -> bool {
    let heads = description.split("<action ").skip(1).filter_map(|rest| rest.split('>').next());
    heads.into_iter().any(|head| head.contains("name=\"on\"") && head.contains("automatic=\"1\""))
}

/// The `name` attributes of all elements that begin so.
fn names(xml: &str, element: &str) -> Vec<String> {
    let heads = xml.split(element).skip(1).filter_map(|rest| rest.split('>').next());
    let named = heads.filter_map(|head| head.split("name=\"").nth(1)?.split('"').next());
    named.map(Into::into).collect()
}

fn find(agent: &str) -> Result<PathBuf, AgentError> {
    if agent.starts_with('/') {
        let path = PathBuf::from(agent);
        return match program(&path) {
            Ok(()) => Ok(path),
            Err(why) => Err(AgentError::NotAProgram { path, why }),
        };
    }
    let all = PLACES.iter().map(|place| Path::new(place).join(agent));
    all.into_iter()
        .find(|path| program(path).is_ok())
        .ok_or_else(|| AgentError::Missing { agent: agent.to_owned() })
}

/// It is run as root: nobody else may be able to change it.
fn program(path: &Path) -> Result<(), String> {
    let about = std::fs::metadata(path).map_err(|e| e.to_string())?;
    let mode = about.permissions().mode();
    if !about.is_file() || mode & 0o111 == 0 {
        return Err("it is not a program".into());
    }
    if trust::is_anybodys(&about) {
        return Err("it is world-writable (chmod o-w)".into());
    }
    Ok(())
}

/// What it reads.
fn input(agent: &FenceAgent, task: Task, node: &str) -> Result<String, AgentError> {
    let mut text = format!("action={}\nnodename={node}\n", task.name());
    for (name, value) in &agent.options {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{name}={value}");
    }
    if let Some(path) = &agent.secrets {
        let secrets =
            secrets(path).map_err(|why| AgentError::Secrets { path: path.clone(), why })?;
        text += &secrets;
    }
    match text.len() {
        0..=TOLD_MAX => Ok(text),
        bytes => Err(AgentError::TooMuch { bytes }),
    }
}

fn secrets(path: &Path) -> Result<String, String> {
    let file = File::open(path).map_err(|e| e.to_string())?;
    let about = file.metadata().map_err(|e| e.to_string())?;
    if about.permissions().mode() & 0o077 != 0 {
        return Err("other users can access it (chmod 600)".into());
    }
    let mut text = String::new();
    file.take(SECRETS_MAX + 1).read_to_string(&mut text).map_err(|e| e.to_string())?;
    if text.len() as u64 > SECRETS_MAX {
        return Err(format!("it is longer than {SECRETS_MAX} bytes"));
    }
    let mut lines = String::new();
    for (i, line) in text.lines().map(str::trim).enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if !line.contains('=') || line.contains(char::is_control) || line.starts_with("action=") {
            // What stands there is secret: its place is said, not its text.
            return Err(format!("line {} is not of the form name=value", i + 1));
        }
        lines += line;
        lines.push('\n');
    }
    Ok(lines)
}

fn start(path: &Path) -> std::io::Result<Child> {
    let (ours, theirs) = std::io::pipe()?;
    // It can read its own words: should this service end before it, what it says next does not end it between
    // off and on.
    let place = format!("/proc/self/fd/{}", theirs.as_raw_fd());
    let theirs = File::options().read(true).write(true).open(place)?;
    #[expect(
        clippy::disallowed_methods,
        reason = "an agent gets its secrets by a pipe, and is ended in stages"
    )]
    let mut command = Command::new(path);
    command
        .env_clear()
        .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
        .env("LANG", "C.UTF-8")
        .current_dir("/")
        // A group of its own, to be ended as one.
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(theirs.try_clone()?)
        .stderr(theirs);
    let mut child = command.spawn()?;
    // As the child's standard output it is closed with the child.
    child.stdout = Some(std::os::fd::OwnedFd::from(ours).into());
    Ok(child)
}

/// Its end, or nothing if it had to be killed; and the last bytes of what it said.
fn wait(child: &mut Child, limit: Duration, keep: usize) -> (Option<ExitStatus>, Vec<u8>) {
    let end = Instant::now() + limit;
    let mut said = Vec::new();
    let mut output = child.stdout.take();
    let status = loop {
        match child.try_wait() {
            Ok(None) => {}
            Ok(Some(status)) => break Some(status),
            Err(e) => {
                tracing::error!("a fencing agent cannot be waited for: {e}");
                break None;
            }
        }
        let left = end.saturating_duration_since(Instant::now());
        if left.is_zero() {
            break None;
        }
        match &mut output {
            Some(pipe) if readable(pipe, left.min(SLICE)) => {
                if !take(pipe, &mut said, keep) {
                    output = None;
                }
            }
            Some(_) => {}
            None => std::thread::sleep(left.min(SLICE)),
        }
    };
    if status.is_none() {
        let group = i32::try_from(child.id()).map(Pid::from_raw);
        if let Ok(group) = group
            && let Err(e) = killpg(group, Signal::SIGKILL)
        {
            tracing::debug!("the fencing agent's group is gone already: {e}");
        }
        // Reaped, so that it is no zombie; after SIGKILL this does not take long.
        let _ = child.wait();
    }
    // What it said last; a process that it left behind may hold the pipe open, and is not waited for.
    while let Some(pipe) = &mut output
        && readable(pipe, Duration::ZERO)
        && take(pipe, &mut said, keep)
    {}
    (status, said)
}

fn readable(pipe: &impl AsFd, span: Duration) -> bool {
    let mut fds = [PollFd::new(pipe.as_fd(), PollFlags::POLLIN)];
    let span = PollTimeout::try_from(span).unwrap_or(PollTimeout::ZERO);
    matches!(poll(&mut fds, span), Ok(n) if n > 0)
}

/// Reads what is there; false at the end.
fn take(pipe: &mut impl Read, said: &mut Vec<u8>, keep: usize) -> bool {
    let mut chunk = [0; 4096];
    match pipe.read(&mut chunk) {
        Ok(0) | Err(_) => false,
        Ok(n) => {
            said.extend_from_slice(&chunk[..n]);
            let over = said.len().saturating_sub(keep);
            said.drain(..over);
            true
        }
    }
}

/// The last words of what it said, on one line.
fn quoted(said: &[u8]) -> String {
    let text = String::from_utf8_lossy(said);
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|l| !l.is_empty()).collect();
    let last = lines[lines.len().saturating_sub(3)..].join("; ");
    let shown: String = last.chars().filter(|c| !c.is_control()).take(300).collect();
    if shown.is_empty() { String::new() } else { format!(": {shown}") }
}

fn in_words(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("code {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => "an unknown status".into(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn agent(dir: &Path, text: &str) -> FenceAgent {
        let path = dir.join("agent");
        std::fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).unwrap();
        FenceAgent {
            agent: path.to_str().unwrap().into(),
            action: FenceAction::Reboot,
            options: BTreeMap::from([("ip".into(), "192.0.2.1".into())]),
            secrets: None,
            timeout: Duration::from_secs(20),
        }
    }

    #[test]
    fn it_is_told_in_lines_and_its_end_is_the_answer() {
        let dir = tempfile::tempdir().unwrap();
        let mut agent = agent(dir.path(), "cat > \"$0.told\"");
        let secrets = dir.path().join("secrets");
        std::fs::write(&secrets, "# the console's\n\npassword=s3cret=x\n").unwrap();
        agent.secrets = Some(secrets.clone());
        let open = run(&agent, Task::Monitor, "b").unwrap_err().to_string();
        assert!(open.contains("chmod 600"), "{open}");
        std::fs::set_permissions(&secrets, PermissionsExt::from_mode(0o600)).unwrap();
        run(&agent, Task::End(FenceAction::Reboot), "b").unwrap();
        let told = std::fs::read_to_string(dir.path().join("agent.told")).unwrap();
        assert_eq!(told, "action=reboot\nnodename=b\nip=192.0.2.1\npassword=s3cret=x\n");
        std::fs::write(&secrets, "password s3cret\n").unwrap();
        let bad = run(&agent, Task::Monitor, "b").unwrap_err().to_string();
        assert!(bad.contains("line 1") && !bad.contains("s3cret"), "{bad}");
    }

    #[test]
    #[ignore = "extended: needs the fencing agents"]
    fn a_real_agent_understands_and_is_understood() {
        let dir = tempfile::tempdir().unwrap();
        let status = dir.path().join("status");
        let mut agent = agent(dir.path(), "");
        agent.agent = "fence_dummy".into();
        agent.options = BTreeMap::from([("status_file".into(), status.display().to_string())]);
        match examine(&agent, "b") {
            Err(AgentError::Missing { .. }) => {
                wolfpack_skip::skip(
                    "no fence_dummy: apt-get install --no-install-recommends fence-agents",
                );
                return;
            }
            examined => examined.unwrap(),
        }
        // A power switch that does not obey.
        let mut broken = agent.clone();
        broken.options =
            [("type", "fail"), ("power_timeout", "1")].map(|(k, v)| (k.into(), v.into())).into();
        let why = run(&broken, Task::End(FenceAction::Off), "b").unwrap_err().to_string();
        assert!(why.contains("code 1") && why.contains("power OFF"), "{why}");
        std::fs::write(&status, "on").unwrap();
        assert_eq!(power(&agent, "b").unwrap(), Power::On);
        run(&agent, Task::End(FenceAction::Off), "b").unwrap();
        assert_eq!(power(&agent, "b").unwrap(), Power::Off);
        assert_eq!(std::fs::read_to_string(&status).unwrap(), "off");
        run(&agent, Task::End(FenceAction::Reboot), "b").unwrap();
        assert_eq!(std::fs::read_to_string(&status).unwrap(), "on");
        agent.options.insert("pulg".into(), "1".into());
        let why = examine(&agent, "b").unwrap_err().to_string();
        assert!(why.contains("'pulg'") && why.contains("status_file"), "{why}");
    }

    #[test]
    fn it_is_asked_for_the_machine_if_it_can_tell() {
        let dir = tempfile::tempdir().unwrap();
        let ask = |action: &str, code: u8| {
            let text = format!(
                "read told; case $told in *metadata) echo '<action name=\"{action}\"/>' ;; \
                 *status) exit {code} ;; esac"
            );
            power(&agent(dir.path(), &text), "b")
        };
        assert_eq!(ask("status", 0).unwrap(), Power::On);
        assert_eq!(ask("status", 2).unwrap(), Power::Off);
        assert!(
            matches!(ask("status", 1), Err(AgentError::Failed { .. })),
            "only 'monitor' passes"
        );
        assert_eq!(ask("monitor", 1).unwrap(), Power::Untold);
        assert!(power(&agent(dir.path(), "exit 2"), "b").is_err(), "2 means off only for 'status'");
    }

    #[test]
    fn failure_is_said_with_its_last_words() {
        let dir = tempfile::tempdir().unwrap();
        let agent =
            agent(dir.path(), "yes | head -c 1000000\necho; echo no route to host >&2\nexit 3");
        let why = run(&agent, Task::Monitor, "b").unwrap_err().to_string();
        assert!(why.contains("code 3") && why.contains("no route to host"), "{why}");
        assert!(why.len() < 500, "{why}");
    }

    #[test]
    fn one_that_hangs_is_killed_with_what_it_started() {
        let dir = tempfile::tempdir().unwrap();
        let mut agent = agent(dir.path(), "sleep 600 & echo $! > \"$0.child\"; echo waiting; wait");
        agent.timeout = Duration::from_secs(4);
        let why = run(&agent, Task::Monitor, "b").unwrap_err().to_string();
        assert!(why.contains("killed: waiting"), "{why}");
        let child = std::fs::read_to_string(dir.path().join("agent.child")).unwrap();
        let state = format!("/proc/{}/stat", child.trim());
        // Killed, but perhaps not reaped yet by whom it was given to; and only the agent itself has
        // been waited for, so its child may take a moment to die.
        let gone = |text: String| text.rsplit(") ").next().is_some_and(|s| s.starts_with('Z'));
        let end = Instant::now() + Duration::from_secs(20);
        while !std::fs::read_to_string(&state).map_or(true, gone) {
            assert!(Instant::now() < end, "what the agent started outlives it by 20 s");
            std::thread::sleep(SLICE);
        }
    }

    #[test]
    fn one_that_only_cuts_a_node_off_is_no_proof() {
        let dir = tempfile::tempdir().unwrap();
        let describe = |automatic: u8| {
            format!(
                "echo '<parameter name=\"ip\"/><action name=\"on\" on_target=\"1\" automatic=\"{automatic}\"/>\
                 <action name=\"off\"/>'"
            )
        };
        let mut cutting = agent(dir.path(), &describe(1));
        cutting.action = FenceAction::Off;
        assert!(matches!(examine(&cutting, "b"), Err(AgentError::CutsOnly)));
        assert!(matches!(ends_machines(&cutting, "b"), Err(AgentError::CutsOnly)));
        let mut ending = agent(dir.path(), &describe(0));
        ending.action = FenceAction::Off;
        examine(&ending, "b").unwrap();
        ends_machines(&ending, "b").unwrap();
    }

    #[test]
    fn one_that_talks_on_when_nobody_hears_it_is_not_ended_by_that() {
        let dir = tempfile::tempdir().unwrap();
        let text = "while [ ! -e \"$0.go\" ]; do sleep 0.01; done; echo off; echo off >&2; touch \"$0.on\"";
        let agent = agent(dir.path(), text);
        let mut child = start(Path::new(&agent.agent)).unwrap();
        drop(child.stdout.take());
        std::fs::write(dir.path().join("agent.go"), "").unwrap();
        assert!(child.wait().unwrap().success());
        assert!(dir.path().join("agent.on").exists());
    }

    #[test]
    fn what_is_not_there_or_not_safe_is_refused_in_words() {
        let dir = tempfile::tempdir().unwrap();
        let mut agent = agent(dir.path(), "exit 0");
        std::fs::set_permissions(&agent.agent, PermissionsExt::from_mode(0o757)).unwrap();
        assert!(run(&agent, Task::Monitor, "b").unwrap_err().to_string().contains("o-w"));
        agent.agent = "fence_no_such_thing".into();
        let missing = run(&agent, Task::Monitor, "b").unwrap_err().to_string();
        assert!(missing.contains("not installed"), "{missing}");
    }

    #[test]
    fn its_own_description_says_what_it_takes() {
        let dir = tempfile::tempdir().unwrap();
        let metadata = "cat <<X\n<resource-agent><parameters><parameter name=\"ip\" unique=\"0\">\
                        </parameter><parameter name=\"plug\"/></parameters><actions>\
                        <action name=\"off\"/><action name=\"monitor\"/></actions>\nX";
        let mut agent = agent(dir.path(), metadata);
        assert!(matches!(examine(&agent, "b"), Err(AgentError::NoAction { action: "reboot" })));
        agent.action = FenceAction::Off;
        examine(&agent, "b").unwrap();
        agent.options.insert("pulg".into(), "1".into());
        let why = examine(&agent, "b").unwrap_err().to_string();
        assert!(why.contains("'pulg'") && why.contains("ip, plug"), "{why}");
    }
}
