//! Converts a plug-in's in-memory table into a validated schema.
//!
//! The table is untrusted. Each structure is copied whole before it is inspected, each pointer is
//! read through a system call that fails where a load would crash, and each string is bounded.

use std::ffi::c_char;
use std::mem::size_of;

use wolfpack_kinds::properties;
use wolfpack_kinds::schema::{
    DOC_BYTES_MAX, PROPERTIES_MAX, PropertySchema, Text, Traits, TypeSchema, ValueKind,
};
use wolfpack_plugin::abi;
use wolfpack_types::objects::Policy;
use wolfpack_types::resource_type::Origin;

use super::sys::{self, Functions, RawTable};

/// Longer structures are of no version that there will be.
const STRUCT_BYTES_MAX: u32 = 4096;

/// Why a table is not believed.
#[derive(Debug)]
pub(super) enum Wrong {
    Version,
    Table(String),
}

fn wrong(why: impl Into<String>) -> Wrong {
    Wrong::Table(why.into())
}

/// Reads and checks the table of `file`.
pub(super) fn read(raw: RawTable, file: &str) -> Result<(TypeSchema, Functions), Wrong> {
    let at = raw.address();
    let head: [u32; 2] =
        sys::read_words(at).ok_or_else(|| wrong("its table is not in its memory"))?;
    let [size, version] = head;
    if version != abi::ABI {
        return Err(Wrong::Version);
    }
    let least = u32::try_from(size_of::<abi::Type>()).unwrap_or(u32::MAX);
    if !(least..=STRUCT_BYTES_MAX).contains(&size) {
        return Err(wrong(format!(
            "its table has {size} bytes; version {} needs {least}",
            abi::ABI
        )));
    }
    let t = sys::read_type(at).ok_or_else(|| wrong("its table is not in its memory"))?;
    let text = |what: &str, p: *const c_char| {
        let text = sys::read_text(p as usize, DOC_BYTES_MAX);
        text.map_err(|why| wrong(format!("its {what} {why}")))
    };
    let name = text("name", t.name)?.ok_or_else(|| wrong("it has no name"))?;
    let (properties, marks) = properties_of(&t)?;
    let schema = TypeSchema {
        name: name.into(),
        doc: text("description", t.doc)?.unwrap_or_default().into(),
        origin: Origin::Library {
            file: file.into(),
            version: text("version", t.version)?.unwrap_or_default(),
        },
        properties,
        requires: words(text("list of required types", t.requires)?),
        policy: policy(&t),
        runs_processes: false,
        separate_monitor: true,
        unique: marks.unique,
        traits: Traits {
            address: marks.address,
            runs_outside: t.flags & abi::RUNS_OUTSIDE != 0,
            takes_addresses: t.flags & abi::TAKES_ADDRESSES != 0,
            ..Traits::default()
        },
    };
    schema.is_sound().map_err(Wrong::Table)?;
    let functions = Functions::new(&t).map_err(Wrong::Table)?;
    Ok((schema, functions))
}

fn words(text: Option<String>) -> Vec<Text> {
    let text = text.unwrap_or_default();
    text.split('|').filter(|w| !w.is_empty()).map(|w| w.to_owned().into()).collect()
}

fn policy(t: &abi::Type) -> Policy {
    let or = |given: u32, default: u32| if given == 0 { default } else { given };
    let d = Policy::default();
    Policy {
        looks_alive_ms: or(t.looks_alive_ms, d.looks_alive_ms).max(100),
        is_alive_ms: or(t.is_alive_ms, d.is_alive_ms).max(100),
        pending_timeout_ms: or(t.pending_timeout_ms, d.pending_timeout_ms).max(100),
        restart_threshold: or(t.restart_threshold, d.restart_threshold),
        restart_period_ms: or(t.restart_period_ms, d.restart_period_ms),
        restart_delay_ms: or(t.restart_delay_ms, d.restart_delay_ms),
        ..d
    }
}

/// What flags say of properties, by their names.
#[derive(Default)]
struct Marks {
    /// Each by itself.
    unique: Vec<Vec<Text>>,
    address: Option<Text>,
}

impl Marks {
    fn add(&mut self, name: &Text, flags: u32) -> Result<(), Wrong> {
        if flags & abi::UNIQUE != 0 {
            self.unique.push(vec![name.clone()]);
        }
        if flags & abi::ADDRESS != 0
            && let Some(other) = self.address.replace(name.clone())
        {
            return Err(wrong(format!("'{other}' and '{name}' are both marked as its address")));
        }
        Ok(())
    }
}

fn properties_of(t: &abi::Type) -> Result<(Vec<PropertySchema>, Marks), Wrong> {
    let count = usize::try_from(t.property_count).unwrap_or(usize::MAX);
    let common = properties::COMMON.len();
    if count > PROPERTIES_MAX - common {
        let most = PROPERTIES_MAX - common;
        return Err(wrong(format!("it has {count} properties; the limit is {most}")));
    }
    let mut out = Vec::new();
    let mut marks = Marks::default();
    let mut at = t.properties as usize;
    for n in 0..count {
        let outside = || wrong(format!("property {n} of {count} is not in its memory"));
        let [size]: [u32; 1] = sys::read_words(at).ok_or_else(outside)?;
        let least = u32::try_from(size_of::<abi::Property>()).unwrap_or(u32::MAX);
        if !(least..=STRUCT_BYTES_MAX).contains(&size) || !size.is_multiple_of(8) {
            return Err(wrong(format!("property {n} has {size} bytes, not {least}")));
        }
        let p = sys::read_property(at).ok_or_else(outside)?;
        let schema = property(n, &p)?;
        marks.add(&schema.name, p.flags)?;
        out.push(schema);
        at = at.checked_add(size as usize).ok_or_else(outside)?;
    }
    out.extend(properties::COMMON.iter().cloned());
    Ok((out, marks))
}

fn property(n: usize, p: &abi::Property) -> Result<PropertySchema, Wrong> {
    let text = |what: &str, at: *const c_char| {
        let text = sys::read_text(at as usize, DOC_BYTES_MAX);
        text.map_err(|why| wrong(format!("the {what} of property {n} {why}")))
    };
    let name = text("name", p.name)?.ok_or_else(|| wrong(format!("property {n} has no name")))?;
    let bytes = |n: i64| u64::try_from(n).unwrap_or(0);
    let value = match p.kind {
        abi::TEXT => ValueKind::Text,
        abi::INTEGER => ValueKind::Integer { min: p.min, max: p.max },
        abi::BYTES => ValueKind::Bytes { min: bytes(p.min), max: bytes(p.max) },
        abi::BOOLEAN => ValueKind::Boolean,
        abi::CHOICE => ValueKind::Choice(words(text("list of choices", p.choices)?)),
        abi::PATH => ValueKind::Path,
        other => return Err(wrong(format!("property '{name}' is of kind {other}: unknown"))),
    };
    Ok(PropertySchema {
        name: name.into(),
        value,
        required: p.flags & abi::REQUIRED != 0,
        private: true,
        default: text("default", p.fallback)?.map(Into::into),
        doc: text("description", p.doc)?.unwrap_or_default().into(),
    })
}
