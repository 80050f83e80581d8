//! Properties of a Physical Disk: the disk, and how its owner sets it up (volume group, file
//! system, mount).

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use wolfpack_types::disk::Exclusion;
use wolfpack_types::disks::{DiskId, DiskSpec};
use wolfpack_types::valid_name;

use super::{BuiltIn, accept, described};
use crate::hold::Held;
use crate::properties::bad;
use crate::properties::resolved::{DISK_EXCLUSION, DISK_ID, DISK_MIRRORED, DISK_SPEC};
use crate::schema::{PropertyError, Traits, TypeSchema, ValueKind, optional, required, typed};
use crate::sole::{Sole, place};

/// Its name.
pub const NAME: &str = "physical-disk";
pub const BINDS: &str = "bind_mounts";

pub(super) const TYPE: BuiltIn = BuiltIn {
    held: |_| Held::Yes,
    schema,
    check: |given| read(given).map(drop),
    equipment: |_| None,
    sole: Some(sole),
};

const HOLDERS_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);
const READ_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// One hour.
const TIMEOUT_MS_MAX: i64 = 3_600_000;

/// As many as a GPT usually has.
const PARTITION_MAX: u8 = 128;

const FILESYSTEMS: &[Cow<'static, str>] =
    &[Cow::Borrowed("auto"), Cow::Borrowed("ext4"), Cow::Borrowed("xfs")];
const FSCKS: &[Cow<'static, str>] =
    &[Cow::Borrowed("never"), Cow::Borrowed("dirty"), Cow::Borrowed("always")];
const HOLDERS: &[Cow<'static, str>] =
    &[Cow::Borrowed("refuse"), Cow::Borrowed("term"), Cow::Borrowed("kill")];

fn schema() -> TypeSchema {
    let choice = |words: &[Cow<'static, str>]| ValueKind::Choice(words.to_vec());
    let timeout = ValueKind::Integer { min: 1, max: TIMEOUT_MS_MAX };
    let properties = vec![
        required(
            "disk",
            "The disk: the name of one from 'wolfpack disk add' or 'wolfpack disk mirror', its \
             identity (naa.6001405...), iscsi://host:port/iqn/lun, or the path of a SCSI device.",
        ),
        typed(
            "mount_point",
            ValueKind::Path,
            false,
            None,
            "Mount point of the file system; created if missing. Without it nothing is mounted, \
             and applications use /dev/wolfpack/NAME.",
        ),
        typed(
            "filesystem",
            choice(FILESYSTEMS),
            false,
            Some("auto"),
            "Type of the file system; auto: any supported one.",
        ),
        optional(
            "mount_options",
            "Options of mount(8), separated by commas, such as noatime,nodev.",
            None,
        ),
        typed(
            "fsck",
            choice(FSCKS),
            false,
            Some("dirty"),
            "When the file system is checked and repaired before it is mounted: never, if it was \
             not unmounted cleanly, or always.",
        ),
        typed(
            "partition",
            ValueKind::Integer { min: 1, max: PARTITION_MAX.into() },
            false,
            None,
            "Number of the partition that has the file system or the volume group.",
        ),
        optional(
            "more_mounts",
            "Further file systems of the disk, separated by commas: partitions (2=/srv/logs) or, \
             with volume_group, logical volumes (logs=/srv/logs).",
            None,
        ),
        optional(
            BINDS,
            "Directories below mount_point that also appear elsewhere, separated by commas, such as \
             mysql=/var/lib/mysql.",
            None,
        ),
        optional(
            "volume_group",
            "LVM volume group on the disk, which is activated on the owner only.",
            None,
        ),
        optional("logical_volume", "Its logical volume that has the file system.", None),
        typed(
            "holders",
            choice(HOLDERS),
            false,
            Some("kill"),
            "What happens to processes that prevent an unmount: refuse (no signal), term \
             (SIGTERM), kill (SIGTERM, then SIGKILL). If they remain, the disk is detached.",
        ),
        typed(
            "holders_timeout_ms",
            timeout.clone(),
            false,
            Some("5000"),
            "How long these processes have to exit.",
        ),
        typed(
            "read_timeout_ms",
            timeout,
            false,
            Some("10000"),
            "Time for which the disk may be silent here while it answers another node. A mirror \
             has failed after this time in any case.",
        ),
        typed(
            "hold_during_regroup",
            ValueKind::Boolean,
            false,
            None,
            "Reads and writes of a shared disk wait while the members of the cluster change.",
        ),
    ];
    TypeSchema {
        traits: Traits { disk: Some("disk".into()), ..Traits::default() },
        ..described(NAME, "A disk that one node at a time can write to.", properties)
    }
}

/// The disk, and where it is mounted.
fn sole(given: &BTreeMap<String, String>) -> Vec<Sole> {
    let Ok(properties) = read(given) else { return Vec::new() };
    let disk = match properties.disk {
        DiskRef::Named { name, .. } | DiskRef::Mirrored(name) => name,
        DiskRef::Direct(spec) => place(&spec),
    };
    let mounts = properties.mount.iter().chain(properties.more.iter().map(|(_, mount)| mount));
    let points = mounts.map(|m| &m.point).chain(properties.binds.iter().map(|(_, point)| point));
    let point = points.map(|point| Sole::on_node("mount point", point.display().to_string()));
    std::iter::once(Sole::Disk(disk)).chain(point).collect()
}

/// A kind of file system.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Filesystem {
    Ext4,
    Xfs,
}

impl Filesystem {
    /// Its name, as mount(2) takes it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ext4 => "ext4",
            Self::Xfs => "xfs",
        }
    }
}

/// When a file system is checked before it is mounted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Fsck {
    Never,
    #[default]
    Dirty,
    Always,
}

