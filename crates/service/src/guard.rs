//! The service's side of the guard connection: attaches to the guard and receives its messages.
//!
//! The guard holds the shared-memory section with the lease, and is the parent of all monitors.
//! Without it nothing would stop the resources at lease end, so the service ends its instance at
//! once if the guard is lost.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError};
use wolfpack_resource::rpc::{Channel, RpcError};
use wolfpack_resource::section::{CallReader, LeaseWriter};
use wolfpack_types::hold::{HeldResource, HoldCommand};
use wolfpack_types::monitor::{
    Blame, DEFAULT_MONITOR, GuardCommand, GuardEvent, MONITOR_PROTOCOL, MonitorEvent,
};
use wolfpack_types::{Instant, NodeInc, millis};

use crate::error::StartError;
use crate::post::Post;
use crate::signals::Leave;
use crate::systemd;

/// The monitor that every instance of the service starts with.
const MONITOR: u32 = DEFAULT_MONITOR;
/// Between two attempts to attach.
const RETRY: Duration = Duration::from_millis(100);
/// A guard that does not answer for this long is not there.
const ANSWER: Duration = Duration::from_secs(10);
/// A command to the guard waits at most this long for room, which there always is unless it hangs.
const SEND: Duration = Duration::from_millis(100);

/// What guard and monitors say.
#[derive(Debug)]
pub(crate) enum Supervised {
    Guard(GuardEvent, Vec<OwnedFd>),
    GuardLost(String),
    /// The deputy has frozen the resources in its place.
    GuardHangs,
    /// `generation` tells the monitors of one number apart.
    Monitor {
        generation: u64,
        event: MonitorEvent,
    },
    MonitorLost {
        generation: u64,
        why: String,
    },
}

/// What several threads have of the guard.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) channel: Channel<GuardCommand, GuardEvent>,
    pub(crate) lease: LeaseWriter,
    pub(crate) run_dir: PathBuf,
}

/// The attached guard.
#[derive(Debug)]
pub(crate) struct Guard {
    pub(crate) link: Arc<Link>,
    section: OwnedFd,
    /// What the former instance left frozen, until the core has been told.
    pub(crate) inheritance: Vec<HeldResource>,
}

/// The guard, and the socket of the first monitor with its process id.
type Attached = (Guard, (OwnedFd, u32));

/// Waits for the guard, attaches, and has it start the monitor. None: asked to leave meanwhile.
pub(crate) fn attach(
    run_dir: &Path,
    me: NodeInc,
    margin: Duration,
    leave: &Receiver<Leave>,
) -> Result<Option<Attached>, StartError> {
    let mut said = String::new();
    loop {
        let why = match try_attach(run_dir, me, margin)? {
            Ok(attached) => return Ok(Some(attached)),
            Err(why) => why,
        };
        if why != said {
            tracing::warn!("waiting for the guard: {why}");
            systemd::status(&format!("waiting for the guard: {why}"));
            said = why;
        }
        match leave.recv_timeout(RETRY) {
            Ok(Leave) => return Ok(None),
            Err(RecvTimeoutError::Timeout) => {}
            // The signal thread never ends; without it there is only waiting.
            Err(RecvTimeoutError::Disconnected) => thread::sleep(RETRY),
        }
    }
}

/// One attempt; the inner error says what to wait for.
fn try_attach(
    run_dir: &Path,
    me: NodeInc,
    margin: Duration,
) -> Result<Result<Attached, String>, StartError> {
    let path = &socket(run_dir);
    let failed = |source| StartError::Guard { path: path.to_owned(), source };
    let speech = |why: String| StartError::GuardSpeech { path: path.to_owned(), why };
    let channel = match Channel::<GuardCommand, GuardEvent>::connect(path) {
        Ok(channel) => channel,
        Err(e @ RpcError::NobodyListens { .. }) => {
            return Ok(Err(format!("{e}; start it with 'systemctl start wolfpack-guard'")));
        }
        Err(e) => return Err(failed(e)),
    };
    let margin_ms = millis(margin);
    let attach = GuardCommand::Attach { version: MONITOR_PROTOCOL, me, margin_ms };
    let answer = channel.send(&attach, ANSWER).and_then(|()| channel.recv(Some(ANSWER)));
    let received = match answer {
        Ok(Some(received)) => received,
        Ok(None) => return Ok(Err("it does not answer".into())),
        // As when it is just ending.
        Err(RpcError::Closed) => return Ok(Err("it closed the connection".into())),
        Err(e) => return Err(failed(e)),
    };
    let (section, inheritance) = match received.message {
        GuardEvent::Attached { version: MONITOR_PROTOCOL, held } => {
            (received.fds.into_iter().next(), held)
        }
        GuardEvent::Attached { version, .. } => {
            return Err(speech(format!("version {version}, not {MONITOR_PROTOCOL}")));
        }
        GuardEvent::Refused { why } => return Ok(Err(why)),
        other => return Err(speech(format!("unexpected answer {other:?}"))),
    };
    let section = section.ok_or_else(|| speech("the answer has no shared section".into()))?;
    let lease = LeaseWriter::open(section.as_fd(), me)?;
    channel.send(&GuardCommand::StartMonitor { number: MONITOR }, ANSWER).map_err(failed)?;
    let started = channel.recv(Some(ANSWER)).map_err(failed)?;
    let Some(started) = started else {
        return Err(speech("it did not start a monitor in time".into()));
    };
    let GuardEvent::MonitorStarted { number: MONITOR, pid } = started.message else {
        return Err(speech(format!(
            "unexpected answer to the start of a monitor: {:?}",
            started.message
        )));
    };
    let monitor = started.fds.into_iter().next();
    let monitor =
        monitor.ok_or_else(|| speech("the answer has no socket for the monitor".into()))?;
    let link = Arc::new(Link { channel, lease, run_dir: run_dir.to_owned() });
    Ok(Ok((Guard { link, section, inheritance }, (monitor, pid))))
}

