//! A reference to a resource type by name, and its encoding on disk and on the wire.

use std::fmt;

use schemars::JsonSchema;
use serde::de::{EnumAccess, Error, VariantAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::valid_name;

/// How the first release stored and sent types: as the variants of an enumeration. These are their names, in the
/// order of their numbers. The list never grows: all other types follow [`BY_NAME`], so that a release that does not
/// know a type can read what names it.
const VARIANTS: &[&str] = &[
    "physical-disk",
    "ip-address",
    "generic-application",
    "generic-service",
    "generic-script",
    BY_NAME,
    "file-share",
    "network-name",
];
const BY_NAME: &str = "registered";
const ENUM: &str = "ResourceType";

/// The type of a resource. `wolfpack_kinds::built_in` or the cluster database has its schema.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResourceType(TypeName);

impl ResourceType {
    /// The type of this name; none if no type can have it.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        TypeName::parse(name).map(Self)
    }

    /// Its name, as commands take it.
    #[must_use]
    pub fn name(&self) -> &str {
        self.0.as_str()
    }
}

impl fmt::Debug for ResourceType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl fmt::Display for ResourceType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Serialize for ResourceType {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let of = |name: &str| (0..).zip(VARIANTS).find(|(_, variant)| **variant == name);
        match of(self.name()).filter(|(_, name)| **name != BY_NAME) {
            Some((number, name)) => serializer.serialize_unit_variant(ENUM, number, name),
            None => {
                let number = of(BY_NAME).map_or(0, |(number, _)| number);
                serializer.serialize_newtype_variant(ENUM, number, BY_NAME, &self.0)
            }
        }
    }
}

impl<'de> Deserialize<'de> for ResourceType {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_enum(ENUM, VARIANTS, Whole)
    }
}

struct Whole;

impl<'de> Visitor<'de> for Whole {
    type Value = ResourceType;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a resource type")
    }

    fn visit_enum<A: EnumAccess<'de>>(self, data: A) -> Result<ResourceType, A::Error> {
        let (Variant(name), content) = data.variant()?;
        if name == BY_NAME {
            return content.newtype_variant().map(ResourceType);
        }
        content.unit_variant()?;
        ResourceType::parse(name).ok_or_else(|| A::Error::unknown_variant(name, VARIANTS))
    }
}

/// One of [`VARIANTS`], by number or name.
struct Variant(&'static str);

impl<'de> Deserialize<'de> for Variant {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_identifier(Identifier)
    }
}

struct Identifier;

impl Visitor<'_> for Identifier {
    type Value = Variant;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the number or name of a resource type")
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Variant, E> {
        let name = usize::try_from(number).ok().and_then(|at| VARIANTS.get(at));
        let wrong = || E::custom(format_args!("there is no resource type with number {number}"));
        name.map(|name| Variant(name)).ok_or_else(wrong)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Variant, E> {
        let name = VARIANTS.iter().find(|name| **name == text);
        name.map(|name| Variant(name)).ok_or_else(|| E::unknown_variant(text, VARIANTS))
    }
}

/// Bytes of a name, and of a sentence of documentation, at most.
pub const NAME_BYTES_MAX: usize = 63;

/// Where a type's code comes from.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Origin {
    #[default]
    BuiltIn,
    /// A shared object in the plug-in directory of each node: its file name, and the version that it
    /// says it has.
    Library { file: String, version: String },
    /// An OCF resource agent: `PROVIDER/NAME` below `/usr/lib/ocf/resource.d` of each node.
    Agent { agent: String, version: String },
}

/// The name of a registered type: at most [`NAME_BYTES_MAX`] bytes of a name as the configuration
/// has them, or of up to three with colons between them (`ocf:heartbeat:IPaddr2`). It is copied like a
/// number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeName {
    bytes: [u8; NAME_BYTES_MAX],
    len: u8,
}

impl TypeName {
    /// A name; none if it is not one.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let parts = name.split(':');
        if name.len() > NAME_BYTES_MAX
            || parts.clone().count() > 3
            || !parts.clone().all(valid_name)
        {
            return None;
        }
        let mut bytes = [0; NAME_BYTES_MAX];
        bytes[..name.len()].copy_from_slice(name.as_bytes());
        Some(Self { bytes, len: u8::try_from(name.len()).ok()? })
    }

    /// As text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.bytes[..usize::from(self.len)]).unwrap_or_default()
    }
}

impl fmt::Debug for TypeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl fmt::Display for TypeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for TypeName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for TypeName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        Self::parse(&name).ok_or_else(|| Error::custom("expected the name of a resource type"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    /// What the first release had.
    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    enum Released {
        PhysicalDisk,
        IpAddress,
        GenericApplication,
        GenericService,
        GenericScript,
        Registered(TypeName),
        FileShare,
        NetworkName,
    }

    #[test]
    fn types_are_stored_and_sent_as_the_first_release_does_it() {
        let registered = |name| Released::Registered(TypeName::parse(name).unwrap());
        for (name, released) in [
            ("physical-disk", Released::PhysicalDisk),
            ("ip-address", Released::IpAddress),
            ("generic-application", Released::GenericApplication),
            ("generic-service", Released::GenericService),
            ("generic-script", Released::GenericScript),
            ("file-share", Released::FileShare),
            ("network-name", Released::NetworkName),
            ("ocf:heartbeat:IPaddr2", registered("ocf:heartbeat:IPaddr2")),
            ("registered", registered("registered")),
        ] {
            let kind = ResourceType::parse(name).unwrap();
            let bytes = codec::encode(&kind);
            assert_eq!(bytes, codec::encode(&released), "{name}");
            assert_eq!(codec::decode::<ResourceType>("type", &bytes), Ok(kind));
            assert_eq!(codec::decode::<Released>("type", &bytes), Ok(released));
            let json = serde_json::to_value(kind).unwrap();
            let released = codec::decode::<Released>("type", &bytes).unwrap();
            assert_eq!(json, serde_json::to_value(released).unwrap(), "{name}");
            assert_eq!(serde_json::from_value::<ResourceType>(json).unwrap(), kind);
        }
        assert!(codec::decode::<ResourceType>("type", &[8]).is_err());
        assert!(codec::decode::<ResourceType>("type", &[5, 3, b'a', b'/', b'b']).is_err());
        assert!(serde_json::from_str::<ResourceType>("\"moon\"").is_err());
    }
}
