//! Logs oddities of this machine at start-up: a wrong clock or a changed host name. They do not
//! keep the cluster from working, but would puzzle a later reader of the log.

use std::time::{SystemTime, UNIX_EPOCH};

use wolfpack_types::may_be_now;

/// Says it.
pub(crate) fn look(node: &str) {
    let wall = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs());
    if !may_be_now(wall) {
        tracing::warn!(
            "the clock of this machine is wrong by years. No decision depends on it, but times in \
             logs and backups are wrong; set it ('timedatectl set-ntp true')"
        );
    }
    let machine = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let machine = machine.trim().split('.').next().unwrap_or_default();
    if machine != node {
        tracing::info!(
            "the host name is now '{machine}'; the machine remains node '{node}' of the cluster"
        );
    }
}
