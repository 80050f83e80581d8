//! The status of the Cluster API.

use wolfpack_admin::access::{ACCESS_KEY, API_KEY, Access, ApiStatus, NOTICE_S};
use wolfpack_types::facts::API_LISTENING;
use wolfpack_types::tree::TreeValue;

use super::Records;

impl Records<'_> {
    /// None: the API is disabled.
    pub(super) fn api_status(&self) -> Option<ApiStatus> {
        if self.database.content(API_KEY, "enabled") != Some(&TreeValue::Dword(1)) {
            return None;
        }
        let keys = self
            .database
            .paths_below(ACCESS_KEY)
            .filter_map(|key| self.database.tree_key(key).ok());
        let access = Access::read(&keys.collect::<Vec<_>>());
        let port = access.api.port.to_string();
        let report = |node| match self.database.entries(API_LISTENING, node) {
            [said, why @ ..] if *said == port => Some(why.concat()),
            _ => None,
        };
        let nodes = || self.database.active_nodes();
        let names = nodes().map(|node| &node.name).chain(&access.api.names);
        let authority = if access.certificate.is_none() { access.authority.as_ref() } else { None };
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
