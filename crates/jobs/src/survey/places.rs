//! Where a file that an application writes is no data that could stay behind. `role create` and the
//! rehearsals judge alike by this.

use std::path::{Path, PathBuf};

use wolfpack_host::mountinfo::Mount;

/// Each machine has these for itself.
const LOCAL: &str = "/proc /sys /tmp /var/tmp /boot /dev/shm /dev/pts /dev/fd /dev/stdin /dev/stdout /dev/stderr /dev/log /dev/wolfpack \
    /run/systemd /run/wolfpack /run/user /run/credentials /run/lock /etc/wolfpack /var/lib/wolfpack /var/lib/containers /var/lib/docker \
    /var/lib/systemd /var/lib/dpkg /var/lib/sss /var/cache/nscd /var/log/journal /usr/lib/locale /usr/share/locale /usr/share/doc /etc/passwd \
    /etc/shadow /etc/group /etc/hosts /etc/hostname /etc/mailname /etc/machine-id /etc/resolv.conf /etc/fstab /etc/mtab /etc/localtime \
    /etc/aliases.db /etc/docker/key.json /etc/mysql/debian.cnf /etc/ssl/certs/ssl-cert-snakeoil.pem /etc/ssl/private/ssl-cert-snakeoil.key";
/// Programs make the files in these by themselves.
const SCRATCH: [&str; 6] =
    ["/run", "/var/run", "/var/log", "/var/cache", "/var/spool", "/var/backups"];
const SHARED: [&str; 11] =
    ["nfs", "nfs4", "cifs", "smb3", "ceph", "gfs2", "ocfs2", "9p", "virtiofs", "lustre", "autofs"];

#[must_use]
pub fn is_local(path: &Path) -> bool {
    let is_below = |text: &str, top: &str| {
        text.strip_prefix(top).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    path.to_str().is_none_or(|text| {
        !text.starts_with('/') || LOCAL.split_ascii_whitespace().any(|top| is_below(text, top))
    })
}

#[must_use]
pub fn is_scratch(path: &Path) -> bool {
    SCRATCH.iter().any(|top| path.starts_with(top))
        || path.iter().rev().take(2).any(|name| is_output(&name.to_string_lossy()))
}

/// The settings by which a unit declares where it keeps data.
pub const DECLARING: [&str; 2] = ["StateDirectory", "ReadWritePaths"];

/// The place that a word of such a setting means, unless that is for logs, configuration or everything.
#[must_use]
pub fn declared(setting: &str, word: &str) -> Option<PathBuf> {
    if setting == DECLARING[0] {
        return Some(Path::new("/var/lib").join(word));
    }
    let path = Path::new(word.trim_start_matches(['-', '+']));
    let general =
        ["/", "/home", "/media", "/mnt", "/opt", "/root", "/srv", "/usr", "/var", "/var/lib"];
    let is_general = general.iter().any(|top| path == Path::new(top));
    let is_system = ["/etc", "/dev", "/var/lock"].iter().any(|top| path.starts_with(top));
    (!is_general && !is_system && !is_scratch(path)).then(|| path.into())
}

/// A file or directory that each node fills for itself.
#[must_use]
pub fn is_output(name: &str) -> bool {
    let marks = [
        "log", "logs", "pid", "lock", "lck", "sock", "out", "err", "tmp", "temp", "cache", "pyc",
        "pycache",
    ];
    let mut parts = name
        .rsplit(['.', '_', '-'])
        .filter(|part| !part.bytes().all(|b| b.is_ascii_digit()) && *part != "gz");
    parts.next().is_some_and(|last| marks.contains(&last))
}

/// Whether all nodes reach the same files there.
#[must_use]
pub fn is_shared(mount: &Mount) -> bool {
    SHARED.contains(&&*mount.kind)
        || mount.kind.starts_with("fuse.") && !mount.kind.contains("overlay")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_applications_own_writable_path_is_data() {
        let words = "-/var/lib/redis -/var/log/redis -/var/run/redis -/etc/redis /var /var/lib /opt/a/cache /srv/a /data";
        let all = words.split(' ').filter_map(|word| declared("ReadWritePaths", word));
        assert_eq!(Vec::from_iter(all), ["/var/lib/redis", "/srv/a", "/data"].map(PathBuf::from));
    }
}
