//! `--freeze`: silences a node in the place of its guard, which hangs (H17).
//!
//! The service starts it, and then kills the guard. Nothing is thawed: the next guard ends what is
//! frozen here, as it does after a guard that has died during a hold.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::Path;

use nix::sys::signal::Signal;
use wolfpack_resource::kind::Fault;
use wolfpack_supervision::cgroup::Cgroup;
use wolfpack_supervision::ledger::Ledger;
use wolfpack_supervision::systemd::permits::Permits;
use wolfpack_supervision::{tag, tree};

/// Freezes all that the ledger of this run directory names, and what has left it.
///
/// # Errors
/// The first thing that could not be frozen. The others are frozen all the same.
pub fn freeze(run_dir: &Path) -> Result<(), Fault> {
    // First: frozen monitors no longer change the ledger.
    let mut results = vec![Cgroup::of_node(run_dir).and_then(|whole| whole.freeze())];
    results.push(Permits::new(run_dir).suspend());
    let ledger = Ledger::open(run_dir).map_err(|e| Fault::of(&e))?;
    let (entries, unreadable) = ledger.all().map_err(|e| Fault::of(&e))?;
    let cgroups = Vec::from_iter(entries.iter().filter_map(|entry| entry.what.cgroup()));
    let parts = cgroups.iter().flat_map(|cgroup| cgroup.parts());
    results.extend(parts.map(|part| freeze_if_present(&part)));

    let tags = BTreeMap::from_iter(cgroups.iter().filter_map(|cgroup| Some((cgroup.tag?, ()))));
    let escapees = tag::escapees(&tags);
    results.extend(tag::cgroups_of(&escapees).into_keys().map(freeze_if_present));
    // Some may share their control group with other programs.
    let roots = escapees.iter().map(|escapee| escapee.pid).collect();
    for process in tree::with_descendants(&tree::snapshot(), &roots) {
        // One that is gone does no harm.
        let _ = tree::signal(process.id, Signal::SIGSTOP);
    }
    results.into_iter().collect::<io::Result<()>>().map_err(|e| Fault::of(&e))?;
    unreadable.first().map_or(Ok(()), |e| Err(Fault::of(e)))
}

/// A unit that is just starting or stopping has no control group.
fn freeze_if_present(cgroup: &Cgroup) -> io::Result<()> {
    match cgroup.freeze() {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
        frozen => frozen,
    }
}
