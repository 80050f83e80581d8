//! Reads and writes the tree. What is absent is `None`; what cannot be read is an error.

use serde::de::DeserializeOwned;
use wolfpack_admin::api::{ErrorKind, Reply, Request};
use wolfpack_types::facts::{FUNCTIONAL_LEVEL, Fact};
use wolfpack_types::record::decode;
use wolfpack_types::tree::{Precondition, Transaction, TreeKey, TreeOp, TreeValue};
use wolfpack_types::{NodeId, version};

use crate::{ClientError, Service};

impl Service {
    /// None: the request names something that does not exist.
    ///
    /// # Errors
    /// As [`Self::ask`].
    pub fn find(&self, request: &Request) -> Result<Option<Reply>, ClientError> {
        match self.ask(request) {
            Err(ClientError::Refused(e)) if e.kind == ErrorKind::Unknown => Ok(None),
            answer => answer.map(Some),
        }
    }

    /// Returns when the node has every update that was answered before now. A read of the cluster's own
    /// keys is only as new as that.
    ///
    /// # Errors
    /// As [`Self::ask`]; above all, the node has no quorum.
    pub fn barrier(&self) -> Result<(), ClientError> {
        self.find(&Request::TreeGet { key: String::new(), name: Some(String::new()) }).map(drop)
    }

    /// # Errors
    /// As [`Self::ask`].
    pub fn key(&self, key: &str) -> Result<Option<TreeKey>, ClientError> {
        match self.find(&Request::TreeGet { key: key.into(), name: None })? {
            Some(Reply::TreeKey(key)) => Ok(Some(key)),
            Some(_) => Err(ClientError::Unexpected { got: "no key".into() }),
            None => Ok(None),
        }
    }

    /// # Errors
    /// As [`Self::ask`].
    pub fn value(&self, key: &str, name: &str) -> Result<Option<TreeValue>, ClientError> {
        match self.find(&Request::TreeGet { key: key.into(), name: Some(name.into()) })? {
            Some(Reply::TreeValue(entry)) => Ok(Some(entry.value)),
            Some(_) => Err(ClientError::Unexpected { got: "no value".into() }),
            None => Ok(None),
        }
    }

    /// The functional level, as this node's database has it.
    ///
    /// # Errors
    /// As [`Self::ask`].
    pub fn level(&self) -> Result<u16, ClientError> {
        let (key, name) = FUNCTIONAL_LEVEL.place(());
        let stored = self.value(&key, &name)?;
        Ok(version::level(stored.and_then(|value| FUNCTIONAL_LEVEL.read(&value))))
    }

    /// A list that is not recorded is empty.
    ///
    /// # Errors
    /// As [`Self::ask`].
    pub fn entries(
        &self,
        fact: Fact<NodeId, Vec<String>>,
        node: NodeId,
    ) -> Result<Vec<String>, ClientError> {
        let (key, name) = fact.place(node);
        let stored = self.value(&key, &name)?;
        Ok(stored.as_ref().and_then(|value| fact.read(value)).unwrap_or_default().to_vec())
    }

    /// # Errors
    /// As [`Self::ask`], and [`ClientError::Unreadable`].
    pub fn read<T: DeserializeOwned>(
        &self,
        key: &str,
        name: &str,
    ) -> Result<Option<T>, ClientError> {
        Ok(decode(key, name, self.value(key, name)?.as_ref())?)
    }

    /// # Errors
    /// As [`Self::ask`]. The transaction may still be carried out.
    pub fn apply(
        &self,
        preconditions: Vec<Precondition>,
        ops: Vec<TreeOp>,
    ) -> Result<(), ClientError> {
        self.ask(&Request::TreeApply { transaction: Transaction { preconditions, ops } }).map(drop)
    }
}
