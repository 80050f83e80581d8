//! Takes the secrets out of replies, and says which values of the tree are secret.

use wolfpack_kinds::redaction::is_secret_property;
use wolfpack_types::caller::Right;
use wolfpack_types::secrets::HIDDEN;
use wolfpack_types::tree::{TreeChangeKind, TreeKey, TreeValue};

use crate::access::{AUTHORITY_KEY, CERTIFICATE_KEY, PRIVATE_VALUES};
use crate::api::{Reply, ResourceStatus};
use crate::mirror::{MIRRORS_KEY, PLAN_VALUE};
use crate::notify;

/// Whether a value of the tree is a private key, which no reply of the tree contains.
fn is_private_key(key: &str, name: &str) -> bool {
    [AUTHORITY_KEY, CERTIFICATE_KEY].contains(&key) && PRIVATE_VALUES.contains(&name)
}

/// Whether a value of the tree has a secret of the cluster's own, which no refusal quotes.
#[must_use]
pub fn is_secret_value(key: &str, name: &str) -> bool {
    is_private_key(key, name)
        || (key.starts_with(crate::replica::KEY) && name == crate::replica::PASSWORD_VALUE)
        || key.starts_with(crate::guest::KEY)
        || (key.starts_with(MIRRORS_KEY) && name == PLAN_VALUE)
        || (key.starts_with(notify::KEY)
            && [notify::CHANNEL_VALUE, notify::OPTIONS_VALUE].contains(&name))
}

/// Takes out of the reply to a request what a caller with this right may not see. `key`: of the tree, if the request
/// names one.
pub fn hide(reply: &mut Reply, right: Right, key: &str) {
    match reply {
        Reply::TreeKey(key) => hide_in_key(key),
        Reply::TreeKeys { keys, .. } => keys.iter_mut().for_each(hide_in_key),
        Reply::TreeValue(entry) => hide_value(key, &entry.name, &mut entry.value),
        Reply::TreeChange(change) => {
            if let TreeChangeKind::ValueSet { name, value } = &mut change.what {
                hide_value(&change.key, name, value);
            }
        }
        _ if right >= Right::Administrator => {}
        Reply::Cluster(status) => status.resources.iter_mut().for_each(hide_in),
        Reply::Resources { resources } => resources.iter_mut().for_each(hide_in),
        _ => {}
    }
}

fn hide_in_key(key: &mut TreeKey) {
    key.values.iter_mut().for_each(|entry| hide_value(&key.key, &entry.name, &mut entry.value));
}

fn hide_value(key: &str, name: &str, value: &mut TreeValue) {
    if is_private_key(key, name) {
        *value = TreeValue::Sz(HIDDEN.into());
    }
}

fn hide_in(resource: &mut ResourceStatus) {
    for (name, value) in &mut resource.properties {
        if is_secret_property(&resource.kind, name) {
            HIDDEN.clone_into(value);
        }
    }
}

/// Whether something of a resource was hidden.
#[must_use]
pub fn is_hidden(resource: &ResourceStatus) -> bool {
    resource.properties.values().any(|value| value == HIDDEN)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use wolfpack_types::objects::ResourceState;

    use super::*;

    #[test]
    fn addresses_are_shown_and_commands_are_not() {
        let resource = |kind: &str, name: &str| ResourceStatus {
            name: "r".into(),
            id: String::new(),
            group: "g".into(),
            kind: kind.into(),
            state: ResourceState::Online,
            unknown: None,
            node: None,
            why: String::new(),
            depends_on: Vec::new(),
            properties: BTreeMap::from([(name.to_owned(), "x".to_owned())]),
            since_ms: None,
            restarts_in_ms: None,
            not_ended: false,
            may_still_run: false,
            concerns: Vec::new(),
            failures: None,
            reported_load: None,
            servers: Vec::new(),
            policy: BTreeMap::new(),
        };
        let resources = vec![
            resource("ip-address", "address"),
            resource("generic-application", "environment"),
            resource("ocf:heartbeat:mysql", "binary"),
        ];
        let mut reply = Reply::Resources { resources };
        hide(&mut reply, Right::Operator, "");
        let Reply::Resources { resources } = reply else { panic!("another answer") };
        assert_eq!(resources.iter().map(is_hidden).collect::<Vec<_>>(), [false, true, true]);
    }
}
