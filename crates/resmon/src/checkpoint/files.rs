//! Packs a file or directory tree into one checkpoint, and restores it.
//!
//! Content, owner, group, mode and the targets of symbolic links are copied. Nested mounts,
//! sockets, pipes and devices are not. A checkpoint from the cluster is validated like any other
//! input.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{
    DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown, lchown, symlink,
};
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wolfpack_resource::kind::Fault;
use wolfpack_types::codec;

use super::directory::{BESIDE, DEPTH_MAX, Directory, above};
use crate::checkpoint::manager::BYTES_MAX;

/// Of one copy.
const ENTRIES_MAX: usize = 4096;

/// What is written to while it is read is read again so many times, after this.
const TRIES: u32 = 10;
const PAUSE: Duration = Duration::from_millis(50);

/// One name. The first one of a copy is the file or directory itself, with an empty path.
#[derive(Serialize, Deserialize)]
struct Entry {
    path: Vec<u8>,
    mode: u32,
    uid: u32,
    gid: u32,
    what: What,
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
enum What {
    Directory,
    File(Vec<u8>),
    Link(Vec<u8>),
}

/// Copies what is at `path`; none: nothing is there. `seen` is told of every directory before it is read,
/// by a path that is good while it is called, and which name in it counts (none: all).
///
/// # Errors
/// It cannot be copied as it is: too large, of the wrong kind, never at rest.
pub(super) fn read(
    path: &Path,
    seen: &mut dyn FnMut(&Path, Option<&OsStr>),
) -> Result<Option<Vec<u8>>, Fault> {
    let Some((dir, name)) = above(path, false)? else {
        // Its disk may be away: that says nothing of the file.
        return Err(Fault(format!("the directory of '{}' does not exist", path.display())));
    };
    seen(&dir.itself(), Some(name));
    let mut reading = Reading { seen, entries: Vec::new(), left: BYTES_MAX };
    reading
        .entry(&dir, name, Vec::new(), 0)
        .and_then(|()| keep(dir.file()))
        .map_err(|e| Fault(format!("'{}': {e}", path.display())))?;
    let copy = (!reading.entries.is_empty()).then(|| codec::encode(&reading.entries));
    if copy.as_ref().is_some_and(|copy| copy.len() > BYTES_MAX) {
        return Err(Fault(format!("'{}': {}", path.display(), too_much())));
    }
    Ok(copy)
}

/// What the cluster has must outlive a power cut here too: otherwise this node, whose files count as the
/// newest, would save the old ones over it.
fn keep(found: &File) -> io::Result<()> {
    match found.sync_all() {
        // There is nothing to be kept: a file system in memory, or one that is only read.
        Err(e) if matches!(e.raw_os_error(), Some(libc::EINVAL | libc::EROFS)) => Ok(()),
        done => done,
    }
}

fn too_much() -> io::Error {
    io::Error::other(format!(
        "it has more than {ENTRIES_MAX} files or {} MiB, the limit of a checkpoint: move it to a \
         disk of the group",
        BYTES_MAX >> 20
    ))
}

struct Reading<'a> {
    seen: &'a mut dyn FnMut(&Path, Option<&OsStr>),
    entries: Vec<Entry>,
    left: usize,
}

