//! Today's Debian packages, of the programs that were built with the tests. Scenarios share them, because
//! packing takes longer than a cluster of containers needs to start.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use wolfpack_lab::binaries::Binaries;
use xtask::package::{self, Packing, Parts};
use xtask::step::{output, root};

use crate::image::cache;

const KEPT: Duration = Duration::from_hours(1);
/// What of the repository is in the packages, or says how they are made. No scenario reads their manual.
const SOURCES: &str =
    "examples roles systemd udev crates/witness/package xtask/src/package xtask/src/package.rs";

/// # Errors
/// It cannot be built.
pub fn of_nodes() -> Result<PathBuf> {
    get(Binaries::find()?.directory(), "nodes", package::build)
}

/// # Errors
/// It cannot be built.
pub fn of_witness() -> Result<PathBuf> {
    get(Binaries::find()?.directory(), "witness", package::build_witness)
}

/// Both packages, of other programs.
///
/// # Errors
/// They cannot be built.
pub fn of_programs(programs: &Path) -> Result<Vec<PathBuf>> {
    Ok(vec![
        get(programs, "nodes", package::build)?,
        get(programs, "witness", package::build_witness)?,
    ])
}

fn get(
    programs: &Path,
    name: &str,
    build: fn(Parts<'_>, &Path, Packing) -> Result<PathBuf>,
) -> Result<PathBuf> {
    let list =
        format!("find \"$0\"/wolfpack* {SOURCES} -type f ! -name '*.d' -printf '%p %s %T@\\n'");
    let files = output("sh", &["-c", &list, &programs.to_string_lossy()])?;
    let cache = xtask::programs::own_directory()?.join("lab-packages");
    let made = cache::get_in(&cache, KEPT, &[name, &files], |to| {
        build(Parts { sources: root(), programs }, to, Packing::Quick).map(drop)
    })?;
    Ok(fs::read_dir(made)?.next().context("no package was made")??.path())
}
