//! Copies a directory in passes, of which only the last needs the application stopped.
//!
//! Size and time miss writes through memory mappings, and directories that have changed places. So a
//! pass compares each path's inode and time of change with those of the pass before. The lists are
//! files in the order of the walk, so memory does not grow with the data. rsync moves the bytes.

mod list;
#[cfg(test)]
mod tests;

use std::env;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Subcommand;
use wolfpack_host::Program;

use self::list::{Entry, Kind, Names, join, scan};
use crate::own_copy;

/// The exit status of rsync if files have vanished meanwhile.
const VANISHED: i32 = 24;
/// The source as the latest pass has found it.
const SOURCE: &str = "source";
/// The target after a warm pass, with the source's stamps where the two are known to be equal.
const TARGET: &str = "target";

/// These take the role from the environment of a job's script, and run in the top of its disk.
#[derive(Subcommand, Clone, Copy, Debug)]
pub enum Verb {
    CopyIn,
    FinishCopyIn,
    /// Fails if the originals, which are set aside, have changed since the last pass.
    CheckOriginals,
    /// Gives the originals what the application has written to the disk.
    CopyBack,
    CopyOut,
    FinishCopyOut,
}

/// # Errors
/// A directory cannot be read or written, or rsync fails.
pub fn run(verb: Verb) -> io::Result<()> {
    let variable = |name: &str| env::var(format!("WOLFPACK_{name}")).map_err(io::Error::other);
    let role = variable("ROLE")?;
    let began = variable("BEGAN")?;
    let data = variable("DATA")?;
    let round = || {
        for path in data.lines() {
            let aside = own_copy::aside(path.as_ref())?;
            let on_disk = PathBuf::from(format!("./{role}{path}"));
            let inward = Copy {
                source: path.into(),
                target: format!("./.moving-in{path}").into(),
                lists: format!("./.passes{path}").into(),
            };
            let outward = Copy {
                source: on_disk.clone(),
                target: aside.with_added_extension("incoming"),
                lists: aside.with_added_extension("passes"),
            };
            let outcome = match verb {
                Verb::CopyIn => inward.warm_pass(),
                Verb::FinishCopyIn => inward.pass(),
                Verb::CheckOriginals => inward.check_unchanged(&aside),
                Verb::CopyBack => copy_back(
                    Path::new("./.passes"),
                    &on_disk,
                    &aside,
                    path.starts_with("/etc/"),
                    &began,
                ),
                _ if !on_disk.is_dir() => Err(io::Error::other("the disk lacks this directory")),
                Verb::CopyOut => outward.warm_pass(),
                Verb::FinishCopyOut => {
                    outward.pass().and_then(|()| fs::remove_dir_all(&outward.lists))
                }
            };
            outcome.map_err(|e| io::Error::other(format!("{path}: {e}")))?;
        }
        Ok(())
    };
    if matches!(verb, Verb::CopyIn | Verb::CopyOut) { converge(round) } else { round() }
}

/// Repeats a round while that gets quicker: what changes during a long one should not prolong the stop.
fn converge(round: impl Fn() -> io::Result<()>) -> io::Result<()> {
    let mut former = Duration::MAX;
    loop {
        let began = Instant::now();
        round()?;
        let time = began.elapsed();
        if time < Duration::from_secs(3) || time * 2 > former {
            return Ok(());
        }
        former = time;
    }
}

fn rsync(options: &[&str], names: Option<File>, from: &Path, to: &Path) -> io::Result<()> {
    let rsync = Program::new("rsync")
        .args(["-lptgoDHAXS", "--numeric-ids", "--inplace", "--info=progress2", "--from0"])
        .args(options)
        .args([from.join(""), to.join("")]);
    let rsync = match names {
        Some(file) => rsync.with(|command| command.stdin(file)),
        None => rsync,
    };
    let output = rsync.with_progress().output()?;
    if output.status != Some(VANISHED) {
        output.success()?;
    }
    Ok(())
}

fn flush(directory: &Path) -> io::Result<()> {
    Ok(nix::unistd::syncfs(File::open(directory)?)?)
}

struct Copy {
    source: PathBuf,
    target: PathBuf,
    lists: PathBuf,
}

