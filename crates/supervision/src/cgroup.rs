//! Control groups (version 2): one below the node's own for each monitor and each application, so
//! that `cgroup.kill` kills all its processes at once, however they fork.
//!
//! Without a writable cgroup file system, as in some containers and namespaces, everything relies
//! on the process tree alone. The caller therefore holds an `Option<Base>`.

mod freezer;
mod limits;
mod lookup;
pub mod meter;

use std::borrow::Cow;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::mount::MsFlags;
use nix::sys::statfs::{SYSFS_MAGIC, statfs};
use serde::{Deserialize, Serialize};

pub use self::limits::Limits;
use crate::tag::Tag;

/// Where the unified hierarchy is mounted: alone, or beside version 1 (hybrid).
const MOUNTS: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"];

/// File of the run directory that names the node's cgroup, for the next guard.
const RECORD: &str = "cgroup";

/// The node's own cgroup. The guard itself is not in it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Base {
    path: PathBuf,
}

impl Base {
    /// Finds or makes the node's cgroup, below that of the calling process (which systemd delegates
    /// to the guard's unit). `None`, with the reason, if there is none to be had.
    ///
    /// # Errors
    /// Why there is none.
    pub fn create(node: &str, run_dir: &Path) -> Result<Self, String> {
        let mount = mounted().or_else(mount).ok_or("no cgroup version 2 file system is mounted")?;
        let own = fs::read_to_string("/proc/self/cgroup").map_err(|e| e.to_string())?;
        let own = own_path(&own).ok_or("/proc/self/cgroup names no version 2 cgroup")?;
        // Nodes of a lab share a machine: the name is of this run directory in this network.
        let net = fs::metadata("/proc/self/ns/net").map_or(0, |m| m.ino());
        let place = format!("{}|{net}", run_dir.display());
        let name = format!("wolfpack-{node}-{:08x}", crc32c::crc32c(place.as_bytes()));
        let path = mount.join(own.trim_start_matches('/')).join(name);
        if let Some(parent) = path.parent() {
            delegate(parent);
        }
        // Started by hand and then by systemd, or the other way round, a guard is in another place.
        let record = run_dir.join(RECORD);
        let former = fs::read_to_string(&record).ok().and_then(|p| Cgroup::of_former(&p, node));
        if let Some(former) = former.filter(|f| f.path != path) {
            former.end();
        }
        create_dir(&path).map_err(|e| format!("cannot create {}: {e}", path.display()))?;
        if let Err(e) = fs::write(&record, path.as_os_str().as_encoded_bytes()) {
            tracing::warn!("cannot record {} for a later guard: {e}", path.display());
        }
        let _ = enable_controllers(&path);
        if !path.join("cgroup.kill").exists() {
            let _ = fs::remove_dir(&path);
            return Err("this kernel has no cgroup.kill (Linux 5.14)".into());
        }
        Ok(Self { path })
    }

    /// A cgroup below it, whether it is there or not.
    pub fn at(&self, name: &str) -> Cgroup {
        Cgroup::at(self.path.join(name))
    }

    /// A cgroup below it, made.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn sub(&self, name: &str) -> io::Result<Cgroup> {
        let cgroup = self.at(name);
        // Somebody may have tidied away the empty cgroup of a node without resources.
        fs::create_dir_all(&cgroup.path)?;
        Ok(cgroup)
    }

    /// All of it as one.
    #[must_use]
    pub fn whole(&self) -> Cgroup {
        Cgroup::at(self.path.clone())
    }
}

fn mounted() -> Option<&'static Path> {
    MOUNTS.into_iter().map(Path::new).find(|mount| mount.join("cgroup.controllers").exists())
}

/// Mounts the unified hierarchy where /sys has nothing in its place, as under `ip netns exec`.
fn mount() -> Option<&'static Path> {
    let place = Path::new(MOUNTS[0]);
    let bare = statfs(place).is_ok_and(|fs| fs.filesystem_type() == SYSFS_MAGIC);
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    let mount = || nix::mount::mount(Some("cgroup2"), place, Some("cgroup2"), flags, None::<&str>);
    (bare && mount().is_ok()).then_some(place)
}

