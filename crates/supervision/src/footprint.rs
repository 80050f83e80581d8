//! Where a resource may have opened sockets. Sockets outlive their processes, control groups and
//! guard, so this is noted in the ledger while the resource runs.

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wolfpack_host::{boottime, mountinfo};
use wolfpack_ipowner::{IpError, Undelivered};

use crate::cgroup::Cgroup;
use crate::netns::{self, Netns};

const LOOK: Duration = Duration::from_millis(5);
/// How long the sockets of a stopped resource may take to deliver their last data.
const LAST_DATA: Duration = Duration::from_millis(250);
/// A client that still lacks this much after this time has a slow download. All others would wait for it.
const DOWNLOAD: (u32, Duration) = (64 << 10, Duration::from_millis(20));
/// The newest so many control groups and namespaces are kept: a timer's service has new ones at each run.
const KEPT: usize = 1024;

/// Inode numbers of control groups, and of network namespaces other than the node's.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Footprint {
    cgroups: BTreeSet<u64>,
    namespaces: BTreeSet<u64>,
}

impl Footprint {
    /// Adds a control group as it is now.
    pub fn note(&mut self, cgroup: &Cgroup) {
        self.cgroups.extend(cgroup.inodes());
        self.namespaces.extend(netns::foreign(cgroup.processes()).into_keys());
    }

    pub fn merge(&mut self, other: &Self) {
        self.cgroups.extend(&other.cgroups);
        self.namespaces.extend(&other.namespaces);
    }

    /// Keeps an entry of the ledger small.
    pub fn trim(&mut self) {
        for numbers in [&mut self.cgroups, &mut self.namespaces] {
            *numbers = numbers.iter().rev().take(KEPT).copied().collect();
        }
    }

    /// Aborts the sockets that have not delivered their data. Their processes were killed.
    ///
    /// # Errors
    /// One of them may still send.
    pub fn silence(&self) -> Result<(), IpError> {
        Self::abort(self.undelivered())
    }

    /// The same after an orderly stop, with time for the last data.
    ///
    /// # Errors
    /// One of them may still send.
    pub fn finish(&self, is_of_cluster: impl Fn(IpAddr) -> bool) -> Result<(), IpError> {
        let began = boottime();
        let is_awaited = |(ip, queued)| {
            let is_download = queued > DOWNLOAD.0 && is_of_cluster(ip);
            boottime() < began + if is_download { DOWNLOAD.1 } else { LAST_DATA }
        };
        let mut left = self.undelivered();
        while left.iter().flat_map(Undelivered::backlogs).any(is_awaited) {
            std::thread::sleep(LOOK);
            left = self.undelivered();
        }
        Self::abort(left)
    }

    /// Whether its sockets have delivered all their data.
    pub fn is_silent(&self) -> bool {
        self.undelivered().is_empty()
    }

    fn abort(left: Vec<Undelivered>) -> Result<(), IpError> {
        left.into_iter().try_for_each(|sockets| {
            let count = sockets.count();
            sockets.abort().map(|()| {
                tracing::info!(
                    count,
                    "aborted connections of stopped resources that had data under way"
                )
            })
        })
    }

    fn undelivered(&self) -> Vec<Undelivered> {
        if self.cgroups.is_empty() {
            return Vec::new();
        }
        let list = || Undelivered::of(&self.cgroups);
        let foreign = self.mounted().into_iter().flat_map(|netns| netns.enter(list));
        // A kernel that cannot list sockets must still be able to stop resources.
        let warn = |e: &IpError| tracing::warn!("data of stopped resources may still be sent: {e}");
        let all = foreign.chain([list()]).flat_map(|found| found.inspect_err(warn));
        all.filter(|sockets| sockets.count() > 0).collect()
    }

    /// A namespace outlives its processes where it is mounted, as those of containers are.
    fn mounted(&self) -> Vec<Netns> {
        if self.namespaces.is_empty() {
            return Vec::new();
        }
        let mounts = mountinfo::own().into_iter().flatten().filter(|m| m.kind == "nsfs");
        let ours = mounts.filter(|m| {
            fs::metadata(&m.point).is_ok_and(|file| self.namespaces.contains(&file.ino()))
        });
        ours.flat_map(|m| Netns::open(&m.point)).collect()
    }
}
