//! Replaces values of the form `secret-file:/PATH` by the content of that file, just before a program gets them. So
//! the password is in no database, backup or ledger.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::sync::Mutex;

use nix::fcntl::OFlag;
use wolfpack_host::lock;
use wolfpack_kinds::redaction::Secrets;
use wolfpack_resource::kind::Fault;
use wolfpack_types::secrets::{FILE_PREFIX, Secret};

const BYTES_MAX: u64 = 64 << 10;

/// By path. A file that is being replaced must not fail the check of a resource that runs.
static LAST_READ: Mutex<BTreeMap<String, Secret>> = Mutex::new(BTreeMap::new());

/// The value that a program gets.
///
/// # Errors
/// It names a file that this process has never been able to read.
pub fn resolve(value: &str) -> Result<Secret, Fault> {
    let Some(path) = value.strip_prefix(FILE_PREFIX) else { return Ok(value.into()) };
    match read(path) {
        Ok(secret) => {
            lock(&LAST_READ).insert(path.to_owned(), secret.clone());
            Ok(secret)
        }
        Err(e) => {
            let why = format!("cannot read the secret file '{path}': {e}");
            let last = lock(&LAST_READ).get(path).cloned();
            let last = last.ok_or_else(|| Fault(format!("{why}; install it on every node")))?;
            tracing::warn!("{why}; its former content is used");
            Ok(last)
        }
    }
}

/// Cleans a text that leaves a resource, also of what its programs have got from secret files.
pub fn hide(secrets: &Secrets, text: &str) -> String {
    let given = |path: &str| lock(&LAST_READ).get(path).cloned();
    // A former monitor may have started the program.
    secrets.with_files(|path| given(path).or_else(|| read(path).ok())).hide(text)
}

/// All of the file but a byte order mark and one line end, which editors add.
fn read(path: &str) -> io::Result<Secret> {
    if !path.starts_with('/') {
        return Err(io::Error::other("the path is not absolute"));
    }
    // The open of a named pipe would wait for a writer.
    let file = OpenOptions::new().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(path)?;
    if !file.metadata().is_ok_and(|m| m.is_file() && m.len() <= BYTES_MAX) {
        return Err(io::Error::other(format!("it is no plain file of up to {BYTES_MAX} bytes")));
    }
    let mut text = String::new();
    file.take(BYTES_MAX).read_to_string(&mut text)?;
    let text = text.strip_prefix('\u{feff}').unwrap_or(&text);
    let text = text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n')).unwrap_or(text);
    if text.is_empty() || text.contains('\0') {
        return Err(io::Error::other("it is empty, or has a zero byte"));
    }
    Ok(text.into())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_file_gives_any_character_and_outlasts_its_replacement() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("password");
        let value = format!("{FILE_PREFIX}{}", file.display());
        assert!(resolve(&value).unwrap_err().0.contains("install it on every node"));
        let password = " a;b=c \"d\" $e \u{fc}\nf ";
        for saved in
            [password.to_owned(), format!("{password}\n"), format!("\u{feff}{password}\r\n")]
        {
            fs::write(&file, saved).unwrap();
            assert_eq!(resolve(&value).unwrap().expose(), password);
        }
        fs::write(&file, "").unwrap();
        assert_eq!(resolve(&value).unwrap().expose(), password);
        assert_eq!(resolve("plain").unwrap().expose(), "plain");
        for wrong in ["relative", "/dev/zero", "/"] {
            resolve(&format!("{FILE_PREFIX}{wrong}")).unwrap_err();
        }
    }
}
