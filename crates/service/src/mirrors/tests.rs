//! Tests of what the `mirror-*` requests write and what they refuse.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde_json::{Value, json};
use wolfpack_admin::api::{AddressStatus, NodeState};
use wolfpack_admin::call::Call;
use wolfpack_admin::mirror::CopyState::{Alone, Diverged, InSync, Receiving, Sending};
use wolfpack_admin::mirror::{Choice, Good, Mirror, Origin, PLAN_VALUE, report_value, set};
use wolfpack_types::NodeId;
use wolfpack_types::tree::{Precondition, Transaction, TreeOp};

use super::seen::{Fresh, Seen, Stored};
use crate::fixtures::{mirror, node, status};

fn only(n: u8) -> Good {
    Good::Only(NodeId::new(n).unwrap())
}

/// Nodes a, b and c, of which these are up.
fn seen(mirror: &Mirror, up: &[u8]) -> Seen {
    let mut status = status();
    let state = |n| if up.contains(&n) { NodeState::Up } else { NodeState::Down };
    status.nodes = (1..).zip(["a", "b", "c"]).map(|(n, name)| node(n, name, state(n))).collect();
    let same_plan = Precondition::KeyExists { key: "the plan".into() };
    let same_names = Precondition::KeyExists { key: "the names".into() };
    let network = |name: &str, third: u8, clients| AddressStatus {
        name: name.into(),
        cluster: true,
        clients,
        addresses: (1..)
            .zip(["a", "b", "c"])
            .map(|(n, node)| (node.into(), IpAddr::from([10, 0, third, n])))
            .collect(),
    };
    let networks = vec![network("public", 1, true), network("private", 0, false)];
    let all = vec![Stored { mirror: mirror.clone(), same_plan }];
    Seen { status, networks, disks: Vec::new(), names: vec![mirror.name.clone()], all, same_names }
}

fn asked(seen: &Seen, request: &Value) -> Result<Transaction, String> {
    let call = Call::from_json(request.to_string().as_bytes()).map_err(|e| e.to_string())?;
    let fresh = Fresh { secret: "ab".repeat(16).into(), ids: [71, 72], wall_s: 9 };
    super::transaction(seen, &call.request, fresh).map_err(|e| format!("{}; {}", e.what, e.advice))
}

/// The request `mirror-VERB` about the disk 'data', with these fields.
fn verb(verb: &str, more: &Value) -> Value {
    let mut request = json!({ "verb": format!("mirror-{verb}"), "disk": "data" });
    request.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    request
}

fn copy(place: &str) -> Value {
    let (node, volume) = place.split_once(':').unwrap();
    json!({ "node": node, "volume": volume })
}

/// Makes 'db' with 1 GiB, unless `more` has other values.
fn create(on: &str, more: &Value) -> Value {
    let on: Vec<Value> = on.split(',').map(copy).collect();
    let mut request = verb("create", &json!({ "disk": "db", "bytes": 1 << 30, "on": on }));
    request.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    request
}

/// The mirror of this name after the request.
#[track_caller]
fn after(seen: &Seen, request: &Value, name: &str) -> Mirror {
    let transaction = asked(seen, request).unwrap();
    let old = &seen.all[0].mirror;
    assert!(transaction.preconditions.contains(&seen.all[0].same_plan));
    let mut ops = vec![set(&old.name, PLAN_VALUE, &old.plan)];
    ops.extend(old.standing.to_tree(&old.name));
    let reports = old.plan.copies.iter().zip(&old.reports);
    ops.extend(reports.map(|(copy, report)| set(&old.name, &report_value(copy.node), report)));
    let mut values = BTreeMap::new();
    for op in ops.into_iter().chain(transaction.ops).filter(|op| op.key() == Mirror::key(name)) {
        if let TreeOp::SetValue { name, value, .. } = op {
            values.insert(name, value);
        }
    }
    let new = Mirror::from_tree(name, |value| values.get(value)).unwrap();
    if name == old.name && new.standing != old.standing {
        assert!(transaction.preconditions.contains(&old.standing.unchanged(name)));
    }
    new
}

