//! What a keeper is told, and what it can answer.

use std::time::Duration;

use wolfpack_admin::mirror::MirrorRecord;

use crate::device::Device;

/// What resources of this node want of the mirror.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Want {
    Nothing,
    /// One waits for [`Step::Ready`] or [`Step::Refuse`]. Only the owner of its group asks.
    Waiting,
    /// One was told that it is ready, and is opening its gate.
    Held,
}

/// What the driver has found.
#[derive(Clone, Copy, Debug)]
pub struct Facts {
    /// As this node's database has it, which is old while the node has no quorum.
    pub standing: MirrorRecord,
    /// None: there is none.
    pub device: Option<Device>,
    pub want: Want,
    /// See [`Step::Grant`]. Gone after a reboot.
    pub granted: bool,
    /// See [`Step::MarkFailed`]. Durable.
    pub failed: bool,
    /// The device is without its volume on purpose: it is being set up or taken down, or see [`super::free`].
    pub dropped: bool,
    /// M7: the copy has not been trusted since this machine started, and was not closed in order before.
    pub in_doubt: bool,
    /// How long a copy in doubt waits for the other; none: for ever.
    pub wait: Option<Duration>,
    /// M10: the volume answers no request.
    pub hangs: bool,
    /// The other node reports that of its volume.
    pub peer_hangs: bool,
    /// A flush of the volume has failed. DRBD then stops flushing, and still calls the copy up to date.
    pub flush_failed: bool,
    /// M12: the volume has a write cache, and has not been compared with the other since its node last crashed.
    pub unverified: bool,
    /// The kernel compares the copies.
    pub comparing: bool,
    /// Its bitmap names blocks in which they differ.
    pub differs: bool,
    /// The device is set to another connection than the plan has.
    pub other_line: bool,
    /// The agent stops. It ends at the next [`Step::Rest`] without a device, or with one that is in use.
    pub stopping: bool,
    /// Both volumes read as zeroes when they were made.
    pub zeroes: bool,
    /// Seconds since 1970, for the record.
    pub wall_s: u64,
}

/// Why a resource does not get the mirror.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// The other copy has writes that this one lacks.
    Outdated,
    /// Its volume has failed, and it has not met the other copy since.
    Failed,
    /// It may lack the last writes before a crash.
    InDoubt,
    /// Its volume cannot be attached.
    Missing,
}

/// One act of the driver.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Nothing, until something changes or some time has passed.
    Rest,
    /// Makes the device and attaches its volume, without a connection.
    Up,
    /// Removes the device.
    Down,
    /// Removes the device and flushes the volume. Notes durably that it is closed in order, unless it is in doubt.
    Close,
    /// `discard`: if both copies have changes of their own, this one gives them up.
    Connect {
        discard: bool,
    },
    /// Without asking the peer.
    Disconnect,
    /// A secondary disconnects with the consent of the primary, which calls it outdated and does not freeze.
    Withdraw,
    /// A primary disconnects without freezing, and begins a generation.
    Part,
    /// Changes the secret of the present connection. See [`Device::sealed`].
    Seal,
    /// `force`: whatever the volume says of itself.
    Promote {
        force: bool,
    },
    Demote,
    /// As [`super::Freeing::Detach`]. The volume goes on saying that it was primary.
    Abandon,
    NewGeneration,
    /// Removes the device, and takes all generations from its volume.
    Forget,
    /// Declares two new volumes equal.
    SkipSync,
    /// From now on the kernel's helper answers that the peer is outdated: a promotion without the peer succeeds, and
    /// a frozen device goes on.
    Grant,
    Revoke,
    /// Lets a frozen device go on without the helper.
    Resume,
    /// Notes on this node's own disk that the volume has failed. DRBD cannot: the volume still says "up to date".
    MarkFailed,
    ClearFailed,
    /// Sets [`Facts::in_doubt`].
    Doubt,
    /// Clears it until this machine stops.
    Trust,
    /// Has the kernel compare all blocks. Followed by [`super::Keeper::compares`] if that has begun.
    Compare,
    /// Clears [`Facts::unverified`].
    Verified,
    /// Replaces [`Facts::standing`] by this, if it is unchanged. Followed by [`super::Keeper::recorded`] if that is certain.
    Record(MirrorRecord),
    /// The answer to [`Want::Waiting`].
    Ready,
    Refuse(Refusal),
}
