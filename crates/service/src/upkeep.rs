//! Records in the tree what would otherwise show only when it is needed: that a directory of this node
//! is full, that the witness is on its machine, and that a program beside the service does not work.
//! The thread of [`crate::missing_equipment`] drives it.

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use nix::sys::statvfs::{FsFlags, statvfs};
use wolfpack_admin::api::{Reply, Request};
use wolfpack_admin::programs::{self, Program, SENTRY};
use wolfpack_admin::sightings;
use wolfpack_host::{beat, boottime};
use wolfpack_types::Instant;
use wolfpack_types::config::Config;
use wolfpack_types::facts::{LOCAL_WITNESS, NEARLY_FULL, UNWRITABLE_COMMON, UNWRITABLE_OWN};
use wolfpack_types::membership::is_remote_witness;

use crate::api::ApiCall;
use crate::known_disks::ask;
use crate::missing_disks::keep;
use crate::post::Post;

/// Between two looks. A notifier that starts with the service has so long for its first beat.
const LOOK: Duration = Duration::from_secs(5);
/// The programs that every node needs have so long: the sentry's first search may be slow.
const FIRST_BEAT: Duration = Duration::from_secs(40);
/// By links in this directory the package starts its programs, which serve only this run directory.
const WANTS: &str = "/usr/lib/systemd/system/wolfpackd.service.wants";
const RUN_DIR: &str = "/run/wolfpack";
const FREE_BYTES_MIN: u64 = 256 << 20;
const FREE_FILES_MIN: u64 = 64;
/// With less, a start cannot count on writing its few small files.
const WRITABLE_BYTES_MIN: u64 = 1 << 20;
/// Most applications write here when they start. The rehearsal checks those that a group names.
const COMMON_DIRECTORIES: [&str; 4] = ["/tmp", "/var/tmp", "/var/log", "/var/lib"];

#[derive(Debug)]
pub(crate) struct Upkeep {
    began: Instant,
    next: Instant,
}

impl Upkeep {
    pub(crate) fn new() -> Self {
        Self { began: boottime(), next: boottime() + LOOK }
    }

    /// None: the service ends.
    pub(crate) fn look(&mut self, calls: &Post<ApiCall>, config: &Config) -> Option<()> {
        // At every call, so that it is known before a node that has just joined gets its first group.
        if let Some(Reply::Quorum(quorum)) = ask(calls, Request::QuorumShow)? {
            let local = quorum.witness.filter(|place| is_local_witness(place));
            keep(calls, config.me, LOCAL_WITNESS, Vec::from_iter(local))?;
        }
        if boottime() < self.next {
            return Some(());
        }
        self.next = boottime() + LOOK;
        let full = statvfs(&config.state_dir).is_ok_and(|room| {
            // A small file system of its own may never have that many bytes free.
            let free = room.blocks_available();
            let few_bytes = free.saturating_mul(room.fragment_size()) < FREE_BYTES_MIN
                && free < room.blocks() / 10;
            few_bytes || room.files() > 0 && room.files_available() < FREE_FILES_MIN
        });
        let full = Vec::from_iter(full.then(|| config.state_dir.display().to_string()));
        keep(calls, config.me, NEARLY_FULL, full)?;
        let own = [&config.run_dir, &config.state_dir];
        keep(calls, config.me, UNWRITABLE_OWN, unwritable(&own))?;
        keep(calls, config.me, UNWRITABLE_COMMON, unwritable(&COMMON_DIRECTORIES))?;

        for program in programs::ALL {
            let is_needed = match program.key {
                Some(key) => {
                    let Some(found) = ask(calls, Request::TreeGet { key: key.into(), name: None })?
                    else {
                        continue;
                    };
                    matches!(found, Reply::TreeKey(_))
                }
                None => {
                    boottime() > self.began + FIRST_BEAT && is_packaged(program, &config.run_dir)
                }
            };
            let silent = (is_needed && !works(program, &config.run_dir)).then(|| "yes".into());
            keep(calls, config.me, program.silent, Vec::from_iter(silent))?;
        }
        Some(())
    }
}

/// One directory for each file system that is full or read-only.
fn unwritable(directories: &[impl AsRef<Path>]) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let found = directories.iter().map(AsRef::as_ref).filter(|path| {
        let Ok(room) = statvfs(*path) else { return false };
        let free = room.blocks_available().saturating_mul(room.fragment_size());
        let is_full = room.blocks() > 0 && free < WRITABLE_BYTES_MIN
            || room.files() > 0 && room.files_available() == 0;
        (is_full || room.flags().contains(FsFlags::ST_RDONLY))
            && seen.insert(path.metadata().map(|about| about.dev()).ok())
    });
    found.map(|path| path.display().to_string()).collect()
}

fn is_local_witness(place: &str) -> bool {
    let Some(url) = place.strip_prefix("iscsi://") else {
        return is_remote_witness(place) && wolfpack_diskarb::remote::is_on_this_machine();
    };
    let host = url.split('/').next().unwrap_or_default();
    // A host name would be resolved at every look.
    let ip = host.parse::<SocketAddr>().map(|address| address.ip()).or_else(|_| host.parse());
    ip.is_ok_and(|ip| !crate::interfaces::is_missing(ip))
}

fn is_packaged(program: Program, run_dir: &Path) -> bool {
    run_dir == Path::new(RUN_DIR)
        && (program != SENTRY || run_dir.join(sightings::TAGS_DIRECTORY).exists())
        && Path::new(WANTS).join(program.name).with_extension("service").exists()
}

fn works(program: Program, run_dir: &Path) -> bool {
    let is_overdue = beat::is_overdue(&run_dir.join(program.beat_file));
    let Some(lock) = program.lock_file else { return is_overdue == Some(false) };
    is_overdue != Some(true)
        && File::open(run_dir.join(lock))
            .is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}
