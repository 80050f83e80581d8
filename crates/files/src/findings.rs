//! What `status` shows about a copy. Pure.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use wolfpack_admin::files::{BACKUPS, Restoration};
use wolfpack_admin::rehearsal::{Drift, DriftCode};
use wolfpack_types::text::shell_word;

use crate::assignment::Assignment;
use crate::manifest::{Attributes, Entry, Head, Manifest, Mark, Name};
use crate::replica::Staged;
use crate::schedules::Unguarded;

/// The report is in the cluster database.
const RESTORED_MAX: usize = 40;
const SHOWN_MAX: usize = 3;
/// A directory holds data if it has changed in so many minutes of the window. A person's work has pauses.
const BUSY_MINUTES: usize = 20;
const WINDOW: Duration = Duration::from_mins(30);
const DIRECTORIES_MAX: usize = 10_000;

/// Each path comes with whether it exists.
fn in_words<'a>(paths: impl Iterator<Item = (&'a Name, bool)>) -> String {
    let all: Vec<(&Name, bool)> = paths.collect();
    let shown = all.iter().take(SHOWN_MAX).map(|(name, exists)| {
        format!("{:.120}{}", name.to_string_lossy(), if *exists { "" } else { " (deleted)" })
    });
    let paths = Vec::from_iter(shown).join(", ");
    match all.len().saturating_sub(SHOWN_MAX) {
        0 => paths,
        more => format!("{paths} and {more} more"),
    }
}

/// What a former state changes in the present one.
pub(crate) fn restoration(own: &Manifest, Staged { course, switched }: &Staged) -> Restoration {
    let rights = |a: &Attributes| format!("{}:{} {:o}", a.user, a.group, a.mode);
    let line = |(name, new): &(Name, Option<Entry>)| {
        let path = format!("{:.200}", name.to_string_lossy());
        match (own.get(name), new) {
            (_, None) => format!("delete   {path}"),
            (None, Some(_)) => format!("add      {path}"),
            (Some(old), Some(new)) if old.content != new.content => format!("replace  {path}"),
            (Some(old), Some(new)) => {
                format!(
                    "set      {path}: {} to {}",
                    rights(&old.attributes),
                    rights(&new.attributes)
                )
            }
        }
    };
    let changes = &course.delta.entries;
    let lost = switched.missed.iter().map(|name| format!("{:.200}", name.to_string_lossy()));
    Restoration {
        changes: changes.iter().take(RESTORED_MAX).map(line).collect(),
        count: changes.len() as u64,
        lost: lost.take(SHOWN_MAX).collect(),
        lost_count: switched.missed.len() as u64,
        ..Restoration::default()
    }
}

impl Assignment {
    fn finding(&self, code: DriftCode, what: String, remedy: String) -> Drift {
        let what = format!("{what:.600}");
        Drift::new(code, &self.node, "files".into(), what, remedy)
    }

    pub(crate) fn stale(&self, why: &str) -> Drift {
        let Self { node, owner, group, .. } = self;
        let what = if self.is_owner() {
            format!("the files of node '{node}' are not copied: {why}")
        } else {
            format!("node '{node}' has older files than '{}': {why}", owner.name)
        };
        let remedy = format!(
            "correct that, then run 'wolfpack files sync {group}'; 'journalctl -u wolfpack-files' on {node} has more"
        );
        Drift { bars: true, ..self.finding(DriftCode::FilesStale, what, remedy) }
    }

    pub(crate) fn slow(&self) -> Drift {
        let remedy =
            format!("wait; 'wolfpack files sync {}' returns when the copy is complete", self.group);
        Drift { remedy, ..self.stale("the copy is under way") }
    }

    pub(crate) fn unloaded(&self, unit: &str, why: &anyhow::Error) -> Drift {
        let node = &self.node;
        let what =
            format!("on node '{node}', the reload of {unit} with the new files fails: {why}");
        let remedy = format!(
            "see its log there; some changes need 'systemctl restart {unit}' on every node"
        );
        Drift { bars: true, ..self.finding(DriftCode::FilesStale, what, remedy) }
    }

    /// None: this idle node has no change that waits for a person.
    pub(crate) fn conflict(&self, own: &Manifest) -> Option<Drift> {
        let Self { node, group, .. } = self;
        let owner = &self.owner.name;
        own.head.marked(Mark::Disputed).next()?;
        let paths = in_words(own.head.marked(Mark::Disputed).map(|n| (n, own.get(n).is_some())));
        let what = format!("node '{node}' has changes that the owner '{owner}' lacks: {paths}");
        let remedy = format!(
            "keep them by 'wolfpack files sync {group} --from {node}', or discard them by 'wolfpack files sync {group} --from {owner}'"
        );
        Some(self.finding(DriftCode::FilesConflict, what, remedy))
    }

    /// `backup`: where their files are now.
    pub(crate) fn undone(
        &self,
        all: &BTreeMap<Name, Option<Entry>>,
        backup: Option<&Path>,
    ) -> String {
        let paths = in_words(all.iter().map(|(name, entry)| (name, entry.is_some())));
        let place = backup.map_or_else(|| Path::new(BACKUPS).join(&self.group), Into::into);
        format!(
            "changes on the idle node '{}' gave way to the owner's files: {paths}. The node keeps its versions in {}",
            self.node,
            place.display()
        )
    }

