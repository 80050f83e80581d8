//! The backing volume of one copy: created once, recognised by its id on every open, and never
//! removed.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::fcntl::{AT_FDCWD, OFlag, RenameFlags, posix_fallocate, renameat2};
use wolfpack_admin::copies::POOL_FULL;
use wolfpack_admin::mirror::{Origin, Replica, Volume};

use super::queue::Queue;
use super::tool::{self, run};
use crate::drbd::NO_GENERATION;

const MIB: u64 = 1 << 20;
/// Where DRBD's programs note the size of a volume, to find its metadata after it has grown.
const SIZES: &str = "/var/lib/drbd";

/// Room for so many bytes and DRBD's metadata: a bit for each 4 KiB, and 36 KiB.
const fn with_metadata(bytes: u64) -> u64 {
    (bytes + bytes / 32_000 + 64 * 1024).next_multiple_of(MIB)
}

#[derive(Clone)]
pub(super) struct Place {
    name: String,
    minor: String,
    copy: Replica,
    path: String,
}

impl Place {
    pub(super) fn new(name: &str, minor: u32, copy: &Replica) -> Self {
        let path = copy.volume.path(name);
        Self { name: name.into(), minor: minor.to_string(), copy: copy.clone(), path }
    }

    pub(super) fn path(&self) -> &str {
        &self.path
    }

    /// 0: it is not known.
    pub(super) fn sector_bytes(&self) -> u32 {
        match self.copy.volume {
            // Those of its loop device.
            Volume::File(_) => 512,
            _ => Queue::of(&self.path).map_or(0, |queue| queue.sector_bytes()),
        }
    }

    pub(super) fn flush(&self) -> Result<(), String> {
        File::open(&self.path).and_then(|file| file.sync_all()).map_err(|e| self.trouble(&e))
    }

    fn trouble(&self, e: &io::Error) -> String {
        format!("{}: {e}", self.path)
    }

