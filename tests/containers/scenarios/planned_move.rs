//! What clients notice of a planned move. The story is in `stories/`.

use anyhow::Result;
use wolfpack_vmlab::guide::tell;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Debian, roles};

fn play(name: &str, steps: &[(&str, &str)]) -> Result<()> {
    with_cluster(name, roles::containers(Debian::Thirteen), |cluster| {
        cluster.make_with_witness()?;
        tell(cluster, "planned_move", steps)
    })
}

#[test]
fn no_new_connection_is_refused_also_after_a_restart_of_the_bus() -> Result<()> {
    play(
        "deferred",
        &[
            ("a b", "publish"),
            ("a", "create_role --set everywhere=false"),
            ("c", "begin_clients"),
            ("a", "there_and_back"),
            ("a b", "systemctl restart dbus"),
            ("a", "there_and_back; nothing_has_failed"),
            ("c", "none_was_refused"),
        ],
    )
}

#[test]
fn a_download_outlasts_the_moves_of_an_address_that_drains() -> Result<()> {
    play(
        "drained",
        &[
            ("a b", "publish"),
            ("a", "create_role"),
            ("c", "begin_clients"),
            ("a", "there_and_back; move b"),
            ("c", "all_have_succeeded"),
            ("a", "eventually fails has_address; drain_briefly"),
            ("c", "begin_listener"),
            ("a", "move a"),
            ("c", "listener_was_reset"),
            ("b", "eventually fails has_address"),
        ],
    )
}

#[test]
fn a_database_is_prepared_while_it_serves() -> Result<()> {
    play(
        "prepared",
        &[
            ("a", "a_checkpoint_comes_first; a_failed_preparation_only_warns"),
            ("a", "a_move_to_a_paused_node_stops_nothing; a_drain_waits_for_another_chance"),
        ],
    )
}

#[test]
fn a_redis_that_lags_is_not_promoted_and_one_that_loads_stays() -> Result<()> {
    play(
        "lagging",
        &[
            ("a b", "set_password"),
            ("a", "create_database redis; a_lagging_redis_is_not_promoted; begin_anew"),
            ("a", "a_lagging_redis_is_not_promoted start_long_script; begin_anew"),
            ("a", "a_loading_redis_stays_good"),
        ],
    )
}

#[test]
fn a_postgresql_whose_receiver_hangs_is_not_promoted() -> Result<()> {
    play(
        "receiver",
        &[
            ("a", "create_database postgresql; open_session"),
            ("b", "hang_receiver_and_move"),
            ("a", "session_is_open"),
        ],
    )
}

#[test]
fn a_redis_that_cannot_save_says_so_and_gets_a_standby() -> Result<()> {
    play(
        "unsaved",
        &[
            ("a b", "set_password"),
            ("a", "create_database redis; fail_to_save_without_standby"),
            ("b", "a_failed_standby_hides_no_warning; the_standby_takes_over"),
            ("a", "all_is_well_once_it_can_save"),
        ],
    )
}
