//! Equipment: what a machine needs to run a resource, apart from its disks. Each node checks for it
//! before a failover depends on it, and records anything missing in the tree. The checks are in
//! `wolfpack_resource::equipment`.

use std::collections::BTreeMap;
use std::fmt;

use wolfpack_types::resource_type::Origin;
use wolfpack_types::secrets::FILE_PREFIX;

use crate::built_in as kinds;
use crate::health::{Check, Probe};
use crate::properties::variables;
use crate::schema::TypeSchema;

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
    /// By name or number.
    User(String),
    /// Its path.
    SecretFile(String),
    /// The kernel forwards packets of `ipv4` or `ipv6`; if this is empty, of either.
    Forwarding(&'static str),
}

impl Equipment {
    /// Everything that a start needs: [`Self::of`], its user, its secret files and the program of its check.
    #[must_use]
    pub fn all(schema: &TypeSchema, properties: &BTreeMap<String, String>) -> Vec<Self> {
        let mut all = Vec::from_iter(Self::of(schema, properties));
        let file = |value: &str| Some(Self::SecretFile(value.strip_prefix(FILE_PREFIX)?.into()));
        // To an agent or a plug-in, the names below may mean something else.
        if !schema.is_built_in() {
            all.extend(properties.values().filter_map(|value| file(value)));
            return all;
        }
        all.extend(properties.get("user").filter(|user| !user.is_empty()).cloned().map(Self::User));
        let environment = properties.get("environment").and_then(|text| variables(text).ok());
        all.extend(environment.iter().flatten().filter_map(|(_, value)| file(value)));
        if let Ok(Some(Check { probe: Probe::Command { program, .. }, .. })) = Check::of(properties)
            && !schema.traits.balances
        {
            all.push(Self::Program(program));
        }
        all
    }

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
            Self::User(name) => ("user", name),
            Self::SecretFile(name) => ("secret file", name),
            Self::Forwarding("ipv6") => {
                return f.write_str("sysctl 'net.ipv6.conf.all.forwarding=1'");
            }
            Self::Forwarding(_) => return f.write_str("sysctl 'net.ipv4.ip_forward=1'"),
        };
        write!(f, "{what} '{name:.100}'")
    }
}
