//! The listener: accepts TLS connections and applies their limits while the API is enabled.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::server::{Peer, Server};
use crate::stall::Impatient;
use crate::tls::Certificates;

/// A handshake, the head of a request, and the time between two requests.
const HANDSHAKE: Duration = Duration::from_secs(10);
const HEAD: Duration = Duration::from_secs(30);
/// A client has to take what was sent to it.
const STALL: Duration = Duration::from_secs(30);
/// Bytes of a head at most.
const HEAD_BYTES: usize = 32 << 10;

/// Listens on all addresses of the node, those too that come later.
pub(crate) async fn bind(port: u16) -> io::Result<TcpListener> {
    match TcpListener::bind(SocketAddr::from((Ipv6Addr::UNSPECIFIED, port))).await {
        // A machine without IPv6.
        Err(e) if e.kind() != io::ErrorKind::AddrInUse => {
            TcpListener::bind(SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))).await
        }
        bound => bound,
    }
}

/// Serves connections until it is dropped, which ends them all.
pub(crate) async fn serve(listener: &TcpListener, server: &Arc<Server>, tls: &Arc<Certificates>) {
    let mut open = JoinSet::new();
    loop {
        while open.try_join_next().is_some() {}
        let (stream, from) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(e) => {
                tracing::warn!("cannot accept a connection: {e}");
                // As when there are no descriptors left: not to spin.
                sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        if server.gate().enter(from.ip()) {
            let peer = Arc::new(Peer { from: from.ip(), known: AtomicBool::new(false) });
            let visit = Visit { server: Arc::clone(server), peer };
            open.spawn(connection(stream, visit, Arc::clone(tls)));
        }
    }
}

/// A connection that counts, however it ends.
struct Visit {
    server: Arc<Server>,
    peer: Arc<Peer>,
}

impl Drop for Visit {
    fn drop(&mut self) {
        self.server.gate().leave(self.peer.from, self.peer.known.load(Ordering::Relaxed));
    }
}

async fn connection(stream: TcpStream, visit: Visit, tls: Arc<Certificates>) {
    let Ok(own) = stream.local_addr() else { return };
    let acceptor = match tls.acceptor(own.ip(), Instant::now()) {
        Ok(acceptor) => acceptor,
        Err(e) => return tracing::warn!("there is no certificate for {}: {e}", own.ip()),
    };
    // Answers are whole: nothing is gained by waiting for more.
    let _ = stream.set_nodelay(true);
    let stream = Impatient::new(stream, STALL);
    let Ok(Ok(stream)) = timeout(HANDSHAKE, acceptor.accept(stream)).await else { return };
    let service =
        service_fn(|request| Arc::clone(&visit.server).serve(Arc::clone(&visit.peer), request));
    // How a connection ends is the client's business.
    let _ = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD)
        .max_buf_size(HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service)
        .await;
}
