//! Virtual Machine: a guest of libvirt and QEMU, whose definition is a property.

use std::time::Duration;

use wolfpack_types::policy::Policy;

use super::{BuiltIn, Given, accept, described};
use crate::domain::Domain;
use crate::equipment::Equipment;
use crate::hold::Held;
use crate::properties::bad;
use crate::schema::{
    PropertyError, PropertySchema, Traits, TypeSchema, ValueKind, parse_bytes, required, typed,
};
use crate::sole::Sole;

/// Its name.
pub const NAME: &str = "virtual-machine";
/// The property with its definition.
pub const DOMAIN: &str = "domain";
/// The property with the raw devices that replace its disks after the first.
pub const OTHER_DISKS: &str = "other_disks";
const ON_SHUTDOWN: &str = "on_shutdown";
const PAUSE: &str = "migration_pause_ms";
/// The properties that need no boot.
const LIVE: [&str; 5] =
    [ON_SHUTDOWN, PAUSE, "stop_timeout_ms", "migration_timeout_ms", "migration_rate"];

pub(super) const TYPE: BuiltIn = BuiltIn {
    held: |_| Held::Yes,
    schema,
    check: |given| read(given).map(drop),
    equipment: |_| Some(Equipment::Program("virsh".into())),
    sole: Some(|given| {
        let of = |p: GuestProperties| Sole::Unique {
            kind: NAME.into(),
            values: format!("name={}", p.domain.name),
        };
        read(given).map(of).into_iter().collect()
    }),
};

fn properties() -> Vec<PropertySchema> {
    let time = |name, default, doc| {
        typed(name, ValueKind::Integer { min: 1000, max: 86_400_000 }, false, Some(default), doc)
    };
    let storage = ValueKind::Choice(["group", "shared"].map(Into::into).into());
    let rate = ValueKind::Bytes { min: 1 << 20, max: 1 << 40 };
    let pause = ValueKind::Integer { min: 1, max: 2_000_000 };
    let shutdown = ValueKind::Choice(["restart", "stay-off"].map(Into::into).into());
    vec![
        required(DOMAIN, "Its definition, as 'virsh dumpxml --inactive' prints it."),
        typed(
            "first_disk",
            ValueKind::Path,
            false,
            None,
            "A raw block device that replaces its first disk.",
        ),
        typed(
            "storage",
            storage,
            false,
            Some("group"),
            "Whether its disks are its group's, or open to all nodes, as on NFS.",
        ),
        time(
            "stop_timeout_ms",
            "120000",
            "Milliseconds from the power button until it is switched off.",
        ),
        time(
            "migration_timeout_ms",
            "3600000",
            "Milliseconds after which a migration is given up.",
        ),
        typed(
            "migration_rate",
            rate,
            false,
            None,
            "Bytes a second that a migration sends at most.",
        ),
        typed(
            PAUSE,
            pause,
            false,
            Some("300"),
            "Milliseconds for which a migration may pause it to copy the rest.",
        ),
        typed(
            ON_SHUTDOWN,
            shutdown,
            false,
            Some("restart"),
            "What follows when it shuts itself down.",
        ),
        typed(
            OTHER_DISKS,
            ValueKind::Text,
            false,
            None,
            "Raw block devices that replace its next disks, separated by commas.",
        ),
    ]
}

fn schema() -> TypeSchema {
    TypeSchema {
        traits: Traits {
            migrates: true,
            stops_outside: true,
            secret: vec![DOMAIN.into()],
            live: LIVE.map(Into::into).into(),
            ..Traits::default()
        },
        // A start may read all its memory from a file.
        policy: Policy { looks_alive_ms: 1000, pending_timeout_ms: 1_800_000, ..Policy::default() },
        ..described(
            NAME,
            "A guest of libvirt and QEMU, which keeps running while it moves.",
            properties(),
        )
    }
}

/// Checked properties of a Virtual Machine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GuestProperties {
    pub domain: Domain,
    pub is_shared: bool,
    pub stop_timeout: Duration,
    pub migration_timeout: Duration,
    pub migration_rate: Option<u64>,
    pub migration_pause: Duration,
    /// After a shutdown that the cluster has not asked for.
    pub stays_off: bool,
}

/// No gate ends the writes to such storage.
pub(crate) fn has_shared_storage(given: &Given) -> bool {
    given.get("storage").is_some_and(|storage| storage == "shared")
}

/// Makes properties into checked values.
///
/// # Errors
/// What is wrong with them.
pub fn read(given: &Given) -> Result<GuestProperties, PropertyError> {
    accept(NAME, given)?;
    let get = |name: &str| {
        super::built_in(NAME).and_then(|schema| schema.value(given, name)).unwrap_or_default()
    };
    let time = |name: &str| Duration::from_millis(get(name).parse().unwrap_or_default());
    let mut domain = Domain::parse(get(DOMAIN).trim()).map_err(|why| bad(DOMAIN, why))?;
    if let Some(device) = given.get("first_disk") {
        domain.disks.first().ok_or_else(|| bad("first_disk", "the domain has no disk"))?;
        domain = Domain::parse(&domain.with_devices(&[(0, device.clone())], None))
            .map_err(|why| bad("first_disk", why))?;
    }
    let others = get(OTHER_DISKS).split(',').map(str::trim).filter(|path| !path.is_empty());
    let others = Vec::from_iter((1..).zip(others.map(String::from)));
    if !others.is_empty() {
        domain
            .disks
            .get(others.len())
            .ok_or_else(|| bad(OTHER_DISKS, "the domain has fewer disks"))?;
        domain = Domain::parse(&domain.with_devices(&others, None))
            .map_err(|why| bad(OTHER_DISKS, why))?;
    }
    let is_shared = has_shared_storage(given);
    if !is_shared && domain.disks.iter().any(|disk| disk.path.is_none()) {
        return Err(bad("storage", "a disk on the network needs storage=shared"));
    }
    Ok(GuestProperties {
        domain,
        is_shared,
        stop_timeout: time("stop_timeout_ms"),
        migration_timeout: time("migration_timeout_ms"),
        migration_pause: time(PAUSE),
        stays_off: get(ON_SHUTDOWN) == "stay-off",
        migration_rate: parse_bytes(get("migration_rate")),
    })
}
