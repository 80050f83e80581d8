//! Browser tests of the console against a mock cluster. `tests/namespaces/administration/console.rs` tests it against a
//! real one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use wolfpack_admin::api::{
    ClusterStatus, ErrorKind, ErrorReply, GroupStatus, Mistake, NodeState, QuorumExplanation,
    Reply, Request,
};
use wolfpack_admin::forecast::{Forecast, ForecastMove, Supposition};
use wolfpack_admin::mirror::{CopyState, Good};
use wolfpack_kinds as kinds;
use wolfpack_lab::browser::Browser;
use wolfpack_types::NodeId;
use wolfpack_types::caller::Right;
use wolfpack_types::objects::{GroupState, ResourceState};

use super::lab::Lab;
use crate::feed::tests::event;
use crate::fixtures;

/// What a message of an application may look like.
const HOSTILE: &str = "<img src=x onerror=\"document.title='taken'\"> exit code 1";

/// A cluster whose status the test changes.
#[derive(Clone)]
struct World(Arc<Mutex<ClusterStatus>>);

impl World {
    fn new() -> Self {
        let mut status = fixtures::status();
        status.resources[0].depends_on.clear();
        Self(Arc::new(Mutex::new(status)))
    }

    fn change(&self, change: impl FnOnce(&mut ClusterStatus)) {
        change(&mut self.0.lock().unwrap());
    }

    fn answer(&self, request: &Request) -> Reply {
        let mut s = self.0.lock().unwrap();
        match request {
            Request::ClusterStatus | Request::ClusterSummary => Reply::Cluster(Box::new(s.clone())),
            Request::NodeStatus => Reply::Nodes { nodes: s.nodes.clone() },
            Request::GroupStatus { group } => {
                let named = |name: &String| group.as_ref().is_none_or(|wanted| wanted == name);
                let groups = s.groups.iter().filter(|g| named(&g.name)).cloned().collect();
                Reply::Groups { groups }
            }
            Request::ResourceStatus { .. } => Reply::Resources { resources: s.resources.clone() },
            Request::ResourceTypeStatus { .. } => {
                let types = ["ip-address", "generic-application"]
                    .into_iter()
                    .filter_map(kinds::built_in)
                    .cloned();
                Reply::ResourceTypes { types: types.collect() }
            }
            Request::NetworkStatus { .. } => {
                Reply::Networks { networks: Vec::new(), delays: Default::default() }
            }
            Request::Events(_) => Reply::End,
            Request::TreeList { .. } => Reply::TreeKeys { keys: Vec::new(), more: false },
            Request::NetworkDriver | Request::TreeGet { .. } => {
                super::refusal(ErrorKind::Unknown, "there is none", "")
            }
            Request::DiskScan => Reply::LocalDisks { disks: Vec::new() },
            Request::QuorumExplain => Reply::Explanation(QuorumExplanation {
                quorum: s.quorum.clone(),
                lines: vec!["Any one of three may fail.".into()],
            }),
            Request::WhatIf(supposed) => Reply::Forecast(forecast(supposed)),
            Request::GroupMove { group, to, .. } => {
                let to = to.clone().unwrap_or_else(|| "b".to_owned());
                s.groups
                    .iter_mut()
                    .filter(|g| g.name == *group)
                    .for_each(|g| g.owner = Some(to.clone()));
                Reply::Done { seq: 8 }
            }
            Request::ConfigApply { changes, .. } => match &changes[1] {
                Request::ResourceCreate { properties, .. }
                    if !properties["address"].contains('/') =>
                {
                    let what = "property 'address' lacks its prefix".to_owned();
                    let error = ErrorReply::new(ErrorKind::Invalid, what, "");
                    Reply::Mistakes { mistakes: vec![Mistake { index: 1, error }] }
                }
                _ => Reply::Done { seq: 9 },
            },
            request if request.changes() => Reply::Done { seq: 8 },
            other => panic!("{other:?}"),
        }
    }
}

