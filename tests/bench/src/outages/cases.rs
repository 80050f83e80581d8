//! Wolfpack's cases. Each begins with node a as the leader, and as the owner of a group with a disk, an
//! address and an application.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use wolfpack_lab::clock::now_us;
use wolfpack_lab::lab::LabOptions;
use wolfpack_lab::network::Wire;
use wolfpack_lab::node::LabQuorum;
use wolfpack_lab::released::{self, FIFTH};
use wolfpack_lab::routed;
use wolfpack_lab::scenarios::{GROUP, Stage};
use wolfpack_types::event::EventKind;
use wolfpack_types::times::Profile;

type Play = fn(&mut Stage<'_>) -> Result<f64>;

pub(super) struct Case {
    pub(super) name: &'static str,
    nodes: u8,
    quorum: LabQuorum,
    profile: Profile,
    /// Node a runs the last release.
    mixed: bool,
    /// The nodes are behind a router, and the group has no disk.
    routed: bool,
    play: Play,
}

const fn case(name: &'static str, play: Play) -> Case {
    Case {
        name,
        nodes: 2,
        quorum: LabQuorum::NodeAndDisk,
        profile: Profile::Standard,
        mixed: false,
        routed: false,
        play,
    }
}

pub(super) const ALL: [Case; 14] = [
    case("two nodes and a witness disk", plain),
    case("two nodes and a witness machine", witness_machine),
    Case { nodes: 3, quorum: LabQuorum::Majority, ..case("three nodes", plain) },
    Case { profile: Profile::Fast, ..case("profile fast", plain) },
    Case {
        nodes: 3,
        quorum: LabQuorum::Majority,
        profile: Profile::Turbo,
        ..case("three nodes, tuned: profile turbo", plain)
    },
    case("the owner is unplugged, but reaches the witness disk", unplugged),
    case("the standby is lost", |stage| lose_standby(stage, "a", "b")),
    case("the standby is lost, and was the leader", |stage| lose_standby(stage, "b", "a")),
    case("the other node has just joined", |stage| after_return(stage, false)),
    case("about a second after the other node rejoined", |stage| after_return(stage, true)),
    Case { nodes: 3, ..case("the second of three nodes, with a witness", second_failure) },
    case("a resource cannot be held", not_held),
    Case { mixed: true, ..case("during a rolling upgrade", plain) },
    Case { routed: true, ..case("a routed address, by BGP", by_bgp) },
];

impl Case {
    pub(super) fn can_run(&self) -> Result<()> {
        if self.mixed { released::packages(FIFTH).map(drop) } else { Ok(()) }
    }

    /// Milliseconds without an answer.
    pub(super) fn outage(&self, programs: &Path) -> Result<f64> {
        let Self { nodes, quorum, profile, .. } = *self;
        let options = LabOptions {
            nodes,
            quorum,
            profile,
            binaries: Some(programs.to_owned()),
            ..LabOptions::default()
        };
        let mut say = |_: &str| {};
        let mut stage = Stage::new(options, &mut say)?;
        if self.mixed {
            let former = released::programs(FIFTH, &stage.lab.dir().join("released"))?;
            stage.lab.nodes[0].install(&former);
        }
        if self.routed {
            routed::create(&mut stage, routed::ADDRESS)
        } else {
            stage.make_cluster()
        }?;
        let ms = (self.play)(&mut stage).with_context(|| stage.keep_logs("bench"))?;
        stage.lab.check_watchers()?;
        Ok(ms)
    }
}

/// Cuts a node's power, and returns the longest gap between two answers until `serves` is steady.
fn cut(stage: &mut Stage<'_>, lost: &str, serves: &str) -> Result<f64> {
    let begun = stage.lab.client.newest().context("the client has had no answer")?.at_us;
    stage.lab.power_cut(lost)?;
    stage.wait_event(serves, "view", begun, |e| matches!(e, EventKind::ViewInstalled { .. }))?;
    stage.wait_moved(serves, now_us())?;
    longest_gap(stage, begun)
}

fn longest_gap(stage: &Stage<'_>, begun: u64) -> Result<f64> {
    let answers = stage.lab.client.answers_since(begun);
    let gap = answers.windows(2).map(|pair| pair[1].at_us.saturating_sub(pair[0].at_us)).max();
    Ok(Duration::from_micros(gap.context("the client has had no answer")?).as_secs_f64() * 1000.0)
}

fn plain(stage: &mut Stage<'_>) -> Result<f64> {
    stage.rest();
    cut(stage, "a", "b")
}

fn unplugged(stage: &mut Stage<'_>) -> Result<f64> {
    stage.rest();
    let begun = stage.lab.client.newest().context("the client has had no answer")?.at_us;
    for wire in [Wire::Private, Wire::Public] {
        stage.lab.switch.cable("a", wire, false)?;
    }
    stage.wait_moved("b", now_us())?;
    longest_gap(stage, begun)
}

fn witness_machine(stage: &mut Stage<'_>) -> Result<f64> {
    let _witness = crate::witness::appoint(stage, Duration::ZERO)?;
    plain(stage)
}

fn lose_standby(stage: &mut Stage<'_>, owner: &str, standby: &str) -> Result<f64> {
    // Otherwise the lead would follow the group.
    stage.command("a", &["quorum", "move", "--to", "a"])?;
    if owner != "a" {
        stage.move_group(owner)?;
    }
    stage.rest();
    cut(stage, standby, owner)
}

fn after_return(stage: &mut Stage<'_>, settled: bool) -> Result<f64> {
    plain(stage)?;
    // Node b's own start must not be what it is waited for.
    stage.let_pass(Duration::from_secs(2));
    stage.lab.power_on("a")?;
    stage.lab.wait_status("a", "its return", |s| {
        s.view.as_ref().filter(|v| !settled || !v.witness_in).map(drop)
    })?;
    cut(stage, "b", "a")
}

/// The second loss follows as soon as the quorum can survive it.
fn second_failure(stage: &mut Stage<'_>) -> Result<f64> {
    stage.lab.wolfpack("a", &["quorum", "set", "--dynamic", "yes"])?;
    stage.lab.wait_members(&stage.names())?;
    plain(stage)?;
    stage.lab.wait_status("c", "votes for one more loss", |s| {
        s.quorum.critical.is_empty().then_some(())
    })?;
    cut(stage, "b", "c")
}

fn not_held(stage: &mut Stage<'_>) -> Result<f64> {
    stage.lab.wolfpack("a", &["group", "offline", GROUP, "--wait"])?;
    stage.lab.wolfpack("a", &["resource", "set", "site", "--hold", "no"])?;
    stage.lab.wolfpack("a", &["group", "online", GROUP, "--wait"])?;
    stage.wait_steady("a")?;
    cut(stage, "a", "b")
}

fn by_bgp(stage: &mut Stage<'_>) -> Result<f64> {
    let _birds = routed::announce_by_bgp(&stage.lab)?;
    stage.command("a", &["group", "online", GROUP, "--wait"])?;
    stage.lab.wait_answer("a", now_us())?;
    stage.rest();
    let begun = stage.lab.client.newest().context("the client has had no answer")?.at_us;
    stage.lab.power_cut("a")?;
    stage.lab.wait_answer("b", now_us())?;
    longest_gap(stage, begun)
}
