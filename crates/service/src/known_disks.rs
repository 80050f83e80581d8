//! Maintains the list from which the udev rules recognise the cluster's disks: the file `disks`
//! beside the configuration file, with one `NAME IDENTITY` per line. It deliberately outlives the
//! service, because at boot the disks must be hidden before any cluster process runs.
//!
//! Listed disks are read-only on this node while it does not own them
//! ([`wolfpack_diskarb::readonly`]). A disk that leaves the list becomes writable again.
//!
//! This is an ordinary client of the core on its own thread. It watches the disks' keys and rereads
//! all of them after each change. Nothing waits for it, and a failed write is only logged:
//! reservations keep other nodes out, and the rules merely keep this machine from trying.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io, thread};

use crossbeam_channel::Receiver;
use wolfpack_admin::api::{ErrorKind, Reply, Request};
use wolfpack_admin::call::Call;
use wolfpack_diskarb::readonly;
use wolfpack_host::{Program, update_file};
use wolfpack_types::disks::{DISKS_KEY, Disk, DiskId};
use wolfpack_types::tree::TreeKey;

use crate::api::ApiCall;
use crate::post::{self, Post};

/// How long the core is waited for.
const TIMEOUT: Duration = Duration::from_secs(30);
/// It is looked anew so often, whatever the watch has said or missed.
const LOOK: Duration = Duration::from_secs(60);
/// More changes than this at once end the watch; the next look finds them.
const CHANGES_MAX: usize = 64;

/// Starts the thread; it ends with the instance of the service.
///
/// # Errors
/// There can be no thread.
pub(crate) fn start(list: PathBuf, calls: Post<ApiCall>) -> io::Result<()> {
    let work = move || {
        // Those of before: the core may have to wait for a quorum.
        ids(&list).iter().for_each(shut);
        while let Some(watch) = watch(&calls) {
            let Some(disks) = read(&calls) else { return };
            if let Some(disks) = disks {
                let now: BTreeSet<DiskId> = disks.iter().map(|disk| disk.id.clone()).collect();
                let gone: Vec<DiskId> = ids(&list).difference(&now).cloned().collect();
                // Twice: once the list is written nobody knows any more which ones it has forgotten, and
                // until then udev's rules may shut them again.
                gone.iter().for_each(open_up);
                keep(&list, &disks);
                gone.iter().for_each(open_up);
                now.iter().for_each(shut);
            }
            // Whatever it says: look again. Nothing for a while: look too.
            if let Ok(Reply::Error(_)) | Err(_) = watch.changes.recv_timeout(LOOK) {
                // Not to spin where watches are refused.
                thread::sleep(Duration::from_secs(1));
            }
        }
    };
    thread::Builder::new().name("known-disks".into()).spawn(work).map(drop)
}

/// The disks of the list, as far as it can be read.
fn ids(list: &Path) -> BTreeSet<DiskId> {
    let text = fs::read_to_string(list).unwrap_or_default();
    text.lines().filter_map(|line| DiskId::parse(line.split_once(' ')?.1.trim())).collect()
}

fn shut(id: &DiskId) {
    if let Err(e) = readonly::shut(id) {
        tracing::warn!("cannot keep disk {id} read-only on this node: {e}");
    }
}

fn open_up(id: &DiskId) {
    if let Err(e) = readonly::open_up(id) {
        tracing::warn!(
            "disk {id} was removed from the cluster, but may still be read-only here: {e}"
        );
    }
}

struct Watch {
    changes: Receiver<Reply>,
    /// The core keeps the watch as long as this lives.
    _alive: Arc<()>,
}

/// None: the service ends.
fn watch(calls: &Post<ApiCall>) -> Option<Watch> {
    let (reply, changes) = post::queue(CHANGES_MAX);
    let alive = Arc::new(());
    let request = Request::TreeWatch { key: DISKS_KEY.to_owned(), recursive: true };
    calls
        .send(ApiCall { call: request.into(), reply, watch: Some(Arc::downgrade(&alive)) })
        .ok()?;
    Some(Watch { changes, _alive: alive })
}

