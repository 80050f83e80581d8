//! Tests of setting properties by name: accepted values, refused values, and concurrent changes by
//! two administrators.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_admin::api::Request;
use wolfpack_database::Database;
use wolfpack_database::fixtures::{
    apply, apply_at, assign, gid, group, instance, node, resource, rid, web,
};
use wolfpack_types::event::Cause;
use wolfpack_types::objects::{Resource, ResourceState, Wanted};
use wolfpack_types::policy::{Decision, Failback, RestartAction};
use wolfpack_types::update::{Refusal, Update};

use super::translate;

fn pairs(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|&(k, v)| (k.into(), v.into())).collect()
}

fn group_set(name: &str, set: &[(&str, &str)], expect: &[(&str, &str)]) -> Request {
    Request::GroupSet { group: name.into(), set: pairs(set), expect: pairs(expect) }
}

fn resource_set(set: &[(&str, &str)]) -> Request {
    Request::ResourceSet { resource: "app".into(), set: pairs(set), expect: pairs(&[]) }
}

fn update(db: &Database, request: &Request) -> Update {
    translate(db, &BTreeSet::new(), request, 1).unwrap().expect("an update")
}

fn refusal(db: &mut Database, request: &Request) -> String {
    let update = update(db, request);
    db.check(&update).unwrap_err().to_string()
}

#[test]
fn properties_take_effect_and_read_as_they_were_written() {
    let mut db = web(3);
    apply(&mut db, Update::CreateGroup(group(2, "db")));
    let values = [
        ("preferred", "n3,n1"),
        ("priority", "0"),
        ("failover_threshold", "7"),
        ("failover_period_hours", "1"),
        ("failback", "22-6"),
        ("anti_affinity", "heavy,sql"),
        ("after", "db"),
        ("start_wait_s", "60"),
        ("maintenance", "yes"),
    ];
    let asked = update(&db, &group_set("web", &values, &[]));
    assert_eq!(db.check(&asked), Ok(()));
    apply(&mut db, asked);
    let web = &db.groups()[&gid(1)];
    assert_eq!(web.policy.preferred, [node(3), node(1)]);
    assert_eq!(web.policy.failback, Failback::Window { from: 22, to: 6 });
    let mut shown = db.group_properties(web);
    shown.retain(|name, _| values.iter().any(|(set, _)| set == name));
    assert_eq!(shown, pairs(&values));

    let asked = update(
        &db,
        &resource_set(&[
            ("possible_owners", "n2"),
            ("restart_action", "1"),
            ("retry_period_ms", "never"),
            ("directory", "/srv"),
        ]),
    );
    assert_eq!(db.check(&asked), Ok(()));
    apply(&mut db, asked);
    let app = &db.resources()[&rid(3)];
    assert_eq!(app.placing.possible_owners, [node(2)].into());
    assert_eq!(app.policy.restart_action, RestartAction::Restart);
    assert_eq!((app.policy.retry_period_ms, &*app.properties["directory"]), (0, "/srv"));

    let set = pairs(&[("site", "north"), ("capacity", "40"), ("maintenance", "yes")]);
    let asked = Request::NodeSet { node: "n2".into(), set: set.clone(), expect: pairs(&[]) };
    let asked = update(&db, &asked);
    apply(&mut db, asked);
    assert_eq!(Database::node_properties(&db.nodes()[&node(2)]), set);
    // What was changed is in the rows, and so in every copy.
    assert_eq!(Database::from_snapshot(&db.snapshot()).unwrap().digest(), db.digest());
}

#[test]
fn of_two_administrators_who_change_the_same_one_is_told_both_values() {
    let mut db = web(2);
    let first = update(&db, &group_set("web", &[("priority", "3000")], &[]));
    let second = update(&db, &group_set("web", &[("priority", "1000")], &[]));
    let other = update(&db, &group_set("web", &[("failback", "immediate")], &[]));
    apply(&mut db, first.clone());
    let refused = apply_at(&mut db, 1, second).outcome.unwrap_err();
    assert!(matches!(refused, Refusal::Precondition { .. }));
    assert_eq!(
        refused.to_string(),
        "nothing was changed: 'priority' of group 'web' is '3000', and '2000' (to become '1000') \
         was expected"
    );
    apply(&mut db, other);
    apply(&mut db, first);
    let expected = group_set("web", &[("priority", "1000")], &[("failback", "prevent")]);
    let refused = refusal(&mut db, &expected);
    assert!(refused.contains("'failback' of group 'web' is 'immediate'"), "{refused}");
}

