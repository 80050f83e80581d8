//! A group's files: the paths that `wolfpack-files` keeps equal on its possible owners, and the
//! records by which the nodes agree. The files themselves never enter the cluster database.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wolfpack_types::checkpoints;

use crate::rehearsal::Drift;

/// Properties of a group, and their values in its key of policies.
pub const PATHS: &str = "files";
pub const EXCEPTIONS: &str = "files_except";
pub const ITEMS_MAX: usize = 500;
/// Above the port of the cluster.
pub const PORT_OFFSET: u16 = 4;
/// In the state directory.
pub const DIRECTORY: &str = "files";
/// In that one: a journal named `ID.GROUP` for each group whose files are being replaced.
pub const SWITCHING: &str = "switching";
/// For so long a node keeps what a copy has replaced or deleted.
pub const KEPT_DAYS: u64 = 7;
/// Where it keeps the versions that no other node had. Wolfpack never deletes them.
pub const BACKUPS: &str = "/var/backups/wolfpack/files";

/// Has each node's certificate, and a subkey for each group with a list, by its identity.
pub const KEY: &str = "ClusterFiles";
/// In a group's key: the name of the owner's state.
pub const NEWEST_VALUE: &str = "Newest";
pub const CHOICE_VALUE: &str = "Choice";

/// Each machine needs its own. Neither these nor the directories above them can travel.
const OF_THE_MACHINE: &str = "/proc /sys /dev /run /boot /etc/wolfpack /var/lib/wolfpack /srv/wolfpack \
    /var/lib/dpkg /var/lib/systemd /usr/bin /usr/sbin /usr/lib/systemd/systemd /etc/passwd /etc/shadow /etc/group \
    /etc/hostname /etc/machine-id /etc/fstab /etc/network /etc/netplan /etc/systemd/network \
    /etc/systemd/system/multi-user.target.wants";

#[must_use]
pub fn key(group: impl fmt::Display) -> String {
    format!("{KEY}/{group}")
}

/// In a group's key: the name of the owner's state of which the node has every change.
#[must_use]
pub fn has_value(node: &str) -> String {
    format!("Has-{node}")
}

#[must_use]
pub fn report_value(node: &str) -> String {
    format!("Report-{node}")
}

#[must_use]
pub fn certificate_value(node: &str) -> String {
    format!("Certificate-{node}")
}

/// The items of either property.
pub fn items(value: &str) -> impl Iterator<Item = &str> {
    value.split(';').map(str::trim).filter(|item| !item.is_empty())
}

/// # Errors
/// Why the path cannot travel.
pub fn check_path(path: &str) -> Result<(), String> {
    let overlaps =
        |own: &&str| Path::new(own).starts_with(path) || Path::new(path).starts_with(own);
    checkpoints::check_plain(path)?;
    match OF_THE_MACHINE.split_ascii_whitespace().find(overlaps) {
        Some(own) => Err(format!("'{path:.200}' cannot travel: each node needs its own {own}")),
        None => Ok(()),
    }
}

/// # Errors
/// What is wrong with the value of [`PATHS`] or [`EXCEPTIONS`].
pub fn check(property: &str, value: &str) -> Result<(), String> {
    let all = Vec::from_iter(items(value));
    if all.len() > ITEMS_MAX {
        return Err(format!("a list has at most {ITEMS_MAX} items; name their directory"));
    }
    for (index, item) in all.iter().enumerate() {
        if property == EXCEPTIONS {
            if item.contains('/') {
                checkpoints::check_plain(item)?;
            }
            continue;
        }
        check_path(item)?;
        let is_nested =
            |o: &&&str| Path::new(o).starts_with(item) || Path::new(item).starts_with(o);
        if let Some(other) = all[..index].iter().find(is_nested) {
            return Err(format!("'{item:.200}' and '{other:.200}' hold the same files"));
        }
    }
    Ok(())
}

/// Joins paths to a list. A directory replaces what it contains.
#[must_use]
pub fn list<'a>(paths: impl IntoIterator<Item = &'a str>) -> String {
    let mut all: Vec<&str> = Vec::new();
    for path in paths {
        if !all.iter().any(|known| Path::new(path).starts_with(known)) {
            all.retain(|known| !Path::new(known).starts_with(path));
            all.push(path);
        }
    }
    all.join(";")
}

