//! The nftables table of one resource. [`crate::balance`] and [`crate::ports`] have its rules.

use crate::filter::run_nft;
use crate::{IpError, Ruleset};

const PREFIX: &str = "wolfpack_";

pub(crate) fn name(id: u128) -> String {
    format!("{PREFIX}{id:032x}")
}

/// Dropping this changes nothing.
#[derive(Debug)]
pub struct Table {
    pub(crate) name: String,
    ruleset: Ruleset,
    /// The fingerprint of what was written last.
    written: Option<u64>,
}

impl Table {
    /// # Errors
    /// The kernel has no nftables.
    pub fn new(id: u128) -> Result<Self, IpError> {
        Ok(Self { name: name(id), ruleset: Ruleset::open()?, written: None })
    }

    pub(crate) fn load(&mut self, script: &str) -> Result<(), IpError> {
        run_nft(script)?;
        self.written = self.ruleset.fingerprint(&self.name).unwrap_or_default();
        Ok(())
    }

    /// False after another program has flushed, changed or restored it.
    pub fn is_as_written(&mut self) -> bool {
        self.written.is_some()
            && self.ruleset.fingerprint(&self.name).is_ok_and(|now| now == self.written)
    }
}

/// Removes the tables of resources that do not run here, as a saved firewall brings them back. Returns their number.
///
/// # Errors
/// The kernel refuses.
pub fn remove_orphans(
    ruleset: &mut Ruleset,
    runs: impl Fn(u128) -> bool,
) -> Result<usize, IpError> {
    let id = |name: &str| {
        u128::from_str_radix(name.strip_prefix(PREFIX).filter(|id| id.len() == 32)?, 16).ok()
    };
    let mut orphans = ruleset.tables()?;
    orphans.retain(|name| id(name).is_some_and(|id| !runs(id)));
    for name in &orphans {
        run_nft(
            &["ip", "ip6", "inet"]
                .map(|ip| format!("add table {ip} {name}\ndelete table {ip} {name}\n"))
                .concat(),
        )?;
    }
    Ok(orphans.len())
}
