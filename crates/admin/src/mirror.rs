//! Mirrored disks as stored in the database: the locations of the two copies, which of them are
//! good, and their nodes' reports (P12).
//!
//! Types only: the rules are in `wolfpack_mirror::keeper`. Each mirror is a key in the tree. Its
//! values are JSON, so that a later release can add fields.

pub mod asked;

use std::fmt;
use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use wolfpack_types::NodeId;
use wolfpack_types::tree::{Precondition, TreeOp, TreeValue};

/// The key of the tree below which mirrors are kept.
pub const MIRRORS_KEY: &str = "Mirrors";
/// Mirrors of a cluster at most.
pub const MIRRORS_MAX: u32 = 64;
/// Bytes of the name of a mirror at most: it is part of the names of volumes and of DRBD's resource.
pub const NAME_BYTES_MAX: usize = 64;
/// Mirror n has the device `/dev/drbd(MINOR_FIRST + n)`, clear of those that people number from 0.
pub const MINOR_FIRST: u32 = 400;
/// Mirror n is copied over TCP port `PORT_FIRST + n`, unless another is chosen.
pub const PORT_FIRST: u16 = 7400;

/// The value that has the [`Plan`].
pub const PLAN_VALUE: &str = "Plan";
/// The value that has the [`MirrorRecord`].
pub const STANDING_VALUE: &str = "Standing";
/// The value that names the file system which is still to be made. No resource gets the disk while it exists.
pub const BLANK_VALUE: &str = "Blank";

/// The directory in `run_dir` with a file for each copy that `wolfpack-mirror` keeps. The file has the time, by
/// `CLOCK_BOOTTIME` in nanoseconds, by which it is written again.
pub const BEATS_DIRECTORY: &str = "mirrors";

/// The value that has the [`Report`] of a node.
#[must_use]
pub fn report_value(node: NodeId) -> String {
    format!("Report{node}")
}

/// What an administrator has asked for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Plan {
    /// Of DRBD's device, on both nodes.
    pub minor: u32,
    /// What applications get; a multiple of 4096. 0: as much as two [`Volume::Device`] have.
    pub bytes: u64,
    /// The limit of a resynchronisation.
    pub rate_bytes: u64,
    /// By which the copies know each other; 32 hexadecimal digits. New with each new copy.
    pub secret: wolfpack_types::secrets::Secret,
    /// The first one makes the first synchronisation and the file system.
    pub copies: [Replica; 2],
    /// Counts the comparisons of the copies that were asked for.
    #[serde(default)]
    pub comparisons: u32,
    /// M7: how long a copy in doubt waits for the other before it goes on. None: for ever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_s: Option<u64>,
    /// The size to which gate and file system are to follow the mirror while it is in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fill_bytes: Option<u64>,
}

/// One copy.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Replica {
    pub node: NodeId,
    pub volume: Volume,
    /// Where it listens for the other.
    pub address: SocketAddr,
    /// Random, not 0. It is written on the volume: another volume in the same place is not this copy.
    pub id: u64,
    pub origin: Origin,
}

/// What the volume of a copy had before.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Origin {
    /// Nothing. A volume that has something is refused.
    New,
    /// A copy of a DRBD resource with internal metadata, which is kept.
    Adopted,
    /// Nothing, or the copy with this id, which is overwritten.
    Replaces(u64),
}

/// Where a node keeps its copy.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Volume {
    /// The logical volume `wolfpack-NAME`, which is made in this volume group; thin if there is a pool.
    Lvm { group: String, pool: Option<String> },
    /// A disk, partition or logical volume that exists.
    Device(String),
    /// A file, which is made.
    File(String),
}

