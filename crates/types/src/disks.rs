//! The cluster's model of a disk: how it is named, how it is uniquely identified, the key under
//! which a node reserves it, and what the database stores about it.
//!
//! Types only: `diskarb` opens, tests and reserves disks, and the database stores [`Disk`] objects
//! as keys in its tree.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::disk::Exclusion;
use crate::facts::READINESS_KEY;
use crate::membership::{PASSWORD_ELSEWHERE, has_password, shown_place};
use crate::tree::{TreeOp, TreeValue};
use crate::{ClusterId, Incarnation, NodeId, NodeInc};

/// Bytes of a disk's name, specification or identity at most.
pub const DISK_TEXT_MAX: usize = 512;
/// The key of the tree below which disks are kept.
pub const DISKS_KEY: &str = "Disks";
/// The concern of a resource whose array says "not now", or nothing.
pub const DISK_IS_SILENT: &str = "its disk does not answer, and its applications wait";
/// The key of the tree where a node says what it could not do if it had to.
#[must_use]
pub fn readiness_key(node: NodeId) -> String {
    format!("{READINESS_KEY}/{node}")
}

/// A disk as an administrator names it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, JsonSchema)]
#[schemars(with = "String")]
pub enum DiskSpec {
    /// `iscsi://host:port/target-iqn/lun`: reached in userspace, no device of the kernel.
    Iscsi(String),
    /// `/dev/...`: on this node, as long as the name stands for it; another node may know the same
    /// disk by another name.
    Device(String),
    /// What the disk says of itself; each node finds its devices by it.
    Id(DiskId),
    /// `file:/path`: a register without reservations, for tests and for block devices without SCSI.
    File(String),
}

/// No disk can have this name.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "'{text}' is not a disk: {why}; expected iscsi://host:port/target-iqn/lun, /dev/..., or an identity such as naa.6001405..."
)]
pub struct BadDisk {
    pub text: String,
    pub why: &'static str,
}

impl DiskSpec {
    /// Reads a name.
    ///
    /// # Errors
    /// What is wrong with it, and what is expected.
    pub fn parse(text: &str) -> Result<Self, BadDisk> {
        let bad = |why| BadDisk { text: shown_place(text).chars().take(100).collect(), why };
        if has_password(text) {
            return Err(bad(PASSWORD_ELSEWHERE));
        }
        if text.len() > DISK_TEXT_MAX {
            return Err(bad("the name is too long"));
        }
        if text.chars().any(|c| c.is_whitespace() || c.is_control()) {
            return Err(bad("it contains white space"));
        }
        if let Some(rest) = text.strip_prefix("iscsi://") {
            let parts: Vec<&str> = rest.split('/').collect();
            return match parts[..] {
                [portal, target, lun] if !portal.is_empty() && !target.is_empty() => {
                    lun.parse::<u16>().map_err(|_| bad("the logical unit is not a number"))?;
                    Ok(Self::Iscsi(text.to_owned()))
                }
                _ => Err(bad("expected host, target and logical unit, separated by '/'")),
            };
        }
        if let Some(path) = text.strip_prefix("file:") {
            return if path.starts_with('/') && path.len() > 1 {
                Ok(Self::File(text.to_owned()))
            } else {
                Err(bad("the path of a file must be absolute"))
            };
        }
        if text.starts_with("/dev/") && text.len() > "/dev/".len() && !text.contains("/../") {
            return Ok(Self::Device(text.to_owned()));
        }
        DiskId::parse(text).map(Self::Id).ok_or_else(|| bad("unknown kind of name"))
    }
}

impl fmt::Display for DiskSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Iscsi(text) | Self::Device(text) | Self::File(text) => f.write_str(text),
            Self::Id(id) => id.fmt(f),
        }
    }
}

impl Serialize for DiskSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for DiskSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Self::parse(&text).map_err(serde::de::Error::custom)
    }
}

/// Kinds of identity, the best first: the first that a disk has is its identity.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum IdKind {
    /// Network Address Authority (SPC-4 section 7.8.6.6): hexadecimal digits.
    Naa,
    /// EUI-64 based (SPC-4 section 7.8.6.5; NVMe EUI-64 and NGUID): hexadecimal digits.
    Eui,
    /// UUID (NVMe base specification, namespace identification descriptor).
    Uuid,
    /// SCSI name string (SPC-4 section 7.8.6.11).
    Name,
    /// T10 vendor identification (SPC-4 section 7.8.6.4).
    T10,
    /// Vendor, product and unit serial number (VPD page 80h).
    Serial,
}

