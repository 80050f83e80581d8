//! A virtual machine under real libvirt. Its disks of the cluster are tested on machines.

use std::time::Duration;

use anyhow::{Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use wolfpack_admin::api::ClusterStatus;
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::guest::Seen;
use wolfpack_lab::lab::Lab;
use wolfpack_lab::libvirt::{Hosts, domain};
use wolfpack_lab::network::Wire;
use wolfpack_lab::replicated::{TIMEOUT, run};
use wolfpack_types::objects::ResourceState;

use crate::{eventually, on_stage, run_all, says};

const NEEDS: &str = "/usr/bin/qemu-nbd";

fn emulators(lab: &Lab) -> usize {
    lab.nodes.iter().flat_map(|node| node.find(&["guest=erp,debug-threads=on"])).flatten().count()
}

fn only_one(lab: &Lab) -> Result<()> {
    eventually("one QEMU", || {
        ensure!(emulators(lab) == 1, "there are {}", emulators(lab));
        Ok(())
    })
}

fn is_undisturbed(hosts: &Hosts, before: Seen) -> Result<()> {
    let seen = hosts.writer.look()?;
    eprintln!("{seen:?}");
    ensure!(
        (seen.boots, seen.connections) == (before.boots, before.connections),
        "{before:?}, then {seen:?}"
    );
    Ok(())
}

/// Gives the guest's definition a megabyte for each second that a migration is to take.
fn slow_down(lab: &Lab, seconds: usize) -> Result<()> {
    let ballast = lab.dir().join("ballast");
    std::fs::write(&ballast, vec![1; seconds << 20])?;
    let text =
        domain(lab).replace("</os>", &format!("<initrd>{}</initrd></os>", ballast.display()));
    lab.wolfpack(
        "a",
        &["resource", "set", "guest", "--set=migration_rate=1M", &format!("--set=domain={text}")],
    )
    .map(drop)
}

#[test]
fn ten_moves_there_and_back_keep_the_guest_running() -> Result<()> {
    on_stage(2, NEEDS, |stage| {
        let (hosts, lab) = (Hosts::create(stage)?, &stage.lab);
        run(lab, "group online erp --wait")?;
        let first = hosts.writer.look()?;
        says(lab, "what-if move erp", "would migrate live")?;
        for line in ["group move erp --wait"; 19]
            .into_iter()
            .chain(["node pause b --drain --wait", "node resume b"])
        {
            run(lab, line)?;
            is_undisturbed(&hosts, first)?;
        }
        says(lab, "status", "all is well")?;

        run(lab, "resource set guest --set first_disk=/dev/other")?;
        says(lab, "what-if move erp", "its disks were changed")?;
        run(lab, "resource set guest --set first_disk=")?;

        // A definition of the size that real ones have, with a disk that cannot migrate.
        let cached = domain(lab).replace("cache='none'", &" ".repeat(20_000));
        lab.wolfpack("a", &["resource", "set", "guest", &format!("--set=domain={cached}")])?;
        run_all(lab, &["group offline erp --wait", "group online erp --wait"])?;
        says(
            lab,
            "what-if move erp",
            "SHUT DOWN and booted: its disk on the network needs cache='none'",
        )?;
        hosts.writer.look()?;
        run(lab, "group move erp --to b --wait")?;
        ensure!(hosts.writer.look()?.boots == 3);
        let file = lab.dir().join("exported.toml");
        std::fs::write(&file, run(lab, "config export")?)?;
        run(lab, &format!("config diff {}", file.display())).map(drop)
    })
}

#[test]
fn a_failed_migration_leaves_the_guest_where_it_was() -> Result<()> {
    on_stage(2, NEEDS, |stage| {
        let (mut hosts, lab) = (Hosts::create(stage)?, &stage.lab);
        slow_down(lab, 10)?;
        run(lab, "group online erp --wait")?;
        let first = hosts.writer.look()?;
        for fault in [
            None,
            Some(("a", "wolfpack-guests")),
            Some(("b", "wolfpack-guests")),
            Some(("a", "libvirtd")),
            Some(("b", "libvirtd")),
        ] {
            run(lab, "group move erp --to b")?;
            reach(lab, STEPS[1].1)?;
            match fault {
                Some((node, program)) => hosts.start(lab, node, program)?,
                None => drop(run(lab, "group move erp --to a")?),
            }
            says(lab, "group status erp", "its migration to node b has failed")?;
            only_one(lab)?;
            reach(lab, |s| s.groups[0].moving_to.is_none())?;
            is_undisturbed(&hosts, first)?;
        }
        lab.node("b").netns()?.ip("link set guests down\nlink set guests name other")?;
        says(
            lab,
            "group move erp --wait",
            "it stays online on a: its migration to node b has failed: there is no interface 'guests'",
        )?;
        says(lab, "status", "node b cannot take the guest")?;
        says(lab, "events", "it could not migrate to node b: there is no interface")?;
        run(lab, "node pause a --drain")?;
        says(lab, "status", "group 'erp' cannot move")?;
        run_all(lab, &["node resume a", "group move erp --to a"])?;
        lab.node("b").netns()?.ip("link set other name guests up")?;
        ensure!(lab.node("a").events().iter().all(|e| !e.event.text.contains("is failed")));

        hosts.stop("b", "wolfpack-guests");
        says(lab, "status", "has not answered there")?;
        hosts.start(lab, "b", "wolfpack-guests")?;

        // A new monitor attaches to it, and a hold only freezes it.
        lab.node("a").kill(lab.node("a").monitor()?)?;
        reach(lab, |s| s.resources[0].state == ResourceState::Online)?;
        is_undisturbed(&hosts, first)?;
        let cables =
            |up: bool| Wire::ALL.into_iter().try_for_each(|wire| lab.switch.fail(wire, !up));
        cables(false)?;
        says(lab, "status", "held")?;
        cables(true)?;
        is_undisturbed(&hosts, first)?;
        lab.wait_members(&["a", "b"])?;

        // The guard needs no help of libvirt, and the guest's own cable stays.
        let libvirtd =
            std::fs::read_to_string(lab.node("a").root_files().join("run/libvirtd.pid"))?;
        kill(Pid::from_raw(libvirtd.trim().parse()?), Signal::SIGSTOP)?;
        lab.switch.unplug_all("a")?;
        lab.wait_status("b", "the failover", |s| {
            s.groups[0].owner.clone().filter(|owner| owner == "b")
        })?;
        Wire::ALL.into_iter().try_for_each(|wire| lab.switch.cable("a", wire, true))?;
        ensure!(hosts.writer.look()?.boots == first.boots + 1);
        only_one(lab)
    })
}

#[test]
fn a_pause_of_the_target_never_costs_the_memory() -> Result<()> {
    on_stage(2, NEEDS, |stage| {
        let (hosts, lab) = (Hosts::create(stage)?, &stage.lab);
        start_with_slow_disk(lab)?;
        let first = hosts.writer.look()?;
        for (_, moment) in &STEPS[1..3] {
            let target = lab.other(&lab.wait_online("a", "erp")?).name();
            run(lab, "group move erp")?;
            reach(lab, *moment)?;
            run(lab, &format!("node pause {target}"))?;
            reach(lab, |s| s.groups[0].moving_to.is_none())?;
            is_undisturbed(&hosts, first)?;
            run(lab, &format!("node resume {target}"))?;
        }
        Ok(())
    })
}

type Moment = fn(&ClusterStatus) -> bool;

/// The resource `slow` stands for the guest's disk.
const STEPS: [(&str, Moment); 5] = [
    ("the target prepares", |s| {
        s.groups[0].guest.as_ref().is_some_and(|guest| guest.progress.is_some())
    }),
    ("memory is copied", |s| {
        s.groups[0].guest.as_ref().is_some_and(|guest| guest.progress > Some(0))
    }),
    ("the source releases", |s| s.resources[1].state == ResourceState::OfflinePending),
    ("the target takes", |s| s.resources[1].state == ResourceState::OnlinePending),
    ("the target resumes", |s| {
        s.groups[0].moving_to.is_none() && s.resources[0].state != ResourceState::Offline
    }),
];

fn start_with_slow_disk(lab: &Lab) -> Result<()> {
    slow_down(lab, 3)?;
    run_all(
        lab,
        &[
            "resource create slow --group erp --type ocf:heartbeat:Delay --set may_be_held=true --set startdelay=1 --set stopdelay=1 --set mondelay=0",
            "resource set guest --depends-on slow",
            "group online erp --wait",
        ],
    )
}

fn reach(lab: &Lab, moment: Moment) -> Result<()> {
    wait_for("a step of the move", TIMEOUT, || {
        std::thread::sleep(Duration::from_millis(5));
        let status = lab.status("a").map_err(|e| e.to_string())?;
        moment(&status).then_some(()).ok_or_else(|| format!("{:?}", status.groups))
    })
}

/// A guest cannot be held while libvirt resumes it. On a busy host that can outlast the target's short lease.
fn was_stopped_while_starting(lab: &Lab, node: &str) -> bool {
    let log = lab.node(node).log_tail("guard.log", usize::MAX);
    let this_boot = log.rsplit("the guard has started").next().unwrap_or_default();
    let lines: Vec<_> = this_boot.lines().collect();
    lines
        .windows(2)
        .any(|two| two[0].contains("start: Resume") && two[1].contains("cannot be held"))
}

/// `keeps_running`: at which steps the cut must not disturb the guest.
fn cut_at_each_step(of_source: bool, keeps_running: std::ops::Range<usize>) -> Result<()> {
    on_stage(2, NEEDS, |stage| {
        let (mut hosts, lab) = (Hosts::create(stage)?, &mut stage.lab);
        start_with_slow_disk(lab)?;
        for (step, (name, moment)) in STEPS.into_iter().enumerate() {
            says(lab, "status", "any one of nodes and witness may fail")?;
            let (before, source) =
                (hosts.writer.look()?, lab.node(&lab.wait_online("a", "erp")?).name());
            let lost = if of_source { source } else { lab.other(source).name() };
            run(lab, "group move erp")?;
            reach(lab, moment)?;
            lab.power_cut(lost)?;
            let left = lab.other(lost).name();
            lab.wait_members(&[left])?;
            eprintln!("node {lost} is cut while {name}: {:?}", hosts.writer.look()?);
            if keeps_running.contains(&step) && !was_stopped_while_starting(lab, left) {
                is_undisturbed(&hosts, before)?;
            }
            says(lab, "status", &format!("erp online {left}"))?;
            only_one(lab)?;
            let memory = lab.node(lost).root_files().join("run");
            std::fs::remove_dir_all(&memory).and_then(|()| std::fs::create_dir(&memory))?;
            lab.start(lost)?;
            hosts.boot(lab, lost)?;
        }
        Ok(())
    })
}

#[test]
fn the_source_loses_power_at_each_step() -> Result<()> {
    cut_at_each_step(true, 2..5)
}

#[test]
fn the_target_loses_power_at_each_step() -> Result<()> {
    cut_at_each_step(false, 0..2)
}
