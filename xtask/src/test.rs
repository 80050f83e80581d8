//! `cargo xtask test`: everything that is checked before a change is taken.
//!
//! All tests are one run at the end, so that cargo's or nextest's own closing line counts them all
//! and is the last thing printed. What mostly waits runs beside what computes: downloads and scenarios beside the
//! linter and the simulator.

use anyhow::Result;
use wolfpack_lab::binaries::BUILD;
use wolfpack_lab::setup;
use wolfpack_lab::step::{Steps, commit_number, output, run as run_program, works};
use wolfpack_vmlab::cluster::SLOW_VARIABLE;
use wolfpack_vmlab::image::{self, Image};
use wolfpack_vmlab::pace;

use crate::beside::Beside;
use crate::{sim, verify};

pub(crate) fn run() -> Result<()> {
    let mut steps = Steps::new(8);
    steps.announce("set-up");
    setup::package()?;
    steps.run("format", "cargo", &["fmt", "--all", "--check"])?;
    steps.announce("lints; beside the next steps");
    let lints =
        Beside::start("cargo", &verify::CLIPPY, "the lints failed: see 'cargo xtask verify'")?;
    equip()?;
    verify::scripts(&mut steps)?;
    steps.run("build", "cargo", &["build", "--quiet", "--workspace", "--all-targets"])?;
    steps.announce("how fast machines are emulated here");
    let times_usual = pace::measure()?;
    let simulator = sim::gate(&mut steps)?;
    steps.announce("unit and property tests, then scenarios on real parts");
    let tested = tests(times_usual);
    [simulator.wait(), lints.wait(), tested].into_iter().collect()
}

/// Installs what the tests need, and makes the image of the virtual machines.
fn equip() -> Result<()> {
    setup::run()?;
    // Where no machine can run, the scenarios say so.
    if image::requirements().is_ok() {
        Image::get(&[], &mut |line| eprintln!("    {line}"))?;
    }
    Ok(())
}

fn tests(times_usual: u32) -> Result<()> {
    let slow = format!("{SLOW_VARIABLE}={}", times_usual.min(SLOWEST));
    // Which tests may run beside each other is in .config/nextest.toml. Under cargo test the labs take turns.
    if works("cargo", &["nextest", "--version"]) {
        let filter = with_some_machines(times_usual)?;
        let profile = if times_usual == 1 { "default" } else { "slow-host" };
        let tests = ["cargo", "nextest", "run", "--workspace", "--no-fail-fast", "-E", &filter];
        run_program("env", &[&[slow.as_str()][..], &tests, &["--profile", profile]].concat())
    } else {
        eprintln!(
            "    without cargo-nextest ('cargo install cargo-nextest') all scenarios on virtual machines are \
             played, which takes half an hour and more"
        );
        run_program("env", &[&slow, "cargo", "test", "--workspace", "--no-fail-fast"])
    }
}

/// The scenarios on virtual machines, in nextest's language.
const MACHINES: &str = "package(wolfpack-vmlab) and kind(test)";

/// Of so many scenarios on virtual machines one is played in a run of everything, on a host of the usual
/// speed.
const TURNS: u64 = 4;

/// The cluster's own times are made longer by this at most: leases are waited for again and again.
const SLOWEST: u32 = 2;

/// All tests, but of the scenarios on virtual machines, which take half an hour, only those whose turn
/// it is: other ones with other commits.
fn with_some_machines(times_usual: u32) -> Result<String> {
    // On a slower host each takes longer, and none is played beside another: fewer, so that the run ends.
    let beside = if times_usual == 1 { 1 } else { 2 };
    let turns = TURNS * beside * u64::from(times_usual);
    let turn = format!("slice:{}/{turns}", commit_number()? % turns + 1);
    let list = ["nextest", "list", "--workspace", "-E", MACHINES, "--message-format", "oneline"];
    let all = output("cargo", &list)?;
    let chosen = output("cargo", &[&list[..], &["--partition", &turn]].concat())?;
    eprintln!(
        "    {} of {} scenarios on virtual machines, by the number of the commit; all of them: \
         cargo xtask test vm",
        chosen.lines().count(),
        all.lines().count()
    );
    Ok(filter(&chosen))
}

/// `list`: lines of a test program and a test.
fn filter(list: &str) -> String {
    let names = list.lines().filter_map(|line| line.split_once(' '));
    let chosen = names.map(|(_, test)| format!(" or test(={test})"));
    format!("not ({MACHINES}){}", chosen.collect::<String>())
}

/// The scenarios on virtual machines alone.
///
/// # Errors
/// One fails.
pub(crate) fn vm(name: Option<&str>) -> Result<()> {
    let mut steps = Steps::new(3);
    steps.announce("set-up");
    setup::run()?;
    steps.run("build", "cargo", &BUILD)?;
    let mut args = vec!["test", "-p", "wolfpack-vmlab", "--tests", "--"];
    args.extend(name);
    // One after the other, with what they say as they go.
    args.extend(["--test-threads=1", "--nocapture"]);
    steps.run("scenarios on virtual machines", "cargo", &args)
}

#[cfg(test)]
mod tests {
    #[test]
    fn what_is_chosen_is_named_beside_all_that_needs_no_machine() {
        assert_eq!(
            super::filter("wolfpack-vmlab::cluster cut\nwolfpack-vmlab::units all\n"),
            "not (package(wolfpack-vmlab) and kind(test)) or test(=cut) or test(=all)"
        );
    }
}
