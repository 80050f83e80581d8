//! SCSI command descriptor blocks, shared by the iSCSI and SG_IO transports. Pure.

use wolfpack_types::disk::{DiskOp, DiskOutcome, PrIn, PrOut, Rewrite, WE_RO};
use wolfpack_types::disks::{DiskId, IdKind};

/// Bytes of the parameters of PERSISTENT RESERVE OUT.
const PR_PARAMETERS_BYTES: u8 = 24;
/// Room for every number that a unit can have.
#[cfg(feature = "iscsi")]
const LUNS_BYTES: u32 = 8 + 8 * 16_384;
/// Room for 1,000 keys: 64 nodes on 15 paths each.
const PR_KEYS_BYTES: u16 = 8 + 8 * 1000;

/// Which way the data goes, and how many bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Data {
    None,
    /// From the unit.
    In(u32),
    /// To the unit.
    Out(u32),
}

/// A command for the unit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Cdb {
    bytes: [u8; 16],
    length: u8,
    pub data: Data,
}

impl Cdb {
    fn new(bytes: &[u8], data: Data) -> Self {
        let mut cdb = Self { bytes: [0; 16], length: 0, data };
        for (to, from) in cdb.bytes.iter_mut().zip(bytes) {
            *to = *from;
            cdb.length += 1;
        }
        cdb
    }

    /// The bytes that are sent.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }

    /// TEST UNIT READY (SPC-4 section 6.47).
    pub(crate) fn test_unit_ready() -> Self {
        Self::new(&[0; 6], Data::None)
    }

    /// RESERVE(6) (SPC-2 section 7.21): the whole unit, for this I_T nexus.
    pub(crate) fn reserve() -> Self {
        Self::new(&[0x16, 0, 0, 0, 0, 0], Data::None)
    }

    /// RELEASE(6) (SPC-2 section 7.16).
    pub(crate) fn release() -> Self {
        Self::new(&[0x17, 0, 0, 0, 0, 0], Data::None)
    }

    /// INQUIRY (SPC-4 section 6.6), standard data or a page of vital product data.
    pub(crate) fn inquiry(page: Option<u8>) -> Self {
        let evpd = u8::from(page.is_some());
        Self::new(&[0x12, evpd, page.unwrap_or(0), 0, 255, 0], Data::In(255))
    }

    /// REPORT LUNS (SPC-4 section 6.33), all that the initiator reaches.
    #[cfg(feature = "iscsi")]
    pub(crate) fn report_luns() -> Self {
        let [a, b, c, d] = LUNS_BYTES.to_be_bytes();
        Self::new(&[0xa0, 0, 0, 0, 0, 0, a, b, c, d, 0, 0], Data::In(LUNS_BYTES))
    }

    /// READ CAPACITY(10) (SBC-3 section 5.16).
    pub(crate) fn read_capacity10() -> Self {
        Self::new(&[0x25, 0, 0, 0, 0, 0, 0, 0, 0, 0], Data::In(8))
    }

    /// READ CAPACITY(16) (SBC-3 section 5.17): SERVICE ACTION IN(16), action 10h.
    pub(crate) fn read_capacity16() -> Self {
        let mut cdb = [0; 16];
        (cdb[0], cdb[1], cdb[13]) = (0x9e, 0x10, 32);
        Self::new(&cdb, Data::In(32))
    }

    /// PERSISTENT RESERVE IN (SPC-4 section 6.15).
    fn pr_in(question: PrIn) -> Self {
        let (action, length): (u8, u16) = match question {
            PrIn::Keys => (0, PR_KEYS_BYTES),
            PrIn::Reservation => (1, 24),
            PrIn::Capabilities => (2, 8),
        };
        let [m, n] = length.to_be_bytes();
        Self::new(&[0x5e, action, 0, 0, 0, 0, 0, m, n, 0], Data::In(u32::from(length)))
    }

