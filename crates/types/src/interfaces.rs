//! What a node knows about its own interfaces: whether clients can reach an address on them, and
//! which subnets they have. The service observes it. The core records the faults in the tree, where
//! placement reads them (P7).

use std::fmt;
use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::NetworkId;

/// How `status` ends a line about a group whose owner has a certain fault.
pub const CUT_OFF: &str = "is cut off from its clients";

/// Why a network does not work on a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum NetworkFault {
    /// The interface has no carrier, is switched off, or is missing.
    NoCarrier,
    /// The other nodes reach each other over the network, but none has a two-way path to this one.
    Isolated,
    /// None of the hosts under `reach` answers.
    Unanswered,
}

impl NetworkFault {
    /// Its name in the tree.
    #[must_use]
    pub const fn code(self) -> &'static str {
        match self {
            Self::NoCarrier => "no-carrier",
            Self::Isolated => "isolated",
            Self::Unanswered => "unanswered",
        }
    }

    /// Reads a code. One of a later release is no fault that this one can judge.
    #[must_use]
    pub fn of_code(code: &str) -> Option<Self> {
        [Self::NoCarrier, Self::Isolated, Self::Unanswered].into_iter().find(|f| f.code() == code)
    }

    /// Whether the fault is certainly at the node's own port. Silent hosts may be down themselves.
    #[must_use]
    pub const fn is_certain(self) -> bool {
        !matches!(self, Self::Unanswered)
    }

    /// The missing thing, to follow "does not have".
    #[must_use]
    pub fn lacks(self, network: &str) -> String {
        let what = match self {
            Self::NoCarrier => "a carrier",
            Self::Isolated => "a working interface",
            Self::Unanswered => "an answer from any host under 'reach'",
        };
        format!("{what} on network '{network}'")
    }
}

/// One interface as the machine sees it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct InterfaceReport {
    pub network: NetworkId,
    pub fault: Option<NetworkFault>,
    /// The network is not meant for clients.
    pub internal: bool,
    /// The interface's addresses, and its routes that need no gateway.
    pub subnets: Vec<Subnet>,
}

/// An address or the destination of a route, with its prefix length.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Subnet {
    pub ip: IpAddr,
    pub prefix: u8,
}

impl Subnet {
    /// Reads `ADDRESS/PREFIX`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (ip, prefix) = text.split_once('/')?;
        Some(Self { ip: ip.parse().ok()?, prefix: prefix.parse().ok()? })
    }

    /// Whether the address lies in it.
    #[must_use]
    pub fn contains(self, ip: IpAddr) -> bool {
        let common = match (self.ip, ip) {
            (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            _ => return false,
        };
        common >= u32::from(self.prefix)
    }

    /// Whether it is a single address, as routed ones are.
    #[must_use]
    pub const fn is_host(self) -> bool {
        self.prefix >= if self.ip.is_ipv4() { 32 } else { 128 }
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.ip, self.prefix)
    }
}
