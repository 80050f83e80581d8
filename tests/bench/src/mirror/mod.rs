//! `cargo xtask bench mirror`: a mirrored disk on two virtual machines, which first run Pacemaker with DRBD and then
//! Wolfpack. Both have their default times.

mod pacemaker;
mod speed;

use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use wolfpack_vmlab::mirror::{self, Acknowledged};
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, image};
use xtask::{setup, step};

use crate::failover::machine;
use crate::net::lab::spread;

/// Of each mirror.
const SIZE: &str = "128M";
/// After a node's return: longer than the lease at the witness, for which a node that is lost again is waited for.
const REST: Duration = Duration::from_secs(8);

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Power cuts of each cluster; with 0 only the speed is measured.
    #[arg(long, default_value_t = 3)]
    n: u8,
    /// Pairs of runs for each figure of speed.
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u16).range(20..))]
    pairs: u16,
    /// Take the programs from this directory, instead of building them.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let mut steps = step::Steps::new(5);
    steps.announce("set-up");
    setup::run()?;
    // A scenario may be skipped; a benchmark without figures has failed.
    image::requirements()?;
    let more = ["wolfpack-mirror", "wolfpack-vmlab"];
    let mut machines = mirror::options(2);
    let binaries = xtask::programs::to_measure(&mut steps, options.binaries.as_deref(), &more)?;
    let scatter = binaries.join("wplab-scatter");
    (machines.lab.binaries, machines.lab.machine.local_disk) = (Some(binaries), Some(2 << 30));
    (machines.lab.packages, machines.lab.machine.memory) = (pacemaker::PACKAGES.into(), 1024);
    machines.default_times = true;
    with_cluster("bench-mirror", machines, |cluster| {
        cluster.lab.share(&scatter)?;
        measure(cluster, options, &mut steps)
    })
}

fn measure(cluster: &mut Cluster, options: &Options, steps: &mut step::Steps) -> Result<()> {
    steps.announce("Pacemaker");
    let heard = pacemaker::prepare(cluster)?;
    let mut theirs = None;
    if options.n > 0 {
        pacemaker::start(cluster, &heard)?;
        theirs = Some(outages(cluster, &heard, options.n, pacemaker::whole)?);
        pacemaker::stop(cluster)?;
    }

    steps.announce("Wolfpack");
    cluster.make_empty()?;
    let heard = mirror::set_up(cluster, &format!("--size {SIZE} --on a:vg0,b:vg0"))?;
    let whole = |cluster: &Cluster| {
        cluster.wait_members(&["a", "b"])?;
        mirror::whole(cluster, ["a", "b"])
    };
    whole(cluster)?;
    if let Some(theirs) = theirs {
        let own = outages(cluster, &heard, options.n, whole)?;
        println!("\n| min / median / max of {} | Wolfpack | Pacemaker |\n|---|---|---|", options.n);
        println!("| no write is acknowledged for | {own} | {theirs} |\n");
    }

    steps.announce("speed beside bare DRBD");
    let speeds = speed::table(cluster, &heard.more(None)?, options.pairs)?;
    println!("\n{speeds}\n{}.", machine());
    Ok(())
}

/// The owner loses its power and returns, so many times.
fn outages(
    cluster: &mut Cluster,
    heard: &Acknowledged,
    times: u8,
    whole: impl Fn(&Cluster) -> Result<()>,
) -> Result<String> {
    let mut all = Vec::new();
    whole(cluster)?;
    for _ in 0..times {
        sleep(REST);
        let owner = heard.more(None)?;
        heard.figures();
        cluster.lab.machine_mut(&owner).power_cut()?;
        heard.more(Some(&cluster.other(&owner)))?;
        let (_, silence) = heard.figures();
        eprintln!("    {silence:.1?}");
        all.push(silence.as_secs_f64() * 1000.0);
        mirror::power_on(cluster, &[&owner])?;
        whole(cluster)?;
    }
    heard.check(cluster)?;
    Ok(spread(all))
}
