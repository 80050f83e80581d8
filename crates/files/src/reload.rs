//! Has a server that runs on every node load the files that were copied.

use std::collections::BTreeSet;
use std::fs;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use wolfpack_host::units::{self, Unit};
use wolfpack_host::{Program, mountinfo};

/// Their reload succeeds before they have read anything. They start new workers if they accept it.
const WITH_WORKERS: [&str; 2] = ["nginx", "haproxy"];
const POLL: Duration = Duration::from_millis(250);
const POLLS_MAX: usize = 20;

pub(crate) fn reload(name: &str) -> Result<()> {
    let shown = units::show(&[name], &["ActiveState", "CanReload", "ControlGroup"]).run()?;
    let unit = Unit::parse(&shown);
    // A unit that is starting may have read the former files.
    if unit.get("CanReload") != "yes" || !unit.get("ActiveState").starts_with("activ") {
        return Ok(());
    }
    let top = mountinfo::own()?.into_iter().find(|mount| mount.kind == "cgroup2");
    let top = top.context("no cgroup2 file system is mounted")?.point;
    let list = format!("{}{}/cgroup.procs", top.display(), unit.get("ControlGroup"));
    let processes = || {
        let text = fs::read_to_string(&list).unwrap_or_default();
        BTreeSet::from_iter(text.lines().map(String::from))
    };
    let before = processes();
    Program::isolated("systemctl").args(["reload", "--", name]).run()?;
    if WITH_WORKERS.contains(&name.trim_end_matches(".service")) {
        // A worker that refuses its configuration ends at once.
        let has_new_worker = (0..POLLS_MAX).any(|_| {
            let new = &processes() - &before;
            thread::sleep(POLL);
            !new.is_disjoint(&processes())
        });
        ensure!(has_new_worker, "it has started no new worker");
    }
    Ok(())
}
