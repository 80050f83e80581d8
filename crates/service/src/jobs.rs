//! Requests that need blocking work before they reach the core, such as preparing a witness or
//! writing or reading a file. Each job runs on its own thread and posts its result to the event
//! loop.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use wolfpack_admin::api::{ErrorKind, ErrorReply, Reply, Request};
use wolfpack_admin::call::Call;
use wolfpack_core::Input;
use wolfpack_database::backup;
use wolfpack_diskarb::format::Overwrite;
use wolfpack_netdrv::ClusterKey;
use wolfpack_types::backup::Backup;
use wolfpack_types::config::valid_name;
use wolfpack_types::disks::Disk;
use wolfpack_types::event::Event;
use wolfpack_types::fence::FenceReport;
use wolfpack_types::interfaces::InterfaceReport;
use wolfpack_types::membership::{
    QuorumConfig, QuorumType, can_be_reserved, is_served_witness, shown_place,
};
use wolfpack_types::objects::Cluster;
use wolfpack_types::proof::ProofMessage;
use wolfpack_types::register::{Exclusion, sealed};
use wolfpack_types::{ClusterId, Guid, NodeId, NodeInc};

use crate::effects::{Effects, entropy, refusal};
use crate::fence;
use crate::key_change::News;
use crate::proving::Kept;
use crate::witness::{self, Found};

/// Backups that may be under way: each is a whole copy of the database in memory.
const BACKUPS_AT_ONCE: usize = 2;

/// A witness that takes longer to be prepared is given up: a share whose server is gone answers never.
const PREPARATION_MAX: Duration = Duration::from_secs(120);

/// How an errand ended.
#[derive(Debug)]
pub(crate) enum Done {
    /// The file of the nodes that joined later is written.
    Contacts,
    /// The witness that a request waits for is prepared, or cannot be.
    Witness {
        register: ClusterId,
        result: Result<Found, ErrorReply>,
    },
    /// A request has its answer: a backup is written, for example, or could not be.
    Written {
        id: u64,
        reply: Reply,
    },
    /// A backup is read and checked, or refused.
    Read {
        id: u64,
        input: Result<Box<Input>, ErrorReply>,
    },
    /// The cluster key file is read, or refused; for a request or for a signal.
    Key {
        id: Option<u64>,
        key: Result<ClusterKey, ErrorReply>,
    },
    /// The connections of the addresses that are online here.
    Connections(crate::connections::Listed),
    Syns(Vec<wolfpack_ipowner::Syn>),
    /// An address that has moved here takes new connections, at this hardware address.
    Admitted(std::net::IpAddr, Option<wolfpack_ipowner::Mac>),
    /// Of a change of the cluster key on all nodes.
    Keys(News),
    /// The agents of a node have ended.
    Fenced {
        node: NodeId,
        report: FenceReport,
    },
    Challenged(wolfpack_types::pair::Challenge),
    /// A disk is proven, or is not accepted.
    Proved {
        id: u64,
        result: Result<Box<Disk>, ErrorReply>,
        kept: Kept,
    },
    /// Something to say to another node's service about a disk.
    Tell {
        to: NodeId,
        message: ProofMessage,
    },
    /// A thread that helped another node has ended.
    Helped((NodeInc, u64)),
    /// Something that this node's log should have.
    Happened(Event),
    /// This node's interfaces have changed.
    Interfaces(Vec<InterfaceReport>),
}

/// A request that waits for its witness.
#[derive(Debug)]
pub(crate) struct Preparing {
    register: ClusterId,
    since: Instant,
    waiting: Waiting,
}

/// The request that a witness is prepared for.
#[derive(Debug)]
pub(crate) enum Waiting {
    Create {
        request: u64,
        cluster: Cluster,
    },
    /// `QuorumSet`, with the identity of the register that is being prepared for it.
    Set {
        id: u64,
        register: u128,
        call: Call,
    },
}

