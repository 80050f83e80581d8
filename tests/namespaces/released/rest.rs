//! A release's clients of the Cluster API: its authority and token are still good, and its
//! endpoints, fields and metrics are still there.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use wolfpack_lab::api::Api;
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::lab::{Lab, TIMEOUT};
use wolfpack_lab::netns::output;
use wolfpack_lab::network::Wire;
use wolfpack_lab::released::FIFTH;
use xtask::step::root;

use crate::compare::compare;
use crate::{stored_cluster, until_nothing_is_missing};

/// The archive has the answer of `/v1/NAME` in `rest-NAME.json`.
const ENDPOINTS: [&str; 10] = [
    "overview",
    "problems",
    "cluster",
    "nodes",
    "groups",
    "resources",
    "disks",
    "networks",
    "quorum",
    "incidents",
];

pub(crate) fn read(file: &Path) -> Value {
    serde_json::from_slice(&fs::read(file).unwrap()).unwrap()
}

/// Asks node a, with the authority and the token that the release gave out. The token ends in 2036.
pub(crate) fn get(lab: &Lab, written: &Path, path: &str) -> String {
    let token = read(&written.join("token.json"));
    let resolve = format!("a:3344:{}", lab.node("a").address(Wire::Public));
    let ask = || {
        let mut curl = lab.client_ns.command("curl").unwrap();
        curl.args(["-sS", "--fail-with-body", "--noproxy", "*", "--resolve", &resolve, "--cacert"]);
        curl.arg(written.join("authority.pem"))
            .args(["--oauth2-bearer", token["token"].as_str().unwrap()]);
        let out = curl.arg(format!("https://a:3344{path}")).output().expect("curl");
        if out.status.success() { Ok(out.stdout) } else { Err(format!("{out:?}")) }
    };
    String::from_utf8(wait_for(path, TIMEOUT, ask).unwrap()).unwrap()
}

/// Where today's description lacks something of the release's, or requires more of a request.
fn not_described(place: &str, then: &Value, now: &Value) -> Vec<String> {
    match (then, now) {
        (Value::Object(then), Value::Object(now)) => {
            let is_prose = |name: &str, value: &Value| {
                ["description", "summary"].contains(&name) && value.is_string()
            };
            let mut wrong = Vec::new();
            for (name, value) in then.iter().filter(|(name, value)| !is_prose(name, value)) {
                let now = now.get(name).unwrap_or(&Value::Null);
                wrong.extend(not_described(&format!("{place}.{name}"), value, now));
            }
            if place.contains(".requestBody") && then.get("required") != now.get("required") {
                wrong.push(format!("{place}.required"));
            }
            wrong
        }
        (Value::Array(then), Value::Array(now)) => {
            let lost =
                |old: &&Value| !now.iter().any(|new| not_described(place, old, new).is_empty());
            then.iter().filter(lost).map(|old| format!("{place}: {old}")).collect()
        }
        _ if then == now => Vec::new(),
        _ => vec![place.to_owned()],
    }
}

/// The type of each metric, and each label of each metric.
pub(crate) fn metrics(text: &str) -> BTreeSet<String> {
    let mut found: BTreeSet<_> =
        text.lines().filter(|l| l.starts_with("# TYPE")).map(String::from).collect();
    for (name, labels) in
        text.lines().filter(|l| !l.starts_with('#')).filter_map(|l| l.split_once('{'))
    {
        let labels = labels.split("\",").filter_map(|label| label.split_once('='));
        found.extend(labels.map(|(label, _)| format!("{name} {label}")));
    }
    found
}

#[test]
fn clients_of_the_last_release_are_answered() {
    let dir = tempfile::tempdir().unwrap();
    let Some(lab) = stored_cluster(FIFTH, dir.path()) else { return };
    let _api = Api::start(&lab, "a").unwrap();
    // The newest incident is then a move, as in the archive.
    for to in ["b", "a"] {
        lab.wolfpack("a", &["group", "move", "web", "--to", to, "--wait"]).unwrap();
    }
    let both = |name: &str, path: &str| {
        let now: Value = serde_json::from_str(&get(&lab, dir.path(), path)).unwrap();
        (read(&dir.path().join(format!("rest-{name}.json"))), now)
    };
    let metrics_then = metrics(&fs::read_to_string(dir.path().join("metrics.txt")).unwrap());
    assert!(metrics_then.contains("wolfpack_path_up network"), "{metrics_then:?}");
    until_nothing_is_missing(|missing| {
        for name in ENDPOINTS {
            let (then, now) = both(name, &format!("/v1/{name}"));
            compare(name, &then, &now, missing);
        }
        let metrics_now = metrics(&get(&lab, dir.path(), "/metrics"));
        missing.extend(metrics_then.difference(&metrics_now).cloned());
    });
}

/// A test of the API keeps today's file equal to what it serves.
#[test]
fn the_released_description_still_holds() {
    let now = read(&root().join("crates/api/openapi.json"));
    let packed = root().join("tests/fixtures").join(FIFTH).join("openapi.json.xz");
    let then = output("xz", &["-dc", packed.to_str().unwrap()], None).unwrap();
    let missing = not_described(FIFTH, &serde_json::from_str(&then).unwrap(), &now);
    assert!(missing.is_empty(), "clients look for these in vain:\n  {}", missing.join("\n  "));
}

#[test]
fn a_description_may_grow_but_not_shrink() {
    let wrong = |then, now| not_described("", &then, &now).len();
    assert_eq!(
        wrong(json!({ "enum": [1], "summary": "a" }), json!({ "enum": [2, 1], "new": 1 })),
        0
    );
    assert_eq!(wrong(json!({ "enum": [1], "type": "string" }), json!({ "enum": [2] })), 2);
    let request = |required| json!({ "requestBody": { "required": required } });
    assert_eq!(wrong(request(json!(["a"])), request(json!(["a", "b"]))), 1);
}
