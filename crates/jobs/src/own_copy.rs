//! Keeps a node's own copies of a role's directories out of sight, so that a backup or deployment on an
//! idle node fails and does not work on old data.
//!
//! Only dpkg gets them back while it runs, because the scripts of packages expect their directories.
//! All of this needs no cluster: a list on the node names the directories.

mod place;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use nix::poll::{PollFd, PollFlags, poll};
use serde::{Deserialize, Serialize};
use wolfpack_host::{Program, mountinfo, replace_file};

pub use self::place::HOLDER;
use self::place::Place;
pub(crate) use self::place::aside;

/// Not in the cluster's state directory, which an eviction or restore replaces.
pub(crate) const HOME: &str = "/var/lib/wolfpack-roles";
const HOOK: &str = "/etc/dpkg/dpkg.cfg.d/wolfpack-roles";
const HOOK_TEXT: &str = "\
# Shows the scripts of packages this node's own copy of the directories that belong to Wolfpack's roles.
pre-invoke=test ! -x /usr/sbin/wolfpack-jobs || /usr/sbin/wolfpack-jobs own-copy lend $PPID || true
post-invoke=test ! -x /usr/sbin/wolfpack-jobs || /usr/sbin/wolfpack-jobs own-copy reclaim $PPID || true
";
const SWEEP_MS: u16 = 10_000;

/// Those without an argument take the role from the environment of a job's script.
#[derive(Subcommand, Debug)]
pub enum Verb {
    SetAside,
    PutBack,
    /// Puts the data in place that was copied from the group's disk.
    Adopt,
    /// Leaves data aside for good. Packages get their configuration back.
    Abandon,
    /// Prints where a directory is set aside.
    Where {
        path: PathBuf,
    },
    Lend {
        dpkg: u32,
    },
    Reclaim {
        dpkg: u32,
    },
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Entry {
    mount: PathBuf,
    /// The directory on the group's disk, from its top.
    source: PathBuf,
    /// The own copy may be at its path. This is recorded before a rename to there, and after one from there.
    is_visible: bool,
    /// The process of dpkg.
    lent_to: Option<u32>,
}

type Entries = BTreeMap<PathBuf, Entry>;

struct List {
    entries: Entries,
    _lock: File,
}

fn list_file() -> PathBuf {
    Path::new(HOME).join("own-copies.json")
}

fn entries() -> io::Result<Entries> {
    match fs::read(list_file()) {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(Entries::new()),
        read => serde_json::from_slice(&read?).map_err(|e| {
            let advice = "delete it, then run 'wolfpack node prepare'";
            io::Error::other(format!("{} is damaged ({e}): {advice}", list_file().display()))
        }),
    }
}

impl Entry {
    fn is_lent(&self) -> bool {
        self.lent_to.is_some_and(|pid| {
            fs::read(format!("/proc/{pid}/comm")).is_ok_and(|name| name == b"dpkg\n")
        })
    }

    /// None: the group's disk is mounted there.
    fn place(&self, path: &Path) -> io::Result<Option<Place>> {
        let is_served = || -> io::Result<bool> {
            let real = path.canonicalize().unwrap_or_else(|_| path.into());
            Ok(mountinfo::own()?
                .iter()
                .any(|mount| mount.point == real && mount.root.ends_with(&self.source)))
        };
        if is_served()? {
            return Ok(None);
        }
        // The group may arrive at any moment. What was opened before that is this node's.
        let place = Place::open(path)?;
        Ok((!is_served()?).then_some(place))
    }
}

impl List {
    fn lock() -> io::Result<Self> {
        fs::create_dir_all(HOME)?;
        let lock = File::create(Path::new(HOME).join("lock"))?;
        lock.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
        lock.lock()?;
        Ok(Self { entries: entries()?, _lock: lock })
    }

    fn record(&mut self, path: &Path, entry: Option<Entry>) -> io::Result<()> {
        if self.entries.get(path) == entry.as_ref() {
            return Ok(());
        }
        self.entries.remove(path);
        self.entries.extend(entry.map(|entry| (path.into(), entry)));
        let hook = Path::new(HOOK);
        match (self.entries.is_empty(), hook.exists()) {
            (true, true) => fs::remove_file(hook)?,
            (false, false) if hook.with_file_name("").is_dir() => {
                replace_file(hook, HOOK_TEXT.as_bytes(), 0o644)?
            }
            _ => {}
        }
        replace_file(&list_file(), &serde_json::to_vec_pretty(&self.entries)?, 0o644)
    }

    /// Below a mount, the copy is set aside when the group leaves.
    fn set_aside(&mut self, path: &Path, new: Entry) -> io::Result<()> {
        let known = self.entries.get(path).cloned();
        let place = new.place(path)?;
        if known.is_none() {
            place.iter().try_for_each(Place::retire_former)?;
        }
        let entry =
            Entry { is_visible: known.is_none_or(|known| known.is_visible), lent_to: None, ..new };
        self.record(path, Some(entry.clone()))?;
        let Some(place) = place else { return Ok(()) };
        if entry.is_visible { place.hide() } else { place.clear() }?;
        self.record(path, Some(Entry { is_visible: false, ..entry }))
    }

    fn show(&mut self, path: &Path, entry: Entry, place: &Place) -> io::Result<()> {
        if !entry.is_visible {
            place.clear()?;
        }
        self.record(path, Some(Entry { is_visible: true, ..entry }))?;
        place.show()
    }

