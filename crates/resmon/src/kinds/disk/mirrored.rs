//! A mirror as a resource's disk. It is requested from this node's mirror agent, which knows
//! whether the local copy is good (P12). Gate, volume group and file system work as for any kernel
//! disk.

use std::cell::Cell;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use wolfpack_mirror::device::Disk;
use wolfpack_mirror::drbd::Drbd;
use wolfpack_mirror::hold::{Hold, HoldError};
use wolfpack_resource::kind::{Authority, Fault};

pub(super) struct Mirrored {
    name: String,
    /// From the first start on.
    drbd: Option<Drbd>,
    /// How long it may be frozen.
    timeout: Duration,
    frozen_since: Cell<Option<Instant>>,
    /// The agent has refused the last start: this node's copy cannot serve.
    pub(super) refused: bool,
}

impl Mirrored {
    pub(super) const fn new(name: String, timeout: Duration) -> Self {
        Self { name, drbd: None, timeout, frozen_since: Cell::new(None), refused: false }
    }

    /// Has this node's copy made primary. Its device, and what keeps it so until a gate stands on it.
    pub(super) fn take(&mut self, authority: &dyn Authority) -> Result<(PathBuf, Hold), Fault> {
        let taken = Hold::take(&self.name, &|| authority.remaining().map(drop).map_err(|e| e.0));
        self.frozen_since.set(None);
        self.refused = matches!(taken, Err(HoldError::Refused(_)));
        let hold = taken.map_err(|e| Fault(e.to_string()))?;
        self.drbd = Some(Drbd::new(hold.minor).map_err(|e| Fault(e.to_string()))?);
        Ok((format!("/dev/drbd{}", hold.minor).into(), hold))
    }

    /// Forgets how long the mirror was frozen: without quorum its agent could not go on.
    pub(super) fn excuse(&self) {
        self.frozen_since.set(None);
    }

    /// Whether DRBD holds back all requests, reads too.
    pub(super) fn is_frozen(&self) -> bool {
        let status = self.drbd.as_ref().and_then(|drbd| drbd.status().ok()?);
        status.is_some_and(|status| status.device.frozen)
    }

    /// A primary without its volume works on through the peer, and its group is better there. One that stays frozen has
    /// no agent, or a record that calls it outdated. `lost` is called if requests wait that will never be done.
    pub(super) fn check(&self, lost: impl FnOnce()) -> Result<(), Fault> {
        let Some(drbd) = &self.drbd else { return Ok(()) };
        let device = drbd.status().map_err(|e| Fault(e.to_string()))?.map(|status| status.device);
        let frozen = device.is_some_and(|device| device.frozen);
        let since = frozen.then(|| self.frozen_since.get().unwrap_or_else(Instant::now));
        self.frozen_since.set(since);
        let trouble = if !device.is_some_and(|d| d.primary && d.disk == Disk::UpToDate) {
            "has failed: see the kernel log"
        } else if since.is_some_and(|since| since.elapsed() > self.timeout) {
            "stays frozen without the other: see 'journalctl -u wolfpack-mirror'"
        } else {
            return Ok(());
        };
        if frozen {
            lost();
        }
        Err(Fault(format!("this node's copy of mirror '{}' {trouble}", self.name)))
    }
}
