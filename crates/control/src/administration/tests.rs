//! Tests of the translation from requests to updates, and of refusal messages.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_admin::api::{ErrorKind, Request};
use wolfpack_database::Database;
use wolfpack_database::fixtures::{
    apply, assign, cluster, gid, instance, node, preferred, rid, web,
};
use wolfpack_types::NodeId;
use wolfpack_types::condition::Condition;
use wolfpack_types::event::Cause;
use wolfpack_types::objects::{ResourceState, ResourceType, Wanted};
use wolfpack_types::update::{Refusal, Update};

use super::{refused, translate};

fn up() -> BTreeSet<NodeId> {
    [node(1), node(2), node(3)].into()
}

fn update(db: &Database, request: &Request) -> Update {
    translate(db, &up(), request, 77).unwrap().expect("an update")
}

fn error(db: &Database, request: &Request) -> (ErrorKind, String) {
    let e = translate(db, &up(), request, 77).unwrap_err();
    (e.kind, e.to_string())
}

fn set(id: u128, wanted: Wanted) -> Update {
    Update::SetResourceWanted { resource: rid(id), wanted }
}

fn set_group(wanted: Wanted) -> Update {
    Update::SetGroupWanted { group: gid(1), wanted }
}

fn create(resource: &str, kind: &str, depends_on: &[&str]) -> Request {
    Request::ResourceCreate {
        resource: resource.into(),
        group: "web".into(),
        kind: kind.into(),
        properties: BTreeMap::from([("command".into(), "/bin/true".into())]),
        depends_on: depends_on.iter().map(|&d| d.into()).collect(),
    }
}

#[test]
fn objects_are_created_with_their_names_resolved() {
    let mut db = cluster(3);
    let preferred = vec!["n3".into(), "n1".into()];
    let made = update(&db, &Request::GroupCreate { group: "web".into(), preferred, every: None });
    let Update::CreateGroup(group) = &made else { panic!("{made:?}") };
    assert_eq!((group.id, &group.policy.preferred), (gid(77), &vec![node(3), node(1)]));
    assert_eq!(group.wanted, Wanted::Offline);
    assert_eq!(db.check(&made), Ok(()));

    db = web(3);
    let made = update(&db, &create("site", "generic-application", &["ip", "disk"]));
    let Update::CreateResource(resource) = &made else { panic!("{made:?}") };
    assert_eq!((resource.id, resource.group), (rid(77), gid(1)));
    assert_eq!(resource.depends_on, [rid(2), rid(1)]);
    assert_eq!(resource.kind, ResourceType::parse("generic-application").unwrap());
    assert_eq!(resource.wanted, Wanted::Offline, "until it is brought online");
    assert_eq!(db.check(&made), Ok(()));
}

#[test]
fn a_group_is_brought_online_with_all_that_is_in_it() {
    let mut db = web(2);
    let online = Request::GroupOnline { group: "web".into() };
    assert_eq!(update(&db, &online), set_group(Wanted::Online));
    apply(&mut db, set(2, Wanted::Offline));
    assert_eq!(
        update(&db, &online),
        Update::Batch(vec![set_group(Wanted::Online), set(2, Wanted::Online)])
    );
    let offline = Request::GroupOffline { group: "web".into() };
    assert_eq!(update(&db, &offline), set_group(Wanted::Offline));
}

#[test]
fn a_resource_is_brought_online_with_all_it_depends_on() {
    let mut db = web(2);
    let online = |name: &str| Request::ResourceOnline { resource: name.into() };
    assert_eq!(update(&db, &online("ip")), set(2, Wanted::Online));
    let app = Update::Batch([1, 2, 3].map(|id| set(id, Wanted::Online)).to_vec());
    assert_eq!(update(&db, &online("app")), app);
    // In a group that is offline nothing else comes up with it.
    apply(&mut db, set_group(Wanted::Offline));
    let alone = vec![
        set(1, Wanted::Offline),
        set(3, Wanted::Offline),
        set_group(Wanted::Online),
        set(2, Wanted::Online),
    ];
    assert_eq!(update(&db, &online("ip")), Update::Batch(alone.clone()));
    assert_eq!(db.check(&Update::Batch(alone)), Ok(()));
    let offline = Request::ResourceOffline { resource: "ip".into() };
    assert_eq!(update(&db, &offline), set(2, Wanted::Offline));
    let fail = Request::ResourceFail { resource: "ip".into() };
    assert_eq!(update(&db, &fail), Update::FailResource(rid(2)));
}

