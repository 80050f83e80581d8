//! What the owner of a group tells the other nodes. Nodes of later releases may read it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::clients::Port;
use crate::scripts::Orders;

/// In a group's key.
pub(crate) const VALUE: &str = "Needs";

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Needs {
    pub(crate) owner: String,
    pub(crate) at_us: u64,
    pub(crate) answers: u64,
    /// Differs between the nodes while the cluster key is changed, and then so do all digests.
    pub(crate) empty_digest: String,
    pub(crate) all: Vec<Need>,
    pub(crate) ports: Vec<Port>,
    /// The networks behind the owner's gateways.
    pub(crate) routes: BTreeSet<String>,
    pub(crate) scripts: Orders,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Need {
    pub(crate) thing: Thing,
    /// On the owner. Another node may have more aspects.
    pub(crate) state: State,
    /// The application was seen to use it. A configuration may also name what nothing uses.
    pub(crate) is_vital: bool,
    /// Such as `named in /etc/haproxy/haproxy.cfg`.
    pub(crate) because: String,
    /// Of a file: another version of this package may have other files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) package: Option<String>,
    /// Of a file or directory: what the group's list of files needs, so that it travels.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) proposal: Vec<String>,
    /// Of a file without a package: when it was written, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) written_s: Option<i64>,
}

/// Values by aspect, such as `mode`.
pub(crate) type State = BTreeMap<String, String>;

/// Begins each digest. A value may have several, of which one must match.
pub(crate) const DIGEST: char = '#';

/// The aspects that code refers to. Their names appear in findings.
pub(crate) mod aspect {
    pub(crate) const TYPE: &str = "type";
    pub(crate) const OWNER: &str = "owner";
    pub(crate) const MODE: &str = "mode";
    pub(crate) const CONTENT: &str = "content";
    /// Of a directory, with all that is below it.
    pub(crate) const TREE: &str = "files, owners or modes below";
    pub(crate) const ENTRIES: &str = "list of files";
    pub(crate) const ROOM: &str = "room for writes";
    pub(crate) const NUMBER: &str = "number";
    pub(crate) const INODE: &str = "inode";
    /// Where this is equal, both nodes see one and the same file.
    pub(crate) const PLACE: &str = "place";
    pub(crate) const VERSION: &str = "version";
    pub(crate) const UPSTREAM: &str = "upstream version";
    /// The whole version of a library. It only explains why files differ.
    pub(crate) const BUILD: &str = "whole version";
    pub(crate) const VALUE: &str = "value";
    pub(crate) const STATE: &str = "state";
    /// A unit's own settings, as opposed to its state.
    pub(crate) const SETTING: &str = "setting";
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Thing(pub(crate) Kind, pub(crate) String);

/// In the order of the findings: a cause comes before its effects.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    System,
    Package,
    Unit,
    User,
    Group,
    Mount,
    Link,
    Directory,
    File,
    /// A file that the application makes if it is missing.
    Log,
    Socket,
    FreePort,
    Address,
    Subnet,
    Host,
    Server,
    Locale,
    Sysctl,
    Memory,
    /// Of a server that runs on every node.
    Setting,
    #[serde(other)]
    Unknown,
}

impl Kind {
    pub(crate) const fn noun(self) -> &'static str {
        match self {
            Self::System => "system",
            Self::Package => "package",
            Self::Unit => "unit",
            Self::User => "user",
            Self::Group => "group",
            Self::Mount => "mount",
            Self::Link => "link",
            Self::Directory => "directory",
            Self::File => "file",
            Self::Log => "log",
            Self::Socket => "socket",
            Self::FreePort => "free port",
            Self::Address => "address",
            Self::Subnet => "subnet",
            Self::Host => "host",
            Self::Server => "server",
            Self::Locale => "locale",
            Self::Sysctl => "sysctl",
            Self::Memory => "memory",
            Self::Setting => "setting",
            Self::Unknown => "other",
        }
    }
}

/// The names of the things of [`Kind::System`].
pub(crate) const RELEASE: &str = "release";
pub(crate) const TIME_ZONE: &str = "time zone";

impl fmt::Display for Thing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:.200}", self.0.noun(), self.1)
    }
}
