//! `cargo xtask bench witness`: the witness on another machine beside `corosync-qnetd`, behind the same slow line.

mod ours;
mod qnetd;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;
use wolfpack_lab::netns::Netns;
use xtask::{setup, step};

use crate::failover::machine;
use crate::net::lab::{Cost, costs, spread};
pub(crate) use ours::appoint;

const ROUND_TRIPS_MS: [u64; 3] = [0, 50, 150];
/// Of two nodes each.
const CLUSTERS: u8 = 100;
/// Between the starts of two played nodes: real ones are not in step either.
const APART: Duration = Duration::from_millis(23);
const SPAN: Duration = Duration::from_secs(16);

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Power cuts at each distance.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    n: u8,
    /// Take the programs from this directory, instead of building them.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let mut steps = step::Steps::new(4);
    steps.announce("set-up");
    setup::run()?;
    setup::witness_peers()?;
    let programs = xtask::programs::to_measure(
        &mut steps,
        options.binaries.as_deref(),
        &["wolfpack-witness"],
    )?;
    steps.announce("many clusters");
    let cost = |c: Cost| format!("{:.1} % of a core, {:.0} MB", c.cpu_percent, c.rss_mb);
    let (theirs, own) = (cost(qnetd::many()?), cost(ours::many(&programs)?));
    let mut rows = format!("| {CLUSTERS} idle clusters | {own} | {theirs} |\n");
    steps.announce("power cuts");
    for ms in ROUND_TRIPS_MS {
        let delay = Duration::from_millis(ms / 2);
        let theirs = (0..options.n).map(|_| qnetd::outage(&programs, delay));
        let theirs = spread(theirs.collect::<Result<_>>()?);
        let own = spread(ours::outages(&programs, delay, options.n.into())?);
        rows += &format!("| outage, witness {ms} ms away | {own} | {theirs} |\n");
    }
    println!("\n{}; min / median / max of {}.\n", machine(), options.n);
    println!("| | Wolfpack | Pacemaker with corosync-qnetd |\n|---|---|---|\n{rows}");
    Ok(())
}

/// Tells a played node when it is its turn again.
struct Pace(Arc<AtomicBool>);

impl Pace {
    /// Does something again and again until the measurement is over.
    fn each(&self, period: Duration, mut act: impl FnMut() -> Result<()>) -> Result<()> {
        while !self.0.load(Ordering::Relaxed) {
            let began = Instant::now();
            act()?;
            sleep(period.saturating_sub(began.elapsed()));
        }
        Ok(())
    }
}

/// What a server needs while threads on its machine play the nodes of all clusters: so many real ones would not fit.
/// What a node returns is kept until all have ended.
fn serving<T: Send + 'static>(
    (ns, server): (&Netns, i32),
    node: impl Fn(u8, u8, &Pace) -> Result<T> + Clone + Send + 'static,
) -> Result<Cost> {
    let over = Arc::new(AtomicBool::new(false));
    let mut played = Vec::new();
    for cluster in 0..CLUSTERS {
        for number in [1, 2] {
            let (node, pace) = (node.clone(), Pace(Arc::clone(&over)));
            played.push(ns.thread("node", move || node(cluster, number, &pace))?);
            sleep(APART);
        }
    }
    let cost = costs(&[server], SPAN);
    over.store(true, Ordering::Relaxed);
    let ended = played.into_iter().map(|node| node.join().expect("it does not panic")?);
    ended.collect::<Result<Vec<T>>>()?;
    Ok(cost?[0])
}
