//! Takes a guest back to a snapshot. libvirt makes a new QEMU for that, which only the monitor may have it do.

use std::io::Write;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use wolfpack_guests::files::{REVERT, REVERTED};

use crate::guest::LOOK;
use crate::subject::Subject;
use crate::virsh;

/// Until the monitor begins the start.
const TIMEOUT: Duration = Duration::from_mins(1);

fn can_revert(snapshot: &str, versions: &str) -> bool {
    let daemon = versions
        .split_whitespace()
        .last()
        .unwrap_or_default()
        .split('.')
        .flat_map(str::parse::<u32>);
    daemon.ge([9, 9])
        || !snapshot.lines().any(|line| line.split_whitespace().eq(["Location:", "external"]))
}

pub(crate) fn run(subject: &Subject, snapshot: &str) -> Result<()> {
    let files = &subject.files;
    let name = subject.name();
    let began = Instant::now();
    ensure!(
        subject.qemu().is_some() && subject.is_host()?,
        "the guest does not run on this node; see 'wolfpack status'"
    );
    ensure!(
        !files.is_locked() && !files.is_taken(REVERT),
        "the guest is being moved or reverted; try again later"
    );
    let about = virsh::ask(&["snapshot-info", "--", &name, snapshot])?;
    ensure!(
        can_revert(&about, &virsh::ask(&["version", "--daemon"])?),
        "libvirt reverts to an external snapshot only from version 9.9; take the group offline, and use 'wolfpack-guests choose'"
    );
    files.forget(REVERTED);
    let mut wish = files.turn(REVERT)?;
    wish.write_all(snapshot.as_bytes())?;
    virsh::ask(&["destroy", &name])?;
    loop {
        let is_starting = files.is_locked();
        if let Some(error) = files.read(REVERTED)
            && !is_starting
        {
            ensure!(error.is_empty(), "{error}; the guest boots instead");
            return Ok(());
        }
        ensure!(
            is_starting || began.elapsed() < TIMEOUT,
            "the guest was not started here, so it is not reverted; see 'wolfpack status'"
        );
        sleep(LOOK);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_external_snapshot_needs_a_newer_libvirt() {
        for (place, version, can) in [
            ("internal", "9.0.0", true),
            ("external", "9.0.0", false),
            ("external", "11.3.0", true),
        ] {
            let (about, versions) = (
                format!("Name: external\nLocation:  {place}\n"),
                format!("Running against daemon: {version}\n\n"),
            );
            assert_eq!(super::can_revert(&about, &versions), can);
        }
    }
}
