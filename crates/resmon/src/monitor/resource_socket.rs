//! A resource's own socket (property `cluster_socket`). The resource's program, root or not, uses
//! it like the service's socket, within the resource's scope, and to report events and load. It is
//! open from before the resource starts until after it has stopped.
//!
//! One thread accepts connections, and one serves each. Connections, lines and reports are all
//! bounded.

use std::fs::{self, Permissions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{Shutdown, getsockopt, shutdown, sockopt};
use serde::Deserialize;
use wolfpack_admin::api::{ErrorKind, ErrorReply, LINE_BYTES_MAX, Reply, Request};
use wolfpack_host::{boottime, lock, write_json_line};
use wolfpack_kinds::properties::ProcessProperties;
use wolfpack_resource::kind::Fault;
use wolfpack_supervision::launch;
use wolfpack_types::monitor::ResourceSpec;
use wolfpack_types::{Instant, ResourceId};

use super::Note;
use crate::own::{Own, refusal};

/// Of one resource.
const CONNECTIONS_MAX: usize = 8;
/// Of all resources of a monitor: each takes one of the service's connections.
const FOLLOWERS_MAX: usize = 16;
/// After each request, so that a program in a loop holds up nobody.
const PAUSE: Duration = Duration::from_millis(20);
/// Events of one resource within a minute, and the bytes of each.
const REPORTS_MAX: usize = 20;
const REPORT_BYTES_MAX: usize = 1000;

static FOLLOWERS: AtomicUsize = AtomicUsize::new(0);

/// The verbs that the service does not have.
#[derive(Deserialize)]
#[serde(tag = "verb", rename_all = "kebab-case", deny_unknown_fields)]
enum Report {
    ReportEvent {
        text: String,
        #[serde(default)]
        warning: bool,
    },
    ReportLoad {
        load: u32,
    },
}

/// Closes when it is dropped, with all connections.
pub(super) struct ResourceSocket {
    path: PathBuf,
    inside: Arc<Inside>,
}

struct Inside {
    listener: UnixListener,
    resource: ResourceId,
    /// Beside root.
    user: u32,
    own: Own,
    notes: Sender<Note>,
    /// None once it is closed.
    connections: Mutex<Option<Vec<Weak<UnixStream>>>>,
    reports: Mutex<Vec<Instant>>,
}

fn bind(path: &Path, user: u32) -> io::Result<UnixListener> {
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir)?;
        fs::set_permissions(dir, Permissions::from_mode(0o755))?;
    }
    // Of a monitor that died; mostly there is none.
    let _ = fs::remove_file(path);
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    chown(path, Some(user), None)?;
    Ok(listener)
}

impl ResourceSocket {
    /// # Errors
    /// The resource's user is not known, or the kernel refuses.
    pub(super) fn open(
        path: PathBuf,
        spec: &ResourceSpec,
        own: Own,
        notes: Sender<Note>,
    ) -> Result<Self, Fault> {
        let fault = |e: io::Error| Fault::of(&e).while_doing("making its socket");
        let user = ProcessProperties::of(&spec.properties).user;
        let user = user.map_or(Ok(0), |name| launch::user(&name).map(|(user, ..)| user))?;
        let listener = bind(&path, user).map_err(fault)?;
        let connections = Mutex::new(Some(Vec::new()));
        let reports = Mutex::default();
        let resource = spec.id;
        let inside =
            Arc::new(Inside { listener, resource, user, own, notes, connections, reports });
        let door = Self { path, inside: Arc::clone(&inside) };
        thread::Builder::new().name("door".into()).spawn(move || inside.accept()).map_err(fault)?;
        Ok(door)
    }
}

impl Drop for ResourceSocket {
    fn drop(&mut self) {
        // What fails here is closed already. The threads wake, and end.
        let _ = fs::remove_file(&self.path);
        let open = lock(&self.inside.connections).take();
        for connection in open.iter().flatten().filter_map(Weak::upgrade) {
            let _ = connection.shutdown(std::net::Shutdown::Both);
        }
        let _ = shutdown(self.inside.listener.as_raw_fd(), Shutdown::Both);
    }
}

impl Inside {
    fn accept(self: Arc<Self>) {
        loop {
            thread::sleep(PAUSE);
            let accepted = self.listener.accept();
            let mut connections = lock(&self.connections);
            let Some(open) = connections.as_mut() else { return };
            let Ok((client, _)) = accepted else { continue };
            let peer = getsockopt(&client, sockopt::PeerCredentials);
            if !peer.is_ok_and(|peer| [0, self.user].contains(&peer.uid())) {
                continue;
            }
            open.retain(|connection| connection.strong_count() > 0);
            if open.len() >= CONNECTIONS_MAX {
                let what = format!("a resource has at most {CONNECTIONS_MAX} connections");
                // It fits into the buffer of a new connection, which may be gone.
                let _ = write_json_line(&client, &Reply::Error(refusal(ErrorKind::Busy, what)));
                continue;
            }
            let client = Arc::new(client);
            let inside = Arc::clone(&self);
            open.push(Arc::downgrade(&client));
            // Without a thread the connection is closed.
            let _ =
                thread::Builder::new().name("guest".into()).spawn(move || inside.serve(&client));
        }
    }

