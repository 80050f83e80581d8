//! `AllTerminated`: the guard's proof that nothing of an instance is still running (P7).
//!
//! The guard itself sends it when the service is dead, so it needs no session. It states a fact
//! that never becomes false again, so a replay is harmless. The header's counter carries the
//! incarnation; there is no body.
//!
//! A forged message could start a group that still runs elsewhere, so it is authenticated with the
//! keys of the pair of nodes.

use wolfpack_types::security::PublicKey;
use wolfpack_types::{Incarnation, NodeId, NodeInc};

use crate::handshake::pair_key;
use crate::key::{Generation, Key};
use crate::packet::{Datagram, Header, Kind, NETWORK_ANY, Protection, cluster_tag, sign};
use crate::seal::MacKey;
use crate::{ClusterKey, NodeKey};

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
    let keys = pair_keys(key, (who.node, to), &shared);
    let (generation, guard) = &keys[0];
    let header = Header {
        kind: Kind::AllTerminated,
        from: who.node,
        to: Some(to),
        network: NETWORK_ANY,
        protection: Protection::Mac,
        session: *generation,
        tag: cluster_tag(key.cluster_id()),
        counter: who.inc.0,
    };
    let mut bytes = Vec::new();
    sign(&mut bytes, &header, &[], guard);
    Some(bytes)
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