    /// The arguments of drbdmeta. `--force` skips its questions; what they guard against is checked before.
    fn metadata<'a>(&'a self, on: &'a str, command: &[&'a str]) -> Vec<&'a str> {
        [&["--force", &self.minor, "v08", on, "internal"], command].concat()
    }

    /// None: it has no metadata, or cannot be read.
    fn id_on(&self, device: &str) -> Result<Option<u64>, String> {
        let output = tool::attempt("drbdmeta", &self.metadata(device, &["read-dev-uuid"]))?;
        Ok(output.success().ok().and_then(|digits| u64::from_str_radix(digits.trim(), 16).ok()))
    }

    fn stamp(&self, on: &str) -> Result<(), String> {
        let id = format!("{:016X}", self.copy.id);
        run("drbdmeta", &self.metadata(on, &["write-dev-uuid", &id])).map(drop)
    }

    fn begin_anew(&self, on: &str) -> Result<(), String> {
        run("drbdmeta", &self.metadata(on, &["create-md"]))?;
        self.stamp(on)
    }

    fn bytes(&self) -> Result<u64, String> {
        File::open(&self.path)
            .and_then(|mut f| f.seek(SeekFrom::End(0)))
            .map_err(|e| self.trouble(&e))
    }

    /// Makes the volume for so many bytes, or takes over the one that is there. Whether it reads as zeroes.
    pub(super) fn make(&self, bytes: u64) -> Result<bool, String> {
        fs::create_dir_all(SIZES).map_err(|e| format!("{SIZES}: {e}"))?;
        self.activate();
        if !Path::new(&self.path).exists() {
            return self.create(with_metadata(bytes));
        }
        let id = self.id_on(&self.path)?;
        if id == Some(self.copy.id) {
            return Ok(false);
        }
        let path = &self.path;
        let name = &self.name;
        // Of a device this means: not mounted, and below no other device.
        let alone = OpenOptions::new().read(true).custom_flags(OFlag::O_EXCL.bits()).open(path);
        drop(alone.map_err(|e| format!("{path} is in use, or cannot be opened: {e}"))?);
        match (self.copy.origin, id) {
            (Origin::Adopted, None) => {
                return Err(format!("{path} has no internal metadata of DRBD 8.4 to take over"));
            }
            (Origin::Adopted, Some(_)) => {
                run("drbdmeta", &self.metadata(path, &["apply-al"]))?;
                return self.stamp(path).map(|()| false);
            }
            (Origin::Replaces(former), Some(id)) if id == former => {}
            _ if matches!(self.copy.volume, Volume::File(_)) => {
                return Err(format!(
                    "{path} exists, and is no copy of '{name}': choose a new file"
                ));
            }
            _ => {
                if let Some(found) = tool::signature(path)? {
                    return Err(format!(
                        "{path} is not empty ({found}): choose another volume, or erase this one \
                         with 'wipefs --all {path}'"
                    ));
                }
            }
        }
        self.extend(bytes)?;
        self.begin_anew(path).map(|()| false)
    }

    fn create(&self, room: u64) -> Result<bool, String> {
        match &self.copy.volume {
            Volume::Device(path) => Err(format!("this node has no device {path}")),
            Volume::File(path) => {
                // Under its name only when it is whole: a file without the id is somebody else's.
                let half = format!("{path}.{:016x}", self.copy.id);
                let made = allocate(&half, room).map_err(|e| self.trouble(&e));
                let made = made
                    .and_then(|()| self.begin_anew(&half))
                    .and_then(|()| publish(&half, path).map_err(|e| self.trouble(&e)));
                if made.is_err() {
                    // It may not have come about.
                    let _ = fs::remove_file(&half);
                }
                made.map(|()| true)
            }
            Volume::Lvm { group, pool } => {
                let name = format!("wolfpack-{}", self.name);
                let size = format!("{room}b");
                let sized = match pool {
                    Some(pool) => vec!["--virtualsize", &size, "--thinpool", pool],
                    None => vec!["--size", &size, "--wipesignatures", "y"],
                };
                run("lvcreate", &[&["--yes", "--name", &name], &sized[..], &[group]].concat())?;
                self.begin_anew(&self.path).map(|()| self.reads_as_zeroes())
            }
        }
    }

    /// Whether a new logical volume reads as zeroes where it is not written. A pool with `--zero n` shows old content
    /// beside each small write, another on each node.
    pub(super) fn reads_as_zeroes(&self) -> bool {
        let Volume::Lvm { group, pool: Some(pool) } = &self.copy.volume else { return false };
        let pool = format!("{group}/{pool}");
        let warn =
            |why: &String| tracing::warn!(mirror = self.name, "{pool} may have old data: {why}");
        lvm_field(&pool, "zero").inspect_err(warn).is_ok_and(|zero| zero == "1")
    }

    fn activate(&self) {
        if matches!(self.copy.volume, Volume::Lvm { .. }) && !Path::new(&self.path).exists() {
            // If it stays away, that is said by who needs it.
            let _ = run("lvchange", &["--activate", "y", &self.path]);
        }
    }

    fn loop_device(&self) -> Result<Option<String>, String> {
        let found =
            run("losetup", &["--noheadings", "--output", "NAME", "--associated", &self.path])?;
        Ok(found.lines().next().map(|line| line.trim().to_owned()))
    }

    /// Through the page cache, a write that the disk refuses succeeds, and only one later flush fails. DRBD answers
    /// that by flushing no more, and goes on calling the copy up to date.
    fn set_up_loop_device(&self) -> Result<String, String> {
        let device = run("losetup", &["--find", "--show", "--nooverlap", &self.path])?;
        // A step of its own: a copy on a file system without direct I/O must still open.
        if let Err(why) = run("losetup", &["--direct-io=on", &device]) {
            let path = &self.path;
            tracing::warn!(mirror = self.name, "write errors below {path} can go unnoticed: {why}");
        }
        Ok(device)
    }

    /// The block device, if it is this copy, ready to be attached.
    pub(super) fn open(&self) -> Result<String, String> {
        self.activate();
        let path = &self.path;
        let name = &self.name;
        let replace = format!("bring it back, or see 'wolfpack disk replace {name} --help'");
        self.bytes().map_err(|e| format!("{e}: {replace}"))?;
        let device = match &self.copy.volume {
            Volume::File(_) => self.set_up_loop_device()?,
            Volume::Lvm { .. } | Volume::Device(_) => path.clone(),
        };
        fs::create_dir_all(SIZES).map_err(|e| format!("{SIZES}: {e}"))?;
        // Moves the metadata to the end of a volume that has grown; its failure shows in the next step.
        tool::attempt("drbdmeta", &self.metadata(&device, &["check-resize"]))?;
        if self.id_on(&device)? != Some(self.copy.id) {
            return Err(format!(
                "{path} cannot be read, or is not the copy of '{name}': {replace}"
            ));
        }
        run("drbdmeta", &self.metadata(&device, &["apply-al"]))?;
        Ok(device)
    }

    /// M7: DRBD crosses off resynchronised blocks without a flush. After a crash, a target cannot say which it has.
    pub(super) fn restart_resynchronisation(&self, device: &str) -> Result<(), String> {
        // The fields are as in `forget_generations`; the first flag says that it is whole.
        let said = run("drbdmeta", &self.metadata(device, &["get-gi"]))?;
        let fields: Vec<&str> = said.split(':').collect();
        let new = u64::from_str_radix(fields[0], 16).is_ok_and(|g| g & !1 == NO_GENERATION);
        if !new && fields.get(4) == Some(&"0") {
            tracing::warn!(
                mirror = self.name,
                "a crash has interrupted its resynchronisation: all is copied"
            );
            run("drbdmeta", &self.metadata(device, &["set-gi", "::::::::1"]))?;
        }
        Ok(())
    }

    /// What puts the copy or its snapshots at risk. What cannot be looked at is left out.
    pub(super) fn warnings(&self) -> Vec<String> {
        let path = &self.path;
        match &self.copy.volume {
            Volume::Device(_) => Vec::new(),
            Volume::File(_) => {
                let direct =
                    run("losetup", &["--noheadings", "--output", "DIO", "--associated", path]);
                let what =
                    format!("{path} has no direct I/O, so its write errors can go unnoticed");
                direct.is_ok_and(|direct| direct == "0").then_some(what).into_iter().collect()
            }
            Volume::Lvm { group, pool: Some(pool) } => {
                let pool = format!("{group}/{pool}");
                let full = percent_full(&pool).filter(|percent| *percent >= POOL_FULL);
                let what = |percent: f64| {
                    format!(
                        "the thin pool {pool} is {percent:.0} % full: enlarge it, or the copy fails"
                    )
                };
                full.map(what).into_iter().collect()
            }
            Volume::Lvm { group, pool: None } => {
                let start = format!("wolfpack-{}-lost-", self.name);
                let all = fs::read_dir(format!("/dev/{group}")).into_iter().flatten().flatten();
                let ours = all.filter(|v| v.file_name().to_string_lossy().starts_with(&start));
                ours.filter_map(|v| self.small_snapshot(&v.path().to_string_lossy())).collect()
            }
        }
    }

    fn small_snapshot(&self, path: &str) -> Option<String> {
        let percent = percent_full(path)?;
        if self.has_room_for_all(path) {
            return None;
        }
        Some(format!(
            "the snapshot {path} is {percent:.0} % full, and is lost at 100 %: copy out what you \
             need, and remove it"
        ))
    }

    fn has_room_for_all(&self, snapshot: &str) -> bool {
        let room = lvm_field(snapshot, "lv_size").ok().and_then(|room| room.parse::<u64>().ok());
        room > self.bytes().ok()
    }

    /// M4: gives a volume that is not attached the generations of a new one, and calls all its blocks different. Its
    /// data, its id and whether it is whole stay as they are.
    pub(super) fn forget_generations(&self) -> Result<(), String> {
        // Four generations, then flags, of which the fifth asks for a full resynchronisation. An empty field is kept.
        let fields = format!("{NO_GENERATION:X}:0:0:0:::::1");
        let done =
            self.open().and_then(|on| run("drbdmeta", &self.metadata(&on, &["set-gi", &fields])));
        let closed = self.close();
        done.and(closed)
    }

    /// Has the loop device of a file go as soon as DRBD does not use it.
    pub(super) fn close(&self) -> Result<(), String> {
        if !matches!(self.copy.volume, Volume::File(_)) {
            return Ok(());
        }
        self.loop_device()?
            .map_or(Ok(()), |device| run("losetup", &["--detach", &device]).map(drop))
    }

    /// Gives an attached volume room for so many bytes.
    pub(super) fn grow(&self, bytes: u64) -> Result<(), String> {
        if self.bytes()? < with_metadata(bytes) {
            // In case the power fails before DRBD has moved the metadata.
            self.note_size()?;
            self.extend(bytes)?;
        }
        if matches!(self.copy.volume, Volume::File(_))
            && let Some(device) = self.loop_device()?
        {
            run("losetup", &["--set-capacity", &device])?;
        }
        Ok(())
    }

    /// Notes the size of an attached volume, if its metadata are at its end. Once the volume is enlarged, only this
    /// note finds them.
    pub(super) fn note_size(&self) -> Result<(), String> {
        if self.id_on(&self.path)? != Some(self.copy.id) {
            return Ok(());
        }
        run("drbdsetup", &["check-resize", &self.minor])?;
        // Not the whole file system: a primary that freezes meanwhile waits for this thread.
        let note = format!("{SIZES}/drbd-minor-{}.lkbd", self.minor);
        [note.as_str(), SIZES].into_iter().try_for_each(|path| {
            File::open(path).and_then(|file| file.sync_all()).map_err(|e| format!("{path}: {e}"))
        })
    }

    fn extend(&self, bytes: u64) -> Result<(), String> {
        let has = self.bytes()?;
        let room = with_metadata(bytes);
        // A device is not rounded: it may be as large as the other copy's, to the sector.
        let least = bytes + (bytes.div_ceil(128 * MIB) * 4096) + 36 * 1024;
        match &self.copy.volume {
            _ if has >= room => Ok(()),
            Volume::Device(_) if has >= least => Ok(()),
            Volume::Device(path) => {
                Err(format!("{path} has {has} bytes, and the mirror needs {room}: enlarge it"))
            }
            Volume::File(path) => allocate(path, room).map_err(|e| self.trouble(&e)),
            Volume::Lvm { .. } => {
                run("lvextend", &["--size", &format!("{room}b"), &self.path]).map(drop)
            }
        }
    }

    /// M4: keeps what the copy is about to give up, where LVM can. `changing`: bytes that will be overwritten at once.
    pub(super) fn snapshot(&self, when_s: u64, changing: u64) -> Result<Option<Snapshot>, String> {
        let Volume::Lvm { group, pool } = &self.copy.volume else { return Ok(None) };
        let name = format!("wolfpack-{}-lost-{when_s}", self.name);
        let path = format!("/dev/{group}/{name}");
        let make = |sized: &[&str]| {
            run("lvcreate", &[&["--snapshot", "--name", &name], sized, &[&self.path]].concat())
        };
        if !Path::new(&path).exists() {
            match pool {
                Some(_) => make(&["--setactivationskip", "n"])?,
                // Each later write to the mirror takes room too, and the kernel drops a snapshot that runs full.
                None => make(&["--extents", "100%ORIGIN"])
                    .or_else(|_| make(&["--size", &snapshot_size(changing)]))?,
            };
        }
        let lasts = pool.is_some() || self.has_room_for_all(&path);
        Ok(Some(Snapshot { path, lasts }))
    }
}