/// All disks; inner none: the core cannot say now. None: the service ends.
pub(crate) fn read(calls: &Post<ApiCall>) -> Option<Option<Vec<Disk>>> {
    let mut disks = Vec::new();
    let mut after = None;
    loop {
        let key = DISKS_KEY.to_owned();
        match ask(calls, Request::TreeList { key, recursive: false, after: after.take() })? {
            Some(Reply::TreeKeys { keys, more }) => {
                disks.extend(keys.iter().filter_map(disk));
                after = keys.last().map(|k| k.key.clone());
                if !more || after.is_none() {
                    return Some(Some(disks));
                }
            }
            Some(Reply::Error(e)) if e.kind == ErrorKind::Unknown => {
                // No disk was ever added; or the database is not here yet, and the disks of the list may be
                // in use elsewhere.
                let status = ask(calls, Request::ClusterSummary)?;
                let known = matches!(status, Some(Reply::Cluster(c)) if c.name.is_some());
                return Some(known.then_some(disks));
            }
            _ => return Some(None),
        }
    }
}

/// Inner none: no answer in time. None: the service ends.
pub(crate) fn ask(calls: &Post<ApiCall>, call: impl Into<Call>) -> Option<Option<Reply>> {
    let (reply, answer) = post::queue(1);
    calls.send(ApiCall { call: call.into(), reply, watch: None }).ok()?;
    Some(answer.recv_timeout(TIMEOUT).ok())
}

fn disk(key: &TreeKey) -> Option<Disk> {
    let name = key.key.strip_prefix(DISKS_KEY)?.strip_prefix('/')?;
    let get = |wanted: &str| key.values.iter().find(|v| v.name == wanted).map(|v| &v.value);
    Disk::from_tree(name, get).ok()
}

fn text(disks: &[Disk]) -> String {
    let mut text = String::from("# The cluster's disks, for udev. Kept by wolfpackd.\n");
    for disk in disks {
        text.push_str(&format!("{} {}\n", disk.name, disk.id));
    }
    text
}

/// Writes the list if it is another one, and has udev look at all disks again.
fn keep(list: &Path, disks: &[Disk]) {
    let text = text(disks);
    if disks.is_empty() && !list.exists() {
        return;
    }
    match update_file(list, text.as_bytes(), 0o666) {
        Ok(true) => {}
        Ok(false) => return,
        Err(e) => {
            return tracing::warn!("cannot write the list of disks to {}: {e}", list.display());
        }
    }
    tracing::info!(disks = disks.len(), "{} names the cluster's disks", list.display());
    let udev =
        Program::new("udevadm").args(["trigger", "--action=change", "--subsystem-match=block"]);
    // Where there is no udev there is nothing to be hidden from it.
    if let Err(e) = udev.run() {
        tracing::debug!("cannot notify udev of the disks: {e}");
    }
}

#[cfg(test)]
mod tests {
    use wolfpack_types::disks::{DiskId, DiskSpec};
    use wolfpack_types::register::Exclusion;

    use super::*;

    fn disk(name: &str, id: &str) -> Disk {
        Disk {
            name: name.into(),
            spec: DiskSpec::parse(id).unwrap(),
            id: DiskId::parse(id).unwrap(),
            exclusion: Exclusion::Persistent,
            proven_by: Vec::new(),
            bytes: 1,
            block_size: 512,
            model: String::new(),
            lets_pass: Vec::new(),
        }
    }

    #[test]
    fn the_list_follows_the_disks_and_is_not_made_for_none() {
        let dir = tempfile::tempdir().unwrap();
        let list = dir.path().join("disks");
        keep(&list, &[]);
        assert!(!list.exists());
        keep(&list, &[disk("web", "naa.6001"), disk("db", "naa.6002")]);
        let text = fs::read_to_string(&list).unwrap();
        assert!(text.ends_with("web naa.6001\ndb naa.6002\n"), "{text}");
        let known = ["naa.6001", "naa.6002"].map(|id| DiskId::parse(id).unwrap());
        assert_eq!(ids(&list), BTreeSet::from(known));
        keep(&list, &[]);
        assert_eq!(fs::read_to_string(&list).unwrap().lines().count(), 1);
        // It cannot be written: said, nothing more.
        keep(&dir.path().join("no/such/disks"), &[disk("web", "naa.6001")]);
    }
}
