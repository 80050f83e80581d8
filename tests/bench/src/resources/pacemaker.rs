//! Pacemaker on Corosync with the agent `Dummy`: each resource by itself, which it starts sooner than
//! groups. Half of them prefer each node. No fencing, so nothing in its times is for safety.

use std::fmt::Write as _;
use std::fs;

use anyhow::{Result, ensure};
use wolfpack_lab::clock::now_us;

use super::{INTERVAL, Row, watch};
use crate::net::lab::NetLab;
use crate::updates::pacemaker::{Cluster, inside};

/// Whose power is cut; the other one is asked.
const LOST: u8 = 2;

pub(super) fn measure(count: usize) -> Result<Row> {
    let lab = NetLab::new(2)?;
    let mut cluster = Cluster::start(&lab, 2)?;
    let ask = |init: i32, program: &str, args: &[&str]| -> Result<String> {
        let out = inside(&lab.nodes[0], init, program)?.args(args).output()?;
        let said = String::from_utf8_lossy(&out.stderr);
        ensure!(out.status.success(), "{program} {}: {}: {said}", args.join(" "), out.status);
        Ok(String::from_utf8_lossy(&out.stdout).into_owned())
    };
    let init = cluster.inits[0];
    let set = |name: &str, value: &str| {
        let set = ["--type", "crm_config", "--name", name, "--update", value];
        ask(init, "crm_attribute", &set)
    };
    set("no-quorum-policy", "ignore")?;
    // Nothing starts before it is known where it belongs: else some would be moved.
    set("stop-all-resources", "true")?;
    let (resources, constraints) = configuration(count);
    let files = [("resources", resources), ("constraints", constraints)];
    for (scope, text) in &files {
        let path = lab.dir.join(format!("{scope}.xml"));
        fs::write(&path, text)?;
        let path = path.display().to_string();
        ask(init, "cibadmin", &["--replace", "--scope", scope, "--xml-file", &path])?;
    }
    let began = now_us();
    set("stop-all-resources", "false")?;
    let program = "Pacemaker, agent Dummy";
    let started = |node: Option<u8>| -> Result<usize> {
        let said = ask(init, "crm_mon", &["-1", "--output-as=xml", "--include=none,resources"])?;
        let of = node.map(|n| format!("<node name=\"n{n}\""));
        let there = |r: &&str| {
            r.contains("role=\"Started\"") && of.as_ref().is_none_or(|node| r.contains(node))
        };
        Ok(said.split("<resource ").skip(1).filter(there).count())
    };
    let [.., first_start_s] = watch((program, count), began, || started(None))?;
    let moving = started(Some(LOST))?;
    ensure!(moving > 0 && moving < count, "{moving} of {count} resources are on node {LOST}");
    let at = now_us();
    lab.plug(LOST, false)?;
    cluster.end(LOST)?;
    let takeover_s =
        watch((program, moving), at, || Ok(started(Some(1))?.saturating_sub(count - moving)))?;
    Ok(Row {
        program,
        resources: count,
        first_start_s,
        takeover_s,
        dead_s: None,
        steady: Vec::new(),
    })
}

/// The sections of the CIB.
fn configuration(count: usize) -> (String, String) {
    let (mut resources, mut constraints) = ("<resources>".to_owned(), "<constraints>".to_owned());
    let interval = INTERVAL.as_secs();
    for r in 0..count {
        // Writing to a String does not fail.
        let _ = write!(
            resources,
            "<primitive id=\"r{r}\" class=\"ocf\" provider=\"heartbeat\" type=\"Dummy\"><operations>\
             <op id=\"r{r}-monitor\" name=\"monitor\" interval=\"{interval}s\"/></operations>\
             </primitive>"
        );
        let node = 1 + r % 2;
        let _ = write!(
            constraints,
            "<rsc_location id=\"l{r}\" rsc=\"r{r}\" node=\"n{node}\" score=\"50\"/>"
        );
    }
    (resources + "</resources>", constraints + "</constraints>")
}
