//! Real workloads: groups on every node, replicated databases, promotable agents, load balancers, guests and routed networks.

mod balancers;
mod guests;
mod instances;
mod postgresql;
mod routed;
mod scenarios;
mod servers;
mod sites;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::lab::{Lab, LabOptions};
use wolfpack_lab::netns;
use wolfpack_lab::process::Background;
use wolfpack_lab::replicated::{TIMEOUT, run};
use wolfpack_lab::scenarios::Stage;

/// `needs`: a file of the package that the test uses.
fn on_stage(nodes: u8, needs: &str, test: impl FnOnce(&mut Stage<'_>) -> Result<()>) -> Result<()> {
    let present = |()| {
        ensure!(Path::new(needs).exists(), "{needs} is missing: run 'cargo xtask setup'");
        Ok(())
    };
    if let Err(e) = netns::requirements().and_then(present) {
        wolfpack_skip::skip(e);
        return Ok(());
    }
    let mut say = |line: &str| eprintln!("{line}");
    let mut stage = Stage::new(LabOptions { nodes, ..LabOptions::default() }, &mut say)?;
    let name = std::thread::current().name().unwrap_or_default().replace("::", "-");
    test(&mut stage).with_context(|| stage.keep_logs(&name))
}

fn eventually<T>(what: &str, mut look: impl FnMut() -> Result<T>) -> Result<T> {
    wait_for(what, TIMEOUT, || {
        look()
            .map_err(|e| format!("{e:#}"))
            .inspect_err(|_| std::thread::sleep(Duration::from_millis(200)))
    })
}

/// Repeats a command until it prints these words, whatever its exit status.
fn says(lab: &Lab, line: &str, words: &str) -> Result<()> {
    let node = lab.nodes.iter().find(|node| node.is_on()).context("all nodes are off")?.name();
    eventually(&format!("'{line}' to say \"{words}\""), || {
        let out = lab.wolfpack_raw(node, &line.split(' ').collect::<Vec<_>>())?;
        let said = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
        ensure!(said.split_whitespace().collect::<Vec<_>>().join(" ").contains(words), "{said}");
        eprintln!("# wolfpack {line}\n{said}");
        Ok(())
    })
}

fn run_all(lab: &Lab, lines: &[&str]) -> Result<()> {
    lines.iter().try_for_each(|line| run(lab, line).map(drop))
}

fn logged(lab: &Lab, node: &str, words: &str) -> usize {
    let log = std::fs::read(lab.node(node).dir().join("guard.log")).unwrap_or_default();
    String::from_utf8_lossy(&log).matches(words).count()
}

/// Starts a program of the cluster that the lab's nodes lack, out of reach of this machine's systemd.
fn beside(lab: &Lab, node: &str, line: &str) -> Result<Background> {
    let node = lab.node(node);
    let script = format!(
        "mount --bind {} {}; mount -t tmpfs tmpfs /run; exec {}/{line} --config {}",
        node.own_files().display(),
        node.give_own_files()?.display(),
        lab.binaries.directory().display(),
        node.config_file().display()
    );
    Background::start(
        node.netns()?.command("unshare")?.args(["--mount", "sh", "-ec", &script]),
        &node.dir().join("beside.log"),
    )
}
