//! The listener: accepts TLS connections and applies their limits while the API is enabled.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::server::Acceptor;
use wolfpack_host::net::{listen_everywhere, listen_on};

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

/// Listens on these addresses, or on all of the node; also on those that come later.
pub(crate) fn bind(addresses: Option<&[IpAddr]>, port: u16) -> io::Result<Vec<TcpListener>> {
    let one = |address| {
        let address = SocketAddr::new(address, port);
        listen_on(address).map_err(|e| io::Error::other(format!("{address}: {e}")))
    };
    let all = match addresses {
        Some(addresses) => addresses.iter().copied().map(one).collect(),
        None => {
            vec![listen_everywhere(port).map_err(|e| io::Error::other(format!("port {port}: {e}")))]
        }
    };
    let for_tokio = |listener: io::Result<std::net::TcpListener>| {
        let listener = listener?;
        listener.set_nonblocking(true)?;
        TcpListener::from_std(listener)
    };
    all.into_iter().map(for_tokio).collect()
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
            let peer = Arc::new(Peer { from: from.ip(), known: OnceLock::new() });
            let visit = Visit { server: Arc::clone(server), peer };
            open.spawn(connection(stream, visit, Arc::clone(tls)));
        } else {
            server.refusals.connection(from.ip());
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
        self.server.gate().leave(self.peer.from, self.peer.known.get().is_some());
    }
}

async fn connection(stream: TcpStream, visit: Visit, tls: Arc<Certificates>) {
    let Ok(own) = stream.local_addr() else { return };
    // Answers are whole: nothing is gained by waiting for more.
    let _ = stream.set_nodelay(true);
    let shake = async {
        let begun = LazyConfigAcceptor::new(Acceptor::default(), Impatient::new(stream, STALL));
        let begun = begun.await.ok()?;
        let config = tls.config(own.ip(), begun.client_hello().server_name());
        let config = config.map_err(|e| tracing::warn!("there is no certificate for {own}: {e}"));
        begun.into_stream(config.ok()?).await.ok()
    };
    let Ok(Some(stream)) = timeout(HANDSHAKE, shake).await else { return };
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
