//! Carries the connections of a tunnel. Each has a TLS session of its own, whose first byte says where
//! the rest goes.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use anyhow::{Context, Result};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixStream};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use wolfpack_host::{Strangers, lock};
use wolfpack_types::NodeId;

use crate::stand_in;
use crate::tls::{self, Identity, NAME};

const TO_SERVER: u8 = 0;
pub(crate) const TO_PROGRAM: u8 = 1;
/// An entrance accepts before it knows whether the node answers. DRBD takes a connection that has lasted
/// for 2 s for a good one.
const CONNECT: Duration = Duration::from_millis(1500);
const HANDSHAKE: Duration = Duration::from_secs(10);
/// After an accept that has failed for lack of files.
const AGAIN: Duration = Duration::from_millis(100);
const BUFFER_BYTES: usize = 64 << 10;
const PROBES: u32 = 4;

#[derive(Debug)]
pub(crate) struct Relay {
    pub(crate) identity: Identity,
    pub(crate) server: SocketAddr,
    pub(crate) timeout: Duration,
    pub(crate) certificates: watch::Sender<BTreeMap<NodeId, String>>,
    pub(crate) routes: watch::Sender<BTreeMap<NodeId, SocketAddr>>,
    pub(crate) calls: mpsc::SyncSender<std::os::unix::net::UnixStream>,
    pub(crate) strangers: Strangers,
    /// The last failure in the journal. Clients try again every second.
    pub(crate) complaint: Mutex<String>,
}

pub(crate) fn adopt(runtime: &Handle, listener: std::net::TcpListener) -> io::Result<TcpListener> {
    let _entered = runtime.enter();
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

/// One end for a thread that blocks, and one for the relay.
pub(crate) fn pair() -> io::Result<(std::os::unix::net::UnixStream, UnixStream)> {
    let (own, relayed) = std::os::unix::net::UnixStream::pair()?;
    relayed.set_nonblocking(true)?;
    Ok((own, UnixStream::from_std(relayed)?))
}

async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(_) => sleep(AGAIN).await,
        }
    }
}

/// Returns when the table no longer has this entry.
async fn change<T: PartialEq>(table: &watch::Sender<BTreeMap<NodeId, T>>, node: NodeId, was: &T) {
    // The sender outlives this call.
    let _ = table.subscribe().wait_for(|all| all.get(&node) != Some(was)).await;
}

impl Relay {
    pub(crate) async fn entrance(
        self: Arc<Self>,
        node: NodeId,
        listener: TcpListener,
        admits: fn(SocketAddr) -> bool,
    ) {
        loop {
            let (client, from) = accept(&listener).await;
            if admits(from) && client.set_nodelay(true).is_ok() {
                tokio::spawn(Arc::clone(&self).carry(node, TO_SERVER, client));
            }
        }
    }

    pub(crate) async fn carry(
        self: Arc<Self>,
        node: NodeId,
        goal: u8,
        client: impl AsyncRead + AsyncWrite + Unpin,
    ) {
        if let Err(e) = self.dial(node, goal, client).await {
            let complaint = format!("the tunnel to node {node} fails: {e:#}");
            if std::mem::replace(&mut *lock(&self.complaint), complaint.clone()) != complaint {
                eprintln!("{complaint}");
            }
        }
    }

    async fn dial(
        &self,
        node: NodeId,
        goal: u8,
        client: impl AsyncRead + AsyncWrite + Unpin,
    ) -> Result<()> {
        let address = *self.routes.borrow().get(&node).context("its address is not known")?;
        let certificate = self.certificates.borrow().get(&node).cloned();
        let certificate = certificate.context("its certificate is not known")?;
        let connected = timeout(CONNECT, TcpStream::connect(address)).await;
        let stream = connected.with_context(|| format!("{address} does not answer"))?;
        let stream = stream.with_context(|| address.to_string())?;
        // Not at the other end, whose server may send to a client that reads slowly.
        SockRef::from(&stream).set_tcp_user_timeout(Some(self.timeout))?;
        let connector = TlsConnector::from(self.identity.client(&certificate)?);
        let handshake = connector.connect(NAME.try_into()?, self.tune(stream)?);
        let mut far = timeout(HANDSHAKE, handshake).await??;
        far.write_u8(goal).await?;
        far.flush().await?;
        tokio::select! {
            () = self.join(far, client, node, &certificate) => {}
            () = change(&self.routes, node, &address) => {}
        }
        Ok(())
    }

    pub(crate) async fn exit(self: Arc<Self>, listener: TcpListener) {
        loop {
            let (stream, _) = accept(&listener).await;
            let relay = Arc::clone(&self);
            // The caller reports what fails, and strangers get no line in the journal.
            tokio::spawn(async move { relay.answer(stream).await });
        }
    }

    async fn answer(&self, stream: TcpStream) -> Result<()> {
        let stream = stream.into_std()?;
        let stranger = self.strangers.enter(&stream)?;
        let trusted = self.certificates.borrow().clone();
        let acceptor = TlsAcceptor::from(self.identity.server(&Vec::from_iter(trusted.values()))?);
        let handshake = acceptor.accept(self.tune(TcpStream::from_std(stream)?)?);
        let mut far = timeout(HANDSHAKE, handshake).await??;
        drop(stranger);
        let shown = far.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let caller = trusted.iter().find(|(_, pem)| tls::decode(pem).ok().as_ref() == shown);
        let (&node, certificate) = caller.context("it is no node")?;
        if far.read_u8().await? == TO_PROGRAM {
            let (own, relayed) = pair()?;
            self.calls.try_send(own)?;
            self.join(far, relayed, node, certificate).await;
            return Ok(());
        }
        let socket = TcpSocket::new_v4()?;
        socket.bind((stand_in(node), 0).into())?;
        let server = socket.connect(self.server).await?;
        server.set_nodelay(true)?;
        self.join(far, server, node, certificate).await;
        Ok(())
    }

    /// The programs at both ends see only the loopback interface, where a lost machine does not show.
    /// Without a buffer, TLS reads 4 KiB at a time.
    fn tune(&self, stream: TcpStream) -> io::Result<BufReader<TcpStream>> {
        let pause = self.timeout / (PROBES + 1);
        let probes = TcpKeepalive::new().with_time(pause).with_interval(pause).with_retries(PROBES);
        SockRef::from(&stream).set_tcp_keepalive(&probes)?;
        stream.set_nodelay(true)?;
        Ok(BufReader::with_capacity(BUFFER_BYTES, stream))
    }

    /// Copies in both directions. However that ends, the two programs see their connections closed.
    async fn join(
        &self,
        mut far: impl AsyncRead + AsyncWrite + Unpin,
        mut near: impl AsyncRead + AsyncWrite + Unpin,
        node: NodeId,
        certificate: &String,
    ) {
        tokio::select! {
            _ = tokio::io::copy_bidirectional_with_sizes(&mut far, &mut near, BUFFER_BYTES, BUFFER_BYTES) => {}
            () = change(&self.certificates, node, certificate) => {}
        }
    }
}
