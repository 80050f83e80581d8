//! Tests of the worker against a mock service on a real socket.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixListener;
use std::sync::mpsc::channel;
use std::thread;

use serde::Serialize;
use wolfpack_admin::api::Reply;
use wolfpack_admin::jobs::{JOB_VALUE, ORDER_VALUE, Order};
use wolfpack_types::record::encode;
use wolfpack_types::tree::{TreeEntry, TreeKey, TreeValue};

use super::*;
use crate::fixtures;
use crate::job::tests::job_of;

/// The update that has ordered the job, and so its number.
const ORDERED: u64 = 1;

fn key(name: &str, changed: u64, content: &impl Serialize) -> Reply {
    let value = TreeValue::Sz(encode(content));
    let values = vec![TreeEntry { name: name.into(), value, changed }];
    Reply::TreeKey(TreeKey {
        key: String::new(),
        changed,
        values,
        subkeys: Vec::new(),
        of_object: false,
    })
}

/// A job whose next step stops this group.
fn stopping(group: &str) -> Job {
    let mut job = job_of(Order::GroupRestart { group: group.into() });
    let stop = Action::Change(vec![Request::GroupOffline { group: group.into() }], None);
    job.steps = [Step::silent(stop)].into();
    job
}

/// The groups that one round stops. The job is at the step for `former` until the status is asked
/// for; then the update `changed` has put it at the step for `present`.
fn stopped_in_a_round(changed: u64) -> Vec<String> {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("socket");
    let listener = UnixListener::bind(&socket).unwrap();
    let (stop, stopped) = channel();
    let mut record = key(JOB_VALUE, ORDERED, &stopping("former"));
    let mut answer = move |request| match request {
        Request::TreeGet { key: top, .. } if top == KEY => {
            key(ORDER_VALUE, ORDERED, &stopping("former").asked)
        }
        Request::TreeGet { .. } => record.clone(),
        Request::ClusterSummary => {
            record = key(JOB_VALUE, changed, &stopping("present"));
            Reply::Cluster(Box::new(fixtures::status()))
        }
        other => {
            if let Request::GroupOffline { group } = other {
                stop.send(group).unwrap();
            }
            Reply::Done { seq: changed }
        }
    };
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            for line in BufReader::new(&stream).lines().map_while(Result::ok) {
                let reply = answer(serde_json::from_str(&line).unwrap());
                writeln!(&stream, "{}", encode(&reply)).unwrap();
            }
        }
    });
    let mut worker = Worker {
        service: Service::new(&socket, TIMEOUT),
        directory: directory.path().into(),
        attempt: None,
        quiet: None,
        housekeeping: Housekeeping::default(),
    };
    worker.round().unwrap();
    stopped.try_iter().collect()
}

#[test]
fn a_node_that_joins_during_a_round_takes_no_former_step() {
    assert_eq!(stopped_in_a_round(fixtures::status().commit_seq), ["present"]);
}

#[test]
fn a_step_is_not_taken_with_a_status_from_before_it() {
    assert!(stopped_in_a_round(fixtures::status().commit_seq + 1).is_empty());
}
