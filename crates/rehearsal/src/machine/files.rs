//! Files and directories. Content leaves this module only as a keyed digest, which shows nothing to
//! whoever lacks the cluster key, or as a [`Text`] that says whether it is secret.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io::{BufRead, BufReader, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use anyhow::Result;
use hmac::{Hmac, KeyInit, Mac};
use nix::fcntl::OFlag;
use nix::sys::statvfs::{FsFlags, statvfs};
use nix::unistd::{Group, User};
use sha2::{Digest, Sha256};
use wolfpack_files::{Scope, Tree};
use wolfpack_host::script;

use super::state;
use crate::needs::{DIGEST, State, aspect};
use crate::text;

/// A longer file is not searched.
const TEXT_BYTES_MAX: u64 = 1 << 20;
/// A longer file, such as a disk image, is compared by its size and its beginning.
const READ_BYTES_MAX: u64 = 1 << 30;
/// One more than an observation follows.
const ENTRIES_MAX: usize = crate::observe::PATHS_MAX + 1;
const KEPT_BYTES_MAX: usize = 16 << 20;
const TREE_UNUSED_MAX: Duration = Duration::from_mins(10);
const ROOM_BYTES_MIN: u64 = 8 << 20;

/// Changes whenever a file does.
pub(crate) type Stamp = (u64, u64, i64, i64);

pub(crate) fn stamp(about: &Metadata) -> Stamp {
    (about.ino(), about.len(), about.ctime(), about.ctime_nsec())
}

pub(crate) struct Text {
    stamp: Stamp,
    pub(crate) digests: String,
    /// Without comments. None: the file is binary or long.
    pub(crate) plain: Option<String>,
    pub(crate) is_secret: bool,
}

#[derive(Default)]
pub(crate) struct Files {
    key: [u8; 32],
    /// This node's names and addresses.
    pub(crate) own: BTreeSet<String>,
    texts: BTreeMap<PathBuf, Rc<Text>>,
    /// By their real paths, each with its last use.
    trees: BTreeMap<PathBuf, (Instant, Tree)>,
    /// `USER:GROUP` by their numbers.
    owners: BTreeMap<(u32, u32), String>,
}

/// The file may have become a pipe since it was looked at.
fn open(path: &Path) -> Option<File> {
    let file = File::options().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(path).ok()?;
    file.metadata().ok()?.is_file().then_some(file)
}

fn sum_of(file: File) -> Option<Vec<u8>> {
    let mut reader = BufReader::with_capacity(256 << 10, file.take(READ_BYTES_MAX));
    let mut sum = Sha256::new();
    loop {
        let length = reader.fill_buf().ok()?.len();
        if length == 0 {
            return Some(sum.finalize().to_vec());
        }
        sum.update(reader.buffer());
        reader.consume(length);
    }
}

/// When a file was written. For a missing one: the newest entry of the nearest directory above.
pub(crate) fn written_s(path: &Path) -> Option<i64> {
    if let Ok(about) = fs::metadata(path) {
        return Some(about.ctime());
    }
    let siblings = path.ancestors().skip(1).find_map(entries)?;
    siblings.iter().flat_map(fs::symlink_metadata).map(|about| about.ctime()).max()
}

pub(crate) fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

/// In order, and without leftovers.
pub(crate) fn entries(directory: &Path) -> Option<Vec<PathBuf>> {
    let all = fs::read_dir(directory).ok()?.flatten().map(|entry| entry.path());
    let all = all.filter(|path| !text::is_leftover(name_of(path))).take(ENTRIES_MAX);
    Some(BTreeSet::from_iter(all).into_iter().collect())
}

/// Whether all users get through the directories above a path.
fn is_reachable(path: &Path) -> bool {
    let real = fs::canonicalize(path).unwrap_or_else(|_| path.into());
    real.ancestors()
        .skip(1)
        .all(|above| fs::metadata(above).is_ok_and(|about| about.mode() & 0o001 != 0))
}

/// Containers may share a directory of their host, whose content changes between their measurements. This
/// is equal only then.
fn place_on_host(path: &Path) -> Option<String> {
    static BOOT: LazyLock<Option<u64>> = LazyLock::new(|| {
        let kernel = fs::read_to_string("/proc/stat").ok()?;
        if !Path::new("/run/systemd/container").exists() {
            return None;
        }
        Some(super::processes::number(&kernel, "btime"))
    });
    let boot = (*BOOT)?;
    let about = fs::metadata(path).ok()?;
    Some(format!("{boot} {} {}", about.dev(), about.ino()))
}

