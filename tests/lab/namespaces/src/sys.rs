//! The few system calls of the lab that have no safe wrapper: entering a network namespace before
//! `exec`, taking precedence there, and packet sockets. Nothing else is unsafe here.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::fcntl::{OFlag, open};
use nix::sched::{CloneFlags, setns};
use nix::sys::stat::Mode;
use nix::unistd::write;

/// Ten times the share of an ordinary process.
const NICE: libc::c_int = -10;
const NICE_TEXT: &[u8] = b"-10";

/// Makes `command` start in the network namespace `netns`.
pub(crate) fn spawn_in(command: &mut Command, netns: File) {
    let enter = move || {
        setns(netns.as_fd(), CloneFlags::CLONE_NEWNET).map_err(io::Error::from)?;
        Ok(())
    };
    // SAFETY: between fork and exec only `setns` is called, a plain system call that is
    // async-signal-safe and allocates nothing; the descriptor is owned by the closure.
    unsafe {
        command.pre_exec(enter);
    }
}

/// Makes `command` the leader of a new session, so that a Ctrl-C of the terminal does not reach it.
pub(crate) fn new_session(command: &mut Command) {
    let detach = || {
        nix::unistd::setsid().map_err(io::Error::from)?;
        Ok(())
    };
    // SAFETY: only `setsid` is called between fork and exec; it is async-signal-safe.
    unsafe {
        command.pre_exec(detach);
    }
}

/// Makes `command` a session that is served before others, about as `CPUWeight=1000` serves a unit: by
/// its nice value, and by that of its session where the kernel first shares between sessions
/// (sched_autogroup, sched(7)). Without the right to it, it is one as all others.
pub(crate) fn serve_first(command: &mut Command) {
    let prefer = || {
        nix::unistd::setsid().map_err(io::Error::from)?;
        // SAFETY: a plain system call without pointers; 0 is the calling process.
        let _ = unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICE) };
        if let Ok(session) = open(c"/proc/self/autogroup", OFlag::O_WRONLY, Mode::empty()) {
            let _ = write(&session, NICE_TEXT);
        }
        Ok(())
    };
    // SAFETY: between fork and exec only system calls are made, which are async-signal-safe and allocate
    // nothing.
    unsafe {
        command.pre_exec(prefer);
    }
}

/// A raw socket for whole Ethernet frames of one type.
#[derive(Debug)]
pub(crate) struct PacketSocket {
    fd: OwnedFd,
}

impl PacketSocket {
    /// Opens it on an interface of the calling thread's network namespace, for an Ethernet type.
    ///
    /// # Errors
    /// No such interface, or no right to open packet sockets (CAP_NET_RAW).
    pub(crate) fn open(interface: &str, ethertype: u16) -> io::Result<Self> {
        let ethertype = ethertype.to_be();
        let index = nix::net::if_::if_nametoindex(interface).map_err(io::Error::from)?;
        let kind = libc::SOCK_RAW | libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK;
        // SAFETY: socket() takes no pointer; a failure is -1.
        let raw = unsafe { libc::socket(libc::AF_PACKET, kind, i32::from(ethertype)) };
        if raw < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: `raw` was just returned by socket() and is owned by nobody else.
        let fd = unsafe { OwnedFd::from_raw_fd(raw) };
        // SAFETY: sockaddr_ll is plain data, for which all zeroes is a valid value.
        let mut address: libc::sockaddr_ll = unsafe { std::mem::zeroed() };
        address.sll_family = u16::try_from(libc::AF_PACKET).unwrap_or(0);
        address.sll_protocol = ethertype;
        address.sll_ifindex = i32::try_from(index).unwrap_or(0);
        let len = u32::try_from(size_of::<libc::sockaddr_ll>()).unwrap_or(0);
        // SAFETY: the pointer is to a living sockaddr_ll of exactly `len` bytes.
        let done = unsafe { libc::bind(fd.as_raw_fd(), (&raw const address).cast(), len) };
        if done < 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(Self { fd })
    }

    /// Sends one whole frame.
    pub(crate) fn send(&self, frame: &[u8]) -> io::Result<()> {
        write(&self.fd, frame).map_err(io::Error::from)?;
        Ok(())
    }

    /// Takes one frame, or `WouldBlock`.
    pub(crate) fn receive(&self, frame: &mut [u8]) -> io::Result<usize> {
        nix::unistd::read(&self.fd, frame).map_err(io::Error::from)
    }
}

impl AsFd for PacketSocket {
    fn as_fd(&self) -> std::os::fd::BorrowedFd<'_> {
        self.fd.as_fd()
    }
}
