//! TCP sockets: listening on all addresses, and connecting to a host within a deadline.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

use socket2::{SockRef, TcpKeepalive};

/// Listens on a port of all addresses.
pub(crate) fn listen_everywhere(port: u16) -> io::Result<TcpListener> {
    // The first takes IPv4 too. Some machines have no IPv6.
    TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)).or_else(|e| match e.kind() {
        ErrorKind::AddrInUse | ErrorKind::PermissionDenied => Err(e),
        _ => TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)),
    })
}

/// The addresses of a host. A name may have no answer for a long time, such as when a site comes back from a power
/// cut: then the address where the host was last is as good.
fn addresses(host: &str, last: Option<IpAddr>, patience: Duration) -> io::Result<Vec<IpAddr>> {
    if let Ok(address) = host.parse() {
        return Ok(vec![address]);
    }
    let (tell, told) = channel();
    let name = host.to_owned();
    // It ends when the resolver gives up, which may be later than anybody waits here.
    thread::Builder::new().name("resolve".into()).spawn(move || {
        let found = (name.as_str(), 0).to_socket_addrs();
        // Whoever asked may be gone.
        let _ = tell.send(found.map(|all| all.map(|found| found.ip()).collect::<Vec<_>>()));
    })?;
    let why = match told.recv_timeout(patience) {
        Ok(Ok(found)) if !found.is_empty() => return Ok(found),
        Ok(Ok(_)) => "it has none".to_owned(),
        Ok(Err(e)) => e.to_string(),
        Err(_) => "no answer of the name server".to_owned(),
    };
    last.map(|address| vec![address])
        .ok_or_else(|| io::Error::other(format!("the address of '{host}' cannot be found: {why}")))
}

/// Connects to a host; `last`: where it was before.
pub(crate) fn connect(
    host: &str,
    port: u16,
    last: Option<IpAddr>,
    patience: Duration,
) -> io::Result<TcpStream> {
    let end = Instant::now() + patience;
    let mut failure = io::Error::other(format!("'{host}' has no address"));
    for address in addresses(host, last, patience / 3)? {
        let address = SocketAddr::new(address, port);
        let left = end.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        match TcpStream::connect_timeout(&address, left) {
            Ok(stream) => {
                // A request is one small message, and its answer is waited for.
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            Err(e) => failure = io::Error::new(e.kind(), format!("{address}: {e}")),
        }
    }
    Err(failure)
}

/// Notices within a minute that the other end is gone, and keeps routers from forgetting the connection.
pub(crate) fn stay_alive(stream: &TcpStream) -> io::Result<()> {
    let often = Duration::from_secs(10);
    let how = TcpKeepalive::new().with_time(often * 2).with_interval(often).with_retries(4);
    SockRef::from(stream).set_tcp_keepalive(&how)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(20);

    #[test]
    fn a_host_whose_name_has_no_answer_is_looked_for_where_it_was() {
        let here = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = here.local_addr().unwrap().port();
        connect("127.0.0.1", port, None, PATIENCE).unwrap();
        // A label has at most 63 characters: no name server is asked for this one.
        let nowhere = "x".repeat(64);
        let why = connect(&nowhere, port, None, PATIENCE).unwrap_err().to_string();
        assert!(why.contains("cannot be found"), "{why}");
        let last = Some(IpAddr::from([127, 0, 0, 1]));
        connect(&nowhere, port, last, PATIENCE).unwrap();
    }
}
