//! Builds the programs of the workspace, and starts those that continue a command of `xtask`.

use std::ffi::OsStr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::as_from_a_shell;
use crate::step::{self, Steps};

/// Cargo's arguments to build all programs that are shipped: the workspace's default members.
pub const BUILD: [&str; 2] = ["build", "--bins"];

/// The packages whose programs run a cluster in network namespaces.
const CLUSTER: [&str; 4] = ["wolfpack-service", "wolfpack-resmon", "wolfpack-cli", "wolfpack-demo"];

/// Names the directory with the programs that the labs test, where they are not beside the running one.
pub const DIRECTORY_VARIABLE: &str = "WOLFPACK_BIN_DIR";

/// The directory of a profile's programs (`debug`, `release`), wherever cargo builds.
///
/// # Errors
/// The running program is not in cargo's target directory.
pub fn directory(profile: &str) -> Result<PathBuf> {
    Ok(own_directory()?.with_file_name(profile))
}

/// The directory of the programs that were built with the running one. A test program is not among
/// them: cargo leaves it below, in `build/PACKAGE/HASH/out`.
///
/// # Errors
/// The kernel does not give the path of the running program.
pub fn own_directory() -> Result<PathBuf> {
    let me = std::env::current_exe().context("the path of the running program")?;
    let beside = me.parent().context("the running program has no directory")?;
    let build =
        beside.ancestors().nth(3).filter(|d| beside.ends_with("out") && d.ends_with("build"));
    Ok(build.and_then(Path::parent).unwrap_or(beside).to_owned())
}

/// Cargo's arguments to build some programs as a build of the tests does, so that neither builds
/// anything again. Features depend on the packages that are named, and on whether a test is among the
/// targets; this one is the smallest.
pub const AS_FOR_TESTS: [&str; 3] = ["build", "--workspace", "--test=house_rules"];

/// The directory of the programs that a benchmark measures: the given one, or that of a release
/// build of [`CLUSTER`] and `more` packages.
///
/// # Errors
/// The build fails.
pub fn to_measure(steps: &mut Steps, given: Option<&Path>, more: &[&str]) -> Result<PathBuf> {
    if let Some(directory) = given {
        steps.announce(&format!("programs of {}", directory.display()));
        // Nodes run in other directories.
        return Ok(std::path::absolute(directory)?);
    }
    let mut args = [&BUILD[..], &["--release"]].concat();
    args.extend(CLUSTER.iter().chain(more).flat_map(|package| ["-p", package]));
    steps.run("build", "cargo", &args)?;
    directory("release")
}

/// Cargo's arguments for the optimised build: the product, the simulator, and the tests that simulate.
pub const OPTIMISED: [&str; 10] = [
    "--profile=checked",
    "--exclude=wolfpack-demo",
    "--exclude=wolfpack-tests-*",
    "--exclude=wolfpack-lab",
    "--exclude=wolfpack-vmlab",
    "--exclude=wolfpack-bench",
    "--exclude=xtask",
    "--test=cluster",
    "--test=rules",
    "--test=mirror",
];

/// The labs' own programs, which they look for beside the product's. Their debug build is quick enough.
const OF_LABS: [&str; 3] = ["wolfpack-demo", "wolfpack-demo-app", "wplab-append"];

/// The directory of the programs for the long tests: the one that the environment names, or that of the
/// optimised build. The debug build must exist.
///
/// # Errors
/// The build fails.
pub fn optimised() -> Result<PathBuf> {
    if let Some(directory) = std::env::var_os(DIRECTORY_VARIABLE) {
        // Tests run in other directories.
        return Ok(std::path::absolute(directory)?);
    }
    step::run("cargo", &[&BUILD[..], &["--workspace"], &OPTIMISED].concat())?;
    let optimised = directory("checked")?;
    for program in OF_LABS {
        let built = directory("debug")?.join(program);
        step::run("cp", &["-fl", &built.to_string_lossy(), &optimised.to_string_lossy()])?;
    }
    Ok(optimised)
}

/// Replaces this process by another program, which then gets its signals and gives the exit code.
///
/// # Errors
/// Returns only if the program cannot be started.
pub fn continue_as(program: &Path, args: &[impl AsRef<OsStr>]) -> Result<()> {
    let error = as_from_a_shell(Command::new(program).args(args)).exec();
    Err(error).with_context(|| format!("starting {}", program.display()))
}
