//! Freezes and thaws control groups, for the hold (P13).

use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use wolfpack_ipowner::CgroupId;

use super::Cgroup;

impl Cgroup {
    /// That of the guard which has this run directory.
    ///
    /// # Errors
    /// The guard has none.
    pub fn of_node(run_dir: &Path) -> io::Result<Self> {
        // This process may have another mount namespace than the guard.
        super::mounted().or_else(super::mount);
        Ok(Self::at(fs::read_to_string(run_dir.join(super::RECORD))?.into()))
    }

    /// No user code runs in it after this returns. A process in an uninterruptible call finishes
    /// that call first, as it would after SIGKILL, so there is no need to wait for `frozen 1`.
    ///
    /// # Errors
    /// It does not exist, or the kernel refuses.
    pub fn freeze(&self) -> io::Result<()> {
        self.write_freeze(b"1")
    }

    /// Lets its processes run. No control group: nothing to do.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn thaw(&self) -> io::Result<()> {
        match self.write_freeze(b"0") {
            // ENODEV: systemd has removed it since the file was opened.
            Err(e) if e.kind() == ErrorKind::NotFound || e.raw_os_error() == Some(libc::ENODEV) => {
                Ok(())
            }
            other => other,
        }
    }

    /// Kills its processes without a thaw (H4). The freeze would outlive them and catch whatever
    /// starts here next, such as a stop action, so it is lifted afterwards.
    ///
    /// # Errors
    /// The kernel refuses; it is still frozen then.
    pub fn kill_frozen(&self) -> io::Result<()> {
        self.kill()?;
        self.children()
            .unwrap_or_default()
            .into_iter()
            .chain(self.parts())
            .try_for_each(|c| c.thaw())
    }

    /// False if it does not exist.
    pub fn is_thawed(&self) -> bool {
        fs::read(self.freezer()).is_ok_and(|state| state.starts_with(b"0"))
    }

    pub fn freezer(&self) -> PathBuf {
        self.path.join("cgroup.freeze")
    }

    /// Whether a process is directly in it. True if that cannot be read.
    pub fn has_own_processes(&self) -> bool {
        !fs::read(self.path.join("cgroup.procs")).is_ok_and(|pids| pids.is_empty())
    }

    /// Wakes those who watch `cgroup.events`. The kernel does that up to 10 ms after a change, but
    /// reports a truncation at once, and ignores the new size.
    ///
    /// # Errors
    /// The control group does not exist.
    pub fn notify_watchers(&self) -> io::Result<()> {
        Ok(nix::unistd::truncate(&self.path.join("cgroup.events"), 0)?)
    }

    /// Moves the processes that are directly in it. They must be frozen, or one might fork meanwhile.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn move_processes(&self, to: &Self) -> io::Result<()> {
        let pids = fs::read_to_string(self.path.join("cgroup.procs")).unwrap_or_default();
        // 0 stands for a process of another namespace there, and for the writer here.
        pids.lines().filter(|pid| *pid != "0").try_for_each(|pid| {
            match fs::write(to.path.join("cgroup.procs"), pid) {
                Err(e) if e.raw_os_error() == Some(libc::ESRCH) => Ok(()),
                moved => moved,
            }
        })
    }

    fn write_freeze(&self, value: &[u8]) -> io::Result<()> {
        OpenOptions::new().write(true).open(self.freezer())?.write_all(value)
    }

    /// Whether it is `other` or below it.
    pub fn is_within(&self, other: &Self) -> bool {
        self.path.starts_with(&other.path)
    }

    /// The control groups directly below it.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn children(&self) -> io::Result<Vec<Self>> {
        let mut children = Vec::new();
        // Each directory in it adds a link, and listing its many files would take far longer.
        if fs::metadata(&self.path)?.nlink() == 2 {
            return Ok(children);
        }
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                children.push(Self::at(entry.path()));
            }
        }
        Ok(children)
    }

    /// Its name for the packet filter.
    ///
    /// # Errors
    /// It does not exist.
    pub fn id(&self) -> io::Result<CgroupId> {
        let own = fs::metadata(&self.path)?;
        let above = self.path.ancestors().skip(1);
        let level = above.take_while(|dir| dir.metadata().is_ok_and(|m| m.dev() == own.dev()));
        Ok(CgroupId { level: u32::try_from(level.count()).unwrap_or(u32::MAX), inode: own.ino() })
    }
}
