//! Finds the definition of a guest that is to move in, and what its node has of it. Nothing is changed.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Error, Result, ensure};
use serde::{Deserialize, Serialize};
use wolfpack_guests::files::qemu;
use wolfpack_kinds::domain::Domain;

use super::{fact, size, value};
use crate::xml::{Xml, image};
use crate::{state, virsh};

/// What the other nodes compare themselves with.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Source {
    /// Of its image files.
    pub(super) inodes: BTreeMap<String, u64>,
    /// The media that travel with it.
    pub(super) media: BTreeSet<PathBuf>,
}

pub(super) fn run() -> Result<()> {
    let given = value("domain");
    let text = if given.contains('<') {
        Domain::check_form(&given)
            .map_err(Error::msg)
            .and_then(|()| virsh::without_volumes(given.trim_start_matches('\u{feff}')))?
    } else {
        virsh::ask(&["domuuid", "--domain", given.trim()])
            .context("name a guest of 'virsh list --all' by --domain, and its node by --from")?;
        virsh::inactive(given.trim())?
    };
    let domain = Domain::parse(&text).map_err(Error::msg)?;
    let xml = Xml::parse(&text)?;
    let name = &domain.name;
    if let Ok(known) = virsh::live(name) {
        let known = Xml::parse(&known)?;
        let files =
            |xml: &Xml<'_>| {
                BTreeMap::from_iter(xml.sight().disks.into_iter().map(|(target, image)| {
                    (target, image.name.starts_with('/').then_some(image.name))
                }))
            };
        ensure!(
            known.uuid() == xml.uuid() && files(&known) == files(&xml),
            "libvirt has the guest '{name}' with other disks or another UUID: give --domain a file from 'virsh dumpxml --security-info {name}'"
        );
        ensure!(
            known.disks().all(|disk| crate::xml::child(disk, "mirror").is_none()),
            "a block job is under way: wait for its end"
        );
        let is_saved = Path::new(&format!("/var/lib/libvirt/qemu/save/{name}.save")).exists();
        ensure!(!is_saved, "the guest's memory is saved: run 'virsh start {name}' first");
        let state = virsh::ask(&["domstate", name])?;
        ensure!(
            ["running", "shut off"].contains(&state.trim()),
            "the guest is {}: resume it first",
            state.trim()
        );
    }
    let mut source =
        Source { media: state::media(&xml).into_keys().collect(), ..Source::default() };
    let mut sizes = Vec::new();
    for disk in xml.disks().filter_map(image) {
        // The trial says what is wrong with an image.
        sizes.push(
            disk.name
                .starts_with('/')
                .then(|| size(&disk.name, &disk.format).ok())
                .flatten()
                .unwrap_or(0)
                .to_string(),
        );
        source.inodes.extend(
            Path::new(&disk.name)
                .metadata()
                .ok()
                .filter(|about| about.is_file())
                .map(|about| (disk.name, about.ino())),
        );
    }
    fact("domain", &serde_json::to_string(&text)?);
    fact("guest_source", &serde_json::to_string(&source)?);
    fact("guest_sizes", &sizes.join(","));
    fact("guest_runs", if qemu(name).is_some() { "yes" } else { "" });
    Ok(())
}