/// What is done to processes that use a file system that is to be unmounted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Holders {
    Refuse,
    Term,
    #[default]
    Kill,
}

/// The disk that a resource means.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DiskRef {
    /// One that was added to the cluster. Who knows the database adds what it knows
    /// ([`crate::properties::resolved`]).
    Named { name: String, found: Option<Resolved> },
    /// The mirror of this name.
    Mirrored(String),
    /// As the administrator has written it.
    Direct(DiskSpec),
}

/// A named disk, as the database has it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Resolved {
    pub spec: DiskSpec,
    pub id: DiskId,
    pub exclusion: Exclusion,
}

/// What is mounted where.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MountProperties {
    pub point: PathBuf,
    /// None: what is found.
    pub filesystem: Option<Filesystem>,
    pub options: Vec<String>,
    pub fsck: Fsck,
}

/// Where on a disk a file system is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Volume {
    Whole,
    Partition(u8),
    Logical(String),
}

/// Checked properties of a Physical Disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DiskProperties {
    pub disk: DiskRef,
    pub mount: Option<MountProperties>,
    /// Mounted after that, in this order.
    pub more: Vec<(Volume, MountProperties)>,
    /// Directories below the first mount point, and where each is mounted too.
    pub binds: Vec<(PathBuf, PathBuf)>,
    pub partition: Option<u8>,
    pub volume_group: Option<String>,
    pub logical_volume: Option<String>,
    pub holders: Holders,
    pub holders_timeout: Duration,
    pub read_timeout: Duration,
    pub hold_during_regroup: bool,
}

impl DiskProperties {
    /// What applications get: it is mounted at `mount_point`, if there is one.
    #[must_use]
    pub fn volume(&self) -> Volume {
        match (&self.logical_volume, self.partition) {
            (Some(name), _) => Volume::Logical(name.clone()),
            (None, Some(number)) => Volume::Partition(number),
            (None, None) => Volume::Whole,
        }
    }
}

