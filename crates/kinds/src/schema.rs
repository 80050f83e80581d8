//! The schema of a resource type: its properties with types, ranges and defaults, the requirements
//! of its resources, and their default monitoring.
//!
//! All types use the same form, whether built in ([`crate::built_in as kinds`]) or registered with the cluster
//! (plug-ins, agents). The schemas of registered types are stored in the cluster database under
//! [`REGISTRY_KEY`]. `wolfpack resource-type list` and `show` print a schema, and the locker
//! validates resource properties against it. This module is pure data and validation.

mod traits;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wolfpack_types::policy::Policy;
use wolfpack_types::resource_type::{NAME_BYTES_MAX, Origin, TypeName};
use wolfpack_types::tree::{Bytes, Transaction, TreeOp, TreeValue};
use wolfpack_types::{checkpoints, codec, valid_name};

pub use traits::{TRAITS_VALUE, Traits};

/// Where registered types are kept in the tree: `ResourceTypes/NAME`, as in the cluster registry of
/// MSCS.
pub const REGISTRY_KEY: &str = "ResourceTypes";

/// Name of the value that holds the encoded schema.
pub const SCHEMA_VALUE: &str = "Schema";

/// Name of the value with [`TypeSchema::unique`]: a string for each set, names separated by commas. Releases that
/// do not know it skip it.
pub const UNIQUE_VALUE: &str = "Unique";

/// What the names of the types of OCF agents begin with.
pub const AGENT_PREFIX: &str = "ocf:";

/// Properties of one type, at most.
pub const PROPERTIES_MAX: usize = 64;

/// The longest value of a property, in bytes: a resource must fit one packet to its monitor.
pub const VALUE_BYTES_MAX: usize = 8 * 1024;

pub const DOC_BYTES_MAX: usize = 2048;

/// Text that is constant for built-in types and owned for others.
pub type Text = Cow<'static, str>;

/// What values a property takes. A value is always given as text.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ValueKind {
    /// Any text; the type itself says more when it refuses one.
    Text,
    /// A whole number from `min` to `max`.
    Integer { min: i64, max: i64 },
    /// Bytes, from `min` to `max`: a number, with K, M, G or T (powers of 1024) behind it if wanted.
    Bytes { min: u64, max: u64 },
    /// `true` or `false`.
    Boolean,
    /// One of these words.
    Choice(Vec<Text>),
    /// An absolute path.
    Path,
    /// Files and directories that can be copied as checkpoints, separated by semicolons.
    Files,
}

/// One property that a type knows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PropertySchema {
    pub name: Text,
    pub value: ValueKind,
    /// Without it there is no resource.
    pub required: bool,
    /// The type's own; else one that all (process-running) types have in common.
    pub private: bool,
    /// What holds where it is not given; none for required ones and for those without.
    pub default: Option<Text>,
    /// What it means, in one sentence.
    pub doc: Text,
}

/// A [`TypeSchema`] as it is stored: later fields have values of their own beside it.
#[derive(Serialize, Deserialize)]
struct Stored {
    name: Text,
    doc: Text,
    origin: Origin,
    properties: Vec<PropertySchema>,
    requires: Vec<Text>,
    policy: Policy,
    runs_processes: bool,
    separate_monitor: bool,
}

/// Everything that a type says of itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TypeSchema {
    pub name: Text,
    pub doc: Text,
    pub origin: Origin,
    /// All properties, those in common included, in the order in which they are best shown.
    pub properties: Vec<PropertySchema>,
    /// A resource must depend on a resource of each of these types ("required dependencies").
    pub requires: Vec<Text>,
    /// How its resources are watched and restarted unless somebody says otherwise.
    pub policy: Policy,
    /// Its resources run processes, which the limits and the sandbox apply to.
    pub runs_processes: bool,
    /// Its resources have a resource monitor of their own, together: foreign code harms only itself.
    pub separate_monitor: bool,
    /// Sets of properties: no two resources of the type have the same values of all properties of a set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unique: Vec<Vec<Text>>,
    #[serde(default, skip_serializing_if = "Traits::is_none")]
    pub traits: Traits,
}

/// A property that must be given.
#[must_use]
pub const fn required(name: &'static str, doc: &'static str) -> PropertySchema {
    typed(name, ValueKind::Text, true, None, doc)
}

