//! Tests of the commands sent to a resource's monitor while the resource is online.

use wolfpack_database::Change;
use wolfpack_database::fixtures::plug_in;
use wolfpack_kinds::schema::{Traits, TypeSchema};
use wolfpack_types::checkpoints;
use wolfpack_types::objects::{Resource, ResourceType};
use wolfpack_types::resource_type::Origin;
use wolfpack_types::tree::{Transaction, TreeOp, TreeValue};

use super::*;

#[test]
fn a_copy_that_is_asked_for_is_made_where_the_resource_is_online() {
    let mut rig = Rig::online();
    let set = |name: &str| {
        let (key, value) = (checkpoints::key(rid(3)), TreeValue::Sz("word".into()));
        let ops = vec![TreeOp::SetValue { key, name: name.into(), value }];
        Update::Tree(Transaction { preconditions: Vec::new(), ops })
    };
    assert_eq!(rig.update(set(checkpoints::ASKED)), ["copy app"]);
    assert_eq!(rig.update(set(checkpoints::ANSWER)), [""; 0]);
    rig.update(want(Wanted::Offline));
    assert_eq!(rig.update(set(checkpoints::ASKED)), [""; 0]);
}

/// A plug-in that brings an address is for the cluster what an IP Address is.
#[test]
fn an_address_of_a_plug_in_is_given_once_and_announced_and_can_have_a_name() {
    let mut db = web(2);
    let kind = plug_in(&mut db, Traits { address: Some("ip".into()), ..Traits::default() });
    let of = |kind, name: &str, value: &str, made| {
        let properties = BTreeMap::from([(name.to_owned(), value.to_owned())]);
        Update::CreateResource(Resource { kind, properties, ..made })
    };
    apply(&mut db, of(kind, "ip", "10.0.0.9", resource(4, "floating", &[])));
    let other = of(kind, "ip", "10.0.0.9/32", resource(5, "other", &[]));
    let why = db.check(&other).unwrap_err().to_string();
    assert!(why.starts_with("address 10.0.0.9 is already used by resource 'floating'"), "{why}");
    let named = ResourceType::parse("network-name").unwrap();
    let name = |on: &[u128]| of(named, "name", "web.example.com", resource(6, "name", on));
    assert!(db.check(&name(&[3])).unwrap_err().to_string().contains("one of type 'ip-address'"));
    assert_eq!(db.check(&name(&[4])), Ok(()));
    apply(&mut db, name(&[4]));
    let spec = super::super::spec(&db, rid(6), |_| true).unwrap();
    assert_eq!(spec.properties["ip_addresses"], "10.0.0.9");

    db.resources_mut().get_mut(&rid(4)).unwrap().wanted = Wanted::Online;
    let mut rig = Rig::new(db);
    // That it failed elsewhere does not prove that nobody else has the address.
    let cause = Cause::ResourceFailed { resource: "floating".into() };
    let changes = assign(&mut rig.db, 1, me(), cause);
    let out = rig.feed(ResourceInput::Database(&changes));
    assert!(out.contains(&"probe+online floating".to_owned()), "{out:?}");
    rig.done(4, Ok(()));
    let out = rig.feed(ResourceInput::View);
    assert!(out.contains(&"announce floating".to_owned()), "{out:?}");
}

#[test]
fn other_properties_reach_a_type_that_may_take_them_over() {
    let mut db = web(2);
    let schema = TypeSchema {
        name: "ocf:test:Thing".into(),
        doc: "A thing.".into(),
        origin: Origin::Agent { agent: "test/Thing".into(), version: "1".into() },
        properties: Vec::new(),
        requires: Vec::new(),
        policy: Default::default(),
        runs_processes: true,
        separate_monitor: false,
        unique: Vec::new(),
        traits: Traits::default(),
    };
    apply(&mut db, Update::Tree(schema.registration()));
    let kind = ResourceType::parse(&schema.name).unwrap();
    db.resources_mut().get_mut(&rid(3)).unwrap().kind = kind;
    let mut rig = Rig::new(db);
    let changes = assign(&mut rig.db, 1, me(), Cause::Administrator);
    rig.feed(ResourceInput::Database(&changes));
    for id in [1, 2] {
        rig.done(id, Ok(()));
    }
    let changed = |rig: &mut Rig, value: &str| {
        let properties = &mut rig.db.resources_mut().get_mut(&rid(3)).unwrap().properties;
        properties.insert("fake".into(), value.into());
        rig.feed(ResourceInput::Database(&[Change::ResourceChanged(rid(3))]))
    };
    assert_eq!(changed(&mut rig, "early"), [""; 0], "it is not online yet");
    assert_eq!(rig.done(3, Ok(())), ["change app", "tell app online"]);
    assert_eq!(changed(&mut rig, "early"), [""; 0]);
    assert_eq!(changed(&mut rig, "late"), ["change app"]);
}