impl Guard {
    /// Starts to hear what the guard says.
    pub(crate) fn listen(&self, notify: Post<Supervised>) -> Result<(), StartError> {
        let link = Arc::clone(&self.link);
        thread::Builder::new()
            .name("wolfpack-guard".into())
            .stack_size(256 * 1024)
            .spawn(move || {
                loop {
                    let said = match link.channel.recv(None) {
                        Ok(Some(r)) => Supervised::Guard(r.message, r.fds),
                        Ok(None) => continue,
                        Err(e) => Supervised::GuardLost(e.to_string()),
                    };
                    let lost = matches!(said, Supervised::GuardLost(_));
                    if notify.send(said).is_err() || lost {
                        return;
                    }
                }
            })
            .map_err(|source| StartError::System { act: "start a thread", source })?;
        Ok(())
    }

    /// The shared section.
    pub(crate) fn section(&self) -> BorrowedFd<'_> {
        self.section.as_fd()
    }

    /// When the guard last said in the section that it lives.
    pub(crate) fn last_beat(&self) -> Instant {
        self.link.lease.guard_beat()
    }

    pub(crate) fn can_hold(&self) -> bool {
        self.link.lease.can_hold()
    }

    /// Says in the section, which a guard of any release tolerates, whether this instance outlives its lease.
    pub(crate) fn set_outlives_lease(&self, outlives: bool) {
        self.link.lease.set_outlives_lease(outlives);
    }

    /// Asks for a monitor; its socket comes with an event.
    pub(crate) fn start_monitor(&self, number: u32) -> Result<(), RpcError> {
        self.link.channel.send(&GuardCommand::StartMonitor { number }, SEND)
    }

    /// Asks for the end of a monitor that hangs as a whole.
    pub(crate) fn end_monitor(&self, number: u32) -> Result<(), RpcError> {
        self.link.channel.send(&GuardCommand::EndMonitor { number }, SEND)
    }

    /// Everything of this instance is to be ended now.
    pub(crate) fn terminate_all(&self, why: &str) -> Result<(), RpcError> {
        self.link.channel.send(&GuardCommand::TerminateAll { why: why.to_owned() }, SEND)
    }

    /// This instance is excluded: its resources are to be held for the next one, or ended.
    pub(crate) fn bequeath(&self, why: &str) -> Result<(), RpcError> {
        self.link.channel.send(&GuardCommand::Bequeath { why: why.to_owned() }, SEND)
    }

    /// Passes on a command of the core.
    pub(crate) fn hold(&self, command: HoldCommand) -> Result<(), RpcError> {
        self.link.channel.send(&GuardCommand::Hold(command), SEND)
    }

    /// The cluster key file has changed.
    pub(crate) fn reload_key(&self) -> Result<(), RpcError> {
        self.link.channel.send(&GuardCommand::ReloadKey, SEND)
    }

    /// What a monitor that died was doing. To be read before it is started again.
    pub(crate) fn blame(&self, number: u32) -> Option<Blame> {
        self.record(number)?.calls_in_progress().blame()
    }

    /// When a monitor last said in the section that it goes round; zero: never yet.
    pub(crate) fn monitor_beat(&self, number: u32) -> Instant {
        self.record(number).map_or(Instant::ZERO, |record| record.beat())
    }

    fn record(&self, number: u32) -> Option<CallReader> {
        CallReader::open(self.section.as_fd(), number)
            .inspect_err(|e| {
                tracing::error!("the crash record of monitor {number} cannot be read: {e}");
            })
            .ok()
    }
}

/// The path of the guard's socket, for messages.
pub(crate) fn socket(run_dir: &Path) -> PathBuf {
    run_dir.join("guard.sock")
}
