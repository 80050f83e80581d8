//! Decides what another node must have for a path, by its place and its use.

use std::fs::{self, Metadata};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use wolfpack_jobs::survey::places::{is_local, is_scratch};

use super::{Observer, PATHS_MAX};
use crate::machine::files::{entries, name_of};
use crate::machine::mounts;
use crate::needs::{Kind, Thing, aspect};
use crate::text;

/// All programs share the directories in these, so their content says nothing about one application.
const COMMON: [&str; 9] = [
    "/",
    "/usr",
    "/usr/local",
    "/usr/lib",
    "/var",
    "/home",
    "/etc/ssl",
    "/etc/pki",
    "/etc/systemd",
];
/// The strongest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Use {
    /// Written in place, as data is.
    Stored,
    /// Appended to.
    Logged,
    /// Its exact version counts.
    Program,
    Read,
    Named,
    /// A link in the data leads to it. The application's users may make links, so it is not searched.
    Linked,
}

/// Compose makes a project's network where it starts. Any other network of podman must exist already.
fn is_network_of_compose(path: &Path) -> bool {
    path.starts_with("/etc/containers/networks")
        && path.is_file()
        && fs::read_to_string(path).is_ok_and(|text| text.contains("com.docker.compose.project"))
}

pub(super) fn thing(kind: Kind, path: &Path) -> Thing {
    Thing(kind, path.to_string_lossy().into())
}

