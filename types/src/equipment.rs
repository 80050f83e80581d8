//! Equipment: what a machine needs to run a resource, apart from its disks. Each node checks for it
//! before a failover depends on it, and records anything missing in the tree. The checks are in
//! `wolfpack_resource::equipment`.

use std::collections::BTreeMap;
use std::fmt;

use crate::kinds;
use crate::schema::{Origin, TypeSchema};

/// The value under a node's [`crate::disks::readiness_key`]: for each resource that it could not run a string of its
/// name, a blank, and what is missing in words.
pub const LACKING_VALUE: &str = "Lacking";
/// Beside it, of a node with a capacity: what its machine has been short of for minutes, in words.
pub const SHORT_VALUE: &str = "Short";

/// One thing.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Equipment {
    /// An absolute path, or a name to search for.
    Program(String),
    /// Of systemd.
    Unit(String),
    /// A network of the node's configuration.
    Network(String),
    /// `PROVIDER/NAME`.
    Agent(String),
    /// Its file name.
    Plugin(String),
}

impl Equipment {
    /// What a resource of this type needs.
    #[must_use]
    pub fn of(schema: &TypeSchema, properties: &BTreeMap<String, String>) -> Option<Self> {
        match &schema.origin {
            Origin::BuiltIn => kinds::equipment(&schema.name, properties),
            Origin::Library { file, .. } => Some(Self::Plugin(file.clone())),
            Origin::Agent { agent, .. } => Some(Self::Agent(agent.clone())),
        }
    }
}

impl fmt::Display for Equipment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, name) = match self {
            Self::Program(name) => ("program", name),
            Self::Unit(name) => ("unit", name),
            Self::Network(name) => ("network", name),
            Self::Agent(name) => ("agent", name),
            Self::Plugin(name) => ("plug-in", name),
        };
        write!(f, "{what} '{name:.100}'")
    }
}
