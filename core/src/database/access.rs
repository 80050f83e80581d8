//! What the database has of the Cluster API: its status, and the rows that outlive a restore.

use wolfpack_types::access::{ACCESS_KEY, API_KEY, Access, ApiStatus, LISTENING_VALUE, NOTICE_S};
use wolfpack_types::disks::readiness_key;
use wolfpack_types::store::Snapshot;
use wolfpack_types::tree::TreeValue;

use super::{Database, Key};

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

impl Database {
    /// None: the API is disabled.
    pub(crate) fn api_status(&self) -> Option<ApiStatus> {
        if self.content(API_KEY, "enabled") != Some(&TreeValue::Dword(1)) {
            return None;
        }
        let keys = self.tree.paths_below(ACCESS_KEY).filter_map(|key| self.tree_key(key).ok());
        let access = Access::read(&keys.collect::<Vec<_>>());
        let port = access.api.port.to_string();
        let report = |node| match self.content(&readiness_key(node), LISTENING_VALUE)? {
            TreeValue::MultiSz(said) if said.first() == Some(&port) => Some(said[1..].concat()),
            _ => None,
        };
        let nodes = || self.active_nodes();
        let names = nodes().map(|node| &node.name).chain(&access.api.names);
        let authority = access.authority.as_ref().filter(|_| access.certificate.is_none());
        let scope = authority.and_then(|authority| authority.scope.as_ref());
        let short =
            access.tokens.iter().filter(|t| t.ends_s.saturating_sub(t.made_s) < 2 * NOTICE_S);
        Some(ApiStatus {
            short_lived: short.map(|token| token.name.clone()).collect(),
            nodes: nodes().filter_map(|n| Some((n.name.clone(), report(n.id)?))).collect(),
            tokens_end_s: access.tokens.iter().map(|t| (t.name.clone(), t.ends_s)).collect(),
            certificate_ends_s: access.certificate.as_ref().and_then(|own| own.ends_s),
            uncovered: names.filter(|n| scope.is_some_and(|s| !s.has_name(n))).cloned().collect(),
        })
    }
}
