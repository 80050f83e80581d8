//! Duplicate address detection before a take-over (RFC 5227 section 2.1.1, RFC 4862 section 5.4),
//! with shorter waits: two probes 100 ms apart, then 150 ms of listening. A failover cannot afford
//! the seconds that the RFCs specify, and a host on a cluster's network answers within
//! milliseconds.

use std::io;
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::os::fd::AsFd;

use crate::neighbour::Neighbours;
use crate::route::send_error;
use crate::{Address, IpError, Mac};

/// When the probes are sent, and when listening ends.
const PROBES: [Duration; 2] = [Duration::ZERO, Duration::from_millis(100)];
const LISTEN: Duration = Duration::from_millis(250);

/// What probing has shown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProbeOutcome {
    /// Nobody answered.
    Free,
    /// Somebody has the address, or is probing for it at this moment too.
    InUse {
        /// Who.
        mac: Mac,
    },
}

/// Probes on an interface that has the hardware address `own`; answers of this machine itself,
/// through any of its interfaces (`own_all`), do not count.
pub(crate) fn probe(
    address: &Address,
    interface: u32,
    own: Mac,
    own_all: &[Mac],
) -> Result<ProbeOutcome, IpError> {
    let fail = |e: io::Error| send_error(address.interface(), "probing for an address", e);
    let socket = Neighbours::of(address.ip(), interface).map_err(fail)?;
    let start = Instant::now();
    let mut unsent = PROBES.iter();
    let mut next = unsent.next();
    loop {
        let passed = start.elapsed();
        if let Some(_due) = next.filter(|&&at| at <= passed) {
            socket.probe(interface, own, address.ip()).map_err(fail)?;
            next = unsent.next();
            continue;
        }
        if let Some(mac) = hear(&socket, address, own_all).map_err(fail)? {
            return Ok(ProbeOutcome::InUse { mac });
        }
        // Listening ends a full interval after the last probe, even if that one was late.
        let until = next.copied().unwrap_or(LISTEN);
        if passed >= until {
            return Ok(ProbeOutcome::Free);
        }
        let wait = u16::try_from((until - passed).as_millis() + 1).unwrap_or(u16::MAX);
        let mut fds = [PollFd::new(socket.as_fd(), PollFlags::POLLIN)];
        match poll(&mut fds, PollTimeout::from(wait)) {
            Ok(_) | Err(nix::Error::EINTR) => {}
            Err(e) => return Err(fail(e.into())),
        }
    }
}

/// Reads what waits, until a conflict.
fn hear(socket: &Neighbours, address: &Address, own: &[Mac]) -> io::Result<Option<Mac>> {
    let mut most = usize::MAX;
    while let Some(word) = socket.hear(&mut most)? {
        // Claimed, or wanted by another at this moment: then neither may take it.
        if word.ip == address.ip() && !word.outgoing && !own.contains(&word.mac) {
            return Ok(Some(word.mac));
        }
    }
    Ok(None)
}
