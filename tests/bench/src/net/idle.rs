//! What an idle node costs, at equal detection times; and, at the end of each run, how long a silence
//! of one node really took to be reported.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde::Serialize;
use wolfpack_lab::clock::wait_for;

use super::corosync::{Corosync, Token};
use super::lab::{Cost, NetLab, costs, median};
use super::ours::{DETECT_145, DETECT_6300, Ours};
use super::{Programs, ratio};

/// What comes before: sessions, first windows, memberships.
const SETTLE: Duration = Duration::from_secs(3);
/// A node that is cut off must have been reported by then.
const DETECTED: Duration = Duration::from_secs(30);

/// One number of nodes at one detection time; medians over the nodes.
#[derive(Debug, Serialize)]
pub(crate) struct IdleRow {
    pub(crate) nodes: u8,
    pub(crate) detection_ms: u32,
    pub(crate) ours: Option<Side>,
    pub(crate) corosync: Option<Side>,
    /// Why a side has no figures.
    pub(crate) note: String,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Side {
    pub(crate) cpu_percent: f64,
    pub(crate) rss_mb: f64,
    /// From the cut of one node's cables to the report on another: one sample.
    pub(crate) detected_ms: f64,
}

fn side(costs: &[Cost], detected: Duration) -> Side {
    Side {
        detected_ms: detected.as_secs_f64() * 1000.0,
        cpu_percent: median(costs.iter().map(|c| c.cpu_percent).collect()),
        rss_mb: median(costs.iter().map(|c| c.rss_mb).collect()),
    }
}

pub(crate) fn measure(programs: &Programs, nodes: &[u8], span: Duration) -> Result<Vec<IdleRow>> {
    let lab = NetLab::new(nodes.iter().copied().max().unwrap_or(2))?;
    let mut rows = Vec::new();
    for &count in nodes {
        for (detection_ms, token, args) in
            [(6300, Token::Default, DETECT_6300), (145, Token::Short, DETECT_145)]
        {
            eprintln!("    idle: {count} nodes, detection within {detection_ms} ms");
            let mut note = String::new();
            let ours = ours(&lab, programs, count, &args, span);
            let theirs = corosync(&lab, count, token, span, &mut note);
            let mut take = |result: Result<Side>| match result {
                Ok(side) => Some(side),
                Err(e) => {
                    note += &format!("{e:#}; ");
                    None
                }
            };
            let (ours, corosync) = (take(ours), take(theirs));
            rows.push(IdleRow { nodes: count, detection_ms, ours, corosync, note });
        }
    }
    Ok(rows)
}

fn ours(
    lab: &NetLab,
    programs: &Programs,
    count: u8,
    args: &[&str],
    span: Duration,
) -> Result<Side> {
    let ms = format!("ms={}", (span + SETTLE * 20).as_millis());
    let args = [args, &[&ms, "watch=1"]].concat();
    let nodes = Ours::start(lab, programs, count, ("idle", "idle"), &args)?;
    nodes.ready()?;
    std::thread::sleep(SETTLE);
    let costs = costs(&nodes.pids()?, span)?;
    let detected = cut(lab, count, || {
        let said = nodes.nodes.first().context("no first node")?.line(DETECTED)?;
        ensure!(said == format!("lost {count}"), "node 1 said '{said}'");
        Ok(())
    })?;
    Ok(side(&costs, detected))
}

/// Pulls a node's cables until the others have noticed; how long that took.
fn cut(lab: &NetLab, n: u8, noticed: impl FnOnce() -> Result<()>) -> Result<Duration> {
    let began = Instant::now();
    lab.plug(n, false)?;
    let result = noticed();
    let took = began.elapsed();
    lab.plug(n, true)?;
    result.map(|()| took)
}

fn corosync(
    lab: &NetLab,
    count: u8,
    token: Token,
    span: Duration,
    note: &mut String,
) -> Result<Side> {
    let nodes = Corosync::start(lab, count, token, true)?;
    std::thread::sleep(SETTLE);
    let before = nodes.memberships();
    let costs = costs(&nodes.pids()?, span)?;
    let changes = nodes.memberships() - before;
    if changes > 0 {
        *note += &format!("corosync changed its membership {changes} times while idle; ");
    }
    let before = nodes.memberships_of(1);
    let detected = cut(lab, count, || {
        wait_for("a membership without the node that is cut off", DETECTED, || {
            if nodes.memberships_of(1) > before { Ok(()) } else { Err("there is none".to_owned()) }
        })
    })?;
    Ok(side(&costs, detected))
}

pub(crate) fn table(rows: &[IdleRow]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let mut out = String::from(
        "\nIdle node, medians over the nodes (ours: the driver alone; real-time on both sides)\n\n\
         | nodes | detection ms: wanted | ours | Corosync | ours CPU % | Corosync CPU % | ratio | ours MB | Corosync MB | ratio | note |\n\
         |---|---|---|---|---|---|---|---|---|---|---|\n",
    );
    for row in rows {
        let figure = |side: Option<Side>, of: fn(Side) -> f64| {
            side.map_or_else(|| "-".to_owned(), |s| format!("{:.2}", of(s)))
        };
        let both = |of: fn(Side) -> f64| match (row.ours, row.corosync) {
            (Some(a), Some(b)) => ratio(of(a), of(b)),
            _ => "-".into(),
        };
        let cpu = |s: Side| s.cpu_percent;
        let rss = |s: Side| s.rss_mb;
        // Writing to a String does not fail.
        let _ = writeln!(
            out,
            "| {} | {} | {} | {} | {} | {} | {} | {} | {} | {} | {} |",
            row.nodes,
            row.detection_ms,
            row.ours.map_or_else(|| "-".into(), |s| format!("{:.0}", s.detected_ms)),
            row.corosync.map_or_else(|| "-".into(), |s| format!("{:.0}", s.detected_ms)),
            figure(row.ours, cpu),
            figure(row.corosync, cpu),
            both(cpu),
            figure(row.ours, rss),
            figure(row.corosync, rss),
            both(rss),
            row.note
        );
    }
    out
}
