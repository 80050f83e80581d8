//! Marker files through which the agent, the guard and the kernel's helper communicate. Like DRBD's
//! devices, they disappear at reboot.
//!
//! Their path is fixed: the kernel passes no configuration to its helper, and one kernel is one
//! node.

use std::path::PathBuf;
use std::{fs, io};

/// Root's alone.
pub(crate) const DIRECTORY: &str = "/run/wolfpack-mirror";

/// Something that is so, or not, of one device.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Mark {
    /// [`crate::keeper::Facts::granted`].
    Granted,
    /// [`crate::keeper::Facts::dropped`].
    Dropped,
    /// The kernel has found a split brain.
    Diverged,
    /// The copy whose id it has is not [in doubt](crate::keeper::Facts::in_doubt).
    Trusted,
}

impl Mark {
    pub(crate) fn path(self, minor: u32) -> PathBuf {
        let word = match self {
            Self::Granted => "granted",
            Self::Dropped => "dropped",
            Self::Diverged => "diverged",
            Self::Trusted => "trusted",
        };
        format!("{DIRECTORY}/{minor}.{word}").into()
    }

    pub(crate) fn is_set(self, minor: u32) -> bool {
        self.path(minor).exists()
    }

    pub(crate) fn set(self, minor: u32) -> io::Result<()> {
        fs::File::create(self.path(minor)).map(drop)
    }

    pub(crate) fn clear(self, minor: u32) -> io::Result<()> {
        remove(&self.path(minor))
    }
}

/// Removes a file, if there is one.
pub(crate) fn remove(path: &std::path::Path) -> io::Result<()> {
    fs::remove_file(path).or_else(|e| (e.kind() == io::ErrorKind::NotFound).then_some(()).ok_or(e))
}

/// The name of DRBD's resource for a mirror. It has the minor, for the helper is told only one of the two.
pub(crate) fn resource(name: &str, minor: u32) -> String {
    format!("wolfpack-{name}-{minor}")
}

/// The minor in the name of such a resource.
pub(crate) fn minor_of_resource(resource: &str) -> Option<u32> {
    let (_, minor) = resource.strip_prefix("wolfpack-")?.rsplit_once('-')?;
    crate::drbd::minor_of(&format!("drbd{minor}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_of_others_are_not_taken_for_mirrors() {
        assert_eq!(minor_of_resource(&resource("a-1", 401)), Some(401));
        for other in ["r0", "r-400", "wolfpack-a-0", "wolfpack-400", "wolfpack-a-464"] {
            assert_eq!(minor_of_resource(other), None, "{other}");
        }
    }
}
