//! Durable writes for the SCSI transports: data is on the medium when the write completes. A write has the FUA bit
//! and is followed by SYNCHRONIZE CACHE, as far as the unit takes each.
//!
//! FUA alone is not enough: LIO accepts the bit and drops it if its backing disk has a write cache but no FUA, as
//! virtual disks and many SATA disks do. A unit without a volatile cache may refuse either.

use wolfpack_types::disk::DiskOutcome;

use crate::cdb::Cdb;

/// What a unit has refused so far.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Durable {
    no_fua: bool,
    no_synchronize: bool,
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
        let mut written = send(if self.no_fua { &without } else { &with }, data.to_vec());
        // INVALID FIELD IN CDB: nothing was written.
        if !self.no_fua && matches!(written, DiskOutcome::Sense { key: 5, asc: 0x24, .. }) {
            self.no_fua = true;
            written = send(&without, data.to_vec());
        }
        if self.no_synchronize || !matches!(written, DiskOutcome::Good(_)) {
            return written;
        }
        match send(&Cdb::synchronize_cache(), Vec::new()) {
            // INVALID COMMAND OPERATION CODE, or any ILLEGAL REQUEST of a unit that has taken FUA.
            DiskOutcome::Sense { key: 5, asc, .. } if asc == 0x20 || !self.no_fua => {
                self.no_synchronize = true;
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
        assert_eq!(play(&mut knows, &[]), (good.clone(), vec![(0x2a, 8), (0x35, 0)]));
        assert_eq!(play(&mut knows, &[(0x35, 0)]).0, good);
        assert_eq!(play(&mut knows, &[(0x35, 0)]), (good.clone(), vec![(0x2a, 8)]));
        let mut no_fua = Durable::default();
        let refused = [(0x2a, 8)];
        let all = vec![(0x2a, 8), (0x2a, 0), (0x35, 0)];
        assert_eq!(play(&mut no_fua, &refused), (good.clone(), all));
        assert_eq!(play(&mut no_fua, &refused), (good.clone(), vec![(0x2a, 0), (0x35, 0)]));
        let neither = [(0x2a, 8), (0x35, 0)];
        assert_eq!(play(&mut no_fua, &neither).0, good);
        assert_eq!(play(&mut no_fua, &neither), (good, vec![(0x2a, 0)]));
        // A write that fails is not followed by anything.
        let mut bad = Durable { no_fua: true, no_synchronize: false };
        let (end, sent) = play(&mut bad, &[(0x2a, 0)]);
        assert!(matches!(end, DiskOutcome::Sense { .. }) && sent.len() == 1);
    }
}
