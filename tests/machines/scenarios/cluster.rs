//! A cluster on machines, by its real units: one fault after the other. The watchers look on all the time: two
//! machines never answer for the address, and no record of a former owner is written after the next
//! owner's first.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use wolfpack_lab::clock::now_us;
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::cluster::{GROUP, slow, wait_for};
use wolfpack_vmlab::scenario::on_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions, Pause};

/// What a frozen machine sleeps through: longer than every lease.
const FROZEN: Duration = Duration::from_secs(25);
/// Many times what a client waits between two questions.
const QUIET: Duration = Duration::from_secs(2);

type Fault = fn(&mut Cluster) -> Result<()>;

/// Before each fault, node a has the group and leads.
fn in_turn(name: &str, faults: &[Fault]) -> Result<()> {
    on_cluster(name, ClusterOptions::default(), |cluster| {
        // The cluster would learn from so many faults, and wait instead of taking over.
        cluster.wolfpack("a", &format!("group set {GROUP} --failover-threshold 1000"))?;
        cluster.wolfpack("a", "cluster set --patience 0")?;
        for (n, fault) in (1..).zip(faults) {
            go_home(cluster).with_context(|| format!("before fault {n}"))?;
            fault(cluster)
                .and_then(|()| cluster.check_watchers())
                .with_context(|| format!("fault {n}"))?;
        }
        Ok(())
    })
}

fn go_home(cluster: &Cluster) -> Result<()> {
    let leader = cluster.wait_status("a", "a leader", |s| Some(s.view.as_ref()?.leader.clone()))?;
    // A node that is lost three times in an hour is avoided.
    cluster.lab.machine("a").run("wolfpack node resume a")?;
    if leader != "a" {
        cluster.wolfpack("a", "quorum move --to a")?;
        cluster.wait_status("a", "node a to lead", |s| {
            (s.view.as_ref()?.leader == "a").then_some(())
        })?;
    }
    if cluster.wait_online("a", GROUP)? != "a" {
        cluster.long("a", &format!("group move {GROUP} --to a --wait=200"))?;
    }
    whole_again(cluster, "a")
}

#[test]
fn the_owner_loses_its_power_or_its_kernel() -> Result<()> {
    in_turn(
        "power",
        &[
            power_cut_with_writes_in_flight,
            disturbed_networks_then_a_kernel_panic,
            a_node_conflicts_with_its_own_old_session,
        ],
    )
}

#[test]
fn the_owner_is_paused_or_cut_off() -> Result<()> {
    in_turn(
        "cables",
        &[
            pause_with_running_clocks,
            pause_with_standing_clocks,
            storage_of_the_owner_cut,
            cluster_networks_cut,
            all_networks_of_the_owner_cut,
        ],
    )
}

#[test]
fn the_array_restarts_or_hangs() -> Result<()> {
    in_turn("array", &[array_restarts, array_hangs_during_regroup_and_take_over])
}

/// Both nodes are members, and the group is where it is said to be.
fn whole_again(cluster: &Cluster, owner: &str) -> Result<()> {
    cluster.wait_members(&["a", "b"])?;
    let found = cluster.wait_online("a", GROUP)?;
    ensure!(found == owner, "the group is on node {found}, not on {owner}");
    cluster.wait_steady(owner)
}

/// The owner loses its power with writes under way; it comes back as a member, by its units.
fn power_cut_with_writes_in_flight(cluster: &mut Cluster) -> Result<()> {
    let at = cluster.lab.machine_mut("a").power_cut()?;
    cluster.wait_moved("b", at)?;
    let a = cluster.lab.machine_mut("a");
    a.power_on()?;
    a.wait_up()?;
    whole_again(cluster, "b")?;
    let since = now_us();
    cluster.wolfpack("a", &format!("group move {GROUP} --to a"))?;
    cluster.wait_moved("a", since)
}

/// Both cluster networks delay, lose, double and reorder what both nodes send; nobody is taken for dead
/// and every update arrives. Then the owner's kernel panics and starts anew by itself.
fn disturbed_networks_then_a_kernel_panic(cluster: &mut Cluster) -> Result<()> {
    disturbed_networks(cluster)?;
    let at = cluster.lab.machine("a").sysrq('c')?;
    cluster.wait_moved("b", at)?;
    let a = cluster.lab.machine_mut("a");
    ensure!(a.console().contains("sysrq triggered crash"), "the kernel did not panic");
    a.wait_up()?;
    whole_again(cluster, "b")
}

