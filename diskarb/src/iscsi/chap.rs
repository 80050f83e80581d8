//! The CHAP account of this node. Its secret is read for each login, so it can be changed without a restart.

use std::ffi::CString;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;

use wolfpack_types::config::Iscsi;

/// libiscsi cuts longer secrets short.
const SECRET_BYTES_MAX: usize = 255;

pub(super) struct Chap {
    pub(super) user: CString,
    pub(super) secret: CString,
}

impl Chap {
    /// None: no account is configured. An error never quotes the file's content.
    pub(super) fn read(login: &Iscsi) -> Result<Option<Self>, String> {
        let Some((user, path)) = login.user.as_ref().zip(login.secret_file.as_ref()) else {
            return Ok(None);
        };
        let failed =
            |why: &dyn std::fmt::Display| format!("the CHAP secret {}: {why}", path.display());
        let file = File::open(path).map_err(|e| failed(&e))?;
        if file.metadata().map_err(|e| failed(&e))?.mode() & 0o077 != 0 {
            return Err(failed(&"other users have access to it; run 'chmod 600' on it"));
        }
        let mut text = String::new();
        file.take(4096).read_to_string(&mut text).map_err(|e| failed(&e))?;
        let secret = text.trim_start_matches('\u{feff}').trim();
        if !(1..=SECRET_BYTES_MAX).contains(&secret.len()) || secret.contains(char::is_control) {
            return Err(failed(&format!("expected one line of at most {SECRET_BYTES_MAX} bytes")));
        }
        let text = |text: &str| CString::new(text).map_err(|_| failed(&"the user has a zero byte"));
        Ok(Some(Self { user: text(user)?, secret: text(secret)? }))
    }
}
