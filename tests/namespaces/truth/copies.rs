//! A restored backup of a node boots on the cluster's networks.

use anyhow::{Result, ensure};
use wolfpack_lab::lab::{LabOptions, TIMEOUT};
use wolfpack_lab::node::LabQuorum;

use crate::{WELL, on_stage, run, says};

#[test]
fn copies_are_reported_and_take_nothing_even_when_an_original_reboots() -> Result<()> {
    // Nobody can defend a share against a copy.
    let options = LabOptions { quorum: LabQuorum::NodeAndShare, ..LabOptions::default() };
    on_stage(options, &[], |stage| {
        stage.make_empty_cluster()?;
        let lab = &mut stage.lab;
        // The copy of the standby is an older one.
        lab.node("b").stop_cleanly(TIMEOUT)?;
        lab.power_cut("b")?;
        lab.nodes.push(lab.node("b").copy("b2")?);
        lab.start("b")?;
        lab.wait_members(&["a", "b"])?;
        run(lab, "cluster set --patience 30s", &[])?;
        run(lab, "group create job --preferred a", &[])?;
        let create = "resource create app --group job --type generic-application --set";
        run(lab, create, &["command=/bin/sleep 7002"])?;
        run(lab, "group online job --wait", &[])?;
        says(lab, "b", "status", WELL)?;
        let app = lab.node("a").find(&["sleep", "7002"])?;
        lab.nodes.push(lab.node("a").copy("a2")?);
        for node in ["a", "b"] {
            lab.power_on(&format!("{node}2"))?;
            says(lab, "b", "status", &format!("node '{node}' runs on two machines"))?;
        }
        ensure!(!app.is_empty() && app == lab.node("a").find(&["sleep", "7002"])?, "it was ended");
        lab.power_cut("b")?;
        lab.wait_members(&["a"])?;
        lab.start("b")?;
        lab.wait_members(&["a", "b"])?;
        for copy in ["a2", "b2"] {
            ensure!(lab.node(copy).log_tail("service.log", 5).contains("probably a copy"));
            ensure!(!lab.node(copy).socket().exists(), "{copy} has started");
            lab.power_cut(copy)?;
        }
        says(lab, "b", "status", WELL)?;
        lab.power_cut("a")?;
        lab.start("a")?;
        lab.wait_members(&["a", "b"])?;
        lab.wait_online("a", "job").map(drop)
    })
}
