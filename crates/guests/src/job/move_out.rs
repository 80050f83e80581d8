//! Gives a guest back to this node's libvirt, with its newest data. No file is overwritten.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use nix::sys::statvfs::statvfs;
use wolfpack_guests::files::{Files, qemu};
use wolfpack_guests::images::Image;
use wolfpack_guests::storage;
use wolfpack_host::Program;
use wolfpack_types::objects::ResourceState;

use super::move_in::{SHUTDOWN, copies};
use super::{Plain, convert, original, size, value};
use crate::followed::Followed;
use crate::guest::LOOK;
use crate::subject::{FOLLOWED, SNAPSHOTS, Subject};
use crate::xml::{Xml, local_image};
use crate::{defined, snapshots, virsh};

/// Until wolfpack-sentry has removed its start guard.
const RELEASE: Duration = Duration::from_mins(1);

/// The disks that are on the cluster's own, by their targets, each with its new file.
fn moving(definition: &str) -> Result<Vec<(String, Image, PathBuf)>> {
    let original = original()?;
    let own = Xml::parse(definition)?
        .sight()
        .disks
        .into_iter()
        .filter(|(_, image)| storage::is_gated(&image.name));
    let all = own.map(|(target, image)| {
        let former = original
            .disks
            .iter()
            .find(|disk| disk.target == target)
            .and_then(|disk| Path::new(disk.path.as_ref()?).parent());
        let former = former.filter(|dir| {
            dir.is_dir() && !dir.starts_with("/dev") && !storage::is_gated(&dir.to_string_lossy())
        });
        let file = former.unwrap_or_else(|| Path::new("/var/lib/libvirt/images")).join(format!(
            "{}-{target}-{:.10}.qcow2",
            original.name,
            value("WOLFPACK_BEGAN")
        ));
        (target, image, file)
    });
    Ok(all.collect())
}

/// Comes before the guest is stopped.
pub(super) fn check(run_dir: &Path) -> Result<()> {
    let subject =
        Subject::find(run_dir, &value("WOLFPACK_GUEST"))?.context("the group has no guest")?;
    let (next, images) = subject.next_boot()?;
    let is_covered = images.successors.iter().any(|(name, _)| next.stand_ins.contains_key(name));
    ensure!(
        !is_covered,
        "another image has replaced a disk of the cluster: see 'virsh blockcommit'"
    );
    let definition = next.for_people();
    let mut needed = BTreeMap::<u64, u64>::new();
    for (_, image, file) in moving(&definition)? {
        let directory = file.with_file_name("");
        let bytes = size(&image.name, &image.format)?;
        let room = statvfs(&directory)?;
        let sum = needed.entry(room.filesystem_id()).or_default();
        *sum += bytes;
        ensure!(
            room.blocks_available() * room.fragment_size() > *sum,
            "{} has no room for {} MiB",
            directory.display(),
            *sum >> 20
        );
    }
    let runs = subject.state == ResourceState::Online;
    Plain { definition, snapshots: None, runs, starts_at_boot: runs, is_stopping: false }.save()
}

/// Also the undo of a move in, after which the guest may never have run.
pub(super) fn copy(run_dir: &Path) -> Result<()> {
    let (Some(subject), Some(plain)) =
        (Subject::find(run_dir, &value("WOLFPACK_GUEST"))?, Plain::load()?)
    else {
        return Ok(());
    };
    let original = original()?;
    let is_unchanged = |(disk, path, device): &(&wolfpack_kinds::domain::Disk, &str, String)| {
        Program::new("qemu-img")
            .args(["compare", "-q", "-f", &disk.format, "-F", "raw", "--", path, device])
            .with_progress()
            .run()
            .is_ok()
    };
    if plain.is_stopping
        && (subject.stored.get::<Followed>(FOLLOWED)?.is_none()
            || copies(&original).iter().all(is_unchanged))
    {
        return Ok(());
    }
    let (next, images) = subject.next_boot()?;
    subject.check_images(&next, &images)?;
    subject.install_files(&next)?;
    let definition = next.for_people();
    let mut copied = BTreeMap::new();
    for (target, image, file) in moving(&definition)? {
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&file)?;
        convert(&["-f", &image.format, "-O", "qcow2"], &image.name, &file.to_string_lossy())
            .inspect_err(|_| drop(std::fs::remove_file(&file)))?;
        println!("\nremark: {target} is now {}", file.display());
        copied.insert(target, local_image(&file.to_string_lossy(), "qcow2"));
    }
    let definition = Xml::parse(&definition)?.with_caches_of(&Xml::parse(&original.text)?, &copied);
    let snapshots = subject.stored.get(SNAPSHOTS)?.filter(|_| copied.is_empty());
    Plain {
        definition: Xml::parse(&definition)?.with_images(&copied),
        snapshots,
        is_stopping: false,
        ..plain
    }
    .save()
}

pub(super) fn give_back(run_dir: &Path) -> Result<()> {
    let Some(plain) = Plain::load()? else { return Ok(()) };
    let xml = Xml::parse(&plain.definition)?;
    let began = Instant::now();
    let name = xml.content(&["name"]).context("the definition has no name")?;
    // By the receipt of a failed start, the daemon would end the guest.
    for files in
        Files::with_receipts(run_dir).filter(|files| files.domain().as_deref() == Some(name))
    {
        let _lock = files.turn("lock")?;
        files.discard(virsh::run)?;
    }
    defined::release(run_dir, name)?;
    for (disk, ..) in copies(&original()?) {
        // There may be no such job.
        let _ = virsh::run(&["blockjob", name, &disk.target, "--abort"]);
    }
    while plain.is_stopping && qemu(name).is_some() && began.elapsed() < SHUTDOWN / 5 {
        sleep(LOOK);
    }
    virsh::feed(&["define"], &plain.definition).with_context(|| {
        format!("the definition is in {}", Plain::path().with_extension("xml").display())
    })?;
    if plain.starts_at_boot {
        virsh::ask(&["autostart", name])?;
    }
    let began = Instant::now();
    while plain.runs && qemu(name).is_none() {
        match virsh::ask(&["start", name]) {
            Err(e)
                if e.to_string().contains("belongs to the cluster")
                    && began.elapsed() < RELEASE =>
            {
                sleep(5 * LOOK)
            }
            started => drop(started?),
        }
    }
    plain.snapshots.map_or_else(|| snapshots::forget(name), |all| snapshots::install(name, &all))
}
