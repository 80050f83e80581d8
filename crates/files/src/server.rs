//! TCP and TLS. A node makes a key at each start, and trusts only the certificates that members have
//! put into the cluster database, as for a guest's migration.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::ops::DerefMut;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustls::{ClientConnection, ConnectionCommon, ServerConnection, StreamOwned};
use wolfpack_host::{Stranger, Strangers, lock};
use wolfpack_tunnel::tls::{Identity, NAME};

use crate::wire::{self, Served, Stream};

const CONNECT: Duration = Duration::from_secs(2);
const HANDSHAKE: Duration = Duration::from_secs(5);
/// Comparing a million entries takes some seconds, and so may a slow disk.
const SILENCE: Duration = Duration::from_secs(60);

pub(crate) struct Server {
    pub(crate) identity: Identity,
    /// Those of the members, by name.
    pub(crate) certificates: Mutex<BTreeMap<String, String>>,
    /// By the identity of the group: what this node has of it, or why it has nothing.
    pub(crate) offers: Mutex<BTreeMap<String, Result<Arc<Served>, String>>>,
    listening: Mutex<BTreeSet<SocketAddr>>,
    strangers: Strangers,
}

fn handshake<S>(
    connection: &mut impl DerefMut<Target = ConnectionCommon<S>>,
    stream: &mut TcpStream,
) -> Result<()> {
    let began = Instant::now();
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(HANDSHAKE))?;
    stream.set_write_timeout(Some(SILENCE))?;
    while connection.is_handshaking() {
        ensure!(began.elapsed() < HANDSHAKE, "the handshake takes too long");
        while connection.wants_write() {
            connection.write_tls(stream)?;
        }
        ensure!(connection.read_tls(stream)? > 0, "the connection was closed");
        connection.process_new_packets()?;
    }
    Ok(stream.set_read_timeout(Some(SILENCE))?)
}

impl Server {
    pub(crate) fn new() -> Result<Self> {
        Ok(Self {
            identity: Identity::new()?,
            certificates: Mutex::default(),
            offers: Mutex::default(),
            listening: Mutex::default(),
            strangers: Strangers::default(),
        })
    }

    /// Does nothing for an address that it has already.
    pub(crate) fn listen(self: &Arc<Self>, address: SocketAddr) -> Result<()> {
        let mut listening = lock(&self.listening);
        if listening.contains(&address) {
            return Ok(());
        }
        let listener = wolfpack_tunnel::listen(address)
            .with_context(|| format!("cannot listen on {address}"))?;
        let server = Arc::clone(self);
        thread::Builder::new().spawn(move || server.accept(&listener))?;
        listening.insert(address);
        Ok(())
    }

    fn accept(self: &Arc<Self>, listener: &TcpListener) {
        for stream in listener.incoming() {
            let Ok(stream) = stream else {
                thread::sleep(Duration::from_millis(100));
                continue;
            };
            if let Ok(stranger) = self.strangers.enter(&stream) {
                let server = Arc::clone(self);
                // The client reports what fails, and tries again.
                let _ = thread::Builder::new().spawn(move || server.serve(stream, stranger));
            }
        }
    }

    fn serve(&self, mut stream: TcpStream, stranger: Stranger) -> Result<()> {
        let members = Vec::from_iter(lock(&self.certificates).values().cloned());
        let mut connection = ServerConnection::new(self.identity.server(&members)?)?;
        handshake(&mut connection, &mut stream)?;
        drop(stranger);
        wire::serve(StreamOwned::new(connection, stream), |group| {
            let offer = lock(&self.offers).get(group).cloned();
            offer.unwrap_or_else(|| Err("it has not read its files yet".into()))
        })
    }

    pub(crate) fn connect(&self, node: &str, addresses: &[SocketAddr]) -> Result<Box<dyn Stream>> {
        let certificate = lock(&self.certificates).get(node).cloned();
        let certificate = certificate.context("wolfpack-files does not run there")?;
        let port = addresses.first().map_or(0, SocketAddr::port);
        let mut stream = addresses
            .iter()
            .find_map(|address| TcpStream::connect_timeout(address, CONNECT).ok())
            .with_context(|| format!("its TCP port {port} cannot be reached; open that port"))?;
        let config = self.identity.client(&certificate)?;
        let mut connection = ClientConnection::new(config, NAME.try_into()?)?;
        handshake(&mut connection, &mut stream)?;
        Ok(Box::new(StreamOwned::new(connection, stream)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::Replica;
    use crate::store::Store;
    use crate::wire::Source;

    #[test]
    fn only_members_get_files_and_only_from_the_node_that_they_ask() {
        let [a, b, outsider] = [(); 3].map(|()| Arc::new(Server::new().unwrap()));
        for server in [&a, &b, &outsider] {
            let members = [("a", &a), ("b", &b)];
            *lock(&server.certificates) =
                members.map(|(name, s)| (name.into(), s.identity.certificate.clone())).into();
        }
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(top.path(), top.path()).unwrap();
        let replica = Replica::open(store, "web", "web", &Default::default()).unwrap();
        lock(&a.offers).insert("web".into(), Ok(replica.served));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        thread::spawn(move || a.accept(&listener));
        let ask = |client: &Server, node| {
            Source::open(client.connect(node, &[address])?, "web", false)?.offer(None, vec![])
        };
        let _silent = [(); 100].map(|()| TcpStream::connect(address).unwrap());
        assert!(ask(&b, "a").is_ok());
        assert!(ask(&outsider, "a").is_err());
        assert!(ask(&b, "b").is_err());
    }
}