impl IdKind {
    /// All of them, the best first.
    pub const ALL: [Self; 6] =
        [Self::Naa, Self::Eui, Self::Uuid, Self::Name, Self::T10, Self::Serial];

    /// What stands before the dot.
    #[must_use]
    pub const fn prefix(self) -> &'static str {
        match self {
            Self::Naa => "naa",
            Self::Eui => "eui",
            Self::Uuid => "uuid",
            Self::Name => "name",
            Self::T10 => "t10",
            Self::Serial => "serial",
        }
    }
}

/// By what a disk is told from all others, wherever it is seen: `naa.60014051234`. Never a name
/// such as `/dev/sdb`, which a node gives in the order of discovery.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, JsonSchema)]
#[schemars(with = "String")]
pub struct DiskId {
    kind: IdKind,
    text: String,
}

impl DiskId {
    /// An identity of some bytes: hexadecimal digits in lower case, or printable text in which
    /// everything else has become `_`. None if nothing is left.
    #[must_use]
    pub fn new(kind: IdKind, text: &str) -> Option<Self> {
        let text = text.trim_matches(|c: char| c.is_whitespace() || c == '\0');
        let text: String = match kind {
            IdKind::Naa | IdKind::Eui => {
                let hex = text.to_ascii_lowercase();
                if !hex.bytes().all(|b| b.is_ascii_hexdigit()) || hex.bytes().all(|b| b == b'0') {
                    return None;
                }
                hex
            }
            _ => {
                let kept = |c: char| c.is_ascii_graphic() && c != '/';
                let mut out: String = text.chars().map(|c| if kept(c) { c } else { '_' }).collect();
                while out.contains("__") {
                    out = out.replace("__", "_");
                }
                out
            }
        };
        let long = text.len() + kind.prefix().len() >= DISK_TEXT_MAX;
        (!text.is_empty() && !long && text.chars().any(|c| c.is_ascii_alphanumeric()))
            .then_some(Self { kind, text })
    }

    /// Reads an identity as [`fmt::Display`] writes it.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (prefix, rest) = text.split_once('.')?;
        let kind = IdKind::ALL.into_iter().find(|k| k.prefix() == prefix)?;
        Self::new(kind, rest).filter(|id| id.text == rest)
    }

    /// Which kind it is.
    #[must_use]
    pub const fn kind(&self) -> IdKind {
        self.kind
    }

    /// Whether it is the same for two disks only by mistake of a manufacturer. The others are given
    /// by administrators or by programs that number from one (NAA 3h is locally assigned).
    #[must_use]
    pub fn is_unique(&self) -> bool {
        match self.kind {
            IdKind::Naa => !self.text.starts_with('3'),
            IdKind::Eui | IdKind::Uuid | IdKind::Name => true,
            IdKind::T10 | IdKind::Serial => false,
        }
    }
}

impl fmt::Display for DiskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.kind.prefix(), self.text)
    }
}

impl Serialize for DiskId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for DiskId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Self::parse(&text).ok_or_else(|| {
            serde::de::Error::custom(format!("'{text}' is not the identity of a disk"))
        })
    }
}

/// The key under which an instance of a node is registered at a disk: cluster (16 bits), node (8),
/// incarnation (40) (P4). Never 0, since nodes count from 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PrKey(pub u64);

impl PrKey {
    /// The key of an instance.
    #[must_use]
    pub const fn new(cluster: ClusterId, instance: NodeInc) -> Self {
        let inc = instance.inc.0 & 0xff_ffff_ffff;
        Self((Self::cluster_part(cluster) << 48) | ((instance.node.get() as u64) << 40) | inc)
    }

    const fn cluster_part(cluster: ClusterId) -> u64 {
        let id = cluster.0.0;
        let folded = id ^ (id >> 64);
        let folded = folded ^ (folded >> 32);
        ((folded ^ (folded >> 16)) & 0xffff) as u64
    }

