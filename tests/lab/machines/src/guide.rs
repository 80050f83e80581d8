//! Runs pages of the manual on machines, as [`wolfpack_lab::guide`] reads them.

use anyhow::{Context, Result, bail};
use wolfpack_lab::guide::{Step, judge, only_shows, steps};
use xtask::step::root;

use crate::Cluster;
use crate::cluster::{TIMEOUT, wait_for};
use crate::mirror::power_on;

/// `adapt` gives each command the lab's sizes and devices. At each comment `lab: check`, `check` is called.
///
/// # Errors
/// With the line of the page.
pub fn play(
    cluster: &mut Cluster,
    page: &str,
    adapt: impl Fn(&str) -> String,
    mut check: impl FnMut(&Cluster) -> Result<()>,
) -> Result<()> {
    for step in steps(&std::fs::read_to_string(root().join(page))?) {
        match step {
            Step::Lab(words) if words == ["check"] => check(cluster)?,
            Step::Lab(words) => act(cluster, &words)?,
            Step::Run { line, node, command, output } => {
                run(cluster, node, &adapt(command), &output)
                    .with_context(|| format!("{page}:{line}: `{command}`"))?;
            }
        }
    }
    Ok(())
}

/// Calls functions of a file in `tests/containers/stories`: each pair has its machines and its command.
///
/// # Errors
/// A command fails.
pub fn tell(cluster: &Cluster, story: &str, steps: &[(&str, &str)]) -> Result<()> {
    let read = |name: &str| {
        std::fs::read_to_string(root().join(format!("tests/containers/stories/{name}.sh")))
    };
    let functions = read("common")? + &read(story)?;
    for (nodes, command) in steps {
        for node in nodes.split(' ') {
            let done = cluster
                .lab
                .machine(node)
                .run_for(&format!("set -e\n{functions}\n{command}"), 3 * TIMEOUT)?;
            print!("{}", done.stdout);
            anyhow::ensure!(done.status == 0, "`{command}` fails on {node}: {}", done.stderr);
        }
    }
    Ok(())
}

/// What a command printed, once that is what the page says.
///
/// # Errors
/// It prints something else.
pub fn run(cluster: &Cluster, node: &str, command: &str, output: &[&str]) -> Result<String> {
    let once = || {
        let done = cluster.lab.machine(node).start(command).and_then(|job| job.wait(6 * TIMEOUT));
        let done = done.map_err(|e| format!("{e:#}"))?;
        let said = done.stdout + &done.stderr;
        judge(done.status == 0, &said, output)
            .map(|()| said)
            .inspect(|said| println!("{node}# {command}\n{said}"))
    };
    if only_shows(command) { wait_for(command, once) } else { once().map_err(anyhow::Error::msg) }
}

/// Carries out a comment `lab:` of a page.
///
/// # Errors
/// The lab cannot do that.
pub fn act(cluster: &mut Cluster, words: &[&str]) -> Result<()> {
    match words {
        ["power-cut", node] => cluster.lab.machine_mut(node).power_cut().map(drop),
        ["power-on", nodes @ ..] => power_on(cluster, nodes),
        ["members", nodes @ ..] => cluster.wait_members(nodes),
        ["replace", node] => cluster.replace_node(node),
        ["up", node] => cluster.lab.machine_mut(node).wait_up(),
        ["well"] => cluster.wait_well("a"),
        _ => bail!("the machines cannot do '{}'", words.join(" ")),
    }
}