#[test]
fn deletions_name_what_goes() {
    let db = web(2);
    let group = Request::GroupDelete { group: "web".into() };
    assert_eq!(update(&db, &group), Update::DeleteGroup(gid(1)));
    let resource = Request::ResourceDelete { resource: "app".into(), force: false };
    assert_eq!(update(&db, &resource), Update::DeleteResource(rid(3)));
}

#[test]
fn what_has_failed_is_deleted_by_one_command() {
    let mut db = web(2);
    assign(&mut db, 1, instance(1, 1), Cause::Created);
    let mut fails = |why: &str, not_ended| {
        let (resource, by, why) = (rid(3), instance(1, 1), why.to_owned());
        let state = ResourceState::Failed;
        db.apply_volatile(&Update::ResourceState {
            resource,
            by,
            state,
            why,
            condition: Condition { not_ended, ..Condition::default() },
        });
        db.clone()
    };
    let delete = |force| Request::ResourceDelete { resource: "app".into(), force };
    let mut failed = fails("no such program", false);
    let why = "resource 'app' failed (no such program), and the group stays".to_owned();
    failed.groups_mut().get_mut(&gid(1)).unwrap().failed = Some(why);
    let wanted = update(&failed, &delete(false));
    assert_eq!(failed.check(&wanted), Ok(()), "{wanted:?}");
    apply(&mut failed, wanted);
    assert!(!failed.resources().contains_key(&rid(3)));
    assert_eq!(failed.groups()[&gid(1)].failed, None, "the group goes on without it");
    // Something of it may still run.
    let mut left = fails("it cannot be ended: the disk is full", true);
    let (kind, text) = error(&left, &delete(false));
    assert_eq!(kind, ErrorKind::Busy);
    assert!(text.contains("the disk is full") && text.contains("--force"), "{text}");
    let wanted = update(&left, &delete(true));
    assert_eq!(left.check(&wanted), Ok(()));
}

#[test]
fn a_group_moves_to_the_best_node_or_the_named_one() {
    let mut db = web(3);
    let go = |to: Option<&str>| Request::GroupMove {
        group: "web".into(),
        to: to.map(Into::into),
        force: false,
    };
    let moved = |to| (gid(1), node(to));
    let update = |db: &Database, request: &Request| match update(db, request) {
        Update::MoveGroup { group, to, cause: Cause::Administrator, .. } => (group, to),
        other => panic!("{other:?}"),
    };
    assert_eq!(
        error(&db, &go(None)),
        (ErrorKind::Busy, "group 'web' has no owner yet; try again".into())
    );
    assign(&mut db, 1, instance(1, 1), Cause::Created);
    assert_eq!(update(&db, &go(Some("n2"))), moved(2));
    db.groups_mut().get_mut(&gid(1)).unwrap().policy = preferred(&[1, 3, 2]);
    assert_eq!(update(&db, &go(None)), moved(3), "the highest that is not the owner");
    let alone: BTreeSet<_> = [node(1)].into();
    let nowhere = translate(&db, &alone, &go(None), 1).unwrap_err();
    assert_eq!(
        nowhere.to_string(),
        "no other node can take group 'web' (n2: it is down; n3: it is down)"
    );
    let down = translate(&db, &alone, &go(Some("n2")), 1).unwrap_err();
    assert!(down.to_string().contains("node 'n2' cannot take group 'web': it is down"));
    let stay = db.check(&super::tests::update(&db, &go(Some("n1")))).unwrap_err();
    assert_eq!(stay.to_string(), "group 'web' is already on node 'n1'");
}

