//! What `/proc` says of a process.

/// The path of a process's program, if that file was deleted or replaced since its start.
#[must_use]
pub fn deleted_program(pid: u32) -> Option<String> {
    let program = std::fs::read_link(format!("/proc/{pid}/exe")).ok()?;
    let path = program.to_str()?.strip_suffix(" (deleted)")?;
    // Container runtimes run from a copy in memory.
    (path != "/" && !path.starts_with("/memfd:")).then(|| path.to_owned())
}
