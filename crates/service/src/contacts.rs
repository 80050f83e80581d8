//! Nodes that joined or were readdressed. The core reports them, the network driver is told to
//! accept their traffic, and a file beside the configuration records them for the next start and
//! for the guard.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::thread;

use crossbeam_channel::{Sender, unbounded};
use wolfpack_host::update_file;
use wolfpack_netdrv::NewPeer;
use wolfpack_types::config::{NodeConfig, joined_path};
use wolfpack_types::objects::Node;
use wolfpack_types::{NetworkId, NodeId};

use crate::effects::Effects;
use crate::jobs::Done;
use crate::post::Post;

/// The state of the contacts, and the thread that writes them down, because a disk may block.
#[derive(Debug)]
pub(crate) struct Contacts {
    texts: Sender<String>,
    /// Nodes that are heard as others said, and how they were heard before.
    greeted: BTreeMap<NodeId, Option<NodeConfig>>,
    /// Those that are up.
    paths: BTreeSet<(NodeId, NetworkId)>,
    /// The new addresses of nodes that still answer at their old ones.
    moving: BTreeMap<NodeId, NodeConfig>,
}

impl Contacts {
    /// Starts the thread; it ends with this value.
    ///
    /// # Errors
    /// There can be no thread.
    pub(crate) fn start(config: &Path, done: Post<Done>) -> io::Result<Self> {
        let path = joined_path(config);
        let (texts, inbox) = unbounded::<String>();
        let work = move || {
            while let Ok(text) = inbox.recv() {
                // Of several the last has all.
                let text = inbox.try_iter().last().unwrap_or(text);
                match update_file(&path, text.as_bytes(), 0o666) {
                    Ok(false) => {}
                    // The service may have ended meanwhile.
                    Ok(true) => drop(done.send(Done::Contacts)),
                    Err(e) => tracing::error!(
                        "{} cannot be written: {e}; without its database, this node would not find \
                         the nodes that joined later",
                        path.display()
                    ),
                }
            }
        };
        thread::Builder::new().name("wolfpack-joined".into()).spawn(work)?;
        Ok(Self {
            texts,
            greeted: BTreeMap::new(),
            paths: BTreeSet::new(),
            moving: BTreeMap::new(),
        })
    }
}

impl Effects {
    /// Others tell of a node that joined later. The files of this node do not say so: it may not be true.
    pub(crate) fn greet(&mut self, node: &Node) {
        let Some(new) = self.config.clone().news_of(node) else { return };
        tracing::info!(
            "node '{}' is contacted at the addresses that other nodes reported",
            node.name
        );
        let before = self.config.nodes.get(&node.id).cloned();
        if self.hear(new) {
            self.contacts.greeted.entry(node.id).or_insert(before);
        }
    }

    /// Has the driver hear a node so; whether it does.
    fn hear(&mut self, new: NodeConfig) -> bool {
        let Some(key) = new.public_key else { return false };
        let peer = NewPeer { node: new.id, addresses: new.addresses.clone(), key };
        let is_same_machine = |old: &&NodeConfig| {
            old.public_key == new.public_key && old.addresses.keys().eq(new.addresses.keys())
        };
        if let Some(old) = self.config.nodes.get(&new.id).filter(is_same_machine) {
            let mut changed = old.addresses.keys().filter(|n| old.addresses[n] != new.addresses[n]);
            if changed.any(|&network| self.contacts.paths.contains(&(new.id, network))) {
                self.contacts.moving.insert(new.id, new);
                return true;
            }
            self.driver.relocate(peer);
        } else if let Err(e) = self.driver.meet(peer) {
            tracing::error!("node '{}' cannot be contacted: {e}", new.name);
            return false;
        }
        self.config.nodes.insert(new.id, new);
        true
    }

    /// A node takes its new addresses at a start, so they apply here when its old ones have fallen silent.
    pub(crate) fn note_path(&mut self, node: NodeId, network: NetworkId, is_up: bool) {
        if is_up {
            self.contacts.paths.insert((node, network));
            return;
        }
        self.contacts.paths.remove(&(node, network));
        if let Some(new) = self.contacts.moving.remove(&node) {
            self.hear(new);
        }
    }

    /// The core knows of a node that joined later; or that one is where the configuration has it.
    pub(crate) fn meet(&mut self, node: Node) {
        let id = node.id;
        let before = self.contacts.greeted.remove(&id).flatten();
        self.contacts.moving.remove(&id);
        let Some(contact) = &node.contact else {
            if let Some(configured) = before.filter(|b| self.config.nodes.get(&id) != Some(b)) {
                self.hear(configured);
            }
            return;
        };
        if let Some(new) = self.config.news_of(&node) {
            tracing::info!("node '{}' has joined, or has new addresses", node.name);
            // The own sockets are bound at the next start.
            if id != self.config.me && !self.hear(new) {
                return;
            }
        } else if let Some(held) = self.config.nodes.get(&id)
            && self.config.networks.iter().any(|n| {
                let joined = contact.addresses.get(&n.name);
                joined.is_some() && joined != held.addresses.get(&n.id)
            })
        {
            tracing::info!(
                "node '{}' is contacted at the addresses in this node's files",
                node.name
            );
        }
        // It lives as long as this.
        let _ = self.contacts.texts.send(self.config.joined_text());
    }
}
