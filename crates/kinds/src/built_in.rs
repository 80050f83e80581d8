//! The table of the built-in types, and what their files share.

pub mod bgp_route;
pub mod file_share;
pub mod generic_application;
pub mod generic_script;
pub mod generic_service;
pub mod ip_address;
pub mod load_balancer;
pub mod network_name;
pub mod physical_disk;
pub mod primary;
pub mod probe_port;
pub mod provider_address;
pub mod replica;
pub mod virtual_machine;

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use wolfpack_types::objects::ResourceType;
use wolfpack_types::policy::Policy;
use wolfpack_types::resource_type::Origin;

use crate::equipment::Equipment;
use crate::hold::Held;
use crate::properties::{COMMON, LIMITS, SANDBOX, measure_load, outside, resolved};
use crate::schema::{PropertyError, PropertySchema, Traits, TypeSchema, check_properties};
use crate::sole::Sole;

/// A property of addresses and units.
const DRAIN: &str = "drain_ms";

/// Properties as they are given.
type Given = BTreeMap<String, String>;

/// What the file of a built-in type says of it.
struct BuiltIn {
    /// Whether freezing silences a resource.
    held: fn(&Given) -> Held,
    /// Its own properties, its traits, what it requires. See [`described`].
    schema: fn() -> TypeSchema,
    /// Refuses values that are each of their kind, and make no sense.
    check: fn(&Given) -> Result<(), PropertyError>,
    /// What a resource has for itself, if resources of the type can have such things; nothing where its properties make
    /// no sense.
    sole: Option<fn(&Given) -> Vec<Sole>>,
    /// What a machine must have for a resource.
    equipment: fn(&Given) -> Option<Equipment>,
}

/// All of them, in the order in which they are listed.
static TYPES: [BuiltIn; 14] = [
    physical_disk::TYPE,
    ip_address::TYPE,
    generic_application::TYPE,
    generic_service::TYPE,
    generic_script::TYPE,
    file_share::TYPE,
    network_name::TYPE,
    replica::TYPE,
    primary::TYPE,
    load_balancer::TYPE,
    virtual_machine::TYPE,
    probe_port::TYPE,
    bgp_route::TYPE,
    provider_address::TYPE,
];

static SCHEMAS: LazyLock<Vec<TypeSchema>> =
    LazyLock::new(|| TYPES.iter().map(|t| whole((t.schema)())).collect());

/// The schemas of all built-in types.
#[must_use]
pub fn all() -> &'static [TypeSchema] {
    &SCHEMAS
}

/// The schema of a built-in type.
#[must_use]
pub fn built_in(name: &str) -> Option<&'static TypeSchema> {
    all().iter().find(|schema| schema.name == name)
}

/// A property of a built-in type that needs functional level 6, if one is given.
#[must_use]
pub fn of_sixth_level<'a>(kind: &str, properties: &'a Given) -> Option<&'a String> {
    properties.keys().find(|name| kind == replica::NAME && *name == replica::LISTEN)
}

/// Whether a resource has work to do before a planned move.
#[must_use]
pub fn prepares(kind: &str, properties: &Given) -> bool {
    kind == primary::NAME
        || kind == generic_service::NAME
            && generic_service::read(properties).is_ok_and(|p| p.prepare.is_some())
}

/// The properties of a resource that is an address for its neighbours to find.
#[must_use]
pub fn announced_address(kind: &str, properties: &Given) -> Option<ip_address::AddressProperties> {
    let is_routed = value(kind, properties, ip_address::ANNOUNCE) == ip_address::NONE;
    (kind == ip_address::NAME && !is_routed).then(|| ip_address::read(properties).ok())?
}

/// The disk that a resource holds, and for how long that may be silent while another node gets answers.
#[must_use]
pub fn held_disk<'a>(kind: &str, properties: &'a Given) -> Option<(&'a str, Duration)> {
    let disk = properties.get("disk")?;
    if kind != physical_disk::NAME {
        return None;
    }
    Some((disk, physical_disk::read(properties).ok()?.read_timeout))
}

/// The time in [`DRAIN`]; 0 is none.
fn drain(given: &Given, default_ms: u64) -> Option<Duration> {
    let ms = given.get(DRAIN).and_then(|text| text.trim().parse().ok()).unwrap_or(default_ms);
    (ms > 0).then(|| Duration::from_millis(ms))
}

/// How long a property may be, if that is longer than others.
#[must_use]
pub fn bytes_max(kind: &str, property: &str) -> Option<usize> {
    ((kind, property) == (virtual_machine::NAME, virtual_machine::DOMAIN))
        .then_some(crate::domain::BYTES_MAX)
}