/// Makes properties into checked values.
///
/// # Errors
/// What is wrong with them, each or together.
pub fn read(given: &BTreeMap<String, String>) -> Result<DiskProperties, PropertyError> {
    accept(NAME, given)?;
    let get = |name: &str| given.get(name).map(String::as_str).filter(|v| !v.is_empty());
    let disk = disk_ref(get("disk").unwrap_or_default(), &get)?;
    let ms = |name: &str, default| {
        get(name).and_then(|t| t.parse().ok()).map_or(default, Duration::from_millis)
    };
    let mut properties = DiskProperties {
        mount: mount(&get)?,
        more: Vec::new(),
        binds: Vec::new(),
        partition: get("partition").and_then(|number| number.parse().ok()),
        hold_during_regroup: get("hold_during_regroup") == Some("true"),
        volume_group: lvm_name("volume_group", get("volume_group"))?,
        logical_volume: lvm_name("logical_volume", get("logical_volume"))?,
        holders: match get("holders") {
            Some("refuse") => Holders::Refuse,
            Some("term") => Holders::Term,
            _ => Holders::Kill,
        },
        holders_timeout: ms("holders_timeout_ms", HOLDERS_TIMEOUT_DEFAULT),
        read_timeout: ms("read_timeout_ms", READ_TIMEOUT_DEFAULT),
        disk,
    };
    together(&properties)?;
    properties.more = more_mounts(get("more_mounts").unwrap_or_default(), &properties)?;
    properties.binds = binds(get(BINDS).unwrap_or_default(), &properties)?;
    Ok(properties)
}

/// They share type, options and check with the first one.
fn more_mounts(
    text: &str,
    p: &DiskProperties,
) -> Result<Vec<(Volume, MountProperties)>, PropertyError> {
    const NAME: &str = "more_mounts";
    let mut all: Vec<(Volume, MountProperties)> = Vec::new();
    for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        let Some(first) = p.mount.as_ref().filter(|_| p.volume() != Volume::Whole) else {
            return Err(bad(NAME, "needs mount_point, and partition or logical_volume"));
        };
        let wrong = |why: &str| bad(NAME, format!("'{entry}' {why}"));
        let (volume, point) =
            entry.split_once('=').ok_or_else(|| wrong("is not VOLUME=DIRECTORY"))?;
        let volume = if p.volume_group.is_some() {
            lvm_name(NAME, Some(volume.trim()))?
                .filter(|name| !name.is_empty())
                .map(Volume::Logical)
        } else {
            volume
                .trim()
                .parse()
                .ok()
                .filter(|n| (1..=PARTITION_MAX).contains(n))
                .map(Volume::Partition)
        };
        let volume = volume.ok_or_else(|| {
            wrong("begins with neither a partition's number nor, with volume_group, a volume")
        })?;
        let point = mount_point(NAME, point.trim())?;
        if volume == p.volume() || all.iter().any(|(other, _)| *other == volume) {
            return Err(wrong("names a volume that is already mounted"));
        }
        let mut before = std::iter::once(first).chain(all.iter().map(|(_, mount)| mount));
        if let Some(hidden) = before.find(|m| m.point.starts_with(&point)) {
            return Err(wrong(&format!(
                "would hide {}, which is mounted before it",
                hidden.point.display()
            )));
        }
        all.push((volume, MountProperties { point, ..first.clone() }));
    }
    Ok(all)
}

fn binds(text: &str, p: &DiskProperties) -> Result<Vec<(PathBuf, PathBuf)>, PropertyError> {
    let mut all: Vec<(PathBuf, PathBuf)> = Vec::new();
    for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        let first = p.mount.as_ref().ok_or_else(|| bad(BINDS, "is set without mount_point"))?;
        let wrong = |why: &str| bad(BINDS, format!("'{entry}' {why}"));
        let (source, point) =
            entry.split_once('=').ok_or_else(|| wrong("is not DIRECTORY=PATH"))?;
        let source = Path::new(source.trim());
        let point = mount_point(BINDS, point.trim())?;
        if !source.components().all(|c| matches!(c, Component::Normal(_))) {
            return Err(wrong("must begin with a path relative to mount_point, without '..'"));
        }
        let mounts = p.more.iter().map(|(_, m)| m).chain([first]).map(|m| &m.point);
        let mut before = mounts.chain(all.iter().map(|(_, point)| point));
        if let Some(hidden) = before.find(|other| other.starts_with(&point)) {
            return Err(wrong(&format!("would hide {}", hidden.display())));
        }
        all.push((first.point.join(source), point));
    }
    Ok(all)
}

