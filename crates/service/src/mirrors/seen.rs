//! The mirrors and the cluster around them, as a request has read them from the core.

use wolfpack_admin::api::{
    AddressStatus, ClusterStatus, ErrorKind, ErrorReply, NodeState, NodeStatus, Reply, Request,
};
use wolfpack_admin::call::Call;
use wolfpack_admin::copies::MirrorStatus;
use wolfpack_admin::mirror::{MIRRORS_KEY, Mirror, PLAN_VALUE};
use wolfpack_types::disks::Disk;
use wolfpack_types::tree::{Precondition, TreeKey};
use wolfpack_types::{NodeId, Seq};

use super::refusal;
use crate::api::ApiCall;
use crate::known_disks;
use crate::post::Post;

/// What is random about new copies, and the time.
#[derive(Clone, Debug)]
pub(super) struct Fresh {
    pub(super) secret: wolfpack_types::secrets::Secret,
    pub(super) ids: [u64; 2],
    pub(super) wall_s: u64,
}

/// A mirror as it was read.
#[derive(Clone, Debug)]
pub(super) struct Stored {
    pub(super) mirror: Mirror,
    /// Holds while its plan is the same.
    pub(super) same_plan: Precondition,
}

impl Stored {
    fn of(key: &TreeKey) -> Result<Self, String> {
        let name = key.key.rsplit('/').next().unwrap_or(&key.key);
        let get = |value: &str| key.values.iter().find(|v| v.name == value).map(|v| &v.value);
        let mirror = Mirror::from_tree(name, get)?;
        let value = get(PLAN_VALUE).cloned().ok_or("the plan is missing")?;
        let same_plan =
            Precondition::ValueEquals { key: key.key.clone(), name: PLAN_VALUE.into(), value };
        Ok(Self { mirror, same_plan })
    }
}

#[derive(Clone, Debug)]
pub(super) struct Seen {
    pub(super) status: ClusterStatus,
    pub(super) networks: Vec<AddressStatus>,
    pub(super) disks: Vec<Disk>,
    /// Of all mirrors, also damaged ones.
    pub(super) names: Vec<String>,
    pub(super) all: Vec<Stored>,
    /// Holds while no mirror is added or removed.
    pub(super) same_names: Precondition,
}

impl Seen {
    pub(super) fn read(
        calls: &Post<ApiCall>,
        networks: Vec<AddressStatus>,
    ) -> Result<Self, ErrorReply> {
        let Reply::Cluster(status) = ask(calls, Request::ClusterSummary.into())? else {
            return Err(no_answer());
        };
        if !status.quorum.has_quorum {
            let what = "this node has no quorum, so what it knows of the disks may be old";
            return Err(refusal(ErrorKind::NoQuorum, what, "see 'wolfpack status'"));
        }
        let disks = known_disks::read(calls).flatten().ok_or_else(no_answer)?;
        let key = MIRRORS_KEY.to_owned();
        let (same_names, names) = match tree_key(calls, &key)? {
            Some(top) => (Precondition::Unchanged { key, since: Seq(top.changed) }, top.subkeys),
            None => (Precondition::KeyAbsent { key }, Vec::new()),
        };
        let mut all = Vec::new();
        for name in &names {
            // One that is damaged is no reason to leave the others alone.
            all.extend(tree_key(calls, &Mirror::key(name))?.and_then(|k| Stored::of(&k).ok()));
        }
        Ok(Self { status: *status, networks, disks, names, all, same_names })
    }

    pub(super) fn one(&self, name: &str) -> Result<&Stored, ErrorReply> {
        self.all.iter().find(|s| s.mirror.name == name).ok_or_else(|| {
            if self.names.iter().any(|known| known == name) {
                let why =
                    format!("key '{}' of mirrored disk '{name}' is damaged", Mirror::key(name));
                let advice = "correct it with 'wolfpack database set', or remove the disk";
                return refusal(ErrorKind::Invalid, why, advice);
            }
            let names: Vec<&str> = self.all.iter().map(|s| s.mirror.name.as_str()).collect();
            let advice = match names[..] {
                [] => "the cluster has none; make one with 'wolfpack disk mirror'".to_owned(),
                _ => format!("the mirrored disks are {}", names.join(", ")),
            };
            refusal(ErrorKind::Unknown, format!("there is no mirrored disk '{name}'"), advice)
        })
    }

    pub(super) fn node(&self, name: &str) -> Result<NodeId, ErrorReply> {
        let found = self.status.nodes.iter().find(|n| n.name == name);
        found.and_then(|n| NodeId::new(n.id).ok()).ok_or_else(|| {
            let names: Vec<&str> = self.status.nodes.iter().map(|n| n.name.as_str()).collect();
            let what = format!("node '{name}' does not exist");
            refusal(ErrorKind::Unknown, what, format!("the nodes are {}", names.join(", ")))
        })
    }

    fn of(&self, node: NodeId) -> Option<&NodeStatus> {
        self.status.nodes.iter().find(|n| n.id == node.get())
    }

    pub(super) fn name(&self, node: NodeId) -> String {
        self.of(node).map_or_else(|| format!("node {node}"), |n| n.name.clone())
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.of(node).is_some_and(|n| matches!(n.state, NodeState::Up | NodeState::Paused))
    }

    /// As people see it, by the very record and reports that were read.
    pub(super) fn shown(&self, mirror: &Mirror) -> MirrorStatus {
        let status = MirrorStatus::of(mirror, |n| self.name(n), |n| self.is_up(n));
        let known = self.status.mirrors.iter().find(|m| m.name == mirror.name);
        let (resource, group) = known.map(|m| (m.resource.clone(), m.group.clone())).unzip();
        MirrorStatus { resource: resource.flatten(), group: group.flatten(), ..status }
    }
}

fn no_answer() -> ErrorReply {
    refusal(ErrorKind::Busy, "the cluster has not answered in time", "see 'wolfpack disk list'")
}

pub(super) fn ask(calls: &Post<ApiCall>, call: Call) -> Result<Reply, ErrorReply> {
    let has_effect = call.has_effect();
    match known_disks::ask(calls, call).flatten() {
        Some(Reply::Error(error)) => Err(error),
        Some(reply) => Ok(reply),
        None if has_effect => Err(ErrorReply::in_doubt(no_answer().what)),
        None => Err(no_answer()),
    }
}

/// None: there is no such key.
pub(super) fn tree_key(calls: &Post<ApiCall>, key: &str) -> Result<Option<TreeKey>, ErrorReply> {
    match ask(calls, Request::TreeGet { key: key.into(), name: None }.into()) {
        Ok(Reply::TreeKey(key)) => Ok(Some(key)),
        Ok(_) => Err(no_answer()),
        Err(error) if error.kind == ErrorKind::Unknown => Ok(None),
        Err(error) => Err(error),
    }
}
