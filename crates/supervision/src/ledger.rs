//! The ledger: one small file per resource that records what may be running on this node. It is
//! written *before* the resource starts and removed after it has stopped.
//!
//! The ledger outlives the monitors and the guard: it tells a restarted monitor what it can attach
//! to, and a restarted guard what it must terminate. It is kept in the run directory, which a
//! reboot empties; where that does not happen, the boot id reveals stale entries.
//!
//! Files are replaced by rename, so a reader sees a whole entry or none. Nothing is synced, because
//! entries must survive only the death of a process, not of the machine.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use wolfpack_host::replace_file;
use wolfpack_types::{Guid, NodeInc, ResourceId};

use crate::action::Action;
use crate::cgroup::Cgroup;
use crate::footprint::Footprint;
use crate::systemd::permits;
use crate::tree::{self, ProcessId};

/// Version of the entries.
const VERSION: u16 = 1;

/// No entry is longer: the properties of a resource fit one packet.
const ENTRY_BYTES_MAX: u64 = 512 * 1024;

/// Has an empty file for each entry of a job, so that a stop need not read all entries.
const JOBS: &str = ".jobs";

/// Times of files are no finer than some milliseconds.
const SETTLED: Duration = Duration::from_millis(500);

/// What may run of one resource.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Entry {
    version: u16,
    /// The boot in which it was started: of another boot nothing runs any more.
    boot: String,
    #[serde(rename = "life")]
    pub instance: NodeInc,
    /// The process that wrote it and holds the resource.
    pub monitor: ProcessId,
    pub resource: ResourceId,
    pub name: String,
    pub what: Held,
    /// Its work is in processes of its own: some were there when it had come online.
    #[serde(default)]
    pub own_processes: bool,
    #[serde(default)]
    pub at_lease_end: AtLeaseEnd,
    #[serde(default)]
    pub footprint: Footprint,
    /// Its name at the resource's start.
    #[serde(default)]
    pub group: String,
    /// Every leader waits for its group as for a long lease (H15).
    #[serde(default)]
    pub has_long_wait: bool,
    /// Its table blocks ports unless the guard renews their lease.
    #[serde(default)]
    pub guards_ports: bool,
    /// It has come online, and its stop has not begun.
    #[serde(default)]
    pub admits_jobs: bool,
    /// It is no resource, and the core does not know its identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<Job>,
}

/// What the guard may do with a resource when the lease ends (P13).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AtLeaseEnd {
    #[default]
    Kill,
    /// Hold it for this instance only: part of it lives in its monitor.
    Hold,
    /// Hold it, also for an heir that finds this fingerprint.
    Bequeath(u32),
}

/// What a resource holds.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Held {
    /// Processes: the first one (unknown while it is being started), all in the cgroup, all with
    /// the resource's mark in their environment.
    Application {
        process: Option<ProcessId>,
        cgroup: Option<Cgroup>,
        /// The program, where a daemon does its work (see [`crate::daemons`]).
        #[serde(default, skip_serializing_if = "Option::is_none")]
        client: Option<String>,
    },
    Address {
        ip: IpAddr,
        prefix: u8,
        interface: String,
    },
    /// A session in the monitor's own process: ends with it.
    Disk {
        disk: String,
    },
    /// What a program ends (an agent, a script), and the processes in the cgroup or with the resource's
    /// mark.
    Program {
        end: Action,
        cgroup: Option<Cgroup>,
    },
    /// Whatever a plug-in holds, in the monitor's own process and in processes that it started,
    /// which are in the cgroup or carry the resource's mark.
    Plugin {
        file: String,
        cgroup: Option<Cgroup>,
    },
}

impl Held {
    /// The control group of its processes.
    pub const fn cgroup(&self) -> Option<&Cgroup> {
        match self {
            Self::Application { cgroup, .. }
            | Self::Program { cgroup, .. }
            | Self::Plugin { cgroup, .. } => cgroup.as_ref(),
            Self::Address { .. } | Self::Disk { .. } => None,
        }
    }

    /// `fingerprint` is none if the core or the type forbids a hold. `steady`: it is neither
    /// starting nor stopping.
    pub fn at_lease_end(&self, fingerprint: Option<u32>, steady: bool) -> AtLeaseEnd {
        let Some(fingerprint) = fingerprint else { return AtLeaseEnd::Kill };
        match self {
            Self::Application { client: Some(_), .. } => AtLeaseEnd::Kill,
            // systemd and the kernel go on with a start or a stop while the monitor is frozen.
            Self::Program { end, .. } if !end.inside && !steady => AtLeaseEnd::Kill,
            Self::Disk { .. } if !steady => AtLeaseEnd::Kill,
            Self::Disk { disk } if !disk.starts_with('/') => AtLeaseEnd::Hold,
            Self::Plugin { .. } => AtLeaseEnd::Hold,
            Self::Application { .. }
            | Self::Address { .. }
            | Self::Program { .. }
            | Self::Disk { .. } => AtLeaseEnd::Bequeath(fingerprint),
        }
    }
}

