//! Redaction: hides values that may contain passwords from users who may not change the
//! configuration.

use crate::api::{Reply, ResourceStatus};
use crate::kinds;

/// In place of what is hidden.
pub const HIDDEN: &str = "(hidden)";

/// Takes out of an answer what may be secret. Of types that are not built in nobody knows which property
/// is, so all are.
pub fn hide(reply: &mut Reply) {
    match reply {
        Reply::Cluster(status) => status.resources.iter_mut().for_each(hide_in),
        Reply::Resources { resources } => resources.iter_mut().for_each(hide_in),
        _ => {}
    }
}

fn hide_in(resource: &mut ResourceStatus) {
    let built_in = kinds::built_in(&resource.kind);
    for (name, value) in &mut resource.properties {
        if built_in.is_none_or(|schema| schema.traits.secret.iter().any(|secret| secret == name)) {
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

    use super::*;
    use crate::objects::ResourceState;

    #[test]
    fn addresses_are_shown_and_commands_are_not() {
        let resource = |kind: &str, name: &str| ResourceStatus {
            name: "r".into(),
            id: String::new(),
            group: "g".into(),
            kind: kind.into(),
            state: ResourceState::Online,
            node: None,
            why: String::new(),
            depends_on: Vec::new(),
            properties: BTreeMap::from([(name.to_owned(), "x".to_owned())]),
            since_ms: None,
            restarts_in_ms: None,
            not_ended: false,
            reported_load: None,
            policy: BTreeMap::new(),
        };
        let resources = vec![
            resource("ip-address", "address"),
            resource("generic-application", "environment"),
            resource("ocf:heartbeat:mysql", "binary"),
        ];
        let mut reply = Reply::Resources { resources };
        hide(&mut reply);
        let Reply::Resources { resources } = reply else { panic!("another answer") };
        assert_eq!(resources.iter().map(is_hidden).collect::<Vec<_>>(), [false, true, true]);
    }
}
