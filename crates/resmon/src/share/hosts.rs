//! Manages a resource's lines in a hosts file. Each ends with a comment that names the resource, so
//! it can be found again after others have edited the file. Readers see either the whole old file
//! or the whole new one.

use std::fs::{self, File};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use wolfpack_resource::kind::Fault;
use wolfpack_types::ResourceId;

/// A longer file is no hosts file.
const BYTES_MAX: u64 = 16 << 20;

fn mark(resource: ResourceId) -> String {
    format!("# wolfpack {resource}")
}

/// The file without the resource's lines, and with new ones at its end.
fn edited(old: &[u8], resource: ResourceId, lines: &[String]) -> Vec<u8> {
    let mark = mark(resource);
    let theirs = |line: &&[u8]| !line.trim_ascii_end().ends_with(mark.as_bytes());
    let mut new = old.split_inclusive(|&b| b == b'\n').filter(theirs).collect::<Vec<_>>().concat();
    if !lines.is_empty() && new.last().is_some_and(|&b| b != b'\n') {
        new.push(b'\n');
    }
    for line in lines {
        new.extend_from_slice(format!("{line} {mark}\n").as_bytes());
    }
    new
}

/// Gives a file the lines of a resource, in the place of those that it has; none: removes them.
///
/// # Errors
/// The file cannot be read or replaced.
pub(crate) fn set(file: &Path, resource: ResourceId, lines: &[String]) -> Result<(), Fault> {
    let fail = |e: std::io::Error| Fault::of(&e).while_doing(format_args!("{}", file.display()));
    // A link stays one.
    let file: PathBuf = match fs::canonicalize(file) {
        Err(e) if e.kind() == ErrorKind::NotFound && lines.is_empty() => return Ok(()),
        Err(e) if e.kind() == ErrorKind::NotFound => file.into(),
        other => other.map_err(fail)?,
    };
    let dir = file.parent().unwrap_or_else(|| Path::new("/"));
    // Other monitors write it too.
    let lock = Flock::lock(File::open(dir).map_err(fail)?, FlockArg::LockExclusive);
    let _lock = lock.map_err(|(_, e)| fail(e.into()))?;
    let mut old = Vec::new();
    match File::open(&file) {
        Ok(opened) => {
            opened.take(BYTES_MAX + 1).read_to_end(&mut old).map_err(fail)?;
        }
        Err(e) if e.kind() == ErrorKind::NotFound => {}
        Err(e) => return Err(fail(e)),
    }
    if old.len() as u64 > BYTES_MAX {
        return Err(Fault(format!("{} is too long for a hosts file", file.display())));
    }
    let new = edited(&old, resource, lines);
    if new == old { Ok(()) } else { replace(&file, dir, &new).map_err(fail) }
}

fn replace(file: &Path, dir: &Path, content: &[u8]) -> std::io::Result<()> {
    let temporary = dir.join(format!(".wolfpack-hosts-{}", std::process::id()));
    let mut new = File::create(&temporary)?;
    let written = (|| {
        new.write_all(content)?;
        match fs::metadata(file) {
            Ok(old) => {
                chown(&temporary, Some(old.uid()), Some(old.gid()))?;
                new.set_permissions(old.permissions())?;
            }
            Err(_) => new.set_permissions(fs::Permissions::from_mode(0o644))?,
        }
        // A power cut after the rename must not leave the machine an empty file.
        new.sync_all()?;
        fs::rename(&temporary, file)
    })();
    if written.is_ok() {
        return written;
    }
    fs::remove_file(&temporary)?;
    match written {
        // Containers have it mounted: then it can only be written as it is.
        Err(e) if e.raw_os_error() == Some(Errno::EBUSY as i32) => fs::write(file, content),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use wolfpack_types::Guid;

    use super::*;

    #[test]
    fn only_the_resource_s_own_lines_come_and_go() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("hosts");
        let (a, b) = (ResourceId(Guid(1)), ResourceId(Guid(2)));
        set(&file, a, &[]).unwrap();
        assert!(!file.exists());
        fs::write(&file, b"127.0.0.1 localhost\n# \xff").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
        set(&file, a, &["10.0.0.5 web".into()]).unwrap();
        set(&file, b, &["10.0.0.6 db".into()]).unwrap();
        set(&file, a, &["10.0.0.7 web".into()]).unwrap();
        let text = String::from_utf8_lossy(&fs::read(&file).unwrap()).into_owned();
        assert!(!text.contains("10.0.0.5") && text.contains("10.0.0.6 db"), "{text}");
        assert!(text.contains("\n10.0.0.7 web # wolfpack 0"), "{text}");
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o640);
        set(&file, a, &[]).unwrap();
        set(&file, b, &[]).unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"127.0.0.1 localhost\n# \xff\n");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "a temporary file is left");
    }
}
