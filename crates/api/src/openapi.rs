//! Generates `openapi.json` (OpenAPI 3.1) from the table of routes and the types. Compiled for the
//! tests only: the program serves the file that is checked in, and a test compares the two.

mod endpoints;
mod fields;
mod operation;
mod schema;

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};
use wolfpack_admin::api::{ClusterStatus, DelayStatus, NetworkStatus};
use wolfpack_admin::remote::Credentials;
use wolfpack_types::event::EventKind;
use wolfpack_types::tree::TreeKey;

use self::endpoints::ENDPOINTS;
use crate::call::FLAGS;
use crate::login;
use crate::problem::Kind;
use crate::read::{APART, EVENTS_MAX};
use crate::routes::{Act, ROUTES, Route};
use crate::server::WAIT_MAX;

type Schemas = Map<String, Value>;

/// The form of a body.
#[derive(Clone, Copy, Debug)]
enum Shape {
    Nothing,
    /// JSON of one type.
    One(fn(&mut Schemas) -> Value),
    /// An object with a list of this name.
    Many(&'static str, fn(&mut Schemas) -> Value),
    Hand(fn(&mut Schemas) -> Value),
    /// Anything but JSON.
    Text(&'static str),
    /// A change that is made.
    Done,
    /// A job that is ordered.
    Job,
}

impl Shape {
    fn content(self, schemas: &mut Schemas) -> Option<Value> {
        let schema = match self {
            Self::Nothing => return None,
            Self::Text(kind) => return Some(json!({ kind: { "schema": { "type": "string" } } })),
            Self::One(of) | Self::Hand(of) => of(schemas),
            Self::Many(name, of) => object(&json!({ name: list(&of(schemas)) })),
            Self::Done => done(schemas),
            Self::Job => schema::of::<wolfpack_jobs::stored::JobStatus>(schemas),
        };
        Some(json!({ "application/json": { "schema": schema } }))
    }
}

/// A change that was made, or tried.
fn done(schemas: &mut Schemas) -> Value {
    let done = object(&json!({
        "seq": { "type": "integer", "description": "The update that made it; 0: none" },
        "dry_run": { "type": "boolean" },
    }));
    schemas.insert("Done".into(), done);
    json!({ "$ref": "#/components/schemas/Done" })
}

/// A change that goes on; one that was only tried, or was made at once, does not.
fn begun(schemas: &mut Schemas) -> Value {
    json!({ "anyOf": [operation(schemas), done(schemas)] })
}

/// An object that always has all of these.
fn object(properties: &Value) -> Value {
    let names: Vec<&String> = properties.as_object().into_iter().flat_map(Map::keys).collect();
    json!({ "type": "object", "properties": properties, "required": names })
}

fn list(of: &Value) -> Value {
    json!({ "type": "array", "items": of })
}

fn text(about: &str) -> Value {
    json!({ "type": "string", "description": about })
}

/// Properties that are to be set.
fn properties(_: &mut Schemas) -> Value {
    let kinds = json!(["string", "number", "boolean", "array", "null"]);
    json!({
        "type": "object",
        "minProperties": 1,
        "additionalProperties": { "type": kinds, "items": { "type": "string" } },
        "description": "Properties by name, as the object's 'policy' and /v1/resource-types list them; null: the default",
    })
}

fn new_resource(schemas: &mut Schemas) -> Value {
    let names = list(&json!({ "type": "string" }));
    let mut properties = properties(schemas);
    // A type may need none.
    properties["minProperties"] = 0.into();
    json!({
        "type": "object",
        "properties": {
            "name": text("Unique in the cluster"),
            "group": text("An existing group"),
            "type": text("See /v1/resource-types"),
            "properties": properties,
            "depends_on": names,
        },
        "required": ["name", "group", "type"],
    })
}

/// The cluster without what has an address of its own.
fn cluster(schemas: &mut Schemas) -> Value {
    schema::of::<ClusterStatus>(schemas);
    let mut cluster = schemas.remove("ClusterStatus").unwrap_or_default();
    if let Some(properties) = cluster["properties"].as_object_mut() {
        APART.iter().for_each(|field| drop(properties.remove(*field)));
    }
    if let Some(required) = cluster["required"].as_array_mut() {
        required.retain(|field| !APART.iter().any(|apart| field == apart));
    }
    cluster
}

/// An object that is described elsewhere.
fn any(_: &mut Schemas) -> Value {
    json!({ "type": "object" })
}

/// A token, or a user and a password. Generators would turn `oneOf` into other classes than those that clients have.
fn credentials(schemas: &mut Schemas) -> Value {
    schema::of::<Credentials>(schemas);
    let given = json!({ "type": "string" });
    let absent = json!({ "type": "null" });
    let mut body = schemas["Credentials"].clone();
    body["if"] = json!({ "required": ["token"], "properties": { "token": given } });
    body["then"] = json!({ "properties": { "user": absent, "password": absent } });
    body["else"] = json!({
        "required": ["user", "password"],
        "properties": { "user": given, "password": given },
    });
    body
}

fn socket_request(_: &mut Schemas) -> Value {
    let verb = text("The manual's page on the local socket has each verb's fields");
    json!({ "type": "object", "properties": { "verb": verb }, "additionalProperties": true })
}

fn health(_: &mut Schemas) -> Value {
    object(&json!({ "healthy": { "type": "boolean" } }))
}

fn configuration(_: &mut Schemas) -> Value {
    let value =
        json!({ "type": ["string", "integer", "boolean", "array"], "items": { "type": "string" } });
    let one = json!({ "type": "object", "additionalProperties": value });
    let by_name = json!({ "type": "object", "additionalProperties": one });
    json!({ "type": "object", "minProperties": 1, "properties": { "group": by_name, "resource": by_name } })
}

fn networks(schemas: &mut Schemas) -> Value {
    let delays = schema::of::<DelayStatus>(schemas);
    let networks = list(&schema::of::<NetworkStatus>(schemas));
    object(&json!({ "networks": networks, "delays": delays }))
}

fn tree_keys(schemas: &mut Schemas) -> Value {
    let next =
        json!({ "type": ["string", "null"], "description": "For 'after', if there are more" });
    let keys = list(&schema::of::<TreeKey>(schemas));
    object(&json!({ "keys": keys, "next": next, "more": { "type": "boolean" } }))
}

/// An event: its kinds have fields of their own.
fn event(schemas: &mut Schemas) -> Value {
    let names = list(&json!({ "type": "string" }));
    let kinds = format!("Match on this; more may be added: {}", EventKind::NAMES.join(", "));
    schemas.entry("Event").or_insert_with(|| {
        json!({
            "type": "object",
            "properties": {
                "id": text("NODE:NUMBER, unique"),
                "cause": text("The event that led to it"),
                "number": { "type": "integer" },
                "wall_us": { "type": "integer", "description": "Microseconds since 1970" },
                "boot_us": { "type": "integer", "description": "Microseconds since the node was booted" },
                "node": text("The node that logged it"),
                "about": {
                    "type": "object",
                    "properties": {
                        "nodes": names,
                        "group": { "type": "string" },
                        "resource": { "type": "string" },
                        "network": { "type": "string" },
                    },
                },
                "kind": {
                    "type": "object",
                    "properties": { "event": text(&kinds) },
                    "required": ["event"],
                },
                "severity": { "type": "string", "enum": ["info", "warning", "error"] },
                "text": text("One sentence for people"),
            },
            "required": ["id", "number", "wall_us", "boot_us", "node", "kind", "severity", "text"],
        })
    });
    json!({ "$ref": "#/components/schemas/Event" })
}

fn events(schemas: &mut Schemas) -> Value {
    json!({
        "type": "object",
        "properties": {
            "events": list(&event(schemas)),
            "next": text("For 'after': at any node of the cluster"),
            "more": { "type": "boolean" },
            "gap": { "type": "boolean", "description": "Events after the given place are not kept any more" },
        },
        "required": ["events", "next", "more"],
    })
}

fn explained(schemas: &mut Schemas) -> Value {
    let part = object(&json!({
        "what": text("A heading"),
        "steps": list(&event(schemas)),
        "beginning_missing": { "type": "boolean" },
    }));
    let notes = list(&json!({ "type": "string" }));
    object(&json!({ "what": text("One sentence"), "parts": list(&part), "notes": notes }))
}

fn incidents(schemas: &mut Schemas) -> Value {
    let whole = json!({ "type": "integer" });
    let stage = json!({
        "type": "object",
        "properties": { "stage": text(""), "took_ms": whole, "budget_ms": { "type": ["integer", "null"] } },
        "required": ["stage", "took_ms"],
    });
    let incident = json!({
        "type": "object",
        "properties": {
            "number": whole,
            "planned": { "type": ["boolean", "null"] },
            "groups": list(&json!({ "type": "string" })),
            "from_us": whole,
            "took_ms": whole,
            "lasts": { "type": "boolean" },
            "failures": whole,
            "stages": list(&stage),
            "until_owner": { "anyOf": [stage, { "type": "null" }] },
            "events": list(&event(schemas)),
        },
        "required": ["number", "groups", "from_us", "took_ms", "stages", "events"],
    });
    object(&json!({ "incidents": list(&incident) }))
}

fn applied(_: &mut Schemas) -> Value {
    let names = list(&json!({ "type": "string" }));
    object(&json!({
        "changes": names,
        "dry_run": { "type": "boolean" },
        "parts": { "type": "integer", "description": "Updates that it takes; 1: all or nothing" },
        "left_alone": object(&json!({ "groups": names, "resources": names })),
    }))
}

fn operation(schemas: &mut Schemas) -> Value {
    schemas.entry("Operation").or_insert_with(|| {
        json!({
            "type": "object",
            "properties": {
                "id": text("For /v1/operations/{operation}, on any node"),
                "what": text("What is to be so at its end"),
                "by": text("Who asked for it"),
                "state": { "type": "string", "enum": ["running", "done", "failed"] },
                "progress": text("How far it is"),
                "began_ms": { "type": "integer", "description": "Milliseconds since 1970" },
                "ended_ms": { "type": "integer" },
                "problem": { "$ref": "#/components/schemas/ProblemDetails" },
            },
            "required": ["id", "what", "by", "state", "progress", "began_ms"],
        })
    });
    json!({ "$ref": "#/components/schemas/Operation" })
}

fn operations(schemas: &mut Schemas) -> Value {
    object(&json!({ "operations": list(&operation(schemas)) }))
}

/// RFC 9457, and what the command line says too.
fn problem() -> Value {
    let kinds = Kind::ALL.map(|kind| format!("urn:wolfpack:problem:{}", kind.about().0));
    json!({
        "type": "object",
        "properties": {
            "type": { "type": "string", "enum": kinds },
            "title": { "type": "string" },
            "status": { "type": "integer" },
            "detail": text("What is wrong, in one sentence"),
            "advice": text("What to do"),
            "exit": { "type": "integer", "description": "The exit code that the command line has for it" },
            "mistakes": {
                "type": "array",
                "description": "All that is wrong with a change of several parts",
                "items": object(&json!({
                    "index": { "type": "integer", "description": "Which part, or the line of a text" },
                    "kind": { "type": "string" },
                    "what": { "type": "string" },
                    "advice": { "type": "string" },
                })),
            },
        },
        "required": ["type", "title", "status", "detail", "exit"],
    })
}

/// The values of a parameter.
fn parameter(route: &Route, name: &str) -> Value {
    let separated =
        |one: &str| json!({ "type": "string", "pattern": format!("^({one}(,{one})*)?$") });
    let up_to = |most: u32| json!({ "type": "integer", "minimum": 0, "maximum": most });
    match name {
        flag if FLAGS.contains(&flag) => json!({ "type": "boolean" }),
        "wait" => up_to(WAIT_MAX),
        "limit" => up_to(EVENTS_MAX),
        "before_us" => json!({ "type": "integer", "minimum": 0, "maximum": u64::MAX }),
        "after" if route.path.starts_with("/v1/events") => {
            separated("([1-9]|[1-5][0-9]|6[0-4]):[0-9]{1,19}")
        }
        "kind" => separated(&format!("({})", EventKind::NAMES.join("|"))),
        "severity" => json!({ "type": "string", "enum": ["info", "warning", "error"] }),
        _ => json!({ "type": "string" }),
    }
}

/// No body is read as an empty object: whether that would be refused.
fn is_needed(content: &Value) -> bool {
    let Some(json) = content.get("application/json") else { return true };
    json["schema"].get("minProperties").is_some()
        || json["schema"]["required"].as_array().is_some_and(|fields| !fields.is_empty())
}

/// Answers get new fields, but a request has no others than those that are named. So it has schemas of its own, in
/// place of those that it refers to. Its numbers have 64 bits at most.
fn close(schema: &mut Value, named: &Schemas) {
    if let Some(name) = schema["$ref"].as_str().and_then(|place| place.rsplit('/').next()) {
        let title = name.into();
        let whole = named[name].clone();
        *schema = whole;
        schema["title"] = title;
    }
    match schema {
        Value::Array(all) => all.iter_mut().for_each(|part| close(part, named)),
        Value::Object(parts) => {
            parts.values_mut().for_each(|part| close(part, named));
            if parts.contains_key("properties") && parts.get("type").is_some_and(|t| t == "object")
            {
                parts.entry("additionalProperties").or_insert(false.into());
            }
            let kind = parts.get("type").unwrap_or(&Value::Null);
            if kind == "integer" || kind[0] == "integer" {
                let is_signed = !parts.contains_key("minimum");
                parts.entry("minimum").or_insert(i64::MIN.into());
                parts.entry("maximum").or_insert(if is_signed {
                    json!(i64::MAX)
                } else {
                    json!(u64::MAX)
                });
            }
        }
        _ => {}
    }
}

fn if_match() -> Value {
    let about = "The ETag of what was read: refused if somebody has changed it since";
    json!({ "name": "If-Match", "in": "header", "description": about, "schema": { "type": "string" } })
}

fn operation_of(route: &Route, schemas: &mut Schemas) -> Value {
    let name = format!("{} {}", route.method, route.path);
    let row = ENDPOINTS.iter().find(|(described, ..)| *described == name);
    let (_, about, body, answer) = *row.unwrap_or_else(|| panic!("endpoints.rs lacks {name}"));
    let in_path =
        route.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let mut parameters: Vec<Value> = in_path
        .map(|name| json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } }))
        .collect();
    parameters.extend(route.query.iter().map(|(name, about)| {
        json!({ "name": name, "in": "query", "description": about, "schema": parameter(route, name) })
    }));
    if operation::takes_tag(route) {
        parameters.push(if_match());
    }
    let content = answer.content(schemas).unwrap_or_default();
    let mut operation = json!({
        "operationId": operation::name(route),
        "tags": [operation::tag(route)],
        "summary": about,
        "description": format!("Right: {}", route.right),
        "parameters": parameters,
        "responses": operation::responses(route, &content, matches!(answer, Shape::Job)),
    });
    let mut named = Schemas::new();
    if let Some(mut content) = body.content(&mut named) {
        close(&mut content, &named);
        if let Shape::Text(kind) = body {
            content[kind]["schema"]["minLength"] = 1.into();
        }
        if let Some(example) = operation::example(route) {
            content["application/json"]["example"] = example;
        }
        operation["requestBody"] = json!({ "required": is_needed(&content), "content": content });
    }
    if matches!(route.act, Act::Describe | Act::Health | Act::LogIn) {
        operation["security"] = json!([]);
        operation["description"] = "For everybody".into();
    }
    operation
}

