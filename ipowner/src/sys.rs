//! AF_PACKET sockets for ARP, neighbour discovery and SYNs. This is the crate's only `unsafe` code,
//! needed because no maintained library constructs a `sockaddr_ll`.
//!
//! These sockets bypass the packet filter, so the address filter does not drop what they send.
//! Callers must check the lease first.

use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd};

use socket2::{Domain, Protocol, SockAddr, SockAddrStorage, SockFilter, Socket, Type};

use crate::Mac;

/// The packets that a socket carries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Speech {
    Arp,
    Ndp,
    /// The first segments of TCP connections to this machine, over IPv4.
    Syn,
    Syn6,
}

impl Speech {
    const fn ether_type(self) -> u16 {
        match self {
            Self::Arp => 0x0806,
            Self::Syn => 0x0800,
            Self::Ndp | Self::Syn6 => 0x86dd,
        }
    }
}

// Instructions of classic BPF.
const BYTE: u16 = 0x30;
const EQUAL: u16 = 0x15;
const RETURN: u16 = 0x06;
const BYTE_AFTER_X: u16 = 0x50;
const AND: u16 = 0x54;
const X_IS: u16 = 0x01;
const X_IS_HEADER_LENGTH: u16 = 0xb1;
/// Read as a byte: `PACKET_HOST`, which is 0, or another type.
const PACKET_TYPE: u32 = 0xffff_f004;

/// `header` puts the length of the IP header into X.
fn syns(protocol_at: u32, header: SockFilter) -> [SockFilter; 10] {
    let f = SockFilter::new;
    [
        f(BYTE, 0, 0, protocol_at),
        f(EQUAL, 0, 7, 6),
        header,
        f(BYTE_AFTER_X, 0, 0, 13),
        f(AND, 0, 0, 0x17), // ACK, RST, SYN and FIN
        f(EQUAL, 0, 3, 0x02),
        f(BYTE, 0, 0, PACKET_TYPE),
        f(EQUAL, 0, 1, 0),
        f(RETURN, 0, 0, 0xffff),
        f(RETURN, 0, 0, 0),
    ]
}

/// In the kernel: neighbour solicitations and advertisements that no router has touched. All other
/// IPv6 traffic of the machine never reaches the socket.
fn neighbour_discovery() -> [SockFilter; 9] {
    let f = SockFilter::new;
    [
        f(BYTE, 0, 0, 6), // Next header
        f(EQUAL, 0, 6, 58),
        f(BYTE, 0, 0, 7), // Hop limit
        f(EQUAL, 0, 4, 255),
        f(BYTE, 0, 0, 40), // Type
        f(EQUAL, 1, 0, 135),
        f(EQUAL, 0, 1, 136),
        f(RETURN, 0, 0, 0xffff),
        f(RETURN, 0, 0, 0),
    ]
}

/// A received packet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Received {
    pub(crate) interface: u32,
    /// Sent by this machine through that interface.
    pub(crate) outgoing: bool,
    /// Of the sender.
    pub(crate) mac: Mac,
    /// Bytes written to the buffer.
    pub(crate) length: usize,
}

/// Sends and receives packets without their Ethernet header.
#[derive(Debug)]
pub(crate) struct PacketSocket(Socket);

impl PacketSocket {
    /// Only sends: the kernel gives it nothing.
    pub(crate) fn sender() -> io::Result<Self> {
        Socket::new(Domain::PACKET, Type::DGRAM, Some(Protocol::from(0))).map(Self)
    }

    /// Receives from one interface, or from all with index 0; never blocks.
    pub(crate) fn listener(speech: Speech, interface: u32) -> io::Result<Self> {
        // Protocol 0 first, so that nothing of other interfaces comes before the bind.
        let socket = Self::sender()?;
        let f = SockFilter::new;
        match speech {
            Speech::Arp => {}
            Speech::Ndp => socket.0.attach_filter(&neighbour_discovery())?,
            Speech::Syn => socket.0.attach_filter(&syns(9, f(X_IS_HEADER_LENGTH, 0, 0, 0)))?,
            Speech::Syn6 => socket.0.attach_filter(&syns(6, f(X_IS, 0, 0, 40)))?,
        }
        socket.0.bind(&address(speech, interface, Mac::ZERO)?)?;
        socket.0.set_nonblocking(true)?;
        Ok(socket)
    }