impl Volume {
    /// Reads `vg0`, `vg0/pool`, `/dev/...` or the absolute path of a file.
    ///
    /// # Errors
    /// What is wrong, and what is expected.
    pub fn parse(text: &str) -> Result<Self, String> {
        // DRBD takes paths of 127 bytes.
        const BYTES_MAX: usize = 127;
        let bad = |why: &str| {
            format!(
                "'{:.100}' is not a volume: {why}; expected a volume group (vg0), a thin pool \
                 (vg0/pool), a device (/dev/disk/by-id/...), or the absolute path of a new file",
                text.escape_debug().to_string()
            )
        };
        if text.len() > BYTES_MAX || text.chars().any(char::is_control) {
            return Err(bad("it is too long, or has control characters"));
        }
        if let Some(path) = text.strip_prefix('/') {
            if path.split('/').any(|part| matches!(part, "" | "." | "..")) {
                return Err(bad("the path has an empty part, '.' or '..'"));
            }
            let device = text.starts_with("/dev/");
            return Ok(if device { Self::Device(text.into()) } else { Self::File(text.into()) });
        }
        let of_lvm = |name: &str| {
            let known = |b: u8| b.is_ascii_alphanumeric() || b"+_.-".contains(&b);
            !name.is_empty() && !name.starts_with(['-', '.']) && name.bytes().all(known)
        };
        let (group, pool) = text.split_once('/').map_or((text, None), |(g, p)| (g, Some(p)));
        if !of_lvm(group) || !pool.is_none_or(of_lvm) {
            return Err(bad("LVM has no such names"));
        }
        Ok(Self::Lvm { group: group.into(), pool: pool.map(Into::into) })
    }

    /// The path of the volume of the mirror `name` on its node.
    #[must_use]
    pub fn path(&self, name: &str) -> String {
        match self {
            Self::Lvm { group, .. } => format!("/dev/{group}/wolfpack-{name}"),
            Self::Device(path) | Self::File(path) => path.clone(),
        }
    }
}

impl fmt::Display for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lvm { group, pool: Some(pool) } => write!(f, "{group}/{pool}"),
            Self::Lvm { group: text, pool: None } | Self::Device(text) | Self::File(text) => {
                f.write_str(text)
            }
        }
    }
}

/// Which copies have every write that was acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Good {
    /// The copies have not met yet, or not since a [reset](MirrorRecord::reset).
    New,
    Both,
    Only(NodeId),
}

impl Good {
    /// Whether the copy of this node, which must have one, is among them.
    #[must_use]
    pub fn has(self, node: NodeId) -> bool {
        self == Self::Both || self == Self::Only(node)
    }
}

/// The only good copy is good by decision, whatever the copies say.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Choice {
    /// Neither copy has data yet; one must be the source.
    First,
    /// A person has chosen it.
    Made,
    /// Its node has given it a generation of its own. The other copy gives up what it alone has.
    Taken,
}

/// The record of which copy is good. It is only ever replaced on condition that it is unchanged
/// ([`MirrorRecord::unchanged`]).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MirrorRecord {
    /// Rises with each record, also with one that says the same: a record that is late then fails.
    pub version: u64,
    pub good: Good,
    #[serde(default)]
    pub choice: Option<Choice>,
    /// When `good` became what it is; seconds since 1970, for people.
    pub since_s: u64,
    /// M11: it is [`Good::New`] because a forced quorum or a restore may have put an older record in force.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reset: bool,
    /// The only good copy is to send the blocks in which a comparison has found the other to differ. Unlike a choice,
    /// this gives up no write. The next record drops it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repair: bool,
}

impl MirrorRecord {
    /// A record without a choice.
    #[must_use]
    pub const fn new(version: u64, good: Good, since_s: u64) -> Self {
        Self { version, good, choice: None, since_s, reset: false, repair: false }
    }

    /// M11: what replaces a record that may be old. `version`: one that the mirror has never had.
    #[must_use]
    pub const fn after_reset(version: u64, wall_s: u64) -> Self {
        Self { reset: true, ..Self::new(version, Good::New, wall_s) }
    }

    /// The record after this one.
    #[must_use]
    pub fn then(&self, good: Good, choice: Option<Choice>, wall_s: u64) -> Self {
        let since_s = if good == self.good { self.since_s } else { wall_s };
        let reset = self.reset && good == Good::New;
        Self { version: self.version + 1, good, choice, since_s, reset, repair: false }
    }

    /// Holds while this is the record of the mirror.
    #[must_use]
    pub fn unchanged(&self, name: &str) -> Precondition {
        self.unchanged_in(&Mirror::key(name))
    }

    /// Holds while this is the record in that key of the tree.
    #[must_use]
    pub fn unchanged_in(&self, key: &str) -> Precondition {
        // The number alone: the text of the record may have fields that this release does not know.
        let value = TreeValue::Qword(self.version);
        Precondition::ValueEquals { key: key.into(), name: "Version".into(), value }
    }

    /// Writes it for the mirror.
    #[must_use]
    pub fn to_tree(&self, name: &str) -> [TreeOp; 2] {
        self.to_key(&Mirror::key(name))
    }

