//! Wolfpack's side: whole daemons with the profile `standard`, a data disk, an address and an application.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use wolfpack_lab::far::{FAR, FarWitness};
use wolfpack_lab::lab::{Lab, LabOptions, TIMEOUT};
use wolfpack_lab::scenarios::Stage;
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

/// Gives the cluster a witness on another machine, and waits until it would serve either node.
pub(crate) fn appoint(stage: &mut Stage<'_>, delay: Duration) -> Result<FarWitness> {
    let far = FarWitness::start(&stage.lab, delay)?;
    stage.lab.wolfpack("a", &["quorum", "set", "--witness", &far.invite("demo")?])?;
    far.wait_status("nodes 1, 2 are connected")?;
    stage.let_pass(Times::STANDARD.register_lease);
    // The change takes several views. Until the last, a failover would wait for the witness's lease.
    let usual = wolfpack_types::millis(Times::STANDARD.budget().failover);
    stage.lab.wait_status("b", "the end of the change", |s| {
        (s.quorum.critical.is_empty() && s.groups[0].failover.as_ref()?.ms <= usual).then_some(())
    })?;
    Ok(far)
}

/// Milliseconds without an answer, for each power cut of the owner.
pub(super) fn outages(programs: &Path, delay: Duration, n: usize) -> Result<Vec<f64>> {
    let stories = cut_power(&lab(programs), n, |stage| appoint(stage, delay))?;
    stories.iter().map(|story| story.outage_ms.context("the client saw no outage")).collect()
}

/// An idle node asks twice a second whether the witness is there, reads the slots once or (the leader) twice in
/// half a register lease, and writes every 10 s.
pub(super) fn many(programs: &Path) -> Result<Cost> {
    let lab = Lab::new(lab(programs))?;
    let far = FarWitness::start(&lab, Duration::ZERO)?;
    let lines = (0..CLUSTERS).map(|n| far.invite(&format!("c{n}"))).collect::<Result<Vec<_>>>()?;
    serving((far.netns(), far.id().try_into()?), move |cluster, number, pace| {
        let line = Line::parse(&lines[usize::from(cluster)]).map_err(|e| anyhow!("{e}"))?;
        let cluster = ClusterId(Guid(u128::from(cluster) + 1));
        let caller = Caller { cluster, node: NodeId::new(number).context("a node")?, purpose: 0 };
        let mut session = Session::open(&Line { port: FAR, ..line }, &caller, TIMEOUT)?;
        let mut ask = |request| match session.ask(request, TIMEOUT) {
            Said::Answer(Answer::Done { .. }) => Ok(()),
            other => bail!("the witness said {other:?}"),
        };
        let mut turn = 0_u32;
        pace.each(Duration::from_millis(500), || {
            turn += 1;
            if turn % 20 == 1 {
                ask(Request::Write { first: number.into(), data: vec![0x5a; BLOCK], then: None })?;
            }
            let reads = turn % 5 == 1 || number == 1 && turn % 5 == 3;
            ask(if reads { Request::Read(SLOTS) } else { Request::Test })
        })
    })
}
