//! The mount table: parses `/proc/PID/mountinfo` (proc_pid_mountinfo(5)).

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use crate::DeviceNumber;

/// One mount.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mount {
    pub id: u32,
    pub device: DeviceNumber,
    /// The directory of the file system that is mounted.
    pub root: PathBuf,
    pub point: PathBuf,
    /// Of the mount, and of the file system.
    pub options: Vec<String>,
    pub super_options: Vec<String>,
    pub kind: String,
    /// The group whose members all go when one of them is unmounted.
    pub shared: Option<u32>,
    /// The group with which it goes, and which stays when it goes.
    pub master: Option<u32>,
}

impl Mount {
    /// Whether nothing can be written: by the mount's option, or because the file system has made
    /// itself read-only.
    pub fn read_only(&self) -> bool {
        self.has_option("ro")
    }

    /// Whether the mount or its file system has this option.
    pub fn has_option(&self, option: &str) -> bool {
        self.options.iter().chain(&self.super_options).any(|o| o == option)
    }
}

fn parse_line(line: &str) -> Option<Mount> {
    // 36 35 98:0 /root /point rw,noatime master:1 - ext3 /dev/root rw,errors=continue
    let (left, right) = line.split_once(" - ")?;
    let left: Vec<&str> = left.split(' ').collect();
    let mut right = right.split(' ');
    let kind = right.next()?.to_owned();
    let list = |text: &str| text.split(',').map(str::to_owned).collect();
    Some(Mount {
        id: left.first()?.parse().ok()?,
        device: DeviceNumber::parse(left.get(2)?)?,
        root: PathBuf::from(unescape(left.get(3)?)),
        point: PathBuf::from(unescape(left.get(4)?)),
        options: list(left.get(5)?),
        super_options: right.nth(1).map(list).unwrap_or_default(),
        kind,
        shared: group(&left, "shared:"),
        master: group(&left, "master:"),
    })
}

/// One of the optional fields.
fn group(left: &[&str], name: &str) -> Option<u32> {
    left.iter().skip(6).find_map(|word| word.strip_prefix(name))?.parse().ok()
}

/// `\040` and the like: three octal digits.
fn unescape(text: &str) -> OsString {
    let bytes = text.as_bytes();
    let mut out = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while at < bytes.len() {
        let octal = |b: &u8| (b'0'..=b'7').contains(b);
        match bytes.get(at + 1..at + 4) {
            Some(digits) if bytes[at] == b'\\' && digits.iter().all(octal) => {
                let value = digits.iter().fold(0u32, |n, d| n * 8 + u32::from(d - b'0'));
                out.push(u8::try_from(value).unwrap_or(b'?'));
                at += 4;
            }
            _ => {
                out.push(bytes[at]);
                at += 1;
            }
        }
    }
    OsString::from_vec(out)
}

/// All mounts of a text, in their order: a later one at the same place hides an earlier one.
#[must_use]
pub fn parse(text: &str) -> Vec<Mount> {
    text.lines().filter_map(parse_line).collect()
}

/// The mounts that this process sees.
///
/// # Errors
/// There is no /proc.
pub fn own() -> io::Result<Vec<Mount>> {
    Ok(parse(&String::from_utf8_lossy(&fs::read("/proc/self/mountinfo")?)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn lines_of_the_kernel_are_read() {
        let all = parse(
            "22 1 8:1 / / rw,relatime - ext4 /dev/sda1 rw,errors=remount-ro\n\
             nonsense\n\
             40 22 253:0 / /srv/a\\040b rw,noatime shared:5 master:2 - xfs /dev/mapper/x ro,attr2\n",
        );
        assert_eq!(all.len(), 2);
        assert!(!all[0].read_only());
        let b = &all[1];
        assert_eq!((b.id, b.kind.as_str()), (40, "xfs"));
        assert_eq!(b.device, DeviceNumber { major: 253, minor: 0 });
        assert_eq!(b.point, PathBuf::from("/srv/a b"));
        assert_eq!((b.shared, b.master), (Some(5), Some(2)));
        assert!(b.read_only(), "the file system has made itself read-only");
    }

    proptest! {
        #[test]
        fn no_text_panics(text in ".{0,200}") {
            let _ = (parse(&text), unescape(&text));
        }
    }
}
