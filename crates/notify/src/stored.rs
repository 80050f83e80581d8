//! Reads and writes the receivers and the ledger in the cluster database. Each write holds only if its
//! key is as it was read, so two nodes never both compose or claim the same thing.

use serde::Serialize;
use wolfpack_admin::notify::{
    self, Channel, DELIVERY_VALUE, Delivery, KEY, Options, TEST_VALUE, Test, Tested,
};
use wolfpack_admin::silence::{self, Silence};
use wolfpack_client::ClientError;
use wolfpack_insight::{Service, receivers};
use wolfpack_types::Seq;
use wolfpack_types::record::{Unreadable, if_readable, set};
use wolfpack_types::tree::{Precondition, TreeKey, TreeOp};

use crate::ledger::Ledger;

const LEDGER_VALUE: &str = "Ledger";

#[derive(Debug, Default)]
pub(crate) struct Stored {
    /// None before the first one is written.
    pub(crate) ledger: Option<Ledger>,
    pub(crate) receivers: Vec<Receiver>,
    /// The ledger cannot be read. A new one would open every problem again, and close none.
    pub(crate) unreadable: Option<Unreadable>,
    silences: Option<TreeKey>,
    changed: u64,
}

#[derive(Debug)]
pub(crate) struct Receiver {
    pub(crate) name: String,
    pub(crate) channel: Channel,
    pub(crate) options: Options,
    /// None until the composer has seen the receiver.
    pub(crate) delivery: Option<Delivery>,
    key: TreeKey,
}

impl Stored {
    pub(crate) fn read(service: &Service) -> Result<Self, ClientError> {
        let mut stored = Self { silences: service.key(silence::KEY)?, ..Self::default() };
        let Some(top) = service.key(KEY)? else { return Ok(stored) };
        match top.record(LEDGER_VALUE) {
            Ok(ledger) => stored.ledger = ledger,
            Err(e) => stored.unreadable = Some(e),
        }
        for name in top.subkeys {
            // An unreadable receiver is a problem in the status, which the others then get.
            if let Some(key) = service.key(&notify::key(&name))?
                && let Ok(Some((channel, options))) = receivers::settings(&key)
                && let Ok(delivery) = key.record(DELIVERY_VALUE)
            {
                stored.receivers.push(Receiver { name, channel, options, delivery, key });
            }
        }
        Ok(Self { changed: top.changed, ..stored })
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.receivers.is_empty() && self.acknowledgements().next().is_none()
    }

    /// The names of their values, and their problems.
    fn acknowledgements(&self) -> impl Iterator<Item = (&String, String)> {
        self.silences.iter().flat_map(|key| &key.values).filter_map(|entry| {
            let silence: Silence = if_readable(Some(&entry.value))?;
            silence.until_s.is_none().then_some((&entry.name, silence.problem))
        })
    }

    pub(crate) fn end_acknowledgements(
        &self,
        service: &Service,
        problems: &[String],
    ) -> Result<(), ClientError> {
        let ended = self.acknowledgements().filter(|(_, problem)| problems.contains(problem));
        let ops =
            Vec::from_iter(ended.map(|(name, _)| TreeOp::DeleteValue {
                key: silence::KEY.into(),
                name: name.clone(),
            }));
        let key = if ops.is_empty() { None } else { self.silences.as_ref() };
        key.map_or(Ok(()), |key| apply(service, &key.key, key.changed, ops))
    }

    /// Writes the ledger if it has changed. New receivers begin with its new messages.
    pub(crate) fn write(&self, service: &Service, ledger: &Ledger) -> Result<(), ClientError> {
        let delivered = self.ledger.as_ref().map_or(0, |former| former.last);
        let first = Delivery { delivered, sender: ledger.composer.clone(), ..Delivery::default() };
        let new = self.receivers.iter().filter(|r| r.delivery.is_none() || self.ledger.is_none());
        let mut ops: Vec<TreeOp> =
            new.map(|r| set(r.key.key.clone(), DELIVERY_VALUE, &first)).collect();
        if ops.is_empty() && self.ledger.as_ref() == Some(ledger) {
            return Ok(());
        }
        ops.push(set(KEY.into(), LEDGER_VALUE, ledger));
        apply(service, KEY, self.changed, ops)
    }
}

impl Receiver {
    /// The test that this node has still to answer.
    pub(crate) fn test_for(&self, node: &String) -> Option<String> {
        let test: Test = if_readable(self.key.value(TEST_VALUE))?;
        let answer: Option<Tested> = if_readable(self.key.value(&notify::tested_value(node)));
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
            vec![set(self.key.key.clone(), name, content)],
        )
    }
}

fn apply(service: &Service, key: &str, changed: u64, ops: Vec<TreeOp>) -> Result<(), ClientError> {
    let preconditions = vec![
        Precondition::KeyExists { key: key.into() },
        Precondition::Unchanged { key: key.into(), since: Seq(changed) },
    ];
    service.apply(preconditions, ops)
}
