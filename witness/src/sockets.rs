//! TCP sockets: listening on all addresses, and noticing that a connection is dead.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener, TcpStream};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};

/// Between two probes of a silent connection.
const PROBE: Duration = Duration::from_secs(1);
/// The silence that ends a connection which waits to be used. Another one is then ready when a node
/// gives up its session.
pub(crate) const WAITING_SILENCE: Duration = Duration::from_secs(3);
/// The silence that ends a session. Nodes give up sooner, by their own deadlines.
pub(crate) const SESSION_SILENCE: Duration = Duration::from_secs(10);

/// Listens on a port of all addresses.
pub(crate) fn listen_everywhere(port: u16) -> io::Result<TcpListener> {
    // The first takes IPv4 too. Some machines have no IPv6.
    TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)).or_else(|e| match e.kind() {
        ErrorKind::AddrInUse | ErrorKind::PermissionDenied => Err(e),
        _ => TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)),
    })
}

/// Makes the kernel end the connection when the other end has acknowledged nothing for `silence`,
/// whether or not data is under way. The probes also keep routers from forgetting it.
pub(crate) fn end_after(stream: &TcpStream, silence: Duration) -> io::Result<()> {
    let socket = SockRef::from(stream);
    // The timeout takes the place of a number of probes (tcp(7)).
    socket.set_tcp_user_timeout(Some(silence))?;
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(PROBE).with_interval(PROBE))
}