    /// Writes it to that key of the tree.
    #[must_use]
    pub fn to_key(&self, key: &str) -> [TreeOp; 2] {
        let value = TreeValue::Qword(self.version);
        let version = TreeOp::SetValue { key: key.into(), name: "Version".into(), value };
        [wolfpack_types::record::set(key.into(), STANDING_VALUE, self), version]
    }
}

/// What a copy is doing, as its node sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CopyState {
    /// Its volume is being made or opened.
    #[default]
    Starting,
    /// Its volume or DRBD is not available. The copy's `trouble` says why.
    Missing,
    /// Its volume has failed. It serves again after it has met the other copy.
    Failed,
    /// It does not reach the other copy.
    Alone,
    /// Both copies have changes that the other lacks, and stay apart.
    Diverged,
    /// It sends what the other copy lacks.
    Sending,
    /// It gets what it lacks.
    Receiving,
    /// Each write goes to both copies.
    InSync,
}

/// What a node says of its copy. It stays when the node is down, and is as old as that.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// [`Replica::id`]; a report about another copy counts for nothing.
    pub id: u64,
    /// The volume was made or taken over. It is never made again.
    pub made: bool,
    /// It read as zeroes then.
    pub zeroes: bool,
    pub state: CopyState,
    pub trouble: Option<String>,
    /// Applications of this node write to it.
    pub primary: bool,
    /// Its content is that of one moment: no resynchronisation has overwritten a part of it.
    pub whole: bool,
    /// The size of the mirrored device.
    pub bytes: u64,
    /// The largest [`Plan::bytes`] that its volume was made ready for.
    pub room_bytes: u64,
    /// What is known to differ from the other copy.
    pub differing_bytes: u64,
    /// The speed of the resynchronisation.
    pub bytes_per_s: u64,
    /// When it was last written to by this node's applications, while apart; seconds since 1970.
    pub written_s: Option<u64>,
    /// The last of [`Plan::comparisons`] that has come to its end. Said by the first copy.
    pub compared: u32,
    pub comparing: bool,
    /// M7: it may lack the last writes before a crash, and waits for the other copy.
    pub in_doubt: bool,
    /// M10: its volume answers no request. The state is [`CopyState::Failed`].
    pub hangs: bool,
    /// Set by the cluster service: `wolfpack-mirror` does not answer, so the rest is old.
    pub silent: bool,
    /// What puts the copy at risk, though it works.
    pub warnings: Vec<String>,
    /// The size of its volume's sectors; 0 while that is not known.
    pub sector_bytes: u32,
    /// Its volume has a volatile write cache.
    pub write_cache: bool,
    /// The last [`Plan::fill_bytes`] that this node has carried out.
    pub filled_bytes: u64,
    /// Of its end of the tunnel. None: its node has 0.4.0.
    pub certificate: Option<String>,
    /// Its node has encryption switched off for the network of [`Replica::address`].
    pub may_be_unencrypted: bool,
}

/// All that the database has of one mirror.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mirror {
    pub name: String,
    pub plan: Plan,
    pub standing: MirrorRecord,
    /// See [`BLANK_VALUE`].
    pub blank: Option<String>,
    /// In the order of [`Plan::copies`]; none: its node has not said anything yet.
    pub reports: [Option<Report>; 2],
}

impl Mirror {
    /// The key of the tree that keeps a mirror of this name.
    #[must_use]
    pub fn key(name: &str) -> String {
        format!("{MIRRORS_KEY}/{name}")
    }

