//! Decoder for the reservation report of an NVMe namespace (NVM Command Set specification 1.0,
//! section 3.2.6); converts it to the format of PERSISTENT RESERVE IN. Pure, and safe on any input.

use wolfpack_types::disk::WE_RO;

/// Write Exclusive - Registrants Only in the words of NVMe.
const NVME_WE_RO: u8 = 3;

/// Who is registered, and who holds the reservation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Report {
    generation: u32,
    /// In the words of SCSI; 0: nothing is reserved.
    kind: u8,
    /// Keys of the registered controllers, and whether they hold the reservation.
    registered: Vec<(u64, bool)>,
}

impl Report {
    /// Reads a report; `extended`: with 128-bit host identifiers.
    pub(super) fn parse(data: &[u8], extended: bool) -> Result<Self, String> {
        let short = || format!("it ends after {} bytes", data.len());
        let head = data.first_chunk::<24>().ok_or_else(short)?;
        let generation = u32::from_le_bytes([head[0], head[1], head[2], head[3]]);
        let count = usize::from(u16::from_le_bytes([head[5], head[6]]));
        let (first, size, key_at) = if extended { (64, 64, 8) } else { (24, 24, 16) };
        let listed = data.get(first..first + count * size);
        let listed = listed
            .ok_or_else(|| format!("it lists {count} controllers, more than are supported"))?;
        let mut registered = Vec::new();
        for entry in listed.chunks_exact(size) {
            let key = entry[key_at..].first_chunk::<8>().ok_or_else(short)?;
            registered.push((u64::from_le_bytes(*key), entry[2] & 1 != 0));
        }
        let kind = match head[4] {
            0 => 0,
            NVME_WE_RO => WE_RO,
            // 1, 2: for the holder alone; 4: exclusive for registrants; 5, 6: all registrants.
            1 => 1,
            2 => 3,
            4 => 6,
            5 => 7,
            6 => 8,
            other => return Err(format!("a reservation of type {other}")),
        };
        Ok(Self { generation, kind, registered })
    }

    /// As READ KEYS data.
    pub(super) fn keys_data(&self) -> Vec<u8> {
        let mut data = self.generation.to_be_bytes().to_vec();
        let length = u32::try_from(self.registered.len() * 8).unwrap_or(u32::MAX);
        data.extend(length.to_be_bytes());
        data.extend(self.registered.iter().flat_map(|(key, _)| key.to_be_bytes()));
        data
    }

    /// As READ RESERVATION data.
    pub(super) fn reservation_data(&self) -> Vec<u8> {
        let mut data = self.generation.to_be_bytes().to_vec();
        let holder = self.registered.iter().find(|(_, holds)| *holds).map(|(key, _)| *key);
        match (self.kind, holder) {
            (0, _) => data.extend([0; 4]),
            // Of all registrants nobody is the holder.
            (kind, holder) => {
                data.extend(16u32.to_be_bytes());
                data.extend(holder.unwrap_or(0).to_be_bytes());
                data.extend([0, 0, 0, 0, 0, kind, 0, 0]);
            }
        }
        data
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use wolfpack_types::disks::PrKey;

    use super::*;
    use crate::pr::{parse_keys, parse_reservation};

    fn report(extended: bool) -> Vec<u8> {
        let (head, size, key_at) = if extended { (64, 64, 8) } else { (24, 24, 16) };
        let mut data = vec![0; head + 2 * size + 100];
        (data[0], data[4], data[5]) = (9, NVME_WE_RO, 2);
        data[head + key_at] = 0xaa;
        data[head + size + 2] = 1;
        data[head + size + key_at] = 0xbb;
        data
    }

    #[test]
    fn both_forms_say_the_same() {
        for extended in [false, true] {
            let read = Report::parse(&report(extended), extended).unwrap();
            let keys = parse_keys(&read.keys_data()).unwrap();
            assert_eq!(keys.generation, 9);
            assert!(keys.keys.into_iter().eq([PrKey(0xaa), PrKey(0xbb)]));
            let held = parse_reservation(&read.reservation_data()).unwrap();
            assert_eq!(held.by, Some((PrKey(0xbb), WE_RO)));
        }
        let nothing = Report::parse(&[0; 64], true).unwrap();
        assert_eq!(parse_reservation(&nothing.reservation_data()).unwrap().by, None);
        assert!(Report::parse(&[0; 20], false).is_err());
        let mut many = report(true);
        many[6] = 0xff;
        assert!(Report::parse(&many, true).unwrap_err().contains("more than"));
    }

    proptest! {
        #[test]
        fn any_bytes_are_decoded_or_refused(
            data in prop::collection::vec(any::<u8>(), 0..300), extended in any::<bool>(),
        ) {
            if let Ok(report) = Report::parse(&data, extended) {
                prop_assert!(parse_keys(&report.keys_data()).is_ok());
                prop_assert!(parse_reservation(&report.reservation_data()).is_ok());
            }
        }
    }
}
