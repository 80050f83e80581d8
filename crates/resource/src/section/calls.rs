//! The crash record: a monitor records each entry point of a resource here before calling it, and
//! clears the entry afterwards. After SIGKILL, SIGSEGV or a hang, the service reads which calls
//! were in progress.
//!
//! ```text
//! head    0 resources held   8 thread that got a fatal signal   16 beat   24.. zero
//! slot   64 + 64 i:   0 claimed by (thread id, 0: free)    8 sequence (odd: being written)
//!        16 entry point (code, 0: none)   24, 32 resource (high, low half)
//!        40 thread id   48 start (CLOCK_BOOTTIME ns)   56 zero
//! ```
//!
//! Lock-free: a thread claims a slot once, by compare-and-swap, and records its calls there (see
//! [`super::record`]). A writer that dies halfway leaves an odd sequence. The entry point had then
//! either not started or already returned, so a torn slot is counted but blames no resource.

use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicU64, Ordering};

use nix::unistd::gettid;
use wolfpack_types::monitor::{Blame, EntryPoint};
use wolfpack_types::{Instant, ResourceId};

use super::record::{self, OWNER, SEQUENCE, Words};
use super::{CALL_SLOTS, SectionError, area, check};
use crate::sys::{ReadMap, WriteMap};

pub(super) const AT_HELD: usize = 0;
pub(super) const AT_CRASHED_THREAD: usize = 8;
pub(super) const AT_BEAT: usize = 16;
pub(super) const SLOTS_AT: usize = 64;
pub(super) const SLOT_BYTES: usize = 64;

pub(super) const fn slot_at(index: usize) -> usize {
    SLOTS_AT + index * SLOT_BYTES
}

/// A monitor's own area, for writing.
#[derive(Debug)]
pub struct CallRecorder {
    pub(super) map: WriteMap,
}

/// A thread's slot, which nobody else writes; dropping it frees the slot.
#[derive(Debug)]
pub struct Lane<'a> {
    map: &'a WriteMap,
    at: usize,
    thread: u64,
    sequence: u64,
}

/// A recorded call; dropping it says that the call has returned.
#[derive(Debug)]
pub struct Call<'a> {
    map: &'a WriteMap,
    at: usize,
    /// The slot was claimed for this call alone.
    alone: bool,
}

impl CallRecorder {
    /// Opens the area of monitor `number`.
    ///
    /// # Errors
    /// Not a section, or a number out of range.
    pub fn open(fd: BorrowedFd<'_>, number: u32) -> Result<Self, SectionError> {
        check(fd)?;
        let map = WriteMap::new(fd, area(number)?)
            .map_err(|source| SectionError::Kernel { act: "map", source })?;
        Ok(Self { map })
    }

    /// Claims a slot for the calling thread, which makes all its calls there. None: all
    /// [`CALL_SLOTS`] are taken.
    #[must_use]
    pub fn lane(&self) -> Option<Lane<'_>> {
        let thread = u64::from(gettid().as_raw().unsigned_abs()).max(1);
        let free = |&index: &usize| {
            let owner = self.map.word(slot_at(index) + OWNER);
            owner.compare_exchange(0, thread, Ordering::SeqCst, Ordering::SeqCst).is_ok()
        };
        let at = slot_at((0..CALL_SLOTS).find(free)?);
        // Even, whatever its former owner left.
        let sequence = Words::load(&self.map, at + SEQUENCE, Ordering::Acquire).next_multiple_of(2);
        Some(Lane { map: &self.map, at, thread, sequence })
    }

    /// Records that this thread is about to call an entry point, in a slot for this call alone.
    ///
    /// # Panics
    /// More than [`CALL_SLOTS`] calls at once, which the limit on threads excludes.
    #[must_use]
    pub fn begin(&self, entry_point: EntryPoint, resource: ResourceId, now: Instant) -> Call<'_> {
        let mut lane = self.lane().expect("a call slot for each thread of a monitor");
        let mut call = lane.begin(entry_point, resource, now);
        call.alone = true;
        // The slot goes with the call, not with the lane.
        std::mem::forget(lane);
        call
    }

    /// Counts a resource that will be started, *before* the lease is checked for the start: either
    /// the guard sees the count at lease end, or the check comes later and sees the lease over.
    pub fn hold(&self) {
        self.map.word(AT_HELD).fetch_add(1, Ordering::SeqCst);
    }

    /// Nothing of a held resource runs any more.
    pub fn release(&self) {
        let word = self.map.word(AT_HELD);
        let old = word.fetch_sub(1, Ordering::SeqCst);
        assert!(old > 0, "a release for each hold");
    }

    /// Says that the monitor goes round.
    pub fn beat(&self, now: Instant) {
        self.map.store(AT_BEAT, now.0);
    }

    /// Where a handler of deadly signals stores the thread id.
    #[must_use]
    pub fn crashed_thread(&self) -> &AtomicU64 {
        self.map.word(AT_CRASHED_THREAD)
    }
}