#[test]
fn what_makes_no_sense_is_refused_in_words() {
    let mut db = web(2);
    apply(&mut db, Update::CreateGroup(group(2, "db")));
    let after = update(&db, &group_set("db", &[("after", "web")], &[]));
    apply(&mut db, after);
    for (set, why) in [
        (("priority", "4000"), "priority cannot be '4000': expected a number from 0 to 3000"),
        (("preferred", "n1,n9"), "node 'n9' does not exist"),
        (("preferred", "n1,n1"), "node 'n1' is listed twice"),
        (("failback", "25-3"), "hours of local time"),
        (("after", "web"), "that is a cycle: web after web"),
        (("after", "db"), "that is a cycle: web after db after web"),
        (("after", "nothing"), "group 'nothing' does not exist"),
        (("anti_affinity", "a b"), "separated by commas"),
        (("maintenance", "perhaps"), "expected 'yes' or 'no'"),
        (
            ("colour", "red"),
            "a group has no such property; its properties are: after, anti_affinity",
        ),
    ] {
        let refused = refusal(&mut db, &group_set("web", &[set], &[]));
        assert!(refused.contains(why), "{set:?}: {refused}");
    }
    for (set, why) in [
        (("is_alive_ms", "1"), "expected a number from 100 to 86400000"),
        (("colour", "red"), "has no property 'colour'"),
        (("command", ""), "needs the property 'command'"),
        (("possible_owners", "n7"), "node 'n7' does not exist"),
    ] {
        let refused = refusal(&mut db, &resource_set(&[set]));
        assert!(refused.contains(why), "{set:?}: {refused}");
    }
}

#[test]
fn dependencies_change_without_cycles_and_without_stopping_what_runs() {
    let mut db = web(2);
    assign(&mut db, 1, instance(1, 1), Cause::Administrator);
    let asked = update(&db, &resource_set(&[("depends_on", "disk|ip")]));
    apply(&mut db, asked);
    let app = &db.resources()[&rid(3)];
    assert_eq!((app.depends_on.len(), &app.any_of), (2, &vec![vec![rid(1), rid(2)]]));
    assert_eq!(db.dependencies(app), ["disk|ip"]);
    let of = |resource: &str, on: &str| Request::ResourceSet {
        resource: resource.into(),
        set: pairs(&[("depends_on", on)]),
        expect: pairs(&[]),
    };
    let refused = refusal(&mut db, &of("disk", "app"));
    assert!(refused.contains("that is a cycle: disk needs app needs disk"), "{refused}");
    assert!(refusal(&mut db, &of("disk", "disk")).contains("a cycle: disk needs disk"));
    assert!(refusal(&mut db, &of("disk", "dsk")).contains("did you mean 'disk'?"));
    assert!(refusal(&mut db, &of("app", "ip,ip")).contains("listed twice"));
    apply(&mut db, Update::CreateGroup(group(2, "db")));
    apply(&mut db, Update::CreateResource(Resource { group: gid(2), ..resource(9, "sql", &[]) }));
    assert!(refusal(&mut db, &of("app", "sql")).contains("'sql' is in another group"));
    // It runs, and what it is to depend on does not.
    apply(&mut db, Update::CreateResource(Resource { group: gid(2), ..resource(8, "lake", &[]) }));
    assign(&mut db, 2, instance(1, 1), Cause::Administrator);
    let online = |resource| Update::ResourceState {
        resource,
        by: instance(1, 1),
        state: ResourceState::Online,
        why: String::new(),
        condition: Default::default(),
    };
    db.apply_volatile(&online(rid(9)));
    let refused = refusal(&mut db, &of("sql", "lake"));
    assert!(refused.contains("'sql' is online and would have to stop"), "{refused}");
    db.apply_volatile(&online(rid(8)));
    let asked = update(&db, &of("sql", "lake"));
    assert_eq!(db.check(&asked), Ok(()));
}

