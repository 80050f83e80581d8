//! Identifiers and counters. Each has its own type, so that a node cannot be mistaken for a vote.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A node's number: given once when the node is added, fixed for its instance (1 to 64).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
pub struct NodeId(u8);

/// A number outside 1 to 64 was given as a node id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("node id {0} is outside 1 to 64")]
pub struct NodeIdOutOfRange(pub u8);

impl NodeId {
    /// The largest cluster has 64 nodes.
    pub const MAX: u8 = 64;

    /// Checks the range.
    ///
    /// # Errors
    /// A number outside 1 to 64.
    pub const fn new(id: u8) -> Result<Self, NodeIdOutOfRange> {
        if id >= 1 && id <= Self::MAX { Ok(Self(id)) } else { Err(NodeIdOutOfRange(id)) }
    }

    /// All that there can be.
    pub fn all() -> impl Iterator<Item = Self> {
        (1..=Self::MAX).map(Self)
    }

    /// The number.
    #[must_use]
    pub const fn get(self) -> u8 {
        self.0
    }

    /// Zero-based position, for bit sets and tables.
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize - 1
    }
}

impl TryFrom<u8> for NodeId {
    type Error = NodeIdOutOfRange;
    fn try_from(id: u8) -> Result<Self, Self::Error> {
        Self::new(id)
    }
}

impl From<NodeId> for u8 {
    fn from(id: NodeId) -> Self {
        id.0
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

/// One instance of a node's cluster service; durably increased at every start, never reused.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize,
)]
pub struct Incarnation(pub u64);

/// A node in one of its instances.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeInc {
    pub node: NodeId,
    pub inc: Incarnation,
}

impl NodeInc {
    /// Joins the two.
    #[must_use]
    pub const fn new(node: NodeId, inc: Incarnation) -> Self {
        Self { node, inc }
    }
}

impl fmt::Display for NodeInc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node, self.inc.0)
    }
}

impl fmt::Debug for NodeInc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}.{}", self.node, self.inc.0)
    }
}

/// A 128-bit identity made once from entropy; shown as 32 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, JsonSchema)]
#[schemars(with = "String")]
pub struct Guid(pub u128);

impl Guid {
    /// Parses 32 hexadecimal digits.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        (text.len() == 32).then(|| u128::from_str_radix(text, 16).ok().map(Self)).flatten()
    }
}

impl fmt::Display for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

// A string for people's formats (JSON, TOML), a number on the wire.
impl Serialize for Guid {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            serializer.serialize_u128(self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Guid {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            let text = String::deserialize(deserializer)?;
            Self::parse(&text).ok_or_else(|| de::Error::custom("expected 32 hexadecimal digits"))
        } else {
            u128::deserialize(deserializer).map(Self)
        }
    }
}

macro_rules! guid_newtype {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
        )]
        #[serde(transparent)]
        pub struct $name(pub Guid);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    };
}

guid_newtype!(
    /// A cluster, from its creation on.
    ClusterId
);
guid_newtype!(
    /// A node's durable store; a new store is a new identity.
    StoreId
);
guid_newtype!(
    /// A group.
    GroupId
);
guid_newtype!(
    /// A resource.
    ResourceId
);

/// A cluster network, by its position in the nodes' configuration (0 to 15).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct NetworkId(pub u8);

/// Position of an update in the log of updates; the first update is 1.
#[derive(
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Default,
    Debug,
    Serialize,
    Deserialize,
    JsonSchema,
)]
pub struct Seq(pub u64);

impl Seq {
    /// The next position.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl fmt::Display for Seq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Names one request of one instance of a node, so that a retry is not carried out twice (P8).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct RequestId {
    pub from: NodeInc,
    pub number: u64,
}

/// Numbers that one instance has for itself. They make numbers grow over instances even if the end of the
/// log is lost with the machine.
const NUMBERS_PER_INSTANCE: u64 = 1_000_000;

/// The identity of an event: the node that logged it, and its number there. Numbers grow over the
/// lives of a node; those of a new instance begin at its incarnation times a million. Written `2:17`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EventId {
    pub node: NodeId,
    pub number: u64,
}

impl EventId {
    /// Joins the two.
    #[must_use]
    pub const fn new(node: NodeId, number: u64) -> Self {
        Self { node, number }
    }

    /// The first number of an instance, whatever the log has kept of the former one.
    #[must_use]
    pub const fn first_of_instance(inc: Incarnation) -> u64 {
        inc.0.saturating_mul(NUMBERS_PER_INSTANCE).saturating_add(1)
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.node, self.number)
    }
}

impl fmt::Debug for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "e{self}")
    }
}

/// Not the identity of an event.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{0}' is not an event number: expected NODE:NUMBER, such as 2:1000017")]
pub struct EventIdError(pub String);

impl FromStr for EventId {
    type Err = EventIdError;
    fn from_str(text: &str) -> Result<Self, EventIdError> {
        let parse = || {
            let (node, number) = text.split_once(':')?;
            Some(Self::new(NodeId::new(node.parse().ok()?).ok()?, number.parse().ok()?))
        };
        parse().ok_or_else(|| EventIdError(text.chars().take(64).collect()))
    }
}

// A string for people's formats, two numbers on the wire.
impl Serialize for EventId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            (self.node, self.number).serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for EventId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
        } else {
            <(NodeId, u64)>::deserialize(deserializer).map(|(node, number)| Self { node, number })
        }
    }
}

/// Names of nodes, networks, groups, resources: 1 to 63 of letters, digits, `-`, `_`, `.`.
#[must_use]
pub fn valid_name(name: &str) -> bool {
    (1..=63).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
}
