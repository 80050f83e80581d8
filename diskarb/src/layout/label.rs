//! The label of a witness disk: shows people which cluster prepared the disk. It follows the
//! superblock in the same block. Nothing depends on it, and a disk from an older release has none.

use wolfpack_types::{ClusterId, Guid};

use super::checksum;

const MAGIC: [u8; 8] = *b"WPLABEL1";
/// Where it stands in the block, and its parts.
const AT: usize = 64;
const ID: usize = AT + 8;
const LENGTH: usize = ID + 16;
const NAME: usize = LENGTH + 1;
/// Names of clusters are not longer.
const NAME_MAX: usize = 63;
const CRC: usize = NAME + NAME_MAX;
const END: usize = CRC + 4;

/// Whose a witness disk is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Label {
    /// The cluster; the register on the disk may have another identity.
    pub cluster: ClusterId,
    pub name: String,
}

impl Label {
    /// Writes it into the block of the superblock.
    pub fn stamp(&self, block: &mut [u8]) {
        let Some(place) = block.get_mut(..END) else { return };
        let bytes = self.name.as_bytes();
        let length = bytes.len().min(NAME_MAX);
        place[AT..].fill(0);
        place[AT..ID].copy_from_slice(&MAGIC);
        place[ID..LENGTH].copy_from_slice(&self.cluster.0.0.to_le_bytes());
        // 63 at most.
        place[LENGTH] = u8::try_from(length).unwrap_or(0);
        place[NAME..NAME + length].copy_from_slice(&bytes[..length]);
        let crc = checksum(&[&place[AT..CRC]]);
        place[CRC..END].copy_from_slice(&crc.to_le_bytes());
    }

    /// Reads it; none if there is none, or none that is whole.
    #[must_use]
    pub fn read(block: &[u8]) -> Option<Self> {
        let place = block.get(..END)?;
        let crc = place[CRC..END].first_chunk::<4>().map(|b| u32::from_le_bytes(*b))?;
        if place[AT..ID] != MAGIC || checksum(&[&place[AT..CRC]]) != crc {
            return None;
        }
        let id = place[ID..LENGTH].first_chunk::<16>().map(|b| u128::from_le_bytes(*b))?;
        let name = place[NAME..CRC].get(..usize::from(place[LENGTH]))?;
        // It is shown to people, whoever wrote it.
        let name: String =
            String::from_utf8_lossy(name).chars().filter(|c| !c.is_control()).collect();
        Some(Self { cluster: ClusterId(Guid(id)), name })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::Layout;
    use super::*;

    #[test]
    fn it_stands_beside_the_superblock() {
        let layout = Layout::new(ClusterId(Guid(7)), 512, 16);
        let mut block = layout.superblock();
        assert_eq!(Label::read(&block), None);
        let label = Label { cluster: ClusterId(Guid(9)), name: "pack".into() };
        label.stamp(&mut block);
        assert_eq!((Label::read(&block), Layout::parse(&block)), (Some(label), Ok(layout)));
        block[AT + 30] ^= 1;
        assert_eq!(Label::read(&block), None);
    }

    proptest! {
        #[test]
        fn any_name_fits_or_is_cut_and_any_block_is_read(
            name in ".{0,80}", noise in proptest::collection::vec(any::<u8>(), 0..512),
        ) {
            let mut block = vec![0; 512];
            Label { cluster: ClusterId(Guid(1)), name: name.clone() }.stamp(&mut block);
            let read = Label::read(&block).unwrap();
            if name.len() <= NAME_MAX && !name.chars().any(char::is_control) {
                prop_assert_eq!(read.name, name);
            }
            let _ = Label::read(&noise);
        }
    }
}
