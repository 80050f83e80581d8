//! What administrators ask of mirrored disks: the fields of the `mirror-*` requests, and their limits.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Sizes of a mirror, up to what DRBD 8.4 can have.
pub const SIZES: RangeInclusive<u64> = (8 << 20)..=(1 << 50);
/// What DRBD takes as the speed of a resynchronisation, in bytes a second.
pub const RATES: RangeInclusive<u64> = (256 << 10)..=(4 << 30);
/// A size is rounded up to a multiple of this.
pub const BLOCK_BYTES: u64 = 4096;
/// The longest [`super::Plan::wait_s`].
pub const WAIT_S_MAX: u64 = 7 * 86_400;

/// A mirror that is to be made.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewMirror {
    pub disk: String,
    /// The two copies.
    pub on: Vec<NewCopy>,
    /// The size. None: all of two devices.
    #[serde(default)]
    pub bytes: Option<u64>,
    /// None: ext4, unless the volumes are adopted.
    #[serde(default)]
    pub filesystem: Option<Filesystem>,
    #[serde(default)]
    pub line: Line,
    /// DRBD's TCP port. None: the first free one.
    #[serde(default)]
    pub port: Option<u16>,
    /// The limit of a resynchronisation, in bytes a second. None: 100 MiB.
    #[serde(default)]
    pub rate_bytes: Option<u64>,
    /// The volumes are those of a DRBD resource that was taken down, and keep their data.
    #[serde(default)]
    pub adopt: bool,
}

/// Where a copy is to be.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewCopy {
    pub node: String,
    /// As `disk mirror` takes it.
    pub volume: String,
}

/// Between which addresses the data is copied. Nothing: over an internal network, or as before.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Line {
    pub network: Option<String>,
    /// By node.
    pub addresses: BTreeMap<String, IpAddr>,
}

/// What is made on a new mirror.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Filesystem {
    Ext4,
    Xfs,
    None,
}