/// How often, and how many times, it is looked whether a former guard's cgroup has emptied.
const END_LOOK: Duration = Duration::from_millis(10);
const END_LOOKS: u32 = 100;

/// What limits need.
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];

/// Lets the cgroups below this one have the controllers that it has itself.
fn enable_controllers(path: &Path) -> io::Result<()> {
    let has = fs::read_to_string(path.join("cgroup.controllers"))?;
    let mut result = Ok(());
    for name in has.split_whitespace().filter(|name| CONTROLLERS.contains(name)) {
        let written = fs::write(path.join("cgroup.subtree_control"), format!("+{name}"));
        result = result.and(written);
    }
    result
}

/// Makes the guard's own cgroup, which systemd has delegated to it, one that can hand its controllers
/// down: that needs it to hold no process, so the guard moves into a leaf of it. Where others are in
/// it too, nothing was delegated and nothing is changed: there are no limits, and a resource that
/// wants some says so. (A cgroup with processes would take *some* controllers, and thereby become the
/// root of a threaded tree, below which no process could be started any more.)
fn delegate(own: &Path) {
    // The root's own processes are no obstacle.
    let root = !own.parent().is_some_and(|p| p.join("cgroup.procs").exists());
    if !root {
        let pid = std::process::id().to_string();
        let procs = fs::read_to_string(own.join("cgroup.procs")).unwrap_or_default();
        if procs.trim() != pid {
            return tracing::info!(
                "no limits for resources: other processes are in the guard's cgroup {} (run the guard \
                 as its systemd unit)",
                own.display()
            );
        }
        let leaf = own.join("guard");
        let moved = create_dir(&leaf).and_then(|()| fs::write(leaf.join("cgroup.procs"), &pid));
        if let Err(e) = moved {
            return tracing::warn!("no limits for resources: cannot use {}: {e}", leaf.display());
        }
    }
    if let Err(e) = enable_controllers(own) {
        tracing::info!("cgroup controllers are not delegated ({e})");
    }
}

fn create_dir(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(e) if e.kind() == ErrorKind::AlreadyExists => Ok(()),
        other => other,
    }
}

/// The version 2 line of /proc/PID/cgroup: `0::/path`.
fn own_path(text: &str) -> Option<&str> {
    text.lines().find_map(|line| line.strip_prefix("0::")).filter(|p| !p.contains(".."))
}

/// One cgroup and all below it. That of a resource also knows how to find the rest of its work.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Cgroup {
    path: PathBuf,
    /// Of the processes that are started in it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tag: Option<Tag>,
    /// Those of a unit's components, and the slice where another daemon works for it. Their processes
    /// are listed and killed with the unit's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<Self>,
}

impl Cgroup {
    const fn at(path: PathBuf) -> Self {
        Self { path, tag: None, others: Vec::new() }
    }

    pub fn child(&self, name: &str) -> Self {
        Self::at(self.path.join(name))
    }

