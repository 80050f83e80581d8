//! Tests of failover from a lost node whose work may outlive its lease: which proof suffices for
//! which kind of work.

use std::collections::BTreeMap;

use wolfpack_database::Database;
use wolfpack_database::fixtures::{
    apply, assign, cluster, gid, group, instance, node, plug_in, resource, rid,
};
use wolfpack_kinds::properties::outside;
use wolfpack_kinds::schema::Traits;
use wolfpack_types::event::{Cause, Proof};
use wolfpack_types::objects::{Group, Resource, ResourceType, Wanted};
use wolfpack_types::tree::{Transaction, TreeOp, TreeValue};
use wolfpack_types::update::{Object, PropertyChange, Update};

use super::tests::{NOW, Scene};

fn agent(name: &str) -> Resource {
    let kind = ResourceType::parse(name).unwrap();
    Resource { kind, wanted: Wanted::Online, ..resource(1, "guest", &[]) }
}

fn application(command: &str) -> Resource {
    let kind = ResourceType::parse("generic-application").unwrap();
    let properties = [("command".to_owned(), command.to_owned())].into();
    Resource { kind, properties, wanted: Wanted::Online, ..resource(1, "guest", &[]) }
}

/// Group 1 with this resource, online on node 1.
fn running(resource: Resource) -> Database {
    let mut db = cluster(3);
    apply(&mut db, Update::CreateGroup(Group { wanted: Wanted::Online, ..group(1, "vm") }));
    apply(&mut db, Update::CreateResource(resource));
    assign(&mut db, 1, instance(1, 1), Cause::Created);
    db
}

fn say(db: &mut Database, key: &str, by: u8, value: TreeValue) {
    let (key, name) = (key.to_owned(), by.to_string());
    let ops = vec![TreeOp::CreateKey { key: key.clone() }, TreeOp::SetValue { key, name, value }];
    apply(db, Update::Tree(Transaction { preconditions: vec![], ops }));
}

/// Whether the group moves when node 1 is lost, its lease is over, and that much is proven.
fn moves(db: &Database, proof: Option<Proof>) -> bool {
    let mut scene = Scene::new(db.clone(), &[(2, 1), (3, 1)]);
    scene.not_before.insert(node(1), NOW);
    scene.dead.extend(proof.map(|proof| (instance(1, 1), proof)));
    let plan = scene.plan(NOW);
    let waits = BTreeMap::from([(gid(1), instance(1, 1))]);
    assert_eq!(plan.updates.is_empty(), plan.unproven == waits, "moved, or said to wait: {plan:?}");
    assert!(plan.updates.len() == 1 || plan.lost.contains(&instance(1, 1)), "agents may help");
    !plan.updates.is_empty()
}

#[test]
fn a_virtual_machine_leaves_a_lost_node_only_on_proof() {
    let mut db = running(agent("ocf:heartbeat:VirtualDomain"));
    assert!(!moves(&db, None), "its lease is over, and libvirt runs the machine on");
    for proof in [Proof::AllTerminated, Proof::Exit, Proof::Fenced] {
        assert!(moves(&db, Some(proof)), "{proof}");
    }
    // A watchdog resets the machine unless the guard comes to its end; that of a former instance does not count.
    say(&mut db, "Watchdogs", 1, TreeValue::Qword(0));
    assert!(!moves(&db, None));
    assert_eq!(db.would_wait(gid(1), instance(1, 1)).unwrap().name, "guest");
    say(&mut db, "Watchdogs", 1, TreeValue::Qword(1));
    assert!(moves(&db, None));
    assert!(db.would_wait(gid(1), instance(1, 1)).is_none());
}

#[test]
fn that_a_client_has_ended_proves_nothing_of_its_container() {
    let mut db = running(application("docker run nginx"));
    say(&mut db, "Watchdogs", 1, TreeValue::Qword(1));
    assert!(!moves(&db, None) && !moves(&db, Some(Proof::AllTerminated)));
    assert!(moves(&db, Some(Proof::Fenced)));
    // A fencing agent of another node would prove it; that of the node itself would not.
    say(&mut db, "Fencing", 1, TreeValue::MultiSz(vec!["1".into()]));
    assert!(db.would_wait(gid(1), instance(1, 1)).is_some());
    say(&mut db, "Fencing", 2, TreeValue::MultiSz(vec!["1".into(), "3".into()]));
    assert!(db.would_wait(gid(1), instance(1, 1)).is_none());
}

/// The guard cannot call its functions, so only the end of the machine ends what it had another daemon do.
#[test]
fn a_plug_in_can_say_that_its_work_is_outside() {
    for (runs_outside, needs_proof) in [(true, true), (false, false)] {
        let mut db = running(application("/bin/true"));
        let kind = plug_in(&mut db, Traits { runs_outside, ..Traits::default() });
        apply(&mut db, Update::DeleteResource(rid(1)));
        let wanted = Wanted::Online;
        let made = Resource { kind, wanted, properties: BTreeMap::new(), ..resource(2, "x", &[]) };
        apply(&mut db, Update::CreateResource(made));
        say(&mut db, "Watchdogs", 1, TreeValue::Qword(1));
        for proof in [None, Some(Proof::AllTerminated)] {
            assert_eq!(moves(&db, proof), !needs_proof, "{proof:?}");
        }
        assert!(moves(&db, Some(Proof::Fenced)));
    }
}

/// Where the group goes when node 1 is back as a new instance.
fn after_a_restart(db: &Database) -> Option<Update> {
    let mut scene = Scene::new(db.clone(), &[(1, 2), (2, 1), (3, 1)]);
    scene.not_before.insert(node(1), NOW);
    let mut plan = scene.plan(NOW);
    assert_eq!(plan.updates.is_empty(), plan.unproven.contains_key(&gid(1)), "{plan:?}");
    plan.updates.pop()
}

