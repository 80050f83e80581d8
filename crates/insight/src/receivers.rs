//! Reads the settings of a receiver of notifications, and how its last test has gone.

use std::collections::BTreeMap;

use wolfpack_admin::api::ErrorKind;
use wolfpack_admin::notify::{
    self, CHANNEL_VALUE, Channel, OPTIONS_VALUE, Options, TEST_VALUE, Test, Tested,
};
use wolfpack_client::ClientError;
use wolfpack_types::record::Unreadable;
use wolfpack_types::tree::TreeKey;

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
    let key = service.key(&notify::key(name))?.ok_or_else(gone)?;
    let Test { id, nodes } = key.record(TEST_VALUE)?.ok_or_else(gone)?;
    let result = |node: String| {
        let tested = key.record::<Tested>(&notify::tested_value(&node))?;
        Ok((node, tested.filter(|tested| tested.id == id)))
    };
    nodes.into_iter().map(result).collect()
}

/// None: the key is no receiver's.
///
/// # Errors
/// One of the two cannot be read.
pub fn settings(key: &TreeKey) -> Result<Option<(Channel, Options)>, Unreadable> {
    let options = key.record(OPTIONS_VALUE)?.unwrap_or_default();
    Ok(key.record(CHANNEL_VALUE)?.map(|channel| (channel, options)))
}