    /// The instance that it may be of, if it may be one of this cluster's: another cluster has the same
    /// 16 bits once in 65,536, and a stranger's key may be any number.
    #[must_use]
    pub fn instance_in(self, cluster: ClusterId) -> Option<NodeInc> {
        if self.0 >> 48 != Self::cluster_part(cluster) {
            return None;
        }
        let node = u8::try_from((self.0 >> 40) & 0xff).ok()?;
        let node = NodeId::new(node).ok()?;
        Some(NodeInc::new(node, Incarnation(self.0 & 0xff_ffff_ffff)))
    }
}

impl fmt::Display for PrKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#018x}", self.0)
    }
}

impl fmt::Debug for PrKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A disk of the cluster, as `wolfpack disk add` has put it into the database.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Disk {
    pub name: String,
    /// How each node finds it: an identity, or `iscsi://...`.
    pub spec: DiskSpec,
    /// What it says of itself. A disk that says something else is another disk.
    pub id: DiskId,
    /// How others are kept out. Never `auto`.
    pub exclusion: Exclusion,
    /// The nodes that have tested that `exclusion` works. Empty: it is not tested.
    pub proven_by: Vec<String>,
    pub bytes: u64,
    pub block_size: u32,
    /// Vendor and product, for people.
    pub model: String,
    /// Commands by which other nodes can change it in spite of the reservation, as the test has
    /// found.
    #[serde(default)]
    pub lets_pass: Vec<String>,
}

impl Disk {
    /// The key of the tree that keeps a disk of this name.
    #[must_use]
    pub fn key(name: &str) -> String {
        format!("{DISKS_KEY}/{name}")
    }

    /// The operations that write it into the tree, over whatever values the key has.
    #[must_use]
    pub fn to_tree(&self) -> Vec<TreeOp> {
        let key = Self::key(&self.name);
        let set =
            |name: &str, value| TreeOp::SetValue { key: key.clone(), name: name.to_owned(), value };
        vec![
            set("Spec", TreeValue::Sz(self.spec.to_string())),
            set("Id", TreeValue::Sz(self.id.to_string())),
            set("Exclusion", TreeValue::Sz(self.exclusion.name().to_owned())),
            set("ProvenBy", TreeValue::MultiSz(self.proven_by.clone())),
            set("Bytes", TreeValue::Qword(self.bytes)),
            set("BlockSize", TreeValue::Dword(self.block_size)),
            set("Model", TreeValue::Sz(self.model.clone())),
            set("LetsPass", TreeValue::MultiSz(self.lets_pass.clone())),
        ]
    }

