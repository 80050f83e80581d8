//! Schemas (JSON Schema 2020-12, as OpenAPI 3.1 has it) of the types that the service answers with, found out from how
//! they are read: a type is read again and again from a source that notes what it is asked for. So a schema cannot say
//! anything else than the program does, and the types need to know nothing of it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use serde::de::value::{Error, StrDeserializer};
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, MapAccess,
    SeqAccess, VariantAccess, Visitor,
};
use serde_json::{Map, Value, json};

/// Texts that one of the types with a form of their own takes.
const SAMPLES: [&str; 8] = [
    "text",
    "1:1",
    "00000000000000000000000000000001",
    "/dev/disk/by-id/x",
    "naa.6001405",
    "1",
    "192.0.2.1",
    "192.0.2.1:1",
];

/// What a type asks for at one place.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Kind {
    Bool,
    Whole { least: Option<u8>, most: Option<u32> },
    Number,
    Text,
    List,
    Tuple(usize),
    Map,
    Maybe,
    Nothing,
    Object(&'static str, &'static [&'static str]),
    Choice(&'static [&'static str]),
}

/// What one reading answers.
#[derive(Clone, Debug, Default)]
struct Plan {
    samples: BTreeMap<String, usize>,
    variants: BTreeMap<String, usize>,
    omitted: Option<String>,
}

#[derive(Debug, Default)]
struct Seen {
    kinds: BTreeMap<String, Kind>,
    /// How one gets to an object.
    ways: BTreeMap<String, Plan>,
    last_text: String,
    /// Variants that have content.
    full: BTreeSet<String>,
}

/// The schema of a type. Objects go to `components` by the name of their type.
///
/// # Panics
/// The type cannot be read this way. The tests look at all that the API has.
pub(crate) fn of<T: DeserializeOwned>(components: &mut Map<String, Value>) -> Value {
    let (mut plan, seen) = (Plan::default(), RefCell::<Seen>::default());
    let mut done = BTreeSet::new();
    loop {
        read::<T>(&mut plan, &seen);
        // The innermost first, so that all of it is seen while the way to it is open.
        let open = seen.borrow().kinds.iter().rev().find_map(|(path, kind)| {
            let Kind::Choice(variants) = kind else { return None };
            let next = (0..variants.len()).find(|i| !done.contains(&(path.clone(), *i)))?;
            Some((path.clone(), next))
        });
        let Some((path, variant)) = open else { break };
        plan.variants.insert(path.clone(), variant);
        done.insert((path, variant));
    }
    let optional = |object: &str, field: &str| {
        let mut plan = seen.borrow().ways[object].clone();
        plan.omitted = Some(format!("{object}.{field}"));
        T::deserialize(Tracer { path: String::new(), plan: &plan, seen: &RefCell::default() })
            .is_ok()
    };
    Schema { seen: &seen.borrow(), optional: &optional }.at("", components)
}

/// Reads the type once, with texts that it takes.
fn read<T: DeserializeOwned>(plan: &mut Plan, seen: &RefCell<Seen>) {
    loop {
        let Err(e) = T::deserialize(Tracer { path: String::new(), plan, seen }) else { return };
        let at = seen.borrow().last_text.clone();
        let sample = plan.samples.entry(at.clone()).or_default();
        *sample += 1;
        assert!(*sample < SAMPLES.len(), "{}: {at}: {e}", std::any::type_name::<T>());
    }
}

struct Schema<'a> {
    seen: &'a Seen,
    optional: &'a dyn Fn(&str, &str) -> bool,
}

