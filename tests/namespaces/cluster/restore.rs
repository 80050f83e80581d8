//! A backup replaces the database of a running cluster, in one command.

use anyhow::{Result, ensure};
use wolfpack_lab::clock::now_us;
use wolfpack_lab::lab::LabOptions;
use wolfpack_lab::netns;
use wolfpack_lab::scenarios::Stage;

#[test]
fn a_running_cluster_is_restored_from_any_node_and_back() -> Result<()> {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return Ok(());
    }
    let mut say = |line: &str| eprintln!("{line}");
    let mut stage = Stage::new(LabOptions::default(), &mut say)?;
    stage.make_cluster()?;
    let lab = &stage.lab;
    let file = lab.dir().join("backup").display().to_string();
    lab.wolfpack("a", &["database", "backup", &file])?;
    lab.wolfpack("a", &["group", "create", "later"])?;
    let restore = |node, file: &str| {
        lab.wolfpack(node, &["database", "restore", file, "--stop-cluster", "--yes"])
    };
    let saved = || {
        let all = std::fs::read_dir(lab.dir()).into_iter().flatten().flatten();
        all.map(|entry| entry.path().display().to_string()).find(|path| path.contains(".replaced-"))
    };
    let has_later = |node| -> Result<bool> {
        lab.wait_members(&["a", "b"])?;
        lab.wait_status(node, "the vote of the witness", |s| (s.quorum.have == 3).then_some(()))?;
        lab.wait_answer("a", now_us())?;
        Ok(lab.status(node)?.groups.iter().any(|group| group.name == "later"))
    };
    std::fs::write(format!("{file}.not"), "something else")?;
    let before = lab.status("a")?.incarnation;
    ensure!(restore("b", &format!("{file}.not")).is_err() && saved().is_none());
    ensure!(lab.status("a")?.incarnation == before, "a wrong file has stopped the cluster");
    restore("b", &file)?;
    ensure!(!has_later("a")?, "the group that was made later is still there");
    restore("a", &saved().unwrap_or_default())?;
    ensure!(has_later("b")?, "the saved database lacks the group");
    Ok(())
}
