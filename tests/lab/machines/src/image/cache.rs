//! Keeps the images of virtual machines and containers, each under a hash of all that it is made from.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};

/// Names the directory in which images are kept.
const CACHE_VARIABLE: &str = "WOLFPACK_VM_CACHE";
/// An image that nobody has used for so long is removed.
const KEPT: Duration = Duration::from_hours(14 * 24);

/// The directory in which images are kept: `$WOLFPACK_VM_CACHE`, else `wolfpack-vm` in
/// `$XDG_CACHE_HOME` or `~/.cache`.
///
/// # Errors
/// None of the variables is set.
pub fn directory() -> Result<PathBuf> {
    let var = |name| std::env::var_os(name).filter(|v| !v.is_empty()).map(PathBuf::from);
    if let Some(dir) = var(CACHE_VARIABLE) {
        return Ok(dir);
    }
    let base = var("XDG_CACHE_HOME").or_else(|| var("HOME").map(|home| home.join(".cache")));
    let base = base.context("neither HOME nor XDG_CACHE_HOME is set: where to keep the image?")?;
    Ok(base.join("wolfpack-vm"))
}

/// The directory of the image with these parts. If there is none, `make` fills an empty one.
pub(crate) fn get(parts: &[&str], make: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    get_in(&directory()?, KEPT, parts, make)
}

/// As [`get`], in another cache, whose entries go when they have been unused for `kept`.
pub(crate) fn get_in(
    cache: &Path,
    kept: Duration,
    parts: &[&str],
    make: impl FnOnce(&Path) -> Result<()>,
) -> Result<PathBuf> {
    fs::create_dir_all(cache).with_context(|| format!("making {}", cache.display()))?;
    let digest = Sha256::digest(parts.join("\0"));
    let dir = cache.join(digest.iter().take(8).map(|b| format!("{b:02x}")).collect::<String>());
    // One process builds; the others wait, and find what it has made.
    let lock = File::create(dir.with_extension("lock"))?;
    lock.lock()?;
    if !dir.exists() {
        forget_old(cache, kept);
        let (began, half) = (Instant::now(), dir.with_extension("half"));
        eprintln!("building {}", dir.display());
        if half.exists() {
            fs::remove_dir_all(&half)?;
        }
        fs::create_dir(&half)?;
        make(&half)?;
        fs::rename(&half, &dir)?;
        eprintln!("built in {:.1?}", began.elapsed());
    }
    File::open(&dir)?.set_modified(SystemTime::now())?;
    Ok(dir)
}

fn forget_old(cache: &Path, kept: Duration) {
    for entry in fs::read_dir(cache).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let is_ours = name.len() == 16 && name.as_encoded_bytes().iter().all(u8::is_ascii_hexdigit);
        let unused = entry.metadata().ok().and_then(|about| about.modified().ok()?.elapsed().ok());
        if is_ours && unused.is_some_and(|unused| unused > kept) {
            // Renamed first, so that what cannot be removed is not taken for a whole image.
            let half = entry.path().with_extension("half");
            let _ = fs::rename(entry.path(), &half).and_then(|()| fs::remove_dir_all(half));
        }
    }
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    #[test]
    fn an_image_is_made_once_and_a_failed_one_again() {
        let cache = tempfile::tempdir().unwrap();
        get_in(cache.path(), KEPT, &["a"], |_| bail!("no mirror")).unwrap_err();
        let made = get_in(cache.path(), KEPT, &["a"], |to| Ok(fs::write(to.join("f"), "")?));
        let found = get_in(cache.path(), KEPT, &["a"], |_| bail!("made twice")).unwrap();
        assert!(made.unwrap() == found && found.join("f").exists());
    }

    #[test]
    fn only_unused_images_are_forgotten() {
        let cache = tempfile::tempdir().unwrap();
        let get = |part| get_in(cache.path(), KEPT, &[part], |_| Ok(())).unwrap();
        let all = [get("unused"), get("used"), cache.path().join("something-else")];
        fs::create_dir(&all[2]).unwrap();
        for dir in &all {
            File::open(dir).unwrap().set_modified(SystemTime::now() - 2 * KEPT).unwrap();
        }
        get("used");
        get("new");
        assert_eq!(all.map(|dir| dir.exists()), [false, true, true]);
    }
}
