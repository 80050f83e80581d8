//! What the logs of a real cluster's nodes have.

use std::fs;

use anyhow::{Result, ensure};
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::lab::{Lab, LabOptions, TIMEOUT};
use wolfpack_lab::netns;
use wolfpack_lab::node::LabQuorum;
use wolfpack_lab::scenarios::Stage;

/// It logs at each check.
const PLUGIN: &str = r#"
#include "wolfpack_resource.h"
static const wolfpack_callbacks *calls;
static int32_t startup(const wolfpack_callbacks *c) { calls = c; return WOLFPACK_OK; }
static wolfpack_resource *open_it(wolfpack_host host, const char *name) { return (void *)host; }
static void close_it(wolfpack_resource *r) {}
static int32_t online(wolfpack_resource *r, int32_t mode) { return WOLFPACK_OK; }
static int32_t end(wolfpack_resource *r) { return WOLFPACK_OK; }
static int32_t is_alive(wolfpack_resource *r) {
    calls->log((wolfpack_host)r, WOLFPACK_LOG_DEBUG, "a detail");
    calls->log((wolfpack_host)r, WOLFPACK_LOG_WARNING, "the queue is long");
    return WOLFPACK_OK;
}
static const wolfpack_type type = {
    .size = sizeof type, .abi = WOLFPACK_RESOURCE_ABI, .name = "talker", .doc = "It talks.", .version = "1",
    .looks_alive_ms = 100, .startup = startup, .open = open_it, .close = close_it, .online = online,
    .offline = end, .terminate = end, .is_alive = is_alive};
const wolfpack_type *wolfpack_resource_type(uint32_t abi) { return &type; }
"#;

fn run(lab: &Lab, line: &str) -> Result<String> {
    lab.wolfpack("a", &line.split(' ').collect::<Vec<_>>())
}

/// What service, guard and monitors of a node have written.
fn log(lab: &Lab, node: &str) -> String {
    let files = fs::read_dir(lab.node(node).dir()).into_iter().flatten().flatten();
    let logs = files.map(|file| file.path()).filter(|p| p.extension().is_some_and(|e| e == "log"));
    logs.filter_map(|path| fs::read_to_string(path).ok()).collect()
}

fn logged(lab: &Lab, node: &str, words: &str) -> Result<()> {
    let there = || log(lab, node).contains(words).then_some(()).ok_or_else(|| log(lab, node));
    wait_for(&format!("'{words}' in the log of {node}"), TIMEOUT, there)
}

/// Three nodes, each with its section `[log]`; the plug-in runs on the first.
fn with_talker(sections: [&str; 3], test: impl Fn(&Lab) -> Result<()>) -> Result<()> {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return Ok(());
    }
    let mut say = |line: &str| eprintln!("{line}");
    let options = LabOptions { nodes: 3, quorum: LabQuorum::Majority, ..LabOptions::default() };
    let mut stage = Stage::new(options, &mut say)?;
    let dir = stage.lab.dir().join("plugins").display().to_string();
    let (source, plugin) = (format!("{dir}/talker.c"), format!("{dir}/talker.so"));
    fs::create_dir(&dir)?;
    fs::write(&source, PLUGIN)?;
    let include = concat!("-I", env!("CARGO_MANIFEST_DIR"), "/../../crates/plugin/include");
    netns::run("cc", &["-shared", "-fPIC", include, "-o", &plugin, &source], None)?;
    for (node, section) in ["a", "b", "c"].into_iter().zip(sections) {
        let file = stage.lab.node(node).config_file();
        let config = fs::read_to_string(&file)?;
        fs::write(file, format!("plugin_dir = \"{dir}\"\n{config}\n[log]\n{section}\n"))?;
    }
    stage.make_empty_cluster()?;
    let lab = &stage.lab;
    run(lab, &format!("resource-type add {plugin}"))?;
    run(lab, "group create web --preferred a")?;
    run(lab, "resource create talk --group web --type talker")?;
    run(lab, "group online web --wait")?;
    test(lab)
}

#[test]
fn details_are_logged_when_they_are_asked_for() -> Result<()> {
    with_talker(["", "level = 'debug'", ""], |lab| {
        logged(lab, "b", "<7>the network driver has started")?;
        logged(lab, "a", "the queue is long")?;
        ensure!(!log(lab, "a").contains("a detail") && !log(lab, "a").contains("<7>"));
        run(lab, "log-level debug")?;
        logged(lab, "a", "<7>the log level is debug")?;
        logged(lab, "a", "a detail")?;
        ensure!(run(lab, "log-level loud").is_err());
        Ok(())
    })
}

#[test]
fn the_warning_of_a_plugin_reaches_the_log_of_a_node_that_wants_it() -> Result<()> {
    with_talker(["share_warnings = true", "other_nodes = true", ""], |lab| {
        logged(lab, "b", "<4>from node a: resource 'talk': the queue is long")?;
        wait_for("the event on c", TIMEOUT, || {
            let events =
                lab.wolfpack("c", &["events", "--all-nodes"]).map_err(|e| e.to_string())?;
            if events.contains("the queue is long") { Ok(()) } else { Err(events) }
        })?;
        ensure!(!log(lab, "c").contains("the queue is long"), "c has not asked for it");
        Ok(())
    })
}
