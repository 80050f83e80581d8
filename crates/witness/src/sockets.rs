//! TCP sockets: noticing that a connection is dead.

use std::io;
use std::net::TcpStream;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};

/// Between two probes of a silent connection.
const PROBE: Duration = Duration::from_secs(1);
/// The silence that ends a connection which waits to be used. Another one is then ready when a node
/// gives up its session.
pub(crate) const WAITING_SILENCE: Duration = Duration::from_secs(3);
/// The silence that ends a session. Nodes give up sooner, by their own deadlines.
pub(crate) const SESSION_SILENCE: Duration = Duration::from_secs(10);

/// Makes the kernel end the connection when the other end has acknowledged nothing for `silence`,
/// whether or not data is under way. The probes also keep routers from forgetting it.
pub(crate) fn end_after(stream: &TcpStream, silence: Duration) -> io::Result<()> {
    let socket = SockRef::from(stream);
    // The timeout takes the place of a number of probes (tcp(7)).
    socket.set_tcp_user_timeout(Some(silence))?;
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(PROBE).with_interval(PROBE))
}