#[track_caller]
fn refused(seen: &Seen, request: &Value, words: &str) {
    let why = asked(seen, request).unwrap_err();
    assert!(why.contains(words), "{request}: {why}");
}

#[test]
fn a_new_mirror_gets_what_is_free_on_the_internal_network() {
    let seen = seen(&mirror(Good::Both, [InSync; 2]), &[1, 2, 3]);
    let new = after(&seen, &create("c:vg0,a:/srv/db.img", &json!({ "bytes": 10_000_000 })), "db");
    assert_eq!((new.plan.minor, new.plan.bytes), (401, 10_002_432));
    assert_eq!(
        new.plan.copies.each_ref().map(|c| c.address.to_string()),
        ["10.0.0.3:7401", "10.0.0.1:7401"]
    );
    assert_eq!((new.standing.good, new.blank.as_deref()), (Good::New, Some("ext4")));
    let line = json!({ "addresses": { "b": "fd00::2", "a": "fd00::1" } });
    let adopt = json!({ "bytes": null, "adopt": true, "line": line });
    let old = after(&seen, &create("a:/dev/sdb,b:/dev/sdb", &adopt), "db");
    assert_eq!((old.plan.bytes, old.blank, old.plan.copies[1].origin), (0, None, Origin::Adopted));
    assert_eq!(old.plan.copies[0].address.to_string(), "[fd00::1]:7401");
    let usual = "a:vg0,b:vg0";
    let addresses = |addresses: Value| json!({ "line": { "addresses": addresses } });
    for (on, more, words) in [
        (usual, json!({ "disk": "data" }), "already exists"),
        (usual, json!({ "disk": "naa.60" }), "cannot be the name"),
        (usual, json!({ "size": 1 }), "unknown field"),
        ("a:vg0,a:vg1", json!({}), "on two nodes"),
        ("a:vg0,x:vg0", json!({}), "the nodes are a, b, c"),
        ("a:vg0,b:-y", json!({}), "is not a volume"),
        ("a:vg0,b:/dev/sdb", json!({ "bytes": null }), "need a size"),
        (usual, json!({ "bytes": 100 }), "8M to"),
        (usual, json!({ "rate_bytes": 1 }), "256K to"),
        (usual, json!({ "bytes": 100 << 20, "filesystem": "xfs" }), "300M"),
        (usual, json!({ "adopt": true }), "--adopt takes over the devices"),
        ("a:/dev/vg0/wolfpack-data,c:/dev/sdb", json!({}), "already used by disk 'data'"),
        ("a:vg0,c:vg0", json!({ "port": 7400 }), "port 7400 on node 'a'"),
        (usual, json!({ "line": { "network": "x" } }), "the networks are public, private"),
        (usual, addresses(json!({ "a": "10.1.1.1" })), "must name the two nodes"),
        (usual, addresses(json!({ "a": "10.1.1.1", "b": "fd00::2" })), "of one kind"),
        (usual, addresses(json!({ "a": "10.1.1.1", "b": "0.0.0.0" })), "cannot be copied between"),
    ] {
        refused(&seen, &create(on, &more), words);
    }
}

#[test]
fn a_copy_is_replaced_only_from_a_good_one() {
    let mut data = mirror(Good::Both, [Alone, InSync]);
    data.plan.bytes = 0;
    let replace = |node, on| verb("replace", &json!({ "node": node, "on": copy(on) }));
    let request = &replace("b", "c:vg1");
    let new = after(&seen(&data, &[1, 3]), request, "data");
    let copy = &new.plan.copies[1];
    assert_eq!(
        (copy.id, copy.origin, copy.address.to_string()),
        (71, Origin::Replaces(2), "10.0.0.3:7400".into())
    );
    assert_eq!((new.standing.good, new.plan.bytes), (only(1), 100 << 30));
    assert_eq!((&new.plan.copies[0], &new.reports[1]), (&data.plan.copies[0], &None));
    assert_ne!(new.plan.secret, data.plan.secret);
    refused(&seen(&data, &[2, 3]), request, "its node is down");
    refused(&seen(&data, &[1, 2]), &replace("b", "a:vg1"), "has the other copy");
    refused(&seen(&data, &[1, 2]), &replace("c", "c:vg1"), "has no copy");
    data.reports[1].as_mut().unwrap().primary = true;
    refused(&seen(&data, &[1, 2]), request, "is using disk");
    refused(&seen(&mirror(only(2), [Alone; 2]), &[1, 3]), request, "it is outdated");
}