impl Entry {
    /// An entry of this boot and this process.
    #[must_use]
    pub fn new(instance: NodeInc, resource: ResourceId, name: &str, what: Held) -> Self {
        let monitor = tree::own_id();
        Self {
            version: VERSION,
            boot: boot_id().into(),
            instance,
            monitor,
            resource,
            name: name.into(),
            what,
            own_processes: false,
            at_lease_end: AtLeaseEnd::Kill,
            footprint: Footprint::default(),
            group: String::new(),
            has_long_wait: false,
            guards_ports: false,
            admits_jobs: false,
            job: None,
        }
    }

    /// Whether it was made since the machine started.
    #[must_use]
    pub fn of_this_boot(&self) -> bool {
        // Where that is not known it may run.
        boot_id().is_empty() || self.boot == boot_id()
    }

    /// The units that have a permit for it.
    pub fn units(&self) -> impl Iterator<Item = &str> {
        let paths = match &self.what {
            Held::Program { end, .. } => end.environment.get(permits::VARIABLE),
            _ => None,
        };
        paths.into_iter().flat_map(|paths| paths.lines()).filter_map(|path| path.rsplit('/').next())
    }

    /// What may run on for it though all its processes have been killed, in words.
    #[must_use]
    pub fn elsewhere(&self) -> Option<String> {
        match &self.what {
            Held::Application { client: Some(client), .. } if self.of_this_boot() => {
                Some(format!("the work that '{client}' started for '{}'", self.name))
            }
            _ => None,
        }
    }
}

/// The mark in the environment of every process of a resource.
#[must_use]
pub fn mark(resource: ResourceId) -> String {
    format!("{MARK_NAME}={resource}")
}

/// Name of the variable that marks processes of a resource.
pub const MARK_NAME: &str = "WOLFPACK_RESOURCE_ID";

/// Read once: a process that cannot open a file any more must not take everything for another boot's.
fn boot_id() -> &'static str {
    static ID: OnceLock<String> = OnceLock::new();
    let read = || fs::read_to_string("/proc/sys/kernel/random/boot_id");
    ID.get_or_init(|| read().unwrap_or_default().trim().into())
}

/// The ledger cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum LedgerError {
    #[error("cannot {act} {}", path.display())]
    Io { act: &'static str, path: PathBuf, source: io::Error },
    #[error(
        "{} cannot be read ({why}); it names something that may be running: stop that manually, \
         then remove the file", path.display()
    )]
    Unreadable { path: PathBuf, why: String },
}

/// The directory of entries.
#[derive(Clone, Debug)]
pub struct Ledger {
    dir: PathBuf,
}

