//! Follows the processes that leave their resource's control group, as with `su`, `PAMName=`,
//! `systemd-run --scope` or podman.
//!
//! Such a process may also lose its parent, session, environment and limits. It keeps its timer
//! slack (prctl(2)), which systemd can set for a unit. So each resource gets a slack of its own, its
//! *tag*, between the kernel's default of 50 µs and twice that.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::cgroup::Cgroup;
use crate::processes::{births, census};
use crate::tree;

pub const DEFAULT_SLACK: u64 = 50_000;
/// Only odd numbers are used, because people choose round ones.
const OF_UNITS: Range<u64> = 50_001..60_000;
const OF_PROGRAMS: Range<u64> = 60_001..100_000;

/// How long processes that have left a unit get to end after SIGTERM. systemd does not stop them.
pub const ESCAPEE_TIMEOUT: Duration = Duration::from_secs(30);

/// podman starts these for its first container, and they serve all later ones.
const SHARED_PROGRAM: &str = "aardvark-dns";
const SHARED_SCOPES: [&str; 2] = ["podman-pause-", "rootless-netns-"];

/// A timer slack in nanoseconds that only one resource of this machine has.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Tag(pub u64);

/// All tags of a range, beginning at one that the name chooses.
fn candidates(range: Range<u64>, name: &str) -> impl Iterator<Item = Tag> {
    let count = (range.end - range.start).div_ceil(2);
    let first = u64::from(crc32c::crc32c(name.as_bytes()));
    (first..first + count).map(move |n| Tag(range.start + n % count * 2))
}

impl Tag {
    pub(crate) fn for_unit(name: &str, taken: &BTreeSet<Self>) -> Option<Self> {
        candidates(OF_UNITS, name).find(|tag| !taken.contains(tag))
    }

    /// None if the unit's slack is the default, or the user's choice.
    pub fn of_unit(slack: u64) -> Option<Self> {
        (OF_UNITS.contains(&slack) && slack % 2 == 1).then_some(Self(slack))
    }

    /// For what a monitor starts. A link in the run directory reserves the tag until the next boot.
    pub fn for_program(run_dir: &Path, resource: &str) -> Option<Self> {
        let directory = run_dir.join(wolfpack_admin::sightings::TAGS_DIRECTORY);
        fs::create_dir_all(&directory).ok()?;
        candidates(OF_PROGRAMS, resource).find(|tag| {
            let link = directory.join(tag.0.to_string());
            symlink(resource, &link).is_ok()
                || fs::read_link(&link).is_ok_and(|owner| owner == Path::new(resource))
        })
    }

    /// Ends the reservation of [`Self::for_program`], unless the tag is another one's by now.
    pub fn release(self, run_dir: &Path, resource: &str) {
        let link = run_dir.join(wolfpack_admin::sightings::TAGS_DIRECTORY).join(self.0.to_string());
        if fs::read_link(&link).is_ok_and(|owner| owner == Path::new(resource)) {
            // At worst it stays reserved until the next boot.
            let _ = fs::remove_file(link);
        }
    }

    pub fn put_on(self, pid: i32) -> std::io::Result<()> {
        fs::write(format!("/proc/{pid}/timerslack_ns"), self.0.to_string())
    }

    pub fn on(pid: i32) -> Option<Self> {
        fs::read_to_string(format!("/proc/{pid}/timerslack_ns")).ok()?.trim().parse().ok().map(Self)
    }
}

/// A tagged process outside the control groups of units and of the guard.
#[derive(Debug)]
pub struct Escapee<T> {
    pub pid: i32,
    pub cgroup: Cgroup,
    pub owner: T,
    /// Kept, because the process may end at any moment.
    tag: Tag,
}

/// The escapees with one of these tags.
pub fn escapees<T: Copy>(owners: &BTreeMap<Tag, T>) -> Vec<Escapee<T>> {
    if owners.is_empty() {
        return Vec::new();
    }
    escapees_among(tree::pids(), owners)
}