impl Effects {
    /// `cluster create`: all that can be checked before the witness is touched, then the witness.
    pub(crate) fn create(
        &mut self,
        request: u64,
        name: String,
        overwrite: bool,
        trial: bool,
    ) -> Result<Option<Input>, ErrorReply> {
        if !valid_name(&name) {
            return Err(refusal(
                ErrorKind::Invalid,
                format!("'{}' is not a valid cluster name", name.escape_debug()),
                "use 1 to 63 letters, digits, '-', '_' and '.', beginning with a letter or digit",
            ));
        }
        if self.in_cluster {
            let what = "this node already belongs to a cluster";
            return Err(refusal(ErrorKind::Exists, what, "see 'wolfpack cluster status'"));
        }
        if let Some(&node) = self.peers_in_cluster.first() {
            return Err(refusal(
                ErrorKind::Exists,
                format!("node '{}' already belongs to a cluster", self.config.name_of(node)),
                "this node joins it automatically: wait a moment, then see 'wolfpack cluster \
                 status'",
            ));
        }
        if trial {
            self.reply(request, Reply::Done { seq: 0 });
            return Ok(None);
        }
        let mut spec = witness::configured(&self.config, self.cluster);
        if let Some(spec) = &mut spec {
            spec.id = sealed(spec.id);
        }
        let quorum = QuorumConfig::of(self.config.quorum, spec.clone());
        let cluster = Cluster { id: self.cluster, name, quorum, maintenance: false };
        let Some(spec) = spec else {
            return Ok(Some(Input::Create { id: request, cluster, entropy: entropy() }));
        };
        let place = (spec.place, spec.exclusion, ClusterId(spec.id));
        self.prepare(place, overwrite, Waiting::Create { request, cluster })
    }

    /// `quorum set`: a witness at another place is prepared first.
    pub(crate) fn set_quorum(
        &mut self,
        id: u64,
        mut call: Call,
    ) -> Result<Option<Input>, ErrorReply> {
        let register = sealed(Guid(entropy())).0;
        if let Request::QuorumSet { room, .. } = &mut call.request {
            // Said by this service alone, once the witness is prepared.
            *room = None;
        }
        self.complete_place(&mut call.request);
        let Request::QuorumSet { witness: Some(place), exclusion, overwrite, .. } = &call.request
        else {
            self.keeps_witness(&call.request)?;
            return Ok(Some(Input::Request { id, entropy: register, call }));
        };
        let asked = exclusion.unwrap_or_default();
        let place = place.expose();
        if let Some(open) = self.witness.spec().filter(|open| open.place == place) {
            if exclusion.is_some_and(|e| e != open.exclusion) {
                return Err(refusal(
                    ErrorKind::Invalid,
                    format!(
                        "{} is the current witness and cannot be prepared again while it is in use",
                        open.shown()
                    ),
                    "choose another witness first ('wolfpack quorum set --witness'), and then \
                     this one again, with the other exclusion",
                ));
            }
            return Ok(Some(Input::Request { id, entropy: register, call }));
        }
        if matches!(asked, Exclusion::Persistent | Exclusion::Auto) {
            return Err(refusal(
                ErrorKind::Invalid,
                format!("'{asked}' is not supported for the witness"),
                "use 'reserve' or 'none'",
            ));
        }
        if asked == Exclusion::Reserve && !can_be_reserved(place) {
            return Err(refusal(
                ErrorKind::Invalid,
                format!("{} does not support reservations", shown_place(place)),
                "omit --exclusion",
            ));
        }
        if !self.in_cluster {
            let what = "there is no cluster yet on this node";
            return Err(refusal(ErrorKind::Invalid, what, "see 'wolfpack cluster status'"));
        }
        if call.is_trial() {
            // Nothing is written to the new place, nor is it looked at.
            return Ok(Some(Input::Request { id, entropy: register, call }));
        }
        let place = (place.to_owned(), asked, ClusterId(Guid(register)));
        let overwrite = *overwrite;
        self.prepare(place, overwrite, Waiting::Set { id, register, call })
    }

    /// `status` shows the place of a witness machine without its secret.
    fn complete_place(&self, request: &mut Request) {
        if let Request::QuorumSet { witness: Some(place), .. } = request
            && is_served_witness(place.expose())
            && let Some(open) = self.witness.spec().filter(|open| open.shown() == place.expose())
        {
            *place = open.place.as_str().into();
        }
    }

    /// Another kind or exclusion takes another register, and none is prepared without a place.
    fn keeps_witness(&self, request: &Request) -> Result<(), ErrorReply> {
        let Request::QuorumSet { kind, exclusion, .. } = request else { return Ok(()) };
        let Some(open) = self.witness.spec() else { return Ok(()) };
        let other = kind.and_then(QuorumType::witness_kind).is_some_and(|kind| kind != open.kind);
        if other || exclusion.is_some_and(|exclusion| exclusion != open.exclusion) {
            return Err(refusal(
                ErrorKind::Invalid,
                format!("kind and exclusion of the witness {} cannot be changed", open.shown()),
                "name another disk or share with '--witness'",
            ));
        }
        Ok(())
    }

