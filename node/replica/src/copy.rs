//! The data directory of one node, and the marks that say what it has (R5, R6).
//!
//! The stamp is in the directory, so that it is lost with the data. It has the node's number in its name,
//! because a clone copies that of its source. The note of a rebuild is outside, because a clone needs an
//! empty directory.

pub(crate) mod age;
pub(crate) mod disk;

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};
use wolfpack_os::{mountinfo, replace_file};
use wolfpack_replica::keeper::Data;

use crate::engine::Site;
use crate::process::Tool;

const STAMP: &str = "wolfpack-copy";
/// For a mount point. More than a fresh installation might fill the disk above it.
const COPY_ASIDE: &str = r#"[ "$(du -sm "$1" | cut -f 1)" -le 512 ] || { echo it is too large to copy; exit 1; }
cp -a "$1" "$2" || { rm -rf "$2"; exit 1; }; sync -f "$2""#;
/// The outdated copy is deleted when less than this share of the disk is free.
const FREE_PERCENT_MIN: u64 = 10;

pub(crate) fn wall_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

impl Site<'_> {
    fn stamp_name(&self) -> String {
        format!("{STAMP}.{}", self.setup.node.get())
    }

    fn rebuild_note(&self) -> PathBuf {
        self.setup.state_dir.join(format!("rebuilding-{}", self.setup.definition))
    }

    fn is_being_rebuilt(&self) -> bool {
        fs::read_to_string(self.rebuild_note())
            .is_ok_and(|path| Path::new(&path) == self.properties.data)
    }

    /// The note of a rebuild that has not ended.
    pub(crate) fn unfinished_rebuild(&self) -> Option<PathBuf> {
        self.is_being_rebuilt().then(|| self.rebuild_note())
    }

    fn end_rebuild(&self) -> Result<()> {
        if self.rebuild_note().exists() {
            fs::remove_file(self.rebuild_note())?;
            File::open(&self.setup.state_dir)?.sync_all()?;
        }
        Ok(())
    }

    /// `sign`: a file that every database of this kind has.
    pub(crate) fn data(&self, sign: &str) -> Result<Data> {
        let directory = &self.properties.data;
        // A rebuild removes the stamp first, so a person has put this copy back.
        if self.is_being_rebuilt() && directory.join(self.stamp_name()).exists() {
            self.end_rebuild()?;
        }
        if self.is_being_rebuilt() || !directory.join(sign).try_exists()? {
            return Ok(Data::None);
        }
        let stamp = match fs::read_to_string(directory.join(self.stamp_name())) {
            Err(e) if e.kind() == ErrorKind::NotFound => String::new(),
            stamp => stamp.with_context(|| format!("reading {}", directory.display()))?,
        };
        let lineage =
            stamp.strip_prefix(&self.setup.definition).and_then(|rest| rest.trim().parse().ok());
        Ok(lineage.map_or(Data::Foreign, Data::Stamped))
    }

    pub(crate) fn remove_stamps(&self) -> Result<()> {
        self.shell(r#"rm -f "$1".*; sync ."#, &[STAMP])
    }

    /// The data must be durable.
    pub(crate) fn stamp(&self, lineage: u64) -> Result<()> {
        self.remove_stamps()?;
        self.renew_age()?;
        let text = format!("{} {lineage}", self.setup.definition);
        self.shell(r#"echo "$2" > "$1"; sync "$1" ."#, &[&self.stamp_name(), &text])?;
        self.end_rebuild()
    }

    /// From now until its stamp, the copy counts as ruined.
    pub(crate) fn begin_rebuild(&self) -> Result<()> {
        let path = self.properties.data.as_os_str().as_encoded_bytes();
        replace_file(&self.rebuild_note(), path, 0o600).context("noting the rebuild")?;
        self.remove_stamps()
    }

    /// Keeps data that is no copy of the present lineage from a clone.
    pub(crate) fn set_aside(&self) -> Result<()> {
        let directory = &self.properties.data;
        let has_files = fs::read_dir(directory)
            .is_ok_and(|all| all.flatten().any(|e| e.file_name() != "lost+found"));
        if !has_files || self.is_being_rebuilt() {
            return Ok(());
        }
        self.check_mounts()?;
        let (real, account) = (fs::canonicalize(directory)?, &self.user.name);
        let (shown, owner) = (real.display(), real.metadata()?.uid());
        ensure!(
            owner == self.user.uid.as_raw(),
            "{shown} has files, and does not belong to {account}"
        );
        let aside = format!("{shown}.before-{}", wall_s());
        if fs::rename(&real, &aside).is_ok() {
            self.make_directory(&real)?;
        } else {
            let mut copy = Command::new("sh");
            copy.args(["-ec", COPY_ASIDE, "sh"]).arg(&real).arg(&aside);
            let copied = Tool::start(copy)?.finish(|_| Ok(()));
            copied.with_context(|| {
                format!("{shown} has other data, and cannot be renamed; empty it")
            })?;
        }
        eprintln!("the former data is kept in {aside}");
        self.begin_rebuild()
    }

    /// Empties the directory for a clone. PostgreSQL wants no `lost+found` either.
    pub(crate) fn clear(&self) -> Result<()> {
        let directory = &self.properties.data;
        if !directory.exists() {
            self.make_directory(directory)?;
        }
        self.check_mounts()?;
        self.keep_outdated()?;
        self.begin_rebuild()?;
        self.shell("find . -mindepth 1 -maxdepth 1 -exec rm -rf --one-file-system {} +", &[])
    }

    /// A rename would take such a volume along, and a clone cannot replace it.
    fn check_mounts(&self) -> Result<()> {
        let real = fs::canonicalize(&self.properties.data)?;
        let mut points = mountinfo::own()?.into_iter().map(|mount| mount.point);
        if let Some(point) = points.find(|point| point.starts_with(&real) && *point != real) {
            bail!(
                "a clone cannot replace the volume at {}: unmount it, also in fstab",
                point.display()
            );
        }
        Ok(())
    }

    fn outdated(&self) -> Option<PathBuf> {
        Some(
            fs::canonicalize(&self.properties.data).ok()?.with_added_extension("wolfpack-outdated"),
        )
    }

    /// If the primary is lost during a clone, this copy is all that is left.
    fn keep_outdated(&self) -> Result<()> {
        let real = fs::canonicalize(&self.properties.data)?;
        // The rename fails for a mount point, and if the copy from before a failed clone is still kept.
        if let Some(kept) = self.outdated().filter(|_| real.join(self.stamp_name()).exists())
            && fs::rename(&real, &kept).is_ok()
        {
            eprintln!("the outdated copy stays in {} until the new one works", kept.display());
            self.make_directory(&real)?;
        }
        Ok(())
    }

    /// Begins to delete the outdated copy, if there is one.
    pub(crate) fn delete_outdated(&self) -> Result<Option<Tool>> {
        let Some(kept) = self.outdated().filter(|kept| kept.exists()) else { return Ok(None) };
        eprintln!("deleting {}", kept.display());
        let mut command = Command::new("rm");
        command.args(["-rf", "--one-file-system"]).arg(kept);
        Tool::start(command).map(Some)
    }

    /// Gives up the outdated copy before a clone fills the disk.
    pub(crate) fn make_room(&self) -> Result<()> {
        if disk::room(&self.properties.data)
            .is_some_and(|(free, all)| free < all / 100 * FREE_PERCENT_MIN)
            && let Some(deletion) = self.delete_outdated()?
        {
            deletion.finish(|_| Ok(()))?;
        }
        Ok(())
    }

    pub(crate) fn make_directory(&self, path: &Path) -> Result<()> {
        fs::create_dir_all(path)?;
        std::os::unix::fs::lchown(
            path,
            Some(self.user.uid.as_raw()),
            Some(self.user.gid.as_raw()),
        )?;
        File::open(path.with_file_name(""))?.sync_all()?;
        self.shell(r#"chmod 700 "$1"; sync "$1""#, &[&path.to_string_lossy()])
    }

    /// A checksum of the configuration files, without their comments.
    pub(crate) fn configuration(&self) -> u32 {
        let list = |dir: &Path| {
            fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
        };
        let beside: Vec<_> = list(&self.properties.config.with_file_name("")).collect();
        let all = beside
            .iter()
            .flat_map(|dir| list(dir))
            .chain(beside.clone())
            .chain(list(&self.properties.data));
        // Debian's file has a password of this machine.
        let counts = |path: &PathBuf| {
            path.extension().is_some_and(|e| e == "conf" || e == "cnf")
                && !path.ends_with("debian.cnf")
        };
        let sum = |text: String| {
            let lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
            lines.fold(0, |sum, line| crc32c::crc32c_append(sum, line.as_bytes()))
        };
        all.filter(counts).flat_map(fs::read_to_string).map(sum).fold(0, u32::wrapping_add)
    }
}