fn has_room(path: &Path) -> bool {
    statvfs(path).is_ok_and(|disk| {
        !disk.flags().contains(FsFlags::ST_RDONLY)
            && disk.blocks_available().saturating_mul(disk.fragment_size()) >= ROOM_BYTES_MIN
            && (disk.files() == 0 || disk.files_available() > 0)
    })
}

impl Files {
    pub(crate) fn begin_round(&mut self, key: [u8; 32], own: BTreeSet<String>) {
        let kept: usize =
            self.texts.values().map(|text| 256 + text.plain.as_ref().map_or(0, String::len)).sum();
        if (key, &own) != (self.key, &self.own) || kept > KEPT_BYTES_MAX {
            *self = Self { key, own, trees: std::mem::take(&mut self.trees), ..Self::default() };
        }
        self.owners.clear();
    }

    pub(crate) fn digest(&self, bytes: &[u8]) -> String {
        let mac =
            Hmac::<Sha256>::new_from_slice(&self.key).expect("HMAC takes a key of any length");
        mac.chain_update(bytes).finalize().into_bytes()[..8]
            .iter()
            .fold(DIGEST.into(), |text, byte| format!("{text}{byte:02x}"))
    }

    /// A file that lists all nodes matches by the first digest, and one that names only its own by the second.
    pub(crate) fn digests_of(&self, plain: &str) -> String {
        let whole = Vec::from_iter(script::statements(plain)).join("\n");
        format!(
            "{} {}",
            self.digest(whole.as_bytes()),
            self.digest(text::without_identity(plain, &self.own).as_bytes())
        )
    }

    pub(crate) fn text(&mut self, path: &Path) -> Option<Rc<Text>> {
        let about = fs::metadata(path).ok().filter(Metadata::is_file)?;
        if let Some(known) = self.texts.get(path).filter(|known| known.stamp == stamp(&about)) {
            return Some(Rc::clone(known));
        }
        let mut file = open(path)?;
        let mut bytes = Vec::new();
        (&mut file).take(TEXT_BYTES_MAX).read_to_end(&mut bytes).ok()?;
        let is_long = about.len() > TEXT_BYTES_MAX;
        if is_long {
            bytes.extend(sum_of(file)?);
        }
        let plain = str::from_utf8(&bytes).ok().filter(|text| !is_long && !text.contains('\0'));
        let plain = plain.map(script::without_comments);
        let is_private = about.mode() & 0o004 == 0 || !is_reachable(path);
        let digests = match plain.as_deref() {
            // A password may look like a comment.
            Some(plain) if !(is_private && plain.lines().count() == 1) => self.digests_of(plain),
            _ => self.digest(&[&bytes[..], &about.len().to_le_bytes()].concat()),
        };
        let is_secret = is_private || plain.as_deref().is_none_or(text::may_have_secret);
        let text = Rc::new(Text { stamp: stamp(&about), digests, plain, is_secret });
        self.texts.insert(path.into(), Rc::clone(&text));
        Some(text)
    }

    /// A program's message may quote its configuration, so this hides the words of all secret files that were read.
    pub(crate) fn without_secrets(&self, message: &str) -> String {
        let secrets =
            || self.texts.values().filter(|text| text.is_secret).flat_map(|text| &text.plain);
        let is_secret = |word: &str| {
            word.len() > 3 && secrets().any(|plain| script::names(plain).any(|known| known == word))
        };
        let is_path = |part: &str| {
            text::paths(part)
                .any(|path| Path::new(path).ancestors().any(|p| p.parent().is_some() && p.exists()))
        };
        let shown = message.split(' ').map(|part| {
            if !is_path(part) && script::names(part).any(is_secret) { "..." } else { part }
        });
        Vec::from_iter(shown).join(" ")
    }

