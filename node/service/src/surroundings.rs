//! What is odd about this machine and keeps no cluster from working: said at the start, in words, because
//! whoever reads the log later wonders about it.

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