    /// Sends one packet to a neighbour or to all.
    pub(crate) fn send(
        &self,
        speech: Speech,
        interface: u32,
        to: Mac,
        packet: &[u8],
    ) -> io::Result<()> {
        self.0.send_to(packet, &address(speech, interface, to)?).map(drop)
    }

    /// Receives one packet, `None` if none waits; longer ones are cut.
    pub(crate) fn receive(&self, buffer: &mut [u8]) -> io::Result<Option<Received>> {
        let mut room = [MaybeUninit::uninit(); 128];
        let take = buffer.len().min(room.len());
        let (length, from) = match self.0.recv_from(&mut room[..take]) {
            Ok(received) => received,
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(None),
            Err(e) => return Err(e),
        };
        let length = length.min(take);
        for (to, from) in buffer.iter_mut().zip(&room[..length]) {
            // SAFETY: `recv_from` has initialised the first `length` bytes of `room`, and only
            // these are visited.
            *to = unsafe { from.assume_init() };
        }
        if from.len() < size_of_ll() || from.family() != AF_PACKET {
            return Err(io::Error::other("a packet socket gave an address of another family"));
        }
        // SAFETY: the storage behind `as_ptr` is a whole `sockaddr_storage`, larger and at least as
        // strictly aligned as `sockaddr_ll`; the kernel filled it as AF_PACKET, checked above.
        let ll = unsafe { &*from.as_ptr().cast::<libc::sockaddr_ll>() };
        let interface = u32::try_from(ll.sll_ifindex)
            .map_err(|_| io::Error::other("a negative interface index"))?;
        let outgoing = ll.sll_pkttype == libc::PACKET_OUTGOING;
        let mut mac = Mac::ZERO;
        mac.0.copy_from_slice(&ll.sll_addr[..6]);
        Ok(Some(Received { interface, outgoing, mac, length }))
    }
}

impl Drop for PacketSocket {
    fn drop(&mut self) {
        close_elsewhere(&self.0);
    }
}

/// To be called before a socket is closed whose end the kernel lets wait for a grace period, some
/// 20 ms: a resource that goes offline, and the node that it moves to, need not wait for it. The last of
/// two descriptors to be closed waits; that is a copy's, in a thread of its own.
pub(crate) fn close_elsewhere(socket: &impl AsFd) {
    // Without a copy or a thread it is waited for here.
    if let Ok(last) = socket.as_fd().try_clone_to_owned() {
        let _ = std::thread::Builder::new().name("closing".into()).spawn(move || {
            // A new thread often runs before its parent, whose descriptor would then be the last.
            std::thread::sleep(std::time::Duration::from_millis(20));
            drop(last);
        });
    }
}

impl AsFd for PacketSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

#[expect(clippy::cast_possible_truncation, reason = "the constant 17 fits")]
const AF_PACKET: libc::sa_family_t = libc::AF_PACKET as libc::sa_family_t;

#[expect(clippy::cast_possible_truncation, reason = "20 bytes")]
const fn size_of_ll() -> libc::socklen_t {
    size_of::<libc::sockaddr_ll>() as libc::socklen_t
}

const _: () = assert!(size_of::<libc::sockaddr_ll>() <= size_of::<SockAddrStorage>());

fn address(speech: Speech, interface: u32, mac: Mac) -> io::Result<SockAddr> {
    let index = i32::try_from(interface)
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "interface index too large"))?;
    let mut storage = SockAddrStorage::zeroed();
    // SAFETY: `sockaddr_ll` fits into the storage (asserted above), is valid for every bit pattern,
    // and starts with the family as every socket address does.
    let ll = unsafe { storage.view_as::<libc::sockaddr_ll>() };
    ll.sll_family = AF_PACKET;
    ll.sll_protocol = speech.ether_type().to_be();
    ll.sll_ifindex = index;
    ll.sll_halen = 6;
    ll.sll_addr[..6].copy_from_slice(&mac.0);
    // SAFETY: the storage holds a `sockaddr_ll` of that length, written just above.
    Ok(unsafe { SockAddr::new(storage, size_of_ll()) })
}
