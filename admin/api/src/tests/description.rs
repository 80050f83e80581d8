//! Checks the API against its OpenAPI document with `schemathesis`: responses match the document,
//! and no generated request makes the server fail. The service behind it is a mock.

use std::process::Command;

use wolfpack_types::api::{DelayStatus, ErrorKind, Reply, Request};
use wolfpack_types::kinds;
use wolfpack_types::objects::{GroupState, ResourceState};

use super::lab::{Lab, TOKEN};
use super::refusal;
use crate::feed::tests::event;
use crate::fixtures;

const SETTINGS: &str = r#"
hooks = "hooks.py"

# Operations of this service never end.
[parameters]
"query.wait" = 0

# A request of the right form may still have a stale If-Match (412), or a text that is no configuration (422).
[checks.positive_data_acceptance]
expected-statuses = ["2xx", "401", "403", "404", "409", "412", "422", "429"]

# These have rules that the description gives only in words: parameters that exclude each other, a cursor, the name of
# a disk, an IP address, a request of the socket, bytes as hexadecimal digits, a number within 64 bits.
[[operations]]
include-name = [
  "GET /v1/events", "GET /v1/what-if", "GET /v1/why", "POST /v1/disks", "POST /v1/login", "POST /v1/socket",
  "POST /v1/tree", "POST /v1/mirrors", "POST /v1/mirrors/{disk}/replace", "POST /v1/mirrors/{disk}/grow",
  "PATCH /v1/mirrors/{disk}", "POST /v1/resource-types",
]
checks.positive_data_acceptance.expected-statuses = ["2xx", "400", "401", "403", "404", "412", "429"]

# If-Match is looked at before the text is read (RFC 9110, 13.2.1).
[[operations]]
include-name = ["PUT /v1/config", "PUT /v1/config.json"]
checks.negative_data_rejection.expected-statuses = ["400", "401", "403", "412", "422", "429"]
"#;

/// It has no way of its own to send TOML.
const HOOKS: &str =
    "import schemathesis\nschemathesis.serializer.alias('application/toml', 'text/plain')\n";

/// Knows the one cluster of the fixtures, and agrees to every change.
fn play(request: &Request) -> Reply {
    let status = fixtures::status();
    let unknown = || refusal(ErrorKind::Unknown, "it does not exist", "");
    match request {
        request if request.changes() => Reply::Done { seq: 8 },
        Request::ClusterStatus | Request::ClusterSummary => Reply::Cluster(Box::new(status)),
        Request::QuorumShow => Reply::Quorum(status.quorum),
        Request::NodeStatus => Reply::Nodes { nodes: status.nodes },
        Request::GroupStatus { group: None } => Reply::Groups { groups: status.groups },
        Request::GroupStatus { group: Some(name) } if name == "web" => {
            Reply::Groups { groups: vec![fixtures::group(GroupState::Online)] }
        }
        Request::ResourceStatus { resource: None } => {
            Reply::Resources { resources: status.resources }
        }
        Request::ResourceStatus { resource: Some(name) } if name == "ip" => {
            Reply::Resources { resources: vec![fixtures::resource(ResourceState::Online, "")] }
        }
        Request::ResourceTypeStatus { kind: None } => {
            Reply::ResourceTypes { types: kinds::all().to_vec() }
        }
        Request::NetworkStatus { .. } => {
            Reply::Networks { networks: Vec::new(), delays: DelayStatus::default() }
        }
        Request::DiskScan => Reply::LocalDisks { disks: Vec::new() },
        _ => unknown(),
    }
}

#[test]
#[ignore = "takes a minute; 'cargo xtask verify api' runs it"]
fn the_api_is_as_described() {
    let program = std::env::var("WOLFPACK_PYTHON_TOOLS").unwrap() + "/schemathesis";
    let lab = Lab::new(play);
    super::people::passwords(&lab);
    (1..=3).for_each(|number| lab.feed.add(event(1, number)));
    let mut tool = Command::new(program);
    // It leaves its caches where it is run.
    let place = tempfile::tempdir().unwrap();
    tool.current_dir(place.path());
    std::fs::write(place.path().join("schemathesis.toml"), SETTINGS).unwrap();
    std::fs::write(place.path().join("hooks.py"), HOOKS).unwrap();
    tool.arg("run").arg(format!("{}/openapi.json", lab.url()));
    tool.arg("--url").arg(lab.url()).arg("--tls-verify").arg(lab.certificate());
    tool.arg("--header").arg(format!("Authorization: Bearer {TOKEN}"));
    // A stream has no end. Without a token it would soon have to wait.
    tool.args(["--exclude-path", "/v1/events/stream", "--exclude-checks", "ignored_auth"]);
    tool.args([
        "--max-examples",
        "30",
        "--seed",
        "1",
        "--no-color",
        "--generation-database",
        "none",
    ]);
    assert!(tool.status().unwrap().success(), "see above");
}