#[test]
fn only_the_node_that_was_back_finds_the_container_that_went_on() {
    let goes = |update| match update {
        Some(Update::AssignOwner { owner, .. }) => Some(owner),
        _ => None,
    };
    let mut db = running(application("docker run nginx"));
    // It was on its way when the node was lost.
    let (to, cause) = (node(2), Cause::Administrator);
    apply(&mut db, Update::MoveGroup { group: gid(1), to, cause, decision: Default::default() });
    assert_eq!(goes(after_a_restart(&db)), Some(instance(1, 2)));
    apply(&mut db, Update::SetNodePaused { node: node(1), paused: true, drain: false });
    assert_eq!(goes(after_a_restart(&db)), None);
    // Its agent ends a virtual machine before the node comes back.
    let mut db = running(agent("ocf:heartbeat:VirtualDomain"));
    apply(&mut db, Update::SetNodePaused { node: node(1), paused: true, drain: false });
    assert!(goes(after_a_restart(&db)).is_some_and(|owner| owner.node != node(1)));
}

#[test]
fn what_runs_below_the_guard_needs_no_proof() {
    assert!(moves(&running(application("/usr/sbin/nginx -g 'daemon off;'")), None));
    assert!(moves(&running(agent("ocf:heartbeat:Dummy")), None));
}

#[test]
fn what_only_its_own_program_stops_waits_for_proof_until_a_person_has_decided() {
    for kind in ["generic-script", "ocf:acme:erp", "ocf:heartbeat:Filesystem"] {
        let mut db = running(agent(kind));
        assert!(!moves(&db, None), "{kind}");
        assert!(db.would_wait(gid(1), instance(1, 1)).is_some(), "{kind}");
        assert!(moves(&db, Some(Proof::AllTerminated)), "{kind}");
        say(&mut db, "Watchdogs", 1, TreeValue::Qword(1));
        assert!(moves(&db, None), "{kind}");
    }
    for (kind, name, value) in [
        ("generic-script", outside::NAME, "false"),
        ("generic-script", "may_be_held", "true"),
        ("ocf:heartbeat:Filesystem", outside::NAME, "false"),
        ("ocf:heartbeat:Filesystem", "options", "ro"),
    ] {
        let properties = [(name.into(), value.into())].into();
        assert!(moves(&running(Resource { properties, ..agent(kind) }), None), "{kind} {name}");
    }
}

#[test]
fn the_gate_of_a_disk_stops_the_kernel_and_no_script() {
    for (kind, is_fenced) in [("ocf:heartbeat:Filesystem", true), ("generic-script", false)] {
        let properties = [("disk".into(), "data".into())].into();
        let mut db = running(Resource { properties, ..agent("physical-disk") });
        let user = Resource { kind: agent(kind).kind, ..resource(2, "user", &[1]) };
        apply(&mut db, Update::CreateResource(user));
        assert_eq!(db.would_wait(gid(1), instance(1, 1)).is_none(), is_fenced, "{kind}");
    }
}

#[test]
fn an_administrator_who_takes_the_node_out_says_that_it_is_off() {
    let mut db = running(agent("ocf:heartbeat:VirtualDomain"));
    apply(&mut db, Update::EvictNode { node: node(1) });
    assert!(moves(&db, None));
}

#[test]
fn a_request_after_the_loss_proves_nothing_of_what_runs() {
    let mut db = running(agent("ocf:heartbeat:VirtualDomain"));
    apply(&mut db, Update::SetResourceWanted { resource: rid(1), wanted: Wanted::Offline });
    assert!(!moves(&db, None));
    apply(&mut db, Update::SetGroupWanted { group: gid(1), wanted: Wanted::Offline });
    assert!(!moves(&db, None));
    assert!(moves(&db, Some(Proof::Exit)));
}

#[test]
fn a_service_that_has_ended_proves_nothing_of_what_its_former_instance_left() {
    let mut db = running(application("docker run nginx"));
    assert!(moves(&db, Some(Proof::Exit)));
    assign(&mut db, 1, instance(1, 1), Cause::OwnerRestarted { node: node(1) });
    assert_eq!(db.strays(gid(1)).collect::<Vec<_>>(), [rid(1)]);
    assert!(!moves(&db, Some(Proof::Exit)));
    assert!(moves(&db, Some(Proof::Fenced)));
}

#[test]
fn a_client_of_a_daemon_is_refused_unless_it_is_marked() {
    let new = |command: &str| Resource {
        wanted: Wanted::Offline,
        ..Resource { id: rid(2), name: "new".into(), ..application(command) }
    };
    let marked = |value: &str| {
        let mut made = new("docker run nginx");
        made.properties.insert(outside::NAME.into(), value.into());
        Update::CreateResource(made)
    };
    let mut db = running(application("docker run nginx"));
    let why = db.check(&Update::CreateResource(new("docker run nginx"))).unwrap_err().to_string();
    assert!(why.contains("ocf:heartbeat:docker") && why.contains("runs_outside=true"), "{why}");
    assert_eq!(db.check(&marked("true")), Ok(()));
    assert_eq!(db.check(&marked("false")), Ok(()));
    assert!(db.check(&marked("maybe")).unwrap_err().to_string().contains("true or false"));
    // One that is there stays as it is, until its command is changed.
    let set = |name: &str, was: &str, value: &str| Update::SetProperties {
        object: Object::Resource(rid(1)),
        changes: vec![PropertyChange { name: name.into(), was: was.into(), value: value.into() }],
    };
    assert_eq!(db.check(&set("directory", "", "/srv")), Ok(()));
    assert!(db.check(&set("command", "docker run nginx", "docker run apache")).is_err());
}
