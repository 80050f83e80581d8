//! Nodes that joined the running cluster. The core reports them, the network driver is told to
//! accept their traffic, and a file beside the configuration records them for the next start and
//! for the guard.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::thread;

use crossbeam_channel::{Sender, unbounded};
use wolfpack_host::update_file;
use wolfpack_netdrv::NewPeer;
use wolfpack_types::NodeId;
use wolfpack_types::config::{NodeConfig, joined_path};
use wolfpack_types::objects::Node;

use crate::effects::Effects;
use crate::jobs::Done;
use crate::post::Post;

/// Those that are known, and the thread that writes them down: nobody knows how long a disk takes.
#[derive(Debug)]
pub(crate) struct Contacts {
    known: BTreeMap<NodeId, Node>,
    texts: Sender<String>,
    /// Nodes that are heard as others said, and how they were heard before.
    greeted: BTreeMap<NodeId, Option<NodeConfig>>,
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
        Ok(Self { known: BTreeMap::new(), texts, greeted: BTreeMap::new() })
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
        if let Err(e) = self.driver.meet(peer) {
            tracing::error!("node '{}' cannot be contacted: {e}", new.name);
            return false;
        }
        self.config.nodes.insert(new.id, new);
        true
    }

    /// The core knows of a node that joined later; or that one is where the configuration has it.
    pub(crate) fn meet(&mut self, node: Node) {
        let id = node.id;
        let before = self.contacts.greeted.remove(&id).flatten();
        let Some(contact) = &node.contact else {
            if let Some(configured) = before.filter(|b| self.config.nodes.get(&id) != Some(b)) {
                self.hear(configured);
            }
            return;
        };
        // A peer that is heard already must not be met again for its addresses alone: it would go on with
        // the streams that this side begins anew.
        if let Some(new) = self.config.news_of(&node) {
            tracing::info!("node '{}' has joined", node.name);
            if !self.hear(new) {
                return;
            }
        }
        if let Some(held) = self.config.nodes.get(&id)
            && self.config.networks.iter().any(|n| {
                let joined = contact.addresses.get(&n.name);
                joined.is_some() && joined != held.addresses.get(&n.id)
            })
        {
            tracing::info!(
                "node '{}' is contacted at the addresses in the configuration file",
                node.name
            );
        }
        self.contacts.known.insert(id, node);
        // It lives as long as this.
        let _ = self.contacts.texts.send(self.config.joined_text(self.contacts.known.values()));
    }
}
