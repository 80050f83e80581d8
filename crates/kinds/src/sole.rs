//! Exclusive items, which only one resource may have: a disk, an address, a systemd unit, a DNS
//! name, a mount point, and anything that a registered type declares unique. Each has one canonical
//! form here, however the administrator spelled it.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use wolfpack_types::disks::{DiskId, DiskSpec, IdKind};

use crate::built_in as kinds;
use crate::properties::outside;
use crate::schema::TypeSchema;

/// The port of iSCSI, where a place names none.
const ISCSI_PORT: &str = ":3260";

/// One such thing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sole {
    /// By its name in the cluster, its place or its identity.
    Disk(String),
    Address(IpAddr),
    /// What it is, and which one.
    Named {
        what: &'static str,
        name: String,
        within: Within,
    },
    /// Of a registered type: values that no two of its resources have together.
    Unique {
        kind: String,
        values: String,
    },
}

/// Where two things of one name are the same.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Within {
    /// Nodes have their own: two resources are in each other's way only on one node.
    Node,
    /// A server or file that makes it known.
    Place(String),
}

impl Sole {
    /// A disk as an administrator names it.
    #[must_use]
    pub fn disk(spec: &DiskSpec) -> Self {
        Self::Disk(place(spec))
    }

    /// What a node has of its own.
    #[must_use]
    pub const fn on_node(what: &'static str, name: String) -> Self {
        Self::Named { what, name, within: Within::Node }
    }

    /// Whether two resources are in each other's way only on one node.
    #[must_use]
    pub const fn is_of_a_node(&self) -> bool {
        matches!(self, Self::Named { within: Within::Node, .. })
    }

    /// What a resource of a type has for itself.
    #[must_use]
    pub fn of(schema: &TypeSchema, properties: &BTreeMap<String, String>) -> Vec<Self> {
        let properties = outside::without(properties);
        if let Some(sole) = kinds::sole(&schema.name, &properties)
            && schema.is_built_in()
        {
            return sole;
        }
        let disk = schema.disk(&properties).map(|text| match DiskSpec::parse(text) {
            Ok(spec) => Self::disk(&spec),
            Err(_) => Self::Disk(text.clone()),
        });
        let address = schema.address(&properties).and_then(|text| ip_of(text)).map(Self::Address);
        let values = schema.unique.iter().filter_map(|set| {
            let given =
                set.iter().filter_map(|name| Some(format!("{name}={}", properties.get(&**name)?)));
            Some(given.collect::<Vec<_>>().join(" ")).filter(|values| !values.is_empty())
        });
        let unique = values.map(|values| Self::Unique { kind: schema.name.to_string(), values });
        disk.into_iter().chain(address).chain(unique).collect()
    }
}

/// An address that may have its prefix length behind it.
fn ip_of(text: &str) -> Option<IpAddr> {
    text.split('/').next()?.trim().parse().ok()
}

impl fmt::Display for Sole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk(text) => write!(f, "disk '{text}'"),
            Self::Address(ip) => write!(f, "address {ip}"),
            Self::Named { what, name, .. } => write!(f, "{what} '{name}'"),
            Self::Unique { kind, values } => write!(f, "'{values}' (unique for type '{kind}')"),
        }
    }
}

/// The place of a disk in one way of writing: with its port, and by its identity where the path has that.
#[must_use]
pub fn place(spec: &DiskSpec) -> String {
    match spec {
        DiskSpec::Iscsi(url) => {
            let url = url.to_ascii_lowercase();
            let rest = url.strip_prefix("iscsi://").unwrap_or(&url);
            let (portal, disk) = rest.split_once('/').unwrap_or((rest, ""));
            let named =
                portal.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
            let port = if named && !portal.ends_with(']') { "" } else { ISCSI_PORT };
            format!("iscsi://{portal}{port}/{disk}")
        }
        DiskSpec::Device(path) => {
            let link = path.strip_prefix("/dev/disk/by-id/");
            let digits =
                link.and_then(|l| l.strip_prefix("wwn-0x").or_else(|| l.strip_prefix("scsi-3")));
            let id = digits.and_then(|digits| DiskId::new(IdKind::Naa, digits));
            id.map_or_else(|| path.clone(), |id| id.to_string())
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::built_in::tests::props;
    use crate::schema::Traits;

    #[test]
    fn a_registered_type_says_what_its_resources_have_for_themselves() {
        let schema = TypeSchema {
            name: "acme".into(),
            unique: vec![vec!["ip".into(), "port".into()]],
            traits: Traits {
                disk: Some("on".into()),
                address: Some("ip".into()),
                ..Traits::default()
            },
            ..kinds::all()[0].clone()
        };
        let of = |pairs: &[(&str, &str)]| {
            let all = Sole::of(&schema, &props(pairs));
            all.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(
            of(&[("on", "iscsi://A/t/1"), ("ip", "10.0.0.5/24"), ("port", "80")]),
            [
                "disk 'iscsi://a:3260/t/1'",
                "address 10.0.0.5",
                "'ip=10.0.0.5/24 port=80' (unique for type 'acme')"
            ]
        );
        assert_eq!(of(&[("on", "data"), ("name", "x")]), ["disk 'data'"]);
    }
}
