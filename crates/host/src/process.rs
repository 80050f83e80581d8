//! Processes and their files, from `/proc`. Only [`Process::is_confined`] touches another file system,
//! which may hang. A process that has ended has no files; any other failure is an error.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use nix::fcntl::OFlag;

use crate::error::if_present;
use crate::{DeviceNumber, Error, Result};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Process(pub i32);

#[derive(Debug)]
pub struct Descriptor {
    pub number: u32,
    /// A path, or such as `socket:[123]`.
    pub target: PathBuf,
    /// These two are known of paths only.
    pub flags: OFlag,
    pub mount: Option<u32>,
}

impl Descriptor {
    #[must_use]
    pub fn is_writable(&self) -> bool {
        self.flags.intersects(OFlag::O_WRONLY | OFlag::O_RDWR)
    }
}

/// A file in a process's memory.
#[derive(PartialEq, Eq, Debug)]
pub struct Mapping {
    pub path: PathBuf,
    pub device: DeviceNumber,
    /// Writes to the memory reach the file.
    pub is_writable: bool,
}

impl Mapping {
    /// `08048000-08049000 r-xp 00000000 03:00 8312       /opt/test`
    fn parse(line: &str) -> Option<Self> {
        let [_, access, _, device, _, path] = Vec::from_iter(line.splitn(6, ' '))[..] else {
            return None;
        };
        let (major, minor) = device.split_once(':')?;
        let number = |hex| u32::from_str_radix(hex, 16).ok();
        Some(Self {
            path: Some(path.trim_start()).filter(|path| path.starts_with('/'))?.into(),
            device: DeviceNumber { major: number(major)?, minor: number(minor)? },
            is_writable: access.contains('w') && access.ends_with('s'),
        })
    }
}

/// The first word after a name, as in `/proc/meminfo`.
#[must_use]
pub fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next())
}

fn numbers_in<T: std::str::FromStr>(directory: &str, limit: usize) -> Result<Vec<T>> {
    let list = || fs::read_dir(directory)?.take(limit).collect::<std::io::Result<Vec<_>>>();
    let entries = if_present(directory, list())?.unwrap_or_default();
    Ok(entries.iter().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect())
}

impl Process {
    pub fn all() -> Result<Vec<Self>> {
        match numbers_in("/proc", usize::MAX)? {
            none if none.is_empty() => Err(Error::io("/proc", "it is not mounted")),
            all => Ok(all.into_iter().map(Self).collect()),
        }
    }

    #[must_use]
    pub fn path(self, name: &str) -> String {
        format!("/proc/{}/{name}", self.0)
    }

    pub fn text(self, name: &str) -> Result<String> {
        let bytes = if_present(self.path(name), fs::read(self.path(name)))?;
        Ok(String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned())
    }

    pub fn link(self, name: &str) -> Result<Option<PathBuf>> {
        if_present(self.path(name), fs::read_link(self.path(name)))
    }

    /// The service in whose control group the process is.
    pub fn unit(self) -> Result<Option<String>> {
        let cgroup = self.text("cgroup")?;
        Ok(cgroup.split(['/', '\n']).find(|part| part.ends_with(".service")).map(Into::into))
    }

    /// Whether its root directory is not this process's, as in a container.
    pub fn is_confined(self) -> Result<bool> {
        let identity =
            |path: &str| if_present(path, fs::metadata(path).map(|m| (m.dev(), m.ino())));
        let root = identity(&self.path("root"))?;
        Ok(root.is_some() && root != identity("/")?)
    }

    /// The first `limit` of them.
    pub fn descriptors(self, limit: usize) -> Result<Vec<Descriptor>> {
        let mut all = Vec::new();
        for number in numbers_in(&self.path("fd"), limit)? {
            let Some(target) = self.link(&format!("fd/{number}"))? else { continue };
            let has_path = target.is_absolute();
            let info =
                if has_path { self.text(&format!("fdinfo/{number}"))? } else { String::new() };
            let flags = field(&info, "flags:").and_then(|octal| i32::from_str_radix(octal, 8).ok());
            let flags = OFlag::from_bits_truncate(flags.unwrap_or(0));
            let mount = field(&info, "mnt_id:").and_then(|id| id.parse().ok());
            all.push(Descriptor { number, target, flags, mount });
        }
        Ok(all)
    }

    pub fn mappings(self) -> Result<Vec<Mapping>> {
        Ok(self.text("maps")?.lines().filter_map(Mapping::parse).collect())
    }
}

/// The path of a process's program, if that file was deleted or replaced since its start.
#[must_use]
pub fn deleted_program(pid: u32) -> Option<String> {
    let program = fs::read_link(format!("/proc/{pid}/exe")).ok()?;
    let path = program.to_str()?.strip_suffix(" (deleted)")?;
    // Container runtimes run from a copy in memory.
    (path != "/" && !path.starts_with("/memfd:")).then(|| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mapping_has_a_file() {
        let line = "7f00-7f01 rw-s 00000000 fd:10 8312                       /srv/d/a b";
        let device = DeviceNumber { major: 0xfd, minor: 0x10 };
        let expected = Mapping { path: "/srv/d/a b".into(), device, is_writable: true };
        assert_eq!(Mapping::parse(line), Some(expected));
        assert_eq!(Mapping::parse("7f00-7f01 rw-p 00000000 00:00 0    [heap]"), None);
    }

    #[test]
    fn an_open_file_has_its_mode_and_mount_and_an_ended_process_has_none() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let all = Process(std::process::id().cast_signed()).descriptors(usize::MAX).unwrap();
        let open = all.iter().find(|open| open.target == file.path()).unwrap();
        assert!(open.is_writable() && open.mount.is_some());
        assert!(Process(i32::MAX).descriptors(usize::MAX).unwrap().is_empty());
    }

    proptest::proptest! {
        #[test]
        fn no_line_of_a_map_panics(text in ".{0,200}") {
            Mapping::parse(&text);
        }
    }
}