#[test]
fn what_cannot_be_understood_is_refused_with_advice() {
    let db = web(2);
    assert_eq!(
        error(&db, &Request::GroupOnline { group: "wep".into() }),
        (ErrorKind::Unknown, "group 'wep' does not exist; did you mean 'web'?".into())
    );
    assert_eq!(
        error(&db, &Request::GroupOnline { group: "database".into() }).1,
        "group 'database' does not exist; existing: web; 'wolfpack group list' lists them all"
    );
    let (kind, text) = error(&db, &create("x", "ip-adress", &[]));
    assert_eq!(kind, ErrorKind::Unknown);
    assert!(
        text.starts_with("resource type 'ip-adress' does not exist; did you mean 'ip-address'?")
    );
    let (kind, text) = error(&db, &create("x", "ip-address", &["x"]));
    assert_eq!(kind, ErrorKind::Invalid);
    assert!(text.contains("that is a cycle"));
    let (_, text) = error(&db, &create("x", "ip-address", &["dissk"]));
    assert!(text.contains("did you mean 'disk'?"));
    let (kind, text) = error(&Database::default(), &Request::GroupOnline { group: "web".into() });
    assert_eq!(kind, ErrorKind::Unknown);
    assert_eq!(text, "there is no cluster yet; create it with 'wolfpack cluster create NAME'");
}

#[test]
fn questions_are_no_updates() {
    let db = web(2);
    for request in [
        Request::ClusterStatus,
        Request::QuorumShow,
        Request::ClusterCreate { name: "pack".into(), overwrite: false },
    ] {
        assert_eq!(translate(&db, &up(), &request, 1), Ok(None));
    }
}

#[test]
fn the_functional_level_is_nobodys_to_set() {
    use wolfpack_types::tree::{Transaction, TreeOp, TreeValue};
    let db = web(2);
    let apply = |op| {
        let transaction = Transaction { preconditions: vec![], ops: vec![op] };
        translate(&db, &up(), &Request::TreeApply { transaction }, 1).is_ok()
    };
    let set = |name: &str| {
        let (key, name) = ("Cluster".to_owned(), name.to_owned());
        TreeOp::SetValue { key, name, value: TreeValue::Dword(2) }
    };
    assert!(apply(set("Owner")));
    assert!(!apply(set("FunctionalLevel")));
    assert!(!apply(TreeOp::DeleteKey { key: "Cluster".into(), subkeys: true }));
}

#[test]
fn refusals_have_their_kinds() {
    let no_quorum = refused(&Refusal::NoQuorum("1 of 3 votes".into()));
    assert_eq!(no_quorum.kind, ErrorKind::NoQuorum);
    assert_eq!(
        no_quorum.to_string(),
        "no quorum: 1 of 3 votes; 'wolfpack quorum show' shows what is missing"
    );
    assert_eq!(refused(&Refusal::Regrouping).kind, ErrorKind::Busy);
    let exists = refused(&Refusal::Exists { what: "group".into(), name: "web".into() });
    assert_eq!(exists.kind, ErrorKind::Exists);
    assert_eq!(
        exists.to_string(),
        "group 'web' already exists; choose another name, or delete that group first"
    );
}