fn forecast(supposed: &Supposition) -> Forecast {
    let Supposition::GroupMoves { group, to } = supposed else {
        return Forecast { quorum_holds: true, ..Forecast::default() };
    };
    let decision = wolfpack_admin::forecast::DecisionStatus {
        because: "it is the best other node".into(),
        rejected: BTreeMap::new(),
    };
    let to = to.clone().unwrap_or_else(|| "b".into());
    let one =
        ForecastMove { group: group.clone(), from: Some("a".into()), to, online: true, decision };
    Forecast { quorum_holds: true, moves: vec![one], ..Forecast::default() }
}

/// Something has changed: every open page hears it.
fn news(lab: &Lab, number: u64) {
    lab.feed.add(event(1, number));
}

#[test]
#[ignore = "extended: needs a browser"]
fn a_person_logs_in_by_a_link_sees_a_loss_live_and_moves_a_group() {
    let Some(browser) = Browser::open() else { return };
    let world = World::new();
    let played = world.clone();
    let lab = Lab::new(move |request| played.answer(request));
    let link = format!("{}/console#login={}", lab.url(), Right::Operator);
    browser.go(&link);
    browser.shows("Everything is served");
    assert!(!browser.run("location.href").as_str().unwrap().contains("login"));

    // Nothing is loaded anew from here on.
    browser.run("window.here = 1");
    world.change(|s| s.nodes[1] = fixtures::node(2, "b", NodeState::Down));
    news(&lab, 1);
    browser.shows("Everything is served, but 'web' would stop if node a fails");
    browser.shows("Node 'b' is down");
    world.change(|s| {
        s.groups[0] = fixtures::group(GroupState::Failed);
        s.resources = vec![fixtures::resource(ResourceState::Failed, HOSTILE)];
    });
    news(&lab, 2);
    browser.shows("Group 'web' is not served");
    // What applications say is text.
    browser.shows(HOSTILE);
    assert_eq!(browser.run("document.querySelectorAll('main img').length"), 0);
    // A node without quorum does not know how the others are.
    world.change(|s| s.quorum = fixtures::quorum(false));
    news(&lab, 3);
    browser.shows("Node a has no quorum: it runs nothing");
    browser.shows("was on a");
    assert_eq!(browser.run("document.querySelectorAll('.act button').length"), 0);
    world.change(|s| *s = World::new().0.lock().unwrap().clone());
    news(&lab, 4);
    browser.shows("Everything is served");

    browser.click("[aria-label='Move, group web']");
    browser.shows("It goes from a to b: it is the best other node.");
    browser.shows("wolfpack group move web");
    browser.click("dialog button.main");
    browser.shows("Done: group 'web' to another node.");
    browser.click("dialog .end button");
    browser.until("document.querySelector('.groups .where').innerText.endsWith('b')");
    let moved = lab
        .calls()
        .into_iter()
        .find(|call| matches!(call.request, Request::GroupMove { .. }) && !call.dry_run);
    assert_eq!(moved.and_then(|call| call.caller).map(|caller| caller.user), Some("anna".into()));

    browser.offline(true);
    browser.shows("No answer from node a");
    browser.offline(false);
    browser.until("document.querySelector('.lost').hidden");
    assert_eq!(browser.run("window.here"), 1);

    // The link was good once.
    assert_eq!(browser.cookies(), 0);
    browser.run("localStorage.clear()");
    browser.go("about:blank");
    browser.go(&link);
    browser.shows("this link is used or too old");
}

