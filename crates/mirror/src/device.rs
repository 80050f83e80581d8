//! A snapshot of a DRBD device, reduced to what the rules need. Data only: `drbd` fills it from the
//! kernel, the simulator from its model.

/// A volume below a device.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Disk {
    /// There is none: it has failed, or was detached.
    Diskless,
    /// It is being attached or detached. After a failure it is this for a moment.
    Changing,
    /// New, or partly overwritten by a resynchronisation.
    Inconsistent,
    /// Whole, and DRBD knows that the other copy is newer.
    Outdated,
    /// Whole; whether the other copy is newer is not known.
    Consistent,
    UpToDate,
}

impl Disk {
    /// Whether DRBD would promote it, if the peer were known to be outdated.
    #[must_use]
    pub const fn can_serve(self) -> bool {
        matches!(self, Self::Consistent | Self::UpToDate)
    }

    /// Whether there is a volume.
    #[must_use]
    pub const fn is_attached(self) -> bool {
        !matches!(self, Self::Diskless | Self::Changing)
    }
}

/// The connection to the other copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Link {
    /// None is accepted (*StandAlone*).
    Off,
    /// One may come about at any moment.
    Searching,
    /// The copies have compared their generations.
    Up { peer_primary: bool, peer_disk: Disk },
}

/// The device of this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Device {
    pub primary: bool,
    pub disk: Disk,
    pub link: Link,
    /// It holds all requests: while primary it has lost its peer, or the last copy that was up to date.
    pub frozen: bool,
    /// A gate stands on it.
    pub in_use: bool,
    /// Its volume has a generation. One that has none is overwritten in full by any copy that has.
    pub has_generation: bool,
    /// It has begun a generation since the copies were last equal.
    pub own_generation: bool,
    /// M8: its secret has been changed, so no further connection can come about by itself.
    pub sealed: bool,
}

impl Device {
    /// The volume of the other copy, if the two are connected.
    #[must_use]
    pub const fn peer_disk(&self) -> Option<Disk> {
        match self.link {
            Link::Up { peer_disk, .. } => Some(peer_disk),
            Link::Off | Link::Searching => None,
        }
    }

    /// Whether the peer is primary, with a volume that is up to date.
    #[must_use]
    pub const fn peer_serves(&self) -> bool {
        matches!(self.link, Link::Up { peer_primary: true, peer_disk: Disk::UpToDate })
    }

    /// Whether both copies have everything.
    #[must_use]
    pub fn in_sync(&self) -> bool {
        self.disk == Disk::UpToDate && self.peer_disk() == Some(Disk::UpToDate)
    }
}