#[test]
fn a_registered_type_checks_its_resources_and_cannot_be_lost_under_them() {
    use wolfpack_kinds::schema::{Traits, TypeSchema, ValueKind, required, typed};
    use wolfpack_types::objects::Policy;
    use wolfpack_types::resource_type::Origin;
    let schema = TypeSchema {
        name: "acme".into(),
        doc: "A program.".into(),
        origin: Origin::Library { file: "acme.so".into(), version: "1".into() },
        properties: vec![
            required("command", "What."),
            typed("port", ValueKind::Integer { min: 1, max: 9 }, false, Some("5"), "Where."),
        ],
        requires: vec!["physical-disk".into()],
        policy: Policy { is_alive_ms: 7_000, ..Policy::default() },
        runs_processes: false,
        separate_monitor: true,
        unique: Vec::new(),
        traits: Traits::default(),
    };
    let add = |schema: TypeSchema| Request::ResourceTypeAdd { schema: Box::new(schema) };
    let mut db = web(2);
    let (kind, text) = error(&db, &create("site", "acme", &["disk"]));
    assert_eq!(kind, ErrorKind::Unknown);
    assert!(text.contains("resource type 'acme' does not exist"), "{text}");
    let registration = update(&db, &add(schema.clone()));
    assert_eq!(db.check(&registration), Ok(()));
    apply(&mut db, registration);
    assert_eq!(db.resource_types().last(), Some(&schema));
    // What it requires, and what it takes.
    let made = update(&db, &create("site", "acme", &["ip"]));
    let why = db.check(&made).unwrap_err().to_string();
    assert!(why.contains("must depend on one of type 'physical-disk'"), "{why}");
    let made = update(&db, &create("site", "acme", &["disk"]));
    assert_eq!(db.check(&made), Ok(()));
    let Update::CreateResource(mut resource) = made.clone() else { panic!("{made:?}") };
    assert_eq!(resource.policy.is_alive_ms, 7_000, "the type's own default");
    resource.properties.insert("port".into(), "0".into());
    let why = db.check(&Update::CreateResource(resource)).unwrap_err().to_string();
    assert!(why.contains("property 'port': '0' is outside 1 to 9"), "{why}");
    apply(&mut db, made);
    // Neither removed nor replaced by what its resource does not fit.
    let remove = Request::ResourceTypeRemove { kind: "acme".into() };
    assert_eq!(error(&db, &remove).0, ErrorKind::Busy);
    let mut other = schema.clone();
    other.properties.push(required("more", "More."));
    assert!(error(&db, &add(other)).1.contains("'site' exists and does not match it"));
    apply(&mut db, Update::DeleteResource(rid(77)));
    let removal = update(&db, &remove);
    apply(&mut db, removal);
    assert!(db.type_by_name("acme").is_err());
    // Built-in ones are what they are.
    let built_in = TypeSchema { name: "ip-address".into(), ..schema.clone() };
    assert!(error(&db, &add(built_in)).1.contains("is built in"));
    let traits = Traits { runs_outside: true, ..Traits::default() };
    let special = TypeSchema { traits, ..schema.clone() };
    let registration = update(&db, &add(special.clone()));
    apply(&mut db, registration);
    assert_eq!(db.type_by_name("acme").unwrap().1, &special);
    let remove = Request::ResourceTypeRemove { kind: "ip-address".into() };
    assert!(error(&db, &remove).1.contains("is built in"));
}

#[test]
fn values_are_kept_in_one_form_however_they_were_typed() {
    let mut db = web(2);
    let properties = [("address", " 10.77.0.61/255.255.255.0 "), ("network", "public")];
    let made = Request::ResourceCreate {
        resource: "second".into(),
        group: "web".into(),
        kind: "ip-address".into(),
        properties: properties.map(|(name, value)| (name.into(), value.into())).into(),
        depends_on: Vec::new(),
    };
    let made = update(&db, &made);
    let Update::CreateResource(resource) = &made else { panic!("{made:?}") };
    assert_eq!(resource.properties["address"], "10.77.0.61/24");
    apply(&mut db, made);

    let typed = [("maintenance", "YES"), ("restart_delay_ms", "2 s"), ("network", " public")];
    let changed = update(
        &db,
        &Request::ResourceSet {
            resource: "second".into(),
            set: typed.map(|(name, value)| (name.into(), value.into())).into(),
            expect: BTreeMap::new(),
        },
    );
    let Update::SetProperties { changes, .. } = &changed else { panic!("{changed:?}") };
    let values: Vec<&str> = changes.iter().map(|c| c.value.as_str()).collect();
    assert_eq!(values, ["yes", "public", "2000"]);
}
