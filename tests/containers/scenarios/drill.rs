//! Verdicts and drills. The stories are in `stories/drill.sh`.

use anyhow::Result;
use wolfpack_vmlab::cluster::WITNESS;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, Debian, guide, roles};

fn play(cluster: &Cluster, steps: &[(&str, &str)]) -> Result<()> {
    guide::tell(cluster, "drill", steps)
}

#[test]
fn a_drill_proves_a_move_and_finds_what_no_rehearsal_can() -> Result<()> {
    with_cluster("drill-site", roles::containers(Debian::Thirteen), |cluster| {
        cluster.make_with_witness()?;
        play(
            cluster,
            &[
                ("a", "create_site; a_drill_proves_it; a_change_ends_the_proof"),
                ("b", "break_unseen"),
                ("a", "a_drill_finds_it"),
                ("b", "repair"),
                ("a", "a_scheduled_drill_waits_for_an_acknowledgement"),
                ("b", "fill_run"),
                ("a", "a_full_run_would_fail"),
                ("b", "empty_run"),
                ("a", "eventually is_well"),
            ],
        )
    })
}

#[test]
fn a_drill_asks_the_router_and_reads_the_certificate() -> Result<()> {
    with_cluster("drill-path", roles::containers(Debian::Thirteen), |cluster| {
        cluster.make_with_witness()?;
        play(
            cluster,
            &[
                ("a b", "use_a_router"),
                ("a", "create_site"),
                ("b", "lose_the_router"),
                ("a", "a_missing_route_is_named"),
                ("b", "use_a_router"),
                (WITNESS, "ignore_moves; hold_a_connection 50"),
                ("a", "a_deaf_router_is_named"),
                (WITNESS, "follow_moves"),
                ("a", "wolfpack group move web --to b --force --wait"),
                (WITNESS, "hold_a_connection 10"),
                ("a", "a_drain_is_awaited; certify 2099"),
                ("b", "certify 2021"),
                ("a", "an_expired_certificate_is_named"),
                ("b", "lose_the_bus"),
                ("a", "a_missing_bus_is_named"),
            ],
        )
    })
}

#[test]
fn a_silenced_node_returns_by_itself_and_no_commit_is_lost() -> Result<()> {
    with_cluster("drill-node", roles::containers(Debian::Thirteen), |cluster| {
        cluster.make_with_witness()?;
        play(
            cluster,
            &[
                ("a b", "prepare_pager"),
                ("a", "create_database"),
                (WITNESS, "keep_writing 0.02"),
                ("a", "a_failover_is_proved"),
                ("a b", "no_page_was_sent"),
                ("a", "begin_a_drill; returns_by_itself"),
                (WITNESS, "has_every_write"),
            ],
        )
    })
}
