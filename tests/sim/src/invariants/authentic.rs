//! P4: what a witness says of views was written there by a node.

use wolfpack_types::NodeInc;
use wolfpack_types::register::RegisterEvent;

use super::{Verdict, holds};
use crate::device::Device;
use crate::oracle::Oracle;

/// A register machine tells its core what it has found.
pub fn told(oracle: &Oracle, device: &Device, who: NodeInc, event: &RegisterEvent) -> Verdict {
    let RegisterEvent::Promised { best: Some(slot), .. } = event else { return Ok(()) };
    let written = oracle.witness_accepted.contains(&(device.id, slot.bal));
    holds(written, "P4 nothing forged counts", || {
        format!("{who} believes that the witness accepted view {}, which no node wrote", slot.bal)
    })
}
