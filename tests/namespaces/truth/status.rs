//! What `status` must not call well, and what it must not guess.

use anyhow::{Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use wolfpack_lab::clock::{now_us, wait_for};
use wolfpack_lab::lab::{LabOptions, TIMEOUT};
use wolfpack_lab::network::Wire;

use crate::{WELL, isolate, on_stage, reconnect, run, says};

#[test]
fn what_the_next_failover_would_reveal_is_a_warning_until_it_is_corrected() -> Result<()> {
    on_stage(LabOptions::default(), &[], |stage| {
        stage.make_cluster_without_disk()?;
        let lab = &stage.lab;
        says(lab, "b", "status", WELL)?;
        for (change, warning, remedy) in [
            ("--set directory=/usr", "'directory' is not in force", "set site --set directory=/"),
            ("--set directory=/usr", "'directory' is not in force", "restart site"),
            (
                "--possible-owners a",
                "if node 'a' fails, group 'web' would stop",
                "set site --possible-owners a,b",
            ),
            (
                "--set environment=P=secret-file:/none",
                "node 'b' does not have secret file '/none'",
                "set site --set environment=",
            ),
        ] {
            run(lab, &format!("resource set site {change}"), &[])?;
            says(lab, "b", "status", warning)?;
            run(lab, &format!("resource {remedy}"), &[])?;
            says(lab, "b", "status", WELL)?;
        }
        Ok(())
    })
}

#[test]
fn a_node_without_quorum_does_not_call_the_serving_node_down() -> Result<()> {
    on_stage(LabOptions::default(), &[], |stage| {
        stage.make_cluster_without_disk()?;
        let lab = &stage.lab;
        isolate(lab)?;
        lab.wait_members(&["a"])?;
        let status = says(lab, "b", "status", "web unknown was a")?;
        ensure!(!status.contains("DOWN"), "{status}");
        for noun in ["node", "group", "resource"] {
            says(lab, "b", &format!("{noun} status"), " unknown")?;
            says(
                lab,
                "b",
                &format!("--json {noun} status"),
                r#""unknown":"node 'b' has no quorum""#,
            )?;
        }
        says(lab, "b", "why node a", "Ask them before you force a quorum")?;
        reconnect(lab)?;
        says(lab, "b", "status", "web online a").map(drop)
    })
}

#[test]
fn the_watcher_sees_a_hung_application_that_has_no_check() -> Result<()> {
    on_stage(LabOptions::default(), &[], |stage| {
        stage.make_cluster_without_disk()?;
        let lab = &mut stage.lab;
        lab.watch_status("site");
        kill(Pid::from_raw(lab.node("a").find(&["wolfpack-demo-app"])?[0]), Signal::SIGSTOP)?;
        let breach =
            wait_for("a breach", TIMEOUT, || lab.check_watchers().err().ok_or_else(String::new))?;
        ensure!(format!("{breach:#}").contains("said that all is well"), "{breach:#}");
        Ok(())
    })
}

#[test]
fn an_incident_does_not_begin_with_the_last_view() -> Result<()> {
    on_stage(LabOptions::default(), &[], |stage| {
        stage.make_cluster_without_disk()?;
        let lab = &stage.lab;
        stage.let_pass(std::time::Duration::from_secs(5));
        let since_us = now_us();
        lab.switch.cable("a", Wire::Public, false)?;
        says(lab, "a", "status", "web online b")?;
        let incident: serde_json::Value =
            serde_json::from_str(&run(lab, "--json log --incident", &[])?)?;
        ensure!(
            incident["from_us"].as_u64() >= Some(since_us),
            "{}",
            run(lab, "log --incident", &[])?
        );

        run(lab, "group create jobs", &[])?;
        run(
            lab,
            "resource create job --group jobs --type generic-application --set command=/bin/false",
            &[],
        )?;
        run(lab, "group online jobs", &[])?;
        says(lab, "a", "status", "has failed over 2 times")?;
        let why = run(lab, "why group jobs", &[])?;
        ensure!(!why.contains("cluster-create"), "{why}");
        Ok(())
    })
}

#[test]
fn status_and_forecast_name_the_resource_that_makes_a_failover_slow() -> Result<()> {
    on_stage(LabOptions::default(), &[], |stage| {
        stage.make_empty_cluster()?;
        let lab = &stage.lab;
        run(lab, "group create web --preferred a", &[])?;
        let create = "resource create app --group web --type generic-application --set may_be_held=false --set";
        run(lab, create, &["command=/bin/sleep 100000"])?;
        run(lab, "group online web --wait", &[])?;
        for line in ["status", "what-if node-fails a"] {
            let said = says(lab, "b", line, "because resource 'app' cannot be held")?;
            ensure!(said.contains("2.5 s"), "{said}");
        }
        Ok(())
    })
}

#[test]
fn a_group_without_a_possible_owner_says_so_and_starts_only_when_it_has_one() -> Result<()> {
    on_stage(LabOptions::default(), &[], |stage| {
        stage.make_empty_cluster()?;
        let lab = &stage.lab;
        run(lab, "group create jobs --preferred a", &[])?;
        for name in ["one", "two"] {
            let line =
                format!("resource create {name} --group jobs --type generic-application --set");
            run(lab, &line, &["command=/bin/sleep 7001"])?;
            run(lab, &format!("resource set {name} --possible-owners a"), &[])?;
        }
        let none = "group 'jobs' has no possible owner";
        says(lab, "a", "resource set two --possible-owners b", none)?;
        says(lab, "b", "status", none)?;
        says(lab, "a", "group online jobs --wait", "and the group cannot move")?;
        for node in &lab.nodes {
            ensure!(node.find(&["sleep", "7001"])?.is_empty(), "it runs on {}", node.name());
        }
        run(lab, "resource set one --possible-owners b", &[])?;
        ensure!(lab.wait_online("a", "jobs")? == "b");
        run(lab, "resource set one --possible-owners a,b", &[])?;
        says(lab, "a", "resource set two --possible-owners a", "run 'wolfpack group move jobs'")?;
        ensure!(lab.wait_online("a", "jobs")? == "b", "what runs is left alone");
        run(lab, "group offline jobs --wait", &[])?;
        run(lab, "group online jobs --wait", &[])?;
        ensure!(lab.wait_online("a", "jobs")? == "a");
        Ok(())
    })
}

#[test]
fn a_program_that_keeps_crashing_is_not_well_after_its_failover() -> Result<()> {
    on_stage(LabOptions::default(), &[], |stage| {
        stage.make_empty_cluster()?;
        let lab = &stage.lab;
        run(lab, "group create job --preferred a", &[])?;
        run(
            lab,
            "resource create app --group job --type generic-application --set",
            &["command=sleep 999"],
        )?;
        run(lab, "group online job --wait", &[])?;
        for count in 1..=4 {
            run(lab, "resource fail app", &[])?;
            says(lab, "a", "--json resource status app", &format!(r#""count":{count}"#))?;
            lab.wait_online("a", "job")?;
        }
        ensure!(lab.wait_online("a", "job")? == "b");
        says(lab, "b", "problem list", "resource-unstable/job/app")?;
        run(lab, "group online job", &[])?;
        says(lab, "b", "status", WELL).map(drop)
    })
}

#[test]
fn a_drain_that_cannot_finish_says_why() -> Result<()> {
    on_stage(LabOptions::default(), &[], |stage| {
        stage.make_cluster_without_disk()?;
        stage.lab.power_cut("b")?;
        let lab = &stage.lab;
        says(lab, "a", "problem show node-down", "node-down/b (warning): node 'b' is down")?;
        says(lab, "a", "node show a", "It runs web.")?;
        says(lab, "a", "node drain a", "no other node takes groups now")?;
        says(lab, "a", "why a", "It still runs: web.")?;
        run(lab, "node unstandby a", &[]).map(drop)
    })
}