    fn of_role(&mut self, verb: &Verb, path: &Path, new: Entry) -> io::Result<()> {
        let stays_aside = matches!(verb, Verb::Abandon) && !path.starts_with("/etc");
        let own = || {
            new.place(path)?
                .ok_or_else(|| io::Error::other("the group's disk is still mounted there"))
        };
        match (verb, self.entries.get(path).cloned()) {
            (Verb::SetAside, _) => return self.set_aside(path, new),
            (Verb::Adopt, _) => {
                // Otherwise a sweep could set the newest data aside.
                self.record(path, None)?;
                own()?.adopt()?;
            }
            (_, Some(_)) if stays_aside => self.set_aside(path, new)?,
            (_, Some(entry)) => self.show(path, entry, &own()?)?,
            // It may be the original, after an undo.
            (_, None) => {}
        }
        self.record(path, None)
    }

    fn lend(&mut self, path: &Path, entry: Entry, dpkg: u32) -> io::Result<()> {
        let Some(place) = entry.place(path)? else { return Ok(()) };
        if entry.is_lent() {
            return Ok(());
        }
        let entry = Entry { lent_to: Some(dpkg), ..entry };
        // Files that somebody has left there stay, so that they are reported.
        if place.prune()? { self.show(path, entry, &place) } else { self.record(path, Some(entry)) }
    }

    /// `ended`: a dpkg that has done its work.
    fn sweep(&mut self, path: &Path, entry: Entry, ended: Option<u32>) -> io::Result<()> {
        if entry.is_lent() && entry.lent_to != ended {
            return Ok(());
        }
        if entry.is_visible {
            return self.set_aside(path, entry);
        }
        if mountinfo::own()?.iter().all(|mount| mount.point != entry.mount) {
            entry.place(path)?.map(|place| place.prune()).transpose()?;
        }
        Ok(())
    }
}

fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |e| io::Error::other(format!("{}: {e}", path.display()))
}

/// One directory that fails does not keep the others visible.
fn for_all(act: impl Fn(&mut List, &Path, Entry) -> io::Result<()>) -> io::Result<()> {
    if entries()?.is_empty() {
        return Ok(());
    }
    let mut list = List::lock()?;
    let all = Vec::from_iter(
        list.entries
            .clone()
            .into_iter()
            .map(|(path, entry)| act(&mut list, &path, entry).map_err(at(&path))),
    );
    all.into_iter().collect()
}

/// # Errors
/// A directory or the list cannot be changed.
pub fn run(verb: &Verb) -> io::Result<()> {
    let variable = |name: &str| std::env::var(format!("WOLFPACK_{name}")).unwrap_or_default();
    let data = variable("DATA");
    match verb {
        Verb::Where { path } => println!("{}", aside(path)?.display()),
        Verb::Lend { dpkg } => for_all(|list, path, entry| list.lend(path, entry, *dpkg))?,
        Verb::Reclaim { dpkg } => {
            for_all(|list, path, entry| list.sweep(path, entry, Some(*dpkg)))?
        }
        _ => {
            for path in data.lines() {
                let new = Entry {
                    mount: variable("MOUNT").into(),
                    source: (variable("ROLE") + path).into(),
                    ..Entry::default()
                };
                List::lock()?.of_role(verb, path.as_ref(), new).map_err(at(path.as_ref()))?;
            }
        }
    }
    Ok(())
}

/// Removes the list, unless it still names a directory.
pub(crate) fn remove_empty_list() -> io::Result<()> {
    if Path::new(HOME).exists() && entries()?.is_empty() {
        fs::remove_dir_all(HOME)?;
    }
    Ok(())
}

/// Whether one of these directories is not set aside, or has files again.
pub(crate) fn is_exposed(data: &[String]) -> io::Result<bool> {
    for path in data.iter().map(Path::new) {
        if !entries()?.contains_key(path) || has_stray_files(path)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether this node has files there that the group's disk will hide.
pub fn has_stray_files(path: &Path) -> io::Result<bool> {
    let Some(entry) = entries()?.remove(path).filter(|entry| !entry.is_lent()) else {
        return Ok(false);
    };
    Ok(entry.place(path)?.is_some_and(|place| place.has_files()))
}

/// The same where the disk is mounted. This looks below it, in a mount namespace of its own.
pub fn covers_stray_files(path: &Path) -> io::Result<bool> {
    const LOOK: &str = r#"umount -nl "$0" && find "$0/" \( -name "$1" -o -name lost+found \) -prune -o ! -type d -print -quit"#;
    let entry = entries()?.remove(path);
    if !entry.is_some_and(|entry| !entry.is_visible && matches!(entry.place(path), Ok(None))) {
        return Ok(false);
    }
    let options = ["--mount", "--propagation=slave", "sh", "-c", LOOK];
    Ok(!Program::new("unshare").args(options).args([path, HOLDER.as_ref()]).run()?.is_empty())
}

/// Where a former role has left the data of a path that is now empty.
pub(crate) fn abandoned(path: &Path) -> Option<PathBuf> {
    let aside = aside(path).ok()?;
    (place::has_files(&aside) && !place::has_files(path)).then_some(aside)
}

/// Removes the mount points when a group leaves, and after a boot. Runs until the process is killed.
pub fn keep_aside() -> ! {
    let mounts = File::open("/proc/self/mountinfo").ok();
    let mut said = None;
    loop {
        let trouble =
            for_all(|list, path, entry| list.sweep(path, entry, None)).err().map(|e| e.to_string());
        if let Some(why) = trouble.as_ref()
            && trouble != said
        {
            eprintln!("a role's directory cannot be set aside: {why}");
        }
        said = trouble;
        let mut changes =
            Vec::from_iter(mounts.iter().map(|file| PollFd::new(file.as_fd(), PollFlags::POLLPRI)));
        // An interruption leads to the next sweep too.
        let _ = poll(&mut changes, SWEEP_MS);
    }
}
