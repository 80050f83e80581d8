//! Durable writes for the SCSI transports: data is on the medium when the write completes. Uses FUA
//! if the unit supports it, otherwise SYNCHRONIZE CACHE after the write.
//!
//! A unit without a volatile cache may reject the FUA bit, as LIO does without
//! `emulate_write_cache`. Its writes are durable without the bit.

use wolfpack_types::disk::DiskOutcome;

use crate::cdb::Cdb;

/// How a unit's writes are made durable, as far as it is known.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Durable {
    #[default]
    Fua,
    /// It refuses FUA: SYNCHRONIZE CACHE after each write.
    Synchronize,
    /// It refuses both: it has no cache that could be lost.
    Plain,
}

impl Durable {
    /// Writes a whole number of blocks of `block_size`; `send` sends one command to its end.
    pub(crate) fn write(
        &mut self,
        lba: u64,
        data: &[u8],
        block_size: u32,
        mut send: impl FnMut(&Cdb, Vec<u8>) -> DiskOutcome,
    ) -> DiskOutcome {
        let cdb = |fua| Cdb::write(lba, data.len(), block_size, fua);
        let (Some(with), Some(without)) = (cdb(true), cdb(false)) else {
            return DiskOutcome::Transport("WRITE of a size that cannot be".to_owned());
        };
        if *self == Self::Fua {
            match send(&with, data.to_vec()) {
                // INVALID FIELD IN CDB: nothing was written.
                DiskOutcome::Sense { key: 5, asc: 0x24, .. } => *self = Self::Synchronize,
                other => return other,
            }
        }
        let written = send(&without, data.to_vec());
        if *self == Self::Plain || !matches!(written, DiskOutcome::Good(_)) {
            return written;
        }
        match send(&Cdb::synchronize_cache(), Vec::new()) {
            // INVALID COMMAND OPERATION CODE.
            DiskOutcome::Sense { key: 5, asc: 0x20, .. } => {
                *self = Self::Plain;
                written
            }
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn play(durable: &mut Durable, refused: &[(u8, u8)]) -> (DiskOutcome, Vec<(u8, u8)>) {
        let mut sent = Vec::new();
        let end = durable.write(7, &[0; 512], 512, |cdb, _| {
            let bytes = cdb.bytes();
            let what = (bytes[0], bytes[1]);
            sent.push(what);
            if refused.contains(&what) {
                let asc = if what.0 == 0x35 { 0x20 } else { 0x24 };
                return DiskOutcome::Sense { key: 5, asc, ascq: 0 };
            }
            DiskOutcome::Good(vec![])
        });
        (end, sent)
    }

    #[test]
    fn what_a_unit_refuses_is_remembered_and_the_write_is_durable_all_the_same() {
        let good = DiskOutcome::Good(vec![]);
        let mut knows = Durable::default();
        assert_eq!(play(&mut knows, &[]), (good.clone(), vec![(0x2a, 8)]));
        let mut no_fua = Durable::default();
        let refused = [(0x2a, 8)];
        let all = vec![(0x2a, 8), (0x2a, 0), (0x35, 0)];
        assert_eq!(play(&mut no_fua, &refused), (good.clone(), all));
        assert_eq!(play(&mut no_fua, &refused), (good.clone(), vec![(0x2a, 0), (0x35, 0)]));
        let neither = [(0x2a, 8), (0x35, 0)];
        assert_eq!(play(&mut no_fua, &neither).0, good);
        assert_eq!(play(&mut no_fua, &neither), (good, vec![(0x2a, 0)]));
        // A write that fails is not followed by anything.
        let mut bad = Durable::Synchronize;
        let (end, sent) = play(&mut bad, &[(0x2a, 0)]);
        assert!(matches!(end, DiskOutcome::Sense { .. }) && sent.len() == 1);
    }
}
