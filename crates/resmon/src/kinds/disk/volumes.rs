//! The storage stack on an open gate (partitions, volume group, file systems) and its health
//! checks.

use std::path::{Path, PathBuf};

use wolfpack_diskarb::gate::{self, Gate};
use wolfpack_host::DeviceNumber;
use wolfpack_kinds::physical_disk::{DiskProperties, Filesystem, Fsck, MountProperties, Volume};
use wolfpack_resource::kind::Fault;
use wolfpack_supervision::storage::health::Health;
use wolfpack_supervision::storage::lvm::Group;
use wolfpack_supervision::storage::{filesystem, mount, partitions};
use wolfpack_types::ClusterId;

type GoOn<'a> = &'a dyn Fn() -> Result<(), Fault>;

/// Where the applications of a resource find its disk.
pub(super) fn place(name: &str, p: &DiskProperties) -> PathBuf {
    match (&p.mount, &p.volume_group, p.volume()) {
        (Some(mount), ..) => mount.point.clone(),
        (None, Some(group), Volume::Logical(volume)) => Path::new("/dev").join(group).join(volume),
        (None, _, Volume::Partition(number)) => format!("/dev/wolfpack/{name}-part{number}").into(),
        (None, ..) => Path::new("/dev/wolfpack").join(name),
    }
}

/// A gate, and what is to stand on it.
pub(super) struct Volumes<'a> {
    pub(super) gate: &'a Gate,
    pub(super) properties: &'a DiskProperties,
    pub(super) cluster: ClusterId,
}

/// A volume that is in use.
pub(super) struct Watched {
    device: DeviceNumber,
    mount: Option<MountProperties>,
    /// Where directories of it are mounted too.
    binds: Vec<PathBuf>,
    /// What its ext4 had counted when it came online.
    errors: Option<u64>,
    pub(super) health: Health,
}

impl Watched {
    pub(super) fn shortage(&self) -> Option<String> {
        wolfpack_supervision::storage::room::shortage(
            &self.mount.as_ref().filter(|m| !read_only(m))?.point,
        )
    }

    pub(super) fn is_mounted(&self) -> Result<(), Fault> {
        let Some(m) = &self.mount else { return Ok(()) };
        let mut points = std::iter::once(&m.point).chain(&self.binds);
        points.try_for_each(|point| mount::check(self.device, point, read_only(m)))?;
        mount::check_errors(self.device, &m.point, self.errors)
    }
}

impl Volumes<'_> {
    pub(super) fn group(&self) -> Option<Group> {
        let name = self.properties.volume_group.as_deref()?;
        let on = self.properties.partition.map(|number| self.gate.partition_name(number));
        Some(Group::new(name, &on.unwrap_or_else(|| self.gate.name().into()), self.cluster))
    }

    /// In the order in which they are mounted.
    fn all(&self) -> impl Iterator<Item = (Volume, Option<&MountProperties>)> {
        let first = (self.properties.volume(), self.properties.mount.as_ref());
        let more = self.properties.more.iter().map(|(volume, m)| (volume.clone(), Some(m)));
        std::iter::once(first).chain(more)
    }

    fn binds(&self, volume: &Volume) -> &[(PathBuf, PathBuf)] {
        if *volume == self.properties.volume() { &self.properties.binds } else { &[] }
    }

    fn device(&self, volume: &Volume, go_on: GoOn<'_>) -> Result<DeviceNumber, Fault> {
        match (volume, self.group()) {
            (Volume::Partition(number), _) => partitions::device(self.gate, *number),
            (Volume::Logical(name), Some(group)) => group.volume(self.gate, name, go_on),
            _ => Ok(self.gate.number()),
        }
    }

    /// Makes the devices and mounts them.
    pub(super) fn build(&self, go_on: GoOn<'_>) -> Result<(), Fault> {
        // Only if asked: the partitions may be those of a virtual machine.
        if let Some(number) = self.properties.partition {
            partitions::add(self.gate, go_on)?;
            partitions::device(self.gate, number)?;
        }
        if let Some(group) = self.group() {
            group.activate(go_on)?;
        }
        for (volume, mount) in self.all() {
            let device = self.device(&volume, go_on)?;
            let named = match volume {
                Volume::Whole => Some(self.gate.path()),
                _ => gate::mapper_name(device).map(|name| Path::new("/dev/mapper").join(name)),
            };
            let path = named.filter(|path| path.exists()).unwrap_or_else(|| gate::node_of(device));
            mount.map_or(Ok(()), |m| check_and_mount(m, &path, device, go_on))?;
            self.binds(&volume).iter().try_for_each(|(from, to)| mount::bind(device, from, to))?;
        }
        Ok(())
    }

    /// Begins to watch what [`Self::build`] has made, of this monitor or a former one.
    pub(super) fn watch(&self) -> Result<Vec<Watched>, Fault> {
        let watch = |(volume, mount): (Volume, Option<&MountProperties>)| {
            let device = self.device(&volume, &|| Ok(()))?;
            let health = Health::start(&gate::node_of(device), mount.map(|m| m.point.clone()))?;
            let binds = self.binds(&volume).iter().map(|(_, point)| point.clone()).collect();
            let watched = Watched {
                device,
                mount: mount.cloned(),
                binds,
                errors: mount::errors(device),
                health,
            };
            watched.is_mounted().map(|()| watched)
        };
        self.all().map(watch).collect()
    }
}

fn check_and_mount(
    m: &MountProperties,
    path: &Path,
    device: DeviceNumber,
    go_on: GoOn<'_>,
) -> Result<(), Fault> {
    let node = gate::node_of(device);
    let found = filesystem::find(&node, m.filesystem)?;
    filesystem::check(&node, found, m.fsck, go_on)?;
    let options = mount::options(&m.options, found.filesystem);
    let attach = || mount::attach(path, device, &m.point, found.filesystem, &options);
    if found.filesystem == Filesystem::Xfs && m.fsck == Fsck::Always {
        // Its log is replayed by a mount alone; what is checked is what comes after that.
        go_on()?;
        attach()?;
        let devices = [device].into_iter().collect();
        mount::detach(&devices, false)
            .map_err(|stuck| Fault(format!("unmounting it for its check: {stuck:?}")))?;
        filesystem::check_xfs(&node, go_on)?;
    }
    go_on()?;
    attach()
}

fn read_only(m: &MountProperties) -> bool {
    m.options.iter().rfind(|o| matches!(o.as_str(), "ro" | "rw")).is_some_and(|o| o == "ro")
}
