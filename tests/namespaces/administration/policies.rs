//! The usual arrangements of `docs/policies.md` on four real nodes: each is set by the commands that the
//! page teaches, then a node loses its power, and the groups go where the page says.
//!
//! One cluster for all, since making one takes longer than a failover.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use anyhow::{Context, Result, ensure};
use wolfpack_admin::api::ClusterStatus;
use wolfpack_lab::lab::{Lab, LabOptions};
use wolfpack_lab::netns;
use wolfpack_lab::node::LabQuorum;
use wolfpack_types::objects::GroupState;

const PAGE: &str = include_str!("../../../docs/policies.md");
const ALL: [&str; 4] = ["a", "b", "c", "d"];

/// Groups and where they are.
type Places = [(&'static str, &'static str)];

struct Case {
    /// The heading of the page.
    policy: &'static str,
    /// Before the loss.
    on: &'static Places,
    lost: &'static str,
    /// After it; `?`: on any other node, drawn.
    then: &'static Places,
}

/// Node `a` leads and lives, so that what waits for a returned node waits once.
const CASES: [Case; 6] = [
    Case {
        policy: "Hot standby",
        on: &[("sales", "a"), ("stock", "b")],
        lost: "b",
        then: &[("sales", "a"), ("stock", "d")],
    },
    Case {
        policy: "Failover pairs",
        on: &[("sql1", "a"), ("sql2", "c")],
        lost: "c",
        then: &[("sql1", "a"), ("sql2", "d")],
    },
    Case {
        policy: "N+I",
        on: &[("crm", "a"), ("erp", "b"), ("hr", "c")],
        lost: "c",
        then: &[("crm", "a"), ("erp", "b"), ("hr", "d")],
    },
    Case {
        policy: "Failover ring",
        on: &[("one", "a"), ("two", "b"), ("three", "c"), ("four", "d")],
        lost: "c",
        then: &[("one", "a"), ("two", "b"), ("three", "d"), ("four", "d")],
    },
    Case {
        policy: "Random",
        on: &[("wiki", "c"), ("blog", "c")],
        lost: "c",
        then: &[("wiki", "?"), ("blog", "?")],
    },
    Case { policy: "Custom", on: &[("orders", "c")], lost: "c", then: &[("orders", "a")] },
];

/// The commands below a heading of the page.
fn commands(policy: &str) -> Vec<Vec<&'static str>> {
    let (_, section) = PAGE.split_once(&format!("**{policy}.**")).expect("the page has it");
    let section = section.split("\n**").next().unwrap_or_default();
    let block = section.split("```").nth(1).unwrap_or_default();
    let lines = block.lines().filter_map(|line| line.strip_prefix("wolfpack "));
    lines.map(|line| line.split_whitespace().collect()).collect()
}

/// Every group of the cases with one resource, as a text for 'config apply'.
fn configuration() -> String {
    let mut text = String::new();
    for group in CASES.iter().flat_map(|case| case.on).map(|(group, _)| group) {
        // As the page names them.
        let resource = match *group {
            "sales" | "stock" => format!("{group}-db"),
            _ => (*group).to_owned(),
        };
        let _ = writeln!(
            text,
            "[group.{group}]\n[resource.{resource}]\ngroup = \"{group}\"\n\
             type = \"generic-application\"\ncommand = \"/bin/sleep 1000000\""
        );
    }
    text
}

/// Where groups are online.
fn places(s: &ClusterStatus) -> BTreeMap<&str, &str> {
    let online = s.groups.iter().filter(|g| g.state == GroupState::Online);
    online.filter_map(|g| Some((g.name.as_str(), g.owner.as_deref()?))).collect()
}

fn wait_places(lab: &Lab, wanted: &Places, lost: &str) -> Result<()> {
    lab.wait_status("a", &format!("{wanted:?}"), |s| {
        let now = places(s);
        let there = |(group, node): &(&str, &str)| match (now.get(group), *node) {
            (Some(owner), "?") => *owner != lost,
            (owner, node) => owner == Some(&node),
        };
        wanted.iter().all(there).then_some(())
    })
}

fn play(lab: &mut Lab, case: &Case) -> Result<()> {
    for command in commands(case.policy) {
        lab.wolfpack("a", &command)?;
    }
    for (group, node) in case.on {
        // A group that was created on no possible owner moves before it starts.
        lab.wolfpack("a", &["group", "online", group, "--wait"])?;
        let status = lab.status("a")?;
        let there =
            status.groups.iter().find(|g| g.name == *group).and_then(|g| g.owner.as_deref());
        if there != Some(node) {
            lab.wolfpack("a", &["group", "move", group, "--to", node])?;
        }
    }
    wait_places(lab, case.on, "")?;
    lab.power_cut(case.lost)?;
    wait_places(lab, case.then, case.lost)?;
    let status = lab.status("a")?;
    for (group, _) in case.then.iter().filter(|(_, node)| *node == "?") {
        let why = status.groups.iter().find(|g| g.name == *group).map(|g| &g.decision);
        ensure!(format!("{why:?}").contains("at random"), "{group} was not drawn: {why:?}");
    }
    lab.power_on(case.lost)?;
    lab.wait_members(&ALL)?;
    // Else it counts as a node that comes and goes, and gets no groups for a while.
    lab.wolfpack("a", &["node", "resume", case.lost])?;
    Ok(())
}

fn all(lab: &mut Lab) -> Result<()> {
    for node in ALL {
        lab.start(node)?;
    }
    lab.wolfpack("a", &["cluster", "create", "demo"])?;
    lab.wait_members(&ALL)?;
    let leader = lab.wait_status("a", "a leader", |s| Some(s.view.as_ref()?.leader.clone()))?;
    if leader != "a" {
        lab.wolfpack("a", &["quorum", "move", "--to", "a"])?;
    }
    let file = lab.dir().join("groups.toml");
    std::fs::write(&file, configuration())?;
    lab.wolfpack("a", &["config", "apply", &file.display().to_string()])?;
    for case in &CASES {
        play(lab, case).with_context(|| format!("**{}.**", case.policy))?;
    }
    // Meanwhile the node that the standby stood in for has been up long enough.
    wait_places(lab, &[("stock", "b")], "").context("the standby becomes free again")
}

#[test]
fn each_arrangement_of_the_page_survives_the_loss_of_a_node() {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return;
    }
    let options = LabOptions { nodes: 4, quorum: LabQuorum::Majority, ..LabOptions::default() };
    let mut lab = Lab::new(options).unwrap();
    if let Err(e) = all(&mut lab) {
        panic!("docs/policies.md: {e:#}\n{}", lab.diagnosis());
    }
}

#[test]
fn every_arrangement_has_commands_but_the_default() {
    for case in &CASES {
        assert_eq!(commands(case.policy).is_empty(), case.policy == "Random", "{}", case.policy);
    }
}
