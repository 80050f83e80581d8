//! Tells every user of this machine which groups run here, for `wolfpack if-owner`. A cron job may belong
//! to a user who has no right in the cluster.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::{self, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use wolfpack_client::ClientError;
use wolfpack_insight::Service;
use wolfpack_types::api::{ClusterStatus, GroupStatus};
use wolfpack_types::objects::{GroupState, Wanted};

use crate::stored;

const SOCKET: &str = "owner.sock";
const PATIENCE: Duration = Duration::from_secs(5);
/// However many ask, the service is asked at most this often.
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Presence {
    Online,
    /// This node owns it, but a resource starts or has failed.
    Partly,
    Away,
    /// This node was its owner, and has no quorum now.
    Unknown,
}

type Answer = Result<BTreeMap<String, Presence>, String>;

fn presence(s: &ClusterStatus, g: &GroupStatus) -> Presence {
    let instance = g.instances.iter().find(|i| i.node == s.node).map(|i| i.state);
    let is_here = g.owner.as_ref() == Some(&s.node) && g.moving_to.is_none();
    match instance.or_else(|| is_here.then_some(g.state)).filter(|_| g.wanted == Wanted::Online) {
        None => Presence::Away,
        Some(_) if !s.quorum.has_quorum => Presence::Unknown,
        Some(GroupState::Online) => Presence::Online,
        Some(_) => Presence::Partly,
    }
}

/// The files of a role have the name that its group had at first.
fn look(service: &Service) -> Result<BTreeMap<String, Presence>, ClientError> {
    let (roles, s) = (stored::roles(service).unwrap_or_default(), service.summary()?);
    let first_names = roles.iter().filter_map(|role| Some((&role.name, role.group(&s)?)));
    Ok(first_names
        .chain(s.groups.iter().map(|g| (&g.name, g)))
        .map(|(name, g)| (name.clone(), presence(&s, g)))
        .collect())
}

/// Answers beside the service's socket. It reads nothing from those who ask.
///
/// # Errors
/// The socket cannot be made.
pub fn serve(socket: &Path) -> io::Result<()> {
    let (path, service) = (socket.with_file_name(SOCKET), Service::new(socket, PATIENCE));
    // That of the last run, if there is one.
    let _ = fs::remove_file(&path);
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(&path, Permissions::from_mode(0o666))?;
    let mut last: Option<(Answer, Instant)> = None;
    for client in listener.incoming().flatten() {
        last.take_if(|(_, at)| at.elapsed() > PAUSE);
        let (answer, _) =
            last.get_or_insert_with(|| (look(&service).map_err(|e| e.to_string()), Instant::now()));
        // A client that has gone, or does not read, gets no answer.
        let _ = client
            .set_write_timeout(Some(PAUSE))
            .and_then(|()| wolfpack_host::write_json_line(&client, answer));
    }
    Ok(())
}

/// None: there is no such group.
///
/// # Errors
/// `wolfpack-jobs` or the service does not answer.
pub fn ask(socket: &Path, group: &str) -> Result<Option<Presence>, String> {
    let read = || -> io::Result<Answer> {
        let stream = UnixStream::connect(socket.with_file_name(SOCKET))?;
        stream.set_read_timeout(Some(PATIENCE))?;
        Ok(serde_json::from_reader(BufReader::new(stream))?)
    };
    Ok(read().map_err(|e| format!("wolfpack-jobs does not answer: {e}"))??.remove(group))
}
