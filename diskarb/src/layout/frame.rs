//! Frames: the single encoding of a value in disk blocks. It distinguishes a valid block from a
//! torn, foreign or unwritten one.
//!
//! ```text
//!  0       4        8        12
//!  | magic | length | crc32c | payload (postcard), length bytes | zeros up to whole blocks
//! ```
//! Fields are little-endian. The checksum (Castagnoli) covers magic, length and payload. On a
//! sealed witness the payload is encrypted ([`super::seal`]): the checksum detects a torn block,
//! and the authentication tag a forged one.

use serde::{Serialize, de::DeserializeOwned};
use wolfpack_types::codec;

use super::seal::Spot;

/// Bytes before the payload.
pub(crate) const HEADER: usize = 12;

/// What kind of block it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Slot,
    Body,
    Checkpoint,
    Record,
    /// The content of a checkpoint, behind its head. It has no frame of its own.
    Content,
    /// The wrapped secret of a sealed register.
    Key,
}

impl Kind {
    pub(super) const fn magic(self) -> [u8; 4] {
        match self {
            Self::Slot => *b"WSLT",
            Self::Body => *b"WBDY",
            Self::Checkpoint => *b"WCKP",
            Self::Record => *b"WREC",
            Self::Content => *b"WCNT",
            Self::Key => *b"WKEY",
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Slot => "slot",
            Self::Body => "slot body",
            Self::Checkpoint => "checkpoint",
            Self::Record => "log record",
            Self::Content => "content of a checkpoint",
            Self::Key => "key",
        }
    }
}

/// The checksum of parts, in order.
pub(crate) fn checksum(parts: &[&[u8]]) -> u32 {
    parts.iter().fold(0, |crc, part| crc32c::crc32c_append(crc, part))
}

/// A value as a frame, padded to whole blocks.
pub(crate) fn frame<T: Serialize>(spot: &Spot, kind: Kind, value: &T, block_size: u32) -> Vec<u8> {
    let payload = spot.seal(kind, codec::encode(value));
    let length = u32::try_from(payload.len()).unwrap_or(u32::MAX).to_le_bytes();
    let crc = checksum(&[&kind.magic(), &length, &payload]);
    let mut out = Vec::with_capacity(HEADER + payload.len());
    out.extend_from_slice(&kind.magic());
    out.extend_from_slice(&length);
    out.extend_from_slice(&crc.to_le_bytes());
    out.extend_from_slice(&payload);
    pad(&mut out, block_size);
    out
}

/// Fills the last block with zeros.
pub(crate) fn pad(data: &mut Vec<u8>, block_size: u32) {
    data.resize(data.len().next_multiple_of(block_size as usize), 0);
}

/// Bytes of the frame (header and payload) that seems to start here, before any check of its
/// content; none if it is not of this kind.
pub(crate) fn extent(kind: Kind, data: &[u8]) -> Option<usize> {
    let (magic, rest) = data.split_first_chunk::<4>()?;
    let length = rest.first_chunk::<4>()?;
    (*magic == kind.magic())
        .then(|| usize::try_from(u32::from_le_bytes(*length)).ok())
        .flatten()
        .and_then(|n| n.checked_add(HEADER))
}

/// The value of the frame at the start of `data`.
///
/// # Errors
/// Not such a frame, truncated, checksum wrong, not sealed for this place by a node of the cluster, or not
/// a value of this type.
pub(crate) fn unframe<T: DeserializeOwned>(
    spot: &Spot,
    kind: Kind,
    data: &[u8],
) -> Result<T, String> {
    let name = kind.name();
    let size = extent(kind, data).ok_or_else(|| format!("not a {name}"))?;
    let frame = data.get(..size).ok_or_else(|| format!("{name} is truncated"))?;
    let (head, payload) = frame.split_at(HEADER);
    let (start, crc) = head.split_at(8);
    if checksum(&[start, payload]).to_le_bytes() != *crc {
        return Err(format!("{name} is torn (checksum)"));
    }
    let payload = spot.open(kind, payload).ok_or_else(|| {
        format!("{name} was not written there by a node of this cluster (wrong authentication tag)")
    })?;
    codec::decode(name, &payload).map_err(|e| e.to_string())
}

#[cfg(test)]
mod tests {
    use wolfpack_types::NodeId;

    use super::super::Station;
    use super::super::seal::{Seal, WitnessKey};
    use super::*;

    fn spot(seal: Seal) -> Spot {
        Spot { seal, lba: 9, at: Station { node: NodeId::new(1).unwrap(), parity: 0 } }
    }

    #[test]
    fn a_sealed_frame_shows_nothing_and_only_its_cluster_reads_it() {
        let [ours, theirs] = [1, 2].map(|n| spot(Seal::Open(WitnessKey::from([n; 32]).into())));
        let block = frame(&ours, Kind::Record, &"hunter2", 512);
        assert!(!block.windows(7).any(|w| w == b"hunter2"));
        let read = |spot: &Spot, block: &[u8]| unframe::<String>(spot, Kind::Record, block);
        assert_eq!(read(&ours, &block).as_deref(), Ok("hunter2"));
        assert!(read(&theirs, &block).unwrap_err().contains("authentication tag"));
        // A torn block is not called forged, and a forged one has a good checksum.
        let mut torn = block.clone();
        torn[20] ^= 1;
        assert!(read(&ours, &torn).unwrap_err().contains("torn"));
        let forged = frame(&spot(Seal::Plain), Kind::Record, &"hunter2", 512);
        assert!(read(&ours, &forged).unwrap_err().contains("authentication tag"));
    }
}
