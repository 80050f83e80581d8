//! A witness on another machine that is set back to an older state (P4).

use wolfpack_admin::api::Request;

use super::{cut, ms, must, n, together};
use crate::cluster::{Cluster, End};

/// 2 is off, and 1 goes on with the witness. Then the witness's machine is restored from a backup that was made
/// before, and only 2 reaches it: it must not begin from what was there then. When 1 reaches the witness too, that
/// is out of use, and both go on without it.
pub(super) fn set_back(cluster: &mut Cluster) {
    let backup = cluster.witnesses[0].back_up();
    cluster.end(n(2), End::PowerCut);
    must(cluster, ms(20_000), "1 goes on with the witness", |c| together(c, &[1]));
    let Some(who) = cluster.instance(n(1)) else { return };
    cluster.ask(who, u64::MAX, Request::GroupOffline { group: "g1".into() });
    must(cluster, ms(20_000), "the group is offline", |c| !c.node(n(1)).machine.is_online("g1"));
    cut(cluster, 1, 2);
    cluster.witnesses[0].set_path(n(1), false);
    cluster.witnesses[0].set_back(&backup);
    cluster.start(n(2));
    cluster.run_for(cluster.params.times.register_lease * 4);
    must(cluster, ms(1), "2 waits", |c| !together(c, &[2]));
    cluster.witnesses[0].set_path(n(1), true);
    cluster.heal_links();
    must(cluster, ms(60_000), "1 and 2 go on without the witness", |c| together(c, &[1, 2]));
}

/// 2 writes to the witness, and is cut off from everything; 1 goes on with the witness. Long afterwards that is set
/// back to the moment when 2 was there last, and now only 2 reaches it. For all that 2 can see, nobody has been there
/// since. But 1 still has a lease.
pub(super) fn doubted(cluster: &mut Cluster) {
    let Some(who) = cluster.instance(n(2)) else { return };
    must(cluster, ms(20_000), "2 has written last", |c| c.witnesses[0].is_known_to(who));
    let backup = cluster.witnesses[0].back_up();
    cut(cluster, 1, 2);
    cluster.witnesses[0].set_path(n(2), false);
    must(cluster, ms(20_000), "1 goes on with the witness", |c| together(c, &[1]));
    cluster.run_for(cluster.params.times.register_lease);
    cluster.witnesses[0].set_back(&backup);
    cluster.witnesses[0].set_path(n(1), false);
    cluster.witnesses[0].set_path(n(2), true);
    cluster.run_for(cluster.params.times.register_lease * 3 / 4);
}
