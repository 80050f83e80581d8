//! Strict JSON decoding: rejects unknown fields at any depth, and an array in place of an object.
//!
//! The service's own types must ignore fields that newer releases add. In a request such a field is
//! a typo: a transaction with `precondition` instead of `preconditions` would be applied
//! unconditionally.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{
    DeserializeOwned, Deserializer, Error as _, IntoDeserializer, MapAccess, SeqAccess, Visitor,
};
use serde::{Deserialize, forward_to_deserialize_any};
use serde_json::{Error, Map, Number, Value};

pub(crate) fn read<T: DeserializeOwned>(text: &[u8]) -> Result<T, Error> {
    serde_json::from_slice::<Unique>(text)?;
    T::deserialize(Field { name: String::new(), value: serde_json::from_slice(text)? })
}

/// Any JSON in which no object has two fields of one name. A `Value` would keep the last of them.
struct Unique;

impl<'de> Deserialize<'de> for Unique {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Self)
    }
}

macro_rules! plain {
    ($($visit:ident($($kind:ty)?)),*) => {
        $(fn $visit<E>(self $(, _: $kind)?) -> Result<Self, E> { Ok(self) })*
    };
}

impl<'de> Visitor<'de> for Unique {
    type Value = Self;

    plain! { visit_unit(), visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_f64(f64), visit_str(&str) }

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        while items.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self, A::Error> {
        let mut names = BTreeSet::<String>::new();
        while let Some((name, Self)) = object.next_entry()? {
            if let Some(name) = names.replace(name) {
                let name = name.escape_debug();
                return Err(A::Error::custom(format_args!("duplicate field `{name}`")));
            }
        }
        Ok(self)
    }
}

/// `5.0` is a whole number too, says JSON Schema.
fn whole(number: &Number) -> Option<Value> {
    number.to_string().strip_suffix(".0")?.parse().ok().map(Value::Number)
}

/// A value, and the name of the nearest field that it is in.
struct Field {
    name: String,
    value: Value,
}

fn fields<'de>(
    object: Map<String, Value>,
) -> MapDeserializer<'de, impl Iterator<Item = (String, Field)>, Error> {
    MapDeserializer::new(
        object.into_iter().map(|(name, value)| (name.clone(), Field { name, value })),
    )
}

impl IntoDeserializer<'_, Error> for Field {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Field {
    type Error = Error;

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct identifier
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Array(items) => {
                let items = items.into_iter().map(|value| Self { name: self.name.clone(), value });
                SeqDeserializer::new(items).deserialize_any(visitor)
            }
            Value::Object(object) => fields(object).deserialize_any(visitor),
            plain => {
                let plain = plain.as_number().and_then(whole).unwrap_or(plain);
                let name = self.name.escape_debug();
                plain
                    .deserialize_any(visitor)
                    .map_err(|e| Error::custom(format_args!("`{name}`: {e}")))
            }
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom(format_args!("unknown field `{}`", self.name.escape_debug())))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if !self.value.is_object() {
            let name = self.name.escape_debug();
            return Err(Error::custom(format_args!("`{name}` takes an object")));
        }
        self.deserialize_any(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.value {
            Value::Object(object) if object.len() != 1 => {
                let name = self.name.escape_debug();
                Err(Error::custom(format_args!("`{name}` takes objects of exactly one field")))
            }
            Value::Object(object) => visitor.visit_enum(MapAccessDeserializer::new(fields(object))),
            plain => plain.deserialize_enum(name, variants, visitor),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use wolfpack_kinds as kinds;
    use wolfpack_kinds::schema::TypeSchema;
    use wolfpack_types::tree::{Precondition, Transaction, TreeOp};

    use super::*;

    fn read<T: DeserializeOwned>(json: impl ToString) -> Result<T, Error> {
        super::read(json.to_string().as_bytes())
    }

    #[test]
    fn a_whole_number_may_have_a_point() {
        type Votes = std::collections::BTreeMap<String, u8>;
        assert_eq!(read::<Votes>(r#"{"a":2.0}"#).unwrap()["a"], 2);
        for wrong in [r#"{"a":2.5}"#, r#"{"a":256.0}"#, r#"{"a":-1.0}"#, r#"{"a":1e300}"#] {
            assert!(read::<Votes>(wrong).unwrap_err().to_string().starts_with("`a`: "), "{wrong}");
        }
    }

    #[test]
    fn a_name_stands_once_in_an_object() {
        type Votes = Vec<std::collections::BTreeMap<String, u8>>;
        assert_eq!(read::<Votes>(r#"[{"a":1},{"a":2}]"#).unwrap().len(), 2);
        for twice in [r#"[{"a":1,"a":2}]"#, r#"[{"b":5.0},{"a":1,"\u0061":1}]"#] {
            let error = read::<Votes>(twice).unwrap_err().to_string();
            assert!(error.starts_with("duplicate field `a`"), "{error}");
        }
    }

    #[test]
    fn what_the_api_writes_it_reads() {
        for schema in kinds::all() {
            assert_eq!(&read::<TypeSchema>(json!(schema)).unwrap(), schema);
        }
    }

    #[test]
    fn nothing_is_passed_over_at_any_depth() {
        let transaction = Transaction {
            preconditions: vec![Precondition::KeyExists { key: "a".into() }],
            ops: vec![TreeOp::DeleteKey { key: "a".into(), subkeys: true }],
        };
        assert_eq!(read::<Transaction>(json!(transaction)).unwrap(), transaction);
        let text = json!(transaction).to_string();
        for (from, to, said) in [
            ("preconditions", "precondition", "unknown field `precondition`"),
            ("\"subkeys", "\"all\":1,\"subkeys", "unknown field `all`"),
            (
                "{\"delete-key",
                "{\"create-key\":\"b\",\"delete-key",
                "`ops` takes objects of exactly one",
            ),
            ("\"ops", "\"ops\":[],\"ops", "duplicate field `ops`"),
        ] {
            let error = read::<Transaction>(text.replace(from, to)).unwrap_err().to_string();
            assert!(error.starts_with(said), "{error}");
        }
        let mut schema = json!(kinds::all()[0]);
        schema["traits"] = json!([]);
        assert_eq!(read::<TypeSchema>(schema).unwrap_err().to_string(), "`traits` takes an object");
    }
}