impl Observer<'_> {
    pub(super) fn travels(&self, path: &Path) -> bool {
        self.travelling.iter().any(|top| path.starts_with(top)) || self.subject.listed.covers(path)
    }

    pub(super) fn follow(&mut self, path: &Path, how: Use, because: &str) {
        if self.seen.len() + self.queue.len() >= PATHS_MAX {
            self.found.skipped.insert(thing(Kind::File, path));
        } else if !is_local(path) && !self.seen.contains(path) {
            self.queue.push_back((path.components().collect(), how, because.into()));
        }
    }

    pub(super) fn follow_all(&mut self) {
        self.queue.make_contiguous().sort_by_key(|(_, how, _)| *how);
        while let Some((path, how, because)) = self.queue.pop_front() {
            if self.seen.insert(path.clone()) && !self.is_shared(&path, how, &because) {
                self.examine(&path, how, &because);
            }
        }
    }

    /// Of a file system that all nodes share, only the mount is compared.
    pub(super) fn is_shared(&mut self, path: &Path, how: Use, because: &str) -> bool {
        let mount = self
            .machine
            .mounts
            .of(path)
            .filter(|mount| mounts::is_shared(mount) && mount.point.parent().is_some());
        let Some(point) = mount.map(|mount| mount.point.clone()) else { return false };
        if !self.travelling.contains(&point) {
            self.want(thing(Kind::Mount, &point), &[], how < Use::Named, because);
        }
        true
    }

    fn examine(&mut self, path: &Path, how: Use, because: &str) {
        let Ok((about, real)) =
            fs::canonicalize(path).and_then(|real| Ok((fs::metadata(&real)?, real)))
        else {
            // A log may be opened only now and then.
            if let Some(above) = path.parent()
                && text::is_output(name_of(path))
                && !self.travels(path)
            {
                self.output(above, false, because);
            }
            return;
        };
        if self.travels(path) {
            self.found.carried.insert(path.into());
        }
        // The administrator has said that it differs.
        let is_excepted = self.subject.listed.roots.iter().any(|root| real.starts_with(root))
            && !self.travels(&real)
            && how > Use::Logged;
        if is_excepted
            || is_local(&real)
            || is_network_of_compose(&real)
            || self.is_shared(&real, how, because)
        {
            return;
        }
        if self.travels(&real) {
            let link = path.ancestors().find(|above| above.is_symlink() && !self.travels(above));
            link.map(|link| self.want(thing(Kind::Link, link), &[], how < Use::Named, because));
            self.search(&real, &about, how);
            self.found.carried.insert(real);
            return;
        }
        // Another node need not have the same target: certbot numbers its files.
        let outer = self.outside(path).unwrap_or_else(|| real.clone());
        if about.file_type().is_socket() {
            if self.machine.sockets().unix(&real).is_some_and(|inode| !self.comes_along(inode)) {
                self.want(thing(Kind::Socket, &outer), &[], false, because);
            } else {
                self.output(&real.with_file_name(""), false, because);
            }
        } else if about.is_dir() {
            self.directory(&outer, &about, how, because);
        } else if about.is_file() {
            self.file(&outer, &real, &about, how, because);
        } else if !about.file_type().is_fifo() && !name_of(&real).starts_with("dm-") {
            self.want(thing(Kind::File, &outer), &[], false, because);
        }
    }

    /// The name by which a path is first known outside of what travels.
    fn outside(&self, path: &Path) -> Option<PathBuf> {
        let names =
            [path.into()].into_iter().chain(fs::read_link(path).ok().filter(|to| to.is_absolute()));
        names.into_iter().find(|name| !self.travels(name))
    }

    /// A directory that the application writes in.
    fn output(&mut self, directory: &Path, is_vital: bool, because: &str) {
        let Ok(real) = fs::canonicalize(directory) else { return };
        if !is_local(&real)
            && !self.travels(&real)
            && !self.made.iter().any(|top| real.starts_with(top))
        {
            self.want(
                thing(Kind::Directory, &directory.components().collect::<PathBuf>()),
                &[aspect::MODE, aspect::ROOM],
                is_vital,
                because,
            );
        }
    }

    fn directory(&mut self, path: &Path, about: &Metadata, how: Use, because: &str) {
        let is_packaged = self.machine.packages.owner_of(path).is_some();
        let is_common = is_packaged
            && path.parent().is_some_and(|above| COMMON.iter().any(|top| above == Path::new(top)));
        if is_common
            || path.parent().is_none()
            || self
                .travelling
                .iter()
                .chain(&self.subject.listed.roots)
                .any(|top| top.starts_with(path))
        {
            return;
        }
        if how == Use::Stored {
            self.found.stays.insert(path.into(), because.into());
        }
        if how == Use::Stored || is_scratch(path) || is_packaged && path.starts_with("/var/lib") {
            return self.output(path, how == Use::Stored, because);
        }
        let is_included = [".d", "-enabled"].iter().any(|end| name_of(path).ends_with(end));
        let aspects: &[&str] = match path.starts_with("/etc") {
            true if is_included => &[aspect::MODE, aspect::ENTRIES],
            false
                if !(path.starts_with("/usr")
                    && (is_packaged || !path.starts_with("/usr/local"))) =>
            {
                &[aspect::MODE, aspect::TREE]
            }
            _ => &[aspect::MODE],
        };
        let is_made = self.made.iter().any(|top| path.starts_with(top));
        let may_hold_data =
            || !path.starts_with("/var/cache") && entries(path).is_none_or(|all| !all.is_empty());
        if !is_made || may_hold_data() {
            self.want(thing(Kind::Directory, path), aspects, how < Use::Named && !is_made, because);
        }
        self.search(path, about, how);
    }

    fn file(&mut self, path: &Path, real: &Path, about: &Metadata, how: Use, because: &str) {
        if how <= Use::Logged || is_scratch(real) && how != Use::Program {
            if how == Use::Stored && !is_scratch(real) && about.len() > 0 {
                self.found.stays.insert(path.into(), format!("{because} for writing"));
            }
            if !real.starts_with("/usr/lib") && real != Path::new("/etc/ld.so.cache") {
                self.output(&path.with_file_name(""), false, because);
            }
            return;
        }
        let packages = &self.machine.packages;
        let package = packages.owner_of(real).cloned();
        let is_vital = how < Use::Named;
        if packages.stamp.is_none() && real.starts_with("/usr") && !real.starts_with("/usr/local") {
            self.found
                .unknown
                .insert("the system's programs and libraries, because it has no dpkg".into());
            return;
        }
        // 'node update' compares the versions of Wolfpack.
        if package.as_deref() == Some("wolfpack") {
            return;
        }
        let aspects: &[&str] = match &package {
            Some(name) if !real.starts_with("/etc") => {
                let exact: &[&str] = if how == Use::Program { &[aspect::VERSION] } else { &[] };
                self.want(Thing(Kind::Package, name.clone()), exact, is_vital, because);
                if how == Use::Program { &[aspect::MODE, aspect::CONTENT] } else { &[] }
            }
            _ => &[aspect::MODE, aspect::CONTENT],
        };
        if let Some(want) = self.want(thing(Kind::File, path), aspects, is_vital, because) {
            want.package = package;
        }
        self.search(path, about, how);
    }

    /// Goes on with what a file names, or a directory with configuration contains.
    fn search(&mut self, path: &Path, about: &Metadata, how: Use) {
        if how == Use::Linked {
            return;
        }
        if about.is_file() {
            self.scan(path);
        } else if path.starts_with("/etc")
            || self.subject.listed.roots.iter().any(|root| root == path)
            || self.subject.carried.contains(path) && !self.subject.on_disk.contains(path)
        {
            for child in entries(path).into_iter().flatten() {
                self.follow(&child, Use::Named, &format!("found in {}", path.display()));
            }
        }
    }
}
