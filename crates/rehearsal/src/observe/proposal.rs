//! Proposes what the group's list of files needs, so that a file or directory travels.

use std::path::{Path, PathBuf};

use wolfpack_admin::files;

use super::Observer;
use crate::needs::{Kind, Thing, aspect};

/// The directory of a deployment has few entries.
const NEIGHBOURS_MAX: usize = 100;

/// Whether a directory is the application's, and so may travel whole.
fn is_own(directory: &Path, is_packaged: impl Fn(&Path) -> bool) -> bool {
    directory.components().count() > 2 && !is_packaged(directory)
}

/// The directory that has both a release and a link to it, such as `current`.
fn releases_of(real: &Path, is_packaged: impl Fn(&Path) -> bool) -> Option<&Path> {
    real.ancestors().skip(1).filter(|above| is_own(above, &is_packaged)).find(|above| {
        let children = above.read_dir().into_iter().flatten().flatten().take(NEIGHBOURS_MAX);
        let links = children.map(|child| child.path()).filter(|child| child.is_symlink());
        let mut targets = links.flat_map(|link| link.canonicalize());
        targets.any(|to| to.is_dir() && to.starts_with(above) && real.starts_with(to))
    })
}

impl Observer<'_> {
    fn is_packaged(&self, path: &Path) -> bool {
        self.machine.packages.owner_of(path).is_some()
    }

    /// A link on the way travels too.
    fn proposal(&self, path: &Path) -> Vec<String> {
        let Ok(real) = path.canonicalize() else { return Vec::new() };
        let links = path.ancestors().filter(|above| above.is_symlink() && !self.is_packaged(above));
        let mut paths =
            Vec::from_iter(releases_of(&real, |above| self.is_packaged(above)).map(PathBuf::from));
        if let Some(link) = links.last() {
            let beside = link.with_file_name("").canonicalize().unwrap_or_default();
            paths.push(beside.join(link.file_name().unwrap_or_default()));
        }
        // A renewal or a new release points the link at a neighbour of its present target.
        match real.parent() {
            Some(home) if path.is_symlink() && is_own(home, |path| self.is_packaged(path)) => {
                paths.push(home.into());
            }
            _ => paths.push(real),
        }
        let names = paths.iter().filter_map(|path| path.to_str());
        let names = names.filter(|name| !name.contains(';') && files::check_path(name).is_ok());
        files::items(&files::list(names)).map(Into::into).collect()
    }

    pub(super) fn propose(&mut self) {
        let mut wants = std::mem::take(&mut self.found.wants);
        let mut own = Vec::new();
        for (Thing(kind, name), want) in &mut wants {
            let has = |aspect| want.aspects.contains(aspect);
            let path = Path::new(name);
            let is_in_etc = *kind == Kind::Directory && path.starts_with("/etc");
            let is_compared = has(aspect::CONTENT) || has(aspect::TREE) || has(aspect::ENTRIES);
            // Each server of a replicated database has its own copy of these.
            let is_replicated = self.subject.replicated.iter().any(|top| path.starts_with(top));
            if !(is_compared || is_in_etc) || has(aspect::ROOM) || is_replicated {
                continue;
            }
            let is_of_role = self.subject.role.is_some_and(|role| role.files.contains_key(name));
            if !is_of_role && (want.package.is_none() || path.starts_with("/etc")) {
                want.proposal = self.proposal(path);
            }
            if !self.is_packaged(path) && !path.starts_with("/etc/apparmor.d") {
                own.extend(want.proposal.clone());
            }
        }
        self.found.wants = wants;
        // A database's servers differ in their configuration for good reasons.
        if self.subject.replicated.is_empty() {
            let list = files::list(own.iter().map(String::as_str));
            self.found.proposed = files::items(&list).map(Into::into).collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_travels_with_the_directory_that_has_its_link() {
        let top = tempfile::tempdir().unwrap();
        let shop = top.path().canonicalize().unwrap().join("shop");
        for release in ["releases/1/public", "releases/2/public"] {
            std::fs::create_dir_all(shop.join(release)).unwrap();
        }
        std::os::unix::fs::symlink("releases/2", shop.join("current")).unwrap();
        let served = shop.join("releases/2/public");
        assert_eq!(releases_of(&served, |_| false), Some(&*shop));
        assert_eq!(releases_of(&served, |path| path == shop), None);
        assert_eq!(releases_of(&shop.join("releases/1/public"), |_| false), None);
    }
}
