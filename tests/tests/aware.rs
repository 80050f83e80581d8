//! Resources that know the cluster, in a real one.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Instant;

use anyhow::{Result, ensure};
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::lab::{Lab, LabOptions, PATIENCE};
use wolfpack_lab::netns;
use wolfpack_lab::node::LabQuorum;
use wolfpack_lab::scenarios::Stage;

/// Counts its starts in its key, says what it is refused, and repeats what others write there.
const APPLICATION: &str = r#"
import os, wolfpack
key = os.environ["WOLFPACK_KEY"]
def say(text):
    wolfpack.ask("report-event", text=text)
def put(key, value):
    op = {"set-value": {"key": key, "name": "starts", "value": {"sz": value}}}
    wolfpack.ask("tree-apply", transaction={"ops": [op]})
def refused(act):
    try:
        act()
    except wolfpack.Refused:
        return 1
    return 0
try:
    starts = int(wolfpack.ask("tree-get", key=key, name="starts")["value"]["sz"]) + 1
except wolfpack.Refused:
    starts = 1
put(key, str(starts))
count = refused(lambda: put("Resources/other/State", "1"))
count += refused(lambda: wolfpack.ask("group-offline", group="web"))
count += refused(lambda: say("two\nlines"))
count += sum(refused(lambda: put(f"{key}/{starts}-{n}", "x" * 150000)) for n in range(2))
groups = {event["about"]["group"] for event in wolfpack.follow("events", after=0, follow=False)}
say(f"start {starts} by {os.getuid()}, {count} refusals, events of {groups}")
for change in wolfpack.follow("tree-watch", key=key, recursive=False):
    wolfpack.ask("report-load", load=70)
    say("my key has changed")
"#;

fn run(lab: &Lab, line: &str) -> Result<String> {
    lab.wolfpack("c", &line.split(' ').collect::<Vec<_>>())
}

/// Does something again and again, until the events of all nodes have these words.
fn until_event(lab: &Lab, words: &str, act: impl Fn() -> Result<String>) -> Result<()> {
    wait_for(words, PATIENCE, || {
        let events =
            act().and_then(|_| run(lab, "events --all-nodes")).map_err(|e| e.to_string())?;
        if events.contains(words) { Ok(()) } else { Err(events) }
    })
}

fn with_nodes(test: impl Fn(&mut Stage<'_>) -> Result<()>) -> Result<()> {
    if let Err(e) = netns::requirements() {
        eprintln!("SKIPPED: {e}");
        return Ok(());
    }
    let mut say = |line: &str| eprintln!("{line}");
    let options = LabOptions { nodes: 3, quorum: LabQuorum::Majority, ..LabOptions::default() };
    test(&mut Stage::new(options, &mut say)?)
}

#[test]
fn an_application_that_is_not_root_has_its_key_and_its_events() -> Result<()> {
    with_nodes(|stage| {
        stage.make_empty_cluster()?;
        let (lab, dir) = (&stage.lab, stage.lab.dir());
        fs::set_permissions(dir, fs::Permissions::from_mode(0o755))?;
        fs::write(dir.join("wolfpack.py"), include_str!("../../examples/clients/wolfpack.py"))?;
        fs::write(dir.join("app.py"), APPLICATION)?;
        run(lab, "group create other")?;
        run(lab, "group create web --preferred a")?;
        let create = "resource create app --group web --type generic-application --set user=65534 \
                      --set cluster_socket=true --set";
        let command = format!("command=/usr/bin/python3 -B {}/app.py", dir.display());
        lab.wolfpack("c", &[create.split(' ').collect(), vec![&*command]].concat())?;
        run(lab, "resource set app --weight 50")?;
        run(lab, "group online web --wait")?;
        let nothing = || Ok(String::new());
        until_event(lab, "start 1 by 65534, 4 refusals, events of {'web'}", nothing)?;
        let begun = Instant::now();
        let write =
            || run(lab, &format!("database set Resources/app/State tick {:?}", begun.elapsed()));
        until_event(lab, "resource 'app': it reports: my key has changed", write)?;
        lab.wait_status("c", "its load", |s| {
            (s.resources[0].reported_load == Some(70)).then_some(())
        })?;
        run(lab, "group move web --to b --wait")?;
        until_event(lab, "start 2 by 65534, 5 refusals", nothing)?;
        let left = fs::read_dir(lab.node("a").dir().join("run/sockets"))?.count();
        ensure!(left == 0, "its socket is still on the former owner");
        Ok(())
    })
}
