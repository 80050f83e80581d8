//! Asks a TCP port with a lone SYN. The server never sees a connection, so it neither logs one nor, as
//! MariaDB would, blocks the node for its broken handshakes.

use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use socket2::{Domain, SockFilter, Socket, Type};
use wolfpack_types::connections::Connection;

use crate::tickle::{open, segment};

const SYN: u8 = 0x02;
const ATTEMPTS: usize = 3;
const TIMEOUT: Duration = Duration::from_millis(400);

/// What a port makes of a SYN.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Answer {
    Accepted,
    /// The machine has answered, and nothing listens.
    Refused,
    /// A filter has dropped or rejected it, or there is no such machine.
    Silent,
}

fn local(socket: &Socket) -> io::Result<SocketAddr> {
    socket.local_addr()?.as_socket().ok_or_else(|| io::ErrorKind::Unsupported.into())
}

/// The address from which this machine would reach another one. Nothing is sent.
///
/// # Errors
/// There is no route.
pub fn source_for(to: SocketAddr) -> io::Result<IpAddr> {
    let socket = Socket::new(Domain::for_address(to), Type::DGRAM, None)?;
    socket.connect(&to.into())?;
    Ok(local(&socket)?.ip())
}

/// # Errors
/// There is no route, or raw sockets are not permitted.
pub fn knock(to: SocketAddr) -> io::Result<Answer> {
    let from = source_for(to)?;
    // It keeps others from using the port.
    let reserved = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
    reserved.bind(&SocketAddr::new(from, 0).into())?;
    let port = local(&reserved)?.port();
    let mut socket = open(from)?;
    let mut packet = [0; 80];
    // A raw socket gets a copy of all TCP traffic; with its IP header only in IPv4.
    let start: u8 = if to.is_ipv4() { 20 } else { 0 };
    let ports = u32::from(to.port()) << 16 | u32::from(port);
    let load_word = 0x20;
    let jump_if_equal = 0x15;
    let keep = 0x06;
    socket.attach_filter(&[
        SockFilter::new(load_word, 0, 0, start.into()),
        SockFilter::new(jump_if_equal, 0, 1, ports),
        SockFilter::new(keep, 0, 0, u32::MAX),
        SockFilter::new(keep, 0, 0, 0),
    ])?;
    // What came before the filter.
    while socket.read(&mut packet).is_ok() {}
    socket.set_nonblocking(false)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    let syn = segment(from, &Connection { port, client: to.ip(), client_port: to.port() }, SYN);
    for _ in 0..ATTEMPTS {
        socket.send_to(&syn, &SocketAddr::new(to.ip(), 0).into())?;
        if socket.read(&mut packet).is_ok() {
            return Ok(if packet[usize::from(start) + 13] & SYN == 0 {
                Answer::Refused
            } else {
                Answer::Accepted
            });
        }
    }
    Ok(Answer::Silent)
}
