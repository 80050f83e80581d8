//! `cargo xtask bench alarms`: whether a machine under stress, with networks that lose packets, raises false
//! alarms at default settings.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use wolfpack_lab::clock::now_us;
use wolfpack_lab::lab::LabOptions;
use wolfpack_lab::network::Wire;
use wolfpack_lab::scenarios::Stage;
use wolfpack_types::config::CLUSTER_PORT;
use wolfpack_types::event::EventKind;
use wolfpack_types::heartbeat::Reach;
use xtask::{setup, step};

use crate::failover::machine;
use crate::net::lab::Program;

const STRESS: &str = "--cpu 4 --vm 2 --vm-bytes 25% --hdd 1 --hdd-bytes 256M";
const SAMPLES_A_MINUTE: u32 = 6;

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// How long the stress lasts.
    #[arg(long, default_value_t = 60)]
    minutes: u32,
    /// Take the programs from this directory, instead of building them.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let mut steps = step::Steps::new(3);
    steps.announce("set-up");
    setup::run()?;
    setup::peers()?;
    let programs = xtask::programs::to_measure(&mut steps, options.binaries.as_deref(), &[])?;
    steps.announce(&format!("{} minutes of stress-ng {STRESS}, with 1 % loss", options.minutes));
    let mut say = |_: &str| {};
    let mut stage =
        Stage::new(LabOptions { binaries: Some(programs), ..LabOptions::default() }, &mut say)?;
    stage.make_cluster()?;
    stage.rest();
    let lab = &stage.lab;
    for wire in [Wire::Private, Wire::Public] {
        lab.switch.lose(wire, CLUSTER_PORT, 1)?;
    }
    let application = || lab.node("a").find(&["wolfpack-demo-app"]);
    let (first, begun) = (application()?, now_us());
    let mut command = Command::new("stress-ng");
    command
        .args(STRESS.split(' '))
        .args(["--timeout", &format!("{}m", options.minutes)])
        .current_dir(lab.dir());
    let _stress = Program::start("stress-ng", command, &lab.dir().join("stress"))?;
    let (samples, mut short) = (options.minutes * SAMPLES_A_MINUTE, 0_u32);
    for sample in 1..=samples {
        let due = Duration::from_secs(60) * sample / SAMPLES_A_MINUTE;
        stage.let_pass(due.saturating_sub(Duration::from_micros(now_us() - begun)));
        ensure!(
            application()? == first,
            "the application has restarted or moved within {due:?}: {}",
            stage.keep_logs("alarms")
        );
        let time = lab.status("b").ok().and_then(|mut status| status.groups.pop()?.failover);
        short += u32::from(time.is_some_and(|time| time.ms < 1000));
    }
    let count = |is: fn(&EventKind) -> bool| {
        let events = lab.nodes.iter().flat_map(|node| node.events());
        events.filter(|e| e.boot_us >= begun && is(&e.event.kind)).count()
    };
    println!("\n{}. The application has neither restarted nor moved.\n", machine());
    println!("the owner had a short lease in {short} of {samples} samples");
    println!(
        "suspected: {}",
        count(|e| matches!(e, EventKind::NodeReach { reach: Reach::Suspected, .. }))
    );
    println!(
        "unreachable: {}",
        count(|e| matches!(e, EventKind::NodeReach { reach: Reach::Unreachable, .. }))
    );
    println!("holds: {}", count(|e| matches!(e, EventKind::LeaseEnded)));
    lab.check_watchers()
}
