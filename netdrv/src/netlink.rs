//! Netlink monitor: gives the event loop the kernel's state of links and addresses.
//!
//! ```text
//!   event loop: multicast socket, non-blocking: changes as they happen --------> Picture
//!   thread "wolfpack-links": full dump, at the start and after lost messages ------^
//! ```
//! Requesting a dump takes the kernel's global lock for network configuration, and so does reading
//! the reply. A reset of a network card holds that lock for seconds, and the wait cannot be
//! interrupted. So only the helper thread requests dumps, on its own socket. The heartbeat thread
//! never waits for the lock; it continues with the picture that it has.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use crossbeam_channel::{Sender, unbounded};
use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recvfrom, sendto,
    socket,
};

use crate::inbox::Inbox;
use crate::interfaces::{Dump, Interfaces, Look};

/// RTMGRP_LINK, RTMGRP_IPV4_IFADDR, RTMGRP_IPV6_IFADDR of linux/rtnetlink.h.
const GROUPS: u32 = 0x1 | 0x10 | 0x100;
/// Buffers read in one go: the event loop has peers to answer.
const READS_MAX: usize = 64;
/// The kernel fills up to this in one message of a dump.
const BUFFER_BYTES: usize = 32 << 10;
/// Changes that are kept while everything is asked for; with more it is asked for again.
const CHANGES_BYTES_MAX: usize = 4 << 20;
/// The number of no request: for what was not asked for.
const UNASKED: u32 = 0;

/// The picture of the machine, as the event loop keeps it. Pure.
#[derive(Debug)]
struct Picture {
    /// The last whole one, with all changes since.
    whole: Option<Interfaces>,
    /// Everything is being asked for: what has changed since, in order. It belongs on top of the answer:
    /// each change says how something is, so one that the answer knows already does no harm.
    changes: Option<Vec<Vec<u8>>>,
    /// Some of these changes are lost.
    spoilt: bool,
}

impl Picture {
    /// Of nothing, while everything is asked for.
    const fn new() -> Self {
        Self { whole: None, changes: Some(Vec::new()), spoilt: false }
    }

    /// The kernel tells of changes.
    fn take(&mut self, bytes: &[u8]) {
        if let Some(whole) = &mut self.whole {
            whole.take(bytes, UNASKED);
        }
        if let Some(changes) = &mut self.changes {
            if changes.iter().map(Vec::len).sum::<usize>() < CHANGES_BYTES_MAX {
                changes.push(bytes.to_vec());
            } else {
                self.spoilt = true;
            }
        }
    }

    /// Changes were lost. Whether everything is to be asked for now.
    fn lost(&mut self) -> bool {
        self.spoilt = self.changes.is_some();
        self.changes.get_or_insert_default();
        !self.spoilt
    }

    /// Everything was told. Whether it is to be asked for again.
    fn answered(&mut self, mut all: Interfaces) -> bool {
        let changes = self.changes.take().unwrap_or_default();
        if std::mem::take(&mut self.spoilt) {
            return self.lost();
        }
        for bytes in changes {
            all.take(&bytes, UNASKED);
        }
        self.whole = Some(all);
        false
    }
}

/// Follows the machine's interfaces.
#[derive(Debug)]
pub(crate) struct Netlink {
    socket: OwnedFd,
    picture: Picture,
    buffer: Vec<u8>,
    /// Has the thread ask for everything; it ends with this.
    ask: Sender<()>,
    thread: JoinHandle<()>,
    answers: Arc<Inbox<io::Result<Interfaces>>>,
    taken: VecDeque<io::Result<Interfaces>>,
}

impl Netlink {
    /// In the network namespace of the calling thread; asks for everything. `wake` is called when there is
    /// an answer.
    ///
    /// # Errors
    /// No netlink (a seccomp filter): then interfaces are looked for from time to time.
    pub(crate) fn new(wake: impl Fn() + Send + 'static) -> io::Result<Self> {
        let socket = open(SockFlag::SOCK_NONBLOCK)?;
        bind(socket.as_raw_fd(), &NetlinkAddr::new(0, GROUPS))?;
        let (ask, asked) = unbounded();
        let answers = Arc::new(Inbox::new());
        let told = Arc::clone(&answers);
        let thread = thread::Builder::new().name("wolfpack-links".into()).spawn(move || {
            while asked.recv().is_ok() {
                told.put(everything());
                wake();
            }
        })?;
        let new = Self {
            socket,
            picture: Picture::new(),
            buffer: vec![0; BUFFER_BYTES],
            ask,
            thread,
            answers,
            taken: VecDeque::new(),
        };
        new.ask();
        Ok(new)
    }

    fn ask(&self) {
        // Should the thread be gone, the next reading says so.
        let _ = self.ask.send(());
    }

    /// Whether there is an answer to be read.
    pub(crate) fn answered(&mut self) -> bool {
        self.answers.take(&mut self.taken);
        !self.taken.is_empty()
    }

