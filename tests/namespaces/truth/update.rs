//! `wolfpack node update` with a command that only writes to a file. Reboots are played on virtual machines.

use std::fs;

use anyhow::{Result, ensure};
use wolfpack_lab::lab::LabOptions;
use wolfpack_lab::process::Background;

use crate::{WELL, on_stage, run, says};

const UPDATE: &str = "node update --reboot never --command";

#[test]
fn an_update_takes_one_drained_node_at_a_time_and_stops_at_a_failure() -> Result<()> {
    on_stage(LabOptions::default(), &[], |stage| {
        stage.make_cluster_without_disk()?;
        let (lab, files) = (&stage.lab, tempfile::tempdir()?);
        let worker = |node: &str| {
            let mut command =
                lab.node(node).netns()?.command(lab.binaries.directory().join("wolfpack-jobs"))?;
            command.env("WOLFPACK_SOCKET", lab.node(node).socket()).env("DIR", files.path());
            Background::start(command.env("CLI", &lab.binaries.cli), &files.path().join("log"))
        };
        let (_a, b) = (worker("a")?, worker("b")?);
        let updated = || fs::read_to_string(files.path().join("updated")).unwrap_or_default();
        let note = r#"echo $WOLFPACK_NODE $("$CLI" group status web --json | grep -o '"owner":"."') >> $DIR/updated"#;
        says(lab, "a", "status", WELL)?;

        let said = run(lab, UPDATE, &[note])?;
        ensure!(updated() == "b \"owner\":\"a\"\na \"owner\":\"b\"\n", "{}", updated());
        ensure!(said.contains("group 'web' was away for"), "{said}");
        eprintln!("{said}");
        says(lab, "a", "status", "web online a")?;
        let said = run(lab, UPDATE, &[note, "--dry-run"])?;
        ensure!(
            said.contains("its last switchover took") && updated().lines().count() == 2,
            "{said}"
        );

        run(lab, UPDATE, &[&format!("{note}; echo no room; exit 3")]).unwrap_err();
        says(lab, "b", "job show", "on b: run the command: no room (exit status 3")?;
        ensure!(updated().lines().count() == 3, "it went on: {}", updated());
        says(lab, "a", &format!("{UPDATE} true"), "node 'b' is paused")?;
        let shown =
            says(lab, "a", "status", "(node update) has failed: on b: run the command: no room")?;
        ensure!(shown.contains("1 error") && !shown.contains("warning"), "{shown}");
        run(lab, "node resume b", &[])?;
        says(lab, "a", "status", WELL)?;

        // Neither a restart of the worker nor a cancellation interrupts the command, or repeats it.
        let slow = format!("{note}; while [ -d $DIR -a ! -e $DIR/go ]; do sleep 0.1; done; {note}");
        let mut command = std::process::Command::new(&lab.binaries.cli);
        command.env("WOLFPACK_SOCKET", lab.node("a").socket()).args(UPDATE.split(' ')).arg(slow);
        let terminal = Background::start(&mut command, &files.path().join("log"))?;
        wolfpack_lab::clock::wait_for("the command", wolfpack_lab::lab::TIMEOUT, || {
            if updated().lines().count() == 4 { Ok(()) } else { Err(updated()) }
        })?;
        drop((terminal, b));
        let _b = worker("b")?;
        says(lab, "b", &format!("{UPDATE} true"), "another job is under way")?;
        let shown = says(lab, "a", "status", "node 'b' is being updated by job")?;
        ensure!(shown.contains("step 3 of 14") && !shown.contains("WARNING"), "{shown}");
        ensure!(!shown.contains("ERROR"), "the former failure is back: {shown}");
        says(lab, "a", "node resume b", "'wolfpack job cancel' stops it")?;
        says(lab, "b", "--json node pause a", r#""reason":"state""#)?;
        run(lab, "job cancel", &[])?;
        fs::write(files.path().join("go"), "")?;
        says(lab, "a", "job show", "the job was cancelled")?;
        ensure!(updated().lines().count() == 5, "{}", updated());
        let listed = says(lab, "a", "problem list", "job-failed/")?;
        let ids = Vec::from_iter(
            listed.split_whitespace().filter(|word| word.starts_with("job-failed/")),
        );
        run(lab, "problem ack", &ids)?;
        says(lab, "a", "problem list", "node-paused/b").map(drop)
    })
}
