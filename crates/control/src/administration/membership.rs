//! Translates node and quorum requests into updates.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_admin::api::Request;
use wolfpack_database::Database;
use wolfpack_types::membership::{QuorumConfig, WitnessKind, WitnessSpec};
use wolfpack_types::objects::{Cluster, Node};
use wolfpack_types::pair::OwnerLoss;
use wolfpack_types::update::{Refusal, Update};
use wolfpack_types::{Guid, NodeId};

/// Translates; none if the request is of another kind.
pub(super) fn translate(
    database: &Database,
    up: &BTreeSet<NodeId>,
    request: &Request,
    entropy: u128,
) -> Option<Result<Update, Refusal>> {
    let id = |name: &str| database.node_by_name(name).map(|n| n.id);
    let paused =
        |name, paused, drain| id(name).map(|node| Update::SetNodePaused { node, paused, drain });
    Some(match request {
        Request::QuorumSet { .. } => set_quorum(database, request, entropy),
        Request::QuorumMove { to } => move_quorum(database, up, to.as_deref()),
        Request::NodePause { node, drain } => paused(node, true, *drain),
        Request::NodeResume { node } => paused(node, false, false),
        Request::NodeEvict { node } => id(node).map(|node| Update::EvictNode { node }),
        Request::NodeAdd { node } => id(node).map(|node| Update::AddNode { node }),
        Request::NodeAdmit { node, id, contact } => {
            let contact = Some(contact.clone());
            Ok(Update::AdmitNode(Node { contact, ..Node::new(*id, node.clone()) }))
        }
        Request::NodeReaddress { contacts } => {
            let all = contacts.iter().map(|(name, contact)| Ok((id(name)?, contact.clone())));
            all.collect::<Result<_, _>>().map(Update::Readdress)
        }
        _ => return None,
    })
}

fn move_quorum(
    database: &Database,
    up: &BTreeSet<NodeId>,
    to: Option<&str>,
) -> Result<Update, Refusal> {
    let Some(name) = to else {
        return Err(Refusal::Invalid(
            "give the node to which the quorum resource should move".into(),
        ));
    };
    let to = database.node_by_name(name)?.id;
    if !up.contains(&to) || !database.takes(to) {
        return Err(Refusal::Invalid(format!(
            "node '{name}' is not an active member of the cluster, so it cannot lead"
        )));
    }
    Ok(Update::MoveQuorum { to })
}

fn set_quorum(database: &Database, request: &Request, entropy: u128) -> Result<Update, Refusal> {
    let Request::QuorumSet { kind, witness, exclusion, weights, dynamic, on_loss, room, .. } =
        request
    else {
        return Err(Refusal::Invalid("not a request to set the quorum".into()));
    };
    let Some(Cluster { quorum: present, .. }) = database.cluster() else {
        return Err(Refusal::Invalid("there is no cluster yet".into()));
    };
    let kind = kind.unwrap_or(present.kind);
    let mut set: BTreeMap<NodeId, u8> = present.weights.clone();
    for (name, votes) in weights {
        set.insert(database.node_by_name(name)?.id, *votes);
    }
    set.retain(|_, votes| *votes != 1);
    let place = witness.as_ref().map(|place| place.expose().to_owned());
    let named = (place.as_ref(), *room);
    let witness = wanted_witness(present, kind.witness_kind(), named, *exclusion, entropy);
    let dynamic = dynamic.unwrap_or(present.dynamic);
    let update = Update::SetQuorum(QuorumConfig { kind, witness, weights: set, dynamic });
    let Some(choice) = *on_loss else { return Ok(update) };
    let obstacle = match database.active_nodes().count() {
        3.. => Some("it is for two nodes, and the cluster has more".into()),
        _ if kind.has_witness() => {
            Some("the witness decides; add '--type majority' to give it up".into())
        }
        1 if choice == OwnerLoss::Fence => Some("the second node must join first".into()),
        _ => database.forbids(choice),
    };
    match obstacle {
        Some(why) => Err(Refusal::Invalid(format!("'{choice}' cannot be chosen: {why}"))),
        None => Ok(Update::Batch(vec![update, Update::Tree(choice.transaction())])),
    }
}

/// The register that is there stays the same one, unless another place, kind or exclusion is asked
/// for: then it is one that the service has prepared anew under the identity `entropy`.
fn wanted_witness(
    present: &QuorumConfig,
    kind: Option<WitnessKind>,
    (place, room): (Option<&String>, Option<u64>),
    exclusion: Option<wolfpack_types::register::Exclusion>,
    entropy: u128,
) -> Option<WitnessSpec> {
    let Some(kind) = kind else {
        // Named for a type that has none: the locker refuses it in words.
        return place.map(|place| WitnessSpec {
            place: place.clone(),
            kind: WitnessKind::Disk,
            exclusion: exclusion.unwrap_or_default(),
            id: Guid(entropy),
            checkpoint_bytes: 0,
        });
    };
    let old = present.witness.as_ref();
    let place = place.or_else(|| old.map(|w| &w.place))?;
    let same_place = old.filter(|w| w.place == *place && w.kind == kind);
    let exclusion = exclusion.or_else(|| same_place.map(|w| w.exclusion)).unwrap_or_default();
    if let Some(same) = same_place.filter(|w| w.exclusion == exclusion) {
        return Some(same.clone());
    }
    let id = Guid(entropy);
    let checkpoint_bytes = room.unwrap_or_default();
    Some(WitnessSpec { place: place.clone(), kind, exclusion, id, checkpoint_bytes })
}
