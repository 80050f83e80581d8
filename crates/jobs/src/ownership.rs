//! Serves `wolfpack if-owner` for every user of this machine: a cron job may belong to one who has no right
//! in the cluster. It tells which groups run here, and has `wolfpack-resmon` admit jobs to them.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::socket::sockopt::PeerCredentials;
use nix::sys::socket::{UnixCredentials, getsockopt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use wolfpack_admin::api::{ClusterStatus, GroupStatus};
use wolfpack_admin::instances;
use wolfpack_client::ClientError;
use wolfpack_host::{Program, Shares, program, write_json_line};
use wolfpack_insight::Service;
use wolfpack_types::objects::{GroupState, Wanted};

use crate::stored;

const SOCKET: &str = "owner.sock";
const TIMEOUT: Duration = Duration::from_secs(5);
/// However many ask, the service is asked at most this often.
const PAUSE: Duration = Duration::from_millis(50);
const CALLERS_MAX: usize = 256;
const CALLERS_OF_A_USER_MAX: usize = 32;
const REQUEST_BYTES_MAX: u64 = 1024;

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
/// As [`admit`] returns it.
type Verdict = Result<bool, String>;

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

/// What a caller may send after it has read the answer.
#[derive(Debug, Serialize, Deserialize)]
pub struct Admission {
    pub group: String,
    pub job: Job,
}

/// What is to be frozen and killed with the group.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Job {
    /// The caller, and all that it starts.
    Command,
    /// The caller's unit, if the caller is a condition of its start.
    Condition,
}

/// The groups at one moment, by their names.
#[derive(Default)]
struct Groups {
    presences: BTreeMap<String, Presence>,
    /// Of those that are online: the words by which the guard knows their resources.
    resources: BTreeMap<String, Vec<String>>,
}

/// The files of a role have the name that its group had at first.
fn look(service: &Service) -> Result<Groups, ClientError> {
    let roles = stored::roles(service).unwrap_or_default();
    let s = service.summary()?;
    let first_names = roles.iter().filter_map(|role| Some((&role.name, role.group(&s)?)));
    let mut groups = Groups::default();
    for (name, g) in first_names.chain(s.groups.iter().map(|g| (&g.name, g))) {
        let presence = presence(&s, g);
        groups.presences.insert(name.clone(), presence);
        groups.resources.remove(name);
        if presence == Presence::Online {
            let ids = s.resources.iter().filter(|r| r.group == g.name).map(|r| r.id.clone());
            let words = ids.chain([instances::name(&g.name, &s.node)]);
            groups.resources.insert(name.clone(), words.collect());
        }
    }
    Ok(groups)
}

/// Answers beside the service's socket.
///
/// # Errors
/// The socket cannot be made.
pub fn serve(socket: &Path) -> io::Result<()> {
    let path = socket.with_file_name(SOCKET);
    let service = Service::new(socket, TIMEOUT);
    // That of the last run, if there is one.
    let _ = fs::remove_file(&path);
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(&path, Permissions::from_mode(0o666))?;
    let shares = Shares::new(CALLERS_OF_A_USER_MAX, CALLERS_MAX);
    let mut last: Option<(Arc<Result<Groups, String>>, Instant)> = None;
    for client in listener.incoming().flatten() {
        // A caller that gets no answer asks again.
        let Ok(peer) = getsockopt(&client, PeerCredentials) else { continue };
        let Some(share) = shares.take(&peer.uid().to_string(), 1) else { continue };
        last.take_if(|(_, at)| at.elapsed() > PAUSE);
        let (groups, _) = last.get_or_insert_with(|| {
            (Arc::new(look(&service).map_err(|e| e.to_string())), Instant::now())
        });
        let groups = Arc::clone(groups);
        let run_dir = socket.with_file_name("");
        let _ = thread::Builder::new().spawn(move || {
            let _share = share;
            answer(&client, peer, &groups, &run_dir)
        });
    }
    Ok(())
}

fn answer(
    client: &UnixStream,
    peer: UnixCredentials,
    groups: &Result<Groups, String>,
    run_dir: &Path,
) -> io::Result<()> {
    client.set_write_timeout(Some(TIMEOUT))?;
    client.set_read_timeout(Some(TIMEOUT))?;
    write_json_line(client, &groups.as_ref().map(|groups| &groups.presences))?;
    let Admission { group, job } = read_line(&mut BufReader::new(client.take(REQUEST_BYTES_MAX)))?;
    let admit = || -> Verdict {
        let resources = groups.as_ref()?.resources.get(&group).ok_or("the group is not online")?;
        let job = match job {
            Job::Command => "command",
            Job::Condition => "condition",
        };
        let program = Program::new("wolfpack-resmon").arg("--admit-job").arg(run_dir).arg(job);
        let program = program.args([peer.pid().to_string(), peer.uid().to_string()]);
        match program.args(resources).output().map_err(|e| e.to_string())? {
            output if output.is_success() => Ok(output.stdout.trim() == "true"),
            output => Err(output.reason()),
        }
    };
    write_json_line(client, &admit())
}

fn read_line<T: DeserializeOwned>(from: &mut impl BufRead) -> io::Result<T> {
    let mut line = String::new();
    if from.read_line(&mut line)? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(serde_json::from_str(&line)?)
}

fn connect(
    socket: &Path,
    group: &str,
) -> Result<(Option<Presence>, BufReader<UnixStream>), String> {
    let read = || -> io::Result<(Answer, _)> {
        let stream = UnixStream::connect(socket.with_file_name(SOCKET))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut reader = BufReader::new(stream);
        Ok((read_line(&mut reader)?, reader))
    };
    let (answer, reader) = read().map_err(|e| format!("wolfpack-jobs does not answer: {e}"))?;
    Ok((answer?.remove(group), reader))
}

/// None: there is no such group.
///
/// # Errors
/// `wolfpack-jobs` or the service does not answer.
pub fn ask(socket: &Path, group: &str) -> Result<Option<Presence>, String> {
    connect(socket, group).map(|(presence, _)| presence)
}

/// Makes this process, or its unit, a job of a group that is online here. False: the run is to be skipped,
/// because another node has made it.
///
/// # Errors
/// The guard could not fence the job.
pub fn admit(socket: &Path, admission: &Admission) -> Result<bool, String> {
    let (_, mut reader) = connect(socket, &admission.group)?;
    let mut exchange = || -> io::Result<Verdict> {
        reader.get_ref().set_read_timeout(Some(program::TIMEOUT + TIMEOUT))?;
        write_json_line(reader.get_ref(), admission)?;
        read_line(&mut reader)
    };
    exchange().map_err(|e| {
        format!(
            "wolfpack-jobs has not admitted the job ({e}); after an upgrade, run 'systemctl restart \
             wolfpack-guard'"
        )
    })?
}

/// Outside of quotes, a redirection would empty its file on the idle node, and a further command would run there.
#[must_use]
pub fn is_one_command(command: &str) -> bool {
    let bare: String =
        command.split(['\'', '"']).step_by(2).flat_map(str::split_whitespace).collect();
    let bare = [">>", ">/dev/null", ">&", "||", "|logger", ">/var/log/"]
        .iter()
        .fold(bare, |text, harmless| text.replace(harmless, ""));
    !bare.contains(['>', '|', ';']) && !bare.contains("&&")
}
