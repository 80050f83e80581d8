//! Keeps the open problems that a node has reported by itself. People often cure those with a reboot,
//! and their alerts must still be resolved.

use std::path::Path;
use std::{fs, io};

use wolfpack_types::record::encode;

use crate::ledger::Ledger;

pub(crate) fn read(file: &Path) -> Ledger {
    let read = fs::read(file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    let problems = read.unwrap_or_else(|e| {
        if e.kind() != io::ErrorKind::NotFound {
            eprintln!(
                "cannot read {}: {e}; resolve this node's open alerts by hand",
                file.display()
            );
        }
        None
    });
    Ledger { problems, ..Ledger::default() }
}

/// A full disk may be the very problem, so a failure holds no message back.
pub(crate) fn write(file: &Path, ledger: &Ledger) {
    if let Err(e) = wolfpack_host::replace_file(file, encode(&ledger.problems).as_bytes(), 0o600) {
        eprintln!("cannot write {}: {e}", file.display());
    }
}
