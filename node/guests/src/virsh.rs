//! Runs `virsh`.

use std::process::{Command, Stdio};

use wolfpack_guests::VIRSH_OPTIONS;

/// The last line of what it has said, without its prefix.
pub(crate) fn complaint(said: &str) -> String {
    let last = said
        .split(['\n', '\r'])
        .rfind(|line| !line.trim().is_empty())
        .unwrap_or("libvirt does not answer");
    format!("{:.400}", last.split_once("error: ").map_or(last, |(_, why)| why))
}

pub(crate) fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new("virsh");
    command.args(VIRSH_OPTIONS).args(arguments).env("LC_ALL", "C").stdin(Stdio::null());
    command
}

/// A command that takes no long time. Returns its output.
pub(crate) fn run(arguments: &[&str]) -> Result<String, String> {
    let mut limited = Command::new("timeout");
    limited.args(["120", "virsh"]).args(VIRSH_OPTIONS).args(arguments).env("LC_ALL", "C");
    let output = limited.output().map_err(|e| format!("cannot run virsh: {e}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into()),
        false => Err(complaint(&String::from_utf8_lossy(&output.stderr))),
    }
}
