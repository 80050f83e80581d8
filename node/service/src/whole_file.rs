//! Small files that are replaced as a whole, durably: after a power cut there is the old text or the new one.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

/// Replaces the file as a whole, if it says anything else; whether it did.
pub(crate) fn keep(path: &Path, text: &str) -> io::Result<bool> {
    if fs::read_to_string(path).is_ok_and(|now| now == text) {
        return Ok(false);
    }
    let partial = path.with_extension("new");
    let mut file = File::create(&partial)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&partial, path)?;
    if let Some(folder) = path.parent() {
        File::open(folder)?.sync_all()?;
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_replaced_when_it_says_anything_else() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("joined.toml");
        assert!(keep(&path, "one").unwrap());
        assert!(!keep(&path, "one").unwrap());
        assert!(keep(&path, "two").unwrap());
        assert_eq!(fs::read_to_string(&path).unwrap(), "two");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing is left behind");
        keep(&dir.path().join("no/such"), "two").unwrap_err();
    }
}
