//! Upgrades: nodes of 0.4.0 and today's form one cluster, and older ones do not.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use wolfpack_admin::api::ClusterStatus;
use wolfpack_lab::binaries::Binaries;
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::far::FarWitness;
use wolfpack_lab::lab::{Lab, LabOptions, TIMEOUT};
use wolfpack_lab::libvirt::Hosts;
use wolfpack_lab::netns;
use wolfpack_lab::released::{FIFTH, FOURTH};
use wolfpack_lab::replicated::run;
use wolfpack_lab::san::{Lun, San};
use wolfpack_lab::scenarios::{GROUP, Stage};
use wolfpack_types::membership::shown_place;
use wolfpack_types::version::TWO_WAYS;

use crate::{NODES, has_the_oldest_level, only_with, programs};

/// A cluster that runs a release's programs, and those, which are unpacked into `dir`. None: the test is skipped.
fn cluster_of<'a>(
    release: &str,
    dir: &Path,
    say: &'a mut dyn FnMut(&str),
) -> Option<(Stage<'a>, Binaries)> {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return None;
    }
    let former = programs(release, dir)?;
    let mut stage = Stage::new(LabOptions::default(), say).unwrap();
    for node in &mut stage.lab.nodes {
        node.install(&former);
    }
    stage.make_cluster().unwrap();
    Some((stage, former))
}

/// A node ends, gets other programs, and comes back; the group goes on meanwhile.
fn replace(stage: &mut Stage<'_>, node: &str, programs: &Binaries) {
    let other = stage.lab.other(node).name();
    stage.lab.node(node).stop_cleanly(TIMEOUT).unwrap();
    stage.lab.wait_online(other, GROUP).unwrap();
    stage.lab.power_cut(node).unwrap();
    stage.lab.nodes.iter_mut().find(|n| n.name() == node).unwrap().install(programs);
    stage.lab.power_on(node).unwrap();
    stage.lab.wait_members(&NODES).unwrap();
}

fn versions(lab: &Lab, node: &str) -> (u16, Option<u16>) {
    let status = lab.status(node).unwrap();
    (status.protocol, status.next_protocol)
}

/// Moves the witness. Answers whether it is sealed there.
fn move_witness(lab: &Lab, to: Lun) -> Option<bool> {
    let place = San::url(to);
    let set = ["quorum", "set", "--witness", &place, "--exclusion", "reserve", "--overwrite"];
    lab.wolfpack("b", &set).unwrap();
    for node in NODES {
        let moved = |s: &ClusterStatus| {
            (s.quorum.witness.as_deref() == Some(&place) && s.quorum.total == 3).then_some(())
        };
        lab.wait_status(node, "the new witness", moved).unwrap();
    }
    lab.status("b").unwrap().quorum.witness_sealed
}

#[test]
fn forward_and_back_in_any_order() {
    let dir = tempfile::tempdir().unwrap();
    let mut say = |line: &str| eprintln!("{line}");
    let Some((mut stage, former)) = cluster_of(FIFTH, dir.path(), &mut say) else { return };
    let today = stage.lab.binaries.clone();

    replace(&mut stage, "b", &today);
    assert_eq!(versions(&stage.lab, "b"), (5, None), "one of the former release is here");
    // In either order: whoever comes first forms the cluster, and the other joins it.
    for (first, second) in [("a", "b"), ("b", "a")] {
        for node in NODES {
            stage.lab.power_cut(node).unwrap();
        }
        stage.lab.power_on(first).unwrap();
        stage.lab.wait_online(first, GROUP).unwrap();
        stage.lab.power_on(second).unwrap();
        stage.lab.wait_members(&NODES).unwrap();
        // Each leads once, and each takes the group over from the other.
        for node in [second, first] {
            stage.lab.wolfpack(node, &["group", "move", GROUP, "--to", node, "--wait"]).unwrap();
        }
        stage.lab.wolfpack(second, &["quorum", "move", "--to", second]).unwrap();
        stage.lab.wait_members(&NODES).unwrap();
    }
    assert_eq!(move_witness(&stage.lab, Lun::Spare), Some(true));
    // The way back, while the cluster speaks as the former release does.
    replace(&mut stage, "b", &former);
    replace(&mut stage, "b", &today);
    replace(&mut stage, "a", &today);
    stage.lab.wolfpack("a", &["cluster", "upgrade"]).unwrap();
    stage.lab.wait_members(&NODES).unwrap();
    assert_eq!(versions(&stage.lab, "a"), (6, None));
    assert_eq!(move_witness(&stage.lab, Lun::Quorum), Some(true));
    stage.lab.wolfpack("a", &["group", "move", GROUP, "--to", "a", "--wait"]).unwrap();
    let at = stage.lab.power_cut("a").unwrap();
    stage.strike("the power of node a is cut", at);
    stage.wait_moved("b", at).unwrap();
    stage.lab.power_on("a").unwrap();
    stage.lab.wait_members(&NODES).unwrap();
    stage.lab.check_watchers().unwrap();
}

