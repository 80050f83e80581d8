//! Secondary addresses: keeps a subnet's other addresses on an interface when its primary address
//! is removed.
//!
//! Linux deletes them too, unless `promote_secondaries` is 1 for the interface or for `all`. Some
//! distributions set it, but Debian 12 and Ubuntu do not. Removing one group's address must not
//! remove another group's.

use std::fs;
use std::io;
use std::path::Path;

/// Sees to it, before an IPv4 address is added to the interface or taken from it. What cannot be set is said
/// and no error: the address itself is not touched by it.
pub(crate) fn keep(interface: &str) {
    let path = setting(interface);
    if let Err(e) = switch_on(Path::new(&path)) {
        tracing::warn!(
            "'{path}' cannot be set to 1: when an address is removed from '{interface}', others of \
             its subnet may be removed too: {e}"
        );
    }
}

pub(crate) fn are_promoted(interface: &str) -> bool {
    switch_on(Path::new(&setting(interface))).is_ok()
}

fn setting(interface: &str) -> String {
    format!("/proc/sys/net/ipv4/conf/{interface}/promote_secondaries")
}

/// Writes only what differs: each writing empties the kernel's cache of routes.
fn switch_on(path: &Path) -> io::Result<()> {
    if fs::read_to_string(path)?.trim() == "0" { fs::write(path, "1\n") } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_off_is_written() {
        let path = std::env::temp_dir().join(format!("wolfpack-promote-{}", std::process::id()));
        for (before, after) in [("0\n", "1\n"), ("1\n", "1\n"), ("2\n", "2\n")] {
            fs::write(&path, before).unwrap();
            switch_on(&path).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), after);
        }
        fs::remove_file(&path).unwrap();
        assert!(switch_on(&path).is_err(), "and nothing is made where there is nothing");
        assert!(!path.exists());
    }
}
