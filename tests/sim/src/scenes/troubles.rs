//! Scenes of a group that no node can run for a while, and then one can (P10.31).

use std::time::Duration;

use wolfpack_admin::api::Request;
use wolfpack_types::NodeId;

use super::{ms, must, n};
use crate::cluster::{Cluster, End};
use crate::draw::Dice;
use crate::invariants::serves_again;
use crate::liveness::{groups_online, in_one_view};
use crate::node::name_of;
use crate::surroundings::Trouble;

/// Long enough for every restart and failover to be used up, and for the pauses to grow.
const LONG: Duration = Duration::from_secs(45);

/// The array is absent on all nodes, and comes back on one: on each in turn.
pub(super) fn absent_array(cluster: &mut Cluster) {
    for fit in cluster.ids() {
        without_array(cluster, LONG, fit);
    }
}

/// Another machine has the group's address for a while.
pub(super) fn stranger(cluster: &mut Cluster) {
    with_stranger(cluster, LONG);
}

/// The application works only on a node that is off, and then on one that is paused.
pub(super) fn returning_node(cluster: &mut Cluster) {
    without_node(cluster, LONG, n(3));
    with_paused_node(cluster, LONG, n(1));
}

/// Troubles of any length follow each other, so that each finds what the others have counted.
pub(super) fn one_after_another(cluster: &mut Cluster, rounds: u32) {
    let mut dice = Dice::new(cluster.params.seed, 31);
    for _ in 0..rounds {
        let most = dice.pick(&[ms(2_000), ms(8_000), LONG]);
        let (span, fit) = (dice.span(most), dice.pick(&cluster.ids()));
        match dice.range(0, 4) {
            0 | 1 => without_array(cluster, span, fit),
            2 => with_stranger(cluster, span),
            // These wait until the group has used up its restarts on the other nodes.
            3 => without_node(cluster, span + ms(6_000), fit),
            _ => with_paused_node(cluster, span + ms(6_000), fit),
        }
    }
}

fn without_array(cluster: &mut Cluster, span: Duration, fit: NodeId) {
    begin(cluster, Trouble::AbsentArray, None, span);
    cluster.mend(fit);
    end(cluster, "the array is back on a node");
}

fn with_stranger(cluster: &mut Cluster, span: Duration) {
    begin(cluster, Trouble::Stranger, None, span);
    cluster.ids().into_iter().for_each(|id| cluster.mend(id));
    end(cluster, "the stranger has gone");
}

fn without_node(cluster: &mut Cluster, span: Duration, fit: NodeId) {
    cluster.end(fit, End::PowerCut);
    must(cluster, ms(20_000), "the group runs without the node", groups_online);
    begin(cluster, Trouble::Broken, Some(fit), span);
    cluster.start(fit);
    // A witness on another machine gives a node that returns no vote for L_r (P4).
    must(cluster, ms(60_000), "the node is a member again, with a lease", |c| {
        let node = c.node(fit);
        in_one_view(c) && node.clock.local(c.now) < node.machine.guard.lease_end
    });
    end(cluster, "a fit node has returned");
}

fn with_paused_node(cluster: &mut Cluster, span: Duration, fit: NodeId) {
    cluster.ask_at(fit, Request::NodePause { node: name_of(fit), drain: true });
    cluster.run_for(ms(2_000));
    begin(cluster, Trouble::Broken, Some(fit), span);
    cluster.ask_at(fit, Request::NodeResume { node: name_of(fit) });
    end(cluster, "a fit node was resumed");
}

/// All nodes but one have a trouble for a span. No administrator helps.
fn begin(cluster: &mut Cluster, trouble: Trouble, but: Option<NodeId>, span: Duration) {
    cluster.only_asked();
    for id in cluster.ids().into_iter().filter(|&id| Some(id) != but) {
        cluster.trouble(id, trouble);
    }
    cluster.run_for(span);
    must(cluster, ms(1), "the group is down", |c| !groups_online(c));
}

/// The group must serve now. Then all troubles end.
fn end(cluster: &mut Cluster, because: &str) {
    let verdict = serves_again::fit(cluster, because);
    cluster.judge(verdict);
    cluster.ids().into_iter().for_each(|id| cluster.mend(id));
    cluster.run_for(ms(5_000));
}
