//! Plug-ins ("resource DLLs"): shared objects that implement resource types, as specified in
//! `wolfpack_resource.h`.
//!
//! They are loaded only by resource monitors and by `wolfpack-resmon --describe`, which the command
//! line runs to register a type. A plug-in is validated before it is trusted: its file's owner, its
//! version, and every pointer and string in its table. Its functions cannot be checked: the monitor
//! records each call, and dies if one crashes.

mod host;
mod sys;
mod table;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use wolfpack_host::{lock, trust};
use wolfpack_kinds::schema::TypeSchema;
use wolfpack_plugin::abi;

pub(crate) use host::{Host, HostSpec};
pub(crate) use sys::{Functions, Handle};

/// Where plug-ins are, unless the configuration says otherwise.
pub const PLUGIN_DIR: &str = wolfpack_types::config::PLUGIN_DIR;

/// A plug-in that cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PluginError {
    #[error("there is no plug-in {}; install it on every node", .0.display())]
    Missing(PathBuf),
    #[error("'{0}' is not the file name of a plug-in (such as acme.so, in the plug-in directory)")]
    Name(String),
    #[error(
        "{} is not loaded: {why}; a plug-in runs as root, so only root may be able to change it \
         (chown root, chmod go-w)", path.display())]
    Unsafe { path: PathBuf, why: String },
    #[error("cannot examine {}: {why}", path.display())]
    Io { path: PathBuf, why: String },
    #[error("{} cannot be loaded: {why}", path.display())]
    Load { path: PathBuf, why: String },
    #[error(
        "{} uses another version of the plug-in interface than {}: build it with the \
         wolfpack_resource.h of this release", path.display(), abi::ABI)]
    Version { path: PathBuf },
    #[error("{} is not a valid plug-in: {why}", path.display())]
    Table { path: PathBuf, why: String },
    #[error("{}: its startup failed{}", path.display(), if why.is_empty() { String::new() } else { format!(": {why}") })]
    Startup { path: PathBuf, why: String },
}

/// A loaded plug-in. It is never unloaded: threads of its own may run.
#[derive(Debug)]
pub(crate) struct Library {
    pub(crate) schema: TypeSchema,
    pub(crate) functions: Functions,
}

/// The plug-ins of a monitor.
#[derive(Debug)]
pub(crate) struct Plugins {
    dir: PathBuf,
    loaded: Mutex<BTreeMap<String, Result<Arc<Library>, PluginError>>>,
}

impl Plugins {
    /// Those of a directory; nothing is loaded yet.
    pub(crate) fn new(dir: &Path) -> Self {
        Self { dir: dir.into(), loaded: Mutex::default() }
    }

    /// Loads a plug-in, once; one that could not be loaded is tried again, as it may have been
    /// replaced.
    ///
    /// # Errors
    /// It is not there, not safe, or no good.
    pub(crate) fn load(&self, file: &str) -> Result<Arc<Library>, wolfpack_resource::kind::Fault> {
        // Held while foreign code starts up: a second resource of the type waits for that anyway.
        let mut loaded = lock(&self.loaded);
        if let Some(Ok(library)) = loaded.get(file) {
            return Ok(Arc::clone(library));
        }
        let made = path_of(&self.dir, file).and_then(|path| load(&path)).map(Arc::new);
        loaded.insert(file.into(), made.clone());
        made.map_err(|e| wolfpack_resource::kind::Fault::of(&e))
    }
}

/// The file of a plug-in: a bare name, so that nothing outside the directory is meant.
fn path_of(dir: &Path, file: &str) -> Result<PathBuf, PluginError> {
    let bare = !file.is_empty() && !file.contains('/') && file != "." && file != "..";
    if bare { Ok(dir.join(file)) } else { Err(PluginError::Name(file.into())) }
}

/// What a plug-in says of its type, for its registration. `file`: a name in the plug-in directory, or
/// a path.
///
/// # Errors
/// It cannot be used; the words say why. One that crashes takes the caller along.
pub fn describe(file: &Path) -> Result<TypeSchema, PluginError> {
    let bare = file.components().count() == 1 && !file.is_absolute();
    let path = if bare { Path::new(PLUGIN_DIR).join(file) } else { file.into() };
    load(&path).map(|library| library.schema)
}

fn load(path: &Path) -> Result<Library, PluginError> {
    let io = |e: io::Error| match e.kind() {
        io::ErrorKind::NotFound => PluginError::Missing(path.into()),
        _ => PluginError::Io { path: path.into(), why: e.to_string() },
    };
    // What is checked is what is loaded: the descriptor, whatever the name means later.
    let file = File::open(path).map_err(io)?;
    let unsafe_ = |why: String| PluginError::Unsafe { path: path.into(), why };
    let meta = file.metadata().map_err(io)?;
    if !meta.is_file() {
        return Err(unsafe_("it is not a file".into()));
    }
    let me = nix::unistd::geteuid().as_raw();
    trust::roots_alone(&meta, "it", me).map_err(unsafe_)?;
    let dir = path.parent().filter(|d| !d.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."));
    let dir_meta = fs::metadata(dir).map_err(io)?;
    trust::roots_alone(&dir_meta, "its directory", me).map_err(unsafe_)?;
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let load = |why| PluginError::Load { path: path.into(), why };
    let entry = sys::open(&file).map_err(load)?;
    let Some(raw) = entry.table() else { return Err(PluginError::Version { path: path.into() }) };
    let table = |why| PluginError::Table { path: path.into(), why };
    let (schema, functions) = table::read(raw, &name).map_err(|e| match e {
        table::Wrong::Version => PluginError::Version { path: path.into() },
        table::Wrong::Table(why) => table(why),
    })?;
    match functions.startup(host::callbacks()) {
        abi::OK => Ok(Library { schema, functions }),
        abi::FAILED => Err(PluginError::Startup { path: path.into(), why: String::new() }),
        other => {
            let why = format!("it returned an invalid value {other}");
            Err(PluginError::Startup { path: path.into(), why })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bare_names_are_in_the_directory() {
        let dir = Path::new("/usr/lib/x");
        assert_eq!(path_of(dir, "a.so").unwrap(), dir.join("a.so"));
        for bad in ["", ".", "..", "../a.so", "/etc/a.so", "a/b.so"] {
            assert!(path_of(dir, bad).is_err(), "{bad}");
        }
    }
}
