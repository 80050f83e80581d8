//! `wolfpack if-owner`: runs a command only on the node where a group is online. The node's guard
//! freezes and kills the command with the group, so nothing here watches it.

use std::ffi::OsString;
use std::io::IsTerminal;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, thread};

use clap::Args;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::Pid;
use wolfpack_jobs::ownership::{self, Admission, Job, Presence};

use crate::commands::resource_type::resmon;
use crate::output::table::clean;
use crate::session::Session;

/// `ExecCondition=` takes all lower ones for a plain "no".
const TROUBLE: i32 = 255;
const PACE: Duration = Duration::from_millis(500);
/// For a group that starts, and a node that cannot tell.
const TIMEOUT: Duration = Duration::from_secs(10);
/// In the environment of the second process, which becomes the command.
const IS_JOB: &str = "WOLFPACK_IS_JOB";
const HELP: &str = "\
Exit codes: that of the command, or 0 on another node. Without a command, 0 on the owner and 1 elsewhere.
255: the group is unknown or has failed, the cluster does not answer, the command is refused, or the
group has left meanwhile.

Examples:
  30 2 * * * root wolfpack if-owner web -- rsync -a /var/www /backup/
  ExecCondition=wolfpack if-owner web";

#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(crate) struct IfOwner {
    group: String,
    /// Run a command that hands its work to another daemon, as 'docker run' does. That work is not
    /// stopped with the group
    #[arg(long, env = "WOLFPACK_MAY_OVERLAP")]
    may_overlap: bool,
    /// It is frozen and stopped with the group
    #[arg(last = true)]
    command: Vec<OsString>,
}

pub(crate) fn run(session: &Session, asked: &IfOwner) -> ! {
    std::process::exit(asked.exit_code(session).unwrap_or_else(|why| {
        eprintln!("wolfpack if-owner {}: {}", clean(&asked.group), clean(&why));
        TROUBLE
    }))
}

impl IfOwner {
    fn exit_code(&self, session: &Session) -> Result<i32, String> {
        let Some((program, arguments)) = self.command.split_first() else {
            // systemd sets this variable for the commands of a unit.
            let job = env::var_os("INVOCATION_ID").map(|_| Job::Condition);
            return Ok(i32::from(!self.may_run(session, job)?));
        };
        let job = env::var_os(IS_JOB).map(|_| Job::Command);
        if !self.may_run(session, job)? {
            return Ok(0);
        }
        if job.is_none() {
            self.check_command()?;
            return self.await_job(session);
        }
        #[expect(clippy::disallowed_methods, reason = "this process becomes the user's command")]
        let error = Command::new(program).args(arguments).env_remove(IS_JOB).exec();
        Err(format!("{}: {error}", program.display()))
    }

    fn check_command(&self) -> Result<(), String> {
        if self.may_overlap {
            return Ok(());
        }
        // The kernel limits the length of one argument.
        let line = format!("{:.30000}", self.command.join(" ".as_ref()).to_string_lossy());
        let why = resmon(None).arg("--examine-job").arg(line).run().map_err(|e| e.to_string())?;
        match why.trim() {
            "" => Ok(()),
            why => Err(format!(
                "another daemon does the work of the command ({why}), so it would go on beside the next \
                 owner. If that does no harm, add --may-overlap"
            )),
        }
    }

    /// A job that no node would run must not be skipped in silence.
    fn may_run(&self, session: &Session, job: Option<Job>) -> Result<bool, String> {
        let began = Instant::now();
        loop {
            let why = match ownership::ask(&session.socket, &self.group) {
                Ok(Some(Presence::Online)) => {
                    let Some(job) = job else { return Ok(true) };
                    let admission = Admission { group: self.group.clone(), job };
                    match ownership::admit(&session.socket, &admission) {
                        Ok(true) => return Ok(true),
                        Ok(false) => {
                            eprintln!("The group's former owner has made this run of the timer.");
                            return Ok(false);
                        }
                        Err(why) => why,
                    }
                }
                Ok(Some(Presence::Away)) => return Ok(false),
                Ok(None) => return Err("there is no such group".into()),
                Ok(Some(Presence::Partly)) => "the group is on this node, but not online".into(),
                Ok(Some(Presence::Unknown)) => "this node has no quorum".into(),
                Err(why) => why,
            };
            if began.elapsed() > TIMEOUT {
                return Err(why);
            }
            thread::sleep(PACE);
        }
    }

    /// This process stays outside the job, so that it can say why the job has ended.
    fn await_job(&self, session: &Session) -> Result<i32, String> {
        #[expect(
            clippy::disallowed_methods,
            reason = "the user's command has the terminal, and no limit"
        )]
        let mut command = Command::new("/proc/self/exe");
        let has_terminal = std::io::stdin().is_terminal();
        // In a process group of its own it could not read the terminal.
        if !has_terminal {
            command.process_group(0);
        }
        command.arg0("wolfpack").args(env::args_os().skip(1)).env(IS_JOB, "");
        let mut child = command.spawn().map_err(|e| format!("cannot start the job: {e}"))?;
        let target = Pid::from_raw(child.id().cast_signed() * if has_terminal { 1 } else { -1 });
        let passed = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]);
        passed.thread_block().map_err(|e| e.to_string())?;
        thread::spawn(
            move || while passed.wait().and_then(|signal| kill(target, signal)).is_ok() {},
        );
        let status = child.wait().map_err(|e| e.to_string())?;
        let has_left = match ownership::ask(&session.socket, &self.group) {
            // A command may answer SIGTERM with any status.
            Ok(None | Some(Presence::Away)) => true,
            Ok(Some(Presence::Online | Presence::Partly)) => false,
            Ok(Some(Presence::Unknown)) | Err(_) => status.signal() == Some(Signal::SIGKILL as i32),
        };
        if has_left {
            return Err("the group has left this node, so the command may not have finished".into());
        }
        Ok(status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0)))
    }
}