fn together(p: &DiskProperties) -> Result<(), PropertyError> {
    let needs_device = if p.mount.is_some() {
        Some("mount_point")
    } else if p.partition.is_some() {
        Some("partition")
    } else if p.hold_during_regroup {
        Some("hold_during_regroup")
    } else {
        p.volume_group.is_some().then_some("volume_group")
    };
    let spec = match &p.disk {
        DiskRef::Direct(spec) => Some(spec),
        DiskRef::Named { found, .. } => found.as_ref().map(|f| &f.spec),
        DiskRef::Mirrored(_) => None,
    };
    if let (Some(name), Some(DiskSpec::Iscsi(url))) = (needs_device, spec) {
        let why = format!(
            "needs a kernel device, but {url} is accessed in userspace: log in with iscsiadm, and \
             use the identity of the disk (naa....)"
        );
        return Err(bad(name, why));
    }
    match (&p.volume_group, &p.logical_volume, &p.mount) {
        (None, Some(_), _) => Err(bad("logical_volume", "is set without volume_group")),
        (Some(_), None, Some(_)) => Err(bad(
            "mount_point",
            "is set with volume_group, so logical_volume must name the volume to mount",
        )),
        _ => Ok(()),
    }
}

fn disk_ref<'a>(
    text: &str,
    get: &impl Fn(&str) -> Option<&'a str>,
) -> Result<DiskRef, PropertyError> {
    match DiskSpec::parse(text) {
        Ok(DiskSpec::File(_)) => {
            Err(bad("disk", format!("'{text}' is a file, which can only be a witness")))
        }
        Ok(spec) => Ok(DiskRef::Direct(spec)),
        Err(_) if valid_name(text) && get(DISK_MIRRORED).is_some() => {
            Ok(DiskRef::Mirrored(text.into()))
        }
        // An identity has a dot after a known word; what was read as none may be a name.
        Err(_) if valid_name(text) => {
            let found = match (get(DISK_SPEC), get(DISK_ID), get(DISK_EXCLUSION)) {
                (Some(spec), Some(id), Some(exclusion)) => Some(Resolved {
                    spec: DiskSpec::parse(spec).map_err(|e| bad(DISK_SPEC, e.to_string()))?,
                    id: DiskId::parse(id).ok_or_else(|| bad(DISK_ID, "is not an identity"))?,
                    exclusion: Exclusion::parse(exclusion)
                        .ok_or_else(|| bad(DISK_EXCLUSION, "is not an exclusion"))?,
                }),
                _ => None,
            };
            Ok(DiskRef::Named { name: text.into(), found })
        }
        Err(e) => Err(bad("disk", format!("{e}, or the name of a disk of the cluster"))),
    }
}

fn mount<'a>(
    get: &impl Fn(&str) -> Option<&'a str>,
) -> Result<Option<MountProperties>, PropertyError> {
    let Some(point) = get("mount_point") else {
        // A word that would change nothing is a mistake that should not be found at a failover.
        return match ["filesystem", "mount_options", "fsck"].into_iter().find(|n| get(n).is_some())
        {
            Some(name) => Err(bad(name, "is set without mount_point")),
            None => Ok(None),
        };
    };
    Ok(Some(MountProperties {
        point: mount_point("mount_point", point)?,
        filesystem: match get("filesystem") {
            Some("ext4") => Some(Filesystem::Ext4),
            Some("xfs") => Some(Filesystem::Xfs),
            _ => None,
        },
        options: options(get("mount_options").unwrap_or_default())?,
        fsck: match get("fsck") {
            Some("never") => Fsck::Never,
            Some("always") => Fsck::Always,
            _ => Fsck::Dirty,
        },
    }))
}