fn find(name: &str) -> Option<&'static BuiltIn> {
    TYPES.iter().zip(all()).find(|(_, schema)| schema.name == name).map(|(kind, _)| kind)
}

pub(crate) fn held(name: &str, properties: &Given) -> Option<Held> {
    Some((find(name)?.held)(properties))
}

pub(crate) fn equipment(name: &str, properties: &Given) -> Option<Equipment> {
    (find(name)?.equipment)(properties)
}

/// A schema as a type's file begins it: name, one sentence, its own properties.
fn described(name: &'static str, doc: &'static str, properties: Vec<PropertySchema>) -> TypeSchema {
    TypeSchema {
        name: name.into(),
        doc: doc.into(),
        origin: Origin::BuiltIn,
        properties,
        requires: Vec::new(),
        policy: Policy::default(),
        runs_processes: false,
        separate_monitor: false,
        unique: Vec::new(),
        traits: Traits::default(),
    }
}

/// With the properties that it has in common with other types.
fn whole(mut schema: TypeSchema) -> TypeSchema {
    let process = if schema.runs_processes { [LIMITS, SANDBOX] } else { [&[][..], &[]] };
    let shared = process.into_iter().chain([COMMON, outside::SCHEMA]);
    schema.properties.extend(shared.flatten().cloned());
    schema.properties.extend(schema.runs_processes.then(measure_load));
    schema
}

/// Whether a built-in type knows these properties, and their values are of their kinds. What the core has added is
/// not the administrator's.
fn accept(name: &str, properties: &Given) -> Result<(), PropertyError> {
    let known = built_in(name).map_or(&[][..], |schema| &schema.properties);
    check_properties(name, known.iter(), &resolved::without(properties))
}

/// The value of a property or its default, or else nothing.
fn value<'a>(kind: &str, given: &'a Given, name: &str) -> &'a str {
    built_in(kind).and_then(|schema| schema.value(given, name)).unwrap_or_default().trim()
}

/// Of a list with commas.
fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Checks the properties of a resource. Those of a type that is not built in are checked by its schema alone.
///
/// # Errors
/// A property that the type does not know (with those it knows), one that is missing, or a value that makes no
/// sense. Whether a named network exists is for who knows the networks.
pub fn validate(kind: ResourceType, properties: &Given) -> Result<(), String> {
    if let Some(name) = properties.keys().find(|name| resolved::is_resolved(name)) {
        return Err(format!("property '{name}' is reserved for the cluster and cannot be set"));
    }
    find(kind.name()).map_or(Ok(()), |t| (t.check)(properties)).map_err(|e| e.to_string())
}

/// What a resource of a built-in type has for itself.
pub(crate) fn sole(name: &str, properties: &Given) -> Option<Vec<Sole>> {
    find(name).map(|t| t.sole.map_or_else(Vec::new, |sole| sole(properties)))
}

/// Whether resources of a type can have something for themselves.
#[must_use]
pub fn can_have_sole(name: &str) -> bool {
    find(name).is_none_or(|t| t.sole.is_some())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn props(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|&(k, v)| (k.into(), v.into())).collect()
    }

    /// Why the properties are refused for a type.
    pub(crate) fn refused(kind: &str, pairs: &[(&str, &str)]) -> String {
        validate(ResourceType::parse(kind).unwrap(), &props(pairs)).unwrap_err()
    }

    #[test]
    fn every_type_has_a_sound_schema() {
        for schema in all() {
            assert_eq!(schema.is_sound(), Ok(()), "{}", schema.name);
            assert_eq!(built_in(&schema.name), Some(schema), "its name is its own");
            assert!(schema.is_built_in() && schema.requires.iter().all(|r| built_in(r).is_some()));
            assert!(schema.properties.iter().any(|p| p.private));
        }
    }

    #[test]
    fn unknown_missing_and_reserved_properties_are_named() {
        let err = refused("ip-address", &[("adress", "10.0.0.5/24")]);
        let want = "ip-address has no property 'adress'; its properties are: address, network, ";
        assert!(err.starts_with(want), "{err}");
        let err = refused("ip-address", &[("address", "10.0.0.5/24")]);
        assert!(err.contains("needs the property 'network'"), "{err}");
        let limited = [("address", "10.0.0.5/24"), ("network", "n"), ("memory_max", "64M")];
        assert!(refused("ip-address", &limited).contains("no property 'memory_max'"));
        for kind in ["ip-address", "acme"] {
            assert!(refused(kind, &[("ip_addresses", "10.0.0.5")]).contains("is reserved"));
        }
        assert_eq!(validate(ResourceType::parse("acme").unwrap(), &props(&[("x", "y")])), Ok(()));
    }
}
