//! Tests of what the mirror commands write and what they reject.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use clap::Parser;
use wolfpack_types::NodeId;
use wolfpack_types::api::{AddressStatus, NodeState};
use wolfpack_types::mirror::CopyState::{Alone, Diverged, InSync, Receiving, Sending};
use wolfpack_types::mirror::{Choice, Good, Mirror, Origin, PLAN_VALUE, report_value, set};
use wolfpack_types::tree::{Precondition, Transaction, TreeOp};

use super::change::{self, Change};
use super::create::{Around, Fresh};
use super::mirror::{Seen, Stored};
use super::waiting::{Goal, hopeless};
use super::{DiskCommand, Failure};
use crate::args::{Args, Command};
use crate::fixtures::{mirror, node, shown, status};

fn only(n: u8) -> Good {
    Good::Only(NodeId::new(n).unwrap())
}

/// Nodes a, b and c, of which these are up.
fn seen(mirror: &Mirror, up: &[u8]) -> Seen {
    let mut status = status();
    let state = |n| if up.contains(&n) { NodeState::Up } else { NodeState::Down };
    status.nodes = (1..).zip(["a", "b", "c"]).map(|(n, name)| node(n, name, state(n))).collect();
    status.protocol = 2;
    let same_plan = Precondition::KeyExists { key: "the plan".into() };
    let same_names = Precondition::KeyExists { key: "the names".into() };
    Seen { status, all: vec![Stored { mirror: mirror.clone(), same_plan }], same_names }
}

fn asked(seen: &Seen, line: &str) -> Result<Transaction, String> {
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
    let around = Around { networks, disks: Vec::new() };
    let fresh = Fresh { secret: "ab".repeat(16), ids: [71, 72], wall_s: 9 };
    let args = Args::try_parse_from(format!("wolfpack disk {line}").split(' '));
    let Command::Disk(command) = args.map_err(|e| e.to_string())?.command else { panic!("{line}") };
    let done = match command {
        DiskCommand::Mirror(create) => create.transaction(seen, &around, fresh),
        DiskCommand::Change(Change::Replace(replace)) => replace.transaction(seen, &around, fresh),
        DiskCommand::Change(Change::Grow { name, size, .. }) => change::grow(seen, &name, size),
        DiskCommand::Change(Change::Verify { name, .. }) => {
            change::verify(seen, &name).map(|v| v.0)
        }
        DiskCommand::Change(Change::Choose { name, keep, .. }) => {
            change::choose(seen, &name, &keep, 9)
        }
        other => panic!("{other:?}"),
    };
    done.map_err(|Failure { what, advice, .. }| format!("{what}; {advice}"))
}

