//! The epoll backend: mio, recvmmsg and sendmmsg, for systems without io_uring (old kernels,
//! `kernel.io_uring_disabled`, seccomp filters of containers).
//!
//! mio is edge-triggered, so a socket stays marked as readable until it has been drained. Sockets
//! are read in batches; the remainder is read in the next turn, after the other sockets. mio's
//! timeouts are whole milliseconds, a tenth of a heartbeat in the fastest profile, so a kernel
//! timer ends the waits instead.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::time::Duration;

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll};
use nix::sys::time::TimeSpec;
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use socket2::SockAddr;

use super::outgoing::{Outgoing, SLOT_BYTES, SLOTS, TRIES, maybe_of_another};
use super::port::{Happened, Token, source};

/// Datagrams taken from one socket in one turn.
const BATCH: usize = 64;
/// Descriptors that can be ready at once: 16 networks, an eventfd, netlink, the timer.
const READY: usize = 32;
/// So that a longer datagram is seen to be too long.
const BUFFER_BYTES: usize = SLOT_BYTES + 4;

/// Above the bits of a token: a watched descriptor.
const WATCH: u64 = 1 << 32;
/// The end of a wait.
const TIMER: u64 = 1 << 33;

/// A socket that is received on.
#[derive(Clone, Copy)]
struct Open {
    token: Token,
    fd: RawFd,
    /// It may hold datagrams that mio does not report again.
    unread: bool,
    /// An error of the network waits to be reported.
    failed: bool,
}

/// Where recvmmsg puts what it receives. Boxed once: addresses within stay valid.
struct Incoming {
    headers: [libc::mmsghdr; BATCH],
    parts: [libc::iovec; BATCH],
    names: [libc::sockaddr_storage; BATCH],
    bytes: [[u8; BUFFER_BYTES]; BATCH],
}

/// A datagram that the kernel would not take.
struct Failed {
    token: Token,
    node: u8,
    errno: i32,
    /// It was not tried again.
    lost: bool,
}

/// A poll of mio and the memory of its sockets.
pub(crate) struct Poller {
    poll: Poll,
    events: Events,
    timer: TimerFd,
    sockets: Vec<Open>,
    /// Watched descriptors that have become readable.
    readable: Vec<u8>,
    incoming: Box<Incoming>,
    outgoing: Outgoing,
    /// Slots in the order of sending, by socket.
    order: Vec<u8>,
    headers: Box<[libc::mmsghdr; SLOTS]>,
    /// What the kernel would not take since this was told last.
    failed: Vec<Failed>,
}

impl std::fmt::Debug for Poller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Poller(..)")
    }
}

impl Poller {
    pub(crate) fn new() -> io::Result<Self> {
        // SAFETY: all of these are integers, arrays of them, or raw pointers, for all of which zero
        // is a valid value.
        let (incoming, headers) = unsafe {
            (
                Box::<Incoming>::new_zeroed().assume_init(),
                Box::<[libc::mmsghdr; SLOTS]>::new_zeroed().assume_init(),
            )
        };
        let flags = TimerFlags::TFD_CLOEXEC | TimerFlags::TFD_NONBLOCK;
        let timer = TimerFd::new(ClockId::CLOCK_BOOTTIME, flags)?;
        let poller = Self {
            poll: Poll::new()?,
            events: Events::with_capacity(READY),
            timer,
            sockets: Vec::new(),
            readable: Vec::with_capacity(READY),
            incoming,
            outgoing: Outgoing::new(),
            order: Vec::with_capacity(SLOTS),
            headers,
            failed: Vec::with_capacity(SLOTS),
        };
        poller.register(TIMER, poller.timer.as_fd())?;
        Ok(poller)
    }

    fn register(&self, number: u64, fd: BorrowedFd<'_>) -> io::Result<()> {
        let token = mio::Token(usize::try_from(number).map_err(io::Error::other)?);
        self.poll.registry().register(&mut SourceFd(&fd.as_raw_fd()), token, Interest::READABLE)
    }

