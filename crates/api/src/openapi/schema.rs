//! Schemas of the types that the API reads and answers with. `schemars` derives them; this module keeps them in the
//! form that was released, because generated clients name their classes after it.

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

/// The schema of a type. Structures go to `components` by the name of their type; all else is written in place.
///
/// # Panics
/// Two structures have one name.
pub(crate) fn of<T: JsonSchema>(components: &mut Map<String, Value>) -> Value {
    let settings = SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into());
    let mut generator = settings.into_generator();
    let mut schema = generator.subschema_for::<T>().to_value();
    let named = generator.take_definitions(true);
    for (name, structure) in named.iter().filter(|(_, schema)| is_structure(schema)) {
        let mut structure = structure.clone();
        normalise(&mut structure, &named);
        let known = components.entry(name).or_insert_with(|| structure.clone());
        assert_eq!(*known, structure, "two types are called {name}");
    }
    normalise(&mut schema, &named);
    schema
}

fn is_structure(schema: &Value) -> bool {
    schema["type"] == "object"
}

fn normalise(schema: &mut Value, named: &Map<String, Value>) {
    let name = schema["$ref"].as_str().and_then(|place| place.rsplit('/').next());
    if let Some(whole) = name.map(|name| &named[name]).filter(|whole| !is_structure(whole)) {
        *schema = whole.clone();
        return normalise(schema, named);
    }
    if schema["format"] == "uint32" {
        schema["maximum"] = u32::MAX.into();
    }
    if schema["format"] == "ip" {
        schema["if"] = json!({ "pattern": ":" });
        schema["then"] = json!({ "format": "ipv6" });
        schema["else"] = json!({ "format": "ipv4" });
    }
    let Some(parts) = schema.as_object_mut() else { return };
    // The comments are written for readers of the code. Whether an object is closed is for `close` to say.
    parts.retain(|key, value| {
        !["description", "title", "default", "format"].contains(&&**key) && *value != false
    });
    for (key, part) in parts.iter_mut() {
        match (&**key, part) {
            ("properties", Value::Object(fields)) => {
                fields.values_mut().for_each(|field| normalise(field, named));
            }
            ("oneOf" | "anyOf" | "prefixItems", Value::Array(all)) => {
                all.iter_mut().for_each(|one| normalise(one, named));
            }
            ("items" | "additionalProperties", part) => normalise(part, named),
            _ => {}
        }
    }
    if is_structure(schema)
        && schema["additionalProperties"].is_null()
        && schema["required"].is_null()
    {
        schema["required"] = json!([]);
    }
    if let Some(variants) = schema["oneOf"].as_array() {
        *schema = choice(variants);
    }
    // An optional value of a type that has no name any more.
    if let Some([some, _]) = schema["anyOf"].as_array().map(Vec::as_slice)
        && some["type"].is_string()
        && some["enum"].is_null()
    {
        let mut some = some.clone();
        some["type"] = json!([some["type"], "null"]);
        *schema = some;
    }
}

/// The variants without content become one `enum`, which stands last.
fn choice(variants: &[Value]) -> Value {
    let (plain, mut all): (Vec<Value>, Vec<Value>) =
        variants.iter().cloned().partition(|variant| variant["type"] == "string");
    let words =
        |one: &Value| one["enum"].as_array().cloned().unwrap_or_else(|| vec![one["const"].clone()]);
    let words: Vec<Value> = plain.iter().flat_map(words).collect();
    let plain = json!({ "type": "string", "enum": words });
    if all.is_empty() {
        return plain;
    }
    if !words.is_empty() {
        all.push(plain);
    }
    json!({ "oneOf": all })
}
