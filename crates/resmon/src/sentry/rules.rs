//! Repairs the cluster's nftables tables after another program has changed them, or has restored an old state.
//! The guard only writes a filter again that is gone, and each resource keeps its own table right.

use std::path::Path;

use wolfpack_ipowner::{Claim, IpOwner, Ruleset, TABLE, remove_orphans};
use wolfpack_supervision::addresses;
use wolfpack_supervision::ledger::Ledger;
use wolfpack_types::{Guid, ResourceId};

#[derive(Default)]
pub(super) struct Rules {
    /// Closing these sockets waits for the kernel.
    sockets: Option<(Ruleset, IpOwner)>,
    /// The fingerprint of the address filter when this process last wrote it.
    written: Option<u64>,
    /// Claims without a resource at the last look. A monitor makes one just before it records the resource.
    suspected: Vec<Claim>,
}

impl Rules {
    pub(super) fn repair(&mut self, run_dir: &Path) -> Result<(), Box<dyn std::error::Error>> {
        let (ruleset, owner) = match &mut self.sockets {
            Some(sockets) => sockets,
            none => none.insert((Ruleset::open()?, IpOwner::new(TABLE)?)),
        };
        let ledger = Ledger::open(run_dir)?;
        if remove_orphans(ruleset, |id| !matches!(ledger.get(ResourceId(Guid(id))), Ok(None)))? > 0
        {
            tracing::warn!(
                "removed the rules of a resource that does not run here; take Wolfpack's tables out of the saved firewall"
            );
        }
        let Some(found) = ruleset.fingerprint(TABLE)? else { return Ok(()) };
        if self.written == Some(found) && self.suspected.is_empty() {
            return Ok(());
        }
        owner.prepare_filter()?;
        self.written = ruleset.fingerprint(TABLE)?;
        let mut claimed = owner.claimed()?;
        let (entries, unreadable) = ledger.all()?;
        let known = addresses::claims(&entries);
        claimed.retain(|claim| unreadable.is_empty() && known.iter().all(|own| own.ip != claim.ip));
        let before = std::mem::replace(&mut self.suspected, claimed);
        for claim in self.suspected.iter().filter(|claim| before.contains(claim)) {
            owner.forget(claim)?;
        }
        Ok(())
    }
}
