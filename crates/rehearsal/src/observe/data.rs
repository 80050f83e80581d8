//! Looks for what leads out of a group's data: links, mounts, and the owners of files. The search is
//! bounded, so its cost does not grow with the data.

use std::collections::{BTreeSet, VecDeque};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::unistd::{Group, User};
use wolfpack_jobs::survey::places::{DECLARING, declared};

use super::Observer;
use super::paths::{Use, thing};
use crate::machine::files::entries;
use crate::machine::{Machine, mounts};
use crate::needs::{Kind, Thing, aspect};
use crate::subject::Subject;

/// How many entries a search reads in each top directory, and in any one directory.
const QUICK: (usize, usize) = (600, 100);
const THOROUGH: (usize, usize) = (30_000, 3000);
/// The owners of so many entries of a directory are asked.
const OWNERS_EACH: usize = 10;
const FOUND_MAX: usize = 100;

#[derive(Default)]
pub(super) struct Survey {
    links: BTreeSet<PathBuf>,
    owners: BTreeSet<(u32, u32)>,
    is_partial: bool,
}

impl Survey {
    /// `is_inside`: whether a link's target needs no attention.
    fn add(
        &mut self,
        top: &Path,
        (mut left, each): (usize, usize),
        machine: &Machine,
        is_inside: &dyn Fn(&Path) -> bool,
    ) {
        let mut queue = VecDeque::from([top.to_owned()]);
        while let Some(directory) = queue.pop_front().filter(|_| left > 0) {
            for (number, entry) in
                fs::read_dir(directory).into_iter().flatten().flatten().take(each).enumerate()
            {
                let (path, Ok(kind)) = (entry.path(), entry.file_type()) else { continue };
                left = left.saturating_sub(1);
                self.is_partial |= left == 0 || number + 1 == each;
                if kind.is_dir() && machine.mounts.all.iter().any(|mount| mount.point == path) {
                    continue;
                }
                if number < OWNERS_EACH && self.owners.len() < FOUND_MAX {
                    self.owners.extend(entry.metadata().map(|about| (about.uid(), about.gid())));
                }
                if kind.is_dir() {
                    queue.push_back(path);
                } else if kind.is_symlink()
                    && self.links.len() < FOUND_MAX
                    && fs::canonicalize(&path).is_ok_and(|to| !is_inside(&to))
                {
                    self.links.insert(path);
                }
            }
        }
    }
}

/// All that the next owner gets, by the names in the records and by the real ones.
pub(super) fn travelling(machine: &Machine, subject: &Subject<'_>) -> Vec<PathBuf> {
    let mut all = BTreeSet::from_iter(subject.carried.iter().chain(&subject.replicated).cloned());
    // Replication also copies tablespaces and the log.
    for data in &subject.replicated {
        all.extend(
            fs::read_dir(data.join("pg_tblspc"))
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path())
                .chain([data.join("pg_wal")]),
        );
    }
    all.extend(Vec::from_iter(all.iter().flat_map(fs::canonicalize)));
    if subject.may_mount {
        let is_of_boot = |point: &Path| {
            mounts::listed("/etc/fstab", point).is_some_and(|fields| !fields[3].contains("noauto"))
        };
        let is_of_system = |point: &Path| {
            point.parent().is_none()
                || ["/proc", "/sys", "/dev", "/run", "/tmp"]
                    .iter()
                    .any(|top| point.starts_with(top))
        };
        let points = machine.mounts.all.iter().map(|mount| &mount.point);
        let mounted = points.filter(|point| {
            !is_of_system(point)
                && !all.iter().any(|top| point.starts_with(top))
                && !is_of_boot(point)
        });
        all.extend(Vec::from_iter(mounted.cloned()));
    }
    all.into_iter().collect()
}