    /// Reads a mirror from the values of its key; `get` gives a value by name.
    ///
    /// # Errors
    /// Which value is missing or cannot be: somebody has edited the tree.
    pub fn from_tree<'a>(
        name: &str,
        get: impl Fn(&str) -> Option<&'a TreeValue>,
    ) -> Result<Self, String> {
        let wrong = |value: &str| {
            let key = Self::key(name);
            format!("the value '{value}' of '{key}' in the database is missing or invalid")
        };
        let plan: Plan = read(get(PLAN_VALUE)).ok_or_else(|| wrong(PLAN_VALUE))?;
        let [first, second] = &plan.copies;
        // Volumes become arguments of programs that run as root.
        let sound = |c: &Replica| Volume::parse(&c.volume.to_string()).as_ref() == Ok(&c.volume);
        let ours = (MINOR_FIRST..MINOR_FIRST + MIRRORS_MAX).contains(&plan.minor);
        let named = wolfpack_types::valid_name(name) && name.len() <= NAME_BYTES_MAX;
        if first.node == second.node || !sound(first) || !sound(second) || !ours || !named {
            return Err(wrong(PLAN_VALUE));
        }
        let standing = read(get(STANDING_VALUE)).ok_or_else(|| wrong(STANDING_VALUE))?;
        let blank = match get(BLANK_VALUE) {
            None => None,
            Some(TreeValue::Sz(kind)) if kind == "ext4" || kind == "xfs" => Some(kind.clone()),
            Some(_) => return Err(wrong(BLANK_VALUE)),
        };
        let report = |copy: &Replica| {
            read::<Report>(get(&report_value(copy.node))).filter(|r| r.id == copy.id)
        };
        let reports = [report(first), report(second)];
        Ok(Self { name: name.into(), plan, standing, blank, reports })
    }

    /// The place of a node's copy in [`Plan::copies`] and [`Mirror::reports`].
    #[must_use]
    pub fn place_of(&self, node: NodeId) -> Option<usize> {
        self.plan.copies.iter().position(|copy| copy.node == node)
    }

    /// The size to which gate and file system have still to grow.
    #[must_use]
    pub fn unfilled_bytes(&self) -> Option<u64> {
        let open = |&bytes: &u64| self.reports.iter().flatten().all(|r| r.filled_bytes < bytes);
        self.plan.fill_bytes.filter(open)
    }
}

/// Writes a value of a mirror.
#[must_use]
pub fn set(name: &str, value: &str, content: &impl Serialize) -> TreeOp {
    // These types have nothing that JSON cannot say.
    let text = serde_json::to_string(content).unwrap_or_default();
    TreeOp::SetValue { key: Mirror::key(name), name: value.into(), value: TreeValue::Sz(text) }
}

fn read<T: DeserializeOwned>(value: Option<&TreeValue>) -> Option<T> {
    match value? {
        TreeValue::Sz(text) => serde_json::from_str(text).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn volumes_are_read_and_written_alike() {
        for text in ["vg0", "vg-0/pool", "/dev/sdb1", "/dev/disk/by-id/wwn-0x1", "/srv/a b.img"] {
            assert_eq!(Volume::parse(text).unwrap().to_string(), text);
        }
        assert_eq!(Volume::parse("vg0/pool").unwrap().path("data"), "/dev/vg0/wolfpack-data");
        for text in ["", "-y", "vg 0", "vg0/", "a/b/c", "/", "/dev/../etc/x", "/srv/", "/a\nb"] {
            assert!(Volume::parse(text).unwrap_err().contains("expected a volume group"), "{text}");
        }
    }

    #[test]
    fn a_mirror_is_read_from_the_tree_without_reports_about_former_copies() {
        let copy = |n: u8| Replica {
            node: NodeId::new(n).unwrap(),
            volume: Volume::Lvm { group: "vg0".into(), pool: None },
            address: SocketAddr::from(([10, 0, 0, n], PORT_FIRST)),
            id: n.into(),
            origin: Origin::New,
        };
        let mut plan = Plan {
            minor: MINOR_FIRST,
            bytes: 1 << 30,
            rate_bytes: 1 << 20,
            secret: "00".repeat(16).into(),
            copies: [copy(1), copy(2)],
            comparisons: 0,
            wait_s: None,
            fill_bytes: None,
        };
        let standing = MirrorRecord::new(1, Good::Both, 5);
        let report = Report { id: 1, made: true, ..Report::default() };
        let stored = |plan: &Plan| {
            let reports = ["Report1", "Report2"].map(|value| set("data", value, &report));
            let ops = standing.to_tree("data").into_iter().chain(reports);
            let values: BTreeMap<String, TreeValue> = ops
                .chain([set("data", PLAN_VALUE, plan)])
                .filter_map(|op| match op {
                    TreeOp::SetValue { name, value, .. } => Some((name, value)),
                    _ => None,
                })
                .collect();
            Mirror::from_tree("data", |value| values.get(value))
        };
        let found = stored(&plan).unwrap();
        assert_eq!((&found.plan, found.standing), (&plan, standing));
        assert_eq!(found.reports, [Some(report.clone()), None]);

        plan.copies[1].volume = Volume::Lvm { group: "--force".into(), pool: None };
        assert!(stored(&plan).unwrap_err().contains("'Plan' of 'Mirrors/data'"));
    }
}