impl Reading<'_> {
    fn entry(
        &mut self,
        dir: &Directory,
        name: &OsStr,
        path: Vec<u8>,
        depth: usize,
    ) -> io::Result<()> {
        let Some(found) = dir.look(name)? else { return Ok(()) };
        let first = path.is_empty();
        if found.is_dir() {
            return self.directory(dir, name, path, depth);
        }
        if found.is_file() {
            let Some((found, content)) = self.file(&dir.at(name))? else { return Ok(()) };
            return self.push(path, &found, What::File(content));
        }
        if first {
            let what = if found.is_symlink() {
                "a symbolic link: use the path that it points to"
            } else {
                "not a file"
            };
            return Err(io::Error::other(format!("it is {what}")));
        }
        if found.is_symlink() {
            let target = fs::read_link(dir.at(name))?.into_os_string().into_vec();
            return self.push(path, &found, What::Link(target));
        }
        Ok(())
    }

    fn directory(
        &mut self,
        dir: &Directory,
        name: &OsStr,
        path: Vec<u8>,
        depth: usize,
    ) -> io::Result<()> {
        let inner = dir.enter(name)?;
        let found = inner.metadata()?;
        if !path.is_empty() && found.dev() != dir.metadata()?.dev() {
            return Ok(());
        }
        if depth >= DEPTH_MAX {
            return Err(io::Error::other(format!(
                "directories are nested more than {DEPTH_MAX} deep"
            )));
        }
        (self.seen)(&inner.itself(), None);
        self.push(path.clone(), &found, What::Directory)?;
        // One more than may be copied, beside BESIDE: that is found to be too much.
        let names = inner.names_up_to(ENTRIES_MAX + 2)?;
        if names.len() == ENTRIES_MAX + 2 {
            return Err(too_much());
        }
        for name in names.iter().filter(|name| *name != BESIDE) {
            let separator: &[u8] = if path.is_empty() { b"" } else { b"/" };
            self.entry(&inner, name, [&path, separator, name.as_bytes()].concat(), depth + 1)?;
        }
        keep(inner.file())
    }

    fn push(&mut self, path: Vec<u8>, found: &Metadata, what: What) -> io::Result<()> {
        if self.entries.len() >= ENTRIES_MAX {
            return Err(too_much());
        }
        self.entries.push(Entry {
            path,
            mode: found.mode() & 0o7777,
            uid: found.uid(),
            gid: found.gid(),
            what,
        });
        Ok(())
    }

    /// The whole of a file at one moment; none: it is no file any more.
    fn file(&mut self, at: &Path) -> io::Result<Option<(Metadata, Vec<u8>)>> {
        for _ in 0..TRIES {
            // Looked at before it is opened: to open a device or a pipe does something.
            let held = hold(at)?;
            if !held.metadata()?.is_file() {
                return Ok(None);
            }
            let mut file = File::open(format!("/proc/self/fd/{}", held.as_raw_fd()))?;
            let before = file.metadata()?;
            keep(&file)?;
            let mut content = Vec::new();
            (&mut file).take(self.left as u64 + 1).read_to_end(&mut content)?;
            if content.len() > self.left {
                return Err(too_much());
            }
            let after = file.metadata()?;
            let stamp =
                |m: &Metadata| (m.len(), m.mtime(), m.mtime_nsec(), m.ctime(), m.ctime_nsec());
            if stamp(&before) == stamp(&after) && after.len() == content.len() as u64 {
                self.left -= content.len();
                return Ok(Some((after, content)));
            }
            std::thread::sleep(PAUSE);
        }
        Err(io::Error::other("it changes too often to be copied"))
    }
}

/// What has this name, not opened for anything.
fn hold(at: &Path) -> io::Result<File> {
    let flags = libc::O_PATH | libc::O_NOFOLLOW | libc::O_CLOEXEC;
    OpenOptions::new().read(true).custom_flags(flags).open(at)
}

/// Makes `path` what the copy says; an empty copy removes it. Each file is replaced as a whole, and what
/// the copy does not have is removed.
///
/// # Errors
/// The copy is damaged, or something cannot be written.
pub(super) fn put_back(path: &Path, copy: &[u8]) -> Result<(), Fault> {
    let fault = |e: io::Error| Fault(format!("'{}': {e}", path.display()));
    let Some((dir, name)) = above(path, !copy.is_empty())? else { return Ok(()) };
    if copy.is_empty() {
        return dir.remove(name, 0).map_err(fault);
    }
    let entries: Vec<Entry> = codec::decode("its copy", copy).map_err(|e| Fault::of(&e))?;
    check(&entries).map_err(|why| Fault(format!("the copy of '{}' {why}", path.display())))?;
    write_all(&dir, name, &entries).map_err(fault)
}