    fn prepare(
        &mut self,
        (place, exclusion, register): (String, Exclusion, ClusterId),
        overwrite: bool,
        waiting: Waiting,
    ) -> Result<Option<Input>, ErrorReply> {
        if self.witness_threads.values().any(|other| *other == place) {
            // Two at one place would erase each other's work.
            let shown = shown_place(&place);
            let what = format!("{shown} is still being prepared: it does not answer");
            return Err(refusal(ErrorKind::Busy, what, "check it, or choose another witness"));
        }
        let under_way = |wait: &Preparing| wait.since.elapsed() < PREPARATION_MAX;
        if self.preparing.as_ref().is_some_and(under_way) {
            let what = "a witness is already being prepared";
            return Err(refusal(ErrorKind::Busy, what, "wait until that has finished"));
        }
        let (name, in_use) = match &waiting {
            Waiting::Create { cluster, .. } => (cluster.name.clone(), None),
            Waiting::Set { .. } => {
                let open = self.witness.spec().map(|open| ClusterId(open.id));
                (self.cluster_name.clone(), open)
            }
        };
        let seal = self.witness.new_seal(register);
        self.witness_threads.insert(register, place.clone());
        let job = witness::Job {
            place,
            exclusion,
            cluster: self.cluster,
            register,
            node: self.config.me,
            overwrite: if overwrite { Overwrite::Yes } else { Overwrite::No },
            name,
            in_use,
            seal,
            room: self.witness_bytes,
            answer: self.config.times.witness_answer(),
        };
        if let Err(e) = witness::start(job, self.jobs.clone()) {
            self.witness_threads.remove(&register);
            return Err(no_thread(&e));
        }
        let former = self.preparing.replace(Preparing { register, since: Instant::now(), waiting });
        if let Some(former) = former {
            let what = "the witness does not answer";
            let (Waiting::Create { request: id, .. } | Waiting::Set { id, .. }) = former.waiting;
            self.reply(
                id,
                Reply::Error(refusal(ErrorKind::Internal, what, "choose another witness")),
            );
        }
        Ok(None)
    }

    /// An errand has ended.
    pub(crate) fn job_done(&mut self, done: Done) -> Option<Input> {
        match done {
            Done::Witness { register, result } => self.witness_prepared(register, result),
            Done::Proved { id, result, kept } => self.proved(id, result, kept),
            Done::Tell { to, message } => {
                self.tell_proof(to, message);
                None
            }
            Done::Syns(syns) => {
                self.on_syns(syns);
                None
            }
            Done::Admitted(address, mac) => {
                self.on_admitted(address, mac);
                None
            }
            Done::Connections(listed) => {
                self.connections_listed(listed);
                None
            }
            Done::Helped(key) => {
                self.helped(key);
                None
            }
            Done::Written { id, reply } => {
                self.backups.remove(&id);
                self.reply(id, reply);
                None
            }
            Done::Contacts => {
                // It only tells the newcomers of an end, which they would learn by the lease.
                if let Err(e) = self.guard.reload_key() {
                    tracing::warn!("cannot notify the guard of a new node: {e}");
                }
                None
            }
            Done::Key { id, key } => {
                self.key_read(id, key);
                None
            }
            Done::Keys(news) => {
                self.keys.tell(news);
                None
            }
            Done::Fenced { node, report } => Some(fence::ended(node, report)),
            Done::Happened(event) => Some(Input::Report(event)),
            Done::Challenged(result) => Some(Input::Challenged(result)),
            Done::Interfaces(reports) => Some(Input::Interfaces(reports)),
            Done::Read { id, input: Err(e) } => {
                self.reply(id, Reply::Error(e));
                None
            }
            Done::Read { input: Ok(input), .. } => Some(*input),
        }
    }

    /// A backup is asked for. Its place is not looked at here: a file system that hangs must not hold up the
    /// service.
    pub(crate) fn backup(&mut self, id: u64, file: &str) -> Result<Option<Input>, ErrorReply> {
        let path = absolute(file)?;
        if self.backups.len() >= BACKUPS_AT_ONCE {
            let places: Vec<_> = self.backups.values().map(|p| p.display().to_string()).collect();
            let what = format!("other backups are in progress: {}", places.join(", "));
            let advice = "try again; if one does not finish, check its file system";
            return Err(refusal(ErrorKind::Busy, what, advice));
        }
        self.backups.insert(id, path);
        Ok(Some(Input::Backup { id }))
    }