#[test]
fn groups_and_resources_get_other_names() {
    let mut db = web(2);
    assign(&mut db, 1, instance(1, 1), Cause::Administrator);
    apply(&mut db, Update::CreateGroup(group(2, "db")));
    let group = |from: &str, to: &str| Request::GroupRename { group: from.into(), to: to.into() };
    let resource =
        |from: &str, to: &str| Request::ResourceRename { resource: from.into(), to: to.into() };
    for asked in [group("web", "www"), resource("app", "site")] {
        let asked = update(&db, &asked);
        assert_eq!(db.check(&asked), Ok(()));
        apply(&mut db, asked);
    }
    assert_eq!(db.group_by_name("www").unwrap().id, gid(1));
    assert_eq!(db.resource_by_name("site").unwrap().id, rid(3));
    assert!(db.group_by_name("web").is_err() && db.resource_by_name("app").is_err());
    assert_eq!(Database::from_snapshot(&db.snapshot()).unwrap().digest(), db.digest());
    assert!(refusal(&mut db, &group("www", "db")).contains("group 'db' already exists"));
    assert!(refusal(&mut db, &group("www", "a b")).contains("'a b' cannot name"));
    // A disk that is in use is known to the machine by its names.
    let (state, why) = (ResourceState::Online, String::new());
    db.apply_volatile(&Update::ResourceState {
        resource: rid(1),
        by: instance(1, 1),
        state,
        why,
        condition: Default::default(),
    });
    assert!(refusal(&mut db, &resource("disk", "data")).contains("take it offline first"));
    assert!(refusal(&mut db, &group("www", "web")).contains("take it offline first"));
    assert!(db.check(&update(&db.clone(), &resource("site", "app"))).is_ok());
}

#[test]
fn the_limit_of_failbacks_is_a_property_that_goes_with_its_group() {
    let mut db = web(2);
    apply(&mut db, Update::CreateGroup(group(2, "db")));
    let limit = |value| group_set("db", &[("failback_limit", value)], &[]);
    for bad in ["0", "51", "often"] {
        assert!(refusal(&mut db, &limit(bad)).contains("a number from 1 to 50"), "{bad}");
    }
    let (first, second) = (update(&db, &limit("5")), update(&db, &limit("7")));
    apply(&mut db, first);
    assert!(matches!(db.check(&second), Err(Refusal::Precondition { .. })));
    let shown =
        |db: &Database, id| db.group_properties(&db.groups()[&gid(id)])["failback_limit"].clone();
    assert_eq!((shown(&db, 1), shown(&db, 2)), ("3".into(), "5".into()));
    let deleted = update(&db, &Request::GroupDelete { group: "db".into() });
    apply(&mut db, deleted);
    assert!(!db.is_key(&format!("Policies/{}", gid(2))));
}

#[test]
fn resources_change_their_group_together_offline_and_on_one_node() {
    let mut db = web(2);
    apply(&mut db, Update::CreateGroup(group(2, "db")));
    apply(&mut db, Update::CreateResource(resource(9, "alone", &[])));
    let to = |group: &str| Request::ResourceMove { resource: "ip".into(), group: group.into() };
    assign(&mut db, 1, instance(1, 1), Cause::Administrator);
    assign(&mut db, 2, instance(1, 2), Cause::Administrator);
    assert!(refusal(&mut db, &to("web")).contains("is already in group 'web'"));
    assert!(refusal(&mut db, &to("db")).contains("not on the same node"), "another life");
    assign(&mut db, 2, instance(1, 1), Cause::Administrator);
    let offline = update(&db, &Request::GroupOffline { group: "web".into() });
    apply(&mut db, offline);
    for state in [ResourceState::Online, ResourceState::Failed, ResourceState::Offline] {
        let (by, why) = (instance(1, 1), String::new());
        db.apply_volatile(&Update::ResourceState {
            resource: rid(3),
            by,
            state,
            why,
            condition: Default::default(),
        });
        let asked = update(&db, &to("db"));
        assert_eq!(db.check(&asked).is_ok(), state == ResourceState::Offline, "{state}");
    }
    let asked = update(&db, &to("db"));
    // What comes between the request and its place in the log.
    let (cause, decision) = (Cause::Administrator, Decision::default());
    let moves = Update::MoveGroup { group: gid(2), to: node(2), cause, decision };
    for meanwhile in [moves, Update::CreateResource(resource(8, "late", &[3]))] {
        let mut db = db.clone();
        apply(&mut db, meanwhile);
        assert!(apply_at(&mut db, 0, asked.clone()).outcome.is_err());
    }
    apply(&mut db, asked);
    let names = |group| db.resources_in(gid(group)).map(|r| &*r.name).collect::<Vec<_>>();
    assert_eq!((names(1), names(2)), (vec!["alone"], vec!["disk", "ip", "app"]));
    assert!(db.resources_in(gid(2)).all(|r| r.wanted == Wanted::Offline));
    assert_eq!(Database::from_snapshot(&db.snapshot()).unwrap().digest(), db.digest());
}