/// A property that may be given, and what holds where it is not.
#[must_use]
pub const fn optional(
    name: &'static str,
    doc: &'static str,
    default: Option<&'static str>,
) -> PropertySchema {
    typed(name, ValueKind::Text, false, default, doc)
}

/// A private property with everything.
#[must_use]
pub const fn typed(
    name: &'static str,
    value: ValueKind,
    required: bool,
    default: Option<&'static str>,
    doc: &'static str,
) -> PropertySchema {
    let default = match default {
        Some(text) => Some(Cow::Borrowed(text)),
        None => None,
    };
    PropertySchema {
        name: Cow::Borrowed(name),
        value,
        required,
        private: true,
        default,
        doc: Cow::Borrowed(doc),
    }
}

/// A property that many types have in common.
#[must_use]
pub const fn common(
    name: &'static str,
    value: ValueKind,
    default: Option<&'static str>,
    doc: &'static str,
) -> PropertySchema {
    let default = match default {
        Some(text) => Some(Cow::Borrowed(text)),
        None => None,
    };
    PropertySchema {
        name: Cow::Borrowed(name),
        value,
        required: false,
        private: false,
        default,
        doc: Cow::Borrowed(doc),
    }
}

impl fmt::Display for ValueKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text => f.write_str("text"),
            Self::Integer { min: i64::MIN, max: i64::MAX } => f.write_str("integer"),
            Self::Integer { min, max } => write!(f, "integer, {min} to {max}"),
            Self::Bytes { min, max } => {
                write!(f, "bytes, {} to {}", show_bytes(*min), show_bytes(*max))
            }
            Self::Boolean => f.write_str("true or false"),
            Self::Choice(words) => write!(f, "one of: {}", words.join(", ")),
            Self::Path => f.write_str("absolute path"),
            Self::Files => f.write_str("absolute paths, separated by semicolons"),
        }
    }
}

fn show_bytes(n: u64) -> String {
    for (shift, unit) in [(40, "T"), (30, "G"), (20, "M"), (10, "K")] {
        if n >= 1 << shift && n.is_multiple_of(1 << shift) {
            return format!("{}{unit}", n >> shift);
        }
    }
    n.to_string()
}

/// Reads a number of bytes: digits, with K, M, G or T behind them if wanted.
#[must_use]
pub fn parse_bytes(text: &str) -> Option<u64> {
    let (digits, shift) = match text.char_indices().next_back()? {
        (at, 'K' | 'k') => (&text[..at], 10),
        (at, 'M' | 'm') => (&text[..at], 20),
        (at, 'G' | 'g') => (&text[..at], 30),
        (at, 'T' | 't') => (&text[..at], 40),
        _ => (text, 0),
    };
    if !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    digits.parse::<u64>().ok()?.checked_mul(1 << shift)
}

impl ValueKind {
    /// Whether a value is one of this kind.
    ///
    /// # Errors
    /// Why not, in words that follow the property's name.
    pub fn check(&self, value: &str) -> Result<(), String> {
        let good = match self {
            Self::Text => true,
            Self::Integer { min, max } => {
                value.parse::<i64>().is_ok_and(|n| (*min..=*max).contains(&n))
            }
            Self::Bytes { min, max } => {
                parse_bytes(value).is_some_and(|n| (*min..=*max).contains(&n))
            }
            Self::Boolean => matches!(value, "true" | "false"),
            Self::Choice(words) => words.iter().any(|w| w == value),
            Self::Path => value.starts_with('/'),
            Self::Files => return checkpoints::parse(value).map(drop),
        };
        if good {
            return Ok(());
        }
        let shown: String = value.chars().take(80).collect();
        Err(match self {
            Self::Integer { min, max } if (*min, *max) != (i64::MIN, i64::MAX) => {
                format!("'{shown}' is outside {min} to {max}")
            }
            Self::Path => format!("'{shown}' is not absolute"),
            other => format!("'{shown}' is not a valid value (expected: {other})"),
        })
    }

