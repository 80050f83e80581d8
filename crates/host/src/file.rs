//! Durable replacement of a small file: after a power cut it has the old content or the new.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Replaces or creates the file, by way of `PATH.new`. `mode` is reduced by the umask.
///
/// One writer at a time: the temporary name is fixed, so that crashes leave at most one such file.
///
/// # Errors
/// The file cannot be written; it then has its old content. If only the directory cannot be
/// synced, the new content is visible but may not be durable.
pub fn replace_file(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    let temporary = Path::new(&temporary);
    let mut file = create(temporary, mode)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    // SMB servers refuse to rename an open file.
    drop(file);
    written.and_then(|()| fs::rename(temporary, path)).inspect_err(|_| {
        // It would occupy what is left of a full disk. The first error is the one to report.
        let _ = fs::remove_file(temporary);
    })?;
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(directory.unwrap_or_else(|| Path::new(".")))?.sync_all()
}

/// Replaces the file unless it has this content already. Returns whether it was replaced.
///
/// # Errors
/// As [`replace_file`].
pub fn update_file(path: &Path, bytes: &[u8], mode: u32) -> io::Result<bool> {
    if fs::read(path).is_ok_and(|now| now == bytes) {
        return Ok(false);
    }
    replace_file(path, bytes, mode).map(|()| true)
}

/// Never reuses a leftover file: it may have wider permissions, or be a link.
fn create(path: &Path, mode: u32) -> io::Result<File> {
    let open = || OpenOptions::new().write(true).create_new(true).mode(mode).open(path);
    match open() {
        Err(e) if e.kind() == ErrorKind::AlreadyExists => {
            fs::remove_file(path)?;
            open()
        }
        opened => opened,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, symlink};

    use super::*;

    #[test]
    fn a_file_is_replaced_only_if_it_differs() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("joined.toml");
        assert!(update_file(&path, b"one", 0o666).unwrap());
        assert!(!update_file(&path, b"one", 0o666).unwrap());
        assert!(update_file(&path, b"two", 0o666).unwrap());
        assert_eq!(fs::read(&path).unwrap(), b"two");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing is left behind");
        update_file(&dir.path().join("no/such"), b"two", 0o666).unwrap_err();
    }

    #[test]
    fn a_leftover_of_a_crash_does_not_receive_the_content() {
        let dir = tempfile::tempdir().unwrap();
        let (key, other) = (dir.path().join("key"), dir.path().join("other"));
        fs::write(&other, "public").unwrap();
        symlink(&other, dir.path().join("key.new")).unwrap();
        replace_file(&key, b"secret", 0o600).unwrap();
        assert_eq!(fs::read(&key).unwrap(), b"secret");
        assert_eq!(fs::symlink_metadata(&key).unwrap().mode() & 0o777, 0o600);
        assert_eq!(fs::read(&other).unwrap(), b"public");
    }

    #[test]
    fn a_failure_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("directory");
        fs::create_dir(&path).unwrap();
        replace_file(&path, b"text", 0o600).unwrap_err();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
