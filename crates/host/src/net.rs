//! Listening for TCP connections, and telling clients apart.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use socket2::{Domain, Socket, Type};

/// Listens on an address, also before the machine has it.
///
/// # Errors
/// The port is taken or forbidden, or the machine lacks this family of addresses.
pub fn listen_on(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        // `net.ipv6.bindv6only` would keep IPv4 out.
        socket.set_only_v6(false)?;
        socket.set_freebind_v6(true)?;
    } else {
        socket.set_freebind_v4(true)?;
    }
    socket.bind(&address.into())?;
    socket.listen(1024)?;
    Ok(socket.into())
}

/// Listens on a port of all addresses, of IPv4 and IPv6.
///
/// # Errors
/// The port is taken or forbidden.
pub fn listen_everywhere(port: u16) -> io::Result<TcpListener> {
    // Some machines have no IPv6.
    listen_on((Ipv6Addr::UNSPECIFIED, port).into()).or_else(|e| match e.kind() {
        ErrorKind::AddrInUse | ErrorKind::PermissionDenied => Err(e),
        _ => listen_on((Ipv4Addr::UNSPECIFIED, port).into()),
    })
}

/// One client, as far as addresses show: a machine with one IPv6 address has its whole network.
#[must_use]
pub fn party(from: IpAddr) -> IpAddr {
    match from.to_canonical() {
        IpAddr::V6(address) => {
            Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX)).into()
        }
        v4 => v4,
    }
}
