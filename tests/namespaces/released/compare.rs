//! Compares a release's JSON answer with today's: fields and their kinds, not values.

use std::collections::BTreeMap;

use serde_json::Value;

/// Objects whose fields are names of the cluster's things, or facts of the moment.
const BY_NAME: [&str; 8] =
    ["rejected", "stranded", "preempted", "votes", "about", "kind", "reported_load", "refused"];

/// All that programs found in `then` is in `now`, of the same kind.
pub(crate) fn compare(place: &str, then: &Value, now: &Value, missing: &mut Vec<String>) {
    match (then, now) {
        (Value::Null, _) | (_, Value::Null) => {}
        (Value::Object(then), Value::Object(now)) => {
            for (name, value) in then {
                let place = format!("{place}.{name}");
                match now.get(name) {
                    Some(_) if BY_NAME.contains(&name.as_str()) => {}
                    Some(now) => compare(&place, value, now, missing),
                    // An event that nothing led to has no cause, and a sound resource no failures.
                    None if name == "cause" || name == "failures" => {}
                    None => missing.push(place),
                }
            }
        }
        (Value::Array(then), Value::Array(now)) => {
            // Lists of things with names are compared thing by thing, others by their first.
            let named = |list: &[Value]| -> BTreeMap<String, Value> {
                let name = |v: &Value| v.get("name").and_then(Value::as_str).map(str::to_owned);
                list.iter().filter_map(|v| Some((name(v)?, v.clone()))).collect()
            };
            let (then_named, now_named) = (named(then), named(now));
            for (name, value) in &then_named {
                match now_named.get(name) {
                    Some(now) => compare(&format!("{place}[{name}]"), value, now, missing),
                    None => missing.push(format!("{place}[{name}]")),
                }
            }
            if then_named.is_empty()
                && let (Some(then), Some(now)) = (then.first(), now.first())
            {
                compare(&format!("{place}[0]"), then, now, missing);
            }
        }
        (then, now) => {
            if std::mem::discriminant(then) != std::mem::discriminant(now) {
                missing.push(format!("{place}: was {then}, is {now}"));
            }
        }
    }
}
