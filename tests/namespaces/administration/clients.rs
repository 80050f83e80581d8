//! The example clients of `docs/socket.md`, and commands that are made of several requests, with a real cluster.

use std::path::Path;

use anyhow::{Result, ensure};
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::lab::{Lab, LabOptions, TIMEOUT};
use wolfpack_lab::netns::{self, output};
use wolfpack_lab::scenarios::{GROUP, Stage};

const PYTHON: &str = "
import wolfpack
wolfpack.ask('group-set', group='web', set={'priority': '7'})
print(wolfpack.ask('group-status')['groups'][0]['policy']['priority'])
print(len(list(wolfpack.follow('events', after=0, follow=False, last=3))))
try:
    wolfpack.ask('group-move', group='none')
except wolfpack.Refused as refused:
    print(refused.reply['kind'])
";

fn examples(lab: &Lab) -> Result<()> {
    let dir =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/clients").display().to_string();
    let socket = format!("WOLFPACK_SOCKET={}", lab.node("b").socket().display());
    let said = output("env", &["-C", &dir, &socket, "python3", "-Bc", PYTHON], None)?;
    ensure!(said == "7\n3\nunknown\n", "{said}");
    let ask = lab.dir().join("ask").display().to_string();
    netns::run("cc", &["-Wall", "-Wextra", "-Werror", "-o", &ask, &format!("{dir}/ask.c")], None)?;
    let said = output("env", &[&socket, &ask, r#"{"verb": "group-status"}"#], None)?;
    ensure!(said.contains(r#""owner":"a""#), "{said}");
    Ok(())
}

fn restart(lab: &Lab) -> Result<()> {
    let application = || lab.node("a").find(&["wolfpack-demo-app"]);
    let before = application()?;
    lab.wolfpack("b", &["resource", "restart", "address"])?;
    ensure!(lab.wait_online("a", GROUP)? == "a", "the group has moved");
    ensure!(application()? != before, "what depends on it went on");
    lab.wolfpack("b", &["resource", "offline", "site", "--wait"])?;
    let refused = lab.wolfpack("b", &["resource", "restart", "site"]).unwrap_err().to_string();
    ensure!(refused.contains("is offline"), "{refused}");
    Ok(())
}

/// It runs in its new group, and no longer with the former one.
fn change_group(lab: &Lab) -> Result<()> {
    let run = |line: &str| lab.wolfpack("b", &line.split(' ').collect::<Vec<_>>());
    run("group create other --preferred a")?;
    run("group online other")?;
    let create = "resource create job --group web --type generic-application --set";
    lab.wolfpack("b", &[create.split(' ').collect(), vec!["command=/bin/sleep 999"]].concat())?;
    run("resource online job --wait")?;
    let refused = run("resource move job --group other").unwrap_err().to_string();
    ensure!(refused.contains("take it offline first"), "{refused}");
    run("resource offline job --wait")?;
    run("resource move job --group other")?;
    run("resource online job --wait")?;
    run("group move other --to b --wait")?;
    ensure!(run("resource status --node b")?.contains("job"), "it has stayed");
    let count = |node| lab.node(node).find(&["sleep", "999"]).map(|all| all.len());
    ensure!(count("a")? == 0 && count("b")? == 1, "it does not run on b alone");
    Ok(())
}

/// Without the dependency it would start on the empty mount point.
fn default_dependency(lab: &Lab) -> Result<()> {
    let run = |line: &str| lab.wolfpack("b", &line.split(' ').collect::<Vec<_>>());
    let create =
        |name: &str, rest: &str| run(&format!("resource create {name} --group shop {rest}"));
    run("group create shop")?;
    create("files", "--type physical-disk --set disk=files --set mount_point=/srv/shop")?;
    let said = create("shop", "--type generic-application --set command=/bin/true")?;
    ensure!(said.contains("depends on 'files'"), "{said}");
    ensure!(run("resource remove files").is_err(), "nothing depends on it");
    run("resource set shop --depends-on=")?;
    run("resource remove files").map(drop)
}

/// A drain was asked for: it is no failover.
fn drain(lab: &Lab) -> Result<()> {
    lab.wolfpack("a", &["node", "pause", "a", "--drain"])?;
    wait_for("a planned move", TIMEOUT, || {
        let said =
            lab.wolfpack("a", &["--json", "log", "--incident"]).map_err(|e| e.to_string())?;
        if said.contains(r#""planned":true"#) && said.contains("node-pause") {
            Ok(())
        } else {
            Err(said)
        }
    })
}

#[test]
fn programs_and_commands_ask_the_service() -> Result<()> {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return Ok(());
    }
    let mut say = |line: &str| eprintln!("{line}");
    let mut stage = Stage::new(LabOptions::default(), &mut say)?;
    stage.make_cluster()?;
    examples(&stage.lab)?;
    let of = |node| stage.lab.wolfpack("b", &["resource", "status", "--node", node]);
    ensure!(of("a")?.contains("site") && !of("b")?.contains("site") && of("z").is_err());
    restart(&stage.lab)?;
    drain(&stage.lab)
}

#[test]
fn a_resource_changes_its_group() -> Result<()> {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return Ok(());
    }
    let mut say = |line: &str| eprintln!("{line}");
    let mut stage = Stage::new(LabOptions::default(), &mut say)?;
    stage.make_cluster()?;
    change_group(&stage.lab)?;
    default_dependency(&stage.lab)
}
