//! The witness is a program on another machine, 150 ms away.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use wolfpack_types::membership::shown_place;

use super::stage::Stage;
use crate::clock::{now_us, wait_for};
use crate::far::FarWitness;
use crate::lab::TIMEOUT;
use crate::netns::run;
use crate::network::Wire;

/// Half of the round trip.
const DELAY: Duration = Duration::from_millis(75);
/// Enough for the node that was left out to restart, and to try the witness again.
const SPLIT: Duration = Duration::from_secs(12);

/// The witness restarts, an owner is lost, the witness is restored from a backup, and the nodes are split.
pub(super) fn play(stage: &mut Stage<'_>) -> Result<()> {
    let mut far = FarWitness::start(&stage.lab, DELAY)?;
    let line = far.invite("demo")?;
    use_witness(stage, &line)?;
    far.wait_status("nodes 1, 2 are connected")?;
    let since = now_us();
    let backup = stage.lab.dir().join("far/backup");
    far.restart_after(|state| copy(&state.join("demo.witness"), &backup))?;
    stage.say("the witness was killed and started again");
    far.wait_status("nodes 1, 2 are connected")?;
    stage.lab.wait_answer("a", since)?;
    stage.rest();
    let at = stage.lab.power_cut("a")?;
    stage.strike("the power of node a, the owner, is cut", at);
    stage.wait_moved("b", at)?;
    stage.lab.wait_status("b", "a view with the witness", |s| {
        s.view.as_ref()?.witness_in.then_some(())
    })?;
    stage.lab.power_on("a")?;
    stage.lab.wait_members(&["a", "b"])?;
    far.restart_after(|state| copy(&backup, &state.join("demo.witness")))?;
    stage.say("the witness was restored from a backup");
    far.wait_status("set back to an older state")?;
    stage
        .lab
        .wait_status("b", "the witness to be refused", |s| s.quorum.witness_fails.then_some(()))?;
    let since = now_us();
    stage.lab.wait_answer("b", since)?;
    far.ask(&["remove", "demo"])?;
    let line = far.invite("demo")?;
    use_witness(stage, &line)?;
    split(stage)
}

/// Both nodes reach the witness, and one keeps it. On a busy host that need not be the owner.
fn split(stage: &mut Stage<'_>) -> Result<()> {
    for node in ["a", "b"] {
        stage.lab.wait_status(node, "a view without the witness", |s| {
            (!s.view.as_ref()?.witness_in).then_some(())
        })?;
    }
    for wire in [Wire::Private, Wire::Public] {
        stage.lab.switch.part("a", "b", wire)?;
    }
    let is_alone = |node: &&str| {
        let status = stage.lab.status(node).ok().filter(|s| s.quorum.has_quorum);
        status.and_then(|s| s.view).is_some_and(|view| view.members == [*node])
    };
    let winner = wait_for("one node to go on alone", TIMEOUT, || {
        ["a", "b"].into_iter().find(is_alone).ok_or_else(|| "neither does".to_owned())
    })?;
    let loser = stage.lab.other(winner).name();
    stage.let_pass(SPLIT);
    ensure!(!is_alone(&loser), "node {loser} has taken the witness from {winner}");
    stage.lab.wait_answer(winner, now_us())?;
    stage.say(&format!("the nodes lost each other, and {winner} has kept the witness"));
    stage.lab.switch.heal()?;
    stage.lab.wait_members(&["a", "b"])
}

/// Copies the blocks of a register into the file that is there, as a restored disk has them.
fn copy(from: &std::path::Path, to: &std::path::Path) -> Result<()> {
    let (from, to) = (format!("if={}", from.display()), format!("of={}", to.display()));
    run("dd", &[&from, &to, "bs=1M", "conv=notrunc", "status=none"], None)
}

fn use_witness(stage: &mut Stage<'_>, line: &str) -> Result<()> {
    stage.command("b", &["quorum", "set", "--witness", line])?;
    let shown = shown_place(line);
    for node in ["a", "b"] {
        stage.lab.wait_status(node, "the new witness", |s| {
            let quorum = &s.quorum;
            let answers = quorum.witness_sealed == Some(true) && !quorum.witness_fails;
            (quorum.witness.as_deref() == Some(shown) && quorum.total == 3 && answers).then_some(())
        })?;
    }
    let secret = line.rsplit('-').next().context("a line has parts")?;
    let status = stage.lab.wolfpack("a", &["quorum", "show"])?;
    ensure!(!status.contains(secret), "the secret of the witness is shown:\n{status}");
    stage.say(&format!("the witness is {shown}"));
    stage.lab.wait_members(&["a", "b"])
}