    pub(crate) fn open(&mut self, token: Token, socket: BorrowedFd<'_>) -> io::Result<()> {
        self.register(token.to_bits(), socket)?;
        self.sockets.push(Open { token, fd: socket.as_raw_fd(), unread: false, failed: false });
        Ok(())
    }

    pub(crate) fn close(&mut self, token: Token, socket: BorrowedFd<'_>) -> io::Result<()> {
        self.sockets.retain(|open| open.token != token);
        // What it has queued leaves while it is still open.
        self.flush();
        self.poll.registry().deregister(&mut SourceFd(&socket.as_raw_fd()))
    }

    /// It need not be read to be reported the next time.
    pub(crate) fn watch(&mut self, watched: u8, fd: BorrowedFd<'_>) -> io::Result<()> {
        self.register(WATCH | u64::from(watched), fd)
    }

    #[expect(clippy::unnecessary_wraps, reason = "the other loop's sends can fail as a whole")]
    pub(crate) fn send(
        &mut self,
        token: Token,
        socket: BorrowedFd<'_>,
        (to, node): (&SockAddr, u8),
        bytes: &[u8],
    ) -> io::Result<()> {
        if self.outgoing.full() {
            self.flush();
        }
        self.outgoing.put(socket.as_raw_fd(), token, node, to, bytes);
        Ok(())
    }

    /// Sends all that is queued, with one call for each socket.
    fn flush(&mut self) {
        let waiting = std::mem::take(&mut self.outgoing.waiting);
        if waiting == 0 {
            return;
        }
        self.order.clear();
        self.order.extend((0..waiting).filter_map(|n| u8::try_from(n).ok()));
        // By socket, and on each in the order in which they came.
        let Self { order, outgoing, .. } = self;
        order.sort_unstable_by_key(|&n| (outgoing.fd(n), n));
        let mut start = 0;
        while start < waiting {
            let socket = self.outgoing.fd(self.order[start]);
            let mut end = start;
            while end < waiting && self.outgoing.fd(self.order[end]) == socket {
                end += 1;
            }
            self.flush_socket(socket, start, end);
            start = end;
        }
    }

    fn flush_socket(&mut self, fd: RawFd, start: usize, end: usize) {
        for at in start..end {
            if let Some(slot) = self.outgoing.get(usize::from(self.order[at])) {
                self.headers[at].msg_hdr = slot.header;
            }
        }
        let mut at = start;
        while at < end {
            let count = libc::c_uint::try_from(end - at).unwrap_or(0);
            let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
            // SAFETY: `at..end` lies within the headers, which point into slots that live as long
            // as self and are not touched meanwhile.
            let sent =
                unsafe { libc::sendmmsg(fd, self.headers[at..end].as_mut_ptr(), count, flags) };
            if let Ok(sent @ 1..) = usize::try_from(sent) {
                at += sent;
                continue;
            }
            let errno = io::Error::last_os_error().raw_os_error().unwrap_or(0);
            let Some(slot) = self.outgoing.get(usize::from(self.order[at])) else { return };
            slot.tries += 1;
            let lost = !maybe_of_another(errno) || slot.tries >= TRIES;
            self.failed.push(Failed { token: slot.token, node: slot.node, errno, lost });
            if lost {
                at += 1;
            }
        }
    }

    pub(crate) fn wait(&mut self, longest: Duration) -> io::Result<()> {
        self.flush();
        // What is known already is processed at once.
        let at_once = !self.failed.is_empty()
            || !self.readable.is_empty()
            || self.sockets.iter().any(|open| open.unread);
        let timeout = if at_once || longest.is_zero() {
            Some(Duration::ZERO)
        } else {
            let end = Expiration::OneShot(TimeSpec::from_duration(longest));
            self.timer.set(end, TimerSetTimeFlags::empty())?;
            None
        };
        match self.poll.poll(&mut self.events, timeout) {
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            done => done?,
        }
        self.note();
        Ok(())
    }

