//! An address runs where clients reach it, and its application is not restarted for a network that
//! works nowhere.

use std::fs;

use anyhow::{Result, ensure};
use wolfpack_lab::lab::{Lab, LabOptions};
use wolfpack_lab::netns;
use wolfpack_lab::network::Wire;
use wolfpack_lab::scenarios::Stage;
use wolfpack_types::interfaces::CUT_OFF;

/// Runs a command on node `a`; it must succeed, and say these words.
fn says(lab: &Lab, line: &str, words: &str) -> Result<()> {
    let out = lab.wolfpack_raw("a", &line.split(' ').collect::<Vec<_>>())?;
    let said = String::from_utf8([out.stdout, out.stderr].concat())?;
    ensure!(out.status.success(), "{line}: {said}");
    ensure!(said.contains(words), "'{line}' does not say \"{words}\":\n{said}");
    Ok(())
}

/// Waits until `status` has this many lines about readiness, the first with these words.
fn unready(lab: &Lab, count: usize, words: &str) -> Result<()> {
    lab.wait_status("a", &format!("{count} lines with \"{words}\""), |s| {
        let first = s.unready.first().is_none_or(|said| said.contains(words));
        (s.unready.len() == count && first).then_some(())
    })
}

fn arrives(lab: &Lab, node: &str) -> Result<()> {
    lab.wait_status("a", &format!("the group on {node}"), |s| {
        let group = &s.groups[0];
        (group.owner.as_deref() == Some(node) && group.as_wanted).then_some(())
    })
}

/// The public network carries no heartbeats here, and the client stands for its gateway.
#[test]
fn a_group_follows_the_network_of_its_address() -> Result<()> {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return Ok(());
    }
    let mut say = |line: &str| eprintln!("{line}");
    let mut stage = Stage::new(LabOptions::default(), &mut say)?;
    let gateways =
        [Wire::Public.address(200).to_string(), Wire::Public.address_v6(200).to_string()];
    for (node, gateway) in stage.lab.nodes.iter().zip(gateways) {
        let client = format!("role = \"client\"\nreach = [\"10.77.0.199\", \"{gateway}\"]");
        let config = fs::read_to_string(node.config_file())?;
        fs::write(node.config_file(), config.replace("role = \"both\"", &client))?;
    }
    stage.make_empty_cluster()?;
    let lab = &stage.lab;
    says(lab, "group create web --preferred a,b", "")?;
    let address = "--group web --type ip-address --set address=10.77.0";
    let wrong = format!("resource create wrong {address}.51/24 --set network=private");
    says(lab, &wrong, "belongs to a subnet of network 'public'")?;
    says(lab, "resource delete wrong", "")?;
    says(lab, &format!("resource create vip {address}.50/24"), "")?;
    let app = "resource create app --group web --type generic-application --depends-on vip --set";
    let app: Vec<&str> = app.split(' ').chain(["command=/bin/sleep 70034"]).collect();
    lab.wolfpack("a", &app)?;
    says(lab, "group online web --wait", "")?;
    let before = lab.node("a").find(&["sleep", "70034"])?;
    ensure!(!before.is_empty(), "the application does not run on node a");

    lab.switch.cable("b", Wire::Public, false)?;
    unready(lab, 1, "node 'b' does not have a carrier on network 'public'")?;
    says(lab, "network status public", "a up, b failed")?;
    says(lab, "what-if node-fails a", "would be cut off from its clients there")?;
    ensure!(lab.wolfpack("a", &["group", "move", "web", "--to", "b"]).is_err(), "it is moved");
    lab.switch.cable("a", Wire::Public, false)?;
    unready(lab, 2, CUT_OFF)?;
    says(lab, "why group web", CUT_OFF)?;
    lab.switch.cable("a", Wire::Public, true)?;
    lab.switch.cable("b", Wire::Public, true)?;
    unready(lab, 0, "")?;
    ensure!(lab.node("a").find(&["sleep", "70034"])? == before, "the application was restarted");

    lab.switch.cable("a", Wire::Public, false)?;
    arrives(lab, "b")?;
    lab.switch.cable("a", Wire::Public, true)?;
    unready(lab, 0, "")?;
    lab.switch.part("b", "client", Wire::Public)?;
    arrives(lab, "a")?;
    let status = lab.status("a")?;
    let group = &status.groups[0];
    ensure!(group.because == "network 'public' did not work on node b", "{}", group.because);
    ensure!(group.failovers_wall_ms.is_empty(), "the moves were counted");
    unready(lab, 1, "node 'b' does not have an answer from any host")
}
