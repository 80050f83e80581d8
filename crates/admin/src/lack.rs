//! What a member lacks to run a group. Each node checks its own disks, equipment and networks,
//! whether they are in use or not.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wolfpack_types::interfaces::{CUT_OFF, NetworkFault};
use wolfpack_types::policy::UNTRIED;

/// Something that a node lacks to run a group.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Lack {
    pub node: String,
    pub group: String,
    pub of: Lacking,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Lacking {
    Disk {
        disk: String,
    },
    /// Such as `program 'nginx'`.
    Equipment {
        thing: String,
    },
    /// The group has left the node, because this resource could not start there.
    Start {
        resource: String,
    },
    /// `runs`: the group is on this node.
    Network {
        network: String,
        fault: NetworkFault,
        runs: bool,
    },
    /// Only of the node that answers.
    Subnet {
        resource: String,
        address: String,
        network: String,
        why: String,
    },
}

impl Lack {
    /// Why the group would not start there; none if it would.
    #[must_use]
    pub fn bar(&self) -> Option<String> {
        let starts = matches!(self.of, Lacking::Network { .. } | Lacking::Subnet { .. });
        (!starts).then(|| format!("it {}", self.predicate()))
    }

    fn predicate(&self) -> String {
        match &self.of {
            Lacking::Disk { disk } => format!("does not have disk '{disk}'"),
            Lacking::Equipment { thing } => format!("does not have {thing}"),
            Lacking::Start { resource } => {
                format!("could not start resource '{resource}' at its last attempt")
            }
            Lacking::Network { network, fault, .. } => {
                format!("does not have {}", fault.lacks(network))
            }
            Lacking::Subnet { why, .. } => why.clone(),
        }
    }
}

impl fmt::Display for Lack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, group, of } = self;
        let what = self.predicate();
        let then = match of {
            Lacking::Disk { .. } | Lacking::Equipment { .. } => "cannot run there",
            Lacking::Start { .. } => UNTRIED,
            Lacking::Network { fault, runs, .. } => match (runs, fault.is_certain()) {
                (true, true) => CUT_OFF,
                (true, false) => "may be cut off from its clients",
                (false, true) => "would be cut off from its clients there",
                (false, false) => "might be cut off from its clients there",
            },
            Lacking::Subnet { resource, address, network, .. } => {
                return write!(
                    f,
                    "address {address} of resource '{resource}' is on network '{network}', but on node '{node}' {what}"
                );
            }
        };
        write!(f, "node '{node}' {what}: group '{group}' {then}")
    }
}
