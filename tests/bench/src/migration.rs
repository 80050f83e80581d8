//! `cargo xtask bench migration`: the longest time between two writes of a guest that moves, as its
//! client sees it.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::Args;
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::lab::{LabOptions, TIMEOUT};
use wolfpack_lab::libvirt::{Hosts, domain, uri};
use wolfpack_lab::network::Wire;
use wolfpack_lab::scenarios::Stage;
use wolfpack_lab::{netns, replicated};
use xtask::programs::to_measure;
use xtask::step::Steps;

use crate::spread::spread;

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Measure the programs of this directory, instead of building them
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
    /// Moves there and back
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u8).range(1..))]
    n: u8,
}

fn row(
    name: &str,
    hosts: &Hosts,
    rounds: u8,
    migrate: impl Fn(&str, &str) -> Result<()>,
) -> Result<()> {
    let (first, mut pauses) = (hosts.writer.look()?, Vec::new());
    for (from, to) in (0..rounds).flat_map(|_| [("a", "b"), ("b", "a")]) {
        migrate(from, to)?;
        let seen = hosts.writer.look()?;
        ensure!(seen.boots == first.boots, "the guest was booted");
        pauses.push(seen.pause.as_secs_f64());
    }
    println!("| {name} | {} |", spread(pauses));
    Ok(())
}

pub(crate) fn run(options: &Options) -> Result<()> {
    xtask::setup::libvirt()?;
    let binaries =
        to_measure(&mut Steps::new(1), options.binaries.as_deref(), &["wolfpack-guests"])?;
    let lab = LabOptions { binaries: Some(binaries), ..LabOptions::default() };
    let mut say = |_: &str| ();
    let mut stage = Stage::new(lab, &mut say)?;
    let (mut hosts, lab) = (Hosts::create(&mut stage)?, &stage.lab);
    let wolfpack = |line: &str| replicated::run(lab, line).map(drop);
    println!("| | pause in seconds |\n|---|---|");
    wolfpack("group online erp --wait")?;
    row("`wolfpack group move`", &hosts, options.n, |_, to| {
        wolfpack(&format!("group move erp --to {to} --wait"))
    })?;
    wolfpack("group offline erp --wait")?;
    for node in ["a", "b"] {
        hosts.stop(node, "wolfpack-guests");
        // Only the last owner is sure to have it.
        let _ = netns::run("virsh", &["-c", &uri(lab, node), "undefine", "erp"], None);
    }
    // libvirt forgets the former domain a moment after its QEMU has ended.
    wait_for("a guest outside the cluster", TIMEOUT, || {
        netns::run("virsh", &["-c", &uri(lab, "a"), "create", "/dev/stdin"], Some(&domain(lab)))
            .map_err(|e| e.to_string())
    })?;
    row("`virsh migrate --live`", &hosts, options.n, |from, to| {
        let line = format!("tcp://{}", lab.node(to).address(Wire::Private));
        netns::run(
            "virsh",
            &["-c", &uri(lab, from), "migrate", "--live", "erp", &uri(lab, to), &line],
            None,
        )
    })
}