impl Ledger {
    /// Opens the ledger of a run directory.
    ///
    /// # Errors
    /// The directory cannot be made.
    pub fn open(run_dir: &Path) -> Result<Self, LedgerError> {
        let dir = run_dir.join("ledger");
        // While a file can still be opened.
        let _ = boot_id();
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir);
        made.map_err(|source| LedgerError::Io { act: "make", path: dir.clone(), source })?;
        Ok(Self { dir })
    }

    /// One that is there.
    pub fn at(dir: &Path) -> Self {
        Self { dir: dir.into() }
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn run_dir(&self) -> &Path {
        self.dir.parent().unwrap_or(&self.dir)
    }

    fn job_mark(&self, job: ResourceId) -> PathBuf {
        self.dir.join(JOBS).join(job.to_string())
    }

    /// The entries of jobs.
    ///
    /// # Errors
    /// One of them cannot be read.
    pub fn jobs(&self) -> Result<Vec<Entry>, LedgerError> {
        let path = self.dir.join(JOBS);
        let fail = |source| LedgerError::Io { act: "read", path: path.clone(), source };
        let marks = match fs::read_dir(&path) {
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            marks => marks.map_err(fail)?,
        };
        let mut jobs = Vec::new();
        for mark in marks {
            if let Some(id) = mark.map_err(fail)?.file_name().to_str().and_then(Guid::parse) {
                jobs.extend(self.get(ResourceId(id))?);
            }
        }
        Ok(jobs)
    }

    pub fn path(&self, resource: ResourceId) -> PathBuf {
        self.dir.join(format!("{resource}.json"))
    }

    fn stop_failure_path(&self, resource: ResourceId) -> PathBuf {
        self.dir.join(format!(".{resource}.stop-failure"))
    }

    /// Why the guard's clean-up has failed to stop the resource.
    pub(crate) fn stop_failure(&self, resource: ResourceId) -> Option<String> {
        fs::read_to_string(self.stop_failure_path(resource)).ok()
    }

    /// Records that, and returns whether the reason is new. Other times or process ids do not make it new.
    pub fn record_stop_failure(&self, resource: ResourceId, why: &str) -> bool {
        let without_digits = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
        let known = self.stop_failure(resource);
        let is_new = known.is_none_or(|known| without_digits(&known) != without_digits(why));
        if is_new {
            // At worst the reason is logged again.
            let _ = replace_file(&self.stop_failure_path(resource), why.as_bytes(), 0o600);
        }
        is_new
    }

    /// Writes an entry, replacing an older one.
    ///
    /// # Errors
    /// It cannot be written: then the resource must not be started.
    pub fn put(&self, entry: &Entry) -> Result<(), LedgerError> {
        let path = self.path(entry.resource);
        let fail = |act, source| LedgerError::Io { act, path: path.clone(), source };
        let bytes = serde_json::to_vec_pretty(entry)
            .map_err(|e| LedgerError::Unreadable { path: path.clone(), why: e.to_string() })?;
        if entry.job.is_some() {
            fs::create_dir_all(self.dir.join(JOBS))
                .and_then(|()| fs::write(self.job_mark(entry.resource), ""))
                .map_err(|e| fail("write", e))?;
        }
        let temporary = self.dir.join(format!(".{}.{}", entry.resource, std::process::id()));
        fs::write(&temporary, bytes).map_err(|e| fail("write", e))?;
        fs::rename(&temporary, &path).map_err(|e| fail("replace", e))
    }

    /// Removes an entry: nothing of the resource runs any more.
    ///
    /// # Errors
    /// It cannot be removed.
    pub fn remove(&self, resource: ResourceId) -> Result<(), LedgerError> {
        // There is seldom one.
        let _ = fs::remove_file(self.stop_failure_path(resource));
        let path = self.path(resource);
        match fs::remove_file(&path) {
            Err(source) if source.kind() != ErrorKind::NotFound => {
                Err(LedgerError::Io { act: "remove", path, source })
            }
            _ => {
                // Only a job has one.
                let _ = fs::remove_file(self.job_mark(resource));
                Ok(())
            }
        }
    }

    /// The entry of a resource.
    ///
    /// # Errors
    /// It cannot be read or understood.
    pub fn get(&self, resource: ResourceId) -> Result<Option<Entry>, LedgerError> {
        read(&self.path(resource))
    }

    /// Whether it holds nothing, not even an entry that cannot be read. A ledger that cannot be
    /// looked at does not count as empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        fs::read_dir(&self.dir).is_ok_and(|mut dir| {
            dir.all(|file| file.is_ok_and(|f| f.file_name().as_encoded_bytes().starts_with(b".")))
        })
    }

    /// When it last changed, where that was long enough ago that a further change has another time; entries
    /// are replaced by rename, so the directory tells.
    pub fn settled(&self) -> Option<SystemTime> {
        let changed = fs::metadata(&self.dir).ok()?.modified().ok()?;
        changed.elapsed().is_ok_and(|age| age > SETTLED).then_some(changed)
    }

    /// All entries, and what is wrong with those that cannot be read.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn all(&self) -> Result<(Vec<Entry>, Vec<LedgerError>), LedgerError> {
        let fail = |source| LedgerError::Io { act: "read", path: self.dir.clone(), source };
        let mut entries = Vec::new();
        let mut errors = Vec::new();
        for file in fs::read_dir(&self.dir).map_err(fail)? {
            let path = file.map_err(fail)?.path();
            let named = |p: &Path| Guid::parse(p.file_stem()?.to_str()?);
            // Temporary files of a writer that died are no entries.
            if path.extension().is_none_or(|e| e != "json") || named(&path).is_none() {
                continue;
            }
            match read(&path) {
                Ok(entry) => entries.extend(entry),
                Err(e) => errors.push(e),
            }
        }
        Ok((entries, errors))
    }
}

