//! Parses a device's status from the kernel's reply. No socket.

use super::message::{find, long, text, word};
use super::{CONTEXT, DISK_CONF, GO_ON_WITHOUT_PEER, NET_CONF, NO_GENERATION, SEAL, STATE_INFO};
use crate::device::{Device, Disk, Link};

/// Bytes that one bit of DRBD's bitmap stands for.
const BIT_BYTES: u64 = 4096;

/// What passes between connected copies, beside the writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Traffic {
    None,
    Sending,
    Receiving,
    Comparing,
}

/// A device at one moment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// For the rules.
    pub device: Device,
    /// The name of its resource.
    pub resource: String,
    pub traffic: Traffic,
    pub bytes: u64,
    pub differing_bytes: u64,
    /// Rises with each write to the volume.
    pub written: u64,
    pub(crate) rate_kib: Option<u32>,
    /// Pages of its connection.
    pub(crate) buffers: Option<u32>,
    /// Its own address and the peer's, as the kernel keeps them: they name the connection.
    pub(crate) addresses: Option<[Vec<u8>; 2]>,
    /// Without its seal.
    pub(crate) secret: Option<String>,
    /// As primary it would freeze at the loss of its peer.
    pub(crate) freezes: bool,
}

impl Status {
    #[cfg(test)]
    pub(crate) const fn of(device: Device) -> Self {
        Self {
            device,
            resource: String::new(),
            traffic: Traffic::None,
            bytes: 0,
            differing_bytes: 0,
            written: 0,
            rate_kib: None,
            buffers: None,
            addresses: None,
            secret: None,
            freezes: true,
        }
    }

    pub(super) fn read(answer: &[u8], in_use: bool) -> Option<Self> {
        let context = find(answer, CONTEXT)?;
        let info = find(answer, STATE_INFO)?;
        let state = word(find(info, 2)?, 0)?;
        let bits = |from: u32, count: u32| (state >> from) & ((1 << count) - 1);
        let number = |kind| find(info, kind).and_then(|n| long(n, 0)).unwrap_or(0);
        let primary = 1;
        let (link, traffic) = match bits(4, 5) {
            0 => (Link::Off, Traffic::None),
            1..=9 => (Link::Searching, Traffic::None),
            connected => (
                Link::Up { peer_primary: bits(2, 2) == primary, peer_disk: disk(bits(13, 4)) },
                match connected {
                    10 => Traffic::None,
                    11 | 13 | 16 | 20 | 22 => Traffic::Sending,
                    18 | 19 => Traffic::Comparing,
                    _ => Traffic::Receiving,
                },
            ),
        };
        // The first of its generations is the present one, with the role in its lowest bit. The second is the one
        // from which its bitmap counts.
        let generation = |at| find(info, 7).and_then(|all| long(all, at));
        let has_generation = generation(0).is_some_and(|g| g & !1 != NO_GENERATION);
        let own_generation = generation(8).is_some_and(|g| g != 0);
        let secret = find(answer, NET_CONF).and_then(|conf| find(conf, 1)).map(text);
        let sealed = secret.as_deref().and_then(|secret| secret.split_once(SEAL));
        let fencing = find(answer, DISK_CONF).and_then(|conf| word(find(conf, 7)?, 0));
        let freezes = fencing != Some(GO_ON_WITHOUT_PEER);
        let device = Device {
            primary: bits(0, 2) == primary,
            disk: disk(bits(9, 4)),
            link,
            // For want of data, or of the peer.
            frozen: bits(21, 2) != 0,
            in_use,
            has_generation,
            own_generation,
            sealed: sealed.is_some() && freezes,
        };
        let addresses = find(context, 3).zip(find(context, 4));
        Some(Self {
            device,
            resource: text(find(context, 2)?),
            traffic,
            bytes: number(3).saturating_mul(512),
            differing_bytes: number(10).saturating_mul(BIT_BYTES),
            written: number(18),
            rate_kib: find(answer, DISK_CONF).and_then(|conf| word(find(conf, 8)?, 0)),
            buffers: find(answer, NET_CONF).and_then(|conf| word(find(conf, 14)?, 0)),
            addresses: addresses.map(|(own, peer)| [own.to_vec(), peer.to_vec()]),
            secret: sealed.map(|(plain, _)| plain.to_owned()).or(secret),
            freezes,
        })
    }
}

const fn disk(code: u32) -> Disk {
    match code {
        0 => Disk::Diskless,
        4 => Disk::Inconsistent,
        5 => Disk::Outdated,
        7 => Disk::Consistent,
        8 => Disk::UpToDate,
        // Attaching, failed, negotiating; unknown, of a peer that has not said yet.
        _ => Disk::Changing,
    }
}
