//! What the machines run: a root file system from Debian packages, the stock Debian kernel, and the
//! small archive that brings the two together. Made once and kept in a cache directory, by a hash of
//! everything that it is made from; as root, from the mirror that apt is configured for.
//!
//! The root is read-only and shared by all machines; each lays its own memory over it. What differs
//! between machines comes by the kernel's command line (`guest/setup.sh`).

mod build;
pub mod cache;
mod cpio;

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use crate::Debian;

/// Changed when what `build` does with the same parts changes.
const FORMAT: &str = "2";

/// An image, ready to be started.
#[derive(Clone, Debug)]
pub struct Image {
    dir: PathBuf,
}

impl Image {
    /// Finds it in the cache, or makes it. `more`: Debian packages beside the usual ones. `customize`: a shell
    /// script that runs in it.
    ///
    /// # Errors
    /// A package cannot be had: what was said.
    pub fn get(debian: Debian, more: &[&str], customize: &str) -> Result<Self> {
        let parts = [FORMAT, debian.codename(), &more.join(" "), customize, &build::ingredients()];
        cache::get(&parts, |to| build::build(to, debian, more, customize)).map(|dir| Self { dir })
    }

    /// Where it is, and where what belongs to it may be kept.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The kernel, uncompressed: it starts faster.
    #[must_use]
    pub fn kernel(&self) -> PathBuf {
        self.dir.join("vmlinux")
    }

    /// The archive with the first program.
    #[must_use]
    pub fn archive(&self) -> PathBuf {
        self.dir.join("initrd")
    }

    /// The root file system.
    #[must_use]
    pub fn root(&self) -> PathBuf {
        self.dir.join("root.ext4")
    }

    /// An empty file system: a machine's own disk at first.
    #[must_use]
    pub fn blank(&self) -> PathBuf {
        self.dir.join("blank.ext4")
    }
}

/// The programs that a lab of machines needs; an error names the package of what is missing.
///
/// # Errors
/// Not root, or a program is not installed.
pub fn requirements() -> Result<()> {
    ensure!(nix::unistd::geteuid().is_root(), "a lab of machines needs root");
    let programs = [
        ("qemu-system-x86_64", "qemu-system-x86"),
        ("mmdebstrap", "mmdebstrap"),
        ("systemd-nspawn", "systemd-container"),
        ("xz", "xz-utils"),
        ("zstd", "zstd"),
        ("mke2fs", "e2fsprogs"),
        ("dpkg-deb", "dpkg"),
        ("apt-get", "apt"),
    ];
    for (program, package) in programs {
        let dirs = ["/usr/sbin", "/sbin", "/usr/bin", "/bin"];
        let found = dirs.iter().any(|dir| Path::new(dir).join(program).exists());
        ensure!(
            found,
            "'{program}' is missing: apt-get install {package} (or `cargo xtask setup`)"
        );
    }
    Ok(())
}
