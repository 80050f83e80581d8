//! `cargo xtask bench files`: a large tree that follows its group, beside rsync. The story is in
//! `tests/containers/stories/many_files.sh`.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use wolfpack_vmlab::Cluster;
use wolfpack_vmlab::guide::tell;

use crate::containers;
use crate::failover::machine;

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// They have 10 KB on average.
    #[arg(long, default_value_t = 200_000)]
    files: u32,
    /// How long the idle nodes are watched. They read all inodes once in 600 s.
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    idle: u64,
    /// Take the programs from this directory, instead of building them.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let programs = containers::programs(options.binaries.as_deref(), "one cluster")?;
    println!("\n{}.\n", machine());
    let mut machines = containers::options(&programs)?;
    machines.lab.container_disk = "8G";
    let mut cluster = Cluster::new(machines)?;
    cluster.make_with_witness()?;
    let play = |steps: &[(&str, &str)]| tell(&cluster, "many_files", steps);
    play(&[("a", &format!("make_tree {}", options.files)), ("b", "first_copies")])?;
    play(&[("a b", "begin_counting")])?;
    play(&[("a", "change_one_file"), ("b", "await_the_change")].repeat(3))?;
    play(&[("a b", "end_edits 3"), ("a b a", "switches_over"), ("a b", "begin_counting")])?;
    std::thread::sleep(Duration::from_secs(options.idle));
    play(&[("a b", "end_idle")])
}
