//! Reads and writes the receivers and the ledger in the cluster database. Each write holds only if its
//! key is as it was read, so two nodes never both compose or claim the same thing.

use serde::Serialize;
use wolfpack_client::ClientError;
use wolfpack_insight::Service;
use wolfpack_types::Seq;
use wolfpack_types::api::{ErrorKind, Reply, Request};
use wolfpack_types::notify::{
    self, CHANNEL_VALUE, Channel, DELIVERY_VALUE, Delivery, KEY, TEST_VALUE, Test, Tested,
};
use wolfpack_types::tree::{Precondition, Transaction, TreeKey, TreeOp};

use crate::ledger::Ledger;

const LEDGER_VALUE: &str = "Ledger";

#[derive(Debug, Default)]
pub(crate) struct Stored {
    /// None before the first one is written.
    pub(crate) ledger: Option<Ledger>,
    pub(crate) receivers: Vec<Receiver>,
    changed: u64,
}

#[derive(Debug)]
pub(crate) struct Receiver {
    pub(crate) name: String,
    pub(crate) channel: Channel,
    /// None until the composer has seen the receiver.
    pub(crate) delivery: Option<Delivery>,
    key: TreeKey,
}

impl Stored {
    pub(crate) fn read(service: &Service) -> Result<Self, ClientError> {
        let mut client = service.connect()?;
        let mut get = |key: String| match client.request(&Request::TreeGet { key, name: None }) {
            Ok(Reply::TreeKey(key)) => Ok(Some(key)),
            Ok(_) => Err(ClientError::Unexpected { got: "no key".into() }),
            Err(ClientError::Refused(e)) if e.kind == ErrorKind::Unknown => Ok(None),
            Err(e) => Err(e),
        };
        let Some(top) = get(KEY.into())? else { return Ok(Self::default()) };
        let (ledger, mut receivers) = (notify::decode(top.value(LEDGER_VALUE)), Vec::new());
        for name in top.subkeys {
            if let Some(key) = get(notify::key(&name))?
                && let Some(channel) = notify::decode(key.value(CHANNEL_VALUE))
            {
                receivers.push(Receiver {
                    name,
                    channel,
                    delivery: notify::decode(key.value(DELIVERY_VALUE)),
                    key,
                });
            }
        }
        Ok(Self { ledger, receivers, changed: top.changed })
    }

    /// Writes the ledger if it has changed. New receivers begin with its new messages.
    pub(crate) fn write(&self, service: &Service, ledger: &Ledger) -> Result<(), ClientError> {
        let delivered = self.ledger.as_ref().map_or(0, |former| former.last);
        let first = Delivery { delivered, sender: ledger.composer.clone(), ..Delivery::default() };
        let new = self.receivers.iter().filter(|r| r.delivery.is_none() || self.ledger.is_none());
        let mut ops: Vec<TreeOp> =
            new.map(|r| notify::set(r.key.key.clone(), DELIVERY_VALUE, &first)).collect();
        if ops.is_empty() && self.ledger.as_ref() == Some(ledger) {
            return Ok(());
        }
        ops.push(notify::set(KEY.into(), LEDGER_VALUE, ledger));
        apply(service, KEY, self.changed, ops)
    }
}

impl Receiver {
    /// The test that this node has still to answer.
    pub(crate) fn test_for(&self, node: &String) -> Option<String> {
        let test: Test = notify::decode(self.key.value(TEST_VALUE))?;
        let answer: Option<Tested> = notify::decode(self.key.value(&notify::tested_value(node)));
        (test.nodes.contains(node) && answer.is_none_or(|a| a.id != test.id)).then_some(test.id)
    }

    pub(crate) fn write(
        &self,
        service: &Service,
        name: &str,
        content: &impl Serialize,
    ) -> Result<(), ClientError> {
        apply(
            service,
            &self.key.key,
            self.key.changed,
            vec![notify::set(self.key.key.clone(), name, content)],
        )
    }
}

fn apply(service: &Service, key: &str, changed: u64, ops: Vec<TreeOp>) -> Result<(), ClientError> {
    let preconditions = vec![
        Precondition::KeyExists { key: key.into() },
        Precondition::Unchanged { key: key.into(), since: Seq(changed) },
    ];
    service.ask(&Request::TreeApply { transaction: Transaction { preconditions, ops } }).map(drop)
}
