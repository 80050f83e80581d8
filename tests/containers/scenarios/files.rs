//! Files follow their group. The stories are in `stories/files.sh`.

use anyhow::Result;
use wolfpack_vmlab::role_disk::RoleDisk;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, Debian, guide, roles};

fn play(cluster: &Cluster, steps: &[(&str, &str)]) -> Result<()> {
    guide::tell(cluster, "files", steps)
}

fn with_site(name: &str, scenario: impl Fn(&mut Cluster) -> Result<()>) -> Result<()> {
    let mut options = roles::containers(Debian::Thirteen);
    options.lab.packages = vec!["acl", "attr", "nginx"];
    with_cluster(name, options, |cluster| {
        let _disk = RoleDisk::attach(&mut cluster.lab)?;
        cluster.make_with_witness()?;
        play(
            cluster,
            &[
                ("b", "add_user 901"),
                ("a", "add_user 900; create_role"),
                ("b", "has_an_exact_copy"),
                ("a", "deploy"),
                ("b", "follows_by_itself"),
            ],
        )?;
        scenario(cluster)
    })
}

#[test]
fn only_a_tested_state_travels_and_no_edit_is_lost() -> Result<()> {
    with_site("files", |cluster| {
        play(
            cluster,
            &[
                ("a", "a_typo_stays_on_the_owner"),
                ("b", "has_the_last_good_state"),
                ("a", "a_deletion_is_tested"),
                ("b", "edits_while_the_owner_cannot_be_asked; edits_on_the_idle_node"),
                ("a", "both_changes_are_kept; a_move_takes_the_last_edit_along"),
                ("b", "a_drain_takes_the_last_edit_along"),
                ("a", "an_edit_does_not_arrive"),
            ],
        )?;
        guide::act(cluster, &["power-cut", "a"])?;
        play(cluster, &[("b", "serves_the_older_files")])?;
        guide::act(cluster, &["power-on", "a"])?;
        play(cluster, &[("a", "the_newer_files_survive")])?;
        guide::act(cluster, &["power-cut", "a"])?;
        play(cluster, &[("b", "edit_while_a_is_away")])?;
        guide::act(cluster, &["power-on", "a"])?;
        play(cluster, &[("a", "catches_up; no_start_during_a_switch; edits_without_a_flush")])?;
        guide::act(cluster, &["power-cut", "a"])?;
        guide::act(cluster, &["power-on", "a"])?;
        play(cluster, &[("a", "still_has_the_edit")])
    })
}

#[test]
fn the_trouble_of_one_path_spares_the_others_and_can_be_undone() -> Result<()> {
    with_site("files-accidents", |cluster| {
        play(
            cluster,
            &[
                ("b", "has_a_path_of_its_own"),
                ("a", "loses_a_volume"),
                ("b", "deletes_by_accident"),
                ("a", "a_path_below_a_link_is_not_listed; lists_a_new_directory"),
                ("b", "is_updated_while_paused"),
                ("a", "other_paths_still_flow"),
                ("b", "has_all_but_one_path"),
                ("a", "a_busy_file_holds_up_no_switchover"),
                ("b", "undoes_a_deletion"),
            ],
        )
    })
}

#[test]
fn a_proxy_on_every_node_can_be_changed_and_get_a_disk() -> Result<()> {
    with_site("files-proxy", |cluster| {
        play(
            cluster,
            &[
                ("a", "a_stop_moves_the_address; needs_a_restart; a_change_restarts_all_instances"),
                ("b a", "a_failed_change_is_undone"),
                ("a", "a_disk_ends_the_instances"),
            ],
        )
    })
}