/// Cuts the power of a node while it has the group: the other one needs the witness's vote.
fn fail_over_from(stage: &mut Stage<'_>, node: &str) {
    let other = stage.lab.other(node).name();
    if stage.owner(node).unwrap() != node {
        stage.lab.wolfpack(node, &["group", "move", GROUP, "--to", node, "--wait"]).unwrap();
    }
    let at = stage.lab.power_cut(node).unwrap();
    stage.wait_moved(other, at).unwrap();
    stage.lab.power_on(node).unwrap();
    stage.lab.wait_members(&NODES).unwrap();
}

#[test]
fn an_older_cluster_keeps_todays_node_out_until_all_are_upgraded() {
    let dir = tempfile::tempdir().unwrap();
    let mut say = |line: &str| eprintln!("{line}");
    let Some((mut stage, _)) = cluster_of(FOURTH, dir.path(), &mut say) else { return };
    let today = stage.lab.binaries.clone();
    let install = |lab: &mut Lab, index: usize| {
        lab.node(NODES[index]).stop_cleanly(TIMEOUT).unwrap();
        lab.power_cut(NODES[index]).unwrap();
        lab.nodes[index].install(&today);
        lab.power_on(NODES[index]).unwrap();
    };
    install(&mut stage.lab, 1);
    let is_told = || {
        let said = stage.lab.wolfpack("b", &["problem", "list"]).map_err(|e| format!("{e:#}"))?;
        if said.contains("runs a cluster that is too old") { Ok(()) } else { Err(said) }
    };
    wait_for("the reason", TIMEOUT, is_told).unwrap();
    stage.lab.wait_online("a", GROUP).unwrap();
    assert!(!stage.lab.status("b").unwrap().quorum.has_quorum);
    assert!(stage.lab.wolfpack("b", &["log"]).unwrap().contains(TWO_WAYS));

    install(&mut stage.lab, 0);
    stage.lab.wait_members(&NODES).unwrap();
    has_the_oldest_level(&stage.lab);
    assert_eq!(versions(&stage.lab, "b"), (5, Some(6)));
    stage.lab.wait_online("a", GROUP).unwrap();
    fail_over_from(&mut stage, "a");
    stage.lab.check_watchers().unwrap();
}

#[test]
fn with_a_witness_machine() {
    let dir = tempfile::tempdir().unwrap();
    let mut say = |line: &str| eprintln!("{line}");
    let Some((mut stage, former)) = cluster_of(FIFTH, dir.path(), &mut say) else { return };
    let today = stage.lab.binaries.clone();
    let program = former.service.with_file_name("wolfpack-witness");
    let mut far = FarWitness::start_program(&stage.lab, Duration::ZERO, program).unwrap();
    let invitation = far.invite("demo").unwrap();
    stage.lab.wolfpack("b", &["quorum", "set", "--witness", &invitation]).unwrap();
    for node in NODES {
        let moved = |s: &ClusterStatus| {
            let there = s.quorum.witness.as_deref() == Some(shown_place(&invitation));
            (there && s.quorum.total == 3 && !s.quorum.witness_fails).then_some(())
        };
        stage.lab.wait_status(node, "the witness machine", moved).unwrap();
    }

    replace(&mut stage, "b", &today);
    assert_eq!(versions(&stage.lab, "b"), (5, None));
    // Today's node with the release's witness.
    fail_over_from(&mut stage, "a");
    // The release's node with today's witness, which reads the release's files.
    far.upgrade(&stage.lab).unwrap();
    far.wait_status("nodes 1, 2 are connected").unwrap();
    fail_over_from(&mut stage, "b");
    replace(&mut stage, "a", &today);
    stage.lab.wolfpack("a", &["cluster", "upgrade", "--if-needed"]).unwrap();
    assert_eq!(versions(&stage.lab, "a"), (6, None));
    fail_over_from(&mut stage, "a");
    stage.lab.check_watchers().unwrap();
}

#[test]
fn a_guest_migrates_between_both_releases() -> Result<()> {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return Ok(());
    }
    if !Path::new("/usr/bin/qemu-nbd").exists() {
        wolfpack_skip::skip("qemu-nbd is missing: run 'cargo xtask setup'");
        return Ok(());
    }
    let dir = tempfile::tempdir()?;
    let mut say = |line: &str| eprintln!("{line}");
    let Some(former) = programs(FIFTH, dir.path()) else { return Ok(()) };
    let mut stage = Stage::new(only_with(&former)?, &mut say)?;
    let mut hosts = Hosts::create(&mut stage)?;
    let lab = &mut stage.lab;
    run(lab, "group online erp --wait")?;
    let first = hosts.writer.look()?;

    lab.node("b").stop_cleanly(TIMEOUT)?;
    lab.power_cut("b")?;
    lab.binaries = Binaries::find()?;
    lab.nodes[1].install(&lab.binaries);
    lab.power_on("b")?;
    hosts.boot(lab, "b")?;
    lab.wait_members(&NODES)?;
    for to in ["b", "a"] {
        wait_for("a way to migrate", TIMEOUT, || {
            let said = run(lab, "what-if move erp").map_err(|e| format!("{e:#}"))?;
            if said.contains("would migrate live") { Ok(()) } else { Err(said) }
        })?;
        run(lab, &format!("group move erp --to {to} --wait"))?;
        let seen = hosts.writer.look()?;
        assert_eq!((seen.boots, seen.connections), (first.boots, first.connections));
    }
    Ok(())
}
