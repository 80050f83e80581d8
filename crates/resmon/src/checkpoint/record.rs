//! The durable local record of this node's hold on a resource's checkpoints. It lets the node tell,
//! even after a crash or power cut, that no other node has run the resource since, and that its own
//! files are therefore the newest.

use std::fs::{DirBuilder, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use wolfpack_host::replace_file;
use wolfpack_types::ResourceId;

/// A record is two short lines.
const BYTES_MAX: u64 = 4096;

/// The record of one resource: a file that outlives the machine's power.
#[derive(Debug)]
pub(super) struct Record(PathBuf);

impl Record {
    pub(super) fn new(state_dir: &Path, resource: ResourceId) -> Self {
        Self(state_dir.join("checkpoints").join(resource.to_string()))
    }

    /// One of them is the hold of this node; none if it never ran the resource.
    pub(super) fn read(&self) -> io::Result<Vec<String>> {
        let mut text = String::new();
        match File::open(&self.0).and_then(|f| f.take(BYTES_MAX).read_to_string(&mut text)) {
            Ok(_) => Ok(text.lines().map(str::to_owned).collect()),
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            Err(e) => Err(e),
        }
    }

    /// Where the files are kept that the cluster's copy replaces: the node's own ones for good, and later
    /// ones until the next are replaced.
    pub(super) fn place_of_replaced(&self, is_first: bool) -> io::Result<PathBuf> {
        let first = self.0.with_extension("first");
        let place = if is_first && !first.exists() { first } else { self.0.with_extension("last") };
        DirBuilder::new().recursive(true).mode(0o700).create(&place)?;
        place.canonicalize()
    }

    /// Durable when it returns.
    pub(super) fn write(&self, holds: &[&str]) -> io::Result<()> {
        let dir = self.0.parent().unwrap_or(&self.0);
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        replace_file(&self.0, holds.join("\n").as_bytes(), 0o666)
    }
}

#[cfg(test)]
mod tests {
    use wolfpack_types::Guid;

    use super::*;

    #[test]
    fn what_was_written_last_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let record = Record::new(&dir.path().join("state"), ResourceId(Guid(7)));
        assert_eq!(record.read().unwrap(), Vec::<String>::new());
        record.write(&["a 1", "a 2"]).unwrap();
        record.write(&["a 2"]).unwrap();
        assert_eq!(record.read().unwrap(), ["a 2"]);
    }
}
