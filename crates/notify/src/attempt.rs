//! One attempt to deliver a notification. It is a process, so a receiver that hangs holds up no other,
//! and what the network answers is read without root.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use wolfpack_admin::notify::{Channel, Options};
use wolfpack_host::{boottime, json_line};
use wolfpack_insight::clock;
use wolfpack_kinds::health;
use wolfpack_types::Instant;

use crate::message::Notification;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Why nothing was delivered; or what a delivery has left out for good, if anything.
pub(crate) type Outcome = Result<Option<String>, Failure>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Failure {
    pub(crate) why: String,
    /// The receiver has asked for this pause.
    pub(crate) retry_after: Option<Duration>,
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self { why, retry_after: None }
    }
}

#[derive(Debug)]
pub(crate) enum Attempt {
    Running { child: Process, until: Instant },
    Ended(Outcome),
}

/// Killed with its group if it is dropped while it runs.
#[derive(Debug)]
pub(crate) struct Process(Child);

impl Attempt {
    pub(crate) fn begin(channel: &Channel, options: &Options, notification: &Notification) -> Self {
        match start(channel, options, notification) {
            Ok(child) => Self::Running { child: Process(child), until: boottime() + TIMEOUT },
            Err(e) => Self::Ended(Err(format!("its program cannot be started: {e}").into())),
        }
    }

    /// None while it runs.
    pub(crate) fn outcome(&mut self) -> Option<Outcome> {
        let outcome = match self {
            Self::Ended(outcome) => return Some(outcome.clone()),
            Self::Running { child: Process(child), until } => match child.try_wait() {
                Ok(None) if boottime() < *until => return None,
                Ok(None) => Err(format!("no answer within {} s", TIMEOUT.as_secs()).into()),
                Ok(Some(status)) => {
                    let said = child.stdout.as_mut().and_then(|out| io::read_to_string(out).ok());
                    match said.and_then(|said| serde_json::from_str(&said).ok()) {
                        Some(outcome) => outcome,
                        None if status.success() => Ok(None),
                        None => Err(format!(
                            "{status}; its output is in 'journalctl -u wolfpack-notify'"
                        )
                        .into()),
                    }
                }
                Err(e) => Err(e.to_string().into()),
            },
        };
        *self = Self::Ended(outcome.clone());
        Some(outcome)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            // It may just have ended by itself.
            let _ = killpg(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGKILL);
            let _ = self.0.wait();
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "attempts run side by side, and are polled")]
fn start(channel: &Channel, options: &Options, notification: &Notification) -> io::Result<Child> {
    let (mut command, input) = match channel {
        Channel::Run { command } => {
            (program(command.expose(), notification)?, json_line(&notification.json())?)
        }
        Channel::Webhook { .. } | Channel::Mail { .. } => {
            let mut own = Command::new("/proc/self/exe");
            own.arg("--send").stdout(Stdio::piped());
            (own, json_line(&(channel, options, notification))?)
        }
    };
    // The program need not read it, and a summary may not fit the pipe's buffer.
    let (theirs, mut ours) = io::pipe()?;
    std::thread::Builder::new().spawn(move || ours.write_all(&input))?;
    command.stdin(theirs).process_group(0).spawn()
}

#[expect(clippy::disallowed_methods, reason = "attempts run side by side, and are polled")]
fn program(line: &str, notification: &Notification) -> io::Result<Command> {
    let (program, arguments) = health::command(line).map_err(io::Error::other)?;
    if std::fs::metadata(&program).is_ok_and(|meta| wolfpack_host::trust::is_anybodys(&meta)) {
        return Err(io::Error::other("it is world-writable (chmod o-w)"));
    }
    let mut command = Command::new(program);
    let json = notification.json();
    for field in
        ["id", "cluster", "node", "kind", "severity", "title", "what", "advice", "code", "problem"]
    {
        command.env(
            format!("WOLFPACK_NOTIFY_{}", field.to_uppercase()),
            json[field].as_str().unwrap_or_default(),
        );
    }
    // For alert agents that were written for Pacemaker.
    command.args(arguments).envs([
        ("CRM_alert_version", env!("CARGO_PKG_VERSION")),
        ("CRM_alert_kind", "wolfpack"),
        ("CRM_alert_node", &notification.node),
        ("CRM_alert_desc", &notification.title()),
        ("CRM_alert_timestamp", &clock::utc(notification.message.wall_us)),
    ]);
    Ok(command)
}
