//! Copies the disks of a guest while it runs, and shuts it down. The originals get every write until then.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::process::Stdio;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use wolfpack_diskarb::gate::stand_in;
use wolfpack_guests::files::qemu;
use wolfpack_kinds::domain::{Disk, Domain};

use super::{Plain, convert, original, size, value};
use crate::guest::LOOK;
use crate::xml::{Xml, child, escaped, image};
use crate::{snapshots, virsh};

pub(super) const SHUTDOWN: Duration = Duration::from_mins(5);

/// Each disk that is copied, with its path and its new device.
pub(super) fn copies(domain: &Domain) -> Vec<(&Disk, &str, String)> {
    let devices =
        if value("WOLFPACK_MOVES_IN").is_empty() { String::new() } else { value("guest_devices") };
    let pairs = domain.disks.iter().zip(devices.split_terminator(','));
    pairs.filter_map(|(disk, device)| Some((disk, disk.path.as_deref()?, device.into()))).collect()
}

/// Notes how libvirt had the guest before the job.
fn note(name: &str) -> Result<Option<Plain>> {
    let noted = Plain::load()?;
    if noted.is_some()
        || virsh::ask(&["list", "--all", "--name"])?.lines().all(|line| line.trim() != name)
    {
        return Ok(noted);
    }
    let plain = Plain {
        definition: virsh::ask(&["dumpxml", "--security-info", "--inactive", name])?,
        snapshots: Some(snapshots::read(name)?),
        runs: qemu(name).is_some(),
        starts_at_boot: Path::new(&format!("/etc/libvirt/qemu/autostart/{name}.xml")).exists(),
        is_stopping: false,
    };
    plain.save().map(|()| Some(plain))
}

fn first_bytes(device: &str) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(device)?
        .take(1 << 20)
        .read_to_end(&mut bytes)
        .with_context(|| format!("cannot read {device}"))?;
    Ok(bytes)
}

pub(super) fn copy() -> Result<()> {
    let domain = original()?;
    note(&domain.name)?;
    for (disk, path, device) in copies(&domain) {
        let bytes = size(path, &disk.format)?;
        ensure!(
            stand_in::sectors(device.as_ref())? * 512 >= bytes,
            "{device} is too small: {path} has {bytes} bytes"
        );
        ensure!(
            value("WOLFPACK_EXISTING") == "replace"
                || first_bytes(&device)?.iter().all(|&byte| byte == 0),
            "the disk has data already: choose with --existing-data keep, or replace, which OVERWRITES it"
        );
    }
    for (disk, path, device) in copies(&domain) {
        if qemu(&domain.name).is_none() {
            continue;
        }
        // QEMU wants a destination of the same size.
        let slice = format!(
            "<slices><slice type='storage' offset='0' size='{}'/></slices>",
            size(path, &disk.format)?
        );
        let file = Plain::path().with_extension("disk");
        std::fs::write(
            &file,
            format!(
                "<disk type='block'><driver type='raw'/><source dev='{}'>{slice}</source></disk>",
                escaped(&device)
            ),
        )?;
        let options = [
            "--reuse-external",
            "--transient-job",
            "--synchronous-writes",
            "--wait",
            "--verbose",
            "--xml",
        ];
        let status = virsh::command(&["blockcopy", &domain.name, &disk.target])
            .args(options)
            .arg(&file)
            .status()?;
        std::fs::remove_file(file)?;
        ensure!(
            status.success(),
            "{path} cannot be copied while the guest runs; shut it down first"
        );
    }
    Ok(())
}

/// Whether every write also goes to the new disks. None: the guest does not run.
fn is_mirrored(domain: &Domain) -> Result<Option<bool>> {
    let live = virsh::live(&domain.name)?;
    let live = Xml::parse(&live)?;
    let mirrors = live
        .disks()
        .filter_map(|disk| child(disk, "mirror"))
        .filter(|mirror| mirror.attribute("ready") == Some("yes"));
    let devices = Vec::from_iter(mirrors.filter_map(image).map(|image| image.name));
    let runs = virsh::ask(&["domstate", &domain.name])?.trim() == "running";
    Ok(runs.then(|| copies(domain).iter().all(|(_, _, device)| devices.contains(device))))
}

/// Returns whether the copies have followed the guest to its end.
fn shut_down(domain: &Domain) -> Result<bool> {
    let name = &domain.name;
    let began = Instant::now();
    let mut is_whole = is_mirrored(domain)? == Some(true);
    let mut presses = 0;
    while virsh::ask(&["domstate", name])?.trim() != "shut off" {
        ensure!(
            began.elapsed() < SHUTDOWN,
            "the guest ignores its power button: shut it down from inside, and repeat the command"
        );
        if began.elapsed().as_secs() >= presses * 5 {
            // It may just have ended.
            let _ = virsh::run(&["shutdown", name]);
            presses += 1;
        }
        sleep(LOOK);
        is_whole &= is_mirrored(domain)? != Some(false);
    }
    Ok(is_whole && virsh::ask(&["domstate", "--reason", name])?.contains("(shutdown)"))
}

pub(super) fn stop() -> Result<()> {
    let domain = original()?;
    let name = &domain.name;
    let mut is_whole = false;
    if let Some(plain) = note(name)? {
        let now = Xml::parse(&virsh::live(name)?)?.sight().disks;
        let is_same = |disk: &Disk| {
            disk.path.is_none()
                || now.get(&disk.target).map(|image| &image.name) == disk.path.as_ref()
        };
        ensure!(
            now.len() == domain.disks.len() && domain.disks.iter().all(is_same),
            "the guest's disks have changed meanwhile; repeat the command"
        );
        // A transient guest would lose its TPM.
        virsh::feed(&["define"], &plain.definition)?;
        Plain { is_stopping: true, ..plain }.save()?;
        virsh::ask(&["autostart", "--disable", name])?;
        let mut events =
            virsh::command(&["event", "--domain", name, "--event", "block-job-2", "--loop"])
                .stdout(Stdio::piped())
                .spawn()?;
        let stopped = shut_down(&domain);
        let has_listened = events.try_wait()?.is_none();
        events.kill()?;
        let has_failed =
            String::from_utf8_lossy(&events.wait_with_output()?.stdout).contains("failed");
        is_whole = stopped? && has_listened && !has_failed;
        if !value("device").is_empty() {
            snapshots::forget(name)?;
        }
    }
    for (disk, path, device) in copies(&domain) {
        if is_whole {
            File::open(&device)?.sync_all()?;
        } else {
            convert(&["-n", "-t", "none", "-f", &disk.format, "-O", "raw"], path, &device)?
        }
    }
    if !is_whole && !value("guest_runs").is_empty() && !copies(&domain).is_empty() {
        println!("\nremark: the copy was interrupted, and was made again after the shutdown");
    }
    Ok(())
}
