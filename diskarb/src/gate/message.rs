//! Device-mapper messages: encodes and decodes `struct dm_ioctl` (linux/dm-ioctl.h, interface 4)
//! with its targets and parameters. Pure; the ioctl itself is in `sys`.
//!
//! No library is used: nine calls that share one structure are less code than any binding, and the
//! guard's actions at the end of a lease should be auditable down to the byte.

use wolfpack_host::DeviceNumber;

use super::table::Table;

/// The interface that is spoken: the oldest one with all the flags used here (deferred removal).
const VERSION: [u32; 3] = [4, 27, 0];
/// Bytes of `struct dm_ioctl`.
const HEADER: usize = 312;
const NAME_AT: usize = 48;
const NAME_BYTES: usize = 128;
const UUID_AT: usize = NAME_AT + NAME_BYTES;
const UUID_BYTES: usize = 129;
/// Bytes of `struct dm_target_spec`.
const SPEC: usize = 40;
/// Room for answers: a list of about a thousand devices.
const ROOM: usize = 64 * 1024;
/// The most room that is given to an answer: a list of a quarter of a million devices.
const ROOM_MAX: usize = 16 << 20;

/// The longest name that the kernel takes.
pub(super) const NAME_MAX: usize = NAME_BYTES - 1;

/// Commands, by their number in the kernel's list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Command {
    List = 2,
    Create = 3,
    Remove = 4,
    Rename = 5,
    /// Suspends, or resumes where [`SUSPEND`] is not given.
    Suspend = 6,
    Status = 7,
    Load = 9,
    Table = 12,
}

impl Command {
    /// The number of the ioctl: `_IOWR(0xfd, n, struct dm_ioctl)`.
    pub(super) const fn request(self) -> u64 {
        0xc138_fd00 | self as u64
    }

    /// In words, for errors.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::List => "listing devices",
            Self::Create => "making the device",
            Self::Remove => "removing the device",
            Self::Rename => "renaming the device",
            Self::Suspend => "suspending or resuming the device",
            Self::Status => "asking for the device's state",
            Self::Load => "loading the table",
            Self::Table => "asking for the table",
        }
    }
}

pub(super) const SUSPEND: u32 = 1 << 1;
/// Of a table: what was loaded, not the targets' states.
pub(super) const STATUS_TABLE: u32 = 1 << 4;
const ACTIVE_PRESENT: u32 = 1 << 5;
const BUFFER_FULL: u32 = 1 << 8;
/// No file system is frozen first: it may have to write for that.
pub(super) const SKIP_LOCKFS: u32 = 1 << 10;
/// What waits in the device is not written first.
pub(super) const NOFLUSH: u32 = 1 << 11;
/// The kernel removes the device when its last user has closed it.
pub(super) const DEFERRED_REMOVE: u32 = 1 << 17;

/// One message: sent, and overwritten with the answer.
#[derive(Debug)]
pub(super) struct Message(Vec<u8>);

/// What an answer says of a device.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Header {
    pub(super) flags: u32,
    pub(super) open_count: i32,
    pub(super) targets: u32,
    pub(super) number: DeviceNumber,
    pub(super) name: String,
    pub(super) uuid: String,
}

impl Header {
    pub(super) const fn suspended(&self) -> bool {
        self.flags & SUSPEND != 0
    }

    pub(super) const fn has_table(&self) -> bool {
        self.flags & ACTIVE_PRESENT != 0
    }
}

impl Message {
    /// About the device `name`; empty: about none.
    pub(super) fn new(name: &str, flags: u32) -> Self {
        Self::with_room(name, flags, ROOM)
    }

    fn with_room(name: &str, flags: u32, room: usize) -> Self {
        let mut m = Self(vec![0; room]);
        for (i, n) in VERSION.into_iter().enumerate() {
            m.put(i * 4, n);
        }
        m.put(12, u32::try_from(room).unwrap_or(u32::MAX));
        m.put(16, u32::try_from(HEADER).unwrap_or(u32::MAX));
        m.put(28, flags);
        m.text(NAME_AT, NAME_BYTES, name);
        m
    }

