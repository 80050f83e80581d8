//! The definitions that the cluster has put into this node's libvirt. One that is outdated would invite edits and
//! starts, so it is taken out again, also if the node was down when its resource was deleted.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use wolfpack_guests::files::{Files, qemu};
use wolfpack_guests::stored::Stored;
use wolfpack_host::update_file;

use crate::followed::Followed;
use crate::subject::{FOLLOWED, Subject, definition_file};
use crate::xml::Xml;
use crate::{snapshots, state, virsh};

/// Has a file for each resource, with the name of its guest.
const MARKS: &str = "/var/lib/libvirt/wolfpack";

fn mark(id: &str) -> PathBuf {
    Path::new(MARKS).join(id)
}

fn has_uuid_of(name: &str, definition: &str) -> Result<bool> {
    let Ok(own) = fs::read_to_string(definition_file(name)) else { return Ok(false) };
    Ok(Xml::parse(&own)?.uuid() == Xml::parse(definition)?.uuid())
}

/// Its disks, TPM and UEFI variables stay.
fn undefine(name: &str) -> Result<()> {
    let (Ok(own), None) = (fs::read(definition_file(name)), qemu(name)) else { return Ok(()) };
    state::keep(&definition_file(name), &own)?;
    for entry in snapshots::directories(name).iter().flat_map(fs::read_dir).flatten().flatten() {
        state::keep(&entry.path(), &fs::read(entry.path())?)?;
    }
    snapshots::forget(name)?;
    virsh::ask(&["undefine", "--keep-nvram", "--keep-tpm", "--managed-save", name]).map(drop)
}

fn withdraw(id: &str) -> Result<()> {
    let Ok(name) = fs::read_to_string(mark(id)) else { return Ok(()) };
    undefine(&name)?;
    Ok(fs::remove_file(mark(id))?)
}

/// Takes out those of deleted resources. A guest that somebody has started since is theirs.
pub(crate) fn sweep(run_dir: &Path) -> Result<()> {
    for id in fs::read_dir(MARKS)
        .into_iter()
        .flatten()
        .flatten()
        .flat_map(|entry| entry.file_name().into_string())
    {
        if !id.contains('.') && Stored::new(run_dir, &id).record()?.number == 0 {
            let _lock = Files::new(run_dir, &id).turn("lock")?;
            withdraw(&id)?;
        }
    }
    Ok(())
}

/// From now on the definition is the administrator's.
pub(crate) fn release(run_dir: &Path, name: &str) -> Result<()> {
    for entry in fs::read_dir(MARKS).into_iter().flatten().flatten() {
        let is_its = || fs::read_to_string(entry.path()).is_ok_and(|marked| marked == name);
        if is_its() {
            let _lock = Files::new(run_dir, &entry.file_name().to_string_lossy()).turn("lock")?;
            if is_its() {
                fs::remove_file(entry.path())?;
            }
        }
    }
    Ok(())
}

impl Subject {
    pub(crate) fn define(&self, definition: &str) -> Result<()> {
        let id = &self.files.id;
        let name = self.name();
        // Its property may have got another name or UUID.
        if !has_uuid_of(&name, definition)? {
            withdraw(id)?;
        }
        virsh::feed(&["define"], definition)?;
        if definition_file(&name).exists() {
            fs::create_dir_all(MARKS)?;
            update_file(&mark(id), name.as_bytes(), 0o600)?;
        }
        Ok(())
    }

    /// Takes its definition out once it has run elsewhere, also one from before it moved in.
    pub(crate) fn undefine(&self) -> Result<()> {
        let name = self.name();
        if !definition_file(&name).exists() && !mark(&self.files.id).exists() {
            return Ok(());
        }
        let Some(_lock) = self.files.lock()? else { return Ok(()) };
        let Some(followed) = self.stored.get::<Followed>(FOLLOWED)? else { return Ok(()) };
        if followed.node == self.node || self.is_host()? || self.files.receipt().is_some() {
            return Ok(());
        }
        withdraw(&self.files.id)?;
        if has_uuid_of(&name, &followed.definition)? { undefine(&name) } else { Ok(()) }
    }
}
