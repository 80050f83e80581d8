//! Brands the processes of a resource on a system without cgroups, where a daemon may leave its
//! session and overwrite the mark in its environment, as nginx does.
//!
//! The brand is the soft value of `RLIMIT_LOCKS`. Children inherit it across `fork`, `exec` and
//! changes of user, and Linux has not enforced that limit since 2.4.25 (getrlimit(2)).

use std::fs;
use std::process::Command;

use crate::ledger::MARK_NAME;

/// A number that stands for one resource.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Brand(pub libc::rlim_t);

impl Brand {
    /// The brand that goes with a mark ("NAME=value").
    pub(crate) fn of(mark: &str) -> Self {
        let mix = |hash: libc::rlim_t, byte: u8| {
            (hash ^ libc::rlim_t::from(byte)).wrapping_mul(0x0100_0193)
        };
        // Above any limit that somebody would set, and below "unlimited".
        let quarter = libc::rlim_t::MAX / 4;
        Self(quarter + mark.bytes().fold(0, mix) % quarter)
    }

    /// The brand that goes with the mark in a command's environment, if it has one.
    pub(crate) fn for_command(command: &Command) -> Option<Self> {
        let (_, value) = command.get_envs().find(|(name, _)| *name == MARK_NAME)?;
        Some(Self::of(&format!("{MARK_NAME}={}", value?.display())))
    }

    /// Whether this process has it.
    pub(crate) fn is_on(self, pid: i32) -> bool {
        let limits = fs::read_to_string(format!("/proc/{pid}/limits")).unwrap_or_default();
        let values = limits.lines().find_map(|line| line.strip_prefix("Max file locks"));
        let soft = values.and_then(|values| values.split_ascii_whitespace().next());
        soft.is_some_and(|soft| soft.parse() == Ok(self.0))
    }
}
