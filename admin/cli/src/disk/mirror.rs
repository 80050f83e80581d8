//! Loads mirrored disks for the mirror commands: from the tree to change them, and from `status` to
//! display them.
//!
//! Only administrators may read the tree, which holds each mirror's secret.

use wolfpack_insight::mirrors::{copy_in_words, problems_of};
use wolfpack_types::NodeId;
use wolfpack_types::api::{ClusterStatus, NodeState, NodeStatus, Reply, Request};
use wolfpack_types::copies::{MirrorStatus, size};
use wolfpack_types::mirror::{MIRRORS_KEY, Mirror, PLAN_VALUE};
use wolfpack_types::tree::{Precondition, Transaction, TreeKey};
use wolfpack_types::{Seq, valid_name};

use super::unexpected;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;
use crate::table::{Table, clean};

/// A mirror as it was read.
#[derive(Clone, Debug)]
pub(super) struct Stored {
    pub(super) mirror: Mirror,
    /// Holds while its plan is the same.
    pub(super) same_plan: Precondition,
}

impl Stored {
    pub(super) fn of(key: &TreeKey) -> Result<Self, String> {
        let name = key.key.rsplit('/').next().unwrap_or(&key.key);
        let get = |value: &str| key.values.iter().find(|v| v.name == value).map(|v| &v.value);
        let mirror = Mirror::from_tree(name, get)?;
        let value = get(PLAN_VALUE).cloned().ok_or("the plan is missing")?;
        let same_plan =
            Precondition::ValueEquals { key: key.key.clone(), name: PLAN_VALUE.into(), value };
        Ok(Self { mirror, same_plan })
    }
}

/// All mirrors, and the cluster around them.
#[derive(Clone, Debug)]
pub(super) struct Seen {
    pub(super) status: ClusterStatus,
    pub(super) all: Vec<Stored>,
    /// Holds while no mirror is added or removed.
    pub(super) same_names: Precondition,
}

impl Seen {
    pub(super) fn read(session: &Session) -> Result<Self, Failure> {
        let status = session.service().status()?;
        if !status.quorum.has_quorum {
            let what = "this node has no quorum, so what it knows of the disks may be old";
            return Err(Failure::new(Exit::NoQuorum, what, "see 'wolfpack status'"));
        }
        let key = MIRRORS_KEY.to_owned();
        let Some(top) = tree_key(session, &key)? else {
            let same_names = Precondition::KeyAbsent { key };
            return Ok(Self { status, all: Vec::new(), same_names });
        };
        let mut all = Vec::new();
        for name in &top.subkeys {
            // One that is damaged is no reason to leave the others alone.
            all.extend(tree_key(session, &Mirror::key(name))?.and_then(|k| Stored::of(&k).ok()));
        }
        let same_names = Precondition::Unchanged { key, since: Seq(top.changed) };
        Ok(Self { status, all, same_names })
    }

    pub(super) fn one(&self, name: &str) -> Result<&Stored, Failure> {
        self.all.iter().find(|s| s.mirror.name == name).ok_or_else(|| {
            let key = format!("'{}'", Mirror::key(name));
            if let Some(why) = self.status.damaged_mirrors.iter().find(|why| why.contains(&key)) {
                let advice = "correct it with 'wolfpack database set', or remove the disk";
                return Failure::new(Exit::Invalid, why, advice);
            }
            let names: Vec<&str> = self.all.iter().map(|s| s.mirror.name.as_str()).collect();
            let advice = match names[..] {
                [] => "the cluster has none; make one with 'wolfpack disk mirror'".to_owned(),
                _ => format!("the mirrored disks are {}", names.join(", ")),
            };
            Failure::new(
                Exit::Unknown,
                clean(&format!("there is no mirrored disk '{name}'")),
                advice,
            )
        })
    }

