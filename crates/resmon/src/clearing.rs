//! The process in which the guard has agents and scripts undo what they left in the kernel. It runs the
//! resource types' own code, which the guard itself never does.

use std::path::Path;
use std::thread;

use wolfpack_resource::kind::Fault;
use wolfpack_supervision::ledger::{Entry, Held, Ledger, LedgerError};

use crate::kinds;

/// Ends the groups that cannot be held. Returns whether these resources have ended. The guard closes their gates.
///
/// # Errors
/// The ledger cannot be read.
pub fn clear_some(ledger: &Path, resources: &[String]) -> Result<bool, LedgerError> {
    let ledger = Ledger::at(ledger);
    let (mut entries, _) = ledger.all()?;
    entries.retain(|e| {
        resources.contains(&e.resource.to_string()) && !matches!(e.what, Held::Disk { .. })
    });
    let clear = |mut entry: Entry| {
        if let Held::Program { end, .. } = &mut entry.what {
            end.inside = false;
        }
        stop(&entry, &ledger)
    };
    Ok(thread::scope(|scope| {
        let threads =
            Vec::from_iter(entries.into_iter().map(|entry| scope.spawn(move || clear(entry))));
        threads.into_iter().all(|thread| thread.join().unwrap_or(false))
    }))
}

/// Ends all that agents and scripts have left.
///
/// # Errors
/// The ledger cannot be read.
pub fn clear(ledger: &Path) -> Result<(), LedgerError> {
    let ledger = Ledger::at(ledger);
    let (entries, _) = ledger.all()?;
    let ours = entries.iter().filter(|e| matches!(e.what, Held::Program { .. }));
    thread::scope(|scope| {
        for entry in ours {
            scope.spawn(|| {
                if stop(entry, &ledger)
                    && let Err(e) = ledger.remove(entry.resource)
                {
                    report(entry, &ledger, &Fault::of(&e));
                }
            });
        }
    });
    Ok(())
}

/// Returns whether the resource has stopped.
fn stop(entry: &Entry, ledger: &Ledger) -> bool {
    kinds::clearer_of(entry).terminate().inspect_err(|fault| report(entry, ledger, fault)).is_ok()
}

/// Each attempt is a process of its own, so the ledger remembers what was logged.
fn report(entry: &Entry, ledger: &Ledger, fault: &Fault) {
    if ledger.record_stop_failure(entry.resource, &fault.to_string()) {
        tracing::error!(
            resource = entry.name,
            "the guard waits for {}",
            ledger.describe_stop(entry)
        );
    }
}
