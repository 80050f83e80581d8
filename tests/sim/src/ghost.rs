//! Machines that were evicted and have kept their keys and their address: sold, stolen, or restored from
//! a copy. They are heard, and say what would make a node that has just started do anything.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wolfpack_core::{Glance, Input as CoreInput};
use wolfpack_types::objects::{Contact, Node as NodeObject};
use wolfpack_types::peer::{Accept, PeerMessage};
use wolfpack_types::security::PublicKey;
use wolfpack_types::store::Snapshot;
use wolfpack_types::{Ballot, Guid, Member, Members, NodeId, NodeInc, Seq, View, VoteTable};

use crate::cluster::Cluster;
use crate::event::Event;
use crate::invariants;
use crate::node::name_of;

/// Between two words: what the one before has led to is durable by then.
const PAUSE: Duration = Duration::from_millis(50);
/// Before it is tried again with a node that does not know of the eviction yet.
const LATER: Duration = Duration::from_millis(200);
/// Above all that a run comes to.
const COUNTER: u64 = 1 << 40;

impl Cluster {
    /// A node starts: every evicted machine speaks to it, as soon as it is heard.
    pub(crate) fn ghosts_notice(&mut self, to: NodeInc) {
        let evicted = self.nodes.iter().filter(|node| node.evicted && node.id != to.node);
        for ghost in evicted.map(|node| node.id).collect::<Vec<_>>() {
            self.after(PAUSE, Event::Ghost { ghost, to, word: 0 });
        }
    }

    /// The next word of an evicted machine to a node that is in no view, and knows of the eviction: who was
    /// away then takes it for a member until a member says otherwise, and only another cluster key helps.
    pub(crate) fn ghost_speaks(&mut self, ghost: NodeId, to: NodeInc, word: u8) {
        let still = self.node(ghost).evicted && self.instance(ghost).is_none();
        // Whom a member follows is one, whatever an old database says. It may be on its way out.
        let followed = self.oracle.instances.values().filter_map(|facts| facts.view.as_ref());
        let followed = followed.into_iter().any(|view| view.leader() == ghost);
        let Some(before) = self.glance(to) else { return };
        let instance = self.node(to.node).instance.as_ref();
        let knows = instance.is_some_and(|instance| instance.core.calls_evicted(ghost));
        if !still || followed || before.installed.is_some() {
            return;
        }
        // A member's word on the eviction may overtake the heartbeat in which it no longer follows that machine.
        let is_running =
            |peer: NodeInc| peer.node != ghost && self.instance(peer.node) == Some(peer);
        let mut leaders = instance.iter().flat_map(|instance| &instance.leaders);
        let behind = leaders.any(|(&peer, &leader)| leader == Some(ghost) && is_running(peer));
        if !knows || behind {
            return self.after(LATER, Event::Ghost { ghost, to, word });
        }
        let from = NodeInc::new(ghost, self.node(ghost).store.record().incarnation);
        let Some(message) = self.word(from, to, word) else { return };
        self.say(from, || {
            format!("was evicted, and says to {to}: {}", crate::tell::message(&message))
        });
        self.tell_core(to, CoreInput::Peer { from, message });
        let verdict =
            invariants::evicted_unheeded::heard(from, to, &before, self.glance(to).as_ref());
        self.judge(verdict);
        self.after(PAUSE, Event::Ghost { ghost, to, word: word + 1 });
    }

    fn glance(&self, who: NodeInc) -> Option<Glance> {
        let node = self.node(who.node);
        let instance = node.instance.as_ref().filter(|instance| instance.me == who)?;
        Some(instance.core.glance(node.clock.local(self.now)))
    }

    /// In this order: another place for a member; a view of the two with an empty database, in three steps;
    /// and that the other is out.
    fn word(&mut self, from: NodeInc, you: NodeInc, word: u8) -> Option<PeerMessage> {
        let newest = self.oracle.views.values().next_back();
        let force = newest.map(|view| view.ballot.force).unwrap_or_default();
        let forces = newest.map(|view| view.forces.clone()).unwrap_or_default();
        let ballot = Ballot::new(force, COUNTER, from.node);
        self.oracle.ballots_of_the_evicted.insert(ballot);
        let member = |who: NodeInc| {
            let store = self.node(who.node).store.record().store;
            (who.node, Member { inc: who.inc, store })
        };
        let members = Members::from([member(from), member(you)]);
        Some(match word {
            0 => PeerMessage::Contacts(vec![elsewhere(NodeId::new(1).ok()?)]),
            1 => PeerMessage::Prepare { ballot, members, forces, doublings: 0, cause: None },
            2 => {
                let view = View {
                    ballot,
                    members,
                    former: BTreeSet::new(),
                    witness_in: false,
                    votes: VoteTable { nodes: BTreeMap::from([(from.node, 1)]), witness: 0 },
                    prev_votes: None,
                    base_seq: Seq(COUNTER),
                    witness: None,
                    forces,
                };
                let snapshot = Snapshot { seq: Seq(COUNTER), ballot, rows: Vec::new() };
                PeerMessage::Accept(Box::new(Accept {
                    view,
                    after: snapshot.seq,
                    snapshot: Some(snapshot),
                    entries: Vec::new(),
                    ack_ages: BTreeMap::new(),
                    bounds: BTreeMap::new(),
                    cause: None,
                }))
            }
            3 => PeerMessage::Established { ballot, commit_seq: Seq(COUNTER) },
            4 => PeerMessage::Restart { you, because: ballot, cause: None },
            5 => PeerMessage::Evicted { you },
            _ => return None,
        })
    }
}

fn elsewhere(node: NodeId) -> NodeObject {
    let contact = Contact {
        addresses: BTreeMap::new(),
        public_key: PublicKey([6; 32]),
        machine: Guid(6),
        since: Seq(u64::MAX),
    };
    NodeObject { contact: Some(contact), ..NodeObject::new(node, name_of(node)) }
}
