//! dpkg's packages and their files. Its lists are read again only after it has changed something.

use std::collections::BTreeMap;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

use anyhow::{Context, Result};
use wolfpack_host::Host;

use super::files::{Stamp, name_of, stamp};
use super::state;
use crate::needs::{State, aspect};

/// They have most of a system's files, and no application needs them.
const UNUSED: [&str; 5] =
    ["/usr/share/doc/", "/usr/share/man/", "/usr/src/", "/usr/include/", "/lib/modules/"];

#[derive(Default)]
pub(crate) struct Packages {
    /// None: the system has no dpkg.
    pub(crate) stamp: Option<Stamp>,
    versions: BTreeMap<String, String>,
    index: Index,
}

#[derive(Default)]
struct Index {
    names: Vec<String>,
    /// The hash of each path with its place in `names`, in order.
    paths: Vec<(u64, usize)>,
}

/// `/lib` and `/usr/lib` are one directory, and a package may list either.
fn hash(path: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    path.strip_prefix("/usr").unwrap_or(path).hash(&mut hasher);
    hasher.finish()
}

impl Index {
    fn read() -> Result<Self> {
        let mut index = Self::default();
        for file in Host::Local.entries("/var/lib/dpkg/info".as_ref(), usize::MAX)? {
            let stem = name_of(&file).strip_suffix(".list");
            let Some(name) = stem.and_then(|stem| stem.split(':').next()) else { continue };
            let list = fs::read(&file).with_context(|| file.display().to_string())?;
            let list = String::from_utf8_lossy(&list);
            let used = list.lines().filter(|path| !UNUSED.iter().any(|top| path.starts_with(top)));
            index.paths.extend(used.map(|path| (hash(path), index.names.len())));
            index.names.push(name.into());
        }
        index.paths.sort_unstable();
        Ok(index)
    }
}

impl Packages {
    pub(crate) fn refresh(&mut self) -> Result<()> {
        let now = fs::metadata("/var/lib/dpkg/status").ok().map(|about| stamp(&about));
        if now != self.stamp {
            let all = Host::Local.packages("*")?.into_iter();
            let versions = all.map(|(name, package)| (name, package.version));
            *self = Self { stamp: now, versions: versions.collect(), index: Index::read()? };
        }
        Ok(())
    }

    pub(crate) fn owner_of(&self, path: &Path) -> Option<&String> {
        let index = &self.index;
        let at = index.paths.binary_search_by_key(&hash(path.to_str()?), |(hash, _)| *hash).ok()?;
        Some(&index.names[index.paths[at].1])
    }

    /// Of a library only the upstream version counts: nodes get their security updates at different hours.
    pub(crate) fn measure(&self, name: &str, wants: &dyn Fn(&str) -> bool) -> Option<State> {
        let version = self.versions.get(name)?;
        let series =
            Vec::from_iter(version.split(['-', '+', '~']).next()?.split('.').take(2)).join(".");
        Some(if wants(aspect::VERSION) {
            state([(aspect::VERSION, version)])
        } else {
            state([(aspect::UPSTREAM, &series), (aspect::BUILD, version)])
        })
    }
}