    /// Whether the kind makes sense by itself: plug-ins may say anything.
    fn is_sound(&self) -> bool {
        match self {
            Self::Integer { min, max } => min <= max,
            Self::Bytes { min, max } => min <= max,
            Self::Choice(words) => {
                (1..=64).contains(&words.len())
                    && words.iter().all(|w| (1..=NAME_BYTES_MAX).contains(&w.len()))
            }
            Self::Text | Self::Boolean | Self::Path | Self::Files => true,
        }
    }
}

/// Properties that a type refuses, with the reason.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PropertyError {
    #[error("{kind} has no property '{name}'; its properties are: {known}")]
    Unknown { kind: String, name: String, known: String },
    #[error("{kind} needs the property '{name}': {doc}")]
    Missing { kind: String, name: String, doc: String },
    #[error("property '{name}': {why}")]
    Value { name: String, why: String },
}

/// Checks properties against those that a type `kind` knows.
///
/// # Errors
/// A property that the type does not know (with those it knows), a value that is not of its kind,
/// or one that is missing.
pub fn check_properties<'a>(
    kind: &str,
    known: impl Iterator<Item = &'a PropertySchema> + Clone,
    properties: &BTreeMap<String, String>,
) -> Result<(), PropertyError> {
    for (name, value) in properties {
        let Some(property) = known.clone().find(|p| p.name == *name) else {
            let known = known.map(|p| &*p.name).collect::<Vec<_>>().join(", ");
            return Err(PropertyError::Unknown { kind: kind.into(), name: name.clone(), known });
        };
        let bad = |why| PropertyError::Value { name: name.clone(), why };
        let limit = crate::built_in::bytes_max(kind, name).unwrap_or(VALUE_BYTES_MAX);
        if value.len() > limit {
            return Err(bad(format!("is longer than {limit} bytes")));
        }
        if value.contains('\0') {
            return Err(bad("contains a NUL byte".into()));
        }
        property.value.check(value).map_err(bad)?;
    }
    match known.clone().find(|p| p.required && !properties.contains_key(&*p.name)) {
        Some(p) => Err(PropertyError::Missing {
            kind: kind.into(),
            name: p.name.to_string(),
            doc: p.doc.to_string(),
        }),
        None => Ok(()),
    }
}

impl TypeSchema {
    /// Checks the properties of a resource of this type.
    ///
    /// # Errors
    /// As [`check_properties`].
    pub fn check(&self, properties: &BTreeMap<String, String>) -> Result<(), PropertyError> {
        check_properties(&self.name, self.properties.iter(), properties)
    }

