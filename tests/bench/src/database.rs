//! `cargo xtask bench database`: commits a second, in turns with a bare synchronous pair on the same
//! nodes. The cluster keeps running during the bare pair's turns, so the ratio leaves out what an
//! idle node takes.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::Args;
use wolfpack_lab::lab::{Lab, LabOptions, cluster_address};
use wolfpack_lab::network::Wire;
use wolfpack_lab::replicated::{self, POSTGRESQL, POSTGRESQL_REPLICA, bin, client, whole};
use wolfpack_lab::scenarios::Stage;
use xtask::programs::to_measure;
use xtask::step::Steps;

use crate::spread::spread;

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Measure the programs of this directory, instead of building them
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
    /// Pairs of runs
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u8).range(1..))]
    pairs: u8,
    /// Switch encryption off for the network of the replication
    #[arg(long)]
    unencrypted: bool,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    xtask::setup::database()?;
    let binaries =
        to_measure(&mut Steps::new(1), options.binaries.as_deref(), &["wolfpack-replica"])?;
    let lab = LabOptions { binaries: Some(binaries), ..LabOptions::default() };
    let mut say = |_: &str| ();
    let mut stage = Stage::new(lab, &mut say)?;
    if options.unencrypted {
        replicated::switch_encryption_off(&stage.lab)?;
    }
    replicated::create(&mut stage, POSTGRESQL, POSTGRESQL_REPLICA)?;
    measure(&stage.lab, options.pairs.into())
}

fn start_bare(lab: &Lab, node: &str, source_port: u16, options: &str) -> Result<()> {
    let bin = bin();
    let source = lab.node("a").address(Wire::Private);
    let script = format!(
        "{bin}/pg_basebackup -cfast -h {source} -p {source_port} -D bare {options}
         {bin}/pg_ctl -D bare -l bare.log start -o \"-i -p 5433 -k $PWD --hba_file=$PWD/pg_hba.conf \
         --dynamic_shared_memory_type=mmap --synchronous_standby_names=walreceiver --max_wal_size=1GB\""
    );
    let mut command = lab.node(node).netns()?.command("runuser")?;
    let out = command
        .args(["-u", "postgres", "--", "sh", "-ec", &script])
        .current_dir(lab.node(node).own_files())
        .output()?;
    ensure!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    Ok(())
}

fn measure(lab: &Lab, pairs: usize) -> Result<()> {
    let bin = bin();
    ensure!(whole(lab)? == "a");
    let pgbench = |options: &str| {
        let line = format!("{bin}/pgbench -Upostgres -h{} {options} postgres", cluster_address());
        client(lab, &line.split(' ').collect::<Vec<_>>())
    };
    pgbench("-i -s2")?;
    start_bare(lab, "a", 5432, "")?;
    start_bare(lab, "b", 5433, "-R")?;
    let mut rates = [Vec::new(), Vec::new()];
    for side in (0..pairs).flat_map(|pair| [pair % 2, 1 - pair % 2]) {
        let said = pgbench(&format!("-nN -c4 -T2 -p{}", 5432 + side))?;
        let rate = said
            .split_once("tps = ")
            .and_then(|(_, rest)| rest.split(' ').next()?.parse::<f64>().ok());
        rates[side].push(rate.context(said)?);
    }
    let ratios = rates[0].iter().zip(&rates[1]).map(|(ours, bare)| ours / bare).collect();
    let [ours, bare] = rates.map(spread);
    println!(
        "\ncommits a second: Wolfpack {ours}, bare {bare}; ratio of each pair {}",
        spread(ratios)
    );
    Ok(())
}