impl<'a> Lane<'a> {
    /// Records that this thread is about to call an entry point. No system call, no lock.
    #[must_use]
    pub fn begin(
        &mut self,
        entry_point: EntryPoint,
        resource: ResourceId,
        now: Instant,
    ) -> Call<'a> {
        let call = InProgress { resource, entry_point, thread: self.thread, since: now };
        self.sequence = record::begin(self.map, self.at, self.sequence, &call);
        Call { map: self.map, at: self.at, alone: false }
    }
}

impl Drop for Lane<'_> {
    fn drop(&mut self) {
        self.map.store(self.at + OWNER, 0);
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        record::end(self.map, self.at);
        if self.alone {
            self.map.store(self.at + OWNER, 0);
        }
    }
}

/// A call that had not returned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InProgress {
    pub resource: ResourceId,
    pub entry_point: EntryPoint,
    /// Kernel thread id, for its stack and wait channel if it hangs.
    pub thread: u64,
    pub since: Instant,
}

/// What a monitor was doing.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CallReport {
    /// Oldest first.
    pub calls: Vec<InProgress>,
    /// Slots whose writer died in the midst of writing.
    pub torn: usize,
    /// The thread that got a deadly signal, if the monitor could still write it down.
    pub crashed_thread: Option<u64>,
}

impl CallReport {
    /// The call to blame for a crash: that of the thread which got the signal; without one
    /// (SIGKILL) the newest, because calls that have run for long were survived for long.
    #[must_use]
    pub fn blame(&self) -> Option<Blame> {
        let call = match self.crashed_thread {
            Some(thread) => self.calls.iter().find(|c| c.thread == thread)?,
            None => self.calls.last()?,
        };
        Some(Blame { resource: call.resource, entry_point: call.entry_point })
    }
}

/// A monitor's area, for the service: valid until the guard starts a monitor of that number again.
#[derive(Debug)]
pub struct CallReader {
    map: ReadMap,
}

impl CallReader {
    /// Opens the area of monitor `number`.
    ///
    /// # Errors
    /// Not a section, or a number out of range.
    pub fn open(fd: BorrowedFd<'_>, number: u32) -> Result<Self, SectionError> {
        check(fd)?;
        let map = ReadMap::new(fd, area(number)?)
            .map_err(|source| SectionError::Kernel { act: "map", source })?;
        Ok(Self { map })
    }

    /// What the monitor is doing, or was doing when it died.
    #[must_use]
    pub fn calls_in_progress(&self) -> CallReport {
        let mut report = CallReport::default();
        for index in 0..CALL_SLOTS {
            match record::read(&self.map, slot_at(index)) {
                Ok(call) => report.calls.extend(call),
                Err(record::Torn) => report.torn += 1,
            }
        }
        report.calls.sort_by_key(|c| (c.since, c.thread));
        report.crashed_thread = Some(self.map.load(AT_CRASHED_THREAD)).filter(|&t| t != 0);
        report
    }

    /// When the monitor last said that it goes round; zero: never yet.
    #[must_use]
    pub fn beat(&self) -> Instant {
        Instant(self.map.load(AT_BEAT))
    }
}
