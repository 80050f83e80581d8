//! Sends `AllTerminated` (P7) to every peer on every network: nothing of this instance runs any
//! more.
//!
//! It is called only after the guard has verified this. Datagrams can be lost, so the message is
//! sent five times. It never becomes false again, so repetition is harmless.

use std::collections::BTreeMap;
use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use wolfpack_netdrv::{ClusterKey, NodeKey, address_on, all_terminated};
use wolfpack_types::config::Config;
use wolfpack_types::security::PublicKey;
use wolfpack_types::{Instant, NodeId, NodeInc};

/// When it is said, from the moment at which it is known.
const TIMES: [Duration; 5] = [
    Duration::ZERO,
    Duration::from_millis(10),
    Duration::from_millis(40),
    Duration::from_millis(100),
    Duration::from_millis(200),
];

/// The one that goes from peer to peer.
#[derive(Debug)]
pub(super) struct Announcer {
    networks: Vec<Network>,
    port: u16,
    /// The key of this node, if the others know it by one.
    own: Option<NodeKey>,
    peers: BTreeMap<NodeId, Option<PublicKey>>,
    news: Option<News>,
}

/// A network, and where on it this node and its peers are.
#[derive(Debug)]
struct Network {
    interface: String,
    own: IpAddr,
    peers: Vec<(NodeId, IpAddr)>,
}

#[derive(Debug)]
struct News {
    to_one: BTreeMap<NodeId, Vec<u8>>,
    since: Instant,
    said: usize,
}

impl Announcer {
    pub(super) fn new(config: &Config) -> Self {
        let mut new =
            Self { networks: Vec::new(), port: 0, own: None, peers: BTreeMap::new(), news: None };
        new.know(config);
        new
    }

    /// Speaks to these nodes from now on.
    pub(super) fn know(&mut self, config: &Config) {
        let me = config.nodes.get(&config.me);
        let networks = config.networks.iter().filter_map(|network| {
            let own = *me?.addresses.get(&network.id)?;
            let peers = config.peers().filter_map(|p| Some((p.id, *p.addresses.get(&network.id)?)));
            Some(Network { interface: network.interface.clone(), own, peers: peers.collect() })
        });
        (self.networks, self.port) = (networks.collect(), config.port);
        self.peers = config.peers().map(|peer| (peer.id, peer.public_key)).collect();
        if me.is_some_and(|me| me.public_key.is_some()) {
            // Read now: when it is needed, the disk may be what has failed.
            match NodeKey::load(&config.state_dir.join("node.key")) {
                Ok(key) => self.own = Some(key),
                Err(e) => tracing::warn!(
                    "{e}: if the cluster service of this node dies, the others wait for its lease, \
                     because they cannot authenticate this guard"
                ),
            }
        }
    }

    /// Begins to say it, now for the first time.
    pub(super) fn proclaim(&mut self, now: Instant, key: &ClusterKey, who: NodeInc) {
        let to_one = self.peers.iter().filter_map(|(&peer, &theirs)| {
            Some((peer, all_terminated::seal_for(key, who, self.own.as_ref(), (peer, theirs))?))
        });
        self.news = Some(News { to_one: to_one.collect(), since: now, said: 0 });
        self.work(now);
    }

    /// Says it again if it is time to.
    pub(super) fn work(&mut self, now: Instant) {
        while self.next_deadline().is_some_and(|d| d <= now) {
            let Some(news) = &mut self.news else { return };
            news.said += 1;
            for network in &self.networks {
                if let Err(e) = network.say(self.port, news) {
                    let own = network.own;
                    tracing::warn!(%own, "AllTerminated could not be sent from this address: {e}");
                }
            }
            if news.said == TIMES.len() {
                self.news = None;
            }
        }
    }

    /// When to call [`Announcer::work`]; none when all is said.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let news = self.news.as_ref()?;
        Some(news.since + TIMES[news.said])
    }
}

impl Network {
    fn say(&self, port: u16, news: &News) -> std::io::Result<()> {
        // A socket for each time: networks come and go, and this is rare.
        let socket = UdpSocket::bind(address_on(&self.interface, self.own, 0))?;
        socket.set_nonblocking(true)?;
        let mut last = Ok(());
        for (peer, address) in &self.peers {
            let to = address_on(&self.interface, *address, port);
            if let Some(Err(e)) = news.to_one.get(peer).map(|word| socket.send_to(word, to)) {
                last = Err(e);
            }
        }
        last
    }
}
