//! Keeps frozen the control groups that others can write to: those of units, login sessions,
//! containers and guests (H12).
//!
//! systemd 252 thaws a unit for every stop and reload. So the processes are also frozen one level
//! further down, in *anchors*, which systemd leaves alone. Whatever is started there later is killed:
//! a newer systemd would wait for its frozen child, and do nothing else meanwhile.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use nix::sys::signal::Signal;
use wolfpack_host::boottime;
use wolfpack_supervision::cgroup::Cgroup;
use wolfpack_supervision::tree::{self, ProcessId};
use wolfpack_types::{Instant, ResourceId};

/// The anchor for the processes that are directly in a control group.
const ANCHOR: &str = "wolfpack-held";
/// The guard has real-time priority, so a check is followed by a pause of so many times its length.
const REST: u32 = 9;
const REST_MAX: Duration = Duration::from_millis(500);

/// systemd 257, unlike 252, has this program, and thaws a unit only when a person asks. If it
/// finds the unit frozen again, it records that, and refuses every start after the unit's end.
pub(super) static SYSTEMD_VERIFIES_THAWS: LazyLock<bool> =
    LazyLock::new(|| Path::new("/usr/lib/systemd/systemd-executor").exists());

#[derive(Debug, Default)]
pub(super) struct Custody {
    wards: Vec<Ward>,
    /// Wakes the guard at a thaw, before systemd has started a unit's stop or reload command.
    thaws: Option<Inotify>,
    next_check: Option<Instant>,
}

/// One frozen control group.
#[derive(Debug)]
struct Ward {
    resource: ResourceId,
    cgroup: Cgroup,
    /// None if it did not exist when the hold began.
    inode: Option<u64>,
    /// Known from the first check on.
    members: Option<Vec<ProcessId>>,
    anchors: Vec<Cgroup>,
    /// All members are in anchors.
    is_anchored: bool,
}

impl Custody {
    /// Freezes a control group. systemd removes that of a unit whose processes have all left.
    pub(super) fn take(&mut self, resource: ResourceId, cgroup: Cgroup) -> Result<(), String> {
        let inode = cgroup.inode();
        if inode.is_some() {
            cgroup.freeze().map_err(|e| format!("{} cannot be frozen: {e}", cgroup.name()))?;
        }
        self.wards.push(Ward {
            resource,
            cgroup,
            inode,
            members: None,
            anchors: Vec::new(),
            is_anchored: false,
        });
        Ok(())
    }

    pub(super) fn cgroups(&self) -> impl Iterator<Item = (ResourceId, &Cgroup)> {
        self.wards.iter().map(|ward| (ward.resource, &ward.cgroup))
    }

    pub(super) fn alarm(&self) -> Option<BorrowedFd<'_>> {
        self.thaws.as_ref().map(Inotify::as_fd)
    }

    /// Whether a control group was frozen or thawed since the last call.
    pub(super) fn take_alarm(&self) -> bool {
        self.thaws.as_ref().is_some_and(|thaws| thaws.read_events().is_ok())
    }

    /// Verifies the hold, and repairs what has done no harm yet.
    ///
    /// # Errors
    /// What has got away, as a clause.
    pub(super) fn check(&mut self, is_alarmed: bool, awaits_heir: bool) -> Result<(), String> {
        let began = boottime();
        match self.next_check {
            _ if self.wards.is_empty() => return Ok(()),
            Some(due) if began < due && !is_alarmed => return Ok(()),
            Some(_) => {}
            None => self.thaws = self.watch(),
        }
        for step in [Ward::keep_frozen, Ward::count_members] {
            for ward in &mut self.wards {
                step(ward).map_err(|what| format!("{} {what}", ward.cgroup.name()))?;
            }
        }
        if awaits_heir {
            self.finish_stops();
        }
        let ended = boottime();
        self.next_check = Some(ended + (ended.since(began) * REST).min(REST_MAX));
        Ok(())
    }

    /// Kills the resources that somebody is stopping. systemd starts the heir only after the jobs of
    /// their units, which wait for frozen processes.
    fn finish_stops(&self) {
        let is_stopping =
            |ward: &&Ward| ward.members.iter().flatten().any(|id| tree::is_asked_to_stop(id.pid));
        let stopping: BTreeSet<_> =
            self.wards.iter().filter(is_stopping).map(|ward| ward.resource).collect();
        for ward in self.wards.iter().filter(|ward| stopping.contains(&ward.resource)) {
            // At worst the heir waits for the end of the hold.
            let _ = ward.cgroup.kill();
        }
    }

    /// Without inotify, a thaw is noticed at the next check.
    fn watch(&self) -> Option<Inotify> {
        let thaws = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC).ok()?;
        for ward in &self.wards {
            let _ = thaws.add_watch(&ward.cgroup.freezer(), AddWatchFlags::IN_MODIFY);
        }
        Some(thaws)
    }

    /// Precedes a kill of the chosen resources, so that it does not interrupt a `systemctl thaw`.
    pub(super) fn finish_thaws(&self, is_chosen: impl Fn(ResourceId) -> bool) {
        if !*SYSTEMD_VERIFIES_THAWS {
            return;
        }
        for ward in &self.wards {
            if ward.cgroup.is_service() && is_chosen(ward.resource) {
                ward.finish_thaw();
            }
        }
    }

    /// Kills and forgets what belongs to these resources.
    pub(super) fn kill(&mut self, resources: &BTreeSet<ResourceId>) -> io::Result<()> {
        let mut dead = self.wards.extract_if(.., |ward| resources.contains(&ward.resource));
        dead.try_for_each(|ward| ward.cgroup.kill_frozen())
    }

    /// Puts all processes back where they were, still frozen. The node has a lease again.
    pub(super) fn remove_anchors(&mut self) -> io::Result<()> {
        for ward in &mut self.wards {
            (ward.members, ward.is_anchored) = (None, false);
            let own = ward.cgroup.child(ANCHOR);
            own.move_processes(&ward.cgroup)?;
            ward.anchors.drain(..).try_for_each(|anchor| anchor.thaw())?;
            own.remove_if_empty();
        }
        Ok(())
    }
}