    /// Reads what the kernel has told, up to a limit. Whether everything was read; the rest is to be
    /// read without a further sign of it.
    ///
    /// # Errors
    /// The socket failed, or the kernel refuses to tell.
    pub(crate) fn read(&mut self) -> io::Result<bool> {
        if self.thread.is_finished() {
            return Err(io::Error::other("its thread has ended"));
        }
        self.answers.take(&mut self.taken);
        if let Some(all) = self.taken.pop_front()
            && self.picture.answered(all?)
        {
            self.ask();
        }
        for _ in 0..READS_MAX {
            match recvfrom::<NetlinkAddr>(self.socket.as_raw_fd(), &mut self.buffer) {
                Ok((length, from)) => {
                    // Any process may write to a netlink socket; only the kernel has number 0.
                    if from.is_some_and(|from| from.pid() == 0) {
                        self.picture.take(self.buffer.get(..length).unwrap_or_default());
                    }
                }
                Err(Errno::EAGAIN) => return Ok(true),
                Err(Errno::EINTR) => {}
                Err(Errno::ENOBUFS) => {
                    if self.picture.lost() {
                        self.ask();
                    }
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(false)
    }

    /// How an interface and an address on it look; None before the kernel has told everything once.
    pub(crate) fn look(&self, name: &str, address: std::net::IpAddr) -> Option<Look> {
        self.picture.whole.as_ref().map(|whole| whole.look(name, address))
    }
}

impl AsFd for Netlink {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

fn open(more: SockFlag) -> io::Result<OwnedFd> {
    let flags = SockFlag::SOCK_CLOEXEC | more;
    Ok(socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkRoute)?)
}

/// A message to the kernel.
type Request = Vec<u8>;

/// What follows from a part of an answer.
#[derive(Debug)]
enum Next {
    Read,
    Ask(Request),
    Done(Interfaces),
}

/// Everything, as it is asked for: links, then addresses. Pure.
#[derive(Debug)]
struct Inquiry {
    kind: Dump,
    /// The number of the last request.
    sequence: u32,
    /// A change disturbed the answer under way: at its end everything is asked for again. (The kernel answers
    /// one request of a socket at a time, and refuses a second one.)
    spoilt: bool,
    all: Interfaces,
}

impl Inquiry {
    fn new() -> (Self, Request) {
        let kind = Dump::Links;
        let mut new = Self { kind, sequence: UNASKED, spoilt: false, all: Interfaces::default() };
        let request = new.ask(kind);
        (new, request)
    }

    fn ask(&mut self, kind: Dump) -> Request {
        self.kind = kind;
        self.sequence = self.sequence.wrapping_add(1);
        kind.request(self.sequence)
    }

    /// Takes a buffer of messages in.
    ///
    /// # Errors
    /// The kernel refuses to tell.
    fn take(&mut self, bytes: &[u8]) -> io::Result<Next> {
        let taken = self.all.take(bytes, self.sequence);
        match taken.refused {
            // There was no room for the beginning of the answer: it comes once there is.
            None | Some(libc::ENOBUFS) => {}
            Some(errno) => return Err(io::Error::from_raw_os_error(errno)),
        }
        self.spoilt |= taken.spoilt;
        Ok(if !taken.done {
            Next::Read
        } else if std::mem::take(&mut self.spoilt) {
            self.all = Interfaces::default();
            Next::Ask(self.ask(Dump::Links))
        } else if self.kind == Dump::Links {
            Next::Ask(self.ask(Dump::Addresses))
        } else {
            Next::Done(std::mem::take(&mut self.all))
        })
    }
}

/// Asks the kernel for all links and addresses, and waits as long as that takes.
fn everything() -> io::Result<Interfaces> {
    let socket = open(SockFlag::empty())?;
    let send = |request: Request| {
        sendto(socket.as_raw_fd(), &request, &NetlinkAddr::new(0, 0), MsgFlags::empty())
    };
    let (mut inquiry, request) = Inquiry::new();
    send(request)?;
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let (length, from) = match recvfrom::<NetlinkAddr>(socket.as_raw_fd(), &mut buffer) {
            Err(Errno::EINTR) => continue,
            read => read?,
        };
        if from.is_none_or(|from| from.pid() != 0) {
            continue;
        }
        match inquiry.take(buffer.get(..length).unwrap_or_default())? {
            Next::Read => {}
            Next::Ask(request) => {
                send(request)?;
            }
            Next::Done(all) => return Ok(all),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const DONE: u16 = 3;
    const ERROR: u16 = 2;
    const DISTURBED: u16 = 0x10;

    /// As the kernel: one answer at a time, of these many parts; a second request is refused.
    struct Kernel {
        parts: usize,
        told: VecDeque<Vec<u8>>,
        /// The number of the answer under way, and its parts that are still to come.
        dump: Option<(u32, usize)>,
        refused: usize,
        asked: usize,
    }

    fn message(kind: u16, flags: u16, sequence: u32, errno: i32) -> Vec<u8> {
        let mut bytes = 20_u32.to_ne_bytes().to_vec();
        bytes.extend(kind.to_ne_bytes());
        bytes.extend(flags.to_ne_bytes());
        bytes.extend(sequence.to_ne_bytes());
        bytes.extend([0; 4]);
        bytes.extend((-errno).to_ne_bytes());
        bytes
    }

    /// The loopback interface has this address, or has it no more.
    fn address(there: bool, last: u8) -> Vec<u8> {
        const NEW: u16 = 20;
        const DEL: u16 = 21;
        let mut bytes = 32_u32.to_ne_bytes().to_vec();
        bytes.extend(if there { NEW } else { DEL }.to_ne_bytes());
        bytes.extend([0; 10]);
        bytes.extend([2, 8, 0, 0, 1, 0, 0, 0, 8, 0, 2, 0, 10, 0, 0, last]);
        bytes
    }

    impl Kernel {
        fn hear(&mut self, request: Request) {
            let sequence = u32::from_ne_bytes(*request[8..].first_chunk().unwrap());
            self.asked += 1;
            if self.dump.is_some() {
                self.refused += 1;
                self.told.push_back(message(ERROR, 0, sequence, libc::EBUSY));
            } else {
                self.dump = Some((sequence, self.parts));
            }
        }

        /// The next buffer; a part of an answer is made when the former was read.
        fn read(&mut self, disturbed: bool) -> Option<Vec<u8>> {
            if let Some((sequence, left)) = &mut self.dump {
                let flags = if disturbed { DISTURBED } else { 0 };
                let kind = if *left == 0 { DONE } else { libc::RTM_GETLINK };
                self.told.push_back(message(kind, flags, *sequence, 0));
                self.dump = left.checked_sub(1).map(|left| (*sequence, left));
            }
            self.told.pop_front()
        }
    }

    #[test]
    fn a_disturbed_answer_is_read_to_its_end_before_anything_is_asked_again() {
        for disturbed in (0..8).map(Some).chain([None]) {
            let told = VecDeque::new();
            let mut kernel = Kernel { parts: 3, told, dump: None, refused: 0, asked: 0 };
            let (mut inquiry, request) = Inquiry::new();
            kernel.hear(request);
            let done = (0..100).any(|number| {
                let bytes = kernel.read(disturbed == Some(number)).expect("it waits for ever");
                match inquiry.take(&bytes).unwrap() {
                    Next::Read => false,
                    Next::Ask(request) => {
                        kernel.hear(request);
                        false
                    }
                    Next::Done(_) => true,
                }
            });
            assert!(done && kernel.refused == 0, "disturbed {disturbed:?}");
            // Links again, or links and addresses.
            let asked = if disturbed.is_none() { 2..=2 } else { 3..=4 };
            assert!(asked.contains(&kernel.asked), "{disturbed:?}: asked {} times", kernel.asked);
        }
    }

    #[test]
    fn a_refusal_ends_it_but_for_want_of_room() {
        let (mut inquiry, _) = Inquiry::new();
        let refused = |errno| message(ERROR, 0, 1, errno);
        assert!(matches!(inquiry.take(&refused(libc::ENOBUFS)), Ok(Next::Read)));
        assert!(matches!(inquiry.take(&message(ERROR, 0, 7, libc::EPERM)), Ok(Next::Read)));
        let error = inquiry.take(&refused(libc::EPERM)).unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::EPERM));
    }

    fn of(changes: &[Vec<u8>]) -> Interfaces {
        let mut all = Interfaces::default();
        for bytes in changes {
            all.take(bytes, UNASKED);
        }
        all
    }

    #[test]
    fn what_changes_while_everything_is_asked_for_is_in_the_picture() {
        let mut picture = Picture::new();
        picture.take(&address(true, 1));
        picture.take(&address(false, 1));
        picture.take(&address(true, 2));
        assert!(picture.whole.is_none());
        // The answer was made between the first two.
        assert!(!picture.answered(of(&[address(true, 1)])));
        assert_eq!(picture.whole, Some(of(&[address(true, 2)])));
        picture.take(&address(true, 3));
        assert_eq!(picture.whole, Some(of(&[address(true, 2), address(true, 3)])));
    }

    #[test]
    fn after_a_loss_everything_is_asked_for_once_and_the_old_picture_holds_meanwhile() {
        let mut picture = Picture::new();
        assert!(!picture.lost(), "it is being asked for");
        assert!(picture.answered(of(&[])), "that answer may be older than what was lost");
        assert!(!picture.answered(of(&[address(true, 1)])));
        assert!(picture.lost());
        picture.take(&address(true, 2));
        assert_eq!(picture.whole, Some(of(&[address(true, 1), address(true, 2)])));
        assert!(!picture.answered(of(&[])));
        assert_eq!(picture.whole, Some(of(&[address(true, 2)])));
    }

    #[test]
    fn the_kernel_tells_everything_without_being_waited_for() {
        let (woken, wake) = unbounded();
        let mut netlink = Netlink::new(move || woken.send(()).unwrap()).unwrap();
        wake.recv().unwrap();
        assert!(netlink.answered());
        while !netlink.read().unwrap() {}
        let look = netlink.look("lo", "127.0.0.1".parse().unwrap()).expect("the picture is whole");
        assert!(look.index.is_some(), "{look:?}");
    }
}