    /// PERSISTENT RESERVE OUT (SPC-4 section 6.16); its parameters are [`pr_parameters`].
    fn pr_out(change: &PrOut) -> Self {
        let (action, kind) = match change {
            PrOut::Register { .. } => (0, 0),
            PrOut::Reserve { .. } => (1, WE_RO),
            PrOut::Release { .. } => (2, WE_RO),
            PrOut::Clear { .. } => (3, 0),
            PrOut::Preempt { abort: false, .. } => (4, WE_RO),
            PrOut::Preempt { abort: true, .. } => (5, WE_RO),
            PrOut::RegisterIgnore { .. } => (6, 0),
        };
        let data = Data::Out(u32::from(PR_PARAMETERS_BYTES));
        Self::new(&[0x5f, action, kind, 0, 0, 0, 0, 0, PR_PARAMETERS_BYTES, 0], data)
    }

    /// SYNCHRONIZE CACHE(10) (SBC-3 section 5.22): all of it, ended when it is on the medium.
    pub(crate) fn synchronize_cache() -> Self {
        Self::new(&[0x35, 0, 0, 0, 0, 0, 0, 0, 0, 0], Data::None)
    }

    /// A write of so many bytes; none if that is no whole number of blocks, or more than a transfer
    /// can be.
    pub(crate) fn write(lba: u64, bytes: usize, block_size: u32, fua: bool) -> Option<Self> {
        let length = u32::try_from(bytes).ok()?;
        let blocks = length.checked_div(block_size)?;
        if blocks * block_size != length || blocks == 0 {
            return None;
        }
        let mut cdb = Self::transfer(true, lba, blocks, Data::Out(length));
        if !fua {
            cdb.bytes[1] = 0;
        }
        Some(cdb)
    }

    /// READ or WRITE (SBC-3 sections 5.12 and following): the 10-byte form where it can name the
    /// blocks, else the 16-byte form. Writes have FUA.
    fn transfer(write: bool, lba: u64, blocks: u32, data: Data) -> Self {
        let fua = if write { 0x08 } else { 0 };
        if let (Ok(lba), Ok(blocks)) = (u32::try_from(lba), u16::try_from(blocks)) {
            let [a, b, c, d] = lba.to_be_bytes();
            let [m, n] = blocks.to_be_bytes();
            let code = if write { 0x2a } else { 0x28 };
            return Self::new(&[code, fua, a, b, c, d, 0, m, n, 0], data);
        }
        let mut cdb = [0; 16];
        cdb[0] = if write { 0x8a } else { 0x88 };
        cdb[1] = fua;
        cdb[2..10].copy_from_slice(&lba.to_be_bytes());
        cdb[10..14].copy_from_slice(&blocks.to_be_bytes());
        Self::new(&cdb, data)
    }

    /// The block for an operation on a unit with such blocks; none for LUN RESET, which is a task
    /// management function and no command, and for what is longer than a transfer can be.
    pub(crate) fn of(op: &DiskOp, block_size: u32) -> Option<Self> {
        match op {
            DiskOp::Reserve => Some(Self::reserve()),
            DiskOp::Release => Some(Self::release()),
            DiskOp::Test => Some(Self::test_unit_ready()),
            DiskOp::LunReset => None,
            DiskOp::Pr(change) => Some(Self::pr_out(change)),
            DiskOp::PrIn(question) => Some(Self::pr_in(*question)),
            DiskOp::Read { lba, blocks } => {
                let data = Data::In(blocks.checked_mul(block_size)?);
                Some(Self::transfer(false, *lba, *blocks, data))
            }
            DiskOp::Write { lba, data } => Self::write(*lba, data.len(), block_size, true),
            DiskOp::Rewrite { how, lba, block } => Self::rewrite(*how, *lba, block.len()),
        }
    }

