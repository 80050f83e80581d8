//! What generators need of an operation beside its bodies: name, tag, status codes, headers and an example.

use serde_json::{Value, json};

use crate::routes::{Act, Route};

/// Those that the rule of [`name`] does not give.
const NAMES: [(&str, &str); 16] = [
    ("GET /openapi.json", "get_description"),
    ("GET /v1/why", "explain"),
    ("GET /v1/what-if", "forecast"),
    ("GET /v1/disks/local", "list_local_disks"),
    ("GET /v1/events/stream", "stream_events"),
    ("POST /v1/tree", "change_tree"),
    ("POST /v1/login", "log_in"),
    ("DELETE /v1/login", "log_out"),
    ("POST /v1/socket", "ask_socket"),
    ("POST /v1/updates", "update_nodes"),
    ("DELETE /v1/sessions/{user}", "end_sessions"),
    ("POST /v1/mirrors/{disk}/choose", "choose_copy"),
    ("POST /v1/groups/{group}/choose", "choose_replica"),
    ("POST /v1/roles/{group}/parts", "add_part"),
    ("DELETE /v1/roles/{group}/parts/{part}", "delete_part"),
    ("GET /metrics", "get_metrics"),
];

/// `GET` of these has an `ETag`, which their changes take as `If-Match`.
const TAGGED: [&str; 8] = [
    "/v1/cluster",
    "/v1/quorum",
    "/v1/tree",
    "/v1/config",
    "/v1/config.json",
    "/v1/nodes/{node}",
    "/v1/groups/{group}",
    "/v1/resources/{resource}",
];

/// Request bodies, by the name of their operation.
const EXAMPLES: [(&str, &str); 17] = [
    ("create_group", r#"{"name": "web", "preferred": ["a", "b"]}"#),
    ("update_group", r#"{"priority": 3000, "failback": "immediate"}"#),
    ("move_group", r#"{"to": "b"}"#),
    ("pause_node", r#"{"drain": true}"#),
    ("update_cluster", r#"{"maintenance": true}"#),
    (
        "create_resource",
        r#"{"name": "web-address", "group": "web", "type": "ip-address",
            "properties": {"address": "10.0.0.40/24"}}"#,
    ),
    ("update_resource", r#"{"restart_threshold": 5}"#),
    (
        "create_mirror",
        r#"{"disk": "data", "bytes": 107374182400,
            "on": [{"node": "a", "volume": "vg0"}, {"node": "b", "volume": "vg0"}]}"#,
    ),
    ("choose_copy", r#"{"keep": "a"}"#),
    ("replace_mirror", r#"{"node": "b", "on": {"node": "b", "volume": "vg0"}}"#),
    ("move_resource", r#"{"group": "web"}"#),
    (
        "create_role",
        r#"{"role": "postgresql", "group": "shop", "address": "10.0.0.50/24",
            "storage": {"disk": {"name": "data"}}}"#,
    ),
    ("create_token", r#"{"name": "prometheus", "right": "viewer", "days": 365}"#),
    (
        "create_receiver",
        r#"{"name": "chat", "channel": {"webhook": {"url": "https://chat.example.com/hook"}}}"#,
    ),
    ("update_nodes", r#"{"reboot": "if-needed"}"#),
    ("apply_config_json", r#"{"group": {"web": {"preferred": ["a", "b"]}}}"#),
    (
        "change_tree",
        r#"{"ops": [{"set-value": {"key": "App", "name": "mode", "value": {"sz": "on"}}}]}"#,
    ),
];

/// The fixed parts of its path.
fn words(route: &Route) -> Vec<String> {
    let parts =
        route.path.split('/').filter(|part| !["", "v1"].contains(part) && !part.starts_with('{'));
    parts.map(|part| part.replace(['-', '.'], "_")).collect()
}

/// A verb and a noun, such as `list_groups` and `move_group`.
pub(super) fn name(route: &Route) -> String {
    let whole = format!("{} {}", route.method, route.path);
    if let Some((_, name)) = NAMES.iter().find(|(of, _)| *of == whole) {
        return (*name).into();
    }
    let words = words(route);
    let many = &words[0];
    let one = words[0].trim_end_matches('s');
    match (route.method, words.get(1)) {
        ("GET", Some(part)) => format!("get_{one}_{part}"),
        ("GET", None) if many != one && !route.path.contains('{') => format!("list_{many}"),
        (_, Some(action)) => format!("{action}_{one}"),
        ("POST", None) => format!("create_{one}"),
        ("PATCH", None) => format!("update_{one}"),
        ("PUT", None) => format!("apply_{one}"),
        (method, None) => format!("{}_{one}", method.to_lowercase()),
    }
}

pub(super) fn tag(route: &Route) -> String {
    match words(route)[0].as_str() {
        "overview" | "problems" | "why" | "what_if" | "health" | "metrics" => "status",
        "quorum" | "networks" | "socket" | "openapi_json" => "cluster",
        "login" | "tokens" | "sessions" => "access",
        "resource_types" => "resources",
        "incidents" => "events",
        "config_json" => "config",
        "receivers" => "notifications",
        "updates" => "jobs",
        other => other,
    }
    .into()
}

pub(super) fn example(route: &Route) -> Option<Value> {
    let (_, text) = EXAMPLES.iter().find(|(of, _)| *of == name(route))?;
    Some(serde_json::from_str(text).expect("an example is JSON"))
}

pub(super) fn takes_tag(route: &Route) -> bool {
    let of =
        |path: &&str| *path == route.path || path.contains('{') && route.path.starts_with(path);
    matches!(route.act, Act::Change(_)) && TAGGED.iter().any(of)
}

/// `is_job`: it only orders a job.
pub(super) fn responses(route: &Route, content: &Value, is_job: bool) -> Value {
    let good = |about: &str, header: Option<&str>| {
        let mut response = json!({ "description": about, "content": content });
        if let Some(name) = header {
            response["headers"] = json!({ name: { "schema": { "type": "string" } } });
        }
        response
    };
    let problem = json!({ "$ref": "#/components/responses/Problem" });
    let mut all = json!({ "503": { "$ref": "#/components/responses/Later" }, "default": problem });
    let changes = matches!(route.act, Act::Change(_));
    if !is_job {
        all["200"] = good("Done", (!changes && TAGGED.contains(&route.path)).then_some("ETag"));
    }
    if changes && ["/v1/groups", "/v1/resources", "/v1/tokens"].contains(&route.path) {
        all["201"] = good("Created", Some("Location"));
    }
    if is_job || changes && route.query.iter().any(|(name, _)| *name == "wait") {
        all["202"] = good("Begun: follow it at Location, on any node", Some("Location"));
    }
    let guarded = !matches!(route.act, Act::Describe | Act::Health);
    let refusals = [
        ("400", guarded),
        ("401", guarded),
        ("403", guarded),
        ("404", route.path.contains('{')),
        ("409", changes),
        ("412", takes_tag(route)),
        ("422", changes),
    ];
    for (status, _) in refusals.into_iter().filter(|(_, applies)| *applies) {
        all[status] = problem.clone();
    }
    all
}
