//! The receivers of notifications in the tree: the changes that requests make, and their status. The
//! core sends nothing.

use std::collections::BTreeSet;

use wolfpack_types::api::{ErrorKind, ErrorReply};
use wolfpack_types::notify::{
    self, CHANNEL_VALUE, Channel, DELIVERY_VALUE, Delivery, KEY, NotifyStatus, RECEIVERS_MAX,
    ReceiverStatus, SILENT_VALUE, TEST_VALUE, Test, Tested,
};
use wolfpack_types::tree::{Precondition, Transaction, TreeOp};
use wolfpack_types::update::Update;
use wolfpack_types::{NodeId, VersionRange, valid_name};

use super::Database;
use super::check::UPGRADE_FIRST;

fn refusal(kind: ErrorKind, name: &str, what: &str) -> ErrorReply {
    let what = format!("receiver '{}' {what}", format!("{name:.100}").escape_debug());
    let advice = match kind {
        ErrorKind::Invalid => "",
        _ => "'wolfpack notify list' shows them all",
    };
    ErrorReply { kind, what, advice: advice.into() }
}

fn change(precondition: Precondition, op: TreeOp) -> Update {
    Update::Tree(Transaction { preconditions: vec![precondition], ops: vec![op] })
}

impl Database {
    pub(crate) fn add_receiver(&self, name: &str, channel: &Channel) -> Result<Update, ErrorReply> {
        let invalid = |what: &str| refusal(ErrorKind::Invalid, name, what);
        if self.functional_level() < VersionRange::THIRD {
            return Err(invalid(UPGRADE_FIRST));
        }
        if !valid_name(name) {
            return Err(invalid("has no valid name: use letters, digits, '-', '_' and '.'"));
        }
        channel.describe().map_err(|why| invalid(&format!("is refused: {why}")))?;
        if self.receiver_key(name).is_ok() {
            return Err(refusal(ErrorKind::Exists, name, "already exists"));
        }
        if self.receivers(&BTreeSet::new()).len() >= RECEIVERS_MAX {
            return Err(invalid(&format!("is one too many: the limit is {RECEIVERS_MAX}")));
        }
        let key = notify::key(name);
        Ok(change(
            Precondition::KeyAbsent { key: key.clone() },
            notify::set(key, CHANNEL_VALUE, channel),
        ))
    }

    pub(crate) fn remove_receiver(&self, name: &str) -> Result<Update, ErrorReply> {
        let key = self.receiver_key(name)?;
        Ok(change(
            Precondition::KeyExists { key: key.clone() },
            TreeOp::DeleteKey { key, subkeys: true },
        ))
    }

    pub(crate) fn test_receiver(
        &self,
        name: &str,
        up: &BTreeSet<NodeId>,
        entropy: u128,
    ) -> Result<Update, ErrorReply> {
        let key = self.receiver_key(name)?;
        let nodes = up.iter().map(|&node| self.node_name(node)).collect();
        let test = Test { id: format!("{entropy:x}"), nodes };
        Ok(change(
            Precondition::KeyExists { key: key.clone() },
            notify::set(key, TEST_VALUE, &test),
        ))
    }

    fn receiver_key(&self, name: &str) -> Result<String, ErrorReply> {
        let key = Some(notify::key(name)).filter(|key| self.content(key, CHANNEL_VALUE).is_some());
        key.ok_or_else(|| refusal(ErrorKind::Unknown, name, "does not exist"))
    }

    fn receivers(&self, members: &BTreeSet<NodeId>) -> Vec<ReceiverStatus> {
        let one = |name: String| {
            let key = notify::key(&name);
            let channel: Channel = notify::decode(self.content(&key, CHANNEL_VALUE))?;
            let delivery: Option<Delivery> = notify::decode(self.content(&key, DELIVERY_VALUE));
            let channel = channel.describe().unwrap_or_else(|why| why);
            let failed_test = |&node: &NodeId| {
                let node = self.node_name(node);
                let tested: Tested =
                    notify::decode(self.content(&key, &notify::tested_value(&node)))?;
                Some(format!("{} (at the last test from node {node})", tested.trouble?))
            };
            let trouble =
                delivery.and_then(|d| d.trouble).or_else(|| members.iter().find_map(failed_test));
            Some(ReceiverStatus { name, channel, trouble })
        };
        self.tree_key(KEY).into_iter().flat_map(|top| top.subkeys).filter_map(one).collect()
    }

    /// None: there is no receiver.
    pub(crate) fn notify_status(&self, members: &BTreeSet<NodeId>) -> Option<NotifyStatus> {
        let receivers = Some(self.receivers(members)).filter(|all| !all.is_empty())?;
        Some(NotifyStatus { receivers, silent: self.reporting(members, SILENT_VALUE) })
    }
}