    /// A command that leaves one block as it is; none of SCSI's, or the block is too far for it. The
    /// number of blocks is always given: to WRITE SAME none means all that follow.
    fn rewrite(how: Rewrite, lba: u64, block: usize) -> Option<Self> {
        let bytes = u32::try_from(block).ok()?;
        let short = |code| {
            let [a, b, c, d] = u32::try_from(lba).ok()?.to_be_bytes();
            Some(Self::new(&[code, 0, a, b, c, d, 0, 0, 1, 0], Data::Out(bytes)))
        };
        let long = |code, count_at: usize, data| {
            let mut cdb = [0; 16];
            (cdb[0], cdb[count_at]) = (code, 1);
            cdb[2..10].copy_from_slice(&lba.to_be_bytes());
            Some(Self::new(&cdb, Data::Out(data)))
        };
        match how {
            Rewrite::WriteSame10 => short(0x41),
            Rewrite::WriteAndVerify => short(0x2e),
            Rewrite::WriteSame16 => long(0x93, 13, bytes),
            Rewrite::CompareAndWrite => long(0x89, 13, bytes.checked_mul(2)?),
            Rewrite::Unmap => {
                let length = UNMAP_NOTHING.len();
                let [m, n] = u16::try_from(length).ok()?.to_be_bytes();
                let data = Data::Out(u32::try_from(length).ok()?);
                Some(Self::new(&[0x42, 0, 0, 0, 0, 0, 0, m, n, 0], data))
            }
            Rewrite::WriteZeroes | Rewrite::DatasetManagement => None,
        }
    }
}

/// Parameters of UNMAP without a block descriptor.
const UNMAP_NOTHING: [u8; 8] = [0, 6, 0, 0, 0, 0, 0, 0];

/// What an operation comes to for which there is no command.
pub(crate) fn impossible(op: &DiskOp) -> DiskOutcome {
    match op {
        // A command of another kind of unit.
        DiskOp::Rewrite { .. } => DiskOutcome::Sense { key: 5, asc: 0x20, ascq: 0 },
        _ => DiskOutcome::Transport(format!("{} of a size that cannot be", op.name())),
    }
}

/// The data that goes with a command to the unit.
pub(crate) fn out_data(op: &DiskOp) -> Vec<u8> {
    match op {
        DiskOp::Write { data, .. } => data.clone(),
        DiskOp::Pr(change) => pr_parameters(change).to_vec(),
        DiskOp::Rewrite { how: Rewrite::Unmap, .. } => UNMAP_NOTHING.to_vec(),
        DiskOp::Rewrite { how: Rewrite::CompareAndWrite, block, .. } => block.repeat(2),
        DiskOp::Rewrite { block, .. } => block.clone(),
        _ => Vec::new(),
    }
}

/// Parameters of PERSISTENT RESERVE OUT (SPC-4 section 6.16.3): reservation key, service action key,
/// flags (APTPL).
fn pr_parameters(change: &PrOut) -> [u8; PR_PARAMETERS_BYTES as usize] {
    let (key, other, aptpl) = match *change {
        PrOut::Register { old, new, aptpl } => (old, new, aptpl),
        PrOut::RegisterIgnore { new, aptpl } => (0, new, aptpl),
        PrOut::Reserve { key } | PrOut::Release { key } | PrOut::Clear { key } => (key, 0, false),
        PrOut::Preempt { key, victim, .. } => (key, victim, false),
    };
    let mut out = [0; PR_PARAMETERS_BYTES as usize];
    out[..8].copy_from_slice(&key.to_be_bytes());
    out[8..16].copy_from_slice(&other.to_be_bytes());
    out[20] = u8::from(aptpl);
    out
}

