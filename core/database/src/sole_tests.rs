//! Tests that an exclusive item is granted to only one resource, however it is spelled.

use std::collections::BTreeMap;

use wolfpack_kinds as kinds;
use wolfpack_kinds::schema::{Traits, optional};
use wolfpack_types::disks::{Disk, DiskId, DiskSpec};
use wolfpack_types::objects::{OBJECTS_MAX, Resource, ResourceType};
use wolfpack_types::register::Exclusion;
use wolfpack_types::tree::Transaction;
use wolfpack_types::update::{Object, PropertyChange, Refusal, Update};

use super::{Database, work};
use crate::fixtures::{apply, apply_at, cluster, gid, group, resource, rid};

const PLACE: &str = "iscsi://10.0.0.9:3260/iqn.2026-11.test:data/1";

/// Groups `sales` (1) and `stock` (2), and the disk 'data'.
fn with_disk() -> Database {
    let mut db = cluster(2);
    apply(&mut db, Update::CreateGroup(group(1, "sales")));
    apply(&mut db, Update::CreateGroup(group(2, "stock")));
    let disk = Disk {
        name: "data".into(),
        spec: DiskSpec::parse(PLACE).unwrap(),
        id: DiskId::parse("naa.6001405").unwrap(),
        exclusion: Exclusion::Persistent,
        lets_pass: Vec::new(),
        proven_by: vec!["n1".into(), "n2".into()],
        bytes: 1 << 30,
        block_size: 512,
        model: "disk".into(),
    };
    apply(&mut db, Update::Tree(Transaction { preconditions: Vec::new(), ops: disk.to_tree() }));
    db
}

fn with(id: u128, in_group: u128, kind: &str, properties: &[(&str, &str)]) -> Update {
    let kind = ResourceType::parse(kind).unwrap();
    let properties: BTreeMap<String, String> =
        properties.iter().map(|&(k, v)| (k.into(), v.into())).collect();
    let made = resource(id, &format!("r{id}"), &[]);
    Update::CreateResource(Resource { kind, properties, group: gid(in_group), ..made })
}

fn set(id: u128, name: &str, was: &str, value: &str) -> Update {
    let changes = vec![PropertyChange { name: name.into(), was: was.into(), value: value.into() }];
    Update::SetProperties { object: Object::Resource(rid(id)), changes }
}

fn refused(db: &mut Database, update: &Update) -> String {
    let Err(Refusal::Invalid(why)) = db.check(update) else { panic!("{update:?} is let pass") };
    why
}

#[test]
fn a_disk_is_given_once_by_whatever_name() {
    let disk = |id, group, text| with(id, group, "physical-disk", &[("disk", text)]);
    let short = PLACE.replace(":3260", "");
    let ways = ["data", PLACE, &short, "naa.6001405", "/dev/disk/by-id/wwn-0x6001405"];
    for first in ways {
        let mut db = with_disk();
        assert_eq!(db.check(&disk(1, 1, first)), Ok(()));
        apply(&mut db, disk(1, 1, first));
        for second in ways {
            let why = refused(&mut db, &disk(2, 2, second));
            assert!(why.ends_with("is already used by resource 'r1' in group 'sales'"), "{why}");
        }
        assert_eq!(db.check(&disk(2, 2, "naa.6001406")), Ok(()));
    }
    let mut db = with_disk();
    apply(&mut db, disk(1, 1, "data"));
    let why = refused(&mut db, &disk(2, 2, "data"));
    assert_eq!(why, "disk 'data' is already used by resource 'r1' in group 'sales'");
    // When the disk is not the cluster's any more, the name stands for nothing else.
    apply(&mut db, Update::DeleteResource(rid(1)));
    assert_eq!(db.check(&disk(2, 2, PLACE)), Ok(()));
}

type Properties = &'static [(&'static str, &'static str)];

#[test]
fn addresses_units_names_and_mount_points_are_given_once() {
    const NETWORK: (&str, &str) = ("network", "public");
    let cases: [(&str, [Properties; 3]); 4] = [
        (
            "ip-address",
            [
                &[("address", "10.0.0.5/24"), NETWORK],
                &[("address", "10.0.0.5/16"), NETWORK],
                &[("address", "10.0.0.6/24"), NETWORK],
            ],
        ),
        (
            "generic-service",
            [&[("unit", "nginx")], &[("unit", "nginx.service")], &[("unit", "nginx2")]],
        ),
        (
            "network-name",
            [
                &[("name", "web.example.com")],
                &[("name", "WEB.example.com.")],
                // Inside and outside a name may mean different addresses.
                &[("name", "web.example.com"), ("dns_server", "10.0.0.53")],
            ],
        ),
        (
            "physical-disk",
            [
                &[("disk", "naa.61"), ("mount_point", "/srv/a")],
                &[("disk", "naa.62"), ("mount_point", "/srv/a")],
                &[("disk", "naa.62"), ("mount_point", "/srv/b")],
            ],
        ),
    ];
    for (kind, [first, same, other]) in cases {
        let mut db = with_disk();
        apply(&mut db, with(1, 1, kind, first));
        let denied = db.granted(&with(2, 2, kind, same)).unwrap_err().to_string();
        assert!(denied.ends_with("is already used by resource 'r1' in group 'sales'"), "{denied}");
        assert_eq!(db.granted(&with(2, 2, kind, other)), Ok(()), "{kind}");
    }
}