    /// The copy is there: it is written by a thread.
    pub(crate) fn write_backup(&mut self, id: u64, backup: Box<Backup>) {
        let Some(path) = self.backups.get(&id).cloned() else { return };
        let done = self.jobs.clone();
        let written = thread::Builder::new().name("wolfpack-backup".into()).spawn(move || {
            let seq = backup.snapshot.seq.0;
            let bytes = backup::encode(&backup);
            let reply = match write_new(&path, &bytes) {
                Ok(()) => Reply::BackedUp {
                    file: path.display().to_string(),
                    seq,
                    bytes: bytes.len() as u64,
                },
                Err(e) if e.kind() == io::ErrorKind::AlreadyExists => Reply::Error(refusal(
                    ErrorKind::Exists,
                    format!("{} already exists, and a backup overwrites nothing", path.display()),
                    "use the name of a new file",
                )),
                Err(e) => Reply::Error(refusal(
                    ErrorKind::Internal,
                    format!("the backup could not be written to {}: {e}", path.display()),
                    "choose a directory that root can write to and that has enough free space",
                )),
            };
            // The service may have ended meanwhile.
            let _ = done.send(Done::Written { id, reply });
        });
        if let Err(e) = written {
            self.reply(id, Reply::Error(no_thread(&e)));
        }
    }

    /// A restore is asked for: the file is read and checked by a thread, before anything is changed. It gets the
    /// tokens and revocations of the backup `access_from`.
    pub(crate) fn restore(
        &mut self,
        id: u64,
        (file, access_from): (&str, Option<&str>),
        dead: &[String],
        input: impl FnOnce(Box<Backup>, BTreeSet<NodeId>) -> Input + Send + 'static,
    ) -> Result<Option<Input>, ErrorReply> {
        let path = absolute(file)?;
        let newer = access_from.map(absolute).transpose()?;
        let dead = self.nodes_named(dead)?;
        let done = self.jobs.clone();
        let read = move || {
            let mut backup = read_backup(&path)?;
            if let Some(newer) = newer {
                backup::keep_access(&mut backup.snapshot, read_backup(&newer)?.snapshot);
            }
            Ok(Box::new(backup))
        };
        thread::Builder::new()
            .name("wolfpack-restore".into())
            .spawn(move || {
                let input = read().map(|backup| Box::new(input(backup, dead)));
                // The service may have ended meanwhile.
                let _ = done.send(Done::Read { id, input });
            })
            .map_err(|e| no_thread(&e))?;
        Ok(None)
    }

    /// The cluster key file is to be read again, by a thread: nobody knows how long a disk takes.
    pub(crate) fn reload_key(&self, id: Option<u64>) -> Result<Option<Input>, ErrorReply> {
        let path = self.config.key_file.clone();
        let cluster = self.cluster;
        let done = self.jobs.clone();
        thread::Builder::new()
            .name("wolfpack-key".into())
            .spawn(move || {
                // The service may have ended meanwhile.
                let _ = done.send(Done::Key { id, key: read_key(&path, cluster) });
            })
            .map_err(|e| no_thread(&e))?;
        Ok(None)
    }

    fn key_read(&mut self, id: Option<u64>, key: Result<ClusterKey, ErrorReply>) {
        let used = key.and_then(|key| {
            self.witness.set_key(key.clone());
            self.driver.set_keys(key);
            // It has the lesser part in it: what it says of ended instances only shortens waits.
            self.guard.reload_key().map_err(|e| {
                let what =
                    format!("the new key is in use, but the guard could not be notified: {e}");
                refusal(ErrorKind::Internal, what, "try again")
            })
        });
        let path = self.config.key_file.display();
        match &used {
            Ok(()) => tracing::info!("the cluster key was read again from {path}"),
            Err(e) => tracing::error!("the cluster key was not changed: {e}"),
        }
        if let Some(id) = id {
            self.reply(id, used.map_or_else(Reply::Error, |()| Reply::Done { seq: 0 }));
        }
    }

    pub(crate) fn nodes_named(&self, names: &[String]) -> Result<BTreeSet<NodeId>, ErrorReply> {
        let id = |name: &String| {
            let found = self.config.nodes.values().find(|n| n.name == *name);
            found.map(|n| n.id).ok_or_else(|| {
                let known: Vec<&str> =
                    self.config.nodes.values().map(|n| n.name.as_str()).collect();
                refusal(
                    ErrorKind::Unknown,
                    format!("node '{}' does not exist", name.escape_debug()),
                    &format!("the nodes are {}", known.join(", ")),
                )
            })
        };
        names.iter().map(id).collect()
    }

