//! *Annexes*: the directories of a copy that are outside its data directory, which has a link to each.
//! They are PostgreSQL's log and tablespaces, and share the fate of their copy.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use wolfpack_host::{mountinfo, replace_file};

use super::{has_files, wall_s};
use crate::engine::Site;
use crate::process::output;

pub(crate) const LOG: &str = "pg_wal";
pub(crate) const TABLESPACES: &str = "pg_tblspc";

/// Each link of a data directory, and the annex to which it leads.
pub(crate) fn links(data: &Path) -> Vec<(PathBuf, PathBuf)> {
    let tablespaces = fs::read_dir(data.join(TABLESPACES)).into_iter().flatten().flatten();
    let all = tablespaces.map(|entry| entry.path()).chain([data.join(LOG)]);
    let follow = |link: PathBuf| Some((link.clone(), fs::canonicalize(link).ok()?));
    let real = fs::canonicalize(data).unwrap_or_default();
    let all = all.filter(|link| link.is_symlink()).filter_map(follow);
    all.filter(|(_, annex)| !annex.starts_with(&real)).collect()
}

/// Whether an annex is a mount point, which cannot be renamed.
pub(super) fn has_volume(data: &Path) -> Result<bool> {
    let mounts = mountinfo::own()?;
    Ok(links(data).iter().any(|(_, annex)| mounts.iter().any(|mount| mount.point == *annex)))
}

fn remove_note(note: &Path) -> Result<()> {
    match fs::remove_file(note) {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
        removed => Ok(removed.and_then(|()| File::open(note.with_file_name(""))?.sync_all())?),
    }
}

impl Site<'_> {
    fn note(&self, kind: &str) -> PathBuf {
        self.setup.state_dir.join(format!("{kind}-{}", self.setup.definition))
    }

    /// Where this node keeps the log, if not in the data. A clone must know that when the link is gone.
    pub(crate) fn log_directory(&self) -> Option<PathBuf> {
        fs::read_to_string(self.note("log")).ok().map(Into::into)
    }

    pub(crate) fn remember_log_directory(&self) -> Result<()> {
        let data = &self.properties.data;
        match links(data).into_iter().find(|(link, _)| link.ends_with(LOG)) {
            Some((_, log)) if self.log_directory().as_ref() != Some(&log) => {
                replace_file(&self.note("log"), log.as_os_str().as_encoded_bytes(), 0o600)
                    .context("noting the directory of its log")
            }
            None if data.join(LOG).exists() => remove_note(&self.note("log")),
            _ => Ok(()),
        }
    }

    pub(super) fn relink(&self, link: &Path, annex: &Path) -> Result<()> {
        let mut command = self.command(Path::new("sh"));
        command.args(["-ec", r#"ln -sfT "$1" "$2"; sync "${2%/*}""#, "sh"]).arg(annex).arg(link);
        output(command).map(drop)
    }

    /// Empties the directories that a clone fills. Only the remains of a former attempt are deleted.
    pub(crate) fn vacate_annexes(&self, annexes: &[PathBuf]) -> Result<()> {
        let begun = fs::read_to_string(self.note("annexes")).unwrap_or_default();
        for annex in annexes.iter().filter(|annex| annex.exists()) {
            if has_files(annex) && begun.lines().all(|line| Path::new(line) != annex) {
                self.move_aside(annex, &format!("before-{}", wall_s()))?;
            }
            self.empty(annex)?;
        }
        let list = annexes.iter().fold(String::new(), |list, a| list + &a.to_string_lossy() + "\n");
        replace_file(&self.note("annexes"), list.as_bytes(), 0o600).context("noting the rebuild")
    }

    pub(super) fn forget_annexes(&self) -> Result<()> {
        remove_note(&self.note("annexes"))
    }
}
