//! Preserves the cluster's lineage, the forced ballots from which it descends (P9), when its
//! database is set aside for a restore.

use std::path::Path;

use wolfpack_core::Input;
use wolfpack_host::update_file;
use wolfpack_types::Force;

const FILE: &str = "lineage.json";

/// Without it the restore still succeeds, but the witness must be prepared again.
pub(crate) fn keep(state_dir: &Path, forces: &[Force]) {
    let text = serde_json::to_string(forces).unwrap_or_default();
    if let Err(e) = update_file(&state_dir.join(FILE), text.as_bytes(), 0o666) {
        tracing::error!("cannot write {FILE} in {}: {e}", state_dir.display());
    }
}

/// Mostly there is none.
pub(crate) fn kept(state_dir: &Path) -> Option<Input> {
    let text = std::fs::read(state_dir.join(FILE)).ok()?;
    let forces = serde_json::from_slice(&text);
    forces
        .map_err(|e| tracing::warn!("{FILE} in {} is ignored: {e}", state_dir.display()))
        .ok()
        .map(Input::Lineage)
}
