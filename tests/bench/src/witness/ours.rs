//! Wolfpack's side: whole daemons with the profile `standard`, a data disk, an address and an application.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use wolfpack_lab::far::{FAR, FarWitness};
use wolfpack_lab::lab::{Lab, LabOptions, PATIENCE};
use wolfpack_lab::scenarios::Stage;
use wolfpack_types::times::Profile;
use wolfpack_types::{ClusterId, Guid, NodeId, Times};
use wolfpack_witness::BLOCK;
use wolfpack_witness::client::{Caller, Said, Session};
use wolfpack_witness::line::Line;
use wolfpack_witness::wire::{Answer, Request, Span};

use super::{CLUSTERS, serving};
use crate::failover::cut_power;
use crate::net::lab::Cost;

/// The slots of all nodes that a witness supports.
const SLOTS: Span = Span { first: 1, blocks: 16 };

fn lab(programs: &Path) -> LabOptions {
    LabOptions { binaries: Some(programs.to_owned()), ..LabOptions::default() }
}

/// Milliseconds without an answer, for each power cut of the owner.
pub(super) fn outages(programs: &Path, delay: Duration, n: usize) -> Result<Vec<f64>> {
    let mut say = |line: &str| eprintln!("    {line}");
    let mut stage = Stage::new(lab(programs), &mut say)?;
    stage.make_cluster()?;
    let far = FarWitness::start(&stage.lab, delay)?;
    stage.lab.wolfpack("a", &["quorum", "set", "--witness", &far.invite("demo")?])?;
    far.wait_status("nodes 1, 2 are connected")?;
    stage.rest();
    let stories = cut_power(&mut stage, n)?;
    stories.iter().map(|story| story.outage_ms.context("the client saw no outage")).collect()
}

/// The leader of an idle cluster renews its slot and reads the others; the other node only looks.
pub(super) fn many(programs: &Path) -> Result<Cost> {
    let lab = Lab::new(lab(programs))?;
    let far = FarWitness::start(&lab, Duration::ZERO)?;
    let lines = (0..CLUSTERS).map(|n| far.invite(&format!("c{n}"))).collect::<Result<Vec<_>>>()?;
    let times = Times::of(Profile::Standard);
    serving((far.netns(), far.id().try_into()?), move |cluster, number, pace| {
        let line = Line::parse(&lines[usize::from(cluster)]).map_err(|e| anyhow!("{e}"))?;
        let cluster = ClusterId(Guid(u128::from(cluster) + 1));
        let caller = Caller { cluster, node: NodeId::new(number).context("a node")?, purpose: 0 };
        let mut session = Session::open(&Line { port: FAR, ..line }, &caller, PATIENCE)?;
        let mut ask = |request| match session.ask(request, PATIENCE) {
            Said::Answer(Answer::Done { .. }) => Ok(()),
            other => bail!("the witness said {other:?}"),
        };
        if number != 1 {
            return pace.each(times.register_lease / 2, || ask(Request::Read(SLOTS)));
        }
        pace.each(times.register_renew, || {
            ask(Request::Write { first: 1, data: vec![0x5a; BLOCK], then: None })?;
            ask(Request::Read(SLOTS))
        })
    })
}
