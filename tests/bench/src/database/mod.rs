//! `cargo xtask bench database`: the longest time without an acknowledged commit, with the same clients
//! and namespaces for Wolfpack and Patroni.

mod patroni;
mod speed;

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;
use wolfpack_lab::commits::Commits;
use wolfpack_lab::lab::{Lab, LabOptions, cluster_address};
use wolfpack_lab::profile::ProfileName;
use wolfpack_lab::replicated::{self, POSTGRESQL, POSTGRESQL_REPLICA};
use wolfpack_lab::scenarios::Stage;
use xtask::programs::to_measure;
use xtask::step::Steps;

use self::patroni::Patroni;
use crate::spread::spread;

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Measure the programs of this directory, instead of building them
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
    /// Runs of each fault
    #[arg(long, default_value_t = 3)]
    n: u8,
    /// Pairs of runs for the commits a second
    #[arg(long, default_value_t = 20)]
    pairs: usize,
}

/// PostgreSQL on the nodes a and b.
trait Pair {
    fn lab(&self) -> &Lab;
    /// Where its clients write.
    fn addresses(&self) -> Vec<Ipv4Addr>;
    /// Waits until it could fail over, and returns the primary.
    fn settle(&mut self) -> Result<&'static str>;
    fn cut(&mut self, node: &'static str) -> Result<()>;
    fn start(&mut self, node: &'static str) -> Result<()>;
    fn move_from(&mut self, primary: &'static str) -> Result<()>;
}

impl Pair for Stage<'_> {
    fn lab(&self) -> &Lab {
        &self.lab
    }

    fn addresses(&self) -> Vec<Ipv4Addr> {
        vec![cluster_address()]
    }

    fn settle(&mut self) -> Result<&'static str> {
        replicated::whole(&self.lab).inspect(|_| self.rest())
    }

    fn cut(&mut self, node: &'static str) -> Result<()> {
        self.lab.power_cut(node).map(drop)
    }

    fn start(&mut self, node: &'static str) -> Result<()> {
        self.lab.start(node)
    }

    fn move_from(&mut self, _: &'static str) -> Result<()> {
        replicated::run(&self.lab, "group move shop --wait").map(drop)
    }
}

fn row(name: &str, pair: &mut dyn Pair, runs: u8) -> Result<()> {
    let commits = Commits::start(&pair.lab().client_ns, &pair.addresses())?;
    let mut outages = [const { Vec::new() }; 3];
    for run in 0..runs {
        for (fault, times) in outages.iter_mut().enumerate() {
            let primary = pair.settle()?;
            commits.outage(Instant::now())?;
            // Not always at the same moment of a peer's loop.
            std::thread::sleep(Duration::from_millis(u64::from(run) * 1370 % 10_000));
            let (began, lost) =
                (Instant::now(), [primary, pair.lab().other(primary).name()].get(fault).copied());
            match lost {
                Some(node) => pair.cut(node)?,
                None => pair.move_from(primary)?,
            }
            times.push(commits.outage(began)?.as_secs_f64());
            lost.map_or(Ok(()), |node| pair.start(node))?;
        }
    }
    println!("| {name} | {} |", outages.map(spread).join(" | "));
    Ok(())
}

fn with_wolfpack(
    lab: &LabOptions,
    profile: ProfileName,
    work: impl FnOnce(&mut Stage<'_>) -> Result<()>,
) -> Result<()> {
    let mut say = |_: &str| ();
    let mut stage = Stage::new(LabOptions { profile: profile.into(), ..lab.clone() }, &mut say)?;
    replicated::create(&mut stage, POSTGRESQL, POSTGRESQL_REPLICA)?;
    work(&mut stage)
}

fn outages(lab: &LabOptions, options: &Options) -> Result<()> {
    println!(
        "| seconds without a commit | primary's power cut | standby's | planned move |\n|---|---|---|---|"
    );
    with_wolfpack(lab, ProfileName::Standard, |stage| row("Wolfpack", stage, options.n))?;
    with_wolfpack(lab, ProfileName::Fast, |stage| {
        row("Wolfpack, profile `fast`", stage, options.n)
    })?;
    for times in
        ["ttl: 5, loop_wait: 1, retry_timeout: 2", "ttl: 30, loop_wait: 10, retry_timeout: 10"]
    {
        row(&format!("Patroni, `{times}`"), &mut Patroni::new(lab, times)?, options.n)?;
    }
    Ok(())
}

pub(crate) fn run(options: &Options) -> Result<()> {
    xtask::setup::database_peers()?;
    let binaries =
        to_measure(&mut Steps::new(1), options.binaries.as_deref(), &["wolfpack-replica"])?;
    let lab = LabOptions { binaries: Some(binaries), ..LabOptions::default() };
    if options.n > 0 {
        outages(&lab, options)?;
    }
    if options.pairs > 0 {
        with_wolfpack(&lab, ProfileName::Standard, |stage| speed::run(&stage.lab, options.pairs))?;
    }
    Ok(())
}