    /// Keeps what mio reports only once.
    fn note(&mut self) {
        for event in &self.events {
            let number = event.token().0 as u64;
            if number & WATCH != 0 {
                let [watched, ..] = number.to_le_bytes();
                if !self.readable.contains(&watched) {
                    self.readable.push(watched);
                }
            } else if number & TIMER == 0 {
                let token = Token::from_bits(number);
                for open in self.sockets.iter_mut().filter(|open| open.token == token) {
                    open.unread = true;
                    open.failed |= event.is_error();
                }
            }
        }
    }

    #[expect(clippy::unnecessary_wraps, reason = "the other loop's can fail")]
    pub(crate) fn process(&mut self, each: &mut dyn FnMut(Happened<'_>)) -> io::Result<usize> {
        let mut datagrams = 0;
        for Failed { token, node, errno, lost } in self.failed.drain(..) {
            if maybe_of_another(errno) {
                each(Happened::Interrupted { token, errno, stopped: false });
            }
            if lost {
                each(Happened::SendFailed { token, node, errno });
            }
        }
        for watched in self.readable.drain(..) {
            each(Happened::Readable { watched });
        }
        for at in 0..self.sockets.len() {
            let Open { token, fd, unread, failed } = self.sockets[at];
            if failed {
                each(Happened::Interrupted { token, errno: 0, stopped: false });
            }
            if unread {
                let (count, more) = self.receive(token, fd, each);
                (self.sockets[at].unread, self.sockets[at].failed) = (more, false);
                datagrams += count;
            }
        }
        Ok(datagrams)
    }

    /// Takes one batch from a socket: how many datagrams, and whether there may be more.
    fn receive(
        &mut self,
        token: Token,
        fd: RawFd,
        each: &mut dyn FnMut(Happened<'_>),
    ) -> (usize, bool) {
        let Incoming { headers, parts, names, bytes } = &mut *self.incoming;
        for at in 0..BATCH {
            parts[at].iov_base = bytes[at].as_mut_ptr().cast();
            parts[at].iov_len = BUFFER_BYTES;
            let header = &mut headers[at].msg_hdr;
            header.msg_name = (&raw mut names[at]).cast();
            header.msg_namelen =
                libc::socklen_t::try_from(size_of::<libc::sockaddr_storage>()).unwrap_or(0);
            header.msg_iov = &raw mut parts[at];
            header.msg_iovlen = 1;
        }
        let batch = libc::c_uint::try_from(BATCH).unwrap_or(0);
        // SAFETY: BATCH headers, each of which points to a name, a part and a buffer of this box,
        // of the sizes given; nothing else touches them during the call.
        let count = unsafe {
            libc::recvmmsg(
                fd,
                headers.as_mut_ptr(),
                batch,
                libc::MSG_DONTWAIT,
                std::ptr::null_mut(),
            )
        };
        let Ok(count) = usize::try_from(count) else {
            let errno = io::Error::last_os_error().raw_os_error().unwrap_or(0);
            if !matches!(errno, libc::EAGAIN | libc::EINTR) {
                each(Happened::Interrupted { token, errno, stopped: false });
            }
            // An error comes before the datagrams that wait behind it.
            return (0, errno != libc::EAGAIN);
        };
        for at in 0..count.min(BATCH) {
            let length = usize::try_from(headers[at].msg_len).unwrap_or(0).min(BUFFER_BYTES);
            let name = usize::try_from(headers[at].msg_hdr.msg_namelen).unwrap_or(0);
            let source = source(storage_bytes(&names[at], name));
            each(Happened::Datagram { token, source, bytes: &mut bytes[at][..length] });
        }
        (count, count >= BATCH)
    }
}

/// The first bytes of an address that the kernel has written.
fn storage_bytes(name: &libc::sockaddr_storage, length: usize) -> &[u8] {
    let length = length.min(size_of::<libc::sockaddr_storage>());
    // SAFETY: the storage was zeroed and then written by the kernel: every byte is initialised; the
    // length is within it; the borrow lives as long as the storage's.
    unsafe { std::slice::from_raw_parts((&raw const *name).cast::<u8>(), length) }
}