#[test]
fn a_copy_is_chosen_only_where_that_is_needed_and_can_work() {
    let mut data = mirror(only(1), [Alone; 2]);
    let request = &verb("choose", &json!({ "keep": "b" }));
    let chosen = after(&seen(&data, &[2]), request, "data").standing;
    assert_eq!((chosen.good, chosen.choice, chosen.version), (only(2), Some(Choice::Made), 4));
    refused(&seen(&data, &[1, 2]), &verb("choose", &json!({ "keep": "a" })), "nothing to choose");
    refused(&seen(&data, &[1]), request, "its node is down");
    data.reports[0].as_mut().unwrap().primary = true;
    refused(&seen(&data, &[1, 2]), request, "node 'a' is using");
    data.reports[1].as_mut().unwrap().whole = false;
    refused(&seen(&data, &[2]), request, "overwritten a part");
    refused(&seen(&mirror(Good::Both, [InSync; 2]), &[1, 2]), request, "nothing to choose");

    let [mut differing, mut crashed] = [InSync, Alone].map(|state| mirror(Good::Both, [state; 2]));
    differing.reports[0].as_mut().unwrap().differing_bytes = 4096;
    let differing = seen(&differing, &[1, 2]);
    let repair = after(&differing, request, "data").standing;
    assert_eq!((repair.good, repair.choice, repair.repair), (only(2), None, true));
    crashed.reports[1].as_mut().unwrap().in_doubt = true;
    let mut restored = mirror(Good::New, [Alone; 2]);
    restored.standing.reset = true;
    let diverged = mirror(only(2), [Diverged; 2]);
    for (data, up) in [(diverged, &[1, 2][..]), (crashed, &[2]), (restored, &[2])] {
        let chosen = after(&seen(&data, up), request, "data").standing;
        assert_eq!(
            (chosen.good, chosen.choice, chosen.reset),
            (only(2), Some(Choice::Made), false)
        );
    }
}

#[test]
fn a_mirror_grows_and_is_compared_while_it_is_in_sync() {
    let well = seen(&mirror(Good::Both, [InSync; 2]), &[1, 2]);
    let grow = |gib: u64| verb("grow", &json!({ "bytes": gib << 30 }));
    let verify = &verb("verify", &json!({}));
    let grown = after(&well, &grow(200), "data").plan;
    assert_eq!((grown.bytes, grown.fill_bytes), (200 << 30, Some(200 << 30)));
    assert_eq!(after(&well, &grow(200), "data").unfilled_bytes(), Some(200 << 30));
    let compared = after(&well, verify, "data");
    assert_eq!(compared.plan.comparisons, 1);
    assert_eq!(after(&seen(&compared, &[1, 2]), verify, "data").plan.comparisons, 1);
    refused(&well, &grow(50), "cannot shrink");
    refused(&well, &verb("verify", &json!({ "disk": "date" })), "the mirrored disks are data");
    let syncing = seen(&mirror(only(1), [Sending, Receiving]), &[1, 2]);
    refused(&syncing, &grow(200), "only while it is in sync");
    refused(&syncing, verify, "only while it is in sync");
}

#[test]
fn the_wait_has_a_limit() {
    let well = seen(&mirror(Good::Both, [InSync; 2]), &[1, 2]);
    let wait = |seconds: u64| verb("set", &json!({ "wait_s": seconds }));
    assert_eq!([600, 0].map(|s| after(&well, &wait(s), "data").plan.wait_s), [Some(600), None]);
    refused(&well, &wait(u64::MAX), "too long");
    refused(&well, &verb("set", &json!({})), "nothing is set");
}
