//! The lease in the section: the service's driver thread writes it on every change, and the guard
//! and the monitors read it (P6: "at lease end four mechanisms act independently").

use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::time::Duration;

use wolfpack_types::{Instant, NodeInc};

use super::{
    AT_CAN_HOLD, AT_ENDED, AT_GUARD_BEAT, AT_HELD_AT, AT_HOLDING, AT_LEASE_END, AT_OUTLIVES,
    AT_THAWED_AT, HEAD, SectionError, check, instance_of,
};
use crate::sys::{ReadMap, WriteMap};

/// The service's side. Cheap to call from the driver thread: one store, no system call.
#[derive(Debug)]
pub struct LeaseWriter {
    map: WriteMap,
}

impl LeaseWriter {
    /// Opens the section that the guard gave to the service of instance `me`.
    ///
    /// # Errors
    /// Not a section, or another instance's.
    pub fn open(fd: BorrowedFd<'_>, me: NodeInc) -> Result<Self, SectionError> {
        let instance = instance_of(&check(fd)?)?;
        if instance != me {
            return Err(SectionError::OtherInstance {
                node: u64::from(instance.node.get()),
                found: instance.inc.0,
                wanted: me,
            });
        }
        let map = WriteMap::new(fd, HEAD)
            .map_err(|source| SectionError::Kernel { act: "map", source })?;
        Ok(Self { map })
    }

    /// Publishes the end of the lease; earlier than the last one is allowed and takes effect.
    pub fn publish(&self, end: Instant) {
        self.map.store(AT_LEASE_END, end.0);
    }

    /// Whether the guard has ended everything of this instance: it may own nothing any more.
    #[must_use]
    pub fn ended(&self) -> bool {
        self.map.load(AT_ENDED) != 0
    }

    /// Whether the guard holds the resources of this instance.
    #[must_use]
    pub fn is_holding(&self) -> bool {
        self.map.load(AT_HOLDING) != 0
    }

    /// Whether the guard could hold everything that runs.
    #[must_use]
    pub fn can_hold(&self) -> bool {
        self.map.load(AT_CAN_HOLD) != 0
    }

    /// See [`Section::outlives_lease`](super::Section::outlives_lease).
    pub fn set_outlives_lease(&self, outlives: bool) {
        self.map.store(AT_OUTLIVES, outlives.into());
    }

    /// When the guard last said that it lives. It does so at least every eighth of a lease.
    #[must_use]
    pub fn guard_beat(&self) -> Instant {
        Instant(self.map.load(AT_GUARD_BEAT))
    }
}

/// Anybody else's side.
#[derive(Debug)]
pub struct LeaseReader {
    map: ReadMap,
    instance: NodeInc,
}

impl LeaseReader {
    /// Opens a section for reading.
    ///
    /// # Errors
    /// Not a section.
    pub fn open(fd: BorrowedFd<'_>) -> Result<Self, SectionError> {
        let map = check(fd)?;
        let instance = instance_of(&map)?;
        Ok(Self { map, instance })
    }

    /// Whose lease it is.
    #[must_use]
    pub const fn instance(&self) -> NodeInc {
        self.instance
    }

    /// When the lease ends; zero if there never was one.
    #[must_use]
    pub fn lease_end(&self) -> Instant {
        Instant(self.map.load(AT_LEASE_END))
    }

    /// Whether the guard has ended everything of this instance.
    #[must_use]
    pub fn ended(&self) -> bool {
        self.map.load(AT_ENDED) != 0
    }

    /// When the last hold began and ended. Both are zero if there was none.
    #[must_use]
    pub fn last_hold(&self) -> Range<Instant> {
        Instant(self.map.load(AT_HELD_AT))..Instant(self.map.load(AT_THAWED_AT))
    }

    /// What is left of the authority to run anything: none once the lease is over, or once
    /// everything was ended, whatever the lease says later.
    #[must_use]
    pub fn remaining(&self, now: Instant) -> Option<Duration> {
        // The lease first: if the guard marks the end in between, the older lease is not used.
        let left = self.lease_end().since(now);
        (!left.is_zero() && !self.ended()).then_some(left)
    }
}