/// Copies to `place` the files and links that [`put_back`] would replace or remove. Returns whether there are any.
///
/// # Errors
/// They cannot be read or written.
pub(super) fn save_replaced(path: &Path, copy: &[u8], place: &Path) -> Result<bool, Fault> {
    if !path.exists() {
        return Ok(false);
    }
    let decode = |copy: &[u8]| codec::decode::<Vec<Entry>>("its copy", copy).unwrap_or_default();
    let coming = BTreeMap::from_iter(decode(copy).into_iter().map(|e| (e.path, e.what)));
    let mut own = decode(&read(path, &mut |_, _| {})?.unwrap_or_default());
    own.retain(|e| e.what == What::Directory || coming.get(&e.path) != Some(&e.what));
    if own.iter().all(|e| e.what == What::Directory) {
        return Ok(false);
    }
    put_back(place, &codec::encode(&own)).map(|()| true)
}

/// Nothing in it leads out of its own directory.
fn check(entries: &[Entry]) -> Result<(), String> {
    let mut directories = BTreeSet::new();
    for (n, entry) in entries.iter().enumerate() {
        let plain = |part: &[u8]| !matches!(part, b"" | b"." | b"..") && !part.contains(&0);
        let (above, name) = split(&entry.path);
        let good = match n {
            0 => entry.path.is_empty(),
            _ => plain(name) && directories.contains(above),
        };
        if !good || n >= ENTRIES_MAX {
            let shown =
                String::from_utf8_lossy(&entry.path).escape_debug().take(80).collect::<String>();
            return Err(format!("has an invalid path '{shown}'"));
        }
        if matches!(entry.what, What::Directory) {
            directories.insert(&entry.path[..]);
        }
    }
    if entries.is_empty() { Err("is empty".into()) } else { Ok(()) }
}

/// The directory and the name of a path within the copy.
fn split(path: &[u8]) -> (&[u8], &[u8]) {
    match path.iter().rposition(|&b| b == b'/') {
        Some(at) => (&path[..at], &path[at + 1..]),
        None => (b"", path),
    }
}

fn write_all(dir: &Directory, name: &OsStr, entries: &[Entry]) -> io::Result<()> {
    let inner = |path: &[u8]| {
        let parts = path.split(|&b| b == b'/').filter(|part| !part.is_empty());
        parts.map(OsStr::from_bytes).try_fold(dir.enter(name)?, |dir, part| dir.enter(part))
    };
    for entry in entries {
        if entry.path.is_empty() {
            write(dir, name, entry)?;
        } else {
            let (above, name) = split(&entry.path);
            write(&inner(above)?, OsStr::from_bytes(name), entry)?;
        }
    }
    let known: BTreeSet<&[u8]> = entries.iter().map(|entry| &entry.path[..]).collect();
    for entry in entries.iter().filter(|entry| matches!(entry.what, What::Directory)) {
        let dir = inner(&entry.path)?;
        let separator: &[u8] = if entry.path.is_empty() { b"" } else { b"/" };
        for name in dir.names()? {
            if !known.contains(&[&entry.path, separator, name.as_bytes()].concat()[..]) {
                dir.remove(&name, 0)?;
            }
        }
        dir.file().sync_all()?;
    }
    dir.file().sync_all()
}