/// Calls `change` for a value and all that is in it.
fn visit(value: &mut Value, change: &impl Fn(&mut Value)) {
    change(value);
    match value {
        Value::Array(all) => all.iter_mut().for_each(|part| visit(part, change)),
        Value::Object(all) => all.values_mut().for_each(|part| visit(part, change)),
        _ => {}
    }
}

/// Generators refuse two schemas of one title, such as the bodies of two moves.
fn without_titles(mut document: Value) -> Value {
    visit(&mut document["paths"], &|value| {
        if let Value::Object(schema) = value {
            schema.retain(|name, value| name != "title" || !value.is_string());
        }
    });
    document
}

/// The whole description.
fn document() -> Value {
    let mut paths = Map::new();
    let mut schemas = Schemas::new();
    schemas.insert("ProblemDetails".into(), problem());
    for route in ROUTES {
        let operation = operation_of(route, &mut schemas);
        let path = paths.entry(route.path).or_insert_with(|| json!({}));
        path[route.method.to_lowercase()] = operation;
    }
    let content = json!({ "schema": { "$ref": "#/components/schemas/ProblemDetails" } });
    let tags: BTreeSet<String> = ROUTES.iter().map(operation::tag).collect();
    let tags: Vec<Value> = tags.iter().map(|name| json!({ "name": name })).collect();
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Wolfpack Cluster API",
            "version": "1",
            "license": { "name": "Apache-2.0 OR MIT" },
            "description": "Any node answers for the whole cluster. Fields are added: ignore those that you do not know.",
        },
        "security": [{ "token": [] }, { "session": [] }],
        "servers": [{ "url": "/", "description": "The node that serves this description" }],
        "tags": tags,
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": {
                "token": { "type": "http", "scheme": "bearer" },
                "session": { "type": "apiKey", "in": "cookie", "name": login::COOKIE },
            },
            "responses": {
                "Problem": {
                    "description": "It was not carried out",
                    "content": { "application/problem+json": content },
                },
                "Later": {
                    "description": "Try again, here or on another node",
                    "headers": { "Retry-After": { "schema": { "type": "integer" } } },
                    "content": { "application/problem+json": content },
                },
            },
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares a generated file with the one that is checked in, after rewriting that on request.
    pub(super) fn assert_current(file: &str, now: &str) {
        let path = format!("{}/{file}", env!("CARGO_MANIFEST_DIR"));
        if std::env::var_os("WOLFPACK_BLESS").is_some() {
            std::fs::write(&path, now).unwrap();
        }
        let stored = std::fs::read_to_string(path).unwrap_or_default();
        assert!(now == stored, "{file} is stale; WOLFPACK_BLESS=1 rewrites it");
    }

    #[test]
    fn the_description_is_the_one_that_clients_have() {
        let text = serde_json::to_string_pretty(&without_titles(document())).unwrap();
        assert_current("openapi.json", &(text + "\n"));
    }

    #[test]
    fn all_that_is_referred_to_is_there_and_ids_are_unique() {
        let document = document();
        let text = document.to_string();
        for (at, _) in text.match_indices("#/components/schemas/") {
            let name = text[at..].split(['/', '"']).nth(3).unwrap();
            assert!(document["components"]["schemas"].get(name).is_some(), "{name}");
        }
        let paths = document["paths"].as_object().unwrap().values();
        let ids = paths.flat_map(|path| path.as_object().unwrap().values());
        let mut ids: Vec<&str> = ids.map(|one| one["operationId"].as_str().unwrap()).collect();
        let all = ids.len();
        ids.sort_unstable();
        ids.dedup();
        assert_eq!([ids.len(), ROUTES.len(), ENDPOINTS.len()], [all; 3]);
    }
}
