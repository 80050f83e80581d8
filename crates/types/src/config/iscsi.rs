//! The section `[iscsi]`: how a node logs in to the targets of `iscsi://` disks.

use std::path::PathBuf;

use serde::Deserialize;

use super::{ConfigError, bad};

/// Stands for the node's name in `initiator`, so that all nodes can have the same file.
const NODE: &str = "{node}";
/// RFC 7143, section 4.2.7.1.
const NAME_BYTES_MAX: usize = 223;

#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Iscsi {
    /// None: a name that is made of the cluster's identity and the node's number.
    pub initiator: Option<String>,
    /// For CHAP. Both or neither are set.
    pub user: Option<String>,
    pub secret_file: Option<PathBuf>,
}

/// An initiator name that is known before the cluster exists, and survives a failed creation.
#[must_use]
pub fn initiator_of(cluster: &str) -> String {
    format!("iqn.2026-11.org.wolfpack:{}:{NODE}", as_part(cluster))
}

fn as_part(name: &str) -> String {
    name.to_ascii_lowercase().replace('_', "-")
}

impl Iscsi {
    /// Checks the section, and fills in the node's name.
    pub(super) fn of_node(mut self, node: &str) -> Result<Self, ConfigError> {
        self.initiator = self.initiator.map(|name| name.replace(NODE, &as_part(node)));
        let is_name = |name: &str| {
            ["iqn.", "eui.", "naa."].iter().any(|kind| name.starts_with(kind))
                && name.len() <= NAME_BYTES_MAX
                && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.:".contains(&b))
        };
        if let Some(name) = self.initiator.as_deref().filter(|name| !is_name(name)) {
            let what =
                format!("'{}' is not an iSCSI name (iqn., eui. or naa.)", name.escape_debug());
            return Err(bad("iscsi.initiator", what));
        }
        match (&self.user, &self.secret_file) {
            (None, None) => Ok(self),
            (Some(user), Some(file)) if !user.is_empty() && file.is_absolute() => Ok(self),
            _ => Err(bad("iscsi", "CHAP needs both 'user' and the absolute path 'secret_file'")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_gets_its_own_name_and_half_a_login_is_refused() {
        let named = |name: &str| Iscsi { initiator: Some(name.into()), ..Iscsi::default() };
        let login = named(&initiator_of("My_Shop")).of_node("DB_1").unwrap();
        assert_eq!(login, named("iqn.2026-11.org.wolfpack:my-shop:db-1"));
        named("iqn.a b").of_node("a").unwrap_err();
        Iscsi { user: Some("cluster".into()), ..Iscsi::default() }.of_node("a").unwrap_err();
    }
}
