//! What libvirt knows of a guest's snapshots and checkpoints. It keeps that on one node, and migrates no guest
//! that has snapshots. Their data is in the images, and is never touched here.

use std::path::PathBuf;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use crate::packed::Packed;
use crate::{state, virsh};

const KINDS: [&str; 2] = ["snapshot", "checkpoint"];

#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    kind: String,
    text: String,
    is_current: bool,
}

pub(crate) fn directories(guest: &str) -> [PathBuf; 2] {
    KINDS.map(|kind| format!("/var/lib/libvirt/qemu/{kind}/{guest}").into())
}

/// Kinds and names, with parents before their children.
pub(crate) fn list(guest: &str) -> Result<Vec<(&'static str, String)>> {
    let mut all = Vec::new();
    for (kind, directory) in KINDS.into_iter().zip(directories(guest)) {
        if directory.read_dir().is_ok_and(|mut files| files.next().is_some()) {
            let names = virsh::ask(&[&format!("{kind}-list"), guest, "--topological", "--name"])?;
            all.extend(
                names.lines().filter(|name| !name.is_empty()).map(|name| (kind, name.into())),
            );
        }
    }
    Ok(all)
}

pub(crate) fn read(guest: &str) -> Result<Packed> {
    let names = list(guest)?;
    let mut all = Vec::new();
    let current = names
        .first()
        .and_then(|_| virsh::run(&["snapshot-current", guest, "--name"]).ok())
        .unwrap_or_default();
    for (kind, name) in names {
        let text =
            virsh::ask(&[&format!("{kind}-dumpxml"), "--security-info", "--", guest, &name])?;
        all.push(Entry {
            kind: kind.into(),
            text,
            is_current: kind == KINDS[0] && name == current.trim(),
        });
    }
    Ok(Packed::of(&serde_json::to_vec(&all)?))
}

pub(crate) fn forget(guest: &str) -> Result<()> {
    list(guest)?.iter().rev().try_for_each(|(kind, name)| {
        virsh::ask(&[&format!("{kind}-delete"), "--metadata", "--", guest, name]).map(drop)
    })
}

pub(crate) fn install(guest: &str, wanted: &Packed) -> Result<()> {
    if read(guest)? == *wanted {
        return Ok(());
    }
    let all: Vec<Entry> = serde_json::from_slice(&wanted.bytes()?)?;
    forget(guest)?;
    for (number, Entry { kind, text, is_current }) in all.into_iter().enumerate() {
        let command = format!("{kind}-create");
        let arguments = [
            &[&command, guest, "--redefine"],
            is_current.then_some("--current").as_slice(),
            &["--xmlfile"],
        ]
        .concat();
        // One that a working libvirt keeps refusing, as after the removal of its disk, must not stop every move.
        if let Err(why) = virsh::feed(&arguments, &text).or_else(|_| virsh::feed(&arguments, &text))
        {
            virsh::ask(&["domjobinfo", guest])?;
            state::keep(format!("/{guest}-{kind}-{number}.xml").as_ref(), text.as_bytes())?;
            eprintln!(
                "libvirt refuses a {kind} of guest '{guest}', whose description is kept in {}: {why}",
                state::KEPT
            );
        }
    }
    Ok(())
}