/// One entry, in the place of whatever is there.
fn write(dir: &Directory, name: &OsStr, entry: &Entry) -> io::Result<()> {
    let found = dir.look(name)?;
    let uid = Some(entry.uid);
    let gid = Some(entry.gid);
    let mode = entry.mode & 0o7777;
    if let What::Directory = entry.what {
        if !found.is_some_and(|f| f.is_dir()) {
            dir.remove(name, 0)?;
            fs::DirBuilder::new().mode(0o700).create(dir.at(name))?;
        }
        let made = dir.enter(name)?;
        fchown(made.file(), uid, gid)?;
        return made.file().set_permissions(Permissions::from_mode(mode));
    }
    if same(dir, name, found.as_ref(), entry)? {
        return Ok(());
    }
    let beside = OsStr::new(BESIDE);
    dir.remove(beside, 0)?;
    match &entry.what {
        What::File(content) => {
            let mut file =
                OpenOptions::new().write(true).create_new(true).mode(0o600).open(dir.at(beside))?;
            file.write_all(content)?;
            // The owner first: to change it takes set-user-id bits away.
            fchown(&file, uid, gid)?;
            file.set_permissions(Permissions::from_mode(mode))?;
            file.sync_all()?;
        }
        What::Link(target) => {
            symlink(OsStr::from_bytes(target), dir.at(beside))?;
            lchown(dir.at(beside), uid, gid)?;
        }
        What::Directory => {}
    }
    if found.is_some_and(|f| f.is_dir()) {
        dir.remove(name, 0)?;
    }
    fs::rename(dir.at(beside), dir.at(name))
}

