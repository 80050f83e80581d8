//! What a node knows of a guest until its next boot: its lock, its receipt, and its QEMU.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use wolfpack_diskarb::gate::stand_in;
use wolfpack_host::replace_file;
use wolfpack_kinds::domain::Domain;

/// `wolfpack-guests` has the lock of this name while it runs.
pub const DAEMON: &str = "daemon";
/// The ending of the file that says why a migration has just failed. The monitor makes a warning of it.
pub const FAILURE: &str = "failure";
/// The ending of the file that exists from the end of a receipt until the guest runs.
pub const UNRESUMED: &str = "unresumed";
/// Its ending from then until the next start.
pub const RESUMED: &str = "resumed";
/// The ending of the file with the path of the saved memory, and of the one that exists if that is another node's.
pub const MEMORY: &str = "memory";
pub const FOREIGN: &str = "foreign";
/// The ending of the file with the snapshot that the next start goes back to, and of the one with its error. The
/// former counts only while it is locked.
pub const REVERT: &str = "revert";
pub const REVERTED: &str = "reverted";
/// The ending of the file that exists while QEMU waits for a record of its images.
const HALTED: &str = "halted";
/// For how long it waits at most.
pub const HALT_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub struct Files {
    directory: PathBuf,
    /// Of its resource.
    pub id: String,
}

/// The process of a domain. No request to libvirt, which may hang or be restarting.
#[must_use]
pub fn qemu(domain: &str) -> Option<i32> {
    let pid: i32 =
        fs::read_to_string(format!("/run/libvirt/qemu/{domain}.pid")).ok()?.trim().parse().ok()?;
    let arguments = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    String::from_utf8_lossy(&arguments).contains(&format!("\0guest={domain},")).then_some(pid)
}

fn disks(domain: &Domain) -> String {
    domain.disks.iter().flat_map(|disk| [disk.path.as_deref().unwrap_or_default(), "\n"]).collect()
}

impl Files {
    #[must_use]
    pub fn new(run_dir: &Path, id: &str) -> Self {
        Self { directory: run_dir.join("guests"), id: id.into() }
    }

    /// Of all guests that have a receipt.
    pub fn with_receipts(run_dir: &Path) -> impl Iterator<Item = Self> {
        let entries = fs::read_dir(run_dir.join("guests")).into_iter().flatten().flatten();
        entries.filter_map(|entry| {
            Some(Self::new(run_dir, entry.file_name().to_str()?.strip_suffix(".receipt")?))
        })
    }

    #[must_use]
    pub fn path(&self, ending: &str) -> PathBuf {
        self.directory.join(format!("{}.{ending}", self.id))
    }

    /// Whoever makes, resumes, sends or discards its QEMU has this. None: another has it.
    ///
    /// # Errors
    /// The file cannot be made.
    pub fn lock(&self) -> io::Result<Option<File>> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        let file = File::create(self.path("lock"))?;
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => Ok(None),
            locked => Ok(locked.map(|()| Some(file))?),
        }
    }

    /// Waits for the lock with this ending.
    ///
    /// # Errors
    /// The file cannot be made.
    pub fn turn(&self, ending: &str) -> io::Result<File> {
        let file = File::create(self.path(ending))?;
        file.lock().map(|()| file)
    }

    /// Stops QEMU's process until [`Self::release`].
    ///
    /// # Errors
    /// It has ended.
    pub fn halt(&self, qemu: i32) -> io::Result<()> {
        File::create(self.path(HALTED))?;
        Ok(kill(Pid::from_raw(qemu), Signal::SIGSTOP)?)
    }

    /// Ends a halt that has lasted so long.
    pub fn release(&self, after: Duration) {
        let Ok(since) = fs::metadata(self.path(HALTED)).and_then(|about| about.modified()) else {
            return;
        };
        if since.elapsed().unwrap_or(after) >= after {
            // It may end at any time.
            let _ = self.qemu().map(|pid| kill(Pid::from_raw(pid), Signal::SIGCONT));
            self.forget(HALTED);
        }
    }

    #[must_use]
    pub fn is_locked(&self) -> bool {
        self.is_taken("lock")
    }

    #[must_use]
    pub fn is_taken(&self, ending: &str) -> bool {
        File::open(self.path(ending))
            .is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }

    /// Returns the path.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn write(&self, ending: &str, text: &str) -> io::Result<String> {
        let path = self.path(ending);
        replace_file(&path, text.as_bytes(), 0o600).map(|()| path.display().to_string())
    }

    #[must_use]
    pub fn read(&self, ending: &str) -> Option<String> {
        fs::read_to_string(self.path(ending)).ok()
    }

    /// There may be none.
    pub fn forget(&self, ending: &str) {
        let _ = fs::remove_file(self.path(ending));
    }

    /// The name that its QEMU has here. The definition may have another by now.
    #[must_use]
    pub fn domain(&self) -> Option<String> {
        self.read("name")
    }

    #[must_use]
    pub fn qemu(&self) -> Option<i32> {
        qemu(&self.domain()?)
    }

    /// Notes where the disks of a guest are that is about to run.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn note_disks(&self, domain: &Domain) -> io::Result<()> {
        self.write("disks", &disks(domain)).map(drop)
    }

    /// Memory must not be resumed on other disks than it knows.
    #[must_use]
    pub fn has_disks_of(&self, domain: &Domain) -> bool {
        self.read("disks") == Some(disks(domain))
    }

    /// One that cannot be read fits no record.
    #[must_use]
    pub fn receipt(&self) -> Option<u64> {
        match fs::read_to_string(self.path("receipt")) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => None,
            text => Some(text.unwrap_or_default().parse().unwrap_or_default()),
        }
    }

    /// Writes the receipt for a QEMU that is about to be made.
    ///
    /// # Errors
    /// A guest of this name runs, which is not the cluster's to end.
    pub fn expect(&self, domain: &str, number: u64) -> io::Result<()> {
        if qemu(domain).is_some() {
            return Err(io::Error::other(format!(
                "a guest '{domain}' runs there outside the cluster; shut it down"
            )));
        }
        self.write("name", domain)?;
        self.write("receipt", &number.to_string()).map(drop)
    }

    /// Ends a QEMU that has a receipt, and removes what was made for it.
    ///
    /// # Errors
    /// Something of it is left.
    pub fn discard(&self, virsh: impl Fn(&[&str]) -> Result<String, String>) -> io::Result<()> {
        let Some(domain) = self.domain() else {
            return Ok(());
        };
        if self.receipt().is_none() {
            return Ok(());
        }
        // Also without a process: libvirt may be making one.
        if let (Err(why), Some(_)) = (virsh(&["destroy", &domain]), self.qemu()) {
            return Err(io::Error::other(why));
        }
        stand_in::remove(&self.id).map_err(io::Error::other)?;
        fs::remove_file(self.path("receipt"))
    }
}
