//! The files outside a guest's disks that travel with it: its TPM, its UEFI variables, and small media.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use wolfpack_guests::storage;
use wolfpack_host::replace_file;

use crate::packed::{self, Packed};
use crate::subject::{DEFINITIONS, STATUS_FILES};
use crate::xml::{Xml, child, setting};

/// Has what was replaced or undefined, under its former path.
pub(crate) const KEPT: &str = "/var/backups/wolfpack/guests";
const MEDIUM_BYTES_MAX: u64 = 8 << 20;
const PACKED_MEDIUM_MAX: usize = 64 << 10;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Copy {
    content: Packed,
    /// Only of a medium, which a person may replace on any node.
    modified: Option<SystemTime>,
}

pub(crate) type Copies = BTreeMap<PathBuf, Copy>;

/// Where a guest has its TPM and its UEFI variables. Not all of these files exist.
pub(crate) fn paths(xml: &Xml<'_>) -> Vec<PathBuf> {
    let mut all = Vec::new();
    let backends = xml
        .elements()
        .filter(|device| device.has_tag_name("tpm"))
        .filter_map(|tpm| child(tpm, "backend"));
    for backend in backends.filter(|backend| backend.attribute("type") == Some("emulator")) {
        let usual =
            Path::new("/var/lib/libvirt/swtpm").join(xml.content(&["uuid"]).unwrap_or_default());
        let own = setting(backend, "source", "path").map(PathBuf::from);
        for (directory, file) in [("tpm2", "tpm2-00.permall"), ("tpm1.2", "tpm-00.permall")] {
            all.push(own.clone().unwrap_or_else(|| usual.join(directory)).join(file));
        }
        all.extend(own);
    }
    let nvram =
        child(xml.domain(), "os").and_then(|os| setting(child(os, "nvram")?, "source", "file"));
    let usual = || {
        format!(
            "/var/lib/libvirt/qemu/nvram/{}_VARS.fd",
            xml.content(&["name"]).unwrap_or_default()
        )
    };
    all.push(nvram.or_else(|| xml.content(&["os", "nvram"])).map_or_else(usual, Into::into).into());
    all
}

/// Then the file itself is never older than a copy.
fn is_shared(path: &Path) -> bool {
    path.to_str().is_some_and(|path| storage::is_on_server(path) || storage::is_gated(path))
}

/// The content at one moment. It is flushed, so that no power cut leaves the file older than its copy.
fn read(path: &Path) -> Result<Packed> {
    ensure!(path.metadata()?.len() <= packed::BYTES_MAX as u64, "it is too large");
    for _ in 0..1000 {
        let bytes = fs::read(path)?;
        if fs::read(path)? == bytes {
            path.ancestors().take(2).try_for_each(|path| File::open(path)?.sync_all())?;
            return Ok(Packed::of(&bytes));
        }
    }
    bail!("it keeps changing")
}

/// A file that has vanished keeps its copy: libvirt deletes such files readily.
pub(crate) fn update(copies: &mut Copies, xml: &Xml<'_>) -> Result<()> {
    for path in paths(xml).into_iter().filter(|path| path.is_file() && !is_shared(path)) {
        let content = read(&path).with_context(|| path.display().to_string())?;
        copies.insert(path, Copy { content, modified: None });
    }
    Ok(())
}

/// Those of a guest's media that are small enough.
pub(crate) fn media(xml: &Xml<'_>) -> Copies {
    let small = xml.media().map(Path::new).filter(|path| !is_shared(path)).filter_map(|path| {
        let about = path
            .metadata()
            .ok()
            .filter(|about| about.is_file() && about.len() <= MEDIUM_BYTES_MAX)?;
        let content = Packed::of(&fs::read(path).ok()?);
        (content.size() <= PACKED_MEDIUM_MAX)
            .then(|| (path.into(), Copy { content, modified: about.modified().ok() }))
    });
    small.take(3).collect()
}

/// Keeps the first and the last content that a file has lost.
pub(crate) fn keep(path: &Path, content: &[u8]) -> Result<()> {
    let first = PathBuf::from(format!("{KEPT}{}", path.display()));
    DirBuilder::new().recursive(true).mode(0o700).create(first.with_file_name(""))?;
    let last = PathBuf::from(format!("{}.last", first.display()));
    Ok(replace_file(if first.exists() { &last } else { &first }, content, 0o600)?)
}

/// Another guest of this node that has the medium. `directories` have libvirt's files.
fn other_user(directories: &[&str], medium: &Path, guest: &str) -> Option<String> {
    directories.iter().flat_map(fs::read_dir).flatten().flatten().find_map(|entry| {
        let name = entry.file_name().to_str()?.strip_suffix(".xml")?.to_owned();
        let text = fs::read_to_string(entry.path()).ok()?;
        let has_it = Xml::parse(&text).ok()?.media().any(|path| Path::new(path) == medium);
        (has_it && name != guest).then_some(name)
    })
}

impl Copy {
    /// libvirt gives the file to the right user when the guest starts.
    fn install(&self, path: &Path, guest: &str, is_last_host: bool) -> Result<()> {
        let content = self.content.bytes()?;
        let modified = path.metadata().and_then(|about| about.modified()).ok();
        let is_newer =
            if self.modified.is_some() { modified >= self.modified } else { is_last_host };
        let is_arriving_medium = self.modified.is_some() && !is_last_host && !is_shared(path);
        match fs::read(path) {
            Ok(own)
                if is_arriving_medium
                    && own != content
                    && let Some(other) = other_user(&[DEFINITIONS, STATUS_FILES], path, guest) =>
            {
                bail!(
                    "guest '{other}' has a different medium there; rename one, or make them equal"
                )
            }
            Ok(own) if own == content || !own.is_empty() && (is_newer || is_shared(path)) => {
                return Ok(());
            }
            Ok(own) => keep(path, &own)?,
            Err(e) if e.kind() == ErrorKind::NotFound => {}
            Err(e) => return Err(e.into()),
        }
        for directory in
            Vec::from_iter(path.ancestors().skip(1).take_while(|above| !above.exists()))
                .into_iter()
                .rev()
        {
            fs::create_dir(directory)
                .and_then(|()| fs::set_permissions(directory, Permissions::from_mode(0o711)))?;
        }
        replace_file(path, &content, 0o600)?;
        Ok(self.modified.map_or(Ok(()), |time| File::open(path)?.set_modified(time))?)
    }
}

/// `is_last_host`: the guest has run nowhere else since, so this node's own files are the newest.
pub(crate) fn install(copies: &Copies, guest: &str, is_last_host: bool) -> Result<()> {
    copies.iter().try_for_each(|(path, copy)| {
        copy.install(path, guest, is_last_host)
            .with_context(|| format!("cannot write {}", path.display()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_medium_of_another_guest_is_recognised() {
        let dir = tempfile::tempdir().unwrap();
        let disk = "<disk type='file' device='cdrom'><source file='/seed.iso'/><target dev='sda'/><readonly/></disk>";
        fs::write(
            dir.path().join("crm.xml"),
            format!("<domain><devices>{disk}</devices></domain>"),
        )
        .unwrap();
        let user =
            |medium, guest| other_user(&[dir.path().to_str().unwrap()], Path::new(medium), guest);
        assert_eq!(user("/seed.iso", "erp").as_deref(), Some("crm"));
        assert_eq!((user("/seed.iso", "crm"), user("/erp.iso", "erp")), (None, None));
    }
}
