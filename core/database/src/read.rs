//! Answers queries on the key tree, keeping each reply within the local protocol's line limit.

use std::ops::ControlFlow;

use wolfpack_admin::api::{LINE_BYTES_MAX, Reply, Request, refused};
use wolfpack_types::tree::{TreeKey, check_key};
use wolfpack_types::update::Refusal;

use crate::Database;

/// What a reply may hold; the rest of the line is for its frame.
const REPLY_BYTES: usize = LINE_BYTES_MAX - 4096;
/// Keys of one reply at most.
const KEYS_MAX: usize = 1000;

/// The answer of this copy of the database.
pub fn read(database: &Database, request: &Request) -> Reply {
    let found = match request {
        Request::TreeGet { key: path, name: None } => key(database, path),
        Request::TreeGet { key, name: Some(name) } => value(database, key, name),
        Request::TreeList { key, recursive, after } => {
            list(database, key, *recursive, after.as_deref())
        }
        other => Err(Refusal::Invalid(format!("'{}' reads no key", other.in_words()))),
    };
    found.unwrap_or_else(|refusal| Reply::Error(refused(&refusal)))
}

fn checked(key: &str) -> Result<(), Refusal> {
    if key.is_empty() { Ok(()) } else { check_key(key).map_err(Refusal::Invalid) }
}

fn key(database: &Database, key: &str) -> Result<Reply, Refusal> {
    checked(key)?;
    let found = database.tree_key(key)?;
    if found.json_bytes() > REPLY_BYTES {
        return Err(Refusal::Invalid(format!(
            "key '{key}' has {} values and {} subkeys, too many for one reply: read single values, \
             or list its subkeys",
            found.values.len(),
            found.subkeys.len()
        )));
    }
    Ok(Reply::TreeKey(found))
}

fn value(database: &Database, key: &str, name: &str) -> Result<Reply, Refusal> {
    checked(key)?;
    let found = database.tree_value(key, name)?;
    if found.json_bytes() > REPLY_BYTES {
        return Err(Refusal::Invalid(format!(
            "value '{name}' of key '{key}' does not fit into a reply"
        )));
    }
    Ok(Reply::TreeValue(found))
}

/// As many keys as fit. A key that is alone too large for a line comes without its values, which
/// can be asked for one by one.
fn list(
    database: &Database,
    key: &str,
    recursive: bool,
    after: Option<&str>,
) -> Result<Reply, Refusal> {
    checked(key)?;
    if let Some(after) = after {
        checked(after)?;
    }
    let mut keys = Vec::new();
    let mut bytes = 0;
    let mut more = false;
    database.tree_walk(key, recursive, after, &mut |mut found: TreeKey| {
        if found.json_bytes() > REPLY_BYTES {
            found.values.clear();
            found.subkeys.clear();
        }
        bytes += found.json_bytes();
        if bytes > REPLY_BYTES || keys.len() >= KEYS_MAX {
            more = true;
            return ControlFlow::Break(());
        }
        keys.push(found);
        ControlFlow::Continue(())
    })?;
    Ok(Reply::TreeKeys { keys, more })
}
