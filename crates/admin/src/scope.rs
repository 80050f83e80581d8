//! The access that a resource has to the cluster even if its program does not run as root: its own
//! key in the tree, and the state and events of its group. The resource monitor makes the requests
//! on its behalf.

use wolfpack_types::event::{EventFilter, EventQuery};
use wolfpack_types::tree::{Precondition, Transaction, TreeOp};

use crate::api::{ErrorKind, ErrorReply, Request};

/// What one resource may keep, so that it cannot fill the tree: bytes of JSON, about.
pub const OWN_BYTES_MAX: usize = 256 << 10;

/// One resource.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Scope {
    /// It is deleted with the resource.
    pub key: String,
    group: String,
}

impl Scope {
    #[must_use]
    pub fn new(resource: &str, group: &str) -> Self {
        Self { key: format!("Resources/{resource}/State"), group: group.into() }
    }

    fn has(&self, key: &str) -> bool {
        key.strip_prefix(&self.key).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    fn covers(&self, transaction: &Transaction) -> bool {
        let known = transaction.preconditions.iter().map(|precondition| match precondition {
            Precondition::KeyExists { key }
            | Precondition::KeyAbsent { key }
            | Precondition::ValueEquals { key, .. }
            | Precondition::ValueAbsent { key, .. }
            | Precondition::Unchanged { key, .. } => key.as_str(),
        });
        transaction.ops.iter().map(TreeOp::key).chain(known).all(|key| self.has(key))
    }

    /// The request as it may be made.
    ///
    /// # Errors
    /// It is about something else.
    pub fn narrow(&self, request: Request) -> Result<Request, ErrorReply> {
        let own = |group: &Option<String>| group.as_ref().is_none_or(|group| *group == self.group);
        let group = Some(self.group.clone());
        match request {
            Request::TreeGet { ref key, .. }
            | Request::TreeList { ref key, .. }
            | Request::TreeWatch { ref key, .. }
                if self.has(key) =>
            {
                Ok(request)
            }
            Request::TreeApply { ref transaction } if self.covers(transaction) => Ok(request),
            Request::GroupStatus { group: asked } if own(&asked) => {
                Ok(Request::GroupStatus { group })
            }
            // A chain of causes ignores the filter.
            Request::Events(query) if own(&query.filter.group) && query.chain.is_none() => {
                let filter = EventFilter { group, ..query.filter };
                Ok(Request::Events(EventQuery { filter, ..query }))
            }
            _ => Err(ErrorReply::new(
                ErrorKind::Invalid,
                "a resource may not ask for this",
                format!(
                    "it has the key '{}', and the status and events of group '{}'",
                    self.key, self.group
                ),
            )),
        }
    }
}

/// What a transaction can add to [`OWN_BYTES_MAX`] at most.
#[must_use]
pub fn growth(transaction: &Transaction) -> usize {
    // Each key on the way may be made.
    let keys = |key: &str| key.split('/').count() * (key.len() + 120);
    let each = transaction.ops.iter().map(|op| match op {
        TreeOp::CreateKey { key } => keys(key),
        TreeOp::SetValue { key, name, value } => keys(key) + name.len() + value.bytes(),
        TreeOp::DeleteKey { .. } | TreeOp::DeleteValue { .. } => 0,
    });
    each.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn narrow(json: &str) -> Option<Request> {
        Scope::new("app", "web").narrow(serde_json::from_str(json).unwrap()).ok()
    }

    #[test]
    fn a_resource_has_its_key_and_its_group() {
        let get = |key: &str| narrow(&format!(r#"{{"verb":"tree-get","key":"{key}"}}"#)).is_some();
        assert!(get("Resources/app/State") && get("Resources/app/State/a"));
        for key in ["", "Resources/app", "Resources/app/States", "Resources/db/State", "Access"] {
            assert!(!get(key), "{key}");
        }
        let Some(Request::Events(query)) = narrow(r#"{"verb":"events","after":0,"follow":true}"#)
        else {
            panic!("refused")
        };
        assert_eq!(query.filter.group.as_deref(), Some("web"));
        for other in [
            r#"{"verb":"events","after":0,"follow":false,"filter":{"group":"db"}}"#,
            r#"{"verb":"group-status","group":"db"}"#,
            r#"{"verb":"group-offline","group":"web"}"#,
            r#"{"verb":"resource-status"}"#,
        ] {
            assert_eq!(narrow(other), None, "{other}");
        }
    }

    #[test]
    fn a_transaction_neither_changes_nor_probes_other_keys() {
        let scope = Scope::new("app", "web");
        let allowed = |looks: &str, makes: &str| {
            let preconditions = vec![Precondition::KeyExists { key: looks.into() }];
            let ops = [&*scope.key, makes].map(|key| TreeOp::CreateKey { key: key.into() }).into();
            scope
                .narrow(Request::TreeApply { transaction: Transaction { preconditions, ops } })
                .is_ok()
        };
        assert!(allowed(&scope.key, &scope.key));
        assert!(!allowed("Access", &scope.key) && !allowed(&scope.key, "Access"));
    }
}
