//! Ownership and permission checks on programs, scripts, agents and plug-ins before they run.
//! Anyone who can modify a program that runs as root is effectively root.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Whether nobody but root, and `user` as whom it runs, may change a file or directory; `what` names it.
///
/// # Errors
/// Who else may, in words.
pub fn roots_alone(meta: &Metadata, what: &str, user: u32) -> Result<(), String> {
    if meta.uid() != 0 && meta.uid() != user {
        return Err(format!("{what} belongs to user {}, not to root", meta.uid()));
    }
    if meta.mode() & 0o022 != 0 {
        return Err(format!("{what} can be written by others (mode {:o})", meta.mode() & 0o7777));
    }
    Ok(())
}

/// The same of a program and the directory that it is in, which decides what its name means.
///
/// # Errors
/// Who else may change it, and what to do, in words. One that is not there is nobody's.
pub fn program(path: &Path, user: u32) -> Result<(), String> {
    let Ok(path) = path.canonicalize() else { return Ok(()) };
    let places = [(Some(path.as_path()), "it"), (path.parent(), "its directory")];
    for (place, what) in places {
        let Some(meta) = place.and_then(|p| fs::metadata(p).ok()) else { continue };
        roots_alone(&meta, what, user).map_err(|why| {
            let place = place.unwrap_or(&path).display();
            format!(
                "{} runs as root, but other users can change it: {why} (chown root {place}; chmod \
                 go-w {place})",
                path.display()
            )
        })?;
    }
    Ok(())
}

/// Whether everybody may change it: then it is not run at all.
#[must_use]
pub fn is_anybodys(meta: &Metadata) -> bool {
    meta.is_file() && meta.mode() & 0o002 != 0
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, chown};

    use super::*;

    #[test]
    fn whoever_may_change_a_program_is_named() {
        let dir = std::env::temp_dir().join(format!("wolfpack-trust-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let mode = |path: &Path, mode| {
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        };
        mode(&dir, 0o755);
        let (file, me) = (dir.join("script"), fs::metadata(&dir).unwrap().uid());
        fs::write(&file, "#!/bin/sh\n").unwrap();
        let why = |wanted: &str| {
            let why = program(&file, me).unwrap_err();
            assert!(why.contains(wanted), "{why}");
        };
        mode(&file, 0o755);
        assert_eq!(program(&file, me), Ok(()));
        mode(&file, 0o775);
        why("it can be written by others (mode 775)");
        mode(&file, 0o755);
        mode(&dir, 0o777);
        why("its directory can be written by others");
        mode(&dir, 0o755);
        if me == 0 {
            chown(&file, Some(65534), None).unwrap();
            why("belongs to user 65534");
            assert_eq!(program(&file, 65534), Ok(()), "it runs as its owner");
        }
        assert_eq!(program(&dir.join("none"), me), Ok(()));
        fs::remove_dir_all(&dir).unwrap();
    }
}
