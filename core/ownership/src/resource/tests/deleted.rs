//! Tests that DNS names are removed when their resources are deleted.

use wolfpack_types::objects::{Resource, ResourceType};

use super::*;

fn make(id: u128, kind: &str, properties: &[(&str, &str)], on: &[u128]) -> Update {
    let kind = ResourceType::parse(kind).unwrap();
    let properties = properties.iter().map(|&(k, v)| (k.into(), v.into())).collect();
    Update::CreateResource(Resource { kind, properties, ..resource(id, &format!("r{id}"), on) })
}

fn name(id: u128) -> Update {
    make(id, "network-name", &[("name", "web.example.com")], &[1])
}

/// What follows from an update, where this node owns a group with an address and a name.
fn forgotten(update: Update) -> Vec<String> {
    let mut db = cluster(2);
    let address = make(1, "ip-address", &[("address", "10.0.0.5/24"), ("network", "n")], &[]);
    let made = [Update::CreateGroup(group(1, "web")), address, name(2)];
    for update in made {
        apply(&mut db, update);
    }
    let mut rig = Rig::new(db);
    let changes = assign(&mut rig.db, 1, me(), Cause::Administrator);
    let mut out = rig.feed(ResourceInput::Database(&changes));
    out.extend(rig.update(update));
    out.extend(rig.pass(60_000));
    out.retain(|act| act.starts_with("forget"));
    out
}

#[test]
fn a_deleted_name_is_taken_back_once_unless_another_resource_has_it() {
    let delete = |id| Update::DeleteResource(rid(id));
    let both = Update::Batch(vec![delete(2), delete(1)]);
    assert_eq!(forgotten(both), ["forget web.example.com at 10.0.0.5"]);
    assert_eq!(forgotten(Update::Batch(vec![delete(2), name(3)])), [""; 0]);
}
