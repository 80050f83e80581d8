//! Benchmark of planning the failover of one node in a large cluster. It is not a test, but part of
//! `cargo xtask bench policy`, which builds the same cluster for Pacemaker and compares the two.
//!
//! This is the only code in the crate that reads a clock. It is here because the planner is not
//! accessible from outside the crate.

use std::collections::BTreeMap;

use wolfpack_database::Database;
use wolfpack_database::fixtures::{
    apply, assign, cluster, gid, group, instance, node, preferred, resource,
};
use wolfpack_types::event::Cause;
use wolfpack_types::objects::{Group, Resource, Wanted};
use wolfpack_types::update::Update;

use super::tests::{NOW, Scene};

/// The shape of the cluster; `tests/bench/src/policy/pacemaker.rs` has the same.
const NODES: u8 = 64;
const GROUPS: u16 = 1000;
const RESOURCES: u16 = 10;
const RUNS: usize = 51;

/// The node that has the group, and those after it, which are to have it next.
fn owners(group: u16) -> [u8; 3] {
    [0, 1, 2].map(|i| u8::try_from((group + i) % u16::from(NODES)).unwrap_or(0) + 1)
}

/// Each group: three preferred owners, ten resources, each of which depends on the one before it.
fn large() -> Database {
    let mut db = cluster(NODES);
    for g in 0..GROUPS {
        let (id, owners) = (u128::from(g), owners(g));
        let made = Group { policy: preferred(&owners), ..group(id, &format!("g{g}")) };
        apply(&mut db, Update::CreateGroup(made));
        for r in 0..RESOURCES {
            let at = id * u128::from(RESOURCES) + u128::from(r);
            let before = if r == 0 { vec![] } else { vec![at - 1] };
            let made = resource(at, &format!("g{g}r{r}"), &before);
            apply(&mut db, Update::CreateResource(Resource { group: gid(id), ..made }));
        }
        apply(&mut db, Update::SetGroupWanted { group: gid(id), wanted: Wanted::Online });
        assign(&mut db, id, instance(owners[0], 1), Cause::Created);
    }
    db
}

#[test]
#[ignore = "figures: cargo xtask bench policy"]
#[expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "it measures")]
fn figures_of_a_lost_node() {
    let members: Vec<(u8, u64)> = (2..=NODES).map(|n| (n, 1)).collect();
    let mut scene = Scene::new(large(), &members);
    scene.not_before = BTreeMap::from([(node(1), NOW)]);
    let mut micros = Vec::new();
    let mut moved = 0;
    for _ in 0..RUNS {
        let began = std::time::Instant::now();
        let plan = scene.plan(NOW);
        micros.push(began.elapsed().as_micros());
        moved = plan.updates.len();
    }
    micros.sort_unstable();
    let (min, median, max) = (micros[0], micros[RUNS / 2], micros[RUNS - 1]);
    println!("\nfigures: moved={moved} min_us={min} median_us={median} max_us={max}");
}