    pub(crate) fn measure(&mut self, path: &Path, wants: &dyn Fn(&str) -> bool) -> Option<State> {
        let about = fs::metadata(path).ok()?;
        let kind = if about.is_dir() {
            "directory"
        } else if about.is_file() {
            "file"
        } else {
            "device"
        };
        let mut all = state([(aspect::TYPE, kind)]);
        let mut add =
            |name: &str, value: Option<String>| all.extend(value.map(|value| (name.into(), value)));
        if wants(aspect::MODE) {
            let owner = self.owners.entry((about.uid(), about.gid())).or_insert_with(|| {
                let user = User::from_uid(about.uid().into())
                    .ok()
                    .flatten()
                    .map_or_else(|| about.uid().to_string(), |user| user.name);
                let group = Group::from_gid(about.gid().into())
                    .ok()
                    .flatten()
                    .map_or_else(|| about.gid().to_string(), |group| group.name);
                format!("{user}:{group}")
            });
            add(aspect::OWNER, Some(owner.clone()));
            add(aspect::MODE, Some(format!("{:o}", about.mode() & 0o7777)));
            add("public access to the directories above", is_reachable(path).then(|| "yes".into()));
            for (name, attribute) in [
                ("capability (getcap)", "security.capability"),
                ("access list (getfacl)", "system.posix_acl_access"),
            ] {
                add(
                    name,
                    rustix::fs::getxattr(path, attribute, &mut [0_u8; 0][..])
                        .ok()
                        .map(|_| "yes".into()),
                );
            }
        }
        add(aspect::ROOM, (wants(aspect::ROOM) && has_room(path)).then(|| "yes".into()));
        add(
            aspect::INODE,
            (wants(aspect::INODE) && about.is_file()).then(|| about.ino().to_string()),
        );
        if wants(aspect::ENTRIES) {
            add(
                aspect::ENTRIES,
                entries(path).map(|all| self.digest(format!("{all:?}").as_bytes())),
            );
        }
        if wants(aspect::CONTENT) || wants(aspect::TREE) {
            add(aspect::PLACE, place_on_host(path));
        }
        if wants(aspect::CONTENT) {
            add(aspect::CONTENT, self.text(path).map(|text| text.digests.clone()));
        }
        Some(all)
    }

    /// The digest of all that is below a directory. Only what has changed since the last call is read.
    pub(crate) fn tree(&mut self, top: &Path) -> Result<String> {
        let scope = Scope { roots: vec![fs::canonicalize(top)?], exceptions: Vec::new() };
        self.trees.retain(|_, (used, _)| used.elapsed() < TREE_UNUSED_MAX);
        let tree = match self.trees.remove(&scope.roots[0]) {
            Some((_, tree)) => tree,
            None => Tree::new()?,
        };
        let used = (Instant::now(), tree);
        let (_, tree) = self.trees.entry(scope.roots[0].clone()).or_insert(used);
        let digest = tree.digest(&scope)?;
        Ok(self.digest(digest.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_secret_shows_neither_in_its_digest_nor_in_a_message() {
        let (dir, mut files) = (tempfile::tempdir().unwrap(), Files::default());
        let path = dir.path().join("login");
        let of = |files: &mut Files, content| {
            fs::write(&path, content).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
            files.text(&path).unwrap().digests.clone()
        };
        assert_ne!(of(&mut files, "#one\n"), of(&mut files, "#other\n"));
        let digest = of(&mut files, "pw hunter2\n");
        assert_eq!(files.without_secrets("bad 'pw=hunter2' in /etc/a:1"), "bad ... in /etc/a:1");
        files.begin_round([1; 32], BTreeSet::new());
        assert_ne!(digest, files.text(&path).unwrap().digests);
    }

    #[test]
    fn a_tree_changes_with_any_file_or_mode_and_not_with_its_place_or_times() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = Files::default();
        let [one, other] = ["one", "other"].map(|name| dir.path().join(name));
        for top in [&one, &other] {
            fs::create_dir_all(top.join("lib")).unwrap();
            nix::unistd::mkfifo(&top.join("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
            (0..1500).for_each(|n| fs::write(top.join(format!("lib/{n}")), "1").unwrap());
        }
        let first = files.tree(&one).unwrap();
        assert_eq!(first, files.tree(&other).unwrap());
        fs::write(one.join("lib/999"), "2").unwrap();
        assert_ne!(first, files.tree(&one).unwrap());
        fs::set_permissions(other.join("lib/999"), fs::Permissions::from_mode(0o400)).unwrap();
        assert_ne!(first, files.tree(&other).unwrap());
    }
}
