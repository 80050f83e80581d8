//! Pacemaker's attributes of nodes and of the cluster, as values in the resource's key.

use anyhow::Result;
use wolfpack_types::record::{if_readable, set};
use wolfpack_types::tree::TreeOp;

use crate::cluster::{Cluster, View};

/// The attribute of a node from which its agent has banned the resource.
pub(super) const BANNED: &str = "wolfpack-banned";
const INFINITY: i64 = 1_000_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Attribute<'a> {
    /// Empty for the cluster.
    pub(super) node: &'a str,
    pub(super) name: &'a str,
    /// It ends with the incarnation of its node.
    pub(super) is_transient: bool,
}

impl Attribute<'_> {
    fn value_name(&self) -> String {
        let lifetime = if self.is_transient { "reboot" } else { "forever" };
        format!("{lifetime} {} {}", self.node.to_lowercase(), self.name)
    }

    pub(super) fn get(&self, view: &View) -> Option<String> {
        let (text, set_in): (String, Option<u64>) = if_readable(view.value(&self.value_name()))?;
        (!self.is_transient || set_in == view.incarnation(self.node)).then_some(text)
    }

    pub(super) fn set(&self, cluster: &mut Cluster<'_>, text: Option<&str>) -> Result<()> {
        if self.get(&cluster.view).as_deref() == text {
            return Ok(());
        }
        let key = cluster.key.clone();
        let name = self.value_name();
        cluster.write(match text {
            Some(text) => set(key, &name, &(text, cluster.view.incarnation(self.node))),
            None => TreeOp::DeleteValue { key, name },
        })
    }
}

pub(super) fn score_name(resource: &str) -> String {
    format!("master-{resource}")
}

/// The promotion score of a node; 0 if it has none.
pub(super) fn score(view: &View, resource: &str, node: &str) -> i64 {
    let get = |name: &str| {
        [true, false]
            .into_iter()
            .find_map(|is_transient| Attribute { node, name, is_transient }.get(view))
    };
    let text = get(&score_name(resource)).filter(|_| get(BANNED).is_none()).unwrap_or_default();
    text.trim().replace("INFINITY", &INFINITY.to_string()).parse().unwrap_or(0)
}
