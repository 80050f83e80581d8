//! Reads and writes a guest's key in the cluster database.

use std::path::Path;
use std::sync::Mutex;

use serde::Serialize;
use serde::de::DeserializeOwned;
use wolfpack_admin::api::{Reply, Request};
use wolfpack_admin::guest::{self, RECORD_VALUE, Record, Stage};
use wolfpack_client::{ClientError, Service};
use wolfpack_host::lock;
use wolfpack_types::record::{decode, encode, if_readable, set};
use wolfpack_types::tree::{Precondition, TreeOp, TreeValue};

/// The node whose observations of the guest count: the last one that has claimed it.
pub const HOST_VALUE: &str = "Host";

/// The service has few connections.
static TURN: Mutex<()> = Mutex::new(());

/// # Errors
/// The service refuses or does not answer.
pub fn ask(run_dir: &Path, request: &Request) -> Result<Reply, ClientError> {
    let _turn = lock(&TURN);
    Service::of_node(run_dir).ask(request)
}

/// A record with a number of its own.
///
/// # Errors
/// The kernel gives no random bytes.
pub fn new_record(stage: Stage) -> std::io::Result<Record> {
    Ok(Record { number: getrandom::u64()? | 1, stage })
}

#[derive(Debug)]
pub struct Stored {
    service: Service,
    key: String,
}

impl Stored {
    #[must_use]
    pub fn new(run_dir: &Path, id: &str) -> Self {
        Self { service: Service::of_node(run_dir), key: guest::key(id) }
    }

    fn value(&self, name: &str) -> Result<Option<TreeValue>, ClientError> {
        let _turn = lock(&TURN);
        self.service.value(&self.key, name)
    }

    /// # Errors
    /// As [`ask`].
    pub fn get<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, ClientError> {
        Ok(decode(&self.key, name, self.value(name)?.as_ref())?)
    }

    /// # Errors
    /// As [`ask`].
    pub fn record(&self) -> Result<Record, ClientError> {
        Ok(self.get(RECORD_VALUE)?.unwrap_or_default())
    }

    fn write(&self, condition: Precondition, ops: Vec<TreeOp>) -> Result<(), ClientError> {
        let _turn = lock(&TURN);
        self.service.apply(vec![condition], ops)
    }

    fn put_if<T: Serialize + DeserializeOwned + PartialEq>(
        &self,
        condition: Precondition,
        name: &str,
        content: &T,
    ) -> Result<(), ClientError> {
        if if_readable(self.value(name)?.as_ref()).as_ref() == Some(content) {
            return Ok(());
        }
        self.write(condition, vec![set(self.key.clone(), name, content)])
    }

    /// As [`Self::put`], unless another node has claimed the guest.
    ///
    /// # Errors
    /// As [`ask`].
    pub fn put_as<T: Serialize + DeserializeOwned + PartialEq>(
        &self,
        host: &str,
        name: &str,
        content: &T,
    ) -> Result<(), ClientError> {
        let key = self.key.clone();
        let value = TreeValue::Sz(encode(&host));
        self.put_if(
            Precondition::ValueEquals { key, name: HOST_VALUE.into(), value },
            name,
            content,
        )
    }

    /// Writes a value unless it is so already.
    ///
    /// # Errors
    /// As [`ask`].
    pub fn put<T: Serialize + DeserializeOwned + PartialEq>(
        &self,
        name: &str,
        content: &T,
    ) -> Result<(), ClientError> {
        self.put_if(Precondition::KeyExists { key: self.key.clone() }, name, content)
    }

    /// Compare-and-swap by the node `host`. False: the record is neither of the two.
    ///
    /// # Errors
    /// The outcome is not known, and the call may be repeated.
    pub fn replace(&self, former: &Record, new: &Record, host: &str) -> Result<bool, ClientError> {
        let value = self.value(RECORD_VALUE)?;
        let key = self.key.clone();
        let name = RECORD_VALUE.into();
        let present: Record = decode(&key, RECORD_VALUE, value.as_ref())?.unwrap_or_default();
        if present != *former {
            return Ok(present == *new);
        }
        let unchanged = match value {
            Some(value) => Precondition::ValueEquals { key, name, value },
            None => Precondition::ValueAbsent { key, name },
        };
        self.write(
            unchanged,
            vec![
                set(self.key.clone(), RECORD_VALUE, new),
                set(self.key.clone(), HOST_VALUE, &host),
            ],
        )
        .map(|()| true)
    }
}