impl Ward {
    fn keep_frozen(&mut self) -> Result<(), String> {
        let is_thawed = self.cgroup.is_thawed();
        let may_freeze = !(*SYSTEMD_VERIFIES_THAWS && self.cgroup.is_service());
        match self.cgroup.inode() {
            None => Ok(()),
            inode if inode != self.inode => Err("was started again".into()),
            _ if !is_thawed => Ok(()),
            _ if may_freeze && self.is_anchored && !self.anchors.iter().any(Cgroup::is_thawed) => {
                // It fails if systemd has just removed the control group. The next check sees all else.
                let _ = self.cgroup.freeze();
                Ok(())
            }
            _ => Err("was thawed".into()),
        }
    }

    /// If a unit dies before systemd has seen the end of its thaw, systemd keeps it frozen and refuses
    /// to start it. So systemd gets that news first, and a later request finds nothing to thaw. The
    /// processes stay frozen in their anchors.
    fn finish_thaw(&self) {
        let anchors_hold =
            self.cgroup.children().is_ok_and(|all| !all.iter().any(Cgroup::is_thawed));
        // Both calls fail if systemd has just removed the control group.
        if anchors_hold && !self.cgroup.has_own_processes() {
            let _ = self.cgroup.thaw();
        }
        let _ = self.cgroup.notify_watchers();
    }

    fn count_members(&mut self) -> Result<(), String> {
        let present: BTreeSet<i32> = self.cgroup.processes().into_iter().collect();
        let is_first = self.members.is_none();
        let members = self.members.get_or_insert_default();
        let mut missing = members.extract_if(.., |id| !present.contains(&id.pid));
        // A dying process is no longer listed, but still names its control group.
        let is_elsewhere =
            |pid| Cgroup::of_process(pid).is_some_and(|now| !now.is_within(&self.cgroup));
        if let Some(id) = missing.find(|&id| is_elsewhere(id.pid) && tree::runs(id)) {
            return Err(format!("has lost process {} to another cgroup", id.pid));
        }
        drop(missing);
        let known: BTreeSet<i32> = members.iter().map(|id| id.pid).collect();
        for process in present.difference(&known).filter_map(|&pid| tree::process(pid)) {
            // A fork that was under way at the freeze ends later.
            if is_first || known.contains(&process.parent) {
                members.push(process.id);
            } else if tree::signal(process.id, Signal::SIGKILL) {
                let process = tree::describe(&process);
                let name = self.cgroup.name();
                tracing::warn!("killed {process}, which was started in {name} during the hold");
            }
        }
        // systemd thaws no slice for a job of a unit, and engines take a frozen container for paused.
        if (is_first || members.len() > known.len()) && !self.cgroup.is_slice() {
            self.is_anchored = self.anchor().is_ok();
        }
        Ok(())
    }

    fn anchor(&mut self) -> io::Result<()> {
        let own = self.cgroup.child(ANCHOR);
        own.directory()?;
        for child in self.cgroup.children()?.into_iter().filter(Cgroup::is_thawed) {
            child.freeze()?;
            self.anchors.push(child);
        }
        self.cgroup.move_processes(&own)
    }
}