#[test]
fn what_an_agent_calls_unique_is_given_once() {
    let kind = "ocf:heartbeat:IPaddr2";
    let mut schema = kinds::built_in("ip-address").unwrap().clone();
    (schema.name, schema.requires) = (kind.into(), Vec::new());
    schema.origin = wolfpack_types::resource_type::Origin::Agent {
        agent: "heartbeat/IPaddr2".into(),
        version: "1".into(),
    };
    schema.properties = ["ip", "port", "nic"].map(|name| optional(name, "", None)).into();
    schema.traits = Traits::default();
    schema.unique = vec![vec!["ip".into(), "port".into()]];
    let mut db = with_disk();
    let mut registration = schema.registration();
    registration.ops.push(schema.unique_value());
    // The index is the same whichever comes first, and is made anew from a snapshot.
    apply(&mut db, with(1, 1, kind, &[("ip", "10.0.0.5"), ("nic", "eth0")]));
    apply(&mut db, Update::Tree(registration));
    let mut db = Database::from_snapshot(&db.snapshot()).unwrap();
    assert_eq!(db.type_by_name(kind).unwrap().1, &schema);
    let why = refused(&mut db, &with(2, 2, kind, &[("ip", "10.0.0.5")]));
    let want =
        "'ip=10.0.0.5' (unique for type 'ocf:heartbeat:IPaddr2') is already used by resource 'r1'";
    assert!(why.contains(want), "{why}");
    assert_eq!(db.check(&with(2, 2, kind, &[("ip", "10.0.0.5"), ("port", "80")])), Ok(()));
    assert_eq!(db.check(&with(2, 2, kind, &[("nic", "eth0")])), Ok(()));
    apply(&mut db, with(2, 2, kind, &[("ip", "10.0.0.5")]));
    assert_eq!(db.rivals(rid(2)).count(), 0, "what is there already goes on");
}

#[test]
fn two_resources_can_change_places_in_one_update_and_not_both_have_one() {
    let mut db = with_disk();
    let ip = |id, address| {
        let properties = [("address", address), ("network", "public")];
        with(id, 1 + id % 2, "ip-address", &properties)
    };
    let (a, b) = ("10.0.0.5/24", "10.0.0.6/24");
    apply(&mut db, ip(1, a));
    apply(&mut db, ip(2, b));
    assert!(refused(&mut db, &set(2, "address", b, a)).contains("resource 'r1'"));
    let swapped = Update::Batch(vec![set(1, "address", a, b), set(2, "address", b, a)]);
    assert_eq!(db.check(&swapped), Ok(()));
    let both = Update::Batch(vec![set(1, "address", a, "10.0.0.7/24"), ip(3, "10.0.0.7/24")]);
    assert!(refused(&mut db, &both).contains("address 10.0.0.7 is already used by resource 'r1'"));
}

#[test]
fn what_an_earlier_release_gave_twice_loads_and_its_other_properties_can_be_set() {
    let mut db = with_disk();
    let disk = |id| with(id, id, "physical-disk", &[("disk", "data")]);
    apply(&mut db, disk(1));
    // As every node applies it, whatever a locker of today would say.
    assert_eq!(apply_at(&mut db, 0, disk(2)).outcome, Ok(()));
    let mut db = Database::from_snapshot(&db.snapshot()).unwrap();
    assert_eq!(db.check(&set(2, "weight", "0", "3")), Ok(()));
    let rivals: Vec<_> = db.rivals(rid(2)).map(|rival| rival.by.id).collect();
    assert_eq!(rivals, [rid(1)]);
    assert_eq!(db.check(&Update::DeleteResource(rid(2))), Ok(()));
}

#[test]
fn one_more_address_costs_the_same_among_thousands() {
    let ip = |n: u128| {
        let address = format!("10.{}.{}.9/8", n >> 8, n & 255);
        with(n, 1, "ip-address", &[("address", &address), ("network", "public")])
    };
    let work_with = |count: usize| {
        let mut db = with_disk();
        (0..count as u128).for_each(|n| drop(apply(&mut db, ip(n))));
        work::of(|| db.check(&ip(count as u128))).0
    };
    assert_eq!(work_with(10), work_with(OBJECTS_MAX / 8));
}