    fn serve(&self, client: &UnixStream) -> io::Result<()> {
        let mut lines = BufReader::new(client);
        let mut line = Vec::new();
        loop {
            line.clear();
            lines.by_ref().take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line)?;
            // What was sent before the resource ended can still be read.
            if line.is_empty() || lock(&self.connections).is_none() {
                return Ok(());
            }
            if line.len() >= LINE_BYTES_MAX {
                let what = format!("a request has less than {LINE_BYTES_MAX} bytes");
                return write_json_line(client, &Reply::Error(refusal(ErrorKind::Invalid, what)));
            }
            if let Some(reply) =
                self.answer(&line, client).unwrap_or_else(|e| Some(Reply::Error(e)))
            {
                write_json_line(client, &reply)?;
            }
            thread::sleep(PAUSE);
        }
    }

    /// None: the replies were passed on.
    fn answer(&self, line: &[u8], client: &UnixStream) -> Result<Option<Reply>, ErrorReply> {
        let wrong =
            |e: serde_json::Error| refusal(ErrorKind::Invalid, format!("not a request: {e}"));
        let json: serde_json::Value = serde_json::from_slice(line).map_err(wrong)?;
        if json["verb"].as_str().is_some_and(|verb| verb.starts_with("report-")) {
            self.report(serde_json::from_value(json).map_err(wrong)?)?;
            return Ok(Some(Reply::Done { seq: 0 }));
        }
        let request = Request::from_json_value(json).map_err(wrong)?;
        if !matches!(request, Request::Events(_) | Request::TreeWatch { .. }) {
            return self.own.ask(request).map(Some);
        }
        let request = self.own.scope.narrow(request)?;
        let passed = if FOLLOWERS.fetch_add(1, Ordering::SeqCst) < FOLLOWERS_MAX {
            self.follow(&request, client).map_err(|e| e.to_string())
        } else {
            Err(format!("the resources of a monitor follow at most {FOLLOWERS_MAX} things"))
        };
        FOLLOWERS.fetch_sub(1, Ordering::SeqCst);
        passed.map(|()| None).map_err(|why| refusal(ErrorKind::Busy, why))
    }

    fn report(&self, report: Report) -> Result<(), ErrorReply> {
        let resource = self.resource;
        let note = match report {
            Report::ReportLoad { load } => Note::Load { resource, load },
            Report::ReportEvent { text, warning } => {
                if text.len() > REPORT_BYTES_MAX || text.contains(char::is_control) {
                    let what = format!("an event is one line of at most {REPORT_BYTES_MAX} bytes");
                    return Err(refusal(ErrorKind::Invalid, what));
                }
                let mut reports = lock(&self.reports);
                let now = boottime();
                reports.retain(|at| now.since(*at) < Duration::from_mins(1));
                if reports.len() >= REPORTS_MAX {
                    let what =
                        format!("a resource reports at most {REPORTS_MAX} events in a minute");
                    return Err(refusal(ErrorKind::Busy, what));
                }
                reports.push(now);
                // It is not to pass for the cluster's own words.
                Note::Remark { resource, trouble: warning, text: format!("it reports: {text}") }
            }
        };
        // The supervisor is gone only when the process ends.
        drop(self.notes.send(note));
        Ok(())
    }

    /// Passes replies on until the last one, or until either end hangs up.
    fn follow(&self, request: &Request, mut client: &UnixStream) -> io::Result<()> {
        let service = UnixStream::connect(self.own.service.socket())?;
        write_json_line(&service, request)?;
        let mut replies = BufReader::new(&service);
        let mut line = Vec::new();
        loop {
            if replies.buffer().is_empty() {
                let mut both = [
                    PollFd::new(service.as_fd(), PollFlags::POLLIN),
                    PollFd::new(client.as_fd(), PollFlags::empty()),
                ];
                if poll(&mut both, PollTimeout::NONE).is_err() {
                    continue;
                }
                if both[1].any().unwrap_or(true) {
                    return Ok(());
                }
            }
            line.clear();
            if replies.read_until(b'\n', &mut line)? == 0 {
                return Err(io::Error::other("the cluster service has closed the connection"));
            }
            client.write_all(&line)?;
            if matches!(wolfpack_client::reply_from_json(&line), Ok(Reply::End | Reply::Error(_))) {
                return Ok(());
            }
        }
    }
}