/// What a copy had before it gave way.
pub(super) struct Snapshot {
    pub(super) path: String,
    /// It has room for all that can be overwritten.
    pub(super) lasts: bool,
}

/// One column of `lvs`: sizes in bytes, switches as 0 or 1.
fn lvm_field(volume: &str, field: &str) -> Result<String, String> {
    let plain = ["--noheadings", "--binary", "--nosuffix", "--units", "b"];
    run("lvs", &[&plain[..], &["--options", field, volume]].concat())
}

fn percent_full(volume: &str) -> Option<f64> {
    lvm_field(volume, "data_percent").ok()?.parse().ok()
}

fn snapshot_size(changing: u64) -> String {
    format!("{}b", (changing + changing / 4 + 16 * MIB).next_multiple_of(MIB))
}

/// Reserves all room: a file system that runs full later must not fail the copy.
fn allocate(path: &str, bytes: u64) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let file = options.write(true).create(true).truncate(false).mode(0o600).open(path)?;
    posix_fallocate(&file, 0, i64::try_from(bytes).map_err(io::Error::other)?)?;
    file.sync_all()
}

fn publish(half: &str, path: &str) -> io::Result<()> {
    File::open(half)?.sync_all()?;
    renameat2(AT_FDCWD, half, AT_FDCWD, path, RenameFlags::RENAME_NOREPLACE)?;
    File::open(Path::new(path).parent().unwrap_or_else(|| Path::new("/")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_has_room_for_its_bytes_beside_the_metadata_of_all_of_it() {
        for bytes in [4096, 64 * MIB, (100 << 30) + 4096, 900 << 40] {
            let room = with_metadata(bytes);
            let metadata = room.div_ceil(128 * MIB) * 4096 + 36 * 1024;
            assert!(room - metadata >= bytes, "{bytes}");
            assert!(room - bytes <= bytes / 30_000 + 2 * MIB, "{bytes}");
        }
    }
}