/// Whether it is there already: then nothing is written.
fn same(
    dir: &Directory,
    name: &OsStr,
    found: Option<&Metadata>,
    entry: &Entry,
) -> io::Result<bool> {
    let (Some(found), What::File(content)) = (found, &entry.what) else { return Ok(false) };
    let alike = found.is_file()
        && found.len() == content.len() as u64
        && (found.uid(), found.gid(), found.mode() & 0o7777) == (entry.uid, entry.gid, entry.mode);
    if !alike {
        return Ok(false);
    }
    let held = hold(&dir.at(name))?;
    if !held.metadata()?.is_file() {
        return Ok(false);
    }
    let mut there = Vec::new();
    let file = File::open(format!("/proc/self/fd/{}", held.as_raw_fd()))?;
    file.take(content.len() as u64 + 1).read_to_end(&mut there)?;
    Ok(there == *content)
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    fn copy(path: &Path) -> Result<Option<Vec<u8>>, Fault> {
        read(path, &mut |_, _| {})
    }

    fn why(path: &Path) -> String {
        copy(path).unwrap_err().0
    }

    /// A directory whose own path has no symbolic link.
    fn directory() -> (tempfile::TempDir, std::path::PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().canonicalize().unwrap();
        (dir, path)
    }

    #[test]
    fn a_tree_is_there_again_as_it_was() {
        let (_dir, dir) = directory();
        let (one, two) = (dir.join("one"), dir.join("two"));
        fs::create_dir_all(one.join("d/e")).unwrap();
        fs::write(one.join("d/e/f"), "content").unwrap();
        fs::set_permissions(one.join("d/e/f"), Permissions::from_mode(0o640)).unwrap();
        fs::set_permissions(one.join("d"), Permissions::from_mode(0o710)).unwrap();
        symlink("/etc/shadow", one.join("link")).unwrap();
        let _socket = UnixListener::bind(one.join("socket")).unwrap();
        let copied = copy(&one).unwrap().unwrap();
        // What is there in its place goes, whatever it is; a socket is nobody's content.
        fs::create_dir_all(two.join("link/x")).unwrap();
        fs::create_dir_all(two.join("old/x")).unwrap();
        fs::write(two.join("d"), "a file").unwrap();
        let _other = UnixListener::bind(two.join("other")).unwrap();
        put_back(&two, &copied).unwrap();
        assert_eq!(fs::read_to_string(two.join("d/e/f")).unwrap(), "content");
        assert_eq!(fs::metadata(two.join("d/e/f")).unwrap().mode() & 0o7777, 0o640);
        assert_eq!(fs::metadata(two.join("d")).unwrap().mode() & 0o7777, 0o710);
        assert_eq!(fs::read_link(two.join("link")).unwrap(), Path::new("/etc/shadow"));
        assert!(
            !two.join("old").exists() && !two.join("socket").exists() && two.join("other").exists()
        );
        assert_eq!(copy(&two).unwrap().unwrap(), copied);
        // What has not changed is not written again.
        let inode = fs::metadata(two.join("d/e/f")).unwrap().ino();
        put_back(&two, &copied).unwrap();
        assert_eq!(fs::metadata(two.join("d/e/f")).unwrap().ino(), inode);
        put_back(&dir.join("new/place/f"), &copy(&one.join("d/e/f")).unwrap().unwrap()).unwrap();
        assert_eq!(fs::read_to_string(dir.join("new/place/f")).unwrap(), "content");
        put_back(&dir.join("new"), &[]).unwrap();
        put_back(&dir.join("new/place/f"), &[]).unwrap();
        assert!(!dir.join("new").exists());
        assert_eq!(copy(&dir.join("new")), Ok(None));
    }

    #[test]
    fn what_is_no_plain_file_or_too_much_is_refused_in_words() {
        let (_dir, dir) = directory();
        symlink("/etc", dir.join("link")).unwrap();
        assert!(
            why(&dir.join("link"))
                .contains("it is a symbolic link: use the path that it points to")
        );
        assert!(why(&dir.join("link/passwd")).contains("use the path that it points to"));
        assert!(
            put_back(&dir.join("link/new"), &[1])
                .unwrap_err()
                .0
                .contains("use the path that it points to")
        );
        let _socket = UnixListener::bind(dir.join("socket")).unwrap();
        assert!(why(&dir.join("socket")).contains("it is not a file"));
        assert!(why(&dir.join("no/file")).contains("does not exist"));
        // Larger than any copy, without taking room.
        File::create(dir.join("giant")).unwrap().set_len(1 << 40).unwrap();
        assert!(why(&dir.join("giant")).contains("move it to a disk of the group"));
        assert!(why(&dir).contains("move it to a disk of the group"));
        let deep = dir.join("deep").join(vec!["d"; DEPTH_MAX + 1].join("/"));
        fs::create_dir_all(deep).unwrap();
        assert!(why(&dir.join("deep")).contains("nested more than"));
    }

    #[test]
    fn a_copy_that_leads_out_of_its_place_is_refused() {
        let (_dir, dir) = directory();
        let entry =
            |path: &str, what| Entry { path: path.into(), mode: 0o755, uid: 0, gid: 0, what };
        let link = || entry("l", What::Link(b"/etc".to_vec()));
        let bad: [Vec<Entry>; 6] = [
            vec![],
            vec![entry("f", What::Directory)],
            vec![entry("", What::Directory), entry("..", What::Directory)],
            vec![entry("", What::Directory), entry("../f", What::File(vec![]))],
            vec![entry("", What::Directory), link(), entry("l/f", What::File(vec![]))],
            vec![entry("", What::Directory), entry("", What::Directory)],
        ];
        for entries in bad {
            put_back(&dir.join("tree"), &codec::encode(&entries)).unwrap_err();
        }
        put_back(&dir.join("tree"), b"\xff\xff\xff\xff\xff").unwrap_err();
        assert!(!dir.join("tree").exists() && !dir.join("f").exists());
    }

    #[test]
    fn a_file_that_is_written_to_is_read_as_it_was_at_one_moment() {
        let (_dir, dir) = directory();
        let file = dir.join("f");
        let end = std::sync::atomic::AtomicBool::new(false);
        let order = std::sync::atomic::Ordering::SeqCst;
        fs::write(&file, vec![0; 100_000]).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for n in (0..u8::MAX).cycle().take_while(|_| !end.load(order)) {
                    fs::write(&file, vec![n; 100_000]).unwrap();
                    std::thread::sleep(Duration::from_millis(30));
                }
            });
            for _ in 0..20 {
                if let Ok(Some(copied)) = copy(&file) {
                    let entries: Vec<Entry> = codec::decode("copy", &copied).unwrap();
                    let What::File(content) = &entries[0].what else { panic!("no file") };
                    assert!(content.iter().all(|b| *b == content[0]), "parts of two contents");
                }
            }
            end.store(true, order);
        });
    }
}
