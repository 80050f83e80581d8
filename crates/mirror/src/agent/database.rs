//! Accesses mirrors in the cluster database through the service's socket. Each request uses a new
//! connection, because the socket allows only a few and administrators need them.

use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::Duration;

use wolfpack_admin::api::{Reply, Request};
use wolfpack_admin::mirror::{self, BLANK_VALUE, MIRRORS_KEY, Mirror, MirrorRecord, Report};
use wolfpack_client::{ClientError, Replies, Service};
use wolfpack_types::NodeId;
use wolfpack_types::tree::{Precondition, TreeKey, TreeOp};

const AGAIN: Duration = Duration::from_secs(1);

/// What is under a key of [`MIRRORS_KEY`]: its name, and the mirror or why it is none.
pub(super) type Entry = (String, Result<Mirror, String>);

#[derive(Clone, Debug)]
pub(super) struct Database {
    pub(super) service: Service,
}

impl Database {
    fn apply(&self, condition: Precondition, ops: Vec<TreeOp>) -> Result<(), String> {
        self.service.apply(vec![condition], ops).map_err(|e| e.to_string())
    }

    /// All mirrors; none: this node cannot say now.
    pub(super) fn all(&self) -> Option<Vec<Entry>> {
        let mut all = Vec::new();
        let mut after = None;
        loop {
            let key = MIRRORS_KEY.into();
            match self.service.find(&Request::TreeList {
                key,
                recursive: false,
                after: after.take(),
            }) {
                Ok(Some(Reply::TreeKeys { keys, more })) => {
                    all.extend(keys.iter().filter_map(entry));
                    after = keys.last().map(|key| key.key.clone());
                    if !more || after.is_none() {
                        return Some(all);
                    }
                }
                // There never was a mirror, or this node has no database: either way it keeps no copy.
                Ok(None) => return Some(all),
                _ => return None,
            }
        }
    }

    /// One mirror, if it can be had.
    pub(super) fn one(&self, name: &str) -> Option<Mirror> {
        entry(&self.service.key(&Mirror::key(name)).ok()??)?.1.ok()
    }

    pub(super) fn changes(&self) -> Result<Replies, ClientError> {
        let request = Request::TreeWatch { key: MIRRORS_KEY.into(), recursive: true };
        self.service.connect()?.watch(&request)
    }

    /// Replaces a record. After an error it may be in the database or not, or arrive later.
    pub(super) fn record(
        &self,
        name: &str,
        old: &MirrorRecord,
        new: &MirrorRecord,
    ) -> Result<(), String> {
        self.apply(old.unchanged(name), new.to_tree(name).into())
    }

    /// The file system is made.
    pub(super) fn formatted(&self, name: &str) -> Result<(), String> {
        let key = Mirror::key(name);
        let done = TreeOp::DeleteValue { key: key.clone(), name: BLANK_VALUE.into() };
        self.apply(Precondition::KeyExists { key }, vec![done])
    }

    /// A thread that writes the newest report that it is sent, until the sender is dropped. Without quorum a write
    /// takes long, and the keeper must not wait for it.
    pub(super) fn reporter(&self, name: &str, me: NodeId) -> std::io::Result<Sender<Report>> {
        let (reports, inbox) = mpsc::channel::<Report>();
        let database = self.clone();
        let name = name.to_owned();
        let work = move || {
            let mut left = None;
            loop {
                let next = match left.take() {
                    None => inbox.recv().ok(),
                    Some(left) => match inbox.recv_timeout(AGAIN) {
                        Err(mpsc::RecvTimeoutError::Timeout) => Some(left),
                        newer => newer.ok(),
                    },
                };
                let Some(next) = next else { return };
                let report = inbox.try_iter().last().unwrap_or(next);
                let write = mirror::set(&name, &mirror::report_value(me), &report);
                let exists = Precondition::KeyExists { key: Mirror::key(&name) };
                left = database.apply(exists, vec![write]).is_err().then_some(report);
            }
        };
        thread::Builder::new().name("report".into()).spawn(work).map(|_| reports)
    }
}

fn entry(key: &TreeKey) -> Option<Entry> {
    let name = key.key.strip_prefix(MIRRORS_KEY)?.strip_prefix('/')?;
    let get = |wanted: &str| key.values.iter().find(|v| v.name == wanted).map(|v| &v.value);
    Some((name.into(), Mirror::from_tree(name, get)))
}
