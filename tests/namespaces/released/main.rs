//! The two promises to users of earlier releases: what any release stored opens whole, and what was written
//! against 0.4.0 (programs, texts, plug-ins) works. `tests/machines/scenarios/upgrade.rs` has the mirror.

mod compare;
mod record;
mod rest;
mod upgrade;
mod workloads;

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use wolfpack_lab::api::Api;
use wolfpack_lab::binaries::Binaries;
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::lab::{Lab, LabOptions, TIMEOUT};
use wolfpack_lab::netns;
use wolfpack_lab::released::{self, FIFTH, FIRST, FOURTH, SECOND, THIRD};
use wolfpack_lab::san::Lun;

use self::compare::compare;

/// Its two nodes, groups and disks as the archive has them after a power cut of both.
const NODES: [&str; 2] = ["a", "b"];

/// What a program asked for, and the file with the answer that it got.
const QUESTIONS: [(&str, &[&str]); 15] = [
    ("status", &["status"]),
    ("group-status", &["group", "status"]),
    ("resource-status", &["resource", "status"]),
    ("resource-type-list", &["resource-type", "list"]),
    ("node-status", &["node", "status"]),
    ("network-status", &["network", "status"]),
    ("disk-list", &["disk", "list"]),
    ("quorum-show", &["quorum", "show"]),
    ("quorum-explain", &["quorum", "explain"]),
    ("what-if-node-fails-a", &["what-if", "node-fails", "a"]),
    ("why-group-db", &["why", "group", "db"]),
    ("log---incidents", &["log", "--incidents"]),
    ("config-export", &["config", "export"]),
    ("api-status", &["api", "status"]),
    ("access-list", &["access", "list"]),
];

fn lab() -> Option<Lab> {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return None;
    }
    Some(Lab::new(LabOptions::default()).unwrap())
}

/// The release's programs; none, loudly, where its package is not at hand.
fn programs(release: &str, dir: &Path) -> Option<Binaries> {
    released::packages_or_skip(release)?;
    Some(released::programs(release, dir).unwrap())
}

/// A lab with a release's programs alone, its workers too. A lab looks for all of them in one directory.
fn only_with(former: &Binaries) -> std::io::Result<LabOptions> {
    let dir = former.service.parent().expect("it is in usr/sbin");
    fs::hard_link(&former.cli, dir.join("wolfpack"))?;
    fs::hard_link(&former.app, dir.join("wolfpack-demo-app"))?;
    Ok(LabOptions { binaries: Some(dir.into()), ..LabOptions::default() })
}

/// The lab's machines get the disks of others.
fn give_disks(lab: &Lab, written: &Path) {
    for (lun, image) in [(Lun::Quorum, "quorum.img"), (Lun::Spare, "spare.img")] {
        // Into the file that the array has open; holes stay holes.
        let copied = Command::new("cp")
            .args(["--sparse=always", "--no-preserve=all"])
            .args([written.join(image), lab.san.image(lun)])
            .status();
        assert!(copied.unwrap().success());
    }
    for node in &lab.nodes {
        let from = written.join(node.name());
        let copied = Command::new("cp").arg("-a").arg(from.join("state")).arg(node.dir()).status();
        assert!(copied.unwrap().success());
        fs::copy(from.join("key"), node.dir().join("key")).unwrap();
        let config = fs::read_to_string(from.join("wolfpack.toml")).unwrap();
        let here = lab.dir().to_str().unwrap();
        fs::write(node.config_file(), config.replace("@LAB@", here)).unwrap();
        // Where its applications had their programs and files.
        let programs = node.root_files().join("opt/wolfpack");
        fs::create_dir_all(&programs).unwrap();
        fs::copy(&lab.binaries.app, programs.join("wolfpack-demo-app")).unwrap();
        fs::create_dir_all(node.root_files().join("srv/travel")).unwrap();
    }
}

