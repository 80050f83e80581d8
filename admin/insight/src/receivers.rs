//! Reads how the last test of a receiver of notifications has gone.

use std::collections::BTreeMap;

use wolfpack_client::ClientError;
use wolfpack_types::api::{ErrorKind, Reply, Request};
use wolfpack_types::notify::{self, TEST_VALUE, Test, Tested};

use crate::Service;
use crate::source::refusal;

/// Of each node that was asked, its answer so far.
///
/// # Errors
/// There is no such receiver, or it has not been tested.
pub fn tested(
    service: &Service,
    name: &str,
) -> Result<BTreeMap<String, Option<Tested>>, ClientError> {
    let gone = || {
        refusal(
            ErrorKind::Unknown,
            format!("receiver '{name}' has not been tested since it was added"),
            "",
        )
    };
    let Reply::TreeKey(key) =
        service.ask(&Request::TreeGet { key: notify::key(name), name: None })?
    else {
        return Err(gone());
    };
    let Test { id, nodes } = notify::decode(key.value(TEST_VALUE)).ok_or_else(gone)?;
    let result = |node: &str| {
        notify::decode(key.value(&notify::tested_value(node))).filter(|t: &Tested| t.id == id)
    };
    Ok(nodes.iter().map(|node| (node.clone(), result(node))).collect())
}
