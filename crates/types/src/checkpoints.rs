//! The `checkpoints` property: files and directories on the nodes' local disks that travel with a
//! resource.
//!
//! Only the text is validated here: the paths must be absolute, plain and few, and must not belong
//! to the kernel or the cluster. The resource monitor checks what actually exists.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

/// Its name.
pub const NAME: &str = "checkpoints";

/// Of one resource.
pub const PATHS_MAX: usize = 16;

/// The values of a resource's key in the tree by which a copy is asked for, and answered: both begin with
/// the asker's word, which the reason follows where it failed.
pub const ASKED: &str = "Asked";
pub const ANSWER: &str = "Answer";

/// The key in the tree below which the copies of a resource are.
#[must_use]
pub fn key(resource: impl fmt::Display) -> String {
    format!("{KEY}/{resource}")
}

/// The key of all of them.
pub const KEY: &str = "Checkpoints";
/// Of the key of a resource: the node that has run it last, and so has the newest files.
pub const RUN_BY: &str = "RunBy";

/// What is no file of an application.
const FOREIGN: [&str; 6] =
    ["/proc", "/sys", "/dev", "/run/wolfpack", "/etc/wolfpack", "/var/lib/wolfpack"];

pub fn check_plain(path: &str) -> Result<(), String> {
    let rest = path.strip_prefix('/').ok_or_else(|| format!("'{path:.200}' is not absolute"))?;
    if rest.split('/').any(|part| matches!(part, "" | "." | "..") || part.len() > 255) {
        return Err(format!(
            "'{path:.200}' is not a plain path: write it without '.', '..' and '//'"
        ));
    }
    Ok(())
}

/// Reads the property's value.
///
/// # Errors
/// The first path that cannot be copied, and why.
pub fn parse(value: &str) -> Result<Vec<PathBuf>, String> {
    let mut paths: Vec<PathBuf> = Vec::new();
    for path in value.split(';').map(str::trim).filter(|path| !path.is_empty()) {
        let shown: String = path.chars().take(200).collect();
        check_plain(path)?;
        let below = |above: &str| {
            path.strip_prefix(above).is_some_and(|r| r.is_empty() || r.starts_with('/'))
        };
        if let Some(above) = FOREIGN.into_iter().find(|above| below(above)) {
            return Err(format!("'{shown}': nothing in {above} can travel with a resource"));
        }
        let path = PathBuf::from(path);
        // One would put back what the other has removed.
        if let Some(other) = paths.iter().find(|o| o.starts_with(&path) || path.starts_with(o)) {
            return Err(format!("'{shown}' and '{}' hold the same files", other.display()));
        }
        paths.push(path);
    }
    if paths.len() > PATHS_MAX {
        return Err(format!(
            "{} paths are named, and a resource has at most {PATHS_MAX}",
            paths.len()
        ));
    }
    Ok(paths)
}

/// Of the properties of a resource, which were checked by the schema.
#[must_use]
pub fn of(properties: &BTreeMap<String, String>) -> Vec<PathBuf> {
    properties.get(NAME).and_then(|value| parse(value).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_taken_or_refused_in_words() {
        let both = parse("/etc/app.conf; /srv/app;").unwrap();
        assert_eq!(both, [PathBuf::from("/etc/app.conf"), PathBuf::from("/srv/app")]);
        assert_eq!(parse(""), Ok(Vec::new()));
        for (bad, why) in [
            ("etc/app.conf", "not absolute"),
            ("/", "not a plain path"),
            ("/etc/../root", "not a plain path"),
            ("/etc//app", "not a plain path"),
            ("/etc/app/", "not a plain path"),
            ("/dev/sda", "nothing in /dev"),
            ("/etc/wolfpack", "nothing in /etc/wolfpack"),
            ("/srv/app;/srv/app/conf", "hold the same files"),
            ("/srv/app;/srv/app", "hold the same files"),
        ] {
            let said = parse(bad).unwrap_err();
            assert!(said.contains(why), "{bad}: {said}");
        }
        assert!(parse("/device").is_ok(), "only whole names count");
        let many: String = (0..=PATHS_MAX).map(|n| format!("/f{n};")).collect();
        assert!(parse(&many).unwrap_err().contains("at most 16"));
    }
}
