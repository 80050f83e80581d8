//! Contacts: nodes that joined the running cluster, and are therefore listed in the database but in
//! no configuration file.
//!
//! A node accepts traffic only from nodes that it knows, and a view may be impossible without the
//! new node. So contacts in the database are passed to the network driver immediately, and two
//! nodes exchange their contacts when they meet. A node that was down during a join needs no view
//! to learn of it.
//!
//! Contacts learned from a peer serve only to accept traffic: they are not written to a file or
//! forwarded to a third node. Once a view is installed, the local database is current and replaces
//! them.
//!
//! Evictions spread in the same way. A node that was down during an eviction would trust the
//! evicted machine, which still has its keys. So members send the list of evicted nodes to every
//! instance outside their view.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_types::event::{EventKind, Severity};
use wolfpack_types::heartbeat::Reach;
use wolfpack_types::objects::Node;
use wolfpack_types::peer::PeerMessage;
use wolfpack_types::{Instant, NodeId, NodeInc, Seq};

use crate::membership::Membership;
use crate::{Core, Output};

/// The nodes that joined later, as the driver was last told of them.
#[derive(Debug, Default)]
pub(crate) struct Contacts {
    /// From the own database: by the update that let each in.
    known: BTreeMap<NodeId, Seq>,
    /// From others, while this node was in no view: later than what the own database has.
    said: BTreeMap<NodeId, Node>,
    /// Whom others call evicted, while this node is in no view; and who was the first to say so.
    evicted: BTreeMap<NodeId, NodeId>,
    /// Instances outside the view, and whom this member has called evicted to them.
    told: BTreeMap<NodeInc, BTreeSet<NodeId>>,
}

impl Contacts {
    /// Others have said that this node was let in (again) after what the own database knows.
    pub(crate) fn are_said(&self, node: NodeId) -> bool {
        self.said.contains_key(&node)
    }

    /// Others have said that this node is evicted.
    pub(crate) fn are_evicted(&self, node: NodeId) -> bool {
        self.evicted.contains_key(&node)
    }

    /// Two of which one calls the other evicted, and is called so itself: neither is believed, and only people
    /// know which of them it is.
    pub(crate) fn disputed(&self) -> Option<[NodeId; 2]> {
        let said = self.evicted.iter().find(|(_, by)| self.are_evicted(**by));
        said.map(|(&node, &by)| [node, by])
    }
}

fn since(node: &Node) -> Option<Seq> {
    node.contact.as_ref().map(|contact| contact.since)
}

impl Core {
    /// The database was changed or replaced: who is in it is known from now on.
    pub(crate) fn know_nodes(&mut self, now: Instant) {
        let joined = self.database.nodes().values().filter(|n| n.contact.is_some());
        for node in joined.cloned().collect::<Vec<_>>() {
            if since(&node) <= self.contacts.known.get(&node.id).copied() {
                continue;
            }
            self.contacts.known.extend(since(&node).map(|since| (node.id, since)));
            if node.id != self.config.me.node {
                self.introduce(now, &node);
                self.output(Output::Meet(node));
            }
        }
    }

    /// This node takes only such an update for its own addresses, and never its admission: its
    /// configuration may have been edited since then.
    pub(crate) fn on_readdressed(&mut self, now: Instant, node: NodeId) {
        self.know_nodes(now);
        if let Some(own) = self.database.nodes().get(&node)
            && node == self.config.me.node
        {
            self.output(Output::Meet(own.clone()));
        }
    }

    /// Another node tells whom it knows. Who is in a living view has it from the database.
    pub(crate) fn on_contacts(&mut self, now: Instant, from: NodeId, nodes: Vec<Node>) {
        if self.has_lease(now) {
            return;
        }
        // Of two that call each other evicted, neither is believed.
        let believed = !self.contacts.are_evicted(from);
        let me = self.config.me.node;
        for node in nodes.iter().filter(|n| n.contact.is_none() && ![me, from].contains(&n.id)) {
            if node.evicted {
                self.contacts.evicted.entry(node.id).or_insert(from);
            } else if believed {
                self.contacts.evicted.remove(&node.id);
            }
        }
        if !believed {
            return;
        }
        for node in nodes {
            let own = self.database.nodes().get(&node.id).and_then(since);
            let known = own.max(self.contacts.said.get(&node.id).and_then(since));
            let news = node.id != self.config.me.node && !node.evicted && since(&node) > known;
            if !news || !self.database.is_possible_contact(&node) {
                continue;
            }
            self.introduce(now, &node);
            self.contacts.said.insert(node.id, node.clone());
            self.output(Output::Greet(node));
        }
    }

