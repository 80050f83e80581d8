//! `wolfpack cluster shutdown`.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::json;
use wolfpack_admin::api::{ClusterStatus, GroupStatus, NodeState, Reply, Request};
use wolfpack_client::{ClientError, DEFAULT_SOCKET};
use wolfpack_types::objects::GroupState;

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;
use crate::setup::units;

const PAUSE: Duration = Duration::from_millis(200);
/// Of `wolfpackd`.
const SHUT_DOWN_STATUS: &str = "76";
/// A node can lose its quorum just before it ends, if another node has asked for the shutdown.
const LAST_MOMENT: Duration = Duration::from_secs(3);

/// With a `limit`, every node may run this at the same time, as the script of a UPS does.
pub(crate) fn shutdown(
    session: &Session,
    output: &mut Output,
    limit: Option<Duration>,
) -> Result<(), Failure> {
    let Some(limit) = limit else {
        return session.change(output, &Request::ClusterShutdown, "the cluster is shutting down");
    };
    let is_of_systemd = !session.is_afar() && session.socket == Path::new(DEFAULT_SOCKET);
    // Only systemd can tell that end from a crash.
    let has_shut_down = |is_asked: bool| {
        if is_of_systemd { units::exit_status() == SHUT_DOWN_STATUS } else { is_asked }
    };
    let began = Instant::now();
    // A node that is cut off hears of nothing, and may even have taken over.
    let nodes = session.service().summary().map(|s| s.nodes).unwrap_or_default();
    let down = nodes.iter().filter(|node| node.state == NodeState::Down);
    let absent: Vec<String> = down.map(|node| format!("'{}'", node.name)).collect();
    let mut is_asked = false;
    let mut last: Option<Box<ClusterStatus>> = None;
    loop {
        let request = if is_asked { Request::ClusterSummary } else { Request::ClusterShutdown };
        let trouble = match session.service().ask(&request) {
            Ok(reply) => {
                is_asked = true;
                if let Reply::Cluster(status) = reply {
                    last = Some(status);
                }
                None
            }
            // A service ends in this way only when nothing runs on any member.
            Err(ClientError::NotRunning { .. }) if has_shut_down(is_asked) => {
                if is_asked && !absent.is_empty() {
                    let what = format!(
                        "the members have stopped, but node {} does not answer, and may still run",
                        absent.join(" and ")
                    );
                    let advice = "run the command there too, unless the machine is off";
                    return Err(Failure::new(Exit::InDoubt, what, advice));
                }
                let text = "all groups and nodes have stopped";
                return output.local(&json!({ "reply": "stopped" }), text);
            }
            Err(e @ ClientError::NotRunning { .. }) if !is_asked => {
                let advice = "no other node was asked to stop: run the command there";
                return Err(Failure { advice: advice.into(), ..e.into() });
            }
            Err(e @ ClientError::Denied { .. }) => return Err(e.into()),
            Err(e) => Some(Failure::from(e)),
        };
        match &trouble {
            Some(e) if e.exit == Exit::NoQuorum && !is_asked && began.elapsed() > LAST_MOMENT => {
                let what =
                    "this node has no quorum and serves nothing, but other nodes may still run";
                return Err(Failure::new(Exit::NoQuorum, what, "run the command there too"));
            }
            Some(e) if !is_asked && matches!(e.exit, Exit::Invalid | Exit::Internal) => {
                return Err(e.clone());
            }
            _ if began.elapsed() > limit => {
                let why = trouble.map(|e| e.what).or_else(|| last.as_deref().map(what_is_left));
                let what = format!(
                    "the cluster has not stopped within {} s: {}",
                    limit.as_secs(),
                    why.unwrap_or_default()
                );
                return Err(Failure::new(Exit::Failed, what, "see 'wolfpack status' on each node"));
            }
            _ => std::thread::sleep(PAUSE),
        }
    }
}

fn what_is_left(s: &ClusterStatus) -> String {
    let up = s.nodes.iter().filter(|node| matches!(node.state, NodeState::Up | NodeState::Paused));
    let nodes = up.map(|node| {
        let is_here = |group: &&GroupStatus| {
            group.owner.as_ref() == Some(&node.name) && group.state != GroupState::Offline
                || group
                    .instances
                    .iter()
                    .any(|i| i.node == node.name && i.state != GroupState::Offline)
        };
        let groups: Vec<&str> = s.groups.iter().filter(is_here).map(|group| &*group.name).collect();
        let left = if groups.is_empty() { "its service".into() } else { groups.join(", ") };
        format!("node '{}' still runs {left}", node.name)
    });
    nodes.collect::<Vec<String>>().join("; ")
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn a_service_that_hangs_or_was_never_asked_has_not_stopped_the_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let mut session = Session::of_environment(1).here();
        session.socket = directory.path().join("api.sock");
        let run = || shutdown(&session, &mut Output::new(true), Some(Duration::ZERO)).unwrap_err();
        assert_eq!(run().exit, Exit::NotRunning);
        let _silent = UnixListener::bind(&session.socket).unwrap();
        assert!(run().what.contains("did not answer"));
    }
}