    /// The answer to a message about no device, which `say` carries out; again with twice the room as
    /// long as the answer did not fit.
    ///
    /// # Errors
    /// Those of `say`.
    pub(super) fn answered<E>(mut say: impl FnMut(&mut Self) -> Result<(), E>) -> Result<Self, E> {
        let mut room = ROOM;
        loop {
            let mut m = Self::with_room("", 0, room);
            say(&mut m)?;
            if !m.cut() || room >= ROOM_MAX {
                return Ok(m);
            }
            room *= 2;
        }
    }

    /// With the device's second, lasting name.
    pub(super) fn uuid(mut self, uuid: &str) -> Self {
        self.text(UUID_AT, UUID_BYTES, uuid);
        self
    }

    /// With a table of one target.
    pub(super) fn table(mut self, table: &Table, sectors: u64) -> Self {
        self.put(20, 1);
        let parameters = table.parameters();
        self.0[HEADER..HEADER + 8].copy_from_slice(&0u64.to_ne_bytes());
        self.0[HEADER + 8..HEADER + 16].copy_from_slice(&sectors.to_ne_bytes());
        let next = (SPEC + parameters.len() + 1).next_multiple_of(8);
        self.put(HEADER + 20, u32::try_from(next).unwrap_or(u32::MAX));
        self.text(HEADER + 24, 16, table.kind());
        self.text(HEADER + SPEC, ROOM - HEADER - SPEC, &parameters);
        self
    }

    /// With a string after the header (the new name).
    pub(super) fn string(mut self, text: &str) -> Self {
        self.text(HEADER, ROOM - HEADER, text);
        self
    }

    fn put(&mut self, at: usize, n: u32) {
        self.0[at..at + 4].copy_from_slice(&n.to_ne_bytes());
    }

    /// Cut at its room, the last byte of which stays 0.
    fn text(&mut self, at: usize, room: usize, text: &str) {
        let bytes = text.as_bytes();
        let n = bytes.len().min(room - 1);
        self.0[at..at + n].copy_from_slice(&bytes[..n]);
        self.0[at + n] = 0;
    }

    pub(super) fn bytes(&mut self) -> &mut [u8] {
        &mut self.0
    }

    fn u32_at(&self, at: usize) -> Option<u32> {
        Some(u32::from_ne_bytes(*self.0.get(at..)?.first_chunk()?))
    }

    fn u64_at(&self, at: usize) -> Option<u64> {
        Some(u64::from_ne_bytes(*self.0.get(at..)?.first_chunk()?))
    }

    fn text_at(&self, at: usize) -> Option<String> {
        let rest = self.0.get(at..)?;
        let end = rest.iter().position(|&b| b == 0)?;
        Some(String::from_utf8_lossy(&rest[..end]).into_owned())
    }

    /// The answer's header. None: the kernel has said what cannot be.
    pub(super) fn header(&self) -> Option<Header> {
        Some(Header {
            flags: self.u32_at(28)?,
            open_count: i32::from_ne_bytes(self.u32_at(24)?.to_ne_bytes()),
            targets: self.u32_at(20)?,
            number: DeviceNumber::of_kernel(self.u64_at(40)?),
            name: self.text_at(NAME_AT)?,
            uuid: self.text_at(UUID_AT)?,
        })
    }

    /// Whether the answer did not fit.
    fn cut(&self) -> bool {
        self.u32_at(28).is_some_and(|flags| flags & BUFFER_FULL != 0)
    }

    /// Where the payload begins; none if it did not fit.
    fn payload(&self) -> Option<usize> {
        if self.cut() {
            return None;
        }
        let start = usize::try_from(self.u32_at(16)?).ok()?;
        (start <= self.0.len()).then_some(start)
    }

    /// The names of an answer to [`Command::List`].
    pub(super) fn names(&self) -> Option<Vec<String>> {
        let mut at = self.payload()?;
        let end = usize::try_from(self.u32_at(12)?).ok()?;
        let mut names = Vec::new();
        // An empty list is one entry without number and name.
        while at + 12 < end {
            if self.u64_at(at)? == 0 {
                break;
            }
            names.push(self.text_at(at + 12)?);
            match usize::try_from(self.u32_at(at + 8)?).ok()? {
                0 => break,
                next => at = at.checked_add(next)?,
            }
        }
        Some(names)
    }