/// Number of blocks and their size from READ CAPACITY(10) or (16) data; `Err(true)` if the shorter
/// form says that the longer one is needed.
pub(crate) fn parse_capacity(data: &[u8]) -> Result<(u64, u32), bool> {
    let word = |at: usize| data.get(at..at + 4).and_then(|b| b.first_chunk::<4>().copied());
    match data.len() {
        8 => match (word(0), word(4)) {
            (Some([255, 255, 255, 255]), _) => Err(true),
            (Some(last), Some(size)) => {
                Ok((u64::from(u32::from_be_bytes(last)) + 1, u32::from_be_bytes(size)))
            }
            _ => Err(false),
        },
        12.. => match (data.first_chunk::<8>(), word(8)) {
            (Some(last), Some(size)) => {
                Ok((u64::from_be_bytes(*last).saturating_add(1), u32::from_be_bytes(size)))
            }
            _ => Err(false),
        },
        _ => Err(false),
    }
}

/// How a target writes the number of a unit, from REPORT LUNS data: the first two bytes of its entry
/// (SAM-5 section 4.7). Some use the flat method (tgt, beyond 255), some write the number as it is (LIO).
#[cfg(feature = "iscsi")]
pub(crate) fn parse_luns(data: &[u8], number: u16) -> Option<u16> {
    let length = data.first_chunk::<4>().map_or(0, |b| u32::from_be_bytes(*b) as usize);
    let listed = data.get(8..)?;
    let listed = listed.get(..length).unwrap_or(listed);
    listed.as_chunks::<8>().0.iter().find_map(|[a, b, rest @ ..]| {
        let address = u16::from_be_bytes([*a, *b]);
        let method = address >> 14;
        (method < 2 && address & 0x3fff == number && *rest == [0; 6]).then_some(address)
    })
}

/// Printable text of a fixed field, without padding.
pub(crate) fn text(field: &[u8]) -> String {
    let printable = field.iter().filter(|b| (0x20..0x7f).contains(*b));
    printable.map(|&b| char::from(b)).collect::<String>().trim().to_owned()
}

/// The designators of the logical unit itself in a device identification page (SPC-4 section
/// 7.8.6): type and value of each.
fn designators(page: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    let length = page.get(2..4).map_or(0, |l| usize::from(u16::from_be_bytes([l[0], l[1]])));
    let mut rest = page.get(4..).unwrap_or_default();
    rest = rest.get(..length).unwrap_or(rest);
    std::iter::from_fn(move || {
        loop {
            let (head, tail) = rest.split_first_chunk::<4>()?;
            let value = tail.get(..usize::from(head[3]))?;
            rest = &tail[value.len()..];
            if head[1] & 0x30 == 0 && !value.is_empty() {
                return Some((head[1] & 0x0f, value));
            }
        }
    })
}

