//! The description in the form that was released at `/v1/openapi.json`. Programs that make their
//! client from it when they are built or run depend on its names.

use serde_json::{Value, json};

use super::{if_match, operation, visit};
use crate::routes::{Act, ROUTES};

pub(super) fn form(mut document: Value) -> Value {
    for route in ROUTES {
        let described = &mut document["paths"][route.path][route.method.to_lowercase()];
        let words = route.path.trim_start_matches("/v1").split(['/', '-', '.', '{', '}']);
        let words = words.filter(|word| !word.is_empty());
        described["operationId"] =
            words.fold(route.method.to_lowercase(), |id, word| id + "_" + word).into();
        let all = described["responses"].take();
        described["responses"] =
            json!({ "2XX": all.get("200").or_else(|| all.get("202")), "default": all["default"] });
        let changes_object = route.path.contains('{') && matches!(route.act, Act::Change(_));
        if changes_object && !operation::takes_tag(route) {
            described["parameters"].as_array_mut().expect("a list").push(if_match());
        }
        // Generators make modules of tags.
        remove(described, "tags");
    }
    remove(&mut document, "tags");
    remove(&mut document["paths"], "/openapi.json");
    let done = document["components"]["schemas"]["Done"].clone();
    visit(&mut document["paths"], &|value| {
        if value["$ref"] == "#/components/schemas/Done" {
            value.clone_from(&done);
        }
    });
    document["info"]["description"] = "New clients should use /openapi.json.".into();
    document
}

fn remove(object: &mut Value, name: &str) {
    object.as_object_mut().expect("an object").remove(name);
}