    /// An instance is heard for the first time: it may have been away while others came.
    pub(crate) fn tell_contacts(&mut self, to: NodeId) {
        let joined = self.database.nodes().values().filter(|n| n.contact.is_some() && !n.evicted);
        let nodes: Vec<Node> = joined.cloned().collect();
        if !nodes.is_empty() {
            self.send(to, PeerMessage::Contacts(nodes));
        }
    }

    /// Instances outside the view hear from every member who is evicted, and who is no more: they may have been away
    /// at that time. An eviction counts once the votes of the node are gone.
    pub(crate) fn tell_evictions(&mut self, now: Instant) {
        let m = &self.membership;
        let nothing = m.evicted.is_empty() && self.contacts.told.is_empty();
        let Some(view) = m.installed.as_ref() else {
            return;
        };
        if nothing || !self.has_lease(now) {
            return;
        }
        let gone = |n: &&NodeId| view.votes.of(**n) == 0 && !view.has_node(**n);
        let gone: BTreeSet<NodeId> = m.evicted.keys().filter(gone).copied().collect();
        let outside = |who: &NodeInc| !view.has(*who) && !gone.contains(&who.node);
        let heard = m.peers.iter().filter(|(_, peer)| peer.reach == Reach::Up);
        let instances: Vec<NodeInc> =
            heard.map(|(&n, peer)| NodeInc::new(n, peer.inc)).filter(outside).collect();
        self.contacts.told.retain(|who, _| instances.contains(who));
        for who in instances {
            let before = self.contacts.told.get(&who).cloned().unwrap_or_default();
            if before == gone {
                continue;
            }
            // Without a contact it is a member's word on evictions.
            let say = |&id: &NodeId| Node {
                evicted: gone.contains(&id),
                ..Node::new(id, self.name(id).to_owned())
            };
            let nodes = before.union(&gone).map(say).collect();
            self.send(who.node, PeerMessage::Contacts(nodes));
            self.contacts.told.insert(who, gone.clone());
        }
    }

    /// What others have said is over once the own database has all that the installed view began with.
    pub(crate) fn contacts_settle(&mut self, now: Instant) {
        let none = self.contacts.said.is_empty() && self.contacts.evicted.is_empty();
        if none || !self.has_lease(now) {
            return;
        }
        let view = self.membership.installed.as_ref();
        if view.is_none_or(|view| self.database.seq() < view.base_seq) {
            return;
        }
        self.contacts.evicted.clear();
        for id in std::mem::take(&mut self.contacts.said).into_keys() {
            match self.database.nodes().get(&id).cloned() {
                // (Told twice where it came with the view: who is heard so already is left alone.)
                Some(node) => {
                    self.config.nodes.insert(id, node.name.clone());
                    self.output(Output::Meet(node));
                }
                None => {
                    self.config.nodes.remove(&id);
                    self.membership.peers.remove(&id);
                }
            }
        }
    }

    fn introduce(&mut self, now: Instant, node: &Node) {
        let id = node.id;
        if self.config.nodes.insert(id, node.name.clone()).is_none() {
            // No lease of it is known of here; if it has one from others, it is over by then.
            let over = now + self.longest_lease();
            Membership::merge(&mut self.membership.not_before, id, over);
            let text = format!("node '{}' has joined the cluster's nodes", node.name);
            let kind = EventKind::NodeAdmitted { node: id, name: node.name.clone() };
            self.event(Severity::Info, kind, text);
        }
        self.events.sync.know(id);
    }
}

