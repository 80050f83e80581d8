//! P10.31: once a group's surroundings are fit on some node with quorum, the group serves again
//! within its start time plus 2 s, whatever was counted before.

use std::time::Duration;

use super::{Verdict, holds};
use crate::cluster::Cluster;
use crate::liveness::groups_online;

const NAME: &str = "P10.31 a group serves again once its surroundings are fit";

/// The longest start of the simulated monitor, and 2 s.
const BOUND: Duration = Duration::from_millis(2_120);

/// The surroundings have just become fit, by what `because` says. Lets time pass until the groups serve.
pub fn fit(cluster: &mut Cluster, because: &str) -> Verdict {
    let serves = cluster.run_while_not(BOUND, Duration::from_millis(5), groups_online);
    holds(serves || cluster.violation().is_some(), NAME, || {
        format!("a group is still down {BOUND:?} after {because}")
    })
}
