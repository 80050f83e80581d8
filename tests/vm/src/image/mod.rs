//! What the machines run: a root file system from Debian packages, the stock Debian kernel, and the
//! small archive that brings the two together. Made once and kept in a cache directory, by a hash of
//! everything that it is made from; as root, from the mirror that apt is configured for.
//!
//! The root is read-only and shared by all machines; each lays its own memory over it. What differs
//! between machines comes by the kernel's command line (`guest/setup.sh`).

mod build;
mod cpio;

use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use nix::fcntl::{Flock, FlockArg};
use sha2::{Digest, Sha256};

/// Names the directory in which images are kept.
pub const CACHE_VARIABLE: &str = "WOLFPACK_VM_CACHE";
/// So many images are kept beside the newest.
const KEPT: usize = 3;
/// Changed when what `build` does with the same parts changes.
const FORMAT: &str = "2";

/// An image, ready to be started.
#[derive(Clone, Debug)]
pub struct Image {
    dir: PathBuf,
}

impl Image {
    /// Finds it in the cache, or makes it. `more`: Debian packages beside the usual ones. `customize`: a shell
    /// script that runs in it. `say` hears what takes time.
    ///
    /// # Errors
    /// A program is missing (which, and its package), or a package cannot be had: what was said.
    pub fn get(more: &[&str], customize: &str, say: &mut dyn FnMut(&str)) -> Result<Self> {
        let cache = cache_dir()?;
        fs::create_dir_all(&cache).with_context(|| format!("making {}", cache.display()))?;
        let key = key(more, customize);
        let dir = cache.join(&key);
        // One builds, the others wait for it and find what it made.
        let lock = cache.join("lock");
        let lock = File::create(&lock).with_context(|| format!("{}", lock.display()))?;
        let _lock = Flock::lock(lock, FlockArg::LockExclusive)
            .map_err(|(_, e)| e)
            .context("locking the cache of images")?;
        let image = Self { dir };
        if image.whole() {
            // Its age is the time since it was last used.
            File::open(&image.dir)?.set_modified(std::time::SystemTime::now())?;
            return Ok(image);
        }
        requirements()?;
        say(&format!("building the machines' image in {}", image.dir.display()));
        let began = Instant::now();
        let half = cache.join(format!("{key}.half"));
        if half.exists() {
            fs::remove_dir_all(&half)?;
        }
        fs::create_dir_all(&half)?;
        build::build(&half, more, customize, say)?;
        fs::rename(&half, &image.dir)?;
        ensure!(image.whole(), "the image in {} is not whole", image.dir.display());
        forget_old(&cache, &image.dir);
        say(&format!("the image was built in {:.1} s", began.elapsed().as_secs_f32()));
        Ok(image)
    }

    fn whole(&self) -> bool {
        [self.kernel(), self.archive(), self.root(), self.blank()].iter().all(|p| p.is_file())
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

/// The directory in which images are kept: `$WOLFPACK_VM_CACHE`, else `wolfpack-vm` in
/// `$XDG_CACHE_HOME` or `~/.cache`.
///
/// # Errors
/// None of the variables is set.
pub fn cache_dir() -> Result<PathBuf> {
    let var = |name| std::env::var_os(name).filter(|v| !v.is_empty()).map(PathBuf::from);
    if let Some(dir) = var(CACHE_VARIABLE) {
        return Ok(dir);
    }
    let base = var("XDG_CACHE_HOME").or_else(|| var("HOME").map(|home| home.join(".cache")));
    let base = base.context("neither HOME nor XDG_CACHE_HOME is set: where to keep the image?")?;
    Ok(base.join("wolfpack-vm"))
}

/// The programs that a lab of machines needs; an error names the package of what is missing.
///
/// # Errors
/// Not root, or a program is not installed.
pub fn requirements() -> Result<()> {
    ensure!(nix::unistd::geteuid().is_root(), "a lab of virtual machines needs root");
    let programs = [
        ("qemu-system-x86_64", "qemu-system-x86"),
        ("mmdebstrap", "mmdebstrap"),
        ("xz", "xz-utils"),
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

/// What an image is made from, as a name.
fn key(more: &[&str], customize: &str) -> String {
    let mut hash = Sha256::new();
    hash.update(FORMAT);
    hash.update(more.join(" "));
    hash.update(customize);
    build::ingredients(&mut |part| {
        hash.update(part.len().to_le_bytes());
        hash.update(part);
    });
    hash.update(fs::read("/etc/os-release").unwrap_or_default());
    let digest = hash.finalize();
    digest.iter().take(8).map(|b| format!("{b:02x}")).collect()
}

/// Removes the images that were used longest ago. Machines that run on one keep it open.
fn forget_old(cache: &Path, newest: &Path) {
    let Ok(entries) = fs::read_dir(cache) else { return };
    let mut images: Vec<_> = entries
        .flatten()
        .map(|e| e.path())
        .filter(|p| p != newest && is_image(p))
        .filter_map(|p| Some((fs::metadata(&p).ok()?.modified().ok()?, p)))
        .collect();
    images.sort();
    for (_, path) in images.iter().rev().skip(KEPT) {
        // It is a cache: what cannot be removed now is tried again at the next build.
        let _ = fs::remove_dir_all(path);
    }
}

fn is_image(path: &Path) -> bool {
    let name = path.file_name().map(OsStrExt::as_bytes).unwrap_or_default();
    name.len() == 16 && name.iter().all(u8::is_ascii_hexdigit) && path.is_dir()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_an_image_is_a_hash_and_stays_the_same() {
        let usual = key(&[], "");
        assert_eq!(usual, key(&[], ""));
        assert_ne!(usual, key(&["pacemaker"], ""));
        assert!(usual.len() == 16 && usual.bytes().all(|b| b.is_ascii_hexdigit()));
    }

    #[test]
    fn only_old_images_are_forgotten() {
        let cache = tempfile::tempdir().unwrap();
        let names: Vec<String> = (0..6).map(|n| format!("{n:016x}")).collect();
        for (age, name) in names.iter().enumerate() {
            let dir = cache.path().join(name);
            fs::create_dir(&dir).unwrap();
            let then = std::time::SystemTime::now() - std::time::Duration::from_secs(age as u64);
            File::open(&dir).unwrap().set_modified(then).unwrap();
        }
        fs::create_dir(cache.path().join("something-else")).unwrap();
        forget_old(cache.path(), &cache.path().join(&names[5]));
        let left = |name: &str| cache.path().join(name).exists();
        assert!(left(&names[5]), "the newest stays, whatever its time");
        assert!(left(&names[0]) && left(&names[1]) && left(&names[2]));
        assert!(!left(&names[3]) && !left(&names[4]));
        assert!(left("something-else"));
    }
}
