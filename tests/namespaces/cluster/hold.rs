//! Troubles that pass cost an application no restart (P13), on real nodes in network namespaces.

use std::time::Duration;

use anyhow::{Result, ensure};
use nix::sys::signal::Signal;
use wolfpack_lab::clock::{now_us, wait_for};
use wolfpack_lab::lab::{Lab, LabOptions, TIMEOUT};
use wolfpack_lab::netns;
use wolfpack_lab::network::Wire;
use wolfpack_lab::node::Daemon;
use wolfpack_lab::scenarios::Stage;

fn run(lab: &Lab, node: &str, line: &str) -> Result<String> {
    lab.wolfpack(node, &line.split(' ').collect::<Vec<_>>())
}

fn application(lab: &Lab) -> Result<Vec<i32>> {
    lab.node("a").find(&["wolfpack-demo-app"])
}

/// Plays `body` on two nodes, with an address and an application on `a`. It gets that one's pid.
fn with_group(name: &str, body: impl FnOnce(&mut Lab, i32) -> Result<()>) -> Result<()> {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return Ok(());
    }
    let mut say = |line: &str| eprintln!("{line}");
    let mut stage = Stage::new(LabOptions::default(), &mut say)?;
    stage.make_cluster_without_disk()?;
    let lab = &mut stage.lab;
    let pid = application(lab)?[0];
    let played = body(lab, pid).and_then(|()| lab.check_watchers());
    played.map_err(|e| e.context(stage.keep_logs(name)))
}

fn fail_all(lab: &Lab, failed: bool) -> Result<()> {
    let wires = [Wire::Private, Wire::Public, Wire::Storage];
    wires.into_iter().try_for_each(|wire| lab.switch.fail(wire, failed))
}

fn is_held(lab: &Lab, pid: i32) -> Result<()> {
    let held =
        || lab.node("a").holds(pid).then_some(()).ok_or_else(|| "it is not frozen".to_owned());
    wait_for("the application to be held", TIMEOUT, held)
}

fn serves_again(lab: &Lab) -> Result<Vec<i32>> {
    lab.wait_answer("a", now_us())?;
    lab.wait_members(&["a", "b"])?;
    lab.wait_online("a", "web")?;
    application(lab)
}

#[test]
fn a_switch_that_is_away_restarts_nothing() -> Result<()> {
    with_group("switch-away", |lab, pid| {
        fail_all(lab, true)?;
        is_held(lab, pid)?;
        lab.wait_status("a", "the hold to be reported", |s| s.held_ms)?;
        let said = String::from_utf8(lab.wolfpack_raw("a", &["status"])?.stdout)?;
        ensure!(said.contains("has held its groups frozen for"), "{said}");
        fail_all(lab, false)?;
        ensure!(serves_again(lab)? == [pid], "the application was restarted");
        let events = run(lab, "a", "events --group web")?;
        ensure!(events.contains("without a restart"), "{events}");

        run(lab, "a", "resource set site --hold no")?;
        let forecast = run(lab, "a", "what-if node-fails a")?;
        ensure!(forecast.contains("resource 'site' cannot be held"), "{forecast}");
        fail_all(lab, true)?;
        wait_for("the application to be killed", TIMEOUT, || match application(lab) {
            Ok(left) if left.is_empty() => Ok(()),
            other => Err(format!("{other:?}")),
        })
    })
}

#[test]
fn the_service_silences_an_owner_whose_guard_hangs() -> Result<()> {
    with_group("hung-guard", |lab, pid| {
        lab.node("a").signal(Daemon::Guard, Signal::SIGSTOP)?;
        lab.switch.unplug_all("a")?;
        lab.wait_status("b", "the failover", |s| {
            (s.groups[0].owner.as_deref() == Some("b")).then_some(())
        })?;
        let is_silent = lab.node("a").holds(pid) || application(lab)?.is_empty();
        ensure!(is_silent, "the application runs on both nodes");
        wait_for("the next guard to end it", TIMEOUT, || match application(lab) {
            Ok(left) if left.is_empty() => Ok(()),
            other => Err(format!("{other:?}")),
        })
    })
}

#[test]
fn an_excluded_owner_continues_the_group_that_waited_for_it() -> Result<()> {
    with_group("heir", |lab, pid| {
        run(lab, "a", "group set web --patience 5m")?;
        let before = lab.status("a")?.incarnation;
        lab.node("a").signal_all(Signal::SIGSTOP)?;
        lab.wait_members(&["b"])?;
        let because = |s: &wolfpack_admin::api::ClusterStatus| s.groups[0].because.clone();
        lab.wait_status("b", "the group to wait", |s| because(s).contains("waits").then_some(()))?;
        lab.node("a").signal_all(Signal::SIGCONT)?;
        lab.wait_members(&["a", "b"])?;
        ensure!(serves_again(lab)? == [pid], "the application was restarted");
        ensure!(lab.status("a")?.incarnation > before, "the node was never excluded");
        // Its new monitor has really attached to it.
        run(lab, "a", "group move web --to b --wait")?;
        ensure!(application(lab)?.is_empty(), "the application has stayed behind");
        Ok(())
    })
}

#[test]
fn an_owner_that_stalls_again_and_again_keeps_its_group_at_last() -> Result<()> {
    with_group("stalls", |lab, _| {
        let stall = || {
            lab.node("a").signal_all(Signal::SIGSTOP)?;
            std::thread::sleep(Duration::from_secs(5));
            lab.node("a").signal_all(Signal::SIGCONT)?;
            lab.wait_members(&["a", "b"])?;
            lab.wait_online("b", "web")
        };
        for _ in 0..2 {
            if stall()? == "b" {
                run(lab, "b", "group move web --to a --wait")?;
            }
        }
        lab.wait_status("b", "a learned patience", |s| {
            (s.groups[0].failover.as_ref()?.ms > 7000).then_some(())
        })?;
        let before = serves_again(lab)?;
        ensure!(stall()? == "a", "the group has moved again");
        ensure!(serves_again(lab)? == before, "the application was restarted");
        Ok(())
    })
}

#[test]
fn a_forced_quorum_starts_a_held_group_from_the_beginning() -> Result<()> {
    with_group("forced", |lab, pid| {
        lab.switch.fail(Wire::Storage, true)?;
        lab.power_cut("b")?;
        is_held(lab, pid)?;
        run(lab, "a", "quorum force --dead b --yes")?;
        lab.wait_answer("a", now_us())?;
        ensure!(application(lab)? != [pid], "what was held before the force runs on");
        Ok(())
    })
}
