//! `wolfpack cluster shutdown`.

use std::time::{Duration, Instant};

use serde_json::json;
use wolfpack_types::api::Request;

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;

const PAUSE: Duration = Duration::from_millis(200);

/// With a `limit`, every node may run this at the same time, as the script of a UPS does.
pub(crate) fn shutdown(
    session: &Session,
    output: &mut Output,
    limit: Option<Duration>,
) -> Result<(), Failure> {
    let Some(limit) = limit else {
        return session.change(output, &Request::ClusterShutdown, "the cluster is shutting down");
    };
    let began = Instant::now();
    let mut is_asked = false;
    // A service ends only when nothing runs on any member.
    let text = loop {
        let request = if is_asked { Request::ClusterSummary } else { Request::ClusterShutdown };
        match session.ask(&request) {
            Ok(_) => is_asked = true,
            Err(e) if e.exit == Exit::NotRunning && is_asked => {
                break "all groups and nodes have stopped";
            }
            Err(e) if e.exit == Exit::NotRunning => {
                break "the cluster service of this node is stopped already";
            }
            Err(e) if e.exit == Exit::NoQuorum && !is_asked => {
                break "this node has no quorum and serves nothing; other nodes may still run";
            }
            Err(e) if is_asked || matches!(e.exit, Exit::Busy | Exit::InDoubt) => {}
            Err(e) => return Err(e),
        }
        if began.elapsed() > limit {
            let what = format!("the cluster has not stopped within {} s", limit.as_secs());
            return Err(Failure::new(
                Exit::Failed,
                what,
                "'wolfpack status' shows what still runs",
            ));
        }
        std::thread::sleep(PAUSE);
    };
    output.local(&json!({ "reply": "stopped" }), text)
}
