//! Visits to labs that another process of this machine keeps up (`cargo xtask vm up`): which there
//! are, commands in their machines, a shell, and their end.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::agent::{Agent, Output};

/// In a lab's directory: it is kept up for visitors, until it is told to end.
const MARK: &str = "visitors";

/// A lab that runs.
#[derive(Clone, Debug)]
pub struct Running {
    /// The process that keeps it up.
    pub owner: i32,
    pub dir: PathBuf,
    /// Names of its machines that have power.
    pub machines: Vec<String>,
    /// It was made by hand, not by a test.
    pub by_hand: bool,
}

/// Marks a lab as one that [`end`] may end.
///
/// # Errors
/// The mark cannot be written.
pub fn welcome(dir: &Path) -> Result<()> {
    fs::write(dir.join(MARK), "").with_context(|| dir.display().to_string())
}

/// All labs of machines that run.
///
/// # Errors
/// The directory of temporary files cannot be read.
pub fn running() -> Result<Vec<Running>> {
    let mut labs = Vec::new();
    for entry in fs::read_dir(std::env::temp_dir())?.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let owner = name.strip_prefix("wplab").and_then(|n| n.split_once('x'));
        let Some(owner) = owner.and_then(|(pid, _)| pid.parse().ok()) else { continue };
        if !Path::new(&format!("/proc/{owner}")).exists() {
            continue;
        }
        let dir = entry.path();
        let mut machines = Vec::new();
        for inner in fs::read_dir(&dir).into_iter().flatten().flatten() {
            // Without power nobody is on the other end.
            if UnixStream::connect(inner.path().join("qmp")).is_ok() {
                machines.push(inner.file_name().to_string_lossy().into_owned());
            }
        }
        machines.sort();
        if !machines.is_empty() {
            let by_hand = dir.join(MARK).exists();
            labs.push(Running { owner, dir, machines, by_hand });
        }
    }
    Ok(labs)
}

/// Runs a command in a machine of a running lab.
///
/// # Errors
/// The machine does not answer, or the command does not end in time.
pub fn run(lab: &Running, machine: &str, command: &str, patience: Duration) -> Result<Output> {
    let agent = Agent::new(&lab.dir.join(machine).join("agent"));
    let pid = agent.start(command, None)?;
    let end = Instant::now() + patience;
    loop {
        if let Some(output) = agent.look(pid)? {
            return Ok(output);
        }
        if Instant::now() > end {
            bail!("`{command}` on {machine} has not ended in {} s", patience.as_secs());
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Joins this terminal to a shell in a machine, until the shell ends.
///
/// # Errors
/// The machine does not answer, or this is no terminal.
pub fn shell(lab: &Running, machine: &str) -> Result<()> {
    let dir = lab.dir.join(machine);
    let line = UnixStream::connect(dir.join("line")).with_context(|| {
        format!("the line of {machine} (is it on, and does nobody else have a shell there?)")
    })?;
    let size = stty(&["size"])?;
    let mut size = size.split_whitespace();
    let (rows, columns) = (size.next().unwrap_or("24"), size.next().unwrap_or("80"));
    let agent = Agent::new(&dir.join("agent"));
    let inside = format!(
        "stty -F /dev/hvc0 sane rows {rows} cols {columns}; \
         TERM=xterm HOME=/root setsid -c bash -il </dev/hvc0 >/dev/hvc0 2>&1"
    );
    let pid = agent.start(&inside, None)?;
    let before = stty(&["-g"])?;
    stty(&["raw", "-echo"])?;
    let relayed = relay(&line, &agent, pid);
    stty(&[before.trim()])?;
    relayed
}

fn stty(arguments: &[&str]) -> Result<String> {
    let mut command = Command::new("stty");
    let out = command.args(arguments).stdin(Stdio::inherit()).output().context("starting stty")?;
    if !out.status.success() {
        bail!("a shell needs a terminal; for one command: cargo xtask vm shell NODE COMMAND");
    }
    Ok(String::from_utf8_lossy(&out.stdout).into_owned())
}

/// Carries bytes both ways until the shell has ended.
fn relay(line: &UnixStream, agent: &Agent, shell: i64) -> Result<()> {
    let (mut from, mut to) = (line.try_clone()?, line.try_clone()?);
    std::thread::spawn(move || {
        let mut bytes = [0; 4096];
        while let Ok(read @ 1..) = from.read(&mut bytes) {
            let mut out = std::io::stdout().lock();
            if out.write_all(&bytes[..read]).and_then(|()| out.flush()).is_err() {
                return;
            }
        }
    });
    // It ends with the process: nothing tells a reader of a terminal that the shell is gone.
    std::thread::spawn(move || {
        let mut bytes = [0; 256];
        while let Ok(read @ 1..) = std::io::stdin().lock().read(&mut bytes) {
            if to.write_all(&bytes[..read]).is_err() {
                return;
            }
        }
    });
    while agent.look(shell)?.is_none() {
        std::thread::sleep(Duration::from_millis(200));
    }
    Ok(())
}

/// Tells the process that keeps a lab up to end it, and waits for that.
///
/// # Errors
/// It was made by a test, which ends it itself; or it does not end.
pub fn end(lab: &Running) -> Result<()> {
    if !lab.by_hand {
        bail!("the lab in {} belongs to a test (pid {})", lab.dir.display(), lab.owner);
    }
    kill(Pid::from_raw(lab.owner), Signal::SIGTERM).context("telling it to end")?;
    let gone = || (!lab.dir.exists()).then_some(()).ok_or_else(|| "it is still there".to_owned());
    wolfpack_lab::clock::wait_for("the end of the lab", Duration::from_secs(30), gone)
}