fn disturbed_networks(cluster: &Cluster) -> Result<()> {
    const TROUBLE: &str = "netem delay 20ms 10ms loss 10% duplicate 5% reorder 25% 50%";
    const UPDATES: u32 = 20;
    let ballot = |cluster: &Cluster| -> Result<String> {
        Ok(cluster.status("b")?.view.map(|v| v.ballot).unwrap_or_default())
    };
    let each = |act: &str, how: &str| -> Result<()> {
        for (node, wire) in [("a", "private"), ("a", "public"), ("b", "private"), ("b", "public")] {
            cluster.lab.machine(node).sh(&format!("tc qdisc {act} dev {wire} root {how}"))?;
        }
        Ok(())
    };
    let before = ballot(cluster)?;
    each("add", TROUBLE)?;
    for n in 1..=UPDATES {
        cluster.wolfpack("b", &format!("database set trouble n {n}"))?;
    }
    let seen = cluster.wolfpack("a", "database get trouble n")?;
    ensure!(seen.contains(&UPDATES.to_string()), "node a has {seen}");
    ensure!(ballot(cluster)? == before, "there was a regroup");
    ensure!(cluster.wait_online("a", GROUP)? == "a", "the group has moved");
    each("del", "")
}

/// The owner stands still and its clocks go on: it can notice, and nothing of it is written late.
fn pause_with_running_clocks(cluster: &mut Cluster) -> Result<()> {
    pause(cluster, Pause::ClocksRun)
}

/// The owner stands still with its clocks: it cannot notice by them. What it had under way reaches
/// the disk only as far as the disk lets it.
fn pause_with_standing_clocks(cluster: &mut Cluster) -> Result<()> {
    pause(cluster, Pause::ClocksStand)
}

fn pause(cluster: &mut Cluster, how: Pause) -> Result<()> {
    let at = cluster.lab.machine("a").pause(how)?;
    cluster.wait_moved("b", at)?;
    let slept = Duration::from_micros(now_us() - at);
    std::thread::sleep((FROZEN * slow()).saturating_sub(slept));
    if how == Pause::ClocksStand {
        return cluster.thaw("a", |cluster| whole_again(cluster, "b"));
    }
    cluster.lab.machine("a").resume(how)?;
    whole_again(cluster, "b")
}

/// The owner alone cannot reach the disks: the group moves, and its node stays or becomes a member
/// again.
fn storage_of_the_owner_cut(cluster: &mut Cluster) -> Result<()> {
    let at = now_us();
    cluster.lab.switch.cable("a", Wire::Storage, false)?;
    cluster.wait_moved("b", at)?;
    cluster.lab.switch.cable("a", Wire::Storage, true)?;
    whole_again(cluster, "b")
}

/// The nodes do not hear each other, and both reach the disks: exactly one side serves.
fn cluster_networks_cut(cluster: &mut Cluster) -> Result<()> {
    for wire in [Wire::Private, Wire::Public] {
        cluster.lab.switch.part("a", "b", wire)?;
    }
    let alone = |node: &str| {
        let status = cluster.status(node).ok()?;
        let view = status.view?;
        (view.members.len() == 1 && status.stage.is_none()).then(|| node.to_owned())
    };
    let winner = wait_for("one side to go on alone", || {
        alone("a").or_else(|| alone("b")).ok_or_else(|| "neither does".to_owned())
    })?;
    cluster.wait_moved(&winner, now_us())?;
    cluster.lab.switch.heal()?;
    whole_again(cluster, &winner)
}

/// The owner loses all cables at once: as a power cut, and it lives.
fn all_networks_of_the_owner_cut(cluster: &mut Cluster) -> Result<()> {
    let at = now_us();
    cluster.lab.switch.unplug_all("a")?;
    cluster.wait_moved("b", at)?;
    let left = wait_for("everything of the group to end on a", || {
        let found = cluster.lab.machine("a").run("pgrep -fa wolfpack-demo-app");
        let found = found.map_err(|e| format!("{e:#}"))?;
        if found.status == 1 { Ok(()) } else { Err(format!("left: {}", found.stdout)) }
    });
    left?;
    for wire in Wire::ALL {
        cluster.lab.switch.cable("a", wire, true)?;
    }
    whole_again(cluster, "b")
}

