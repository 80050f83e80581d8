//! Nodes say what they lack for a resource before a failover needs it, and groups pass them over.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use wolfpack_lab::lab::{Lab, LabOptions};
use wolfpack_lab::netns;
use wolfpack_lab::node::LabQuorum;
use wolfpack_lab::scenarios::Stage;

/// Runs a command on node `a`; all that it said.
fn run(lab: &Lab, line: &str) -> Result<String> {
    let out = lab.wolfpack_raw("a", &line.split(' ').collect::<Vec<_>>())?;
    let said = String::from_utf8([out.stdout, out.stderr].concat())?;
    ensure!(out.status.success(), "{line}: {said}");
    Ok(said)
}

fn says(lab: &Lab, line: &str, words: &str) -> Result<()> {
    let said = run(lab, line)?;
    ensure!(said.contains(words), "'{line}' does not say \"{words}\":\n{said}");
    Ok(())
}

/// Each node has a directory of plug-ins of its own, and that of `b` is empty.
fn install_plugin(lab: &Lab) -> Result<()> {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").display().to_string();
    for node in &lab.nodes {
        let dir = node.dir().join("plugins").display().to_string();
        fs::create_dir(&dir)?;
        let config = fs::read_to_string(node.config_file())?;
        fs::write(node.config_file(), format!("plugin_dir = \"{dir}\"\n{config}"))?;
        if node.name() != "b" {
            let (include, to) =
                (format!("-I{sources}/crates/plugin/include"), format!("{dir}/beat.so"));
            let source = format!("{sources}/examples/plugins/heartbeat_file.c");
            netns::run(
                "cc",
                &["-shared", "-fPIC", "-pthread", &include, "-o", &to, &source],
                None,
            )?;
        }
    }
    Ok(())
}

#[test]
fn a_node_that_lacks_something_is_named_and_passed_over() -> Result<()> {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return Ok(());
    }
    let mut say = |line: &str| eprintln!("{line}");
    let options = LabOptions { nodes: 3, quorum: LabQuorum::Majority, ..LabOptions::default() };
    let mut stage = Stage::new(options, &mut say)?;
    install_plugin(&stage.lab)?;
    stage.make_empty_cluster()?;
    let lab = &mut stage.lab;
    let [of_a, of_b] = ["a", "b"].map(|node| lab.node(node).dir().join("plugins/beat.so"));
    run(lab, &format!("resource-type add {}", of_a.display()))?;
    run(lab, "group create web --preferred a,b,c")?;
    let create = |rest: &str| format!("resource create --group web {rest}");
    run(
        lab,
        &create(&format!("beat --type heartbeat-file --set path={}/beat", lab.share().display())),
    )?;
    run(lab, "group online web --wait")?;

    // What it depends on may bring this program along: no node is blamed for it.
    let program =
        create("app --type generic-application --depends-on beat --set command=/srv/none");
    says(lab, &program, "does not have program '/srv/none'")?;

    let lacks = "node 'b' does not have plug-in 'beat.so': group 'web' cannot run there";
    lab.wait_status("c", "what node b lacks", |s| (s.unready == [lacks]).then_some(()))?;
    says(lab, "status", lacks)?;
    says(lab, "--json what-if node-fails a", "it does not have plug-in 'beat.so'")?;
    let refused = run(lab, "group move web --to b").err().map(|e| format!("{e:#}"));
    ensure!(refused.as_ref().is_some_and(|e| e.contains("--force")), "{refused:?}");
    lab.power_cut("a")?;
    let rejected = lab.wait_status("c", "the group on c", |s| {
        let group = &s.groups[0];
        (group.owner.as_deref() == Some("c")).then(|| group.decision.rejected["b"].clone())
    })?;
    ensure!(rejected == "it does not have plug-in 'beat.so'", "{rejected}");
    fs::copy(of_a, of_b)?;
    lab.wait_status("c", "node b to be ready", |s| s.unready.is_empty().then_some(()))
}
