//! Each judge convicts the packages of 0.2.0, of a fault that they are known to have.

use anyhow::{Result, bail};
use wolfpack_lab::released::THIRD;
use wolfpack_vmlab::mirror::power_on;
use wolfpack_vmlab::scenario::with_release;
use wolfpack_vmlab::{Debian, Pause};

use crate::catalogue::Fault;
use crate::judges::Violation;
use crate::site::{self, Site};

fn convicts(expected: Violation, story: impl FnOnce(&mut Site<'_>) -> Result<()>) -> Result<()> {
    with_release(&format!("{expected:?}"), THIRD, site::options(Debian::Twelve, false), |cluster| {
        match Site::with(cluster, &[], "", story) {
            Ok(()) => bail!("no judge has objected"),
            Err(e) if e.downcast_ref() == Some(&expected) => {
                println!("{expected}: {}", e.root_cause());
                Ok(())
            }
            Err(other) => Err(other),
        }
    })
}

#[test]
fn a_restored_backup_replaces_the_complete_copy() -> Result<()> {
    convicts(Violation::LostWrite, |site| {
        for chore in ["take_base_backup", "switch_log", "keep_wolfpack_from_starting"] {
            site.chore("a", chore)?;
            site.judges.nothing_is_lost()?;
        }
        // Both nodes lose their power in the same moment.
        let lab = &mut site.cluster.lab;
        lab.machine("b").pause(Pause::ClocksRun)?;
        site::NODES.iter().try_for_each(|node| lab.machine_mut(node).power_cut().map(drop))?;
        power_on(site.cluster, &["a"])?;
        site.chore("a", "restore_base_backup")?;
        site.judges.nothing_is_lost().map(drop)
    })
}

#[test]
fn a_restart_on_a_held_node_starts_a_second_worker() -> Result<()> {
    convicts(Violation::RanTwice, |site| {
        site.during(Fault::Partition, "a", |site| site.chore("a", "restart_units"))
    })
}

#[test]
fn a_closed_port_on_the_standby_counts_as_well() -> Result<()> {
    convicts(Violation::WasNotWell, |site| {
        site.chore("b", "close_the_proxys_port")?;
        // That release has no verdicts.
        let (owner, forecast) = site.forecast("proxy")?;
        site.try_forecast(&owner, &forecast)
    })
}
