//! Resources that know the cluster, in a real one.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Instant;

use anyhow::{Result, ensure};
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::lab::{Lab, LabOptions, TIMEOUT};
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
starts = int(wolfpack.load("starts") or 0) + 1
wolfpack.store("starts", str(starts))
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

/// Counts its starts, and keeps what it finds out about its dependency.
const PLUGIN: &str = r#"
#include <stdio.h>
#include <stdlib.h>
#include "wolfpack_resource.h"
static const wolfpack_callbacks *calls;
static int32_t startup(const wolfpack_callbacks *c) { calls = c; return WOLFPACK_OK; }
static wolfpack_resource *open_it(wolfpack_host host, const char *name) { return (void *)host; }
static void close_it(wolfpack_resource *r) {}
static int32_t well(wolfpack_resource *r) { return WOLFPACK_OK; }
static int32_t online(wolfpack_resource *r, int32_t mode) {
    wolfpack_host host = (wolfpack_host)r;
    char before[200] = "0", name[20], type[8], command[40], text[200];
    int had = calls->get_value(host, "found", before, sizeof before) != WOLFPACK_NONE;
    calls->dependency(host, 0, NULL, name, sizeof name);
    int whole = calls->dependency(host, 0, "type", type, sizeof type);
    calls->dependency(host, 0, "command", command, sizeof command);
    int second = calls->dependency(host, 1, NULL, NULL, 0);
    int deleted = calls->set_value(host, "never", NULL);
    snprintf(text, sizeof text, "%d %d %s %s/%d %s %d %d", atoi(before) + 1, had, name, type, whole, command, second,
             deleted);
    calls->report_load(host, 70);
    return calls->set_value(host, "found", text);
}
static int32_t control(wolfpack_resource *r, uint32_t code, const void *in, uint32_t given, void *out, uint32_t room,
                       uint32_t *length) {
    if (code != WOLFPACK_CONTROL_OWN) {
        calls->explain((wolfpack_host)r, "no such code");
        return WOLFPACK_FAILED;
    }
    *length = snprintf(out, room, "got %.*s\033", (int)given, (const char *)in);
    return WOLFPACK_OK;
}
static const wolfpack_type type = {
    .size = sizeof type, .abi = WOLFPACK_RESOURCE_ABI, .name = "aware", .doc = "It asks.", .version = "1",
    .looks_alive_ms = 100, .startup = startup, .open = open_it, .close = close_it, .online = online,
    .offline = well, .terminate = well, .is_alive = well, .resource_control = control};
const wolfpack_type *wolfpack_resource_type(uint32_t abi) { return &type; }
"#;

fn run(lab: &Lab, line: &str) -> Result<String> {
    lab.wolfpack("c", &line.split(' ').collect::<Vec<_>>())
}

/// Does something again and again, until the events of all nodes have these words.
fn until_event(lab: &Lab, words: &str, act: impl Fn() -> Result<String>) -> Result<()> {
    wait_for(words, TIMEOUT, || {
        let events =
            act().and_then(|_| run(lab, "events --all-nodes")).map_err(|e| e.to_string())?;
        if events.contains(words) { Ok(()) } else { Err(events) }
    })
}

fn with_nodes(test: impl Fn(&mut Stage<'_>) -> Result<()>) -> Result<()> {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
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
        fs::write(dir.join("wolfpack.py"), include_str!("../../../examples/clients/wolfpack.py"))?;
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
        run(lab, "group offline web --wait")?;
        run(lab, "resource rename app site")?;
        run(lab, "group online web --wait")?;
        until_event(lab, "start 3 by 65534, 5 refusals", nothing)?;
        ensure!(run(lab, "database get Resources/app").is_err(), "the former key is left");
        Ok(())
    })
}

#[test]
fn a_plugin_keeps_values_finds_its_dependencies_and_reports_load() -> Result<()> {
    with_nodes(|stage| {
        let dir = stage.lab.dir().join("plugins").display().to_string();
        let (source, plugin) = (format!("{dir}/aware.c"), format!("{dir}/aware.so"));
        fs::create_dir(&dir)?;
        fs::write(&source, PLUGIN)?;
        let include = concat!("-I", env!("CARGO_MANIFEST_DIR"), "/../../crates/plugin/include");
        netns::run("cc", &["-shared", "-fPIC", include, "-o", &plugin, &source], None)?;
        for node in &stage.lab.nodes {
            let config = fs::read_to_string(node.config_file())?;
            fs::write(node.config_file(), format!("plugin_dir = \"{dir}\"\n{config}"))?;
        }
        stage.make_empty_cluster()?;
        let lab = &stage.lab;
        run(lab, &format!("resource-type add {plugin}"))?;
        run(lab, "group create web --preferred a")?;
        let create = "resource create base --group web --type generic-application --set";
        lab.wolfpack("c", &[create.split(' ').collect(), vec!["command=/bin/sleep 999"]].concat())?;
        run(lab, "resource create top --group web --type aware --depends-on base")?;
        run(lab, "resource set top --weight 50")?;
        for (command, starts) in [("online web", "1 0"), ("move web --to b", "2 1")] {
            run(lab, &format!("group {command} --wait"))?;
            let found = run(lab, "database get Resources/top/State found")?;
            ensure!(
                found.contains(&format!("{starts} base generic/19 /bin/sleep 999 -1 0")),
                "{found}"
            );
        }
        lab.wait_status("c", "its load", |s| {
            s.resources.iter().find_map(|r| r.reported_load.filter(|l| *l == 70))
        })?;
        let control = |node, name, code| {
            let said = lab.wolfpack(node, &["resource", "control", name, code, "a word"]);
            said.unwrap_or_else(|e| format!("{e:#}"))
        };
        for (said, words) in [
            (control("b", "top", "1001"), "no such code"),
            (control("b", "top", "1"), "reserved for the cluster"),
            (control("b", "base", "1000"), "no control codes"),
            (control("a", "top", "1000"), "try node 'b'"),
            (control("b", "top", "1000"), "got a word"),
        ] {
            ensure!(said.contains(words) && !said.contains('\u{1b}'), "{said}");
        }
        Ok(())
    })
}
