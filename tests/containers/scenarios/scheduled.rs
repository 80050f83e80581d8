//! A group's jobs are frozen and killed with it, and the next owner repeats no run of a timer.

use std::fs;

use anyhow::{Result, ensure};
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::guide::tell;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions, Debian};

#[test]
fn jobs_and_timers_go_with_their_group() -> Result<()> {
    let debian = Debian::in_turn()?;
    let options = ClusterOptions::containers().on(&[debian]);
    with_cluster(&format!("scheduled-{}", debian.codename()), options, |cluster| {
        let outside = cluster.lab.memory().join("outside");
        fs::create_dir(&outside)?;
        cluster.lab.bind(&outside, "/outside");
        cluster.make_with_witness()?;
        let on = |cluster: &Cluster, nodes, steps| tell(cluster, "scheduled", &[(nodes, steps)]);
        on(cluster, "a b", "install_jobs")?;
        on(cluster, "a", "move_in; start_jobs; jobs_outlast_a_restart")?;

        // Nobody can take the group, so its jobs continue.
        Wire::ALL.into_iter().try_for_each(|wire| cluster.lab.switch.fail(wire, true))?;
        on(cluster, "a", "jobs_are_frozen")?;
        Wire::ALL.into_iter().try_for_each(|wire| cluster.lab.switch.fail(wire, false))?;
        on(cluster, "a", "work command timer")?;
        cluster.wait_witness()?;

        cluster.lab.switch.unplug_all("a")?;
        on(cluster, "b", "start_jobs")?;
        Wire::ALL.into_iter().try_for_each(|wire| cluster.lab.switch.cable("a", wire, true))?;
        on(cluster, "a", "jobs_were_ended")?;
        for job in ["command", "timer"] {
            let written = fs::read_to_string(outside.join(job))?;
            ensure!(!written.contains("b\na"), "the {job} has worked on a beside its run on b");
        }
        cluster.wait_witness()?;

        on(cluster, "b", "a_move_ends_them_first")?;
        on(cluster, "a", "timers_catch_up")?;
        on(cluster, "b", "no_run_is_repeated; list_a_cron_job")?;
        on(cluster, "a", "[ ! -e /etc/cron.d/shop ]")?;
        on(cluster, "b", "guard_the_cron_job")?;
        on(cluster, "a", "grep if-owner /etc/cron.d/shop")
    })
}
