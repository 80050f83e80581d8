//! Records: values of the tree that hold JSON, so that later releases can add fields.

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::tree::{TreeKey, TreeOp, TreeValue};

/// A record that is damaged, or of a later release. Its content may be secret, and is not quoted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema, thiserror::Error)]
#[error("value '{name}' of key '{key}' cannot be read: it is damaged, or of a later release")]
pub struct Unreadable {
    pub key: String,
    pub name: String,
}

impl Unreadable {
    pub const ADVICE: &str = "install the same release on all nodes, or compare 'wolfpack database \
                              get KEY' with a backup and correct the value";
}

#[must_use]
pub fn encode(content: &impl Serialize) -> String {
    serde_json::to_string(content).unwrap_or_default()
}

#[must_use]
pub fn set(key: String, name: &str, content: &impl Serialize) -> TreeOp {
    TreeOp::SetValue { key, name: name.into(), value: TreeValue::Sz(encode(content)) }
}

/// None: the record is absent.
///
/// # Errors
/// The value is no such record.
pub fn decode<T: DeserializeOwned>(
    key: &str,
    name: &str,
    value: Option<&TreeValue>,
) -> Result<Option<T>, Unreadable> {
    let unreadable = || Unreadable { key: key.into(), name: name.into() };
    value.map(|_| if_readable(value).ok_or_else(unreadable)).transpose()
}

/// Only for a report that its writer replaces, or where `status` names an unreadable record and
/// nothing may start without a readable one.
#[must_use]
pub fn if_readable<T: DeserializeOwned>(value: Option<&TreeValue>) -> Option<T> {
    let TreeValue::Sz(text) = value? else { return None };
    serde_json::from_str(text).ok()
}

impl TreeKey {
    /// # Errors
    /// As [`decode`].
    pub fn record<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Unreadable> {
        decode(&self.key, name, self.value(name))
    }
}