impl Copy {
    /// Makes the target equal to the source. A source that does not exist is empty.
    fn pass(&self) -> io::Result<()> {
        fs::create_dir_all(&self.target)?;
        fs::create_dir_all(&self.lists)?;
        list::write(&self.lists.join(SOURCE), scan(&self.source))?;
        // After an interrupted pass, nothing of the target is known to be equal.
        let known = self.lists.join(TARGET);
        if !known.try_exists()? {
            list::write(&known, scan(&self.target).map(|entry| entry.map(Entry::unsettled)))?;
        }
        let pairs = join(list::read(&self.lists.join(SOURCE))?, list::read(&known)?);
        fs::remove_file(known)?;
        let mut changed = Names::new(&self.lists)?;
        let mut removed: Option<PathBuf> = None;
        for pair in pairs {
            let (source, target) = pair?;
            if source.as_ref().zip(target.as_ref()).is_some_and(|(s, t)| s.is_copied_as(t)) {
                continue;
            }
            // rsync would skip a file whose size and time are unchanged.
            let stays = |old: &Entry| {
                old.kind == Kind::Directory
                    && source.as_ref().is_some_and(|new| new.kind == old.kind)
                    || removed.as_ref().is_some_and(|above| old.path.starts_with(above))
            };
            if let Some(old) = target.filter(|old| !stays(old)) {
                let path = self.target.join(&old.path);
                if old.kind == Kind::Directory {
                    fs::remove_dir_all(path)
                } else {
                    fs::remove_file(path)
                }?;
                removed = Some(old.path);
            }
            if let Some(new) = source {
                changed.add("./", &new.path)?;
            }
        }
        if self.source.try_exists()? {
            let listed = ["--ignore-missing-args", "--files-from=-"];
            rsync(&listed, Some(changed.finish()?), &self.source, &self.target)?;
            rsync(&["--dirs", "--exclude=*"], None, &self.source, &self.target)?;
        }
        flush(&self.target)
    }

    /// The same while the application runs.
    fn warm_pass(&self) -> io::Result<()> {
        // After this, a write through a mapping changes the file's time.
        match flush(&self.source) {
            Err(e) if e.kind() == ErrorKind::NotFound => {}
            flushed => flushed?,
        }
        self.pass()?;
        let pairs = join(list::read(&self.lists.join(SOURCE))?, scan(&self.target));
        let known = pairs.filter_map(|pair| match pair {
            Ok((Some(source), Some(target))) if source.kind == target.kind => Some(Ok(source)),
            Ok((_, target)) => target.map(Entry::unsettled).map(Ok),
            Err(e) => Some(Err(e)),
        });
        list::write(&self.lists.join(TARGET), known)
    }

    /// `moved`: where the source is now. A rename has changed the stamps, but no size or time.
    fn check_unchanged(&self, moved: &Path) -> io::Result<()> {
        for pair in join(list::read(&self.lists.join(SOURCE))?, scan(moved)) {
            let (before, now) = pair?;
            let is_same = before.as_ref().zip(now.as_ref()).is_some_and(|(b, n)| b.looks_like(n));
            if let Some(file) =
                before.into_iter().chain(now).find(|entry| !is_same && entry.kind == Kind::File)
            {
                return Err(io::Error::other(format!(
                    "a program outside the group has just changed {}: stop it, or take it along by --with",
                    file.path.display()
                )));
            }
        }
        Ok(())
    }
}

/// The undo of a move in. What changed between the two marks of `finish-copy.sh` is the role's own
/// configuration, and stays behind. Replaced files are kept beside the original.
fn copy_back(
    marks: &Path,
    on_disk: &Path,
    aside: &Path,
    is_configuration: bool,
    began: &str,
) -> io::Result<()> {
    let mark = |name: &str| marks.join(format!("{name}-{began}"));
    let copied = mark("copied").metadata()?.modified()?;
    let configured = mark("configured").metadata()?.modified()?;
    let mut written = Names::new(marks)?;
    let mut excluded = Names::new(marks)?;
    let mut renamed: Option<PathBuf> = None;
    for entry in scan(on_disk) {
        let entry = entry?;
        let is_changed = entry.changed() > configured;
        let has_moved = renamed.as_ref().is_some_and(|above| entry.path.starts_with(above));
        if entry.kind == Kind::Directory && is_changed && !has_moved && entry.may_be_renamed() {
            renamed = Some(entry.path);
        } else if entry.kind == Kind::File && (is_changed || has_moved) {
            written.add("./", &entry.path)?;
        } else if entry.kind != Kind::Directory && entry.changed() > copied && is_configuration {
            excluded.add("/", &entry.path)?;
        }
    }
    let backups = format!("--backup-dir={}.{began}", aside.display());
    let mut options = vec!["--no-inplace", "--backup", &backups];
    let listed = [&options[..], &["--checksum", "--force", "--files-from=-"]].concat();
    rsync(&listed, Some(written.finish()?), on_disk, aside)?;
    // After a power cut, flushed data may be newer than the time of its file.
    if fs::read_to_string(mark("configured"))? != crate::machine::boot() {
        options.push("--checksum");
    }
    options.extend(["--recursive", "--delete", "--exclude-from=-"]);
    rsync(&options, Some(excluded.finish()?), on_disk, aside)?;
    flush(aside)
}
