//! The data directory of one node, and the marks that say what it has (R5, R6).
//!
//! The stamp is in the directory, so that it is lost with the data. It has the node's number in its name,
//! because a clone copies that of its source. The note of a rebuild is outside, because a clone needs an
//! empty directory.

pub(crate) mod age;
pub(crate) mod annex;
pub(crate) mod disk;
pub(crate) mod note;

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};
use wolfpack_host::{mountinfo, replace_file};
use wolfpack_replica::comparison::Note;
use wolfpack_replica::keeper::Data;

use self::note::{Log, Page};
use crate::engine::Site;
use crate::process::{self, Tool, output};

const STAMP: &str = "wolfpack-copy";
const OUTDATED: &str = "wolfpack-outdated";
/// Begins the ending of a directory with data that is no copy of the present lineage.
pub(crate) const BEFORE: &str = "before";
/// The same for a copy that may have writes that the primary lacks (R12).
pub(crate) const AHEAD: &str = "ahead";
/// For a mount point. The copy may take half of what is free on the disk above it.
const COPY_ASIDE: &str = r#"partial=$1.wolfpack-partial; rm -rf "$partial"; free=$(df -m --output=avail "${2%/*}/" | tail -n 1)
[ "$(du -sm "$1" | cut -f 1)" -le $((free / 2)) ] || { echo it is too large to copy; exit 1; }
cp -a "$1" "$partial" || { rm -rf "$partial"; exit 1; }
sync -f "$partial"; mv -T "$partial" "$2"; sync -f "$2""#;
/// The outdated copy is deleted when less than this share of the disk is free.
const FREE_PERCENT_MIN: u64 = 10;
/// Beside a copy that is set aside and its clone, that share must stay free, but no more than this.
const SPARE_BYTES_MAX: u64 = 1 << 30;
/// So many of the copies that were set aside are named.
const REPORTED_MAX: usize = 10;

pub(crate) fn wall_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