/// Directories without which the machine does not run: a mount on one of them would hide it.
const SYSTEM: &[&str] = &[
    "/",
    "/bin",
    "/boot",
    "/dev",
    "/etc",
    "/home",
    "/lib",
    "/lib64",
    "/opt",
    "/proc",
    "/root",
    "/run",
    "/sbin",
    "/srv",
    "/sys",
    "/tmp",
    "/usr",
    "/var",
    "/var/lib",
    "/var/lib/wolfpack",
    "/var/log",
    "/var/run",
    "/run/wolfpack",
    "/mnt",
    "/media",
];
/// Below these nothing of a cluster is mounted.
const KERNEL: &[&str] = &["/dev", "/proc", "/sys", "/run/wolfpack", "/var/lib/wolfpack"];

fn mount_point(property: &'static str, text: &str) -> Result<PathBuf, PropertyError> {
    let path = Path::new(text);
    let plain = path.components().all(|c| matches!(c, Component::RootDir | Component::Normal(_)));
    if !path.is_absolute() || !plain || text.chars().any(char::is_control) {
        return Err(bad(property, format!("'{text}' is not an absolute path without '..'")));
    }
    // Without double and trailing slashes.
    let path: PathBuf = path.components().collect();
    let hides = SYSTEM.iter().any(|dir| path == Path::new(dir));
    if hides || KERNEL.iter().any(|dir| path.starts_with(dir)) {
        let why = format!("'{}' is a system directory; use another one", path.display());
        return Err(bad(property, why));
    }
    Ok(path)
}

/// Options that belong into fstab, or that would undo what the resource is for.
const REFUSED: &[(&str, &str)] = &[
    ("bind", "it does not mount a disk"),
    ("rbind", "it does not mount a disk"),
    ("remount", "the resource does the mounting"),
    ("loop", "the disk is no file"),
    ("auto", "the resource does the mounting"),
    ("noauto", "the resource does the mounting"),
    ("user", "the resource does the mounting"),
    ("users", "the resource does the mounting"),
    ("_netdev", "the resource does the mounting"),
    ("nofail", "the resource does the mounting"),
    ("noload", "the journal must be replayed after a failover"),
    ("norecovery", "the journal must be replayed after a failover"),
    ("nouuid", "two file systems with the same UUID are the same disk"),
    ("errors=continue", "a damaged file system must become read-only"),
    ("errors=panic", "the resource fails over instead"),
];

fn options(text: &str) -> Result<Vec<String>, PropertyError> {
    let mut all = Vec::new();
    for option in text.split(',').map(str::trim).filter(|o| !o.is_empty()) {
        if option.chars().any(|c| c.is_whitespace() || c.is_control()) {
            return Err(bad("mount_options", format!("'{option}' contains white space")));
        }
        if let Some((_, why)) = REFUSED.iter().find(|(name, _)| *name == option) {
            return Err(bad("mount_options", format!("'{option}' cannot be used: {why}")));
        }
        all.push(option.to_owned());
    }
    Ok(all)
}