/// The array restarts: sessions and reservations are gone, the data is there.
fn array_restarts(cluster: &mut Cluster) -> Result<()> {
    cluster.lab.target.power_off()?;
    cluster.lab.target.power_on()?;
    cluster.wait_members(&["a", "b"])?;
    let owner = cluster.wait_online("a", GROUP)?;
    cluster.wait_steady(&owner)
}

/// The array hangs while the nodes regroup, first without the group's owner being lost, then with it:
/// nobody serves without a disk, and what was asked before it hung must not be believed afterwards.
fn array_hangs_during_regroup_and_take_over(cluster: &mut Cluster) -> Result<()> {
    hang_without(cluster, "b", "a")?;
    let b = cluster.lab.machine_mut("b");
    b.power_on()?;
    b.wait_up()?;
    whole_again(cluster, "a")?;
    hang_without(cluster, "a", "b")
}

/// A node loses its power and the array hangs, until every lease is over; then the other one serves.
fn hang_without(cluster: &mut Cluster, lost: &str, left: &str) -> Result<()> {
    let serves_on = cluster.wait_online(left, GROUP)? == left;
    let at = cluster.lab.machine_mut(lost).power_cut()?;
    cluster.lab.target.hang(true)?;
    // There is no condition to wait for: nothing may happen while the array says nothing.
    std::thread::sleep(FROZEN * slow());
    let silent = if serves_on { now_us() } else { at };
    std::thread::sleep(QUIET);
    let answers = cluster.client.answers_since(silent);
    ensure!(answers.is_empty(), "somebody serves without a disk: {answers:?}");
    let back = now_us();
    cluster.lab.target.hang(false)?;
    cluster.wait_moved(left, back)
}

/// The owner starts anew and is alone: the array still holds its own old session's reservation.
fn a_node_conflicts_with_its_own_old_session(cluster: &mut Cluster) -> Result<()> {
    let b = cluster.lab.machine_mut("b");
    b.sh("systemctl stop wolfpackd")?;
    b.power_cut()?;
    cluster.wait_members(&["a"])?;
    let a = cluster.lab.machine_mut("a");
    a.power_cut()?;
    let sessions = cluster.lab.target.tgtadm(&["--mode", "conn", "--op", "show", "--tid", "1"])?;
    ensure!(sessions.contains("Session"), "the array has let the dead session go: {sessions}");
    let a = cluster.lab.machine_mut("a");
    a.power_on()?;
    let at = now_us();
    a.wait_up()?;
    cluster.wait_moved("a", at)
}

/// The owner stands still, and the two others do not hear each other: both challenge the quorum disk,
/// which alone has a vote. One of them wins, and serves; the other one waits.
#[test]
fn two_challengers_for_one_disk() -> Result<()> {
    let options = ClusterOptions { nodes: 3, ..ClusterOptions::default() };
    on_cluster("two_challengers", options, |cluster| {
        cluster.wolfpack("a", "quorum set --type disk")?;
        for node in ["a", "b", "c"] {
            cluster.wait_status(node, "a vote of the disk alone", |s| {
                (s.quorum.total == 1 && s.view.as_ref()?.witness_in).then_some(())
            })?;
        }
        let at = cluster.lab.machine("a").pause(Pause::ClocksStand)?;
        for wire in [Wire::Private, Wire::Public] {
            cluster.lab.switch.part("b", "c", wire)?;
        }
        let winner = wait_for("one of the two to serve", || {
            let answers = cluster.client.answers_since(at);
            let answer = answers.iter().rev().find(|answer| answer.node != "a");
            answer.map(|answer| answer.node.clone()).ok_or_else(|| "nobody does".to_owned())
        })?;
        cluster.wait_moved(&winner, at)?;
        let loser = if winner == "b" { "c" } else { "b" };
        cluster.wait_status(loser, "no quorum", |s| (!s.quorum.has_quorum).then_some(()))?;
        cluster.lab.switch.heal()?;
        cluster.thaw("a", |cluster| {
            cluster.wait_members(&["a", "b", "c"])?;
            ensure!(cluster.wait_online("a", GROUP)? == winner, "the group has moved");
            cluster.wait_steady(&winner)
        })
    })
}
