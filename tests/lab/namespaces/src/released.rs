//! What earlier releases left: their programs, from their packages, and what they had written. Whoever
//! built on either must be able to rely on it in every later release.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use xtask::released::{DIRECTORY_VARIABLE, directory};
use xtask::step::root;

use crate::binaries::Binaries;
use crate::netns::output;

/// The release of functional level 1.
pub const FIRST: &str = "f1f24e1";
/// The release of functional level 2, with the Cluster API, witness machines and mirrors.
pub const SECOND: &str = "04ec63d";
/// The release of functional level 3, with roles, replicas, guests, balancers, receivers and jobs.
pub const THIRD: &str = "2ac9d62";
/// The release of functional level 4, with rehearsals, silences and the options of receivers and replicas.
pub const FOURTH: &str = "91af520";
/// The release of functional level 5, with groups' files, drills and two nodes without a witness.
pub const FIFTH: &str = "45ee184";

/// What the release wrote, in the repository: unpacked into this directory.
///
/// # Errors
/// It cannot be unpacked.
pub fn unpack_written(release: &str, into: &Path) -> Result<()> {
    let archive = root().join("tests/fixtures").join(release).join("written.tar.xz");
    let (archive, into) = (text(&archive)?, text(into)?);
    output("tar", &["-xJf", &archive, "-C", &into], None).map(drop)
}

/// The release's Debian packages: that of nodes first, then that of the witness if it has one.
///
/// # Errors
/// They are not at hand: where they are looked for, and how to make them.
pub fn packages(release: &str) -> Result<Vec<PathBuf>> {
    let dir = directory().join(release);
    let files = std::fs::read_dir(&dir).into_iter().flatten().flatten().map(|e| e.path());
    let mut packages: Vec<_> =
        files.filter(|p| p.extension().is_some_and(|e| e == "deb")).collect();
    packages.sort_by_key(|package| package.as_os_str().len());
    ensure!(
        !packages.is_empty(),
        "there is no package of release {release} in {}: make one with 'cargo xtask package' in a \
         checkout of that commit, and name its directory's parent in {DIRECTORY_VARIABLE}",
        dir.display()
    );
    Ok(packages)
}

/// As [`packages`], for a test: it is skipped where they are not at hand.
pub fn packages_or_skip(release: &str) -> Option<Vec<PathBuf>> {
    packages(release).map_err(wolfpack_skip::skip).ok()
}

/// The release's programs, from its packages, unpacked into this directory.
///
/// # Errors
/// As [`packages`].
pub fn programs(release: &str, into: &Path) -> Result<Binaries> {
    for package in packages(release)? {
        output("dpkg-deb", &["-x", &text(&package)?, &text(into)?], None)?;
    }
    Ok(Binaries {
        service: into.join("usr/sbin/wolfpackd"),
        resmon: into.join("usr/sbin/wolfpack-resmon"),
        cli: into.join("usr/bin/wolfpack"),
        app: into.join("usr/lib/wolfpack/wolfpack-demo-app"),
    })
}

fn text(path: &Path) -> Result<String> {
    let text = path.to_str().with_context(|| format!("{} is not UTF-8", path.display()))?;
    Ok(text.to_owned())
}