fn ask(lab: &Lab, args: &[&str]) -> Vec<Value> {
    let text = lab.wolfpack("a", &[&["--json"], args].concat()).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The defaults of properties that the first releases did not export.
const LATER: [&str; 6] = [
    "failback_limit = 3",
    r#"patience_ms = "auto""#,
    "needs = []",
    r#"on_standby = "no""#,
    r#"files = """#,
    r#"files_except = """#,
];

/// The lines of a text that are no comments.
fn settings(text: &str) -> Vec<&str> {
    let is_empty = |line: &str| line.trim().is_empty() || line.starts_with('#');
    text.lines().filter(|line| !is_empty(line) && !LATER.contains(line)).collect()
}

fn same_configuration(lab: &Lab, written: &Path) {
    let text = fs::read_to_string(written.join("cluster.toml")).unwrap();
    let today = lab.wolfpack("a", &["config", "export"]).unwrap();
    assert_eq!(settings(&today), settings(&text), "the configuration");
}

/// A stored cluster's witness machine does not run, so a stall of either node ends the quorum for a moment,
/// and a node without one leaves out what it cannot know. One whole round of answers must have everything.
fn until_nothing_is_missing(compare: impl Fn(&mut Vec<String>)) {
    let round = || {
        let mut missing = Vec::new();
        compare(&mut missing);
        if missing.is_empty() { Ok(()) } else { Err(missing.join("\n  ")) }
    };
    wait_for("all that programs look for", TIMEOUT, round).unwrap();
}

fn answers_are_still_there(lab: &Lab, written: &Path) {
    until_nothing_is_missing(|missing| {
        for (file, args) in QUESTIONS {
            let text = fs::read_to_string(written.join(format!("json-{file}.jsonl"))).unwrap();
            let then: Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
            compare(file, &then, &ask(lab, args)[0], missing);
        }
    });
}

/// Starts the cluster that a release left behind, and unpacks its archive into `dir`.
fn stored_cluster(release: &str, dir: &Path) -> Option<Lab> {
    let mut lab = lab()?;
    released::unpack_written(release, dir).unwrap();
    give_disks(&lab, dir);
    for node in NODES {
        lab.power_on(node).unwrap();
    }
    lab.wait_members(&NODES).unwrap();
    for group in ["web", "db"] {
        lab.wait_online("a", group).unwrap();
    }
    Some(lab)
}

/// Runs each check as a test of its own for each release.
macro_rules! for_each_release {
    ($($check:ident),*) => {$(
        mod $check {
            #[test]
            fn first() {
                super::$check(super::FIRST);
            }

            #[test]
            fn second() {
                super::$check(super::SECOND);
            }

            #[test]
            fn third() {
                super::$check(super::THIRD);
            }

            #[test]
            fn fourth() {
                super::$check(super::FOURTH);
            }

            #[test]
            fn fifth() {
                super::$check(super::FIFTH);
            }
        }
    )*};
}

for_each_release!(stores_open_whole, a_backup_restores);

fn stores_open_whole(release: &str) {
    let dir = tempfile::tempdir().unwrap();
    let Some(lab) = stored_cluster(release, dir.path()) else { return };
    same_configuration(&lab, dir.path());
    has_the_oldest_level(&lab);
    lab.wolfpack("a", &["group", "move", "web", "--to", "b", "--wait"]).unwrap();
    // The first release had no API. The authority and the token of the others are still good.
    if release != FIRST {
        let _api = Api::start(&lab, "a").unwrap();
        assert!(rest::get(&lab, dir.path(), "/v1/groups").contains("web"));
    }
}

fn has_the_oldest_level(lab: &Lab) {
    let stored = || match lab.wolfpack("a", &["database", "get", "Cluster", "FunctionalLevel"]) {
        Ok(level) if level.trim() == "FunctionalLevel = dword 5" => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait_for("the stored level", TIMEOUT, stored).unwrap();
}

#[test]
fn programs_of_the_last_release_are_answered() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mut lab) = stored_cluster(FIFTH, dir.path()) else { return };
    // Its recorded status has the nodes' APIs, whose stored reports lapse unless they run.
    let _apis = NODES.map(|node| Api::start(&lab, node).unwrap());
    let listen = || {
        let nodes = ask(&lab, &["status"])[0]["api"]["nodes"].clone();
        if NODES.iter().all(|node| nodes[node] == "") { Ok(()) } else { Err(nodes.to_string()) }
    };
    wait_for("both APIs", TIMEOUT, listen).unwrap();
    answers_are_still_there(&lab, dir.path());

    // The text that it exported, and its command line, work with today's service.
    let file = dir.path().join("cluster.toml");
    lab.wolfpack("a", &["config", "apply", file.to_str().unwrap()]).unwrap();
    if let Some(former) = programs(FIFTH, &dir.path().join("package")) {
        lab.nodes[0].install(&former);
        answers_are_still_there(&lab, dir.path());
        lab.wolfpack("a", &["config", "apply", file.to_str().unwrap()]).unwrap();
        lab.wolfpack("a", &["group", "move", "web", "--to", "b", "--wait"]).unwrap();
        lab.wolfpack("a", &["group", "create", "more", "--preferred", "b"]).unwrap();
    }
}

fn a_backup_restores(release: &str) {
    let Some(mut lab) = lab() else { return };
    let dir = tempfile::tempdir().unwrap();
    released::unpack_written(release, dir.path()).unwrap();
    restore(&mut lab, dir.path());
}

fn restore(lab: &mut Lab, written: &Path) {
    lab.start("a").unwrap();
    let backup = written.join("cluster.backup");
    let restore = ["database", "restore", backup.to_str().unwrap(), "--dead", "b", "--yes"];
    lab.wolfpack("a", &restore).unwrap();
    lab.wait_members(&["a"]).unwrap();
    same_configuration(lab, written);
    has_the_oldest_level(lab);
}

#[test]
fn a_plug_in_of_the_last_release_runs() {
    let Some(mut lab) = lab() else { return };
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures").join(FIFTH);
    let plugin = lab.share().join("heartbeat_file.so");
    let compiled = Command::new("cc")
        .args(["-shared", "-fPIC", "-o"])
        .arg(&plugin)
        .arg("-I")
        .arg(&released)
        .arg(released.join("heartbeat_file.c"))
        .status();
    assert!(compiled.unwrap().success());
    for node in NODES {
        let file = lab.node(node).config_file();
        let config = fs::read_to_string(&file).unwrap();
        let plugin_dir = format!("plugin_dir = \"{}\"\n", lab.share().display());
        fs::write(&file, plugin_dir + &config).unwrap();
        lab.start(node).unwrap();
    }
    lab.wolfpack("a", &["cluster", "create", "demo"]).unwrap();
    lab.wait_members(&NODES).unwrap();
    let file = lab.share().join("beat");
    lab.wolfpack("a", &["resource-type", "add", plugin.to_str().unwrap()]).unwrap();
    lab.wolfpack("a", &["group", "create", "web"]).unwrap();
    let set = format!("path={}", file.display());
    let create = ["resource", "create", "beat", "--group", "web", "--type", "heartbeat-file"];
    lab.wolfpack("a", &[&create[..], &["--set", &set]].concat()).unwrap();
    lab.wolfpack("a", &["group", "online", "web", "--wait"]).unwrap();
    assert!(file.exists());
}