    /// The property's value: as given, else the default.
    #[must_use]
    pub fn value<'a>(
        &'a self,
        properties: &'a BTreeMap<String, String>,
        name: &str,
    ) -> Option<&'a str> {
        let given = properties.get(name).map(String::as_str);
        given.or_else(|| self.properties.iter().find(|p| p.name == name)?.default.as_deref())
    }

    /// Whether a schema that came from elsewhere (a plug-in, an agent, the database) makes sense.
    ///
    /// # Errors
    /// What is wrong with it, in words.
    pub fn is_sound(&self) -> Result<(), String> {
        if TypeName::parse(&self.name).is_none() {
            let shown: String = self.name.chars().take(80).collect();
            return Err(format!(
                "'{shown}' is not a valid type name: use letters, digits, '-', '_' and '.' (for \
                 agents also ':'), at most {NAME_BYTES_MAX}"
            ));
        }
        if self.properties.len() > PROPERTIES_MAX {
            return Err(format!("it has more than {PROPERTIES_MAX} properties"));
        }
        if self.doc.len() > DOC_BYTES_MAX {
            return Err(format!("its description is longer than {DOC_BYTES_MAX} bytes"));
        }
        if self.requires.len() > 8 || self.requires.iter().any(|r| TypeName::parse(r).is_none()) {
            return Err("its 'requires' is not a list of at most 8 resource types".into());
        }
        let mut names = std::collections::BTreeSet::new();
        for p in &self.properties {
            let name: String = p.name.chars().take(80).collect();
            if !valid_name(&p.name) {
                return Err(format!("'{name}' is not a valid property name"));
            }
            if !names.insert(&p.name) {
                return Err(format!("it has two properties '{name}'"));
            }
            if p.doc.len() > DOC_BYTES_MAX {
                return Err(format!("the description of '{name}' is too long"));
            }
            if !p.value.is_sound() {
                return Err(format!("the range of '{name}' is empty or too long ({})", p.value));
            }
            if p.required && p.default.is_some() {
                return Err(format!(
                    "'{name}' is required and has a default, but can only have one of the two"
                ));
            }
            if let Some(default) = &p.default {
                let why = |why| format!("the default of '{name}': {why}");
                p.value.check(default).map_err(why)?;
            }
        }
        let known = |name: &Text| self.properties.iter().any(|p| p.name == *name);
        if self.unique.len() > PROPERTIES_MAX || !self.unique.iter().flatten().all(known) {
            return Err("its unique sets are not lists of its properties".into());
        }
        if let Some(name) = self.traits.properties().find(|name| !known(name)) {
            let name: String = name.chars().take(80).collect();
            return Err(format!("its traits name a property '{name}', which it does not have"));
        }
        Ok(())
    }

    /// The key of the tree under which it is registered.
    #[must_use]
    pub fn key(&self) -> String {
        format!("{REGISTRY_KEY}/{}", self.name)
    }

    /// What beside the schema says which properties are unique.
    #[must_use]
    pub fn unique_value(&self) -> TreeOp {
        let sets = self.unique.iter().map(|set| set.join(",")).collect();
        TreeOp::SetValue {
            key: self.key(),
            name: UNIQUE_VALUE.into(),
            value: TreeValue::MultiSz(sets),
        }
    }

    /// Reads it; what is no such value says nothing.
    #[must_use]
    pub fn unique_of(value: Option<&TreeValue>) -> Vec<Vec<Text>> {
        let Some(TreeValue::MultiSz(sets)) = value else { return Vec::new() };
        sets.iter().map(|set| set.split(',').map(|name| name.to_owned().into()).collect()).collect()
    }

    /// The transaction that registers the type; an older registration is replaced.
    #[must_use]
    pub fn registration(&self) -> Transaction {
        let key = self.key();
        let set =
            |name: &str, value| TreeOp::SetValue { key: key.clone(), name: name.into(), value };
        let create = |key: &str| TreeOp::CreateKey { key: key.into() };
        Transaction {
            preconditions: Vec::new(),
            ops: vec![
                create(REGISTRY_KEY),
                create(&key),
                set("Description", TreeValue::Sz(self.doc.to_string())),
                set(SCHEMA_VALUE, TreeValue::Binary(Bytes(codec::encode(&self.stored())))),
            ],
        }
    }

    /// The transaction that forgets the type.
    #[must_use]
    pub fn removal(&self) -> Transaction {
        let ops = vec![TreeOp::DeleteKey { key: self.key(), subkeys: true }];
        Transaction { preconditions: Vec::new(), ops }
    }

    /// Reads what [`TypeSchema::registration`] has stored.
    ///
    /// # Errors
    /// It is no schema, or one that makes no sense.
    pub fn of_value(value: &TreeValue) -> Result<Self, String> {
        let TreeValue::Binary(Bytes(bytes)) = value else {
            return Err(format!("'{SCHEMA_VALUE}' is not binary"));
        };
        let stored: Stored = codec::decode("resource type", bytes).map_err(|e| e.to_string())?;
        let Stored { name, doc, origin, properties, requires, policy, .. } = stored;
        let schema = Self {
            name,
            doc,
            origin,
            properties,
            requires,
            policy,
            runs_processes: stored.runs_processes,
            separate_monitor: stored.separate_monitor,
            unique: Vec::new(),
            traits: Traits::default(),
        };
        schema.is_sound()?;
        Ok(schema)
    }

    fn stored(&self) -> Stored {
        let Self { name, doc, origin, properties, requires, policy, .. } = self.clone();
        Stored {
            name,
            doc,
            origin,
            properties,
            requires,
            policy,
            runs_processes: self.runs_processes,
            separate_monitor: self.separate_monitor,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schema() -> TypeSchema {
        TypeSchema {
            name: "acme-db".into(),
            doc: "A database.".into(),
            origin: Origin::Library { file: "acme.so".into(), version: "1".into() },
            properties: vec![
                required("database", "Which."),
                typed(
                    "port",
                    ValueKind::Integer { min: 1, max: 65_535 },
                    false,
                    Some("5432"),
                    "P.",
                ),
                common("memory_max", ValueKind::Bytes { min: 0, max: 1 << 40 }, None, "M."),
                typed(
                    "mode",
                    ValueKind::Choice(vec!["fast".into(), "safe".into()]),
                    false,
                    None,
                    ".",
                ),
            ],
            requires: vec!["physical-disk".into()],
            policy: Policy::default(),
            runs_processes: true,
            separate_monitor: true,
            unique: Vec::new(),
            traits: Traits::default(),
        }
    }

    fn props(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|&(k, v)| (k.into(), v.into())).collect()
    }

    #[test]
    fn values_are_checked_against_their_kind() {
        let s = schema();
        let check = |pairs: &[(&str, &str)]| s.check(&props(pairs)).map_err(|e| e.to_string());
        assert_eq!(check(&[("database", "x"), ("port", "1")]), Ok(()));
        for (given, want) in [
            (&[("port", "1")][..], "acme-db needs the property 'database': Which."),
            (
                &[("database", "x"), ("prot", "1")],
                "has no property 'prot'; its properties are: database, port",
            ),
            (&[("database", "x"), ("port", "0")], "property 'port': '0' is outside 1 to 65535"),
            (&[("database", "x"), ("memory_max", "2Q")], "bytes, 0 to 1T"),
            (&[("database", "x"), ("mode", "slow")], "one of: fast, safe"),
            (&[("database", "x\0")], "NUL"),
        ] {
            let err = check(given).unwrap_err();
            assert!(err.contains(want), "{err}");
        }
        let given = props(&[("database", "x")]);
        assert_eq!(s.value(&given, "port"), Some("5432"));
        assert_eq!(s.value(&given, "database"), Some("x"));
        assert_eq!(s.value(&given, "mode"), None);
    }

    #[test]
    fn bytes_have_units() {
        assert_eq!(parse_bytes("512M"), Some(512 << 20));
        assert_eq!(parse_bytes("0"), Some(0));
        for bad in ["", "M", "-1", "1.5G", "99999999999999T", "12X", "+1"] {
            assert_eq!(parse_bytes(bad), None, "{bad}");
        }
        assert_eq!(show_bytes(1536), "1536");
        assert_eq!(show_bytes(2 << 30), "2G");
    }

    #[test]
    fn a_registration_is_read_again() {
        let s = schema();
        let transaction = s.registration();
        transaction.check_bounds().unwrap();
        let TreeOp::SetValue { value, key, .. } = transaction.ops.last().unwrap() else { panic!() };
        assert_eq!(key, "ResourceTypes/acme-db");
        assert_eq!(TypeSchema::of_value(value), Ok(s));
        assert!(TypeSchema::of_value(&TreeValue::Dword(1)).is_err());
        assert!(TypeSchema::of_value(&TreeValue::Binary(Bytes(vec![1, 2, 3]))).is_err());
    }

    #[test]
    fn a_schema_that_contradicts_itself_is_refused() {
        let wrong = |change: fn(&mut TypeSchema)| {
            let mut s = schema();
            change(&mut s);
            s.is_sound().unwrap_err()
        };
        assert!(wrong(|s| s.name = "a b".into()).contains("not a valid type name"));
        assert!(TypeName::parse("ocf:heartbeat:IPaddr2").is_some());
        for bad in ["ocf:", ":a", "a:b:c:d", "a::b", "a/b"] {
            assert!(TypeName::parse(bad).is_none(), "{bad}");
        }
        assert!(
            wrong(|s| s.properties[1].default = Some("0".into())).contains("default of 'port'")
        );
        assert!(wrong(|s| s.properties[1].name = "database".into()).contains("two properties"));
        assert!(wrong(|s| s.properties[0].default = Some("x".into())).contains("one of the two"));
        assert!(
            wrong(|s| s.properties[1].value = ValueKind::Integer { min: 2, max: 1 })
                .contains("empty")
        );
        assert!(wrong(|s| s.requires = vec!["a b".into()]).contains("requires"));
        assert!(wrong(|s| s.traits.address = Some("moon".into())).contains("'moon', which it"));
        assert!(
            wrong(|s| s.properties = vec![s.properties[0].clone(); PROPERTIES_MAX + 1])
                .contains("more than")
        );
    }
}