    pub fn name(&self) -> Cow<'_, str> {
        self.path.file_name().unwrap_or_default().to_string_lossy()
    }

    pub fn is_service(&self) -> bool {
        self.name().ends_with(".service")
    }

    /// By the name that logind gives a session's scope, as `sd_pid_get_session` decides it.
    pub(crate) fn is_login_session(&self) -> bool {
        self.name().starts_with("session-") && self.name().ends_with(".scope")
    }

    pub fn is_slice(&self) -> bool {
        self.name().ends_with(".slice")
    }

    /// Itself and its others, each by itself.
    pub fn parts(&self) -> impl Iterator<Item = Self> {
        [Self::at(self.path.clone())].into_iter().chain(self.others.iter().cloned())
    }

    /// That of a former guard of this node, as it was recorded.
    fn of_former(record: &str, node: &str) -> Option<Self> {
        let path = Path::new(record);
        let name = path.file_name()?.to_str()?;
        let ours = name.starts_with(&format!("wolfpack-{node}-")) && !record.contains("..");
        let there = MOUNTS.iter().any(|m| path.starts_with(m)) && path.join("cgroup.kill").exists();
        (ours && there).then(|| Self::at(path.into()))
    }

    /// Ends and removes it. What does not end at once is found again by the ledger.
    fn end(&self) {
        for _ in 0..END_LOOKS {
            let _ = self.kill();
            self.remove();
            if !self.path.exists() {
                return;
            }
            std::thread::sleep(END_LOOK);
        }
        tracing::warn!("{} of an earlier guard is still in use", self.path.display());
    }

    /// Its `cgroup.procs`, for a child to write itself into. Made again if it was tidied away.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn procs_file(&self) -> io::Result<OwnedFd> {
        create_dir(&self.path)?;
        OpenOptions::new().write(true).open(self.path.join("cgroup.procs")).map(OwnedFd::from)
    }

    /// Its directory, for a child to be born in. Made again if it was tidied away.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn directory(&self) -> io::Result<OwnedFd> {
        create_dir(&self.path)?;
        File::open(&self.path).map(OwnedFd::from)
    }

    /// Its group in a hierarchy of version 1, where there is one.
    fn first_version(&self, controller: &str) -> Option<PathBuf> {
        let mount = Path::new("/sys/fs/cgroup").join(controller);
        let mut names = self.path.iter().rev().take(2);
        let own = names.next()?.to_str()?;
        let base = names.next()?.to_str()?;
        mount.join("cgroup.procs").exists().then(|| mount.join(format!("{base}-{own}")))
    }

    /// SIGKILL to everything in it, at once, forks included. No cgroup: nothing to do.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn kill(&self) -> io::Result<()> {
        use io::Write;
        self.others.iter().try_for_each(Self::kill)?;
        // Some kernels would also kill the stop command that systemd starts in it later.
        if self.is_service() && self.processes().is_empty() {
            return Ok(());
        }
        let file = OpenOptions::new().write(true).open(self.path.join("cgroup.kill"));
        match file.and_then(|mut f: File| f.write_all(b"1")) {
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    /// Process ids in it and below.
    #[must_use]
    pub fn processes(&self) -> Vec<i32> {
        let mut out = Vec::new();
        for dir in self.parts().flat_map(|part| part.dirs()) {
            let text = fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
            out.extend(text.lines().filter_map(|l| l.parse::<i32>().ok()));
        }
        out
    }

    /// The inode numbers of it and all below, by which sockets name their cgroup.
    pub(crate) fn inodes(&self) -> impl Iterator<Item = u64> {
        self.parts().flat_map(|part| part.dirs()).filter_map(|dir| Self::at(dir).inode())
    }

    /// None if it does not exist. One that is made again gets another number.
    pub fn inode(&self) -> Option<u64> {
        fs::metadata(&self.path).ok().map(|dir| dir.ino())
    }

    pub fn remove_if_empty(&self) {
        let _ = fs::remove_dir(&self.path);
    }

    /// Removes it and all below, as far as they are empty.
    pub fn remove(&self) {
        // systemd could not start the stop command of its service any more.
        if self.is_service() {
            return;
        }
        self.clear();
        self.remove_if_empty();
        for dir in CONTROLLERS.iter().filter_map(|c| self.first_version(c)) {
            let _ = fs::remove_dir(dir);
        }
    }

    /// Removes all below it, as far as it is empty.
    pub fn clear(&self) {
        for dir in self.dirs().iter().skip(1).rev() {
            // What is busy still has processes, which are dealt with where they are ended.
            let _ = fs::remove_dir(dir);
        }
        // Those of version 1 lie side by side, and outlive what they belong to.
        let Some(name) = self.path.file_name().and_then(|n| n.to_str()) else { return };
        let prefix = format!("{name}-");
        for mount in CONTROLLERS.iter().map(|c| Path::new("/sys/fs/cgroup").join(c)) {
            if !mount.join("cgroup.procs").exists() {
                continue;
            }
            let groups = fs::read_dir(mount).into_iter().flatten().flatten();
            for group in groups.filter(|g| g.file_name().to_string_lossy().starts_with(&prefix)) {
                let _ = fs::remove_dir(group.path());
            }
        }
    }

    /// Itself and all below, parents first. Bounded: a resource cannot keep us busy by making many.
    fn dirs(&self) -> Vec<PathBuf> {
        let mut found = vec![self.path.clone()];
        let mut next = 0;
        while next < found.len() && found.len() < 4096 {
            let children = Self::at(found[next].clone()).children().unwrap_or_default();
            found.extend(children.into_iter().map(|child| child.path));
            next += 1;
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use wolfpack_kinds::properties::ProcessProperties;

    use super::*;

    #[test]
    fn the_own_path_is_the_version_2_line() {
        assert_eq!(own_path("9:name=systemd:/x\n0::/a/b\n"), Some("/a/b"));
        assert_eq!(own_path("9:name=systemd:/x\n"), None);
        assert_eq!(own_path("0::/../x\n"), None);
    }

    #[test]
    fn what_a_former_guard_left_elsewhere_is_ended_and_removed() {
        let (now, before) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let former = match Base::create("t", before.path()) {
            Ok(base) => base,
            Err(why) => {
                wolfpack_skip::skip(format!("no cgroup to test with: {why}"));
                return;
            }
        };
        let cgroup = former.sub("resource-r").unwrap();
        let mut command = std::process::Command::new("/bin/sleep");
        command.arg("600");
        let free = ProcessProperties::default();
        let limited = ProcessProperties { pids_max: Some(9), ..ProcessProperties::default() };
        // Not every machine can limit; what is limited by version 1 has a group there too.
        let mut child = crate::launch::start(&mut command, Some(&cgroup), &limited)
            .or_else(|_| crate::launch::start(&mut command, Some(&cgroup), &free))
            .unwrap();
        fs::copy(before.path().join(RECORD), now.path().join(RECORD)).unwrap();
        let base = Base::create("t", now.path()).unwrap();
        assert!(!child.wait().unwrap().success());
        assert!(!former.path.exists());
        let first = cgroup.first_version("pids");
        assert!(first.is_none_or(|dir| !dir.exists()));
        base.whole().remove();
        for record in ["/sys/fs/cgroup", "/sys/fs/cgroup/x/../wolfpack-t-1", "/tmp/wolfpack-t-1"] {
            assert_eq!(Cgroup::of_former(record, "t"), None, "{record}");
        }
    }

    #[test]
    fn a_cgroup_is_killed_with_all_its_forks() {
        let run_dir = PathBuf::from(format!("/nowhere/{}", std::process::id()));
        let base = match Base::create("t", &run_dir) {
            Ok(base) => base,
            Err(why) => {
                wolfpack_skip::skip(format!("no cgroup to test with: {why}"));
                return;
            }
        };
        let cgroup = base.sub("r").unwrap();
        let mut command = std::process::Command::new("/bin/sh");
        command.args(["-c", "setsid sleep 600 & setsid sleep 600 & wait"]);
        let properties = ProcessProperties::default();
        let mut child = crate::launch::start(&mut command, Some(&cgroup), &properties).unwrap();
        assert!(cgroup.processes().contains(&child.id()), "it is not in its cgroup");
        while base.whole().processes().len() < 3 {
            std::thread::yield_now();
        }
        base.whole().kill().unwrap();
        child.wait().unwrap();
        while !cgroup.processes().is_empty() {
            std::thread::yield_now();
        }
        // The kernel takes a moment to forget the dead.
        while base.path.exists() {
            base.whole().remove();
            std::thread::yield_now();
        }
    }
}
