//! Compares `status` with what the client sees: a node must not keep saying that all is well while the
//! client gets no answer.

use std::sync::Arc;
use std::time::Duration;

use wolfpack_admin::api::ClusterStatus;
use wolfpack_insight::{Service, readiness};
use wolfpack_types::objects::ResourceState;

use super::client::Client;
use super::{Shared, Watching};
use crate::clock::now_us;
use crate::node::Node;

const PERIOD: Duration = Duration::from_millis(250);
/// So many looks in a row, about 3 s: a node needs one second to notice a loss. Looks are counted, not time, because
/// the host may stall.
const LOOKS: usize = 12;

/// When a node was asked, and whether it said that all is well.
type Looks = Vec<(u64, bool)>;

/// Watches one node.
#[derive(Debug)]
pub struct StatusWatcher {
    node: &'static str,
    watching: Watching<Looks, ()>,
}

impl StatusWatcher {
    /// `resource` is the application that answers the client. While it is offline on purpose, nothing is expected.
    #[must_use]
    pub fn start(node: &Node, resource: &'static str) -> Self {
        let (shared, service) =
            (Arc::new(Shared::<Looks>::default()), Service::new(node.socket(), PERIOD));
        let theirs = Arc::clone(&shared);
        let is_well = move |s: ClusterStatus| {
            s.resources.iter().any(|r| r.name == resource && r.state != ResourceState::Offline)
                && readiness::problems(&s).is_empty()
        };
        let thread = std::thread::spawn(move || {
            while !theirs.stopped() {
                let well = service.summary().is_ok_and(is_well);
                theirs.notes().push((now_us(), well));
                std::thread::sleep(PERIOD);
            }
        });
        Self { node: node.name(), watching: Watching { shared, thread: Some(thread) } }
    }

    /// The first time that the node was wrong.
    #[must_use]
    pub fn breach(&self, client: &Client) -> Option<String> {
        let looks = self.watching.shared.notes().clone();
        let answers = client.answers_since(0);
        let before = |at_us: u64| answers.partition_point(|answer| answer.at_us < at_us);
        let well = looks.windows(LOOKS).filter(|run| run.iter().all(|(_, well)| *well));
        let (from, to) = well
            .map(|run| (run[0].0, run[LOOKS - 1].0))
            .find(|&(from, to)| before(from) == before(to))?;
        Some(format!(
            "node {} said that all is well from {from} to {to}, and the client had no answer",
            self.node
        ))
    }
}
