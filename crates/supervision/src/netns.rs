//! The network namespaces of containers and of units with a private network. The node's packet filter
//! and its list of sockets do not reach into them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::sched::{CloneFlags, setns};

const OWN: &str = "/proc/thread-self/ns/net";

#[derive(Debug)]
pub struct Netns(File);

impl Netns {
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        File::open(path).map(Self)
    }

    /// Runs `work` in the namespace. Sockets that it opens stay there.
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> io::Result<T> {
        let own = File::open(OWN)?;
        setns(&self.0, CloneFlags::CLONE_NEWNET)?;
        let done = work();
        setns(own, CloneFlags::CLONE_NEWNET)?;
        Ok(done)
    }
}

/// The namespaces of these processes, except the node's: by inode number, the file that opens each.
pub fn foreign(pids: impl IntoIterator<Item = i32>) -> BTreeMap<u64, PathBuf> {
    let inode = |path: &Path| fs::metadata(path).ok().map(|file| file.ino());
    let own = inode(Path::new(OWN));
    let files = pids.into_iter().map(|pid| PathBuf::from(format!("/proc/{pid}/ns/net")));
    files.filter_map(|file| Some((inode(&file).filter(|&n| Some(n) != own)?, file))).collect()
}