fn lvm_name(property: &'static str, text: Option<&str>) -> Result<Option<String>, PropertyError> {
    let Some(text) = text else { return Ok(None) };
    // lvm(8), VALID NAMES.
    let good = text.len() <= 127
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "+_.-".contains(c))
        && !text.starts_with('-')
        && !matches!(text, "." | "..");
    if !good {
        return Err(bad(property, format!("'{text}' is not a valid LVM name")));
    }
    Ok(Some(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use wolfpack_types::disks::Disk;

    use super::*;
    use crate::built_in::tests::{self, props};
    use crate::properties::VALUE_BYTES_MAX;
    use crate::properties::resolved::{add_disk, disk_name};

    fn of(pairs: &[(&str, &str)]) -> DiskProperties {
        read(&props(pairs)).unwrap()
    }

    fn refused(pairs: &[(&str, &str)]) -> String {
        tests::refused(NAME, pairs)
    }

    #[test]
    fn a_whole_disk_is_read() {
        let p = of(&[
            ("disk", "naa.6001405aa"),
            ("mount_point", "/srv//data/"),
            ("filesystem", "xfs"),
            ("mount_options", "noatime, nodev"),
            ("fsck", "always"),
            ("volume_group", "vg0"),
            ("logical_volume", "data"),
            ("holders", "term"),
            ("holders_timeout_ms", "250"),
        ]);
        let mount = p.mount.unwrap();
        assert_eq!(mount.point, Path::new("/srv/data"));
        assert_eq!((mount.filesystem, mount.fsck), (Some(Filesystem::Xfs), Fsck::Always));
        assert_eq!(mount.options, ["noatime", "nodev"]);
        assert_eq!((p.holders, p.holders_timeout), (Holders::Term, Duration::from_millis(250)));
        assert_eq!(p.read_timeout, READ_TIMEOUT_DEFAULT);
        assert!(matches!(p.disk, DiskRef::Direct(DiskSpec::Id(_))));
    }

    #[test]
    fn several_file_systems_are_partitions_or_logical_volumes() {
        let first = [("disk", "d"), ("mount_point", "/srv/d/a"), ("partition", "1")];
        let with = |more| [&first[..], &[("more_mounts", more)]].concat();
        let p = of(&with("2=/srv/d/a/wal, 5 = /srv/e,"));
        let more: Vec<_> =
            p.more.iter().map(|(v, m)| (v.clone(), m.point.to_str().unwrap())).collect();
        assert_eq!(
            more,
            [(Volume::Partition(2), "/srv/d/a/wal"), (Volume::Partition(5), "/srv/e")]
        );
        assert_eq!((p.volume(), sole(&props(&with("2=/srv/e"))).len()), (Volume::Partition(1), 3));
        let lvm =
            [with("wal=/srv/e"), vec![("volume_group", "v"), ("logical_volume", "l")]].concat();
        assert_eq!(of(&lvm).more[0].0, Volume::Logical("wal".into()));
        for (more, word) in [
            ("/srv/e", "VOLUME=DIRECTORY"),
            ("wal=/srv/e", "partition's number"),
            ("0=/srv/e", "partition's number"),
            ("1=/srv/e", "already mounted"),
            ("2=/srv/e,2=/srv/f", "already mounted"),
            ("2=/srv/d", "would hide /srv/d/a"),
            ("2=/etc", "system directory"),
        ] {
            assert!(refused(&with(more)).contains(word), "{more}");
        }
        assert!(refused(&[first[0], first[1], ("more_mounts", "2=/srv/e")]).contains("needs"));
    }

    #[test]
    fn a_name_is_a_disk_of_the_cluster() {
        let p = of(&[("disk", "web-disk.1")]);
        assert_eq!(p.disk, DiskRef::Named { name: "web-disk.1".into(), found: None });
        assert_eq!((p.mount, p.holders), (None, Holders::Kill));
        let disk = Disk {
            name: "web-disk.1".into(),
            spec: DiskSpec::parse("naa.6001").unwrap(),
            id: DiskId::parse("naa.6001").unwrap(),
            exclusion: Exclusion::Persistent,
            proven_by: Vec::new(),
            bytes: 1 << 30,
            block_size: 512,
            model: String::new(),
            lets_pass: Vec::new(),
        };
        let mut given = props(&[("disk", "web-disk.1")]);
        assert_eq!(disk_name("web-disk.1"), Some("web-disk.1"));
        add_disk(&mut given, &disk);
        let added: Vec<_> = given.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
        assert!(refused(&added).contains("reserved for the cluster"));
        let DiskRef::Named { found: Some(found), .. } = read(&given).unwrap().disk else {
            panic!("not found")
        };
        assert_eq!((found.spec, found.exclusion), (disk.spec, Exclusion::Persistent));
        assert_eq!(disk_name("naa.6001"), None);
    }

    #[test]
    fn what_makes_no_sense_together_is_refused() {
        let iscsi = "iscsi://10.0.0.9:3260/iqn.2026-11.test:d/1";
        let err = refused(&[("disk", iscsi), ("mount_point", "/srv/d")]);
        assert!(err.contains("log in with iscsiadm"), "{err}");
        assert!(refused(&[("disk", "d"), ("fsck", "never")]).contains("without mount_point"));
        assert!(
            refused(&[("disk", "d"), ("logical_volume", "l")]).contains("without volume_group")
        );
        let both = [("disk", "d"), ("mount_point", "/srv/d"), ("volume_group", "v")];
        assert!(refused(&both).contains("logical_volume must name"));
    }

    #[test]
    fn senseless_values_are_refused_in_words() {
        let at = |point| refused(&[("disk", "d"), ("mount_point", point)]);
        assert!(at("srv").contains("not absolute"));
        assert!(at("/srv/../etc").contains("without '..'"));
        for system in ["/", "//", "/etc", "/usr/", "/dev/x", "/sys/a/b", "/run/wolfpack/x"] {
            assert!(at(system).contains("system directory"), "{system}");
        }
        let with = |options| {
            refused(&[("disk", "d"), ("mount_point", "/srv/d"), ("mount_options", options)])
        };
        assert!(with("noatime,bind").contains("'bind' cannot be used"));
        assert!(with("errors=continue").contains("damaged"));
        assert!(with("a b").contains("white space"));
        let group = |name| refused(&[("disk", "d"), ("volume_group", name)]);
        assert!(group("-x").contains("LVM") && group("a/b").contains("LVM"));
        assert!(refused(&[("disk", "d"), ("holders", "ask")]).contains("refuse, term, kill"));
        assert!(refused(&[("disk", "file:/x")]).contains("only be a witness"));
        assert!(refused(&[("disk", "a b")]).contains("name of a disk of the cluster"));
        for url in ["", "iscsi://h/iqn", "iscsi://h/iqn/x", "/"] {
            let why = refused(&[("disk", url)]);
            assert!(why.contains("is not a disk"), "{why}");
        }
        assert!(refused(&[("disk", &"x".repeat(VALUE_BYTES_MAX + 1))]).contains("longer"));
    }

    #[test]
    fn a_mount_point_never_hides_the_system() {
        let words = ["/", "//", "/./", "/../", "dev", "etc", "run", "wolfpack", "x"];
        let mut taken = 0;
        for code in 0..words.len().pow(5) {
            let pick = |i: u32| words[code / words.len().pow(i) % words.len()];
            let text: String = (0..5).map(pick).collect();
            if let Ok(path) = mount_point("mount_point", &text) {
                taken += 1;
                assert!(path.is_absolute() && path.components().count() > 1, "{text}");
                for system in ["/dev", "/run/wolfpack"] {
                    assert!(!path.starts_with(system), "{text}");
                }
                assert!(path != Path::new("/etc"), "{text}");
            }
        }
        assert!(taken > 100, "{taken}");
    }

    #[test]
    fn bind_mounts_stay_on_the_disk_and_hide_nothing() {
        let with = |binds| [("disk", "d"), ("mount_point", "/srv/x/d"), (BINDS, binds)];
        assert_eq!(
            of(&with(" db = /var/lib/db/,")).binds,
            [("/srv/x/d/db".into(), "/var/lib/db".into())]
        );
        for (binds, word) in [
            ("db", "DIRECTORY=PATH"),
            ("../db=/var/db", "relative"),
            ("/db=/var/db", "relative"),
            ("db=/etc", "system directory"),
            ("db=/srv/x", "would hide /srv/x/d"),
            ("a=/var/db/a,b=/var/db", "would hide /var/db/a"),
        ] {
            assert!(refused(&with(binds)).contains(word), "{binds}");
        }
    }
}