fn read(path: &Path) -> Result<Option<Entry>, LedgerError> {
    use io::Read;
    let fail = |source| LedgerError::Io { act: "read", path: path.into(), source };
    let unreadable = |why: String| LedgerError::Unreadable { path: path.into(), why };
    let file = match fs::File::open(path) {
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
        other => other.map_err(fail)?,
    };
    let mut bytes = Vec::new();
    file.take(ENTRY_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(fail)?;
    if bytes.len() as u64 > ENTRY_BYTES_MAX {
        return Err(unreadable(format!("longer than {ENTRY_BYTES_MAX} bytes")));
    }
    let entry: Entry = serde_json::from_slice(&bytes).map_err(|e| unreadable(e.to_string()))?;
    if entry.version != VERSION {
        return Err(unreadable(format!("version {}, not {VERSION}", entry.version)));
    }
    if path.file_stem().and_then(|s| s.to_str()) != Some(entry.resource.to_string().as_str()) {
        return Err(unreadable(format!("it is about resource {}", entry.resource)));
    }
    Ok(Some(entry))
}

/// What the ledger knows of a job, beside its processes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Job {
    /// Those of its group that ran when it began. Unlike the group's name, they cannot change meanwhile.
    pub resources: Vec<ResourceId>,
    pub user: u32,
    /// Of its control group. systemd makes a new one for each run of a unit.
    pub inode: u64,
}

impl Ledger {
    /// Names a resource that the guard waits for. If its stop has failed, adds why and what to do.
    pub fn describe_stop(&self, entry: &Entry) -> String {
        let name = &entry.name;
        let Some(why) = self.stop_failure(entry.resource) else {
            return format!("resource '{name}' (its stop is under way)");
        };
        format!(
            "resource '{name}' ({why}; the stop is repeated: remove the cause, or stop the resource by \
         hand and delete {})",
            self.path(entry.resource).display()
        )
    }
}

#[cfg(test)]
mod tests {
    use wolfpack_types::{Incarnation, NodeId};

    use super::*;

    fn entry(n: u128) -> Entry {
        let instance = NodeInc::new(NodeId::new(1).unwrap(), Incarnation(4));
        let what = Held::Address { ip: [10, 0, 0, 5].into(), prefix: 24, interface: "eth0".into() };
        Entry::new(instance, ResourceId(Guid(n)), "web-ip", what)
    }

    #[test]
    fn entries_come_back_and_go() {
        let dir = tempfile::tempdir().unwrap();
        let ledger = Ledger::open(dir.path()).unwrap();
        ledger.put(&entry(1)).unwrap();
        ledger.put(&entry(2)).unwrap();
        assert_eq!(ledger.get(ResourceId(Guid(1))).unwrap(), Some(entry(1)));
        assert!(entry(1).of_this_boot());
        assert_eq!(ledger.all().unwrap().0.len(), 2);
        let settled = loop {
            if let Some(at) = ledger.settled() {
                break at;
            }
            std::thread::yield_now();
        };
        ledger.put(&entry(2)).unwrap();
        assert_ne!(ledger.settled(), Some(settled));
        ledger.remove(ResourceId(Guid(1))).unwrap();
        ledger.remove(ResourceId(Guid(1))).unwrap();
        assert_eq!(ledger.get(ResourceId(Guid(1))).unwrap(), None);
    }

    #[test]
    fn what_cannot_be_understood_is_said_not_skipped() {
        let dir = tempfile::tempdir().unwrap();
        let ledger = Ledger::open(dir.path()).unwrap();
        let path = ledger.path(ResourceId(Guid(1)));
        let good = serde_json::to_vec(&entry(1)).unwrap();
        for cut in 0..good.len() {
            fs::write(&path, &good[..cut]).unwrap();
            assert_eq!(ledger.all().unwrap().1.len(), 1, "cut at {cut}");
        }
        fs::write(&path, serde_json::to_vec(&entry(2)).unwrap()).unwrap();
        assert!(ledger.get(ResourceId(Guid(1))).unwrap_err().to_string().contains("about"));
        fs::write(&path, vec![b' '; 600_000]).unwrap();
        assert!(ledger.get(ResourceId(Guid(1))).unwrap_err().to_string().contains("longer"));
        let newer = String::from_utf8(good).unwrap().replace("\"version\":1", "\"version\":9");
        fs::write(&path, newer).unwrap();
        assert!(ledger.get(ResourceId(Guid(1))).unwrap_err().to_string().contains("version 9"));
        fs::write(dir.path().join("ledger/.x.tmp"), b"half").unwrap();
        fs::remove_file(&path).unwrap();
        let (entries, errors) = ledger.all().unwrap();
        assert!(entries.is_empty() && errors.is_empty());
    }
}
