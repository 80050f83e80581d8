//! What exists from functional level 3 on: a release's roles, jobs, receivers, replicas, load balancers and
//! guests. They are in `workloads.tar.xz`, which [`crate::record`] makes.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use serde_json::Value;
use tempfile::TempDir;
use wolfpack_lab::api::start_all;
use wolfpack_lab::binaries::Binaries;
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::lab::{Lab, TIMEOUT, cluster_address};
use wolfpack_lab::netns::output;
use wolfpack_lab::released::{FIFTH, FOURTH, THIRD};
use wolfpack_lab::replicated::{client, run, whole};
use xtask::step::root;

use crate::compare::compare;
use crate::rest::{get, metrics, read};
use crate::{NODES, give_disks, lab, restore, same_configuration};

/// Commands for `--json`, and paths of the Cluster API. `answers.json` has the answer to each.
pub(crate) const QUESTIONS: [&str; 11] = [
    "status",
    "group status",
    "resource status",
    "job list",
    "notify list",
    "/v1/overview",
    "/v1/groups",
    "/v1/resources",
    "/v1/roles",
    "/v1/jobs",
    "/v1/receivers",
];

pub(crate) fn archive(release: &str) -> PathBuf {
    root().join("tests/fixtures").join(release).join("workloads.tar.xz")
}

pub(crate) fn answer(lab: &Lab, written: &Path, question: &str) -> Result<Value> {
    let text = if question.starts_with('/') {
        get(lab, written, question)
    } else {
        run(lab, &format!("--json {question}"))?
    };
    Ok(serde_json::from_str(&text)?)
}

pub(crate) fn redis(lab: &Lab, command: &[&str]) -> Result<String> {
    client(lab, &[&["redis-cli", "-e", "-h", &cluster_address().to_string()], command].concat())
}

fn unpacked(release: &str) -> Result<TempDir> {
    let (dir, archive) = (tempfile::tempdir()?, archive(release));
    output(
        "tar",
        &["-xJf", &archive.to_string_lossy(), "-C", &dir.path().to_string_lossy()],
        None,
    )?;
    Ok(dir)
}

/// What the release answered, and today's programs do not.
fn missing_answers(lab: &Lab, written: &Path) -> Result<Vec<String>> {
    let (then, mut missing) = (read(&written.join("answers.json")), Vec::new());
    for question in QUESTIONS {
        assert!(!then[question].is_null(), "the archive has no answer to '{question}'");
        compare(question, &then[question], &answer(lab, written, question)?, &mut missing);
    }
    let then = metrics(&fs::read_to_string(written.join("metrics.txt"))?);
    missing.extend(then.difference(&metrics(&get(lab, written, "/metrics"))).cloned());
    Ok(missing)
}

/// These are in no exported configuration.
fn has_role_jobs_and_receiver(lab: &Lab) -> Result<()> {
    for (question, words) in [
        ("database list ClusterRoles", "nap"),
        ("job list", "nap"),
        ("job list", "update"),
        ("notify list", "pager"),
    ] {
        let said = run(lab, question)?;
        ensure!(said.contains(words), "'{question}' lacks '{words}':\n{said}");
    }
    Ok(())
}

#[test]
fn stored_workloads_of_the_third_release_run_again() -> Result<()> {
    stored_workloads_run_again(THIRD)
}

#[test]
fn stored_workloads_of_the_fourth_release_run_again() -> Result<()> {
    stored_workloads_run_again(FOURTH)
}

#[test]
fn stored_workloads_of_the_fifth_release_run_again() -> Result<()> {
    stored_workloads_run_again(FIFTH)
}

fn stored_workloads_run_again(release: &str) -> Result<()> {
    if !Path::new("/usr/bin/redis-cli").exists() {
        wolfpack_skip::skip("redis-cli is missing (package redis-tools)");
        return Ok(());
    }
    let Some(mut lab) = lab() else { return Ok(()) };
    let dir = unpacked(release)?;
    give_disks(&lab, dir.path());
    for node in NODES {
        let (from, to) = (dir.path().join(node).join("srv"), lab.node(node).root_files());
        output("cp", &["-a", &from.to_string_lossy(), &to.to_string_lossy()], None)?;
        lab.power_on(node)?;
    }
    lab.wait_members(&NODES)?;
    let _programs = start_all(&lab)?;
    whole(&lab)?;
    lab.wait_online("a", "nap")?;
    lab.wait_online("a", "front")?;
    same_configuration(&lab, dir.path());
    has_role_jobs_and_receiver(&lab)?;
    if release != THIRD {
        let receivers = run(&lab, "--json notify list")?;
        ensure!(receivers.contains(r#""min_severity":"error""#), "no severity in {receivers}");
    }

    run(&lab, "group move shop --wait")?;
    assert_eq!(redis(&lab, &["get", "written-by"])?, release);
    run(&lab, "notify test pager")?;
    if release == FIFTH {
        // Some fields appear only after the first report of a node.
        wait_for("the release's answers", TIMEOUT, || {
            let missing = missing_answers(&lab, dir.path()).map_err(|e| format!("{e:#}"))?;
            if missing.is_empty() { Ok(()) } else { Err(missing.join("\n  ")) }
        })?;
    }
    run(&lab, "role check nap --repair")?;
    run(&lab, "role remove nap --yes").map(drop)
}

#[test]
fn a_backup_restores_them() -> Result<()> {
    for release in [THIRD, FOURTH, FIFTH] {
        let Some(mut lab) = lab() else { return Ok(()) };
        restore(&mut lab, unpacked(release)?.path());
        has_role_jobs_and_receiver(&lab)?;
    }
    Ok(())
}

/// Administrators have copied and changed them.
#[test]
fn released_role_files_are_accepted() -> Result<()> {
    let cli = Binaries::find()?.cli;
    for (release, count) in [(THIRD, 20), (FOURTH, 27), (FIFTH, 27)] {
        let dir = unpacked(release)?;
        let files = dir.path().join("roles").read_dir()?.collect::<Result<Vec<_>, _>>()?;
        assert_eq!(files.len(), count);
        for file in files {
            let file = file.path();
            output(&cli.to_string_lossy(), &["role", "show", &file.to_string_lossy()], None)?;
        }
    }
    Ok(())
}