impl Schema<'_> {
    fn at(&self, path: &str, components: &mut Map<String, Value>) -> Value {
        match self.seen.kinds.get(path) {
            None | Some(Kind::Nothing) => json!({}),
            Some(Kind::Bool) => json!({ "type": "boolean" }),
            Some(Kind::Whole { least: None, .. }) => json!({ "type": "integer" }),
            Some(Kind::Whole { least, most: None }) => {
                json!({ "type": "integer", "minimum": least })
            }
            Some(Kind::Whole { least, most }) => {
                json!({ "type": "integer", "minimum": least, "maximum": most })
            }
            Some(Kind::Number) => json!({ "type": "number" }),
            Some(Kind::Text) => json!({ "type": "string" }),
            Some(Kind::List) => {
                json!({ "type": "array", "items": self.at(&format!("{path}[0]"), components) })
            }
            Some(Kind::Tuple(length)) => {
                let items = (0..*length).map(|i| self.at(&format!("{path}[{i}]"), components));
                let items: Vec<Value> = items.collect();
                json!({ "type": "array", "prefixItems": items, "minItems": length, "maxItems": length })
            }
            Some(Kind::Map) => {
                let values = self.at(&format!("{path}{{}}"), components);
                json!({ "type": "object", "additionalProperties": values })
            }
            Some(Kind::Maybe) => {
                let mut some = self.at(&format!("{path}?"), components);
                match some.get("type").cloned() {
                    Some(Value::String(kind)) if some.get("enum").is_none() => {
                        some["type"] = json!([kind, "null"]);
                        some
                    }
                    _ => json!({ "anyOf": [some, { "type": "null" }] }),
                }
            }
            Some(Kind::Choice(variants)) => self.choice(path, variants, components),
            Some(Kind::Object(name, fields)) => self.object(path, name, fields, components),
        }
    }

    fn choice(&self, path: &str, variants: &[&str], components: &mut Map<String, Value>) -> Value {
        let full = |name: &&&str| self.seen.full.contains(&format!("{path}|{name}"));
        let plain: Vec<&&str> = variants.iter().filter(|name| !full(name)).collect();
        let plain = json!({ "type": "string", "enum": plain });
        let mut all: Vec<Value> = Vec::new();
        for name in variants.iter().filter(full) {
            let content = self.at(&format!("{path}|{name}"), components);
            all.push(
                json!({ "type": "object", "properties": { *name: content }, "required": [name] }),
            );
        }
        match all.len() {
            0 => plain,
            some if some == variants.len() => json!({ "oneOf": all }),
            _ => {
                all.push(plain);
                json!({ "oneOf": all })
            }
        }
    }

    fn object(
        &self,
        path: &str,
        name: &str,
        fields: &[&str],
        components: &mut Map<String, Value>,
    ) -> Value {
        let mut properties = Map::new();
        for field in fields {
            properties.insert((*field).to_owned(), self.at(&format!("{path}.{field}"), components));
        }
        let required = fields.iter().filter(|field| !(self.optional)(path, field));
        let required: Vec<&&str> = required.collect();
        let schema = json!({ "type": "object", "properties": properties, "required": required });
        if name.is_empty() {
            return schema;
        }
        let known = components.entry(name).or_insert_with(|| schema.clone());
        assert_eq!(*known, schema, "two types are called {name}");
        json!({ "$ref": format!("#/components/schemas/{name}") })
    }
}

/// A source that answers whatever it is asked for, and notes it.
struct Tracer<'a> {
    path: String,
    plan: &'a Plan,
    seen: &'a RefCell<Seen>,
}

impl Tracer<'_> {
    fn note(&self, kind: Kind) {
        self.seen.borrow_mut().kinds.insert(self.path.clone(), kind);
    }

    fn below(&self, step: impl Display) -> Self {
        Self { path: format!("{}{step}", self.path), plan: self.plan, seen: self.seen }
    }

    fn object(&self, name: &'static str, fields: &'static [&'static str]) -> Fields<'_> {
        self.note(Kind::Object(name, fields));
        // The last reading is the one that succeeds.
        self.seen.borrow_mut().ways.insert(self.path.clone(), self.plan.clone());
        Fields { of: self.below(""), left: fields, field: "" }
    }
}

macro_rules! whole {
    ($($name:ident $least:expr, $most:expr;)*) => {$(
        fn $name<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.note(Kind::Whole { least: $least, most: $most });
            visitor.visit_u64(1)
        }
    )*};
}

macro_rules! text {
    ($($name:ident)*) => {$(
        fn $name<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.note(Kind::Text);
            self.seen.borrow_mut().last_text.clone_from(&self.path);
            let sample = self.plan.samples.get(&self.path).copied().unwrap_or_default();
            visitor.visit_str(SAMPLES[sample.min(SAMPLES.len() - 1)])
        }
    )*};
}

impl<'de> Deserializer<'de> for Tracer<'_> {
    type Error = Error;

    whole! {
        deserialize_i8 None, None; deserialize_i16 None, None; deserialize_i32 None, None; deserialize_i64 None, None;
        deserialize_u8 Some(0), Some(u8::MAX.into()); deserialize_u16 Some(0), Some(u16::MAX.into());
        deserialize_u32 Some(0), Some(u32::MAX); deserialize_u64 Some(0), None;
    }
    text! { deserialize_char deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf
    deserialize_identifier }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(de::Error::custom("its schema is written by hand"))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.note(Kind::Bool);
        visitor.visit_bool(true)
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_f64(visitor)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.note(Kind::Number);
        visitor.visit_f64(1.0)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.note(Kind::Maybe);
        visitor.visit_some(self.below("?"))
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.note(Kind::Nothing);
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.note(Kind::List);
        visitor.visit_seq(Items { of: self, next: 0, length: 1 })
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.note(Kind::Tuple(length));
        visitor.visit_seq(Items { of: self, next: 0, length })
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.note(Kind::Map);
        visitor.visit_map(Pairs { of: self, over: false })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_map(self.object(name, fields))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.note(Kind::Choice(variants));
        visitor.visit_enum(Variant { of: self, variants })
    }
}