fn has_files(directory: &Path) -> bool {
    fs::read_dir(directory).is_ok_and(|all| all.flatten().any(|e| e.file_name() != "lost+found"))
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
        self.forget_annexes()?;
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
    pub(crate) fn stamp(&self, lineage: u64, note: Note) -> Result<()> {
        self.remove_stamps()?;
        self.notebook.write(|page| *page = Page { note, log: Log::Unknown })?;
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

    /// Keeps the data from a clone. Only a person deletes it.
    pub(crate) fn set_aside(&self, kind: &str) -> Result<()> {
        let directory = &self.properties.data;
        if !has_files(directory) || self.is_being_rebuilt() {
            return Ok(());
        }
        self.check_mounts()?;
        if kind == AHEAD {
            self.check_room()?;
        }
        let ending = format!("{kind}-{}", wall_s());
        let aside = self.move_aside(directory, &ending)?;
        for (link, annex) in annex::links(&aside) {
            self.relink(&link, &self.move_aside(&annex, &ending)?)?;
        }
        self.begin_rebuild()
    }

    /// Copies that are set aside one after the other must not fill the disk.
    fn check_room(&self) -> Result<()> {
        let real = fs::canonicalize(&self.properties.data)?;
        let Some((free, all)) = disk::room(&real.with_file_name("")) else { return Ok(()) };
        // As root, because the server's user cannot read the `lost+found` of a mount point.
        let mut measure = process::command("du");
        measure.arg("-sB1").arg(&real);
        let said = output(measure)?;
        let bytes: u64 = said.split_whitespace().next().unwrap_or_default().parse()?;
        let spare = (all / 100 * FREE_PERCENT_MIN).min(SPARE_BYTES_MAX);
        ensure!(
            free > bytes + spare,
            "there is no room for a second copy beside {}",
            real.display()
        );
        Ok(())
    }

    /// The copies that were set aside because they were further on.
    pub(crate) fn copies_ahead(&self) -> Vec<String> {
        let Ok(real) = fs::canonicalize(&self.properties.data) else { return Vec::new() };
        let beginning = format!("{}.{AHEAD}-", real.display());
        let beside = fs::read_dir(real.with_file_name("")).into_iter().flatten().flatten();
        let mut all: Vec<_> = beside.map(|entry| entry.path().display().to_string()).collect();
        all.retain(|path| path.starts_with(&beginning));
        all.sort();
        all.split_off(all.len().saturating_sub(REPORTED_MAX))
    }

    /// Returns where the files are kept. A mount point has them still.
    fn move_aside(&self, directory: &Path, ending: &str) -> Result<PathBuf> {
        let real = self.own_directory(directory)?;
        let aside = real.with_added_extension(ending);
        if fs::rename(&real, &aside).is_ok() {
            self.make_directory(&real)?;
        } else {
            let mut copy = process::command("sh");
            copy.args(["-ec", COPY_ASIDE, "sh"]).arg(&real).arg(&aside);
            self.rebuild("setting its data aside", copy).with_context(|| {
                format!("{} has other data, and cannot be renamed; empty it", real.display())
            })?;
        }
        eprintln!("the former data is kept in {}", aside.display());
        Ok(aside)
    }

    /// Root renames only what belongs to the server's user, wherever a link leads.
    fn own_directory(&self, directory: &Path) -> Result<PathBuf> {
        let real = fs::canonicalize(directory)?;
        let account = &self.user.name;
        let is_own = real.metadata()?.uid() == self.user.uid.as_raw();
        ensure!(is_own, "{} has files, and does not belong to {account}", real.display());
        Ok(real)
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
        annex::links(directory).iter().try_for_each(|(_, annex)| self.empty(annex))?;
        self.empty(directory)
    }

    fn empty(&self, directory: &Path) -> Result<()> {
        let mut command = self.command(Path::new("find"));
        command.arg(directory.join(".")).args(["-mindepth", "1", "-maxdepth", "1", "-exec"]);
        command.args(["rm", "-rf", "--one-file-system", "{}", "+"]).current_dir(directory);
        Tool::start(command)?.finish(|_| Ok(())).map(drop)
    }

    /// A rename would take such a volume along, and a clone cannot replace it.
    pub(crate) fn check_mounts(&self) -> Result<()> {
        let Ok(real) = fs::canonicalize(&self.properties.data) else { return Ok(()) };
        let mut points = mountinfo::own()?.into_iter().map(|mount| mount.point);
        if let Some(point) = points.find(|point| point.starts_with(&real) && *point != real) {
            bail!(
                "a clone cannot replace the volume at {}: mount it elsewhere, and make a link",
                point.display()
            );
        }
        Ok(())
    }

    pub(crate) fn outdated(&self) -> Option<PathBuf> {
        Some(fs::canonicalize(&self.properties.data).ok()?.with_added_extension(OUTDATED))
    }

    /// If the primary is lost during a clone, this copy is all that is left.
    fn keep_outdated(&self) -> Result<()> {
        let real = fs::canonicalize(&self.properties.data)?;
        let is_whole = real.join(self.stamp_name()).exists() && !annex::has_volume(&real)?;
        // The rename fails for a mount point, and if the copy from before a failed clone is still kept.
        if let Some(kept) = self.outdated()
            && is_whole
            && fs::rename(&real, &kept).is_ok()
        {
            eprintln!("the outdated copy stays in {} until the new one works", kept.display());
            self.make_directory(&real)?;
            for (link, annex) in annex::links(&kept) {
                self.relink(&link, &self.move_aside(&annex, OUTDATED)?)?;
            }
        }
        Ok(())
    }

    /// Begins to delete the outdated copy, if there is one.
    pub(crate) fn delete_outdated(&self) -> Result<Option<Tool>> {
        let Some(kept) = self.outdated().filter(|kept| kept.exists()) else { return Ok(None) };
        eprintln!("deleting {}", kept.display());
        let mut command = process::command("rm");
        let annexes = annex::links(&kept).into_iter().map(|(_, annex)| annex);
        // A copy that a person has put back keeps using annexes with this ending.
        let live = annex::links(&self.properties.data);
        let annexes = annexes.filter(|annex| {
            annex.extension().is_some_and(|end| end == OUTDATED)
                && live.iter().all(|(_, used)| used != annex)
        });
        command.args(["-rf", "--one-file-system"]).args(annexes).arg(kept);
        Tool::start(command).map(Some)
    }

    /// Gives up the outdated copy before a clone fills the disk.
    pub(crate) fn make_room(&self) -> Result<()> {
        let annexes = self.outdated().map(|kept| annex::links(&kept)).unwrap_or_default();
        let mut places = annexes.iter().map(|(_, annex)| annex).chain([&self.properties.data]);
        let is_tight = |(free, all): (u64, u64)| free < all / 100 * FREE_PERCENT_MIN;
        if places.any(|place| disk::room(place).is_some_and(is_tight))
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