    /// Reads a disk from the values of its key; `get` gives a value by name.
    ///
    /// # Errors
    /// Which value is missing or cannot be: somebody has edited the tree.
    pub fn from_tree<'a>(
        name: &str,
        get: impl Fn(&str) -> Option<&'a TreeValue>,
    ) -> Result<Self, String> {
        let wrong = |value: &str| {
            let key = Self::key(name);
            format!(
                "the value '{value}' of '{key}' in the database is missing or invalid; remove the \
                 disk and add it again"
            )
        };
        let text = |value: &str| match get(value) {
            Some(TreeValue::Sz(text)) => Ok(text.as_str()),
            _ => Err(wrong(value)),
        };
        let exclusion = Exclusion::parse(text("Exclusion")?).filter(|&e| e != Exclusion::Auto);
        Ok(Self {
            name: name.to_owned(),
            spec: DiskSpec::parse(text("Spec")?).map_err(|_| wrong("Spec"))?,
            id: DiskId::parse(text("Id")?).ok_or_else(|| wrong("Id"))?,
            exclusion: exclusion.ok_or_else(|| wrong("Exclusion"))?,
            proven_by: match get("ProvenBy") {
                Some(TreeValue::MultiSz(nodes)) => nodes.clone(),
                _ => return Err(wrong("ProvenBy")),
            },
            bytes: match get("Bytes") {
                Some(TreeValue::Qword(bytes)) => *bytes,
                _ => return Err(wrong("Bytes")),
            },
            block_size: match get("BlockSize") {
                Some(TreeValue::Dword(size)) => *size,
                _ => return Err(wrong("BlockSize")),
            },
            model: text("Model")?.to_owned(),
            // A disk that was added by an earlier release has none: nobody has tried.
            lets_pass: match get("LetsPass") {
                None => Vec::new(),
                Some(TreeValue::MultiSz(commands)) => commands.clone(),
                Some(_) => return Err(wrong("LetsPass")),
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::Guid;

    #[test]
    fn names_of_disks_are_read_and_written_alike() {
        for text in [
            "iscsi://10.0.0.9:3260/iqn.2026-11.test:q/1",
            "/dev/sdb",
            "/dev/disk/by-id/wwn-0x6001",
            "naa.6001405abcdef0123456789abcdef012",
            "eui.0025385b61b00001",
            "uuid.b5d1-22",
            "t10.IET_00010001",
            "serial.QEMU.HARDDISK.s1",
            "file:/var/lib/w",
        ] {
            let spec = DiskSpec::parse(text).unwrap();
            assert_eq!(spec.to_string(), text);
            let json = serde_json::to_string(&spec).unwrap();
            assert_eq!(serde_json::from_str::<DiskSpec>(&json).unwrap(), spec);
        }
        for text in [
            "",
            "sdb",
            "/dev/",
            "/etc/passwd",
            "/dev/../etc/x",
            "iscsi://h/t",
            "iscsi://h/t/x",
            "iscsi:///t/1",
            "naa.xyz",
            "naa.0000",
            "naa.",
            "file:x",
            "/dev/a b",
            "NAA.6001",
        ] {
            let err = DiskSpec::parse(text).unwrap_err();
            assert!(err.to_string().contains("expected iscsi://"), "{err}");
        }
        assert!(DiskSpec::parse(&format!("/dev/{}", "x".repeat(DISK_TEXT_MAX))).is_err());
    }

    #[test]
    fn identities_are_made_of_any_bytes_that_say_something() {
        let id = DiskId::new(IdKind::T10, "IET     00010001\0\0").unwrap();
        assert_eq!(id.to_string(), "t10.IET_00010001");
        assert!(!id.is_unique());
        assert!(DiskId::parse("naa.6001405").unwrap().is_unique());
        assert!(!DiskId::parse("naa.30000001").unwrap().is_unique());
        assert_eq!(DiskId::new(IdKind::Naa, "6001405A").unwrap().to_string(), "naa.6001405a");
        assert_eq!(DiskId::new(IdKind::Serial, " \0 "), None);
        assert_eq!(DiskId::new(IdKind::Serial, "///"), None);
        assert_eq!(DiskId::new(IdKind::Eui, "00"), None);
    }

    #[test]
    fn a_key_says_of_whom_it_is() {
        let cluster = ClusterId(Guid(0xfeed_0000_1234_0000_0000_0000_0000_0001));
        let instance = NodeInc::new(NodeId::new(64).unwrap(), Incarnation(0x12_3456_789a));
        let key = PrKey::new(cluster, instance);
        assert_eq!(key.instance_in(cluster), Some(instance));
        assert_ne!(key.0, 0);
        assert_eq!(key.instance_in(ClusterId(Guid(0xfeed))), None);
        let nobody = PrKey(key.0 & !(0xff << 40));
        assert_eq!(nobody.instance_in(cluster), None, "there is no node 0");
    }

    #[test]
    fn a_disk_comes_back_from_the_tree_as_it_was_and_not_if_it_was_edited() {
        let disk = Disk {
            name: "data".into(),
            spec: DiskSpec::parse("naa.6001405").unwrap(),
            id: DiskId::parse("naa.6001405").unwrap(),
            exclusion: Exclusion::Persistent,
            proven_by: vec!["a".into(), "b".into()],
            bytes: 1 << 40,
            block_size: 4096,
            model: "LIO-ORG disk".into(),
            lets_pass: vec!["UNMAP".into()],
        };
        let mut values = BTreeMap::new();
        for op in disk.to_tree() {
            let TreeOp::SetValue { key, name, value } = op else { panic!("{op:?}") };
            assert_eq!(key, "Disks/data");
            values.insert(name, value);
        }
        let read =
            |values: &BTreeMap<String, TreeValue>| Disk::from_tree("data", |name| values.get(name));
        assert_eq!(read(&values), Ok(disk));
        let early = |name: &str| values.get(name).filter(|_| name != "LetsPass");
        assert_eq!(Disk::from_tree("data", early).unwrap().lets_pass, Vec::<String>::new());
        for name in values.keys().filter(|name| *name != "LetsPass") {
            let mut less = values.clone();
            less.remove(name);
            assert!(read(&less).unwrap_err().contains(name.as_str()));
        }
        values.insert("Exclusion".into(), TreeValue::Sz("auto".into()));
        assert!(read(&values).unwrap_err().contains("Exclusion"));
    }
}
