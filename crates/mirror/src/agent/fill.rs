//! Lets the gate on a mirror, and a file system directly on it, take the room that the mirror has gained.

use wolfpack_diskarb::gate;
use wolfpack_host::mountinfo;

use super::tool::run;
use crate::closing;

/// Blocks while the device is frozen. False: no gate is open.
pub(super) fn fill(minor: u32) -> Result<bool, String> {
    let gates = gate::all().map_err(|e| e.to_string())?;
    let below = |gate: &&gate::Gate| closing::below(gate.number().major, gate.number().minor);
    let Some(gate) = gates.iter().find(|gate| below(gate) == Some(minor)) else { return Ok(false) };
    let turn = closing::lock_gate(minor).map_err(|e| e.to_string())?;
    if !gate.grow().map_err(|e| e.to_string())? {
        return Ok(false);
    }
    drop(turn);
    let mounts = mountinfo::own().map_err(|e| e.to_string())?;
    let Some(mount) = mounts.iter().find(|m| m.device == gate.number() && !m.read_only()) else {
        return Ok(true);
    };
    let grown = match mount.kind.as_str() {
        "xfs" => run("xfs_growfs", &["-d", &mount.point.to_string_lossy()]),
        _ => run("resize2fs", &[&gate.node().to_string_lossy()]),
    };
    grown.map(|_| true)
}
