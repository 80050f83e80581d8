//! Whole daemons without room for everything: the less important group makes it, and comes back; one
//! in maintenance stays with its lost node until an administrator says so.

use wolfpack_lab::lab::{Lab, LabOptions};
use wolfpack_lab::netns;
use wolfpack_lab::scenarios::Stage;
use wolfpack_types::objects::GroupState;

/// Waits until the group is so, on this node.
fn wait_group(lab: &Lab, asked: &str, group: &str, state: GroupState, on: &str) -> String {
    let what = format!("group {group} to be {state} on {on}");
    let found = lab.wait_status(asked, &what, |s| {
        let group = s.groups.iter().find(|g| g.name == group)?;
        let so = group.state == state && group.owner.as_deref() == Some(on);
        (so && group.moving_to.is_none()).then(|| group.because.clone())
    });
    found.unwrap()
}

#[test]
fn the_less_important_makes_room_and_who_is_worked_on_stays() {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return;
    }
    let mut say = |line: &str| eprintln!("{line}");
    let mut stage = Stage::new(LabOptions::default(), &mut say).unwrap();
    stage.make_empty_cluster().unwrap();
    for node in ["a", "b"] {
        stage.command("a", &["node", "set", node, "--capacity", "100"]).unwrap();
    }
    for (group, node, priority, weight) in
        [("shop", "a", "3000", "60"), ("test", "b", "1000", "60"), ("mail", "b", "2000", "10")]
    {
        stage.command("a", &["group", "create", group, "--preferred", node]).unwrap();
        stage.command("a", &["group", "set", group, "--priority", priority]).unwrap();
        let app = format!("{group}-app");
        let create =
            ["resource", "create", &app, "--group", group, "--type", "generic-application"];
        let create = [&create[..], &["--set", "command=/bin/sleep 100000"]].concat();
        stage.command("a", &create).unwrap();
        stage.command("a", &["resource", "set", &app, "--weight", weight]).unwrap();
        stage.command("a", &["group", "online", group, "--wait"]).unwrap();
    }
    let forecast = stage.command("b", &["what-if", "node-fails", "a"]).unwrap();
    assert!(forecast.contains("'test' would be OFFLINE until there is capacity"), "{forecast}");

    stage.lab.power_cut("a").unwrap();
    wait_group(&stage.lab, "b", "shop", GroupState::Online, "b");
    let why = wait_group(&stage.lab, "b", "test", GroupState::Offline, "b");
    assert!(why.contains("gives way to group 'shop'"), "{why}");
    let why = stage.command("b", &["why", "group", "test"]).unwrap();
    assert!(why.contains("gives way to group 'shop' of higher priority"), "{why}");
    stage.lab.power_on("a").unwrap();
    wait_group(&stage.lab, "b", "test", GroupState::Online, "a");
    stage.lab.wait_members(&["a", "b"]).unwrap();

    stage.command("b", &["group", "set", "shop", "--maintenance", "yes"]).unwrap();
    let status = stage.command("a", &["status"]).unwrap();
    let first = status.lines().find(|l| l.starts_with("WARNING") || l.starts_with("ERROR"));
    assert!(first.is_some_and(|l| l.contains("in maintenance: group 'shop'")), "{status}");
    stage.lab.power_cut("b").unwrap();
    // The other group of the lost node has found its place: so would this one have.
    wait_group(&stage.lab, "a", "mail", GroupState::Online, "a");
    let why = wait_group(&stage.lab, "a", "shop", GroupState::Offline, "b");
    assert!(why.contains("in maintenance"), "{why}");
    stage.command("a", &["group", "set", "shop", "--maintenance", "no"]).unwrap();
    wait_group(&stage.lab, "a", "shop", GroupState::Online, "a");
    wait_group(&stage.lab, "a", "test", GroupState::Offline, "a");
}
