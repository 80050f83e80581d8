//! Looks beside a guest's images for overlays on them. One that no record knows may have the newest data.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use wolfpack_guests::images::Sight;

/// A commit writes to the base, while the guest still writes to the overlay.
const COMMIT_MAX: std::time::Duration = std::time::Duration::from_hours(1);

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
