//! Arrays as they are in production: controllers that change over, ignored resets, and logins.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::time::Duration;

use anyhow::{Result, ensure};
use wolfpack_lab::clock::{now_us, wait_for};
use wolfpack_lab::controller::{Answer, Controller};
use wolfpack_lab::lab::{Lab, LabOptions, TIMEOUT};
use wolfpack_lab::netns;
use wolfpack_lab::network::Wire;
use wolfpack_lab::san::{Lun, San};
use wolfpack_lab::scenarios::Stage;
use wolfpack_types::event::EventKind;

fn behind_controller(play: fn(&mut Stage<'_>, &Controller) -> Result<()>) -> Result<()> {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return Ok(());
    }
    let mut say = |line: &str| eprintln!("{line}");
    let mut stage = Stage::new(LabOptions::default(), &mut say)?;
    let controller = stage.lab.san.add_controller()?;
    play(&mut stage, &controller).inspect_err(|_| eprintln!("{}", stage.lab.diagnosis()))?;
    stage.lab.check_watchers()
}

fn status_says(lab: &Lab, words: &str) -> Result<()> {
    wait_for(words, TIMEOUT, || {
        let said = lab.wolfpack_raw("a", &["status"]).map_err(|e| e.to_string())?;
        let said = String::from_utf8_lossy(&said.stdout).into_owned();
        if said.contains(words) { Ok(()) } else { Err(said) }
    })
}

#[test]
fn an_application_outlasts_a_failover_of_the_controllers() -> Result<()> {
    behind_controller(|stage, controller| {
        stage.make_cluster()?;
        let at = now_us();
        for answer in
            [Answer::Busy, Answer::AluaTransition, Answer::BecomingReady, Answer::TaskSetFull]
        {
            controller.says(answer, None);
            stage.let_pass(Duration::from_secs(8));
        }
        status_says(&stage.lab, "its disk does not answer")?;
        controller.recovers();
        stage.wait_steady("a")?;
        let is_change =
            |e: &EventKind| matches!(e, EventKind::ResourceState { entered: Some(true), .. });
        let changed = stage.lab.node("a").event_since(at, is_change);
        ensure!(changed.is_none(), "{changed:?}");
        status_says(&stage.lab, "all is well")
    })
}

#[test]
fn a_disk_that_answers_only_the_standby_moves_there() -> Result<()> {
    behind_controller(|stage, controller| {
        stage.make_cluster()?;
        let owner = stage.lab.node("a").address(Wire::Storage);
        controller.says(Answer::BecomingReady, Some(owner.into()));
        stage.wait_moved("b", now_us())
    })
}

#[test]
fn an_ignored_reset_of_the_witness_is_reported_with_a_remedy_that_works() -> Result<()> {
    behind_controller(|stage, controller| {
        controller
            .says(Answer::IgnoredReset, Some(stage.lab.node("b").address(Wire::Storage).into()));
        stage.make_cluster_without_disk()?;
        status_says(&stage.lab, "quorum set --witness ANOTHER --exclusion none")?;
        for disk in [Lun::Spare, Lun::Quorum].map(San::url) {
            stage.command(
                "a",
                &["quorum", "set", "--witness", &disk, "--exclusion", "none", "--overwrite"],
            )?;
            stage.lab.wait_members(&["a", "b"])?;
        }
        status_says(&stage.lab, "all is well")?;
        let at = stage.lab.power_cut("a")?;
        stage.lab.wait_answer("b", at)
    })
}

#[test]
fn nodes_log_in_by_chap_and_a_wrong_secret_is_explained() -> Result<()> {
    behind_controller(|stage, _| {
        let (lab, secret) = (&stage.lab, "a-secret-of-the-array");
        let tgtadm = |line: String| lab.san.tgtadm(&Vec::from_iter(line.split(' ')));
        tgtadm(format!("--mode account --op new --user cluster --password {secret}"))?;
        for tid in 1..=3 {
            tgtadm(format!("--mode account --op bind --tid {tid} --user cluster"))?;
        }
        let file = lab.dir().join("chap");
        writeln!(
            OpenOptions::new().create_new(true).write(true).mode(0o600).open(&file)?,
            "{secret}\r"
        )?;
        for node in &lab.nodes {
            let login = "[iscsi]\ninitiator = 'iqn.2026-11.test:{node}'\nuser = 'cluster'";
            let mut config = OpenOptions::new().append(true).open(node.config_file())?;
            writeln!(config, "\n{login}\nsecret_file = '{}'", file.display())?;
        }
        stage.make_cluster()?;
        stage.move_group("b")?;
        let sessions = stage.lab.san.tgtadm(&["--mode", "target", "--op", "show"])?;
        ensure!(sessions.contains("Initiator: iqn.2026-11.test:b"), "{sessions}");
        std::fs::write(&file, "another-long-secret")?;
        let add =
            stage.lab.wolfpack("a", &["disk", "add", "spare", "--disk", &San::url(Lun::Spare)]);
        let said = format!("{add:?}");
        ensure!(add.is_err() && said.contains("CHAP") && !said.contains("another-long"), "{said}");
        // A node that restarts meets the wrong secret at the witness.
        let at = stage.lab.power_cut("a")?;
        stage.lab.power_on("a")?;
        let lost = stage
            .wait_event("a", "the refusal", at, |e| matches!(e, EventKind::DiskLost { .. }))?;
        ensure!(lost.event.text.contains("CHAP"), "{lost:?}");
        Ok(())
    })
}
