//! `wolfpack if-owner`: runs a command only on the node where a group is online.

use std::ffi::OsString;
use std::io::IsTerminal;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus};
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::Pid;
use wolfpack_jobs::ownership::{self, Presence};

use crate::session::Session;
use crate::table::clean;

/// `ExecCondition=` takes all lower ones for a plain "no".
const TROUBLE: i32 = 255;
const PACE: Duration = Duration::from_millis(500);
/// For a group that starts, a node that cannot tell, and a command that is to end.
const PATIENCE: Duration = Duration::from_secs(10);
const HELP: &str = "\
Exit codes: that of the command, or 0 on another node. Without a command, 0 on the owner and 1 elsewhere.
255: the group is unknown or has failed, the cluster does not answer, or the group has left meanwhile.

Examples:
  30 2 * * * root wolfpack if-owner web -- tar czf /backup/www.tgz /var/www
  ExecCondition=wolfpack if-owner web";

#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(crate) struct IfOwner {
    group: String,
    /// It is terminated when the group leaves
    #[arg(last = true)]
    command: Vec<OsString>,
}

pub(crate) fn run(session: &Session, asked: &IfOwner) -> ! {
    let outcome =
        asked.is_here(session).and_then(|is_here| match (is_here, asked.command.is_empty()) {
            (true, false) => asked.supervise(session),
            (false, true) => Ok(1),
            _ => Ok(0),
        });
    std::process::exit(outcome.unwrap_or_else(|why| {
        eprintln!("wolfpack if-owner {}: {}", clean(&asked.group), clean(&why));
        TROUBLE
    }))
}

impl IfOwner {
    /// A job that no node would run must not be skipped in silence.
    fn is_here(&self, session: &Session) -> Result<bool, String> {
        let began = Instant::now();
        loop {
            let why = match ownership::ask(&session.socket, &self.group) {
                Ok(Some(Presence::Online)) => return Ok(true),
                Ok(Some(Presence::Away)) => return Ok(false),
                Ok(None) => return Err("there is no such group".into()),
                Ok(Some(Presence::Partly)) => "the group is on this node, but not online".into(),
                Ok(Some(Presence::Unknown)) => "this node has no quorum".into(),
                Err(why) => why,
            };
            if began.elapsed() > PATIENCE {
                return Err(why);
            }
            thread::sleep(PACE);
        }
    }

    fn supervise(&self, session: &Session) -> Result<i32, String> {
        #[expect(
            clippy::disallowed_methods,
            reason = "the user's command has the terminal, and no limit"
        )]
        let mut command = Command::new(&self.command[0]);
        let has_terminal = std::io::stdin().is_terminal();
        // In a process group of its own it could not read the terminal.
        if !has_terminal {
            command.process_group(0);
        }
        let mut child = command
            .args(&self.command[1..])
            .spawn()
            .map_err(|e| format!("{}: {e}", self.command[0].display()))?;
        let target = Pid::from_raw(child.id().cast_signed() * if has_terminal { 1 } else { -1 });
        let passed = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]);
        passed.thread_block().map_err(|e| e.to_string())?;
        thread::spawn(
            move || while passed.wait().and_then(|signal| kill(target, signal)).is_ok() {},
        );
        let ((tell, ended), mut seen) = (channel(), Instant::now());
        thread::spawn(move || tell.send(child.wait()));
        loop {
            if let Ok(status) = ended.recv_timeout(PACE) {
                let code = |status: ExitStatus| {
                    status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0))
                };
                return status.map(code).map_err(|e| e.to_string());
            }
            match ownership::ask(&session.socket, &self.group) {
                Ok(Some(Presence::Online | Presence::Partly)) => seen = Instant::now(),
                Ok(Some(Presence::Unknown)) | Err(_) if seen.elapsed() < PATIENCE => {}
                _ => break,
            }
        }
        // It may end by itself at any of these.
        let _ = (
            kill(target, Signal::SIGTERM),
            ended.recv_timeout(PATIENCE),
            kill(target, Signal::SIGKILL),
        );
        Err("the group has left this node, so the command was terminated".into())
    }
}