fn escapees_among<T: Copy>(
    pids: impl Iterator<Item = i32>,
    owners: &BTreeMap<Tag, T>,
) -> Vec<Escapee<T>> {
    let escapee = |pid| {
        let (&tag, &owner) = owners.get_key_value(&Tag::on(pid)?)?;
        let cgroup = Cgroup::of_process(pid).filter(|cgroup| !cgroup.is_home())?;
        let process = tree::process(pid)?;
        let is_shared = process.name == SHARED_PROGRAM
            || SHARED_SCOPES.iter().any(|scope| cgroup.name().starts_with(scope));
        (!is_shared && !process.zombie).then_some(Escapee { pid, cgroup, owner, tag })
    };
    pids.filter_map(escapee).collect()
}

/// The escapees of the resource with this control group.
pub fn escapees_of(cgroup: &Cgroup) -> Vec<Escapee<()>> {
    let of = |tag| escapees_among(births::candidates(Some(tag)), &[(tag, ())].into());
    cgroup.tag.map(of).unwrap_or_default()
}

/// The same by the [`census`], for hundreds of stops in a row.
pub fn known_escapees_of(cgroup: &Cgroup) -> Vec<Escapee<()>> {
    match cgroup.tag.and_then(|tag| Some((tag, census::tagged(tag)?))) {
        Some((tag, pids)) => escapees_among(pids.into_iter(), &[(tag, ())].into()),
        None => escapees_of(cgroup),
    }
}

/// The control groups that have nothing but escapees of one resource, and their children.
pub fn cgroups_of<T: Copy>(escapees: &[Escapee<T>]) -> BTreeMap<&Cgroup, T> {
    let one_in_each: BTreeMap<&Cgroup, _> = escapees.iter().map(|e| (&e.cgroup, e)).collect();
    let exclusive = one_in_each.into_iter().filter(|(cgroup, escapee)| {
        let all = BTreeSet::from_iter(cgroup.processes());
        // A child may have set a slack of its own. A process that is being reaped shows no parent.
        let is_stranger =
            |p: tree::Process| !p.zombie && (p.parent <= 1 || !all.contains(&p.parent));
        let mut untagged = all.iter().filter(|&&pid| Tag::on(pid) != Some(escapee.tag));
        !untagged.any(|&pid| tree::process(pid).is_some_and(is_stranger))
    });
    exclusive.map(|(cgroup, escapee)| (cgroup, escapee.owner)).collect()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_process_that_ends_during_the_search_makes_no_cgroup_shared() {
        let dir = tempfile::tempdir().unwrap();
        let cgroup: Cgroup =
            serde_json::from_value(serde_json::json!({ "path": dir.path() })).unwrap();
        // Only root may read the slack of another thread.
        let (own, mut child) =
            (nix::unistd::gettid().as_raw(), Command::new("true").spawn().unwrap());
        let (tag, ended) = (Tag::on(own).unwrap(), i32::try_from(child.id()).unwrap());
        let is_exclusive = |member: i32, tag| {
            fs::write(dir.path().join("cgroup.procs"), member.to_string()).unwrap();
            let escapee = Escapee { pid: ended, cgroup: cgroup.clone(), owner: (), tag };
            !cgroups_of(&[escapee]).is_empty()
        };
        while !tree::process(ended).unwrap().zombie {
            std::thread::yield_now();
        }
        assert!(is_exclusive(ended, Tag(1)), "a process that has ended is no stranger");
        child.wait().unwrap();
        assert!(is_exclusive(own, tag));
        assert!(!is_exclusive(own, Tag(1)));
    }

    #[test]
    fn no_two_resources_get_one_tag_and_each_keeps_its_own() {
        let run_dir = tempfile::tempdir().unwrap();
        let of = |n: u32| Tag::for_program(run_dir.path(), &n.to_string()).unwrap();
        let programs: Vec<Tag> = (0..1000).map(of).collect();
        assert!((0..1000).map(of).eq(programs.iter().copied()));
        let mut taken = BTreeSet::new();
        for n in 0..1000 {
            let tag = Tag::for_unit(&format!("u{n}.service"), &taken).unwrap();
            assert_eq!(Tag::of_unit(tag.0), Some(tag));
            taken.insert(tag);
        }
        taken.extend(programs);
        assert_eq!(taken.len(), 2000);
        assert_eq!([1, DEFAULT_SLACK, 55_000].map(Tag::of_unit), [None; 3]);
    }
}