/// The mirror of this name after the command.
#[track_caller]
fn after(seen: &Seen, line: &str, name: &str) -> Mirror {
    let transaction = asked(seen, line).unwrap();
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
fn refused(seen: &Seen, line: &str, words: &str) {
    let why = asked(seen, line).expect_err(line);
    assert!(why.contains(words), "{line}: {why}");
}

#[test]
fn a_new_mirror_gets_what_is_free_on_the_internal_network() {
    let mut seen = seen(&mirror(Good::Both, [InSync; 2]), &[1, 2, 3]);
    let new = after(&seen, "mirror db --size 10000000 --on c:vg0,a:/srv/db.img", "db");
    assert_eq!((new.plan.minor, new.plan.bytes), (401, 10_002_432));
    assert_eq!(
        new.plan.copies.each_ref().map(|c| c.address.to_string()),
        ["10.0.0.3:7401", "10.0.0.1:7401"]
    );
    assert_eq!((new.standing.good, new.blank.as_deref()), (Good::New, Some("ext4")));
    let line = "mirror db --on a:/dev/sdb,b:/dev/sdb --adopt --addresses b=fd00::2,a=fd00::1";
    let old = after(&seen, line, "db");
    assert_eq!((old.plan.bytes, old.blank, old.plan.copies[1].origin), (0, None, Origin::Adopted));
    assert_eq!(old.plan.copies[0].address.to_string(), "[fd00::1]:7401");
    for (rest, words) in [
        ("data --size 1G --on a:vg0,b:vg0", "already exists"),
        ("naa.60 --size 1G --on a:vg0,b:vg0", "cannot be the name"),
        ("db --size 1G --on a:vg0,a:vg1", "on two nodes"),
        ("db --size 1G --on a:vg0,x:vg0", "the nodes are a, b, c"),
        ("db --on a:vg0,b:/dev/sdb", "need a size"),
        ("db --size 100 --on a:vg0,b:vg0", "from 8M"),
        ("db --size 100M --on a:vg0,b:vg0 --filesystem xfs", "300M"),
        ("db --on a:vg0,b:vg0 --adopt", "--adopt takes over the devices"),
        ("db --on a:/dev/vg0/wolfpack-data,c:/dev/sdb", "already used by disk 'data'"),
        ("db --size 1G --on a:vg0,c:vg0 --port 7400", "port 7400 on node 'a'"),
        ("db --size 1G --on a:vg0,b:vg0 --network x", "the networks are public, private"),
        ("db --size 1G --on a:vg0,b:vg0 --addresses a=10.1.1.1", "must name the two nodes"),
        ("db --size 1G --on a:vg0,b:vg0 --addresses a=10.1.1.1,b=fd00::2", "of one kind"),
    ] {
        refused(&seen, &format!("mirror {rest}"), words);
    }
    seen.status.protocol = 1;
    refused(&seen, "mirror db --size 1G --on a:vg0,b:vg0", "cluster upgrade");
}

#[test]
fn a_copy_is_replaced_only_from_a_good_one() {
    let mut data = mirror(Good::Both, [Alone, InSync]);
    data.plan.bytes = 0;
    let line = "replace data --node b --on c:vg1";
    let new = after(&seen(&data, &[1, 3]), line, "data");
    let copy = &new.plan.copies[1];
    assert_eq!(
        (copy.id, copy.origin, copy.address.to_string()),
        (71, Origin::Replaces(2), "10.0.0.3:7400".into())
    );
    assert_eq!((new.standing.good, new.plan.bytes), (only(1), 100 << 30));
    assert_eq!((&new.plan.copies[0], &new.reports[1]), (&data.plan.copies[0], &None));
    assert_ne!(new.plan.secret, data.plan.secret);
    refused(&seen(&data, &[2, 3]), line, "its node is down");
    refused(&seen(&data, &[1, 2]), "replace data --node b --on a:vg1", "has the other copy");
    refused(&seen(&data, &[1, 2]), "replace data --node c --on c:vg1", "has no copy");
    data.reports[1].as_mut().unwrap().primary = true;
    refused(&seen(&data, &[1, 2]), line, "is using disk");
    refused(&seen(&mirror(only(2), [Alone; 2]), &[1, 3]), line, "it is outdated");
}

#[test]
fn a_copy_is_chosen_only_where_that_is_needed_and_can_work() {
    let mut data = mirror(only(1), [Alone; 2]);
    let line = "choose data --keep b";
    let chosen = after(&seen(&data, &[2]), line, "data").standing;
    assert_eq!((chosen.good, chosen.choice, chosen.version), (only(2), Some(Choice::Made), 4));
    let told = change::unconfirmed(&shown(&data, &[2]), "b").advice;
    assert!(
        told.contains("overwritten: the copy on 'a'") && told.contains("only on 'a' since"),
        "{told}"
    );
    refused(&seen(&data, &[1, 2]), "choose data --keep a", "nothing to choose");
    refused(&seen(&data, &[1]), line, "its node is down");
    data.reports[0].as_mut().unwrap().primary = true;
    refused(&seen(&data, &[1, 2]), line, "node 'a' is using");
    data.reports[1].as_mut().unwrap().whole = false;
    refused(&seen(&data, &[2]), line, "overwritten a part");
    refused(&seen(&mirror(Good::Both, [InSync; 2]), &[1, 2]), line, "nothing to choose");
    let diverged = seen(&mirror(only(2), [Diverged; 2]), &[1, 2]);
    assert_eq!(after(&diverged, line, "data").standing.choice, Some(Choice::Made));
}

#[test]
fn a_mirror_grows_and_is_compared_while_it_is_in_sync() {
    let well = seen(&mirror(Good::Both, [InSync; 2]), &[1, 2]);
    assert_eq!(after(&well, "grow data --size 200G", "data").plan.bytes, 200 << 30);
    let compared = after(&well, "verify data", "data");
    assert_eq!(compared.plan.comparisons, 1);
    assert_eq!(after(&seen(&compared, &[1, 2]), "verify data", "data").plan.comparisons, 1);
    refused(&well, "grow data --size 50G", "cannot shrink");
    refused(&well, "verify date", "the mirrored disks are data");
    let syncing = seen(&mirror(only(1), [Sending, Receiving]), &[1, 2]);
    refused(&syncing, "grow data --size 200G", "only while it is in sync");
    refused(&syncing, "verify data", "only while it is in sync");
}

#[test]
fn trouble_and_silence_end_a_wait() {
    let mut data = mirror(Good::New, [Alone; 2]);
    let (soon, late) = (Duration::from_secs(1), Duration::from_secs(100));
    let ends = |data: &Mirror, waited, apart| {
        hopeless(Goal::Usable, &shown(data, &[1, 2]), waited, apart)
            .map(|f| f.what)
            .unwrap_or_default()
    };
    assert_eq!(ends(&data, late, soon), "");
    assert!(ends(&data, late, late).contains("do not reach each other"));
    data.reports[1] = None;
    assert_eq!(ends(&data, soon, soon), "");
    assert!(ends(&data, late, soon).contains("node 'b' has not reported"));
    data.reports[0].as_mut().unwrap().trouble = Some("no such volume group".into());
    assert_eq!(ends(&data, soon, soon), "disk 'data' on node 'a': no such volume group");
}