#[test]
#[ignore = "extended: needs a browser"]
fn a_group_is_made_of_parts_that_are_checked_while_one_types() {
    let Some(browser) = Browser::open() else { return };
    let world = World::new();
    let played = world.clone();
    let lab = Lab::new(move |request| played.answer(request));
    let log_in = |right| {
        browser.go("about:blank");
        browser.go(&format!("{}/console#login={}", lab.url(), right));
        browser.shows("Everything is served");
    };
    log_in(Right::Administrator);
    browser.click("a[href='#/create']");
    browser.write("input[name=name]", "shop");
    browser.write("[name=network]", "public");
    browser.write("[name=command]", "/bin/true");
    browser.write("input[name=address]", "10.0.0.7");
    browser.shows("Property 'address' lacks its prefix");
    browser.write("input[name=address]", "/24");
    browser.shows("The cluster accepts this");
    browser.shows("wolfpack resource create shop-address --group shop --type ip-address");
    world.change(|s| {
        s.groups.push(GroupStatus { name: "shop".into(), ..fixtures::group(GroupState::Online) })
    });
    browser.click("form button.main");
    browser.until("location.hash === '#/group/shop'");

    // A setting is tried while one types, and set only if nobody else has changed it.
    browser.run("location.hash = '/group/web'");
    browser.click(".leaf[data-key=ip]");
    browser.click("[aria-label='Resource ip'] .row > button:nth-last-child(2)");
    browser.write("form [name=address]", "0");
    browser.shows("wolfpack resource set ip --set address=10.0.0.5/240");
    browser.shows("The cluster accepts this");
    browser.click("form button.main");
    browser.until("!document.querySelector('main form')");
    let set = lab.calls().into_iter().rev().find_map(|call| match call.request {
        Request::ResourceSet { set, expect, .. } if !call.dry_run => Some((set, expect)),
        _ => None,
    });
    let pair = |value: &str| BTreeMap::from([("address".to_owned(), value.to_owned())]);
    assert_eq!(set, Some((pair("10.0.0.5/240"), pair("10.0.0.5/24"))));

    browser.click("[aria-label=Account]");
    browser.click("#account button");
    browser.shows("Log in as a user of this node");

    // Who may not is told why, and what could be done.
    log_in(Right::Viewer);
    browser.click("[aria-label='Move, group web']");
    browser.shows("You have the right viewer; this needs operator.");
    browser.shows("wolfpack group move web");
    let asked = lab.asked();
    assert!(!asked.iter().any(|request| matches!(request, Request::GroupMove { .. })));
    assert!(asked.iter().any(|request| matches!(request, Request::GroupOnline { .. })));
}

#[test]
#[ignore = "extended: needs a browser"]
fn a_mirror_shows_which_copies_can_serve() {
    let Some(browser) = Browser::open() else { return };
    let world = World::new();
    let played = world.clone();
    let lab = Lab::new(move |request| played.answer(request));
    browser.go(&format!("{}/console#login={}", lab.url(), Right::Viewer));
    browser.shows("Everything is served");
    let only_a = Good::Only(NodeId::new(1).unwrap());
    let mut behind = fixtures::mirror(only_a, [CopyState::Sending, CopyState::Receiving]);
    for report in behind.reports.iter_mut().flatten() {
        (report.differing_bytes, report.bytes_per_s) = (31 << 30, 90 << 20);
    }
    let both = |good, state| fixtures::mirror(good, [state; 2]);
    let on_a = "Only the copy on a can serve.";
    let steps = [
        (
            both(Good::Both, CopyState::InSync),
            &[1, 2][..],
            ["in sync", "The copies on a and b can serve."],
        ),
        (both(only_a, CopyState::Alone), &[1], ["only one copy is good", on_a]),
        (behind, &[1, 2], ["31.0 GiB to go (6 minutes)", on_a]),
        (
            both(only_a, CopyState::Alone),
            &[2],
            ["no up-to-date copy is available", "No copy can serve."],
        ),
    ];
    for (number, (mirror, up, texts)) in (1..).zip(steps) {
        world.change(|s| s.mirrors = vec![fixtures::shown(&mirror, up)]);
        news(&lab, number);
        for text in texts {
            let line = "document.querySelector('[data-key=\"mirror data\"]')?.innerText";
            browser.until(&format!("{line}.toLowerCase().includes({text:?}.toLowerCase())"));
        }
    }
    // The narrowest window of each layout.
    for width in [360, 721, 941] {
        browser.window(width, "light");
        let beyond = "document.documentElement.scrollWidth - document.documentElement.clientWidth";
        assert_eq!(browser.run(beyond), 0, "pixels beyond a window of {width}");
    }
}
