//! Black-box tests of the API, over TLS and against a mock service.

#[path = "console/tests.rs"]
mod console;
mod lab;
mod nonsense;
mod people;
mod remote;
mod sessions;
mod trust;

use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::{Value, json};
use wolfpack_admin::api::{ErrorKind, ErrorReply, QuorumExplanation, Reply, Request};
use wolfpack_types::caller::Right;
use wolfpack_types::objects::GroupState;
use wolfpack_types::tree::{Precondition, Transaction, TreeKey, TreeOp};

use crate::feed::tests::event;
use crate::fixtures;
use lab::{Lab, TOKEN};

fn refusal(kind: ErrorKind, what: &str, advice: &str) -> Reply {
    Reply::Error(ErrorReply::new(kind, what, advice))
}

/// A service with one group that can be changed.
fn one_group(request: &Request) -> Reply {
    match request {
        Request::GroupStatus { group: Some(name) } if name != "web" => {
            let what = format!("group '{}' does not exist", name.escape_debug());
            refusal(ErrorKind::Unknown, &what, "'wolfpack group list' lists them all")
        }
        Request::GroupStatus { .. } => {
            Reply::Groups { groups: vec![fixtures::group(GroupState::Online)] }
        }
        Request::ClusterStatus | Request::ClusterSummary => {
            Reply::Cluster(Box::new(fixtures::status()))
        }
        request if request.changes() => Reply::Done { seq: 8 },
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_who_has_a_valid_token_is_answered_and_only_what_he_may() {
    let lab = Lab::new(one_group);
    assert_eq!(lab.get("/v1/openapi.json").without_token().send().status, 200);
    for (token, word) in
        [(None, "no token"), (Some("wolfpack_00"), "wrong"), (Some("x y"), "wrong")]
    {
        let answer = lab.get("/v1/groups").token(token).send();
        assert_eq!(
            (answer.status, answer.json()["type"].as_str()),
            (401, Some("urn:wolfpack:problem:not-logged-in"))
        );
        assert!(answer.json()["detail"].as_str().unwrap().contains(word), "{answer:?}");
        assert!(answer.header("www-authenticate").is_some());
    }
    assert_eq!(lab.get("/v1/groups").send().status, 200);
    lab.token(Right::Viewer, u64::MAX);
    let refused = lab.post("/v1/groups/web/online", "").send();
    assert_eq!((refused.status, refused.json()["exit"].as_u64()), (403, Some(2)));
    // Ended, then revoked: also on a connection that is open.
    lab.token(Right::Administrator, 1);
    assert_eq!(lab.get("/v1/groups").send().status, 401);
    lab.token(Right::Operator, u64::MAX);
    assert_eq!(lab.get("/v1/groups").send().status, 200);
    lab.revoke();
    assert_eq!(lab.get("/v1/groups").send().status, 401);
}

#[test]
fn a_wrong_token_shuts_no_valid_one_out_and_refusals_reach_the_event_log() {
    let lab = Lab::new(one_group);
    lab.token(Right::Viewer, u64::MAX);
    let forged = sessions::token("anna", Right::Administrator, false);
    for token in ["wolfpack_old", forged.expose()].repeat(10) {
        assert_eq!(lab.get("/v1/groups/web").token(Some(token)).send().status, 401);
    }
    assert_eq!(lab.get("/v1/groups").send().status, 200);
    assert_eq!(lab.post("/v1/groups/web/offline", "").send().status, 403);
    let told = |lab: &Lab| -> Vec<_> {
        let asked = lab.sessions.asked.lock().unwrap().clone();
        let refused = |request| match request {
            Request::ApiRefused { request, by, needs, .. } => Some((request, by.user, needs)),
            _ => None,
        };
        asked.into_iter().filter_map(refused).collect()
    };
    lab.eventually(|lab| told(lab).len() >= 2);
    let wrong = ("GET /v1/groups/{group}".into(), "(unknown)".into(), None);
    let lacks = ("POST /v1/groups/web/offline".into(), "ci".into(), Some(Right::Operator));
    assert_eq!(told(&lab), [wrong, lacks]);
}

#[test]
fn a_large_body_is_refused_before_it_is_sent_or_decoded() {
    let lab = Lab::new(one_group);
    let huge = lab.post("/v1/socket", &" ".repeat(150 << 20)).header("Expect", "100-continue");
    assert_eq!(huge.send().status, 413);
    lab.token(Right::Operator, u64::MAX);
    let refused = lab.post("/v1/socket", &" ".repeat(640 << 10)).send();
    assert!(refused.status == 413 && refused.text.contains("65536"), "{refused:?}");
    assert!(lab.asked().is_empty());
}

#[test]
fn a_stale_tag_changes_neither_tree_nor_quorum() {
    let lab = Lab::new(|request| match request {
        Request::TreeGet { key, .. } => {
            let (key, values, subkeys) = (key.clone(), Vec::new(), Vec::new());
            Reply::TreeKey(TreeKey { key, changed: 7, values, subkeys, of_object: false })
        }
        Request::QuorumExplain => {
            let (quorum, lines) = (fixtures::status().quorum, Vec::new());
            Reply::Explanation(QuorumExplanation { quorum, lines })
        }
        other => one_group(other),
    });
    let (preconditions, ops) = (Vec::new(), vec![TreeOp::CreateKey { key: "App".into() }]);
    let tree = serde_json::to_string(&Transaction { preconditions, ops }).unwrap();
    let tags =
        ["/v1/quorum", "/v1/tree?key=App"].map(|p| lab.get(p).send().header("etag").unwrap());
    let change = |[of_quorum, of_tree]: [&str; 2]| {
        let quorum = lab.patch("/v1/quorum", r#"{"dynamic":true}"#).header("If-Match", of_quorum);
        [quorum, lab.post("/v1/tree", &tree).header("If-Match", of_tree)].map(|c| c.send().status)
    };
    assert_eq!(change(["\"stale\""; 2]), [412; 2]);
    assert!(lab.asked().iter().all(|request| !request.changes()));
    assert_eq!(change([&tags[0], &tags[1]]), [200; 2]);
    let Some(Request::TreeApply { transaction }) = lab.asked().pop() else { panic!("no change") };
    assert!(matches!(transaction.preconditions[..], [Precondition::Unchanged { .. }]));
}

#[test]
fn bad_input_is_a_clear_problem_and_nothing_is_changed() {
    let lab = Lab::new(one_group);
    let deep = format!("{{\"name\":{}", "[".repeat(200_000));
    let long = format!("{{\"name\":\"{}\"}}", "x".repeat(2 << 20));
    for (path, body, status, word) in [
        ("/v1/groups", r#"{"name":"db","colour":"red"}"#, 400, "colour"),
        ("/v1/groups", r#"{"name":7}"#, 400, "string"),
        ("/v1/groups", "{", 400, "EOF"),
        ("/v1/groups", "", 400, "name"),
        ("/v1/groups", &deep, 400, "does not fit"),
        ("/v1/groups", &long, 413, "1048576"),
        ("/v1/groups?dryrun=true", r#"{"name":"db"}"#, 400, "dryrun"),
        ("/v1/groups?dry_run=perhaps", r#"{"name":"db"}"#, 400, "true or false"),
        ("/v1/groups/web/move", r#"{"too":"b"}"#, 400, "too"),
        ("/v1/nothing", "{}", 404, "/v1/nothing"),
        ("/v1/nodes", "{}", 405, "POST"),
        ("/v1/groups/%ff/move", "{}", 400, "UTF-8"),
        ("/v1/config", "", 405, "POST"),
    ] {
        let answer = lab.post(path, body).send();
        let problem = answer.json();
        assert_eq!(
            (answer.status, problem["status"].as_u64()),
            (status, Some(status.into())),
            "{path}"
        );
        assert_eq!(answer.header("content-type").as_deref(), Some("application/problem+json"));
        assert!(problem["detail"].as_str().unwrap().contains(word), "{path}: {problem}");
    }
    assert!(lab.asked().iter().all(|request| !request.changes()));
}

#[test]
fn a_head_without_end_is_hung_up_on() {
    let lab = Lab::new(one_group);
    let long = "x".repeat(1 << 20);
    let answer = lab.get("/v1/groups").header("X-Long", &long).try_send();
    assert!(answer.is_none_or(|answer| answer.status == 431));
    assert!(lab.asked().is_empty());
    assert_eq!(lab.get("/v1/groups").send().status, 200);
}

#[test]
fn names_that_are_markup_or_escape_codes_stay_text() {
    let lab = Lab::new(one_group);
    let answer = lab.get("/v1/groups/%1b%5b31m%3Cscript%3E%0d%0aX-Evil:%201").send();
    assert_eq!(answer.status, 404);
    assert!(!answer.text.contains('\u{1b}') && answer.header("x-evil").is_none());
    assert_eq!(answer.header("x-content-type-options").as_deref(), Some("nosniff"));
    let what = answer.json()["detail"].as_str().unwrap().to_owned();
    assert!(what.contains("<script>"), "{what}");
}

#[test]
fn a_stale_tag_changes_nothing() {
    let lab = Lab::new(one_group);
    let tag = lab.get("/v1/groups/web").send().header("etag").unwrap();
    let set = r#"{"priority":2000,"preferred":["b","a"]}"#;
    let stale = lab.patch("/v1/groups/web", set).header("If-Match", "\"old\"").send();
    assert_eq!(
        (stale.status, stale.json()["type"].as_str()),
        (412, Some("urn:wolfpack:problem:changed"))
    );
    assert!(lab.asked().iter().all(|request| !request.changes()));
    let answer = lab.patch("/v1/groups/web", set).header("If-Match", &tag).send();
    assert_eq!(answer.json(), json!({ "seq": 8, "dry_run": false }));
    let set =
        [("preferred", "b,a"), ("priority", "2000")].map(|(k, v)| (k.into(), v.into())).into();
    let wanted = Request::GroupSet { group: "web".into(), set, expect: Default::default() };
    assert_eq!(lab.asked().pop(), Some(wanted));
}

#[test]
fn a_dry_run_answers_as_the_change_would() {
    let lab = Lab::new(one_group);
    let answer = lab.post("/v1/groups?dry_run=true", r#"{"name":"db"}"#).send();
    assert_eq!((answer.status, answer.json()), (200, json!({ "seq": 8, "dry_run": true })));
    let call = lab.calls().pop().unwrap();
    assert!(call.dry_run);
    // The service hears on whose behalf it is asked, and can check that.
    assert_eq!(call.token, Some(TOKEN.into()));
    let caller = call.caller.unwrap();
    assert_eq!(
        (&*caller.user, caller.right, &*caller.way),
        ("ci", Right::Administrator, "api 127.0.0.1")
    );
    let made = lab.post("/v1/groups", r#"{"name":"d b"}"#).send();
    assert_eq!((made.status, made.header("location").as_deref()), (201, Some("/v1/groups/d%20b")));
}

#[test]
fn a_long_change_is_an_operation_that_ends_with_the_state_reached() {
    let looks = AtomicU64::new(0);
    let lab = Lab::new(move |request| match request {
        Request::GroupStatus { .. } => {
            let state = if looks.fetch_add(1, Ordering::SeqCst) < 2 {
                GroupState::Pending
            } else {
                GroupState::Online
            };
            Reply::Groups { groups: vec![fixtures::group(state)] }
        }
        other => one_group(other),
    });
    let begun = lab.post("/v1/groups/web/online", "").send();
    assert_eq!((begun.status, begun.json()["state"].as_str()), (202, Some("running")));
    let place = begun.header("location").unwrap();
    let end = lab.get(&format!("{place}?wait=60")).send().json();
    assert_eq!(
        (end["state"].as_str(), end["what"].as_str()),
        (Some("done"), Some("group 'web' online"))
    );
    assert_eq!(lab.get("/v1/operations").send().json()["operations"][0]["id"], end["id"]);
    // It is there already.
    let waited = lab.post("/v1/groups/web/online?wait=60", "").send();
    assert_eq!((waited.status, waited.json()["state"].as_str()), (200, Some("done")));
}

#[test]
fn a_change_that_fails_is_a_problem_with_its_reason() {
    let lab = Lab::new(|request| match request {
        Request::GroupStatus { .. } => {
            Reply::Groups { groups: vec![fixtures::group(GroupState::Failed)] }
        }
        Request::ResourceStatus { .. } => {
            let resource =
                fixtures::resource(wolfpack_types::objects::ResourceState::Failed, "no such disk");
            Reply::Resources { resources: vec![resource] }
        }
        other => one_group(other),
    });
    let failed = lab.post("/v1/groups/web/online?wait=60", "").send();
    assert_eq!((failed.status, failed.json()["exit"].as_u64()), (409, Some(8)));
    assert!(failed.json()["detail"].as_str().unwrap().contains("no such disk"), "{failed:?}");
}

#[test]
fn events_go_on_where_a_client_was() {
    let lab = Lab::new(one_group);
    (1..=3).for_each(|number| lab.feed.add(event(1, number)));
    lab.feed.add(event(2, 1));
    let first = lab.get("/v1/events?after=&limit=2").send().json();
    assert_eq!(
        (first["events"][1]["id"].as_str(), first["more"].as_bool()),
        (Some("1:2"), Some(true))
    );
    let next = first["next"].as_str().unwrap();
    let rest = lab.get(&format!("/v1/events?after={next}")).send().json();
    let ids = |events: &Value| -> Vec<String> {
        let events = events["events"].as_array().unwrap();
        events.iter().map(|e| e["id"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(ids(&rest), ["1:3", "2:1"]);
    // The same by a stream that broke off.
    let mut stream = lab.get("/v1/events/stream").header("Last-Event-ID", next).open();
    assert_eq!(stream.next_event()["id"], "1:3");
    assert_eq!(stream.next_event()["id"], "2:1");
    lab.feed.add(event(2, 2));
    assert_eq!(stream.next_event()["id"], "2:2");
    assert_eq!(lab.get("/v1/events?after=yesterday").send().status, 400);
}

#[test]
fn strangers_do_not_take_all_connections() {
    let lab = Lab::new(one_group);
    let silent: Vec<_> = (0..32).map(|_| lab.connect()).collect();
    // The next one is hung up on.
    assert!(lab::is_closed(&lab.connect()));
    drop(silent);
    lab.eventually(|lab| {
        lab.get("/v1/groups").try_send().is_some_and(|answer| answer.status == 200)
    });
}

#[test]
fn a_service_that_does_not_answer_is_said() {
    let lab = Lab::new(one_group);
    lab.end_service();
    let answer = lab.get("/v1/groups").send();
    assert_eq!((answer.status, answer.json()["exit"].as_u64()), (503, Some(7)));
    assert_eq!(answer.header("retry-after").as_deref(), Some("1"));
    assert!(lab.get("/v1/groups").token(Some(TOKEN)).send().json()["advice"].is_string());
}
