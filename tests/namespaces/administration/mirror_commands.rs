//! The commands about mirrored disks against real services. No `wolfpack-mirror` runs: the test writes its records
//! and reports.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use wolfpack_lab::lab::{Lab, LabOptions};
use wolfpack_lab::netns;
use wolfpack_lab::node::LabQuorum;
use wolfpack_lab::scenarios::Stage;

/// Runs a command on node `a`, which must end so and say that.
fn says(lab: &Lab, line: &str, exit: i32, words: &str) -> Result<String> {
    let out = lab.wolfpack_raw("a", &line.split(' ').collect::<Vec<_>>())?;
    let said = String::from_utf8([out.stdout, out.stderr].concat())?;
    let right = out.status.code() == Some(exit) && said.contains(words);
    ensure!(right, "'{line}' is to end with {exit} and say \"{words}\": {}\n{said}", out.status);
    Ok(said)
}

fn plan(lab: &Lab) -> Result<Value> {
    let said = says(lab, "--json database get Mirrors/data Plan", 0, "")?;
    let reply: Value = serde_json::from_str(&said)?;
    Ok(serde_json::from_str(reply["value"]["sz"].as_str().context(said)?)?)
}

fn set(lab: &Lab, name: &str, value: &Value) -> Result<()> {
    says(lab, &format!("database set Mirrors/data {name} {value} --type sz"), 0, "").map(drop)
}

/// Both nodes report this of their copies.
fn report(lab: &Lab, said: &Value) -> Result<()> {
    for copy in plan(lab)?["copies"].as_array().context("no copies")? {
        let mut said = said.clone();
        (said["id"], said["whole"]) = (copy["id"].clone(), true.into());
        set(lab, &format!("Report{}", copy["node"]), &said)?;
    }
    Ok(())
}

#[test]
fn a_mirror_is_made_changed_and_removed_by_commands() -> Result<()> {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return Ok(());
    }
    let mut say = |line: &str| eprintln!("{line}");
    let options = LabOptions { nodes: 3, quorum: LabQuorum::Majority, ..LabOptions::default() };
    let mut stage = Stage::new(options, &mut say)?;
    stage.make_empty_cluster()?;
    let lab = &stage.lab;
    let make = "disk mirror data --size 1G --on a:vg0,b:vg0 --no-wait";
    says(lab, make, 0, "--type physical-disk --set disk=data")?;
    says(lab, make, 4, "already exists")?;
    says(lab, "disk add data --disk /dev/sdz", 4, "already exists")?;
    says(lab, "disk mirror logs --size 1G --on b:vg0,c:vg0 --no-wait", 0, "")?;
    says(lab, "disk show logs", 0, ":7401")?;
    says(lab, "disk remove logs", 0, "is removed")?;

    set(lab, "Standing", &json!({ "version": 1, "good": "both", "since_s": 5 }))?;
    report(lab, &json!({ "state": "in-sync", "bytes": 1 << 30 }))?;
    let secret = plan(lab)?["secret"].as_str().context("no secret")?.to_owned();
    for line in ["status", "--json status", "disk list", "--json disk show data"] {
        ensure!(!says(lab, line, 0, "in sync")?.contains(&secret), "{line}");
    }
    let backup = lab.dir().join("backup").display().to_string();
    says(lab, &format!("database backup {backup}"), 0, "")?;
    let restore = format!("database restore {backup} --stop-cluster --yes");
    set(lab, "Standing", &json!({ "version": 1, "good": { "only": 1 }, "since_s": 6 }))?;
    says(lab, &restore, 4, "mirror 'data' is not in sync")?;
    set(lab, "Standing", &json!({ "version": 1, "good": "both", "since_s": 7 }))?;
    says(lab, "disk set data --rate 20M", 0, "20.0 MiB/s")?;
    says(lab, "disk verify data --no-wait", 0, "being compared")?;
    report(
        lab,
        &json!({ "state": "in-sync", "bytes": 1 << 30, "compared": 1, "trouble": "full" }),
    )?;
    says(lab, "disk grow data --size 2G", 8, "on node 'a': full")?;
    let grown = 2_u64 << 30;
    report(lab, &json!({ "state": "in-sync", "bytes": grown, "filled_bytes": grown }))?;
    says(lab, "disk grow data --size 2G", 0, "grows with it")?;
    says(lab, "disk grow data --size 2G --device-only", 0, "resize2fs")?;
    says(lab, "disk set data --wait-after-crash 10m", 0, "waits 600 s")?;

    says(lab, "group create shop", 0, "")?;
    says(lab, "resource create files --group shop --type physical-disk --set disk=data", 0, "")?;
    says(lab, "disk remove data", 4, "used by resource 'files'")?;
    report(lab, &json!({ "state": "diverged", "differing_bytes": 4096 }))?;
    says(lab, "disk choose data --keep a", 2, "only on 'b' (up to 4.0 KiB)")?;
    says(lab, "disk show data", 0, "have diverged")?;
    says(lab, "disk replace data --node b --on c:vg1 --no-wait", 0, "wolfpack-data on 'b'")?;
    says(lab, "group move shop --to b", 4, "it has no copy of disk 'data'")?;
    ensure!(!says(lab, "events", 0, "gets a new copy on node c")?.contains(&secret));
    says(lab, "events", 0, "administrator's request: mirror-replace disk=data node=b")?;
    says(lab, "resource delete files", 0, "")?;
    says(lab, "disk remove data", 0, "a: /dev/vg0/wolfpack-data")?;
    says(lab, &restore, 4, "mirror 'data' was removed or replaced").map(drop)
}
