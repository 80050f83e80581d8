//! The rows of the Cluster API, which outlive a restore.

use wolfpack_admin::access::ACCESS_KEY;
use wolfpack_types::store::Snapshot;

use super::Key;

/// Gives a backup the tokens, revocations and settings of the API that a `newer` one has, so that a restore revives
/// nothing that was revoked.
pub fn keep_access(snapshot: &mut Snapshot, newer: Snapshot) {
    let path = |row: &str| match Key::parse(row) {
        Some(Key::Path(key) | Key::Value(key, _)) => Some(key),
        _ => None,
    };
    let of_access = |row: &str| path(row).is_some_and(|k| k.split('/').next() == Some(ACCESS_KEY));
    snapshot.rows.retain(|(row, _)| !of_access(row));
    let root = Key::Path(String::new()).text();
    let has_root = snapshot.rows.iter().any(|(row, _)| *row == root);
    let kept = |(row, _): &(String, Vec<u8>)| of_access(row) || (*row == root && !has_root);
    snapshot.rows.extend(newer.rows.into_iter().filter(kept));
}