    pub(super) fn node(&self, name: &str) -> Result<NodeId, Failure> {
        let found = self.status.nodes.iter().find(|n| n.name == name);
        found.and_then(|n| NodeId::new(n.id).ok()).ok_or_else(|| {
            let names: Vec<&str> = self.status.nodes.iter().map(|n| n.name.as_str()).collect();
            let what = clean(&format!("node '{name}' does not exist"));
            Failure::new(Exit::Unknown, what, format!("the nodes are {}", names.join(", ")))
        })
    }

    fn of(&self, node: NodeId) -> Option<&NodeStatus> {
        self.status.nodes.iter().find(|n| n.id == node.get())
    }

    pub(super) fn name(&self, node: NodeId) -> String {
        self.of(node).map_or_else(|| format!("node {node}"), |n| n.name.clone())
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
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

/// None: there is no such key.
pub(super) fn tree_key(session: &Session, key: &str) -> Result<Option<TreeKey>, Failure> {
    match session.ask(&Request::TreeGet { key: key.into(), name: None }) {
        Ok(Reply::TreeKey(key)) => Ok(Some(key)),
        Ok(other) => Err(unexpected(&other)),
        Err(failure) if failure.exit == Exit::Unknown => Ok(None),
        Err(failure) => Err(failure),
    }
}

pub(super) fn apply(session: &Session, transaction: Transaction) -> Result<Reply, Failure> {
    session.ask(&Request::TreeApply { transaction }).map_err(|failure| match failure.exit {
        // The service's own words would quote the plan.
        Exit::Busy if failure.what.contains(&format!("key '{MIRRORS_KEY}")) => {
            let what = "nothing was done: a mirrored disk has changed meanwhile";
            Failure::new(Exit::Busy, what, "look at 'wolfpack disk list', then try again")
        }
        _ => failure,
    })
}

/// The mirror of this name, as anybody may see it.
pub(super) fn status(session: &Session, name: &str) -> Result<Option<MirrorStatus>, Failure> {
    if !valid_name(name) {
        return Ok(None);
    }
    Ok(session.service().status()?.mirrors.into_iter().find(|m| m.name == name))
}

pub(super) fn reply(output: &mut Output, mirror: MirrorStatus, text: &str) -> Result<(), Failure> {
    output.reply(&Reply::Disks { disks: Vec::new(), mirrors: vec![mirror] }, || text.to_owned())
}

pub(super) fn table(mirrors: &[MirrorStatus]) -> String {
    let mut table = Table::new(&["MIRROR", "NODES", "SIZE", "GROUP", "STATE"]);
    for m in mirrors {
        let nodes: Vec<&str> = m.copies.iter().map(|c| c.node.as_str()).collect();
        let group = m.group.as_deref().unwrap_or("-");
        table.row(&[&m.name, &nodes.join(","), &size(m.bytes), group, &m.summary]);
    }
    table.render(0)
}

pub(super) fn details(m: &MirrorStatus, now_us: u64) -> String {
    let user = match (&m.resource, &m.group) {
        (Some(resource), Some(group)) => format!("resource '{resource}' in group '{group}'"),
        _ => "no resource".into(),
    };
    let mut lines = vec![
        format!("Mirrored disk {}", m.name),
        format!("  state        {}", m.summary),
        format!("  size         {}", size(m.bytes)),
        format!("  device       {}", m.device),
        format!("  used by      {user}"),
        format!("  rate         {}/s at most while it is resynchronised", size(m.rate_bytes)),
    ];
    lines.extend(m.blank.as_ref().map(|kind| format!("  file system  {kind}, still to be made")));
    for copy in &m.copies {
        lines.push(format!("  copy         {}: {}, at {}", copy.node, copy.volume, copy.address));
        lines.push(format!("               {}", copy_in_words(m, copy, now_us)));
    }
    for problem in problems_of(m, now_us) {
        lines.extend([String::new(), problem.what, format!("  -> {}", problem.advice)]);
    }
    lines.iter().map(|line| clean(line) + "\n").collect()
}