    /// A program on this idle node changes the path all the time.
    pub(crate) fn written_here(&self, path: &Path) -> Drift {
        let path = path.to_string_lossy();
        let what = format!(
            "a program on the idle node '{}' keeps changing {path:.200}, so that path is not copied",
            self.node
        );
        let remedy = format!(
            "leave it out by 'wolfpack files exclude {} {}'",
            self.group,
            shell_word(&path)
        );
        Drift {
            thing: format!("path {path:.200}"),
            ..self.finding(DriftCode::FilesConflict, what, remedy)
        }
    }

    /// The other paths are copied.
    fn uncopied(&self, path: &Path, why: &str) -> Drift {
        let path = path.to_string_lossy();
        let what = format!("{path:.200} is not copied: {why}");
        Drift { thing: format!("path {path:.200}"), what, bars: false, ..self.stale("") }
    }

    pub(crate) fn unread(&self, head: &Head) -> Option<Drift> {
        let (path, why) = head.unread.first_key_value()?;
        Some(self.uncopied(path, &format!("node '{}' cannot read it: {why:.300}", self.node)))
    }

    /// None: no mount on this idle node hides a change of the owner.
    pub(crate) fn hidden(&self, head: &Head) -> Option<Drift> {
        let path = head.unseen.keys().find(|path| head.is_mounted_over(path))?;
        Some(self.uncopied(
            path,
            &format!("a mount hides it on node '{}'; unmount or exclude that", self.node),
        ))
    }

    pub(crate) fn without_history(&self, state_dir: &Path) -> Drift {
        let what = format!(
            "node '{}' keeps no former versions for 'files restore', because the file system of {} is almost full",
            self.node,
            state_dir.display()
        );
        let remedy = "make room there".into();
        Drift { thing: "history".into(), ..self.finding(DriftCode::FilesStale, what, remedy) }
    }

    pub(crate) fn missed(&self, path: &Path) -> Drift {
        self.uncopied(path, &format!("node '{}' does not deliver it", self.owner.name))
    }

    /// This idle node has a listed job that is not guarded.
    pub(crate) fn runs_everywhere(&self, job: &Unguarded) -> Drift {
        let what = format!("{} also runs on the idle node '{}'", job.name(), self.node);
        Drift {
            thing: format!("{:.200}", job.name()),
            ..self.finding(DriftCode::NodeDiffers, what, job.remedy(&self.group))
        }
    }

    pub(crate) fn data(&self, directory: &Path) -> Drift {
        let path = directory.to_string_lossy();
        let what = format!(
            "files in {path:.200} change all the time on node '{}', and a failover would lose the last writes",
            self.node
        );
        let remedy = format!(
            "data needs a disk ('wolfpack role add GROUP directory'); leave out logs and caches by 'wolfpack files exclude {} {}'",
            self.group,
            shell_word(&path)
        );
        Drift {
            thing: format!("path {path:.200}"),
            ..self.finding(DriftCode::DataStays, what, remedy)
        }
    }
}

/// A test's message may quote a password. This keeps only the quotations that are paths.
pub(crate) fn without_quotations(message: &str) -> String {
    let mut shown = String::new();
    let mut rest = message;
    while let Some(start) = rest.find(['"', '\'']) {
        let before = &rest[..start];
        let quote = &rest[start..=start];
        let after = &rest[start + 1..];
        let is_apostrophe = quote == "'" && before.ends_with(char::is_alphabetic);
        let Some((inner, tail)) = after.split_once(quote).filter(|_| !is_apostrophe) else {
            shown += &rest[..=start];
            rest = after;
            continue;
        };
        let inner = if inner.starts_with('/') { inner } else { "..." };
        shown += &format!("{before}{quote}{inner}{quote}");
        rest = tail;
    }
    shown + rest
}

/// Notices the directories that the application writes in.
#[derive(Default)]
pub(crate) struct Activity(BTreeMap<PathBuf, VecDeque<Instant>>);

impl Activity {
    /// Returns a directory that changes all the time.
    pub(crate) fn note(&mut self, changed: &[Name], now: Instant) -> Option<&Path> {
        for directory in changed.iter().filter_map(|name| name.parent()) {
            if self.0.len() < DIRECTORIES_MAX || self.0.contains_key(directory) {
                let times = self.0.entry(directory.into()).or_default();
                if times.back().is_none_or(|last| now - *last >= Duration::from_mins(1)) {
                    times.push_back(now);
                }
            }
        }
        self.0.retain(|_, times| {
            times.retain(|at| now - *at < WINDOW);
            !times.is_empty()
        });
        self.0.iter().find(|(_, times)| times.len() >= BUSY_MINUTES).map(|(path, _)| &**path)
    }

    pub(crate) fn retain(&mut self, travels: impl Fn(&Path) -> bool) {
        self.0.retain(|path, _| travels(path));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_keeps_its_paths_and_loses_what_it_quotes() {
        assert_eq!(
            without_quotations(r#"can't use 'hunter2' or "x'y" in "/etc/a b":1"#),
            r#"can't use '...' or "..." in "/etc/a b":1"#
        );
    }

    #[test]
    fn steady_writes_are_data_and_a_deployment_is_not() {
        let began = Instant::now();
        let found = |step: u64, count: u64| {
            let mut activity = Activity::default();
            (0..count).any(|n| {
                let name = Name::new(format!("/srv/uploads/{n}"));
                activity.note(&[name], began + Duration::from_secs(n * step)).is_some()
            })
        };
        assert!(found(30, 60));
        assert!(!found(1, 600));
        assert!(!found(300, 100));
    }
}