    /// The witness is prepared, or cannot be.
    fn witness_prepared(
        &mut self,
        register: ClusterId,
        result: Result<Found, ErrorReply>,
    ) -> Option<Input> {
        self.witness_threads.remove(&register);
        // Another request may have taken the place of one that came too late.
        let waiting = self.preparing.take_if(|wait| wait.register == register)?.waiting;
        let found = match result {
            Ok(found) => found,
            Err(e) => {
                let (Waiting::Create { request: id, .. } | Waiting::Set { id, .. }) = waiting;
                self.reply(id, Reply::Error(e));
                return None;
            }
        };
        Some(match waiting {
            Waiting::Create { request, mut cluster } => {
                if let Some(witness) = &mut cluster.quorum.witness {
                    // Its place stays as the file names it: each node has its own name for it.
                    witness.checkpoint_bytes = found.room.unwrap_or_default();
                }
                self.witness.open_prepared(cluster.quorum.witness.clone());
                Input::Create { id: request, cluster, entropy: entropy() }
            }
            Waiting::Set { id, register, mut call } => {
                if let Request::QuorumSet { room, witness, .. } = &mut call.request {
                    (*room, *witness) = (found.room, Some(found.place.into()));
                }
                Input::Request { id, entropy: register, call }
            }
        })
    }
}

pub(crate) fn no_thread(e: &io::Error) -> ErrorReply {
    refusal(ErrorKind::Internal, format!("cannot start a thread: {e}"), "try again")
}

fn absolute(file: &str) -> Result<PathBuf, ErrorReply> {
    let path = Path::new(file);
    if path.is_absolute() {
        return Ok(path.to_owned());
    }
    let what = format!("'{}' is not an absolute path", file.escape_debug());
    Err(refusal(ErrorKind::Invalid, what, "use an absolute path"))
}

/// Writes a file that did not exist, durably, or leaves none. It has everything that is in the
/// database: for root alone.
fn write_new(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    let written = written.and_then(|()| match path.parent() {
        Some(parent) => File::open(parent)?.sync_all(),
        None => Ok(()),
    });
    if written.is_err() {
        // Half a backup is worse than none; the write error is the one to report.
        let _ = std::fs::remove_file(path);
    }
    written
}

fn read_backup(path: &Path) -> Result<Backup, ErrorReply> {
    let shown = path.display();
    let unreadable = |e: io::Error| {
        let kind = match e.kind() {
            io::ErrorKind::NotFound => ErrorKind::Unknown,
            _ => ErrorKind::Internal,
        };
        refusal(kind, format!("{shown} cannot be read: {e}"), "nothing was changed")
    };
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(unreadable)?;
    file.take(backup::FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() as u64 > backup::FILE_BYTES_MAX {
        let what = format!("{shown} is larger than any backup");
        return Err(refusal(ErrorKind::Invalid, what, "nothing was changed"));
    }
    backup::decode(&bytes).map_err(|e| {
        refusal(
            ErrorKind::Invalid,
            format!("{shown} cannot be restored: {e}"),
            "nothing was changed",
        )
    })
}

/// The keys of this cluster in a file.
pub(crate) fn read_key(path: &Path, cluster: ClusterId) -> Result<ClusterKey, ErrorReply> {
    const STAYS: &str = "the former key stays in use";
    let key = ClusterKey::load(path).map_err(|e| {
        let cause = std::error::Error::source(&e).map_or_else(String::new, |s| format!(": {s}"));
        refusal(ErrorKind::Invalid, format!("{e}{cause}"), STAYS)
    })?;
    if key.cluster_id() != cluster {
        let what = format!(
            "the key in {} belongs to another cluster ({}; this one is {cluster}); if the first \
             key was replaced, keep the line 'cluster {cluster}'",
            path.display(),
            key.cluster_id()
        );
        return Err(refusal(ErrorKind::Invalid, what, STAYS));
    }
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_written_whole_and_never_over_another() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("b");
        write_new(&path, b"all").unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"all");
        write_new(&path, b"other").unwrap_err();
        assert_eq!(std::fs::read(&path).unwrap(), b"all");
        write_new(&dir.path().join("none/b"), b"all").unwrap_err();
    }

    #[test]
    fn what_is_no_backup_is_refused_with_its_name() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("b");
        let missing = read_backup(&path).unwrap_err();
        assert_eq!(missing.kind, ErrorKind::Unknown);
        std::fs::write(&path, "dear diary").unwrap();
        let foreign = read_backup(&path).unwrap_err();
        assert_eq!(foreign.kind, ErrorKind::Invalid);
        assert!(foreign.what.contains("not a backup"), "{}", foreign.what);
        assert_eq!(absolute("b").unwrap_err().kind, ErrorKind::Invalid);
    }
}
