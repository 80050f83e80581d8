//! What `status` shows about a copy. Pure.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use wolfpack_types::rehearsal::{Drift, DriftCode};
use wolfpack_types::text::shell_word;

use crate::assignment::Assignment;
use crate::manifest::{Manifest, Name};
use crate::schedules::Unguarded;

const SHOWN_MAX: usize = 3;
/// A directory holds data if it has changed in so many minutes of the window. A person's work has pauses.
const BUSY_MINUTES: usize = 20;
const WINDOW: Duration = Duration::from_mins(30);
const DIRECTORIES_MAX: usize = 10_000;

fn in_words(changed: &Manifest, names: &[Name]) -> String {
    let shown = names.iter().take(SHOWN_MAX).map(|name| {
        let how = if changed.entries.contains_key(name) { "" } else { " (deleted)" };
        format!("{:.120}{how}", name.0.to_string_lossy())
    });
    let paths = Vec::from_iter(shown).join(", ");
    match names.len().saturating_sub(SHOWN_MAX) {
        0 => paths,
        more => format!("{paths} and {more} more"),
    }
}

impl Assignment {
    fn finding(&self, code: DriftCode, what: String, remedy: String) -> Drift {
        let what = format!("{what:.600}");
        Drift::new(code, &self.node, "files".into(), what, remedy)
    }

    pub(crate) fn stale(&self, why: &str) -> Drift {
        let Self { node, owner, group, .. } = self;
        let what = match self.is_owner() {
            true => format!("the files of node '{node}' are not copied: {why}"),
            false => format!("node '{node}' has older files than '{}': {why}", owner.name),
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

    /// The owner has made these changes while it was idle.
    pub(crate) fn undecided(&self, theirs: &Manifest, names: &[Name], is_behind: bool) -> Drift {
        let Self { node, group, .. } = self;
        let owner = &self.owner.name;
        let what = format!(
            "node '{node}' takes no files, because the owner '{owner}' has changes from its time as an idle node: {}",
            in_words(theirs, names)
        );
        let remedy = format!(
            "undo them by 'wolfpack files sync {group} --from {node}', or keep them by 'wolfpack files sync {group} --from {owner}'"
        );
        Drift { bars: is_behind, ..self.finding(DriftCode::FilesConflict, what, remedy) }
    }

    /// `is_behind`: the node lacks changes of the owner too.
    pub(crate) fn conflict(&self, own: &Manifest, names: &[Name], is_behind: bool) -> Drift {
        let Self { node, group, .. } = self;
        let owner = &self.owner.name;
        let paths = in_words(own, names);
        let what = format!(
            "node '{node}' has changes that the owner '{owner}' lacks, and takes no files from it: {paths}"
        );
        let remedy = format!(
            "keep them by 'wolfpack files sync {group} --from {node}', or discard them by 'wolfpack files sync {group} --from {owner}'"
        );
        Drift { bars: is_behind, ..self.finding(DriftCode::FilesConflict, what, remedy) }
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
        for directory in changed.iter().filter_map(|name| name.0.parent()) {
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
                let name = Name(format!("/srv/uploads/{n}").into());
                activity.note(&[name], began + Duration::from_secs(n * step)).is_some()
            })
        };
        assert!(found(30, 60));
        assert!(!found(1, 600));
        assert!(!found(300, 100));
    }
}