struct Items<'a> {
    of: Tracer<'a>,
    next: usize,
    length: usize,
}

impl<'de> SeqAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        if self.next == self.length {
            return Ok(None);
        }
        self.next += 1;
        seed.deserialize(self.of.below(format_args!("[{}]", self.next - 1))).map(Some)
    }
}

struct Pairs<'a> {
    of: Tracer<'a>,
    over: bool,
}

impl<'de> MapAccess<'de> for Pairs<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        if std::mem::replace(&mut self.over, true) {
            return Ok(None);
        }
        // What a key is, JSON does not show.
        seed.deserialize(self.of.below("{key}")).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(self.of.below("{}"))
    }
}

struct Fields<'a> {
    of: Tracer<'a>,
    left: &'static [&'static str],
    field: &'static str,
}

impl<'de> MapAccess<'de> for Fields<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        while let Some((field, left)) = self.left.split_first() {
            (self.field, self.left) = (field, left);
            if self.of.plan.omitted.as_deref() != Some(&format!("{}.{field}", self.of.path)) {
                let name: StrDeserializer<'_, Error> = field.into_deserializer();
                return seed.deserialize(name).map(Some);
            }
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(self.of.below(format_args!(".{}", self.field)))
    }
}

struct Variant<'a> {
    of: Tracer<'a>,
    variants: &'static [&'static str],
}

impl<'de, 'a> EnumAccess<'de> for Variant<'a> {
    type Error = Error;
    type Variant = Content<'a>;

    fn variant_seed<V: DeserializeSeed<'de>>(
        self,
        seed: V,
    ) -> Result<(V::Value, Content<'a>), Error> {
        let variant = self.of.plan.variants.get(&self.of.path).copied().unwrap_or_default();
        let name = self.variants[variant];
        let value: StrDeserializer<'_, Error> = name.into_deserializer();
        Ok((seed.deserialize(value)?, Content { of: self.of.below(format_args!("|{name}")) }))
    }
}

struct Content<'a> {
    of: Tracer<'a>,
}

impl Content<'_> {
    fn full(&self) {
        self.of.seen.borrow_mut().full.insert(self.of.path.clone());
    }
}

impl<'de> VariantAccess<'de> for Content<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        self.full();
        seed.deserialize(self.of)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.full();
        self.of.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.full();
        visitor.visit_map(self.of.object("", fields))
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use wolfpack_types::{Guid, NodeId};

    use super::*;

    #[derive(Deserialize, Debug)]
    #[serde(rename_all = "kebab-case")]
    enum State {
        Up,
        #[expect(dead_code, reason = "only its form matters")]
        Late(Late),
    }

    #[derive(Deserialize, Debug)]
    #[expect(dead_code, reason = "only its form matters")]
    struct Late {
        by_ms: u64,
    }

    #[derive(Deserialize, Debug)]
    #[expect(dead_code, reason = "only its form matters")]
    struct Thing {
        id: Guid,
        node: NodeId,
        state: State,
        #[serde(default)]
        names: Vec<String>,
        since: Option<i32>,
        by_name: BTreeMap<String, (bool, f64)>,
    }

    #[test]
    fn a_schema_says_what_the_type_is() {
        let mut components = Map::new();
        assert_eq!(of::<Thing>(&mut components), json!({ "$ref": "#/components/schemas/Thing" }));
        let thing = &components["Thing"];
        assert_eq!(thing["required"], json!(["id", "node", "state", "by_name"]));
        let properties = &thing["properties"];
        assert_eq!(properties["id"], json!({ "type": "string" }));
        assert_eq!(properties["since"], json!({ "type": ["integer", "null"] }));
        assert_eq!(properties["names"], json!({ "type": "array", "items": { "type": "string" } }));
        let late = json!({ "$ref": "#/components/schemas/Late" });
        let late =
            json!({ "type": "object", "properties": { "late": late }, "required": ["late"] });
        let up = json!({ "type": "string", "enum": ["up"] });
        assert_eq!(properties["state"], json!({ "oneOf": [late, up] }));
        let pair = json!([{ "type": "boolean" }, { "type": "number" }]);
        assert_eq!(properties["by_name"]["additionalProperties"]["prefixItems"], pair);
    }
}
