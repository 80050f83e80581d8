//! Reads the text of `wolfpack.toml`. The programs of a node share this reader, so that each accepts
//! what `wolfpack config check` accepts. Parsing is in `wolfpack_types::config`.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use wolfpack_types::config::{Config, joined_path};
use wolfpack_types::text::{plain, utf16};

/// No configuration is longer, as a file or in UTF-8.
pub const CONFIG_BYTES_MAX: u64 = 1 << 20;

/// The text of a node's configuration, in UTF-8 and with line feeds, whichever editor saved it.
///
/// # Errors
/// The file cannot be read. [`ErrorKind::InvalidData`] if it is too large or no text.
pub fn read_config(path: &Path) -> io::Result<String> {
    let invalid = |what: String| io::Error::new(ErrorKind::InvalidData, what);
    let mut bytes = Vec::new();
    let saved = File::open(path)?.take(CONFIG_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    let bytes = utf16(&bytes).map_or(bytes, String::into_bytes);
    if saved.max(bytes.len()) as u64 > CONFIG_BYTES_MAX {
        return Err(invalid(format!("the configuration is larger than {CONFIG_BYTES_MAX} bytes")));
    }
    String::from_utf8(bytes)
        .map(plain)
        .map_err(|_| invalid("the file is neither UTF-8 nor UTF-16 with a byte-order mark".into()))
}

/// A node's configuration with the nodes that have joined later.
///
/// # Errors
/// As [`read_config`], also for an invalid one. The text names the file.
pub fn load_config(path: &Path) -> io::Result<Config> {
    let named =
        |file: &Path, e: io::Error| io::Error::new(e.kind(), format!("{}: {e}", file.display()));
    let text = read_config(path).map_err(|e| named(path, e))?;
    let beside = joined_path(path);
    let joined = match read_config(&beside) {
        Err(e) if e.kind() == ErrorKind::NotFound => String::new(),
        read => read.map_err(|e| named(&beside, e))?,
    };
    Config::parse_with(&text, &joined)
        .map_err(|e| named(path, io::Error::new(ErrorKind::InvalidData, e)))
}
