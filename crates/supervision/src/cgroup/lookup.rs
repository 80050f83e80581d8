//! Finds the control groups that systemd and libvirt make.

use std::fs;
use std::path::{Component, Path};

use super::{Cgroup, mounted, own_path};

impl Cgroup {
    /// By its path in the hierarchy, whether it exists or not. None without version 2.
    pub fn named(control_group: &str) -> Option<Self> {
        let relative = Path::new(control_group.strip_prefix('/')?);
        let plain = relative.components().all(|c| matches!(c, Component::Normal(_)));
        mounted().filter(|_| plain).map(|mount| Self::at(mount.join(relative)))
    }

    /// That of a unit, by its `ControlGroup`. None if that is not the unit's own.
    pub fn of_unit(control_group: &str, unit: &str) -> Option<Self> {
        Self::named(control_group)
            .filter(|found| [unit, &format!("_{unit}")].contains(&&*found.name()))
    }

    /// None if the process has ended.
    pub fn of_process(pid: i32) -> Option<Self> {
        let all = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
        Self::named(own_path(&all).filter(|path| !path.ends_with(" (deleted)"))?)
    }

    /// The one that libvirt has made for a guest, with or without systemd. None if it makes none.
    pub fn of_guest(pid: i32) -> Option<Self> {
        Self::of_process(pid)?.upwards().find(|cgroup| {
            let name = cgroup.name();
            (name.starts_with("machine-qemu") || name.ends_with(".libvirt-qemu"))
                && cgroup.path.join("cgroup.kill").exists()
        })
    }

    /// Whether it belongs to a service or a guard, where resources are started, and not to a scope or
    /// to a tool such as `cgexec`, where their processes may go.
    pub fn is_home(&self) -> bool {
        let verdict = |cgroup: Self| match cgroup.name() {
            name if name.ends_with(".scope") || name.ends_with(".slice") => Some(false),
            name if name.ends_with(".service") || name.starts_with("resource-") => Some(true),
            _ => None,
        };
        self.upwards().find_map(verdict).unwrap_or(false)
    }

    /// That of the nearest service: itself, or one above it.
    pub fn service(&self) -> Option<Self> {
        self.upwards().find(Self::is_service)
    }

    fn upwards(&self) -> impl Iterator<Item = Self> {
        self.path.ancestors().map(|path| Self::at(path.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_unit_s_own_cgroup_is_taken_for_it() {
        for other in
            ["", "/", "/system.slice", "system.slice/a.service", "/../a.service", "/x/b.service"]
        {
            assert_eq!(Cgroup::of_unit(other, "a.service"), None, "{other}");
        }
    }
}
