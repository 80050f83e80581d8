//! Looks beside a guest's images for overlays on them. One that no record knows may have the newest data.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use wolfpack_guests::images::{Image, Sight};

/// A commit writes to the base, while the guest still writes to the overlay.
const COMMIT_MAX: std::time::Duration = std::time::Duration::from_hours(1);

/// As in libvirt. A damaged chain may be a circle.
const CHAIN_MAX: usize = 200;

/// With the time of the last write to each.
pub(crate) type Overlays = BTreeMap<String, SystemTime>;

/// None: the file is no qcow2 image.
pub(crate) fn header(path: &Path) -> Option<[[u8; 4]; 5]> {
    let mut header = [[0; 4]; 5];
    File::open(path).ok()?.read_exact_at(header.as_flattened_mut(), 0).ok()?;
    (header[0] == *b"QFI\xfb").then_some(header)
}

fn backing_file(path: &Path) -> Option<PathBuf> {
    let [_, _, 0, offset, length @ 1..1024] = header(path)?.map(u32::from_be_bytes) else {
        return None;
    };
    let mut name = vec![0; length as usize];
    File::open(path).ok()?.read_exact_at(&mut name, offset.into()).ok()?;
    path.parent()?.join(String::from_utf8(name).ok()?).canonicalize().ok()
}

/// The images of `last` that `new` would replace by one of their backing files, by the targets of `new`.
pub(crate) fn covering(new: &Sight, last: &Sight) -> BTreeMap<String, Image> {
    let dropped =
        last.disks.values().filter(|old| new.disks.values().all(|image| image.name != old.name));
    let all = new.disks.iter().filter_map(|(target, image)| {
        let base = Path::new(&image.name).canonicalize().ok()?;
        let overlay = dropped.clone().find(|old| {
            let chain =
                std::iter::successors(backing_file(old.name.as_ref()), |path| backing_file(path));
            chain.take(CHAIN_MAX).any(|path| path == base)
        })?;
        Some((target.clone(), overlay.clone()))
    });
    all.collect()
}

fn modified(path: &Path) -> Option<SystemTime> {
    path.metadata().ok().filter(|about| about.is_file())?.modified().ok()
}

/// Leaves out those whose base was written long after them.
pub(crate) fn find(sight: &Sight) -> Overlays {
    let images =
        sight.disks.values().map(|image| Path::new(&image.name)).filter(|path| path.is_absolute());
    let bases = BTreeMap::from_iter(
        images.clone().filter_map(|path| Some((path.canonicalize().ok()?, modified(path)?))),
    );
    let directories =
        BTreeSet::from_iter(images.filter(|path| path.is_file()).filter_map(Path::parent));
    let files = directories
        .into_iter()
        .flat_map(Path::read_dir)
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let found = files.filter_map(|path| {
        let written = modified(&path)?;
        (written + COMMIT_MAX >= *bases.get(&backing_file(&path)?)?)
            .then(|| (path.display().to_string(), written))
    });
    found.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::xml::local_image;

    #[test]
    #[ignore = "extended: needs qemu-img"]
    fn a_backing_file_does_not_replace_its_overlay() {
        let dir = tempfile::tempdir().unwrap();
        let sight = |name: &str, more: &[&str]| {
            let path = dir.path().join(name);
            let mut create = std::process::Command::new("qemu-img");
            assert!(
                create
                    .args(["create", "-qfqcow2"])
                    .args(more)
                    .arg(&path)
                    .arg("1M")
                    .status()
                    .unwrap()
                    .success()
            );
            Sight {
                disks: [("vda".into(), local_image(path.to_str().unwrap(), "qcow2"))].into(),
                switch: None,
            }
        };
        let (base, _) = (sight("base", &[]), sight("middle", &["-Fqcow2", "-bbase"]));
        let top = sight("top", &["-Fqcow2", "-bmiddle"]);
        assert_eq!(covering(&base, &top), top.disks);
        for (new, last) in [(&top, &base), (&top, &top), (&sight("other", &[]), &top)] {
            assert!(covering(new, last).is_empty());
        }
    }
}
