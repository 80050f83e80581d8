//! The program's part of the state directory (docs/format.md), and the life of a journal in it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use wolfpack_admin::files::{DIRECTORY, SWITCHING};
use wolfpack_host::{Program, replace_file};

use crate::first_format;
use crate::index::{FORMAT, Index};
use crate::kept::{Kept, children, private_directory};
use crate::manifest::{Name, position};
use crate::nofollow::{below, if_present};
use crate::scope::Scope;
use crate::switch::Journal;

const GROUPS: &str = "groups";
/// A journal whose steps are taken, and whose former files are not in their lasting places yet.
const UNSETTLED: &str = "unsettled";
/// A change below the path is in force only after the command.
const ACTIVATION: [(&str, &[&str]); 2] = [
    ("/etc/systemd", &["systemctl", "daemon-reload"]),
    ("/usr/local/share/ca-certificates", &["update-ca-certificates"]),
];

#[derive(Clone, Debug)]
pub(crate) struct Store {
    top: PathBuf,
    pub(crate) kept: Arc<Kept>,
}

impl Store {
    /// `backups`: for the files that only this node had.
    pub(crate) fn open(state_dir: &Path, backups: &Path) -> Result<Self> {
        let top = private_directory(&state_dir.join(DIRECTORY))?;
        private_directory(&top.join(SWITCHING))?;
        Ok(Self { kept: Arc::new(Kept::open(&top.join("kept"), backups)?), top })
    }

    pub(crate) fn of(&self, id: &str) -> PathBuf {
        self.top.join(GROUPS).join(id)
    }

    pub(crate) fn stage(&self, id: &str) -> PathBuf {
        self.of(id).join("stage")
    }

    pub(crate) fn index(&self, id: &str, scope: &Scope) -> Result<Index> {
        Index::open(private_directory(&self.of(id))?.join("index"), scope)
    }

    /// The commit point of a switch. Returns the journal's file.
    pub(crate) fn commit(&self, id: &str, group: &str, journal: &Journal) -> Result<PathBuf> {
        let draft = self.of(id).join("journal");
        replace_file(&draft, &postcard::to_vec(&(FORMAT, journal))?, 0o600)
            .with_context(|| format!("cannot write {}", draft.display()))?;
        let file = self.top.join(SWITCHING).join(format!("{id}.{group}"));
        fs::rename(draft, &file)?;
        File::open(self.top.join(SWITCHING))?.sync_all()?;
        Ok(file)
    }

    /// Completes the switches that a crash has interrupted: of one group, or of all. Returns whether an
    /// index has changed.
    pub(crate) fn recover(&self, only: Option<&str>) -> Result<bool> {
        let mut has_switched = false;
        for (name, file) in children(&self.top.join(SWITCHING))? {
            let (id, group) = name.split_once('.').unwrap_or_default();
            if only.is_none_or(|only| only == id) {
                let journal = self.read_journal(id, group, &file)?;
                let mut index = self.index(id, &journal.delta.head.scope)?;
                self.complete(id, journal, &file, &mut index)?;
                has_switched = true;
            }
        }
        Ok(has_switched)
    }

    fn read_journal(&self, id: &str, group: &str, file: &Path) -> Result<Journal> {
        let damaged = || format!("{} is damaged, or of a later release", file.display());
        let bytes = fs::read(file)?;
        match postcard::take_from_bytes::<u16>(&bytes).with_context(damaged)? {
            (FORMAT, rest) => postcard::from_bytes(rest).with_context(damaged),
            (first_format::FORMAT, rest) => {
                let former: first_format::Journal =
                    postcard::from_bytes(rest).with_context(damaged)?;
                let stage = self.stage(id);
                let (steps, mut delta) =
                    former.migrate(|name| below(&stage, name).symlink_metadata().is_ok());
                let index = self.index(id, &delta.head.scope)?;
                let mut gone: Vec<Name> = index.manifest.read().entries().keys().cloned().collect();
                gone.retain(|name| position(&delta.entries, name).is_none());
                delta.entries.extend(gone.into_iter().map(|name| (name, None)));
                delta.entries.sort_by(|(one, _), (other, _)| one.cmp(other));
                let change = self.kept.record(group, &[], false)?;
                let journal = Journal::prepare(id, &stage, change, steps, delta)?;
                self.commit(id, group, &journal).map(|_| journal)
            }
            _ => bail!(damaged()),
        }
    }

    /// Takes the journal's steps. Returns the paths that had to stay as they are, with the reason for some.
    pub(crate) fn complete(
        &self,
        id: &str,
        mut journal: Journal,
        file: &Path,
        index: &mut Index,
    ) -> Result<BTreeMap<Name, Option<String>>> {
        let troubles = journal.apply(&self.stage(id), &self.kept)?;
        let mut delta = std::mem::take(&mut journal.delta);
        let withheld = delta.withhold(&index.manifest.read(), &troubles.keys().cloned().collect());
        for (top, command) in ACTIVATION {
            if delta.entries.iter().any(|(name, _)| name.starts_with(top))
                && let Err(e) = Program::isolated(command[0]).args(&command[1..]).run()
            {
                // The rehearsal compares units and authorities, and names what is not in force.
                eprintln!("{e}");
            }
        }
        index.commit(delta)?;
        self.close(id, &journal, file)?;
        let withheld = withheld.into_iter().map(|name| (name, None));
        Ok(withheld.chain(troubles.into_iter().map(|(name, why)| (name, Some(why)))).collect())
    }

    /// Ends a switch, whether or not its steps were taken. The group can start from then on.
    pub(crate) fn close(&self, id: &str, journal: &Journal, file: &Path) -> Result<()> {
        let unsettled = self.of(id).join(UNSETTLED);
        fs::rename(file, &unsettled)?;
        // A journal that came back would undo later edits.
        File::open(self.top.join(SWITCHING))?.sync_all()?;
        if_present(fs::remove_dir_all(self.stage(id)))?;
        // The next call of `settle` reports a failure.
        if journal.settle(&self.kept).is_ok() {
            fs::remove_file(unsettled)?;
        }
        Ok(())
    }

    /// Must succeed before the group's next switch.
    pub(crate) fn settle(&self, id: &str) -> Result<()> {
        let file = self.of(id).join(UNSETTLED);
        if file.exists() {
            let settled = self.read_journal(id, "", &file)?.settle(&self.kept);
            settled.context("the files that the last copy has replaced cannot be kept")?;
            fs::remove_file(file)?;
        }
        Ok(())
    }

    /// Deletes the records of groups without a list, and what has been kept long enough.
    pub(crate) fn prune(&self, has_list: impl Fn(&str) -> bool) -> Result<()> {
        let switching = children(&self.top.join(SWITCHING))?;
        for (id, path) in children(&self.top.join(GROUPS))? {
            if !has_list(&id) && switching.iter().all(|(name, _)| !name.starts_with(&id)) {
                self.settle(&id)?;
                fs::remove_dir_all(path)?;
            }
        }
        self.kept.prune()
    }
}