/// A group that has a list of files.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GroupFiles {
    pub group: String,
    pub id: String,
    pub paths: Vec<PathBuf>,
    pub exceptions: Vec<String>,
    /// The digest of the owner's files. A copy is current if its `has` equals this.
    pub newest: Option<String>,
    /// The number of the last request for a rehearsal, which begins with a copy.
    pub asked: u64,
    /// The answer to a conflict or the order of a restore, until the next request for a rehearsal.
    pub choice: Option<Choice>,
    /// The copies on the members that may own the group.
    pub copies: Vec<Copy>,
}

/// A group's files on one node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FilesCopy")]
pub struct Copy {
    pub node: String,
    /// The digest of the owner's files up to which the node has every change.
    pub has: Option<String>,
    /// The node has not answered the last request.
    pub is_pending: bool,
    pub report: Option<Report>,
}

/// What a node records about its copy.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "FilesReport")]
pub struct Report {
    /// The number of the last request that it answers.
    pub answers: Option<u64>,
    /// The digest of the node's own files.
    pub state: String,
    /// The number of files, directories and links.
    pub files: u64,
    pub bytes: u64,
    /// The listed paths that do not exist.
    pub missing: Vec<PathBuf>,
    /// The listed paths that cannot be read.
    pub unread: Vec<PathBuf>,
    /// The other file systems below the listed paths, which are left out.
    pub mounts: Vec<PathBuf>,
    /// The directory with what the last copy has replaced or deleted.
    pub kept: Option<String>,
    /// A long copy is under way.
    pub is_copying: bool,
    /// The kernel's limit of watches is reached, so changes are found late.
    pub is_polled: bool,
    /// Why the role's test had no answer about the last change.
    pub untested: Option<String>,
    pub findings: Vec<Drift>,
    /// A sentence about the changes on this idle node that a copy has taken back within the last hour.
    pub undone: Option<String>,
    /// The owner's answer, if the last request was for a former state.
    pub restoration: Option<Restoration>,
}

/// Asks the owner for the state that it had at a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FilesRestore")]
pub struct Restore {
    /// Microseconds since 1970.
    pub time_us: u64,
    /// It only says what would change.
    pub is_trial: bool,
    /// It leaves a file as it is if no node has kept the former version.
    pub skips_lost: bool,
}

/// What a former state changes in the present one.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "FilesRestoration")]
pub struct Restoration {
    /// A line for each of the first paths that change.
    pub changes: Vec<String>,
    /// The number of all of them.
    pub count: u64,
    /// The first files whose former version no node has delivered.
    pub lost: Vec<String>,
    pub lost_count: u64,
    pub failure: Option<String>,
}

/// An administrator's answer to a conflict.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FilesChoice")]
pub struct Choice {
    /// The node whose changes win.
    pub keep: String,
    /// The state of each node then. A node that was down is not concerned.
    pub states: BTreeMap<String, String>,
    /// The owner, which is `keep`, goes back to a former state. No conflict ends.
    #[serde(default)]
    pub restore: Option<Restore>,
}

impl GroupFiles {
    #[must_use]
    pub fn is_current(&self, copy: &Copy) -> bool {
        copy.has.is_some() && copy.has == self.newest
    }

    pub fn findings(&self) -> impl Iterator<Item = &Drift> {
        self.copies.iter().flat_map(|copy| &copy.report).flat_map(|report| &report.findings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_taken_or_refused_in_words() {
        assert_eq!(check(PATHS, " /etc/nginx; /etc/systemd/system/a.timer;/srv/my site;"), Ok(()));
        assert_eq!(check(EXCEPTIONS, "*.log;/srv/*/cache"), Ok(()));
        for (property, value, why) in [
            (PATHS, "srv", "not absolute"),
            (PATHS, "/srv/../etc", "not a plain path"),
            (PATHS, "/etc", "its own /etc/wolfpack"),
            (PATHS, "/run/app", "its own /run"),
            (PATHS, "/srv/a/b;/srv/a", "the same files"),
            (EXCEPTIONS, "var/cache", "not absolute"),
        ] {
            assert!(check(property, value).unwrap_err().contains(why), "{value}");
        }
        assert_eq!(list(["/a/b", "/ab", "/a", "/a/c"]), "/ab;/a");
    }
}
