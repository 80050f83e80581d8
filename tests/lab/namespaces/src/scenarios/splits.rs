//! Splits in which both nodes reach the witness disk: the node that can serve gets it.

use anyhow::{Result, ensure};
use wolfpack_types::event::EventKind;

use super::stage::{Stage, running};
use crate::clock::now_us;
use crate::network::Wire;

const NETWORKS: [Wire; 2] = [Wire::Private, Wire::Public];

/// A firewall drops one direction. The standby challenges, and the owner defends.
pub(super) fn defended(stage: &mut Stage<'_>) -> Result<()> {
    let owner = stage.owner("a")?;
    let standby = stage.lab.other(&owner).name();
    let applications = running(stage.lab.node(&owner))?;
    let at = now_us();
    NETWORKS.into_iter().try_for_each(|wire| stage.lab.switch.mute(&owner, standby, wire))?;
    stage.strike(&format!("node {standby} receives nothing from node {owner}, the owner"), at);
    stage.wait_event(standby, "a lost challenge", at, |e| {
        matches!(e, EventKind::WitnessLost { .. })
    })?;
    stage.say(&format!(
        "node {standby} has reset the witness disk, and node {owner} has defended it"
    ));
    stage.lab.wait_status(&owner, "the owner to go on alone", |s| {
        (s.view.as_ref()?.members == [owner.clone()]).then_some(())
    })?;
    stage.wait_moved(&owner, now_us())?;
    ensure!(running(stage.lab.node(&owner))? == applications, "the application was restarted");
    stage.lab.switch.heal()?;
    stage.lab.wait_members(&["a", "b"]).map(drop)
}

pub(super) fn unplugged(stage: &mut Stage<'_>) -> Result<()> {
    let owner = stage.owner("a")?;
    let standby = stage.lab.other(&owner).name();
    let at = now_us();
    NETWORKS.into_iter().try_for_each(|wire| stage.lab.switch.cable(&owner, wire, false))?;
    stage.strike(&format!("both network cables of node {owner}, the owner, are pulled"), at);
    stage.wait_event(&owner, "witness-yielded", at, |e| *e == EventKind::WitnessYielded)?;
    stage.wait_moved(standby, at)?;
    NETWORKS.into_iter().try_for_each(|wire| stage.lab.switch.cable(&owner, wire, true))?;
    stage.say("the cables are plugged in again");
    stage.lab.wait_members(&["a", "b"])?;
    stage.wait_stopped(&owner)
}
