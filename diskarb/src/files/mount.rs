//! Mount check: decides from its mount options whether a directory can be a witness.
//!
//! The register must read the *latest* writes of other nodes. A network file system client silently
//! breaks this if it serves reads from its cache, or abandons a call that the server still
//! executes. A mount that allows either is refused, and the error names the required options.

use std::path::Path;

use wolfpack_host::mountinfo::Mount;

/// Checks the mount on which `path` (canonical) lies.
///
/// # Errors
/// What is wrong with it and how to mount it instead.
pub(super) fn check(mounts: &[Mount], path: &Path) -> Result<(), String> {
    // The last of the longest: a later mount hides an earlier one at the same place.
    let mount = mounts
        .iter()
        .filter(|m| path.starts_with(&m.point))
        .max_by_key(|m| m.point.components().count());
    let Some(mount) = mount else { return Ok(()) };
    let has = |option: &str| mount.has_option(option);
    let told = |needed: &str| {
        Err(format!(
            "{} is mounted as {} with options that allow outdated reads: mount it with -o {needed}",
            mount.point.display(),
            mount.kind
        ))
    };
    match mount.kind.as_str() {
        "nfs" | "nfs4" => {
            let uncached = has("noac") || (has("acregmax=0") && has("acdirmax=0"));
            let lookups = has("lookupcache=none");
            let gives_up = has("soft") || has("softerr");
            if uncached && lookups && !gives_up {
                return Ok(());
            }
            told("hard,noac,lookupcache=none")
        }
        "cifs" | "smb3" => {
            let attributes = has("actimeo=0") || (has("acregmax=0") && has("acdirmax=0"));
            if has("cache=none") && attributes && !has("soft") {
                return Ok(());
            }
            told("hard,cache=none,actimeo=0")
        }
        fuse if fuse.starts_with("fuse") => Err(format!(
            "{} is mounted as {fuse}, which may return outdated data: use NFS, SMB or a cluster \
             file system",
            mount.point.display()
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use wolfpack_host::mountinfo::parse;

    use super::*;

    fn with(kind: &str, options: &str) -> Result<(), String> {
        let text = format!(
            "22 1 8:1 / / rw,relatime - ext4 /dev/sda1 rw\n\
             garbage\n\
             40 22 0:50 / /mnt/wit\\040ness rw,relatime shared:5 - {kind} server:/x {options}\n"
        );
        check(&parse(&text), Path::new("/mnt/wit ness/sub"))
    }

    #[test]
    fn a_share_that_may_show_old_content_is_refused_with_the_options() {
        assert_eq!(with("nfs4", "rw,hard,noac,lookupcache=none,addr=1"), Ok(()));
        assert_eq!(with("nfs", "rw,acregmax=0,acdirmax=0,hard,lookupcache=none"), Ok(()));
        for bad in ["rw,hard", "rw,noac", "rw,soft,noac,lookupcache=none"] {
            let why = with("nfs4", bad).unwrap_err();
            assert!(why.contains("/mnt/wit ness") && why.contains("lookupcache=none"), "{why}");
        }
        assert_eq!(with("cifs", "rw,cache=none,actimeo=0"), Ok(()));
        assert!(with("cifs", "rw,cache=strict,actimeo=0").unwrap_err().contains("cache=none"));
        assert!(with("fuse.sshfs", "rw").unwrap_err().contains("fuse.sshfs"));
        assert_eq!(with("gfs2", "rw"), Ok(()));
    }

    #[test]
    fn the_mount_is_the_one_on_which_the_path_lies() {
        let text = "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
                    40 22 0:50 / /mnt rw - nfs4 s:/x rw\n\
                    41 22 0:51 / /mnt/w rw - xfs /dev/sdb rw";
        assert_eq!(check(&parse(text), Path::new("/mnt/w/a")), Ok(()));
        assert!(check(&parse(text), Path::new("/mnt/wa")).is_err());
        assert_eq!(check(&parse(text), Path::new("/srv")), Ok(()));
        assert_eq!(check(&[], Path::new("/srv")), Ok(()));
    }
}
