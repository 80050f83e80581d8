//! Which paths travel. Pure.

use std::path::{Path, PathBuf};

use glob::{MatchOptions, Pattern};
use serde::{Deserialize, Serialize};

/// Ends the names of what Wolfpack has set aside on one node.
pub(crate) const SET_ASIDE: &str = ".before-wolfpack";
/// It has the node's keys, and what copies have kept.
const OWN_BACKUPS: &str = "/var/backups/wolfpack";

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Scope {
    pub roots: Vec<PathBuf>,
    /// Patterns: of a whole path if they begin with a slash, and otherwise of a name.
    pub exceptions: Vec<String>,
}

/// A scope whose patterns are compiled.
#[derive(Debug, Default)]
pub(crate) struct Filter {
    roots: Vec<PathBuf>,
    paths: Vec<Pattern>,
    names: Vec<Pattern>,
}

impl Scope {
    /// Leaves out this very path, whatever characters it has.
    pub fn except(&mut self, path: &Path) {
        self.exceptions.push(Pattern::escape(&path.to_string_lossy()));
    }

    /// Whether a path travels.
    #[must_use]
    pub fn covers(&self, path: &Path) -> bool {
        self.roots.iter().any(|root| path.starts_with(root)) && self.filter().covers(path)
    }

    pub(crate) fn filter(&self) -> Filter {
        let mut filter = Filter { roots: self.roots.clone(), ..Filter::default() };
        let own = [format!("*{SET_ASIDE}*"), OWN_BACKUPS.into()];
        for text in self.exceptions.iter().chain(&own) {
            let list = if text.starts_with('/') { &mut filter.paths } else { &mut filter.names };
            // What is no pattern stands for itself.
            list.extend(Pattern::new(text).or_else(|_| Pattern::new(&Pattern::escape(text))));
        }
        filter
    }
}

impl Filter {
    /// Asks only about the last name: a scan has asked about the directories above.
    pub(crate) fn excludes(&self, path: &Path) -> bool {
        let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        self.names.iter().any(|pattern| pattern.matches(&name))
            || self.paths.iter().any(|pattern| pattern.matches_path_with(path, options))
    }

    pub(crate) fn covers(&self, path: &Path) -> bool {
        let Some(root) = self.roots.iter().find(|root| path.starts_with(root)) else {
            return false;
        };
        // A name excludes only what is below a root; a path also excludes the roots below it.
        path.ancestors().all(|above| {
            if above.starts_with(root) && above != root {
                !self.excludes(above)
            } else {
                !self.paths.iter().any(|pattern| pattern.matches_path(above))
            }
        })
    }

    pub(crate) fn leads_to_a_root(&self, path: &Path) -> bool {
        self.roots.iter().any(|root| root.starts_with(path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceptions_are_names_paths_or_patterns() {
        let mut scope = Scope {
            roots: vec!["/srv/app".into(), "/disk/etc".into(), "/var/backups".into()],
            exceptions: ["*.log", "app", "/srv/app/*/cache", "a[b"].map(Into::into).into(),
        };
        scope.except("/disk".as_ref());
        scope.except("/srv/app/[x]".as_ref());
        for path in ["/srv/app", "/srv/app/cache", "/srv/app/x", "/srv/app/1/2/cache"] {
            assert!(scope.covers(path.as_ref()), "{path}");
        }
        for path in [
            "/srv/apple",
            "/srv/app/a.log/b",
            "/srv/app/app",
            "/srv/app/1/cache/c",
            "/srv/app/a[b",
            "/srv/app/[x]",
            "/srv/app/.before-wolfpack/www",
            "/disk/etc/a",
            "/var/backups/wolfpack/files",
        ] {
            assert!(!scope.covers(path.as_ref()), "{path}");
        }
    }
}