#[cfg(test)]
mod tests {
    use wolfpack_types::objects::Contact;
    use wolfpack_types::security::PublicKey;
    use wolfpack_types::{Guid, Incarnation, Seq};

    use super::*;
    use crate::nodes::tests::{START, core, node};

    fn joined(id: u8, name: &str, key: u8, since: u64) -> Node {
        let contact = Contact {
            addresses: BTreeMap::new(),
            public_key: PublicKey([key; 32]),
            machine: Guid(key.into()),
            since: Seq(since),
        };
        Node { contact: Some(contact), ..Node::new(node(id), name.into()) }
    }

    /// The driver is told: to hear a node for now, or as the files shall have it.
    fn told(core: &mut Core) -> Vec<(&'static str, String, u8)> {
        let key = |node: &Node| node.contact.as_ref().map_or(0, |c| c.public_key.0[0]);
        std::iter::from_fn(|| core.poll_output())
            .filter_map(|output| match output {
                Output::Greet(node) => Some(("for now", node.name.clone(), key(&node))),
                Output::Meet(node) => Some(("for good", node.name.clone(), key(&node))),
                _ => None,
            })
            .collect()
    }

    #[test]
    fn what_others_say_of_nodes_holds_until_the_own_database_is_current() {
        let mut core = core();
        let view = core.membership.installed.take().unwrap();
        told(&mut core);
        let liar = u64::MAX;
        core.on_contacts(
            START,
            node(2),
            vec![
                joined(3, "n3", 9, liar),
                joined(4, "n4", 9, liar),
                joined(5, "no name", 9, liar),
                joined(6, "n2", 9, liar),
                joined(1, "n1", 9, liar),
            ],
        );
        let now = |name: &str| ("for now", name.to_owned(), 9);
        assert_eq!(told(&mut core), [now("n3"), now("n4")]);
        assert!(core.config.nodes.contains_key(&node(4)));
        // It is told to nobody.
        core.tell_contacts(node(2));
        assert!(core.poll_output().is_none());

        core.database.nodes_mut().insert(node(3), joined(3, "n3", 3, 4));
        core.know_nodes(START);
        core.membership.installed = Some(view);
        core.membership.lease_end = Instant::FAR;
        core.contacts_settle(START);
        let told = told(&mut core);
        assert!(!told.is_empty() && told.iter().all(|t| *t == ("for good", "n3".to_owned(), 3)));
        assert!(!core.config.nodes.contains_key(&node(4)), "there is no such node");
        // A member has it from its database.
        core.on_contacts(START, node(2), vec![joined(3, "n3", 9, liar)]);
        assert!(core.poll_output().is_none());
    }

    #[test]
    fn of_two_that_call_each_other_evicted_neither_is_believed() {
        let mut core = core();
        core.membership.installed = None;
        let out = |id: u8| Node { evicted: true, ..Node::new(node(id), format!("n{id}")) };
        for id in [3, 4] {
            core.config.nodes.insert(node(id), format!("n{id}"));
        }
        core.on_contacts(START, node(3), vec![out(4), out(1), out(3)]);
        assert_eq!([1, 3, 4].map(|id| core.is_out(node(id))), [false, false, true]);
        let from = NodeInc::new(node(4), Incarnation(1));
        let word = PeerMessage::Contacts(vec![out(3)]);
        core.legal(START, from, &word).unwrap();
        core.legal(START, from, &PeerMessage::Evicted { you: core.config.me }).unwrap_err();
        assert_eq!(core.contacts.disputed(), None);
        core.on_contacts(START, from.node, vec![out(3), Node::new(node(4), "n4".into())]);
        assert_eq!([3, 4].map(|id| core.is_out(node(id))), [true, true]);
        assert_eq!(core.contacts.disputed(), Some([node(3), node(4)]));
        // Added again, as another member says.
        core.on_contacts(START, node(5), vec![Node::new(node(4), "n4".into())]);
        assert_eq!([3, 4].map(|id| core.is_out(node(id))), [true, false]);
        assert_eq!(core.contacts.disputed(), None);
    }
}