/// The first designator of the unit itself, as hexadecimal digits.
pub(crate) fn parse_designator(page: &[u8]) -> String {
    designators(page).next().map(|(_, value)| hex(value)).unwrap_or_default()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

/// The unit's identity: the best designator of its identification page, else its serial number with
/// vendor and product; none if it has neither. `page80`: the whole page.
pub(crate) fn parse_id(page83: &[u8], page80: &[u8], model: (&str, &str)) -> Option<DiskId> {
    let found = designators(page83).filter_map(|(kind, value)| match kind {
        1 => DiskId::new(IdKind::T10, &String::from_utf8_lossy(value)),
        2 => DiskId::new(IdKind::Eui, &hex(value)),
        3 => DiskId::new(IdKind::Naa, &hex(value)),
        8 => DiskId::new(IdKind::Name, &String::from_utf8_lossy(value)),
        0x0a => DiskId::new(IdKind::Uuid, &hex(value.get(2..)?)),
        _ => None,
    });
    // The longest of a kind: an identity with vendor specific extension says more.
    let best = found.min_by_key(|id| (id.kind(), usize::MAX - id.to_string().len()));
    best.or_else(|| {
        let serial = text(page80.get(4..).unwrap_or_default());
        let (vendor, product) = model;
        (!serial.is_empty())
            .then(|| DiskId::new(IdKind::Serial, &format!("{vendor}.{product}.{serial}")))?
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_the_bytes_of_the_standards() {
        let of = |op: &DiskOp| Cdb::of(op, 512).unwrap();
        assert_eq!(of(&DiskOp::Reserve).bytes(), [0x16, 0, 0, 0, 0, 0]);
        assert_eq!(of(&DiskOp::Release).bytes(), [0x17, 0, 0, 0, 0, 0]);
        assert_eq!(of(&DiskOp::Test).bytes(), [0; 6]);
        let read = of(&DiskOp::Read { lba: 0x0102_0304, blocks: 0x0506 });
        assert_eq!(read.bytes(), [0x28, 0, 1, 2, 3, 4, 0, 5, 6, 0]);
        assert_eq!(read.data, Data::In(0x0506 * 512));
        let write = of(&DiskOp::Write { lba: 7, data: vec![0; 1024] });
        assert_eq!(write.bytes(), [0x2a, 8, 0, 0, 0, 7, 0, 0, 2, 0]);
        let far = of(&DiskOp::Write { lba: 1 << 40, data: vec![0; 512] });
        assert_eq!(far.bytes(), [0x8a, 8, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0]);
    }

    #[test]
    fn persistent_reservations_are_the_bytes_of_the_standard() {
        let of = |op: &DiskOp| Cdb::of(op, 512).unwrap();
        let keys = of(&DiskOp::PrIn(PrIn::Keys));
        assert_eq!(keys.bytes(), [0x5e, 0, 0, 0, 0, 0, 0, 0x1f, 0x48, 0]);
        assert_eq!(keys.data, Data::In(8008));
        let op = DiskOp::Pr(PrOut::Preempt { key: 1, victim: 0x0203, abort: true });
        assert_eq!(of(&op).bytes(), [0x5f, 5, 5, 0, 0, 0, 0, 0, 24, 0]);
        let mut wanted = [0; 24];
        (wanted[7], wanted[14], wanted[15]) = (1, 2, 3);
        assert_eq!(out_data(&op), wanted);
        let op = DiskOp::Pr(PrOut::RegisterIgnore { new: 7, aptpl: true });
        assert_eq!(of(&op).bytes()[..3], [0x5f, 6, 0]);
        assert_eq!((out_data(&op)[15], out_data(&op)[20]), (7, 1));
    }

    #[test]
    fn what_leaves_a_block_as_it_is_names_one_block_and_its_data() {
        let of = |how, lba| {
            let op = DiskOp::Rewrite { how, lba, block: vec![7; 512] };
            Cdb::of(&op, 512).map(|cdb| (cdb.bytes().to_vec(), cdb.data, out_data(&op)))
        };
        let (cdb, data, out) = of(Rewrite::WriteSame10, 0x0102).unwrap();
        assert_eq!((cdb, data), (vec![0x41, 0, 0, 0, 1, 2, 0, 0, 1, 0], Data::Out(512)));
        assert_eq!(out, [7; 512]);
        assert_eq!(of(Rewrite::WriteSame10, 1 << 32), None);
        let (cdb, ..) = of(Rewrite::WriteSame16, 1 << 32).unwrap();
        assert_eq!(cdb, [0x93, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0]);
        let (cdb, data, out) = of(Rewrite::CompareAndWrite, 3).unwrap();
        assert_eq!((cdb[0], cdb[9], cdb[13]), (0x89, 3, 1));
        assert_eq!((data, out.len()), (Data::Out(1024), 1024));
        // Of no block: it cannot take away anything.
        let (cdb, data, out) = of(Rewrite::Unmap, 3).unwrap();
        assert_eq!((cdb, data), (vec![0x42, 0, 0, 0, 0, 0, 0, 0, 8, 0], Data::Out(8)));
        assert_eq!(out, [0, 6, 0, 0, 0, 0, 0, 0]);
        assert_eq!(of(Rewrite::WriteZeroes, 3), None);
    }

    #[test]
    fn a_units_number_is_written_as_its_target_writes_it() {
        let list = |entries: &[[u8; 8]]| {
            let mut data = vec![0, 0, 0, u8::try_from(entries.len() * 8).unwrap(), 0, 0, 0, 0];
            data.extend(entries.concat());
            data
        };
        let one = [0, 1, 0, 0, 0, 0, 0, 0];
        let tgt = list(&[one, [0x41, 0x01, 0, 0, 0, 0, 0, 0]]);
        assert_eq!(parse_luns(&tgt, 257), Some(0x4101));
        assert_eq!(parse_luns(&tgt, 1), Some(1));
        assert_eq!(parse_luns(&tgt, 258), None);
        let lio = list(&[one, [0x01, 0x01, 0, 0, 0, 0, 0, 0]]);
        assert_eq!(parse_luns(&lio, 257), Some(0x0101));
        // Of a second level, or by a method that is no number.
        let others = list(&[[0x01, 0x01, 0, 5, 0, 0, 0, 0], [0xc1, 0x01, 0, 0, 0, 0, 0, 0]]);
        assert_eq!(parse_luns(&others, 257), None);
        assert_eq!(parse_luns(&tgt[..20], 257), None);
        assert_eq!(parse_luns(&[], 257), None);
    }

    #[test]
    fn what_cannot_be_sent_is_no_command() {
        assert_eq!(Cdb::of(&DiskOp::LunReset, 512), None);
        assert_eq!(Cdb::of(&DiskOp::Read { lba: 0, blocks: u32::MAX }, 512), None);
        assert_eq!(Cdb::of(&DiskOp::Write { lba: 0, data: vec![0; 100] }, 512), None);
        assert_eq!(Cdb::of(&DiskOp::Write { lba: 0, data: vec![] }, 512), None);
    }

    #[test]
    fn capacity_and_identity_survive_any_bytes() {
        assert_eq!(parse_capacity(&[0, 0, 0, 9, 0, 0, 2, 0]), Ok((10, 512)));
        assert_eq!(parse_capacity(&[255, 255, 255, 255, 0, 0, 2, 0]), Err(true));
        assert_eq!(parse_capacity(&[0; 3]), Err(false));
        let mut long = [0; 32];
        (long[7], long[10]) = (9, 16);
        assert_eq!(parse_capacity(&long), Ok((10, 4096)));
        assert_eq!(parse_designator(&[0, 0x83, 0, 6, 1, 3, 0, 2, 0xab, 0xcd]), "abcd");
        assert_eq!(parse_designator(&[0, 0x83, 0, 6, 1, 3, 0, 200, 0xab]), "");
        assert_eq!(parse_designator(&[]), "");
        let page = |parts: &[&[u8]]| {
            let body = parts.concat();
            let mut page = vec![0, 0x83, 0, u8::try_from(body.len()).unwrap()];
            page.extend(body);
            page
        };
        let (t10, naa): (&[u8], &[u8]) =
            (&[2, 1, 0, 4, b'I', b'E', b'T', b' '], &[1, 3, 0, 2, 0x60, 1]);
        let port: &[u8] = &[1, 0x13, 0, 2, 0x50, 1];
        let id = |parts: &[&[u8]], serial: &[u8]| {
            parse_id(&page(parts), serial, ("V", "P")).map(|id| id.to_string())
        };
        assert_eq!(id(&[t10, port, naa], &[]).as_deref(), Some("naa.6001"));
        assert_eq!(id(&[t10, port], &[]).as_deref(), Some("t10.IET"));
        assert_eq!(id(&[port], &[0, 0x80, 0, 2, b's', b'1']).as_deref(), Some("serial.V.P.s1"));
        assert_eq!(id(&[port], &[0, 0x80, 0, 2, b' ', b' ']), None);
        assert_eq!(parse_id(&[], &[], ("", "")), None);
        assert_eq!(text(b"  IET \0\x07 "), "IET");
    }
}
