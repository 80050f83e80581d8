//! Tests of the notifier's round against a mock service.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use wolfpack_admin::api::{Reply, Request};
use wolfpack_admin::notify::{self, CHANNEL_VALUE, Channel, DELIVERY_VALUE, Delivery};
use wolfpack_client::Door;
use wolfpack_types::record::encode;
use wolfpack_types::tree::{TreeEntry, TreeKey, TreeValue};

use super::*;
use crate::fixtures;

const RECEIVER: &str = "pager";

/// A service that has just started, and joins the cluster when it is asked for the status. Until then,
/// its database lacks the delivery of the first message.
#[derive(Clone, Debug, Default)]
struct Joining {
    has_joined: Arc<AtomicBool>,
}

impl Joining {
    fn answer(&self, request: &Request) -> Reply {
        match request {
            Request::ClusterSummary => {
                self.has_joined.store(true, Ordering::SeqCst);
                Reply::Cluster(Box::new(fixtures::status()))
            }
            Request::TreeGet { key, .. } => Reply::TreeKey(self.key(key)),
            other => panic!("a node without a job has sent {other:?}"),
        }
    }

    fn key(&self, key: &str) -> TreeKey {
        let entry = |name: &str, text| TreeEntry {
            name: name.into(),
            value: TreeValue::Sz(text),
            changed: 1,
        };
        let mut values = Vec::new();
        let mut subkeys = Vec::new();
        if key == notify::KEY {
            let ledger = Ledger { composer: "b".into(), ..Ledger::default() };
            values.push(entry("Ledger", encode(&ledger)));
            subkeys.push(RECEIVER.into());
        } else if key == notify::key(RECEIVER) {
            let delivered = self.has_joined.load(Ordering::SeqCst).into();
            let delivery = Delivery { delivered, sender: "b".into(), ..Delivery::default() };
            values.push(entry(CHANNEL_VALUE, encode(&Channel::Run { command: "true".into() })));
            values.push(entry(DELIVERY_VALUE, encode(&delivery)));
        }
        TreeKey { key: key.into(), changed: 1, values, subkeys, of_object: false }
    }
}

impl Door for Joining {
    fn open(&self) -> Result<UnixStream, ClientError> {
        let (client, server) = UnixStream::pair().unwrap();
        let service = self.clone();
        thread::spawn(move || {
            for line in BufReader::new(&server).lines().map_while(Result::ok) {
                let reply = service.answer(&serde_json::from_str(&line).unwrap());
                writeln!(&server, "{}", encode(&reply)).unwrap();
            }
        });
        Ok(client)
    }
}

#[test]
fn no_round_works_with_records_from_before_its_node_joined() {
    let service = Joining::default();
    let door = Arc::new(service.clone());
    let mut agent = Agent::new(Service::behind(door, "mock", TIMEOUT), Ledger::default());
    for start in ["first start", "restart between two rounds"] {
        service.has_joined.store(false, Ordering::SeqCst);
        agent.round().unwrap();
        assert!(!agent.place.able.is_empty(), "{start}");
        let delivery = agent.stored.receivers[0].delivery.as_ref().unwrap();
        assert_eq!(delivery.delivered, 1, "{start}");
    }
}
