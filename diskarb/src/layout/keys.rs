//! Key blocks: each node stores the secret of a sealed register in its own block, wrapped under the
//! cluster key that it currently uses.

use wolfpack_types::NodeId;
use wolfpack_types::disk::DiskOp;

use super::frame::{Kind, frame, unframe};
use super::seal::{Seal, Spot, WitnessKey};
use super::{Layout, Station};

impl Layout {
    /// The contiguous area of the nodes' key blocks: first block and number of blocks; none if the register
    /// is not sealed.
    pub(crate) fn key_area(&self) -> Option<(u64, u32)> {
        self.sealed().then(|| (1 + self.stations(), u32::from(self.max_nodes)))
    }

    fn key_spot(&self, node: NodeId, wrapping: WitnessKey) -> Spot {
        let lba = 1 + self.stations() + node.index() as u64;
        Spot { seal: Seal::Open(wrapping.into()), lba, at: Station { node, parity: 0 } }
    }

    /// The write by which a node keeps the secret.
    #[must_use]
    pub fn key_image(&self, node: NodeId, wrapping: WitnessKey, secret: WitnessKey) -> DiskOp {
        let spot = self.key_spot(node, wrapping);
        let data = frame(&spot, Kind::Key, &secret.bytes(), self.block_size);
        DiskOp::Write { lba: spot.lba, data }
    }

    /// The secret in a node's key block, and which of the wrapping keys opened it.
    pub(crate) fn parse_key(
        &self,
        node: NodeId,
        wrapping: &[WitnessKey],
        block: &[u8],
    ) -> Option<(WitnessKey, usize)> {
        let open = |&key: &WitnessKey| {
            unframe::<[u8; 32]>(&self.key_spot(node, key), Kind::Key, block).ok()
        };
        wrapping.iter().enumerate().find_map(|(i, key)| Some((WitnessKey::from(open(key)?), i)))
    }

    /// With the secret, without which a sealed register is neither read nor written.
    #[must_use]
    pub fn with_secret(self, secret: WitnessKey) -> Self {
        Self { seal: Seal::Open(secret.into()), ..self }
    }

    /// The secret, if it is known.
    pub(crate) const fn secret(&self) -> Option<WitnessKey> {
        match &self.seal {
            Seal::Open(keys) => Some(keys.secret),
            Seal::Plain | Seal::Locked => None,
        }
    }

    /// Whether everything is known that reading and writing takes.
    pub(crate) const fn is_open(&self) -> bool {
        !matches!(self.seal, Seal::Locked)
    }

    /// What the superblock says: the same without the secret.
    #[must_use]
    pub(crate) const fn locked(self) -> Self {
        Self { seal: Seal::of(self.cluster), ..self }
    }

    /// The same blocks, read as if they were not sealed: for a node that breaks that rule.
    #[must_use]
    pub(crate) const fn unsealed(self) -> Self {
        Self { seal: Seal::Plain, ..self }
    }
}
