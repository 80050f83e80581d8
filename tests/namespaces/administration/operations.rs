//! `docs/operations.md` and `docs/troubleshooting.md` as a test: every command is run, in its order, on one
//! cluster, and must print what the page says that it prints ([`wolfpack_lab::guide`]).

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use wolfpack_admin::api::GroupStatus;
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::guide::{Step, judge, only_shows, steps};
use wolfpack_lab::lab::{Lab, LabOptions};
use wolfpack_lab::netns;
use wolfpack_lab::network::Wire;
use wolfpack_lab::san::{Lun, San};

const GUIDE: &str = include_str!("../../../docs/operations.md");
const TROUBLES: &str = include_str!("../../../docs/troubleshooting.md");
const TIMEOUT: Duration = Duration::from_secs(90);

/// The page's file for `config apply`.
fn sample() -> Result<&'static str> {
    let (_, rest) = GUIDE.split_once("```toml\n").context("the page has no block of TOML")?;
    rest.split_once("```").map(|(sample, _)| sample).context("the block of TOML has no end")
}

fn act(lab: &mut Lab, words: &[&str]) -> Result<()> {
    match words {
        ["power-on", node] => lab.start(node),
        ["power-cut", node] => lab.power_cut(node).map(|_| ()),
        ["stop", node] => lab.node(node).stop_cleanly(TIMEOUT).map(|_| ()),
        ["fail", "private"] => lab.switch.fail(Wire::Private, true),
        ["mend", "private"] => lab.switch.fail(Wire::Private, false),
        ["pull-storage", node] => lab.switch.cable(node, Wire::Storage, false),
        ["plug-storage", node] => lab.switch.cable(node, Wire::Storage, true),
        ["members", nodes @ ..] => lab.wait_members(nodes),
        ["give", group, node] => give(lab, group, node),
        ["write-sample", file] => Ok(std::fs::write(lab.dir().join(file), sample()?)?),
        _ => bail!("the lab cannot do '{}'", words.join(" ")),
    }
}

/// After a trouble with the disks a group may run on either node.
fn give(lab: &Lab, group: &str, node: &str) -> Result<()> {
    // The node may still be recorded as lacking the disk.
    let command = ["group", "move", group, "--to", node, "--force", "--wait"];
    wait_for("the group to run there", TIMEOUT, || {
        let status = lab.status(node).map_err(|e| format!("{e:#}"))?;
        let there = |g: &GroupStatus| g.as_wanted && g.owner.as_deref() == Some(node);
        if status.groups.iter().filter(|g| g.name == group).any(there) {
            Ok(())
        } else {
            Err(format!("{:?}", lab.wolfpack(node, &command)))
        }
    })
}

/// What a command of the guide is in the lab: the same, with the lab's files and application.
fn in_lab(lab: &Lab, node: &str, command: &str) -> String {
    let app = format!("{} --port 8080 --disk data", lab.binaries.app.display());
    command
        .replace("/usr/local/bin/site", &app)
        .replace("iscsi://10.99.0.9:3260/iqn.2026-11.org.example:data/1", &San::url(Lun::Data))
        .replace("/etc/wolfpack/wolfpack.toml", &lab.node(node).config_file().display().to_string())
        .replace("/root/", &format!("{}/", lab.dir().display()))
}

fn run(lab: &Lab, node: &str, command: &str) -> Result<(bool, String)> {
    let programs = lab.binaries.cli.parent().context("the command's directory")?;
    let path = std::env::var("PATH").unwrap_or_default();
    let mut shell = Command::new("sh");
    shell.args(["-c", &in_lab(lab, node, command)]);
    shell.env("PATH", format!("{}:{path}", programs.display()));
    shell.env("WOLFPACK_SOCKET", lab.node(node).socket());
    let out = shell.output().context("starting a shell")?;
    let text = String::from_utf8_lossy(&out.stdout) + String::from_utf8_lossy(&out.stderr);
    Ok((out.status.success(), text.into_owned()))
}

fn step(lab: &mut Lab, step: &Step<'_>) -> Result<()> {
    let (node, command, output) = match step {
        Step::Lab(words) => return act(lab, words),
        Step::Run { node, command, output, .. } => (node, command, output),
    };
    let once = || -> Result<(), String> {
        let (well, text) = run(lab, node, command).map_err(|e| format!("{e:#}"))?;
        judge(well, &text, output)
    };
    if only_shows(command) {
        return wait_for(&format!("`{command}`"), TIMEOUT, once);
    }
    once().map_err(|why| anyhow::anyhow!("`{command}`: {why}"))
}

#[test]
fn every_command_of_the_page_does_what_it_says() {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return;
    }
    let mut lab = Lab::new(LabOptions::default()).unwrap();
    for (page, steps) in [("operations", steps(GUIDE)), ("troubleshooting", steps(TROUBLES))] {
        assert!(steps.len() > 10, "docs/{page}.md has {} steps", steps.len());
        for s in &steps {
            if let Err(e) = step(&mut lab, s) {
                let at = if let Step::Run { line, .. } = s { *line } else { 0 };
                panic!("docs/{page}.md:{at}: {e:#}\n{}", lab.diagnosis());
            }
        }
    }
}
