//! `AllTerminated`: the guard's proof that nothing of an instance is still running (P7).
//!
//! The guard itself sends it when the service is dead, so it needs no session. It states a fact
//! that never becomes false again, so a replay is harmless. The header's counter carries the
//! incarnation; there is no body.
//!
//! A forged message could start a group that still runs elsewhere, so it is authenticated with the
//! keys of the pair of nodes ([`seal_for`]). The first release instead sends one datagram to all
//! peers, under a key that every holder of the cluster key has ([`seal`]). A guard cannot know
//! which release receives it, and sends both forms. The *receiver* decides which to accept by the
//! cluster's functional level, which it takes from its own database and never from a datagram.

use wolfpack_types::security::PublicKey;
use wolfpack_types::{Incarnation, NodeId, NodeInc};

use crate::handshake::pair_key;
use crate::key::{Generation, Key, derive};
use crate::packet::{Datagram, Header, Kind, NETWORK_ANY, Protection, cluster_tag, sign};
use crate::seal::MacKey;
use crate::{ClusterKey, NodeKey};

/// The datagram as the first release understands it: the same one to the cluster port of every peer on
/// every network, several times.
#[must_use]
pub fn seal(key: &ClusterKey, who: NodeInc) -> Vec<u8> {
    write(key, who, None, &guard_keys(key))
}

/// The datagram for one peer. `own` and `theirs` are the keys of the nodes, as far as they have any. None:
/// their key is none.
#[must_use]
pub fn seal_for(
    key: &ClusterKey,
    who: NodeInc,
    own: Option<&NodeKey>,
    (to, theirs): (NodeId, Option<PublicKey>),
) -> Option<Vec<u8>> {
    let own = own.cloned().unwrap_or_else(|| NodeKey::derived(key, who.node));
    let theirs = theirs.unwrap_or_else(|| NodeKey::derived(key, to).public());
    let shared = own.agree(&theirs)?;
    Some(write(key, who, Some(to), &pair_keys(key, (who.node, to), &shared)))
}

fn write(
    key: &ClusterKey,
    who: NodeInc,
    to: Option<NodeId>,
    keys: &[(Generation, MacKey)],
) -> Vec<u8> {
    let (generation, guard) = &keys[0];
    let header = Header {
        kind: Kind::AllTerminated,
        from: who.node,
        to,
        network: NETWORK_ANY,
        protection: Protection::Mac,
        session: *generation,
        tag: cluster_tag(key.cluster_id()),
        counter: who.inc.0,
    };
    let mut bytes = Vec::new();
    sign(&mut bytes, &header, &[], guard);
    bytes
}

/// The keys under which guards speak to all; first the one in use.
pub(crate) fn guard_keys(key: &ClusterKey) -> Vec<(Generation, MacKey)> {
    let guard = |key| MacKey::new(&derive(key, &[b"wolfpack guard"]));
    key.generations().map(|(generation, key)| (generation, guard(key))).collect()
}

/// The keys under which the guards of two nodes speak to the other node; first the one in use.
pub(crate) fn pair_keys(
    key: &ClusterKey,
    pair: (NodeId, NodeId),
    shared: &Key,
) -> Vec<(Generation, MacKey)> {
    let guard = |key| pair_key(b"wolfpack guard of a pair", key, pair, shared);
    key.generations().map(|(generation, key)| (generation, guard(key))).collect()
}

/// Whose end a datagram proves. The caller has compared kind, cluster tag and receiver.
pub(crate) fn open(datagram: &Datagram<'_>, keys: &[(Generation, MacKey)]) -> Option<NodeInc> {
    let header = &datagram.header;
    let (_, key) = keys.iter().find(|(generation, _)| *generation == header.session)?;
    (datagram.body.is_empty() && datagram.signed_by(key))
        .then(|| NodeInc::new(header.from, Incarnation(header.counter)))
}