    /// Kind and parameters of the first target of an answer to [`Command::Table`].
    pub(super) fn target(&self) -> Option<(String, String)> {
        let at = self.payload()?;
        Some((self.text_at(at + 24)?, self.text_at(at + SPEC)?))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_requests_are_those_of_the_kernel() {
        // _IOWR: direction 3 << 30, size 312 << 16, type 0xfd << 8.
        let base = (3u64 << 30) | ((HEADER as u64) << 16) | (0xfd << 8);
        assert_eq!(Command::Status.request(), base | 7);
        assert_eq!(Command::Table.request(), base | 12);
    }

    #[test]
    fn a_table_is_said_as_the_kernel_reads_it() {
        let raw = DeviceNumber { major: 8, minor: 16 };
        let mut m =
            Message::new("wolfpack-d", NOFLUSH).uuid("U").table(&Table::Linear(raw), 131_072);
        let h = m.header().unwrap();
        assert_eq!((h.name.as_str(), h.uuid.as_str(), h.targets), ("wolfpack-d", "U", 1));
        assert_eq!(h.flags, NOFLUSH);
        assert_eq!(m.target(), Some(("linear".into(), "8:16 0".into())));
        assert_eq!(m.u64_at(HEADER + 8), Some(131_072));
        assert_eq!(m.u32_at(HEADER + 20).unwrap() % 8, 0);
        assert_eq!(m.bytes().len(), ROOM);
    }

    #[test]
    fn a_name_too_long_is_cut_not_written_into_the_next_field() {
        let m = Message::new(&"n".repeat(500), 0).uuid(&"u".repeat(500));
        let h = m.header().unwrap();
        assert_eq!((h.name.len(), h.uuid.len()), (NAME_MAX, UUID_BYTES - 1));
    }

    #[test]
    fn a_list_is_read() {
        let mut m = Message::new("", 0);
        let entry = |m: &mut Message, at: usize, next: u32, name: &str| {
            m.0[at..at + 8].copy_from_slice(&0xfd00u64.to_ne_bytes());
            m.put(at + 8, next);
            m.text(at + 12, 64, name);
        };
        entry(&mut m, HEADER, 64, "a");
        entry(&mut m, HEADER + 64, 0, "wolfpack-b");
        assert_eq!(m.names().unwrap(), ["a", "wolfpack-b"]);
        m.put(28, BUFFER_FULL);
        assert_eq!(m.names(), None, "a list that did not fit is no list");
        assert!(Message::new("", 0).names().unwrap().is_empty());
    }

    #[test]
    fn an_answer_that_does_not_fit_is_asked_for_with_more_room() {
        let ask = |needed: usize| {
            let mut rooms = Vec::new();
            let answer = Message::answered(|m| {
                let room = m.bytes().len();
                assert_eq!(m.u32_at(12).unwrap() as usize, room);
                m.put(28, if room < needed { BUFFER_FULL } else { 0 });
                rooms.push(room);
                Ok::<(), ()>(())
            });
            (rooms, answer.unwrap().names())
        };
        assert_eq!(ask(0), (vec![ROOM], Some(vec![])));
        assert_eq!(ask(3 * ROOM), (vec![ROOM, 2 * ROOM, 4 * ROOM], Some(vec![])));
        let (rooms, names) = ask(usize::MAX);
        assert_eq!((rooms.last(), names), (Some(&ROOM_MAX), None), "it ends");
    }

    #[test]
    fn numbers_have_two_forms() {
        let n = DeviceNumber { major: 253, minor: 0x1_2345 };
        let kernel = (0x45) | (253 << 8) | ((0x1_2345u64 & !0xff) << 12);
        assert_eq!(DeviceNumber::of_kernel(kernel), n);
        assert_eq!(DeviceNumber::parse(" 253:7\n"), Some(DeviceNumber { major: 253, minor: 7 }));
        assert_eq!(DeviceNumber::parse("253"), None);
    }

    proptest! {
        #[test]
        fn no_answer_panics(noise in proptest::collection::vec(any::<u8>(), 0..2048), at in 0..HEADER) {
            let mut m = Message::new("x", 0);
            for (i, b) in noise.into_iter().enumerate() {
                m.0[at + i] = b;
            }
            let _ = (m.header(), m.names(), m.target());
        }
    }
}
