//! Looks at a machine before an application moves in: what else uses its directories and units, which
//! files are the administrator's own, and whether the health check passes. It changes nothing.

mod data;
mod files;
pub mod places;
mod processes;
mod schedules;
mod servers;
mod units;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use wolfpack_host::script::without_comments;
use wolfpack_host::{Host, Result};

pub(crate) use self::files::OWN_FILES_MAX;
use crate::job::Facts;

/// Of neighbours, and of warnings.
const FOUND_MAX: usize = 12;

/// What is to move in on this node.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Survey {
    pub(crate) group: String,
    pub(crate) address: String,
    pub(crate) data: Vec<String>,
    /// What travels without a disk.
    pub(crate) checkpoints: Vec<String>,
    /// Those of them in the group's list of files, where a checkpoint's limits do not apply.
    pub(crate) listed: Vec<String>,
    /// Data, checkpoints, and what the group has already.
    pub(crate) carried: Vec<String>,
    /// Units.
    pub(crate) entering: Vec<String>,
    /// Those, and what the group has already.
    pub(crate) units: BTreeSet<String>,
    /// Those of `entering` whose data no replication copies.
    pub(crate) writers: Vec<String>,
    pub(crate) programs: Vec<String>,
    pub(crate) files: BTreeSet<String>,
    pub(crate) ignored: BTreeSet<String>,
    /// By unit.
    pub(crate) checks: BTreeMap<String, String>,
    /// The application may listen elsewhere after its move.
    pub(crate) will_be_configured: bool,
}

/// The facts of one survey.
struct Findings<'a> {
    survey: &'a Survey,
    host: &'a Host,
    all: Facts,
}

impl Findings<'_> {
    fn add(&mut self, kind: &str, name: &str, text: String) {
        if !self.survey.ignored.contains(name)
            && self.all.keys().filter(|fact| fact.starts_with(kind)).count() < FOUND_MAX
        {
            self.all.entry(format!("{kind} {name}")).or_insert(text);
        }
    }

    /// `name`: for `--ignore`.
    fn neighbour(&mut self, name: &str, what: &str, remedy: &str) {
        self.add("neighbour", name, format!("{what}: {remedy}, or add --ignore {name}"));
    }

    /// What cannot be read may hide a neighbour, so it counts as one.
    fn examine(&mut self, name: &str, search: impl FnOnce(&mut Self) -> Result<()>) {
        if let Err(e) = search(self) {
            self.neighbour(name, &format!("{name} cannot be examined ({e})"), "repair that");
        }
    }
}

/// A small text file without its comments. Empty for any other file.
fn text_of(host: &Host, path: &Path) -> Result<String> {
    Ok(without_comments(&host.text(path)?.unwrap_or_default()))
}

fn real_paths(host: &Host, paths: &[String]) -> Result<Vec<PathBuf>> {
    paths.iter().map(|path| host.real_path(path.as_ref())).collect()
}

impl Survey {
    /// `is_source`: this node's data moves in.
    #[must_use]
    pub fn facts(&self, host: &Host, is_source: bool) -> BTreeMap<String, String> {
        let mut found = Findings { survey: self, host, all: Facts::new() };
        let mut own = self.units.clone();
        found.examine("units", |found| units::survey(found, &mut own));
        found.examine("processes", |found| processes::survey(found, &self.data, &own));
        found.examine("mounts", processes::mounts);
        found.examine("schedules", |found| schedules::survey(found, &own));
        found.examine("files", |found| files::survey(found, is_source));
        if is_source {
            found.examine("servers", |found| servers::survey(found, &own));
            found.examine("data", |found| data::survey(found, &own));
            found.examine("check", units::try_checks);
        }
        found.all
    }

    /// What still uses the originals, now that the application has stopped and they are at these places.
    #[must_use]
    pub fn user_of(&self, host: &Host, places: &[String]) -> Option<String> {
        let mut found = Findings { survey: self, host, all: Facts::new() };
        found.examine("processes", |found| processes::survey(found, places, &BTreeSet::new()));
        found.all.into_iter().find(|(fact, _)| fact.starts_with("neighbour")).map(|(_, text)| text)
    }
}
