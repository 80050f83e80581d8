//! A node's files: their locations, how they are written, and the check that no other node's files
//! are present.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use wolfpack_host::replace_file;
use wolfpack_netdrv::{KeyError, NodeKey};

use crate::exit::{Exit, Failure};

/// What the state directory may have without being a node's: the machine's own key, whole or half made,
/// the notifier's open alerts, and what belongs to a file system that is mounted there.
const OF_THE_MACHINE: [&str; 4] = ["node.key", "node.key.new", "lost+found", "notify.json"];

/// More than the files of a large cluster have.
const TRIAL_BYTES: usize = 64 << 10;

/// Where a node's files are.
#[derive(Clone, Debug)]
pub(crate) struct Places {
    pub(crate) config: PathBuf,
    pub(crate) key: PathBuf,
    pub(crate) state: PathBuf,
    pub(crate) run: PathBuf,
}

impl Default for Places {
    fn default() -> Self {
        Self {
            config: "/etc/wolfpack/wolfpack.toml".into(),
            key: "/etc/wolfpack/cluster.key".into(),
            state: "/var/lib/wolfpack".into(),
            run: "/run/wolfpack".into(),
        }
    }
}

impl Places {
    /// Refuses a machine that is, or was, a node: its database is of a cluster that others may have.
    pub(crate) fn must_be_new(&self) -> Result<(), Failure> {
        for path in [&self.config, &self.key] {
            if path.exists() {
                let what = format!("this machine is already a node: {} exists", path.display());
                let advice = "to start over, run 'wolfpack node leave', or 'wolfpack cluster dissolve' \
                     on the last node. If this is a copy of a node, disconnect it first, and add \
                     --force: an eviction would affect the original";
                return Err(Failure::new(Exit::Invalid, what, advice));
            }
        }
        let entries = fs::read_dir(&self.state).into_iter().flatten().flatten();
        let mut names = entries.map(|e| e.file_name());
        if let Some(name) = names.find(|name| !OF_THE_MACHINE.iter().any(|own| name == own)) {
            let state = self.state.display();
            let what = format!(
                "{state} contains the database of a former node ({})",
                name.to_string_lossy().escape_debug()
            );
            let advice = format!("if it is no longer needed: mv {state} {state}.old");
            return Err(Failure::new(Exit::Invalid, what, advice));
        }
        Ok(())
    }

    /// Whether a configuration has room: found out before a cluster is told of a node that could not
    /// write down that it is one.
    pub(crate) fn try_to_write(&self) -> Result<(), Failure> {
        let trial = self.config.with_extension("trial");
        write_secret(&trial, &"#".repeat(TRIAL_BYTES))?;
        fs::remove_file(&trial).map_err(|e| failed(&trial, &e))
    }

    /// Removes database, cluster key and configuration, in this order.
    pub(crate) fn remove(&self) -> Result<(), Failure> {
        let state = fs::read_dir(&self.state).into_iter().flatten().flatten();
        let state =
            state.filter(|entry| OF_THE_MACHINE.iter().all(|own| entry.file_name() != *own));
        let beside = ["joined.toml", "disks"].map(|name| self.config.with_file_name(name));
        let last = [self.key.clone(), self.config.clone()];
        for path in state.map(|entry| entry.path()).chain(beside).chain(last) {
            let Ok(about) = path.symlink_metadata() else { continue };
            let removed =
                if about.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            // A mount point stays, but is empty now.
            if let Some(e) = removed.err().filter(|e| e.kind() != io::ErrorKind::ResourceBusy) {
                let what = format!("cannot delete {}: {e}", path.display());
                return Err(Failure::new(
                    Exit::Failed,
                    what,
                    "correct that, and repeat the command",
                ));
            }
        }
        Ok(())
    }
}

/// What only root may do.
pub(crate) fn as_root(act: &str) -> Result<(), Failure> {
    if nix::unistd::geteuid().is_root() {
        return Ok(());
    }
    Err(Failure::new(Exit::Usage, format!("only root can {act}"), "run the command with sudo"))
}

/// The key of this machine; made here, and never leaves it.
pub(crate) fn own_key(places: &Places) -> Result<NodeKey, Failure> {
    make_directory(&places.state, 0o700)?;
    NodeKey::load_or_create(&places.state.join("node.key")).map_err(|e| match e {
        KeyError::Create { path, source } => failed(&path, &source),
        KeyError::Read { ref source, .. } => {
            Failure::new(Exit::Invalid, format!("{e}: {source}"), "")
        }
        e => Failure::new(Exit::Invalid, e.to_string(), ""),
    })
}

pub(crate) fn make_directory(path: &Path, mode: u32) -> Result<(), Failure> {
    use std::os::unix::fs::DirBuilderExt;
    let made = fs::DirBuilder::new().recursive(true).mode(mode).create(path);
    made.map_err(|e| failed(path, &e))
}

fn failed(path: &Path, e: &io::Error) -> Failure {
    let advice = match e.kind() {
        io::ErrorKind::ReadOnlyFilesystem => {
            "the file system is read-only: see 'mount' and 'dmesg'"
        }
        io::ErrorKind::StorageFull => "the file system is full: see 'df'",
        _ => "",
    };
    Failure::new(Exit::Internal, format!("cannot write {}: {e}", path.display()), advice)
}

/// Writes a new file for root alone, whole or not at all.
pub(crate) fn write_secret(path: &Path, text: &str) -> Result<(), Failure> {
    if let Some(parent) = path.parent() {
        make_directory(parent, 0o755)?;
    }
    replace_file(path, text.as_bytes(), 0o600).map_err(|e| failed(path, &e))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_that_was_a_node_is_no_new_one() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let places =
            Places { config: at("e/w.toml"), key: at("e/key"), state: at("s"), run: at("r") };
        places.must_be_new().unwrap();
        places.try_to_write().unwrap();
        let key = own_key(&places).unwrap().public();
        places.must_be_new().unwrap();
        // A disk of its own for the state, and a key that a full one had no room for.
        make_directory(&places.state.join("lost+found"), 0o700).unwrap();
        write_secret(&places.state.join("node.key.new"), "").unwrap();
        places.must_be_new().unwrap();
        write_secret(&places.state.join("record"), "1").unwrap();
        let e = places.must_be_new().unwrap_err();
        assert!(e.what.contains("record") && e.advice.contains("mv "), "{e:?}");
        write_secret(&places.config, "node").unwrap();
        assert!(places.must_be_new().unwrap_err().what.contains("w.toml"));
        places.remove().unwrap();
        places.must_be_new().unwrap();
        assert!(places.state.join("lost+found").exists());
        assert_eq!(own_key(&places).unwrap().public(), key, "the machine is the same one");
    }
}