impl Observer<'_> {
    pub(super) fn data(&mut self, thorough: &mut Option<Survey>) {
        let subject = self.subject;
        let limits = if thorough.is_none() { THOROUGH } else { QUICK };
        let survey = thorough.get_or_insert_default();
        let was_partial = survey.is_partial;
        // The application sees a role's data at its own paths, and relative links lead elsewhere from there.
        let whole_disk = subject.role.map(|role| PathBuf::from(role.mount_point()));
        for top in subject.on_disk.iter().filter(|top| Some(*top) != whole_disk.as_ref()) {
            survey.add(top, limits, self.machine, &|to| self.travels(to));
        }
        survey.is_partial &= was_partial || limits == THOROUGH;
        if survey.is_partial {
            self.found.unknown.insert(format!(
                "links beyond the first {} entries of the data, or {} of one directory",
                THOROUGH.0, THOROUGH.1
            ));
        }
        for link in survey.links.iter().filter(|link| !link.starts_with("/etc")) {
            // Root's directories have code or pages, and those of the application's user have data.
            let is_data = link.metadata().is_ok_and(|about| about.is_dir() && about.uid() != 0);
            self.follow(
                link,
                if is_data { Use::Stored } else { Use::Linked },
                &format!("linked from {}", link.display()),
            );
        }
        for &(user, group) in &survey.owners {
            let user =
                User::from_uid(user.into()).ok().flatten().map(|user| Thing(Kind::User, user.name));
            let group = Group::from_gid(group.into())
                .ok()
                .flatten()
                .map(|group| Thing(Kind::Group, group.name));
            for owner in user.into_iter().chain(group).filter(|owner| owner.1 != "root") {
                self.want(owner, &[aspect::NUMBER], false, "an owner of the data");
            }
        }
        for mount in self.machine.mounts.all.clone() {
            let is_within = subject.on_disk.iter().any(|top| mount.point.starts_with(top))
                && !self.travelling.contains(&mount.point);
            let is_of_disk = |top: &PathBuf| {
                self.machine.mounts.of(top).is_some_and(|disk| disk.device == mount.device)
            };
            if is_within
                && !["tmpfs", "overlay", "devtmpfs", "proc"].contains(&&*mount.kind)
                && !subject.on_disk.iter().any(is_of_disk)
            {
                self.found.stays.insert(mount.point, "a mount within the group's disk".into());
            }
        }
        self.own_data();
        for top in subject.carried.iter().chain(&subject.listed.roots) {
            self.follow(top, Use::Named, "the group's data");
        }
    }

    /// The data that the application need not have open at this moment.
    fn own_data(&mut self) {
        let subject = self.subject;
        for name in &subject.units {
            // The observation of the unit has failed for the same error.
            let Ok(unit) = self.machine.units.get(name) else { continue };
            for setting in DECLARING {
                for path in unit.list(&[setting]).iter().filter_map(|word| declared(setting, word))
                {
                    if !self.machine.mounts.hangs(&path)
                        && entries(&path).is_none_or(|all| !all.is_empty())
                    {
                        self.follow(&path, Use::Stored, &format!("the {setting}= of {name}"));
                    }
                }
            }
        }
        if !subject.has_guest {
            for path in subject.reported_data.iter().filter(|path| path.is_file()) {
                self.follow(path, Use::Stored, "opened earlier");
            }
        }
    }

    /// A copy of a guest's image would start too, with the disk as it once was.
    pub(super) fn guest(&mut self) {
        const BECAUSE: &str = "a disk of the guest";
        let subject = self.subject;
        for (paths, aspects) in [(&subject.images, &[aspect::INODE][..]), (&subject.media, &[])] {
            for path in
                paths.iter().map(Path::new).filter(|path| !path.starts_with("/dev/wolfpack"))
            {
                if self.travels(path) {
                    continue;
                }
                let is_on_root = || {
                    path.canonicalize().is_ok_and(|real| {
                        self.machine
                            .mounts
                            .of(&real)
                            .is_some_and(|mount| mount.point.parent().is_none())
                    })
                };
                if !aspects.is_empty() && is_on_root() {
                    self.found.stays.insert(path.into(), BECAUSE.into());
                }
                self.is_shared(path, Use::Stored, BECAUSE);
                self.want(thing(Kind::File, path), aspects, true, BECAUSE);
            }
        }
    }
}
