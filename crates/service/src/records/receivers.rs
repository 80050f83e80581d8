//! The receivers of notifications: the changes that requests make, and their status.

use wolfpack_admin::api::{ErrorKind, ErrorReply};
use wolfpack_admin::notify::{
    self, CHANNEL_VALUE, Channel, DELIVERY_VALUE, Delivery, KEY, NotifyStatus, OPTIONS_VALUE,
    Options, RECEIVERS_MAX, ReceiverStatus, TEST_VALUE, Test, Tested,
};
use wolfpack_admin::programs::NOTIFIER;
use wolfpack_types::record::set;
use wolfpack_types::tree::{Precondition, Transaction, TreeOp};
use wolfpack_types::{NodeId, valid_name};

use super::{Change, Records, one};

fn refusal(kind: ErrorKind, name: &str, what: &str) -> ErrorReply {
    let what = format!("receiver '{}' {what}", format!("{name:.100}").escape_debug());
    let advice = match kind {
        ErrorKind::Invalid => "",
        _ => "'wolfpack notify list' shows them all",
    };
    ErrorReply::new(kind, what, advice)
}

impl Records<'_> {
    pub(super) fn add_receiver(
        &self,
        name: &str,
        channel: &Channel,
        options: &Options,
        replace: bool,
    ) -> Change {
        let invalid = |what: &str| refusal(ErrorKind::Invalid, name, what);
        if !valid_name(name) {
            return Err(invalid("has no valid name: use letters, digits, '-', '_' and '.'"));
        }
        channel
            .describe()
            .and_then(|_| options.check(channel))
            .map_err(|why| invalid(&format!("is refused: {why}")))?;
        let key = notify::key(name);
        // Tests of the former settings say nothing about these.
        let old = self.database.value_names(&key).filter(|name| *name != DELIVERY_VALUE);
        let mut ops = Vec::from_iter(
            old.map(|name| TreeOp::DeleteValue { key: key.clone(), name: name.clone() }),
        );
        ops.push(set(key.clone(), CHANNEL_VALUE, channel));
        if !options.is_default() {
            ops.push(set(key.clone(), OPTIONS_VALUE, options));
        }
        let precondition = match self.receiver_key(name) {
            Ok(_) if replace => Precondition::KeyExists { key },
            Ok(_) => return Err(refusal(ErrorKind::Exists, name, "already exists")),
            Err(_) if self.database.paths_below(KEY).count() >= RECEIVERS_MAX => {
                return Err(invalid(&format!("is one too many: the limit is {RECEIVERS_MAX}")));
            }
            Err(_) => Precondition::KeyAbsent { key },
        };
        Ok(Transaction { preconditions: vec![precondition], ops })
    }

    pub(super) fn remove_receiver(&self, name: &str) -> Change {
        let key = self.receiver_key(name)?;
        Ok(one(
            Precondition::KeyExists { key: key.clone() },
            TreeOp::DeleteKey { key, subkeys: true },
        ))
    }

    pub(super) fn test_receiver(&self, name: &str, entropy: u128) -> Change {
        let key = self.receiver_key(name)?;
        let nodes = self.members.iter().map(|&node| self.database.node_name(node)).collect();
        let test = Test { id: format!("{entropy:x}"), nodes };
        Ok(one(Precondition::KeyExists { key: key.clone() }, set(key, TEST_VALUE, &test)))
    }

    fn receiver_key(&self, name: &str) -> Result<String, ErrorReply> {
        let key = Some(notify::key(name))
            .filter(|key| self.database.content(key, CHANNEL_VALUE).is_some());
        key.ok_or_else(|| refusal(ErrorKind::Unknown, name, "does not exist"))
    }

    fn receiver(&self, key: &str) -> Option<ReceiverStatus> {
        self.database.content(key, CHANNEL_VALUE)?;
        let channel: Option<Channel> = self.read(key, CHANNEL_VALUE);
        let options: Options = self.read(key, OPTIONS_VALUE).unwrap_or_default();
        let delivery: Option<Delivery> = self.read(key, DELIVERY_VALUE);
        let failed_test = |&node: &NodeId| {
            let node = self.database.node_name(node);
            let tested: Tested = self.read(key, &notify::tested_value(&node))?;
            Some(format!("{} (at the last test from node {node})", tested.trouble?))
        };
        Some(ReceiverStatus {
            name: key.split_once('/')?.1.into(),
            format: channel.as_ref().and_then(|channel| options.format_for(channel)),
            channel: channel
                .map_or_else(|| "unreadable".into(), |c| c.describe().unwrap_or_else(|why| why)),
            min_severity: options.min_severity,
            trouble: delivery
                .and_then(|d| d.trouble)
                .or_else(|| self.members.iter().find_map(failed_test)),
        })
    }

    /// None: there is no receiver.
    pub(super) fn notify_status(&self) -> Option<NotifyStatus> {
        let receivers =
            Vec::from_iter(self.database.paths_below(KEY).filter_map(|key| self.receiver(key)));
        (!receivers.is_empty()).then(|| NotifyStatus { receivers, silent: self.silent(NOTIFIER) })
    }
}
