//! Power cut of an owner that has fencing agents: a success ends the wait for its lease, a failure
//! changes nothing.

use anyhow::{Context, Result, ensure};
use wolfpack_types::event::{EventKind, Proof};

use super::stage::Stage;

pub(super) fn works(stage: &mut Stage<'_>) -> Result<()> {
    let at = cut(stage)?;
    stage.wait_moved("a", at)?;
    let because = stage.because("a")?;
    stage.say(&format!("why there: {because}"));
    ensure!(because.contains("was fenced"), "node a took the group because {because}");
    stage.wait_event("a", "proof-received", at, |e| {
        matches!(e, EventKind::ProofReceived { proof: Proof::Fenced, .. })
    })?;
    let waited = |e: &EventKind| matches!(e, EventKind::WaitOver { .. });
    let waited = stage.lab.node("a").event_since(at, waited);
    ensure!(waited.is_none(), "the lease was waited for all the same");
    told(stage)?;
    back(stage)
}

pub(super) fn fails(stage: &mut Stage<'_>) -> Result<()> {
    let at = cut(stage)?;
    stage.wait_moved("a", at)?;
    let because = stage.because("a")?;
    ensure!(because.contains("lease had expired"), "node a took the group because {because}");
    let failed = stage.wait_event(
        "a",
        "fence-failed",
        at,
        |e| matches!(e, EventKind::FenceFailed { tried, .. } if tried.len() == 2),
    )?;
    stage.say(&format!("node a says: {}", failed.event.text));
    for words in ["refused", "no answer"] {
        ensure!(failed.event.text.contains(words), "not said: {words}");
    }
    told(stage)?;
    back(stage)
}

/// Node b, the last in every configuration, is the one with agents: it is to have the group.
fn cut(stage: &mut Stage<'_>) -> Result<u64> {
    stage.move_group("b")?;
    let at = stage.lab.power_cut("b")?;
    stage.strike("the power of node b, the owner, is cut", at);
    Ok(at)
}

/// Both agents were told, once, what to do.
fn told(stage: &Stage<'_>) -> Result<()> {
    for agent in ["agent-1.told", "agent-2.told"] {
        let told = std::fs::read_to_string(stage.lab.dir().join(agent)).context(agent)?;
        ensure!(told == "action=reboot\nnodename=b\nplug=7\n", "{agent} was told {told:?}");
    }
    Ok(())
}

fn back(stage: &mut Stage<'_>) -> Result<()> {
    stage.lab.power_on("b")?;
    stage.lab.wait_members(&["a", "b"])
}
