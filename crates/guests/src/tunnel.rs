//! Connects the libvirt of the source to that of the target for one migration, by TLS. Each side makes a
//! key for it, and trusts only the certificate that the other has put into the cluster database.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional_with_sizes};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use wolfpack_tunnel::tls::{Identity, NAME};

const HANDSHAKE: Duration = Duration::from_secs(5);
/// Connections that have not shown a certificate yet.
const WAITING_MAX: usize = 32;
/// The size of libvirt's messages.
const BUFFER: usize = 256 << 10;

async fn join(
    mut node: impl AsyncRead + AsyncWrite + Unpin,
    mut libvirt: UnixStream,
) -> Result<()> {
    Ok(copy_bidirectional_with_sizes(&mut node, &mut libvirt, BUFFER, BUFFER).await.map(drop)?)
}

async fn serve(listener: TcpListener, acceptor: TlsAcceptor) -> Result<()> {
    let places = Arc::new(tokio::sync::Semaphore::new(WAITING_MAX));
    loop {
        let place = Arc::clone(&places).acquire_owned().await?;
        let (stream, _) = listener.accept().await?;
        let acceptor = acceptor.clone();
        tokio::spawn(async move {
            stream.set_nodelay(true)?;
            let node = timeout(HANDSHAKE, acceptor.accept(stream)).await??;
            drop(place);
            join(node, UnixStream::connect(wolfpack_guests::socket::path()).await?).await
        });
    }
}

/// One end. Dropping it closes its sockets.
pub(crate) struct Tunnel(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Tunnel {
    fn run(runtime: Runtime) -> Result<Self> {
        let (open, closed) = oneshot::channel();
        Ok(Self(Some((open, thread::Builder::new().spawn(move || _ = runtime.block_on(closed))?))))
    }

    /// The end at the target. A network that is down has no address to listen on.
    pub(crate) fn to_libvirt(own: &Identity, peer: &str, addresses: &[SocketAddr]) -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let acceptor = TlsAcceptor::from(own.server(&[peer])?);
        let listeners: Vec<_> = addresses
            .iter()
            .flat_map(|address| runtime.block_on(TcpListener::bind(address)))
            .collect();
        ensure!(!listeners.is_empty(), "it cannot listen on any of {addresses:?}");
        listeners
            .into_iter()
            .for_each(|listener| drop(runtime.spawn(serve(listener, acceptor.clone()))));
        Self::run(runtime)
    }

    /// The end at the source, which takes one connection on `socket`.
    pub(crate) fn to_node(
        own: &Identity,
        peer: &str,
        addresses: &[SocketAddr],
        socket: &Path,
    ) -> Result<Self> {
        let stream = addresses
            .iter()
            .find_map(|address| std::net::TcpStream::connect_timeout(address, HANDSHAKE).ok());
        let stream = stream
            .with_context(|| format!("none of {addresses:?} can be reached; open that TCP port"))?;
        stream.set_nodelay(true).and_then(|()| stream.set_nonblocking(true))?;
        // There may be none.
        let _ = std::fs::remove_file(socket);
        let runtime = Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let node = timeout(
                HANDSHAKE,
                TlsConnector::from(own.client(peer)?)
                    .connect(NAME.try_into()?, TcpStream::from_std(stream)?),
            )
            .await??;
            let listener = UnixListener::bind(socket)?;
            tokio::spawn(async move { join(node, listener.accept().await?.0).await });
            anyhow::Ok(())
        })?;
        Self::run(runtime)
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        if let Some((open, thread)) = self.0.take() {
            drop(open);
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_side_accepts_only_the_other() {
        let [source, target, third] = [(); 3].map(|()| Identity::new().unwrap());
        for (client, server, works) in
            [(&source, &target, true), (&third, &target, false), (&source, &third, false)]
        {
            let (one, other) = tokio::io::duplex(BUFFER);
            let connecting = TlsConnector::from(client.client(&target.certificate).unwrap())
                .connect(NAME.try_into().unwrap(), one);
            let (_, accepted) = tokio::join!(
                connecting,
                TlsAcceptor::from(server.server(&[&source.certificate]).unwrap()).accept(other)
            );
            assert_eq!(accepted.is_ok(), works);
        }
    }
}
