//! Accesses checkpoints in the cluster database through the service's local API, like any other
//! program on this node. `super::manager` defines the keys.

use std::path::Path;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use wolfpack_admin::api::{ErrorKind, Reply, Request};
use wolfpack_client::{Client, ClientError};
use wolfpack_host::lock;
use wolfpack_types::tree::{Transaction, TreeOp, TreeValue};
use wolfpack_types::{ResourceId, checkpoints};

use crate::checkpoint::manager::{self, CheckpointError, CheckpointId, Saved};

/// The service answers a change within 10 s, or says that it cannot make it.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The resources of a monitor take turns: the API has few connections, and administrators need them.
static TURN: Mutex<()> = Mutex::new(());

/// A connection while it is needed.
pub(super) struct Cluster<'a> {
    resource: ResourceId,
    socket: &'a Path,
    client: Option<Client>,
    _turn: MutexGuard<'static, ()>,
}

impl<'a> Cluster<'a> {
    /// Waits for its turn.
    pub(super) fn new(resource: ResourceId, socket: &'a Path) -> Self {
        let turn = lock(&TURN);
        Self { resource, socket, client: None, _turn: turn }
    }

    fn ask(&mut self, request: &Request) -> Result<Reply, ClientError> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => Client::connect(self.socket, TIMEOUT)?,
        };
        let reply = client.request(request);
        // After anything but an answer the connection is of no use.
        if matches!(reply, Ok(_) | Err(ClientError::Refused(_))) {
            self.client = Some(client);
        }
        reply
    }

    fn value(&mut self, key: &str, name: &str) -> Result<Option<TreeValue>, String> {
        match self.ask(&Request::TreeGet { key: key.into(), name: Some(name.into()) }) {
            Ok(Reply::TreeValue(found)) => Ok(Some(found.value)),
            Ok(other) => Err(format!("the service answered {other:?}")),
            Err(ClientError::Refused(refusal)) if refusal.kind == ErrorKind::Unknown => Ok(None),
            Err(e) => Err(e.to_string()),
        }
    }

    pub(super) fn carry_out(&mut self, transaction: Transaction) -> Result<(), String> {
        self.ask(&Request::TreeApply { transaction }).map(drop).map_err(|e| e.to_string())
    }

    /// Who holds the copies, and as whose the resource has run last.
    pub(super) fn holders(&mut self) -> Result<(Option<String>, Option<String>), String> {
        let resource = self.resource;
        manager::holders(&mut |key, name| self.value(key, name), resource)
    }

    /// What the cluster has of the paths; what it has of others is forgotten.
    pub(super) fn copies(
        &mut self,
        holder: &str,
        paths: &[String],
    ) -> Result<Vec<(u32, String, Option<Saved>)>, CheckpointError> {
        let known = self.known().map_err(CheckpointError::Unread)?;
        let (assigned, gone) = manager::assign(paths, &known);
        for number in gone {
            let forget = manager::forget((self.resource, number), holder);
            self.carry_out(forget).map_err(CheckpointError::Unread)?;
        }
        let resource = self.resource;
        let mut copies = Vec::new();
        for (number, path) in assigned {
            copies.push((number, path, self.copy((resource, number))?));
        }
        Ok(copies)
    }

    /// What the cluster has of one file.
    pub(super) fn copy(&mut self, id: CheckpointId) -> Result<Option<Saved>, CheckpointError> {
        manager::read(&mut |key, name| self.value(key, name), id)
    }

    /// The numbers in use, with their paths.
    fn known(&mut self) -> Result<Vec<(u32, String)>, String> {
        let request = Request::TreeGet { key: checkpoints::key(self.resource), name: None };
        let found = match self.ask(&request).map_err(|e| e.to_string())? {
            Reply::TreeKey(found) => found,
            other => return Err(format!("the service answered {other:?}")),
        };
        let mut known = Vec::new();
        for number in found.subkeys.iter().filter_map(|name| name.parse::<u32>().ok()) {
            let key = manager::key((self.resource, number));
            let path = match self.value(&key, "Path")? {
                Some(TreeValue::Sz(path)) => path,
                // Its first copy was never finished.
                _ => String::new(),
            };
            known.push((number, path));
        }
        Ok(known)
    }

    /// The word of the administrator who waits for a copy.
    pub(super) fn asked(&mut self) -> Option<String> {
        match self.value(&checkpoints::key(self.resource), checkpoints::ASKED) {
            Ok(Some(TreeValue::Sz(word))) => Some(word),
            _ => None,
        }
    }

    /// Tells the administrator how it went.
    pub(super) fn answer(&mut self, asked: &str, why: &str) -> Result<(), String> {
        let key = checkpoints::key(self.resource);
        let value = TreeValue::Sz(format!("{asked} {why}").trim_end().to_owned());
        let op = TreeOp::SetValue { key, name: checkpoints::ANSWER.into(), value };
        self.carry_out(Transaction { preconditions: Vec::new(), ops: vec![op] })
    }
}
