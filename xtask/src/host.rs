//! Refuses a machine on which the labs cannot work, before a build that takes minutes.

use anyhow::{Context, Result, ensure};
use nix::sys::statvfs::{FsFlags, statvfs};

use crate::step;

/// Checks that root may make namespaces. Other users skip the labs, or get a user namespace.
///
/// # Errors
/// This is a container without privileges.
pub fn allows_namespaces() -> Result<()> {
    ensure!(
        !nix::unistd::geteuid().is_root() || step::works("unshare", &["--net", "--mount", "true"]),
        "root may not make network and mount namespaces here ('unshare --net --mount true' fails). \
         If this is a container, start it with --privileged"
    );
    Ok(())
}

/// Checks that tests can run the scripts that they write.
///
/// # Errors
/// The temporary directory is missing, or mounted with `noexec`.
pub fn runs_temporary_files() -> Result<()> {
    let dir = std::env::temp_dir();
    let mount =
        statvfs(&dir).with_context(|| format!("the temporary directory {}", dir.display()))?;
    ensure!(
        !mount.flags().contains(FsFlags::ST_NOEXEC),
        "the tests run scripts in {}, which is mounted with noexec. Name another directory that all \
         users can write to, as in 'TMPDIR=/var/tmp cargo xtask test'",
        dir.display()
    );
    Ok(())
}
