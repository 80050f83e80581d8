//! Runs `virsh`.

use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Error, Result};
use wolfpack_guests::VIRSH_OPTIONS;
use wolfpack_host::Program;

use crate::xml::Xml;

const TIMEOUT: Duration = Duration::from_mins(2);

/// The last line of what it has said, without its prefix.
pub(crate) fn complaint(said: &str) -> String {
    let last = said
        .split(['\n', '\r'])
        .rfind(|line| !line.trim().is_empty())
        .unwrap_or("libvirt does not answer");
    format!("{:.400}", last.split_once("error: ").map_or(last, |(_, why)| why))
}

#[expect(
    clippy::disallowed_methods,
    reason = "migrations, copies and events are followed while they run"
)]
pub(crate) fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new("virsh");
    command.args(VIRSH_OPTIONS).args(arguments).env("LC_ALL", "C").stdin(Stdio::null());
    command
}

/// A command that takes no long time. Returns its output.
pub(crate) fn run(arguments: &[&str]) -> Result<String, String> {
    run_with(arguments, "")
}

pub(crate) fn ask(arguments: &[&str]) -> Result<String> {
    run(arguments).map_err(Error::msg)
}

/// A command whose last argument is a file with this text.
pub(crate) fn feed(arguments: &[&str], text: &str) -> Result<String> {
    run_with(&[arguments, &["/dev/stdin"]].concat(), text).map_err(Error::msg)
}

pub(crate) fn without_volumes(text: &str) -> Result<String> {
    Xml::parse(text)?
        .without_volumes(|pool, volume| ask(&["vol-path", "--pool", pool, "--vol", volume]))
}

/// The guest as it runs.
pub(crate) fn live(name: &str) -> Result<String> {
    without_volumes(&ask(&["dumpxml", "--security-info", name])?)
}

/// The guest as libvirt would boot it.
pub(crate) fn inactive(name: &str) -> Result<String> {
    without_volumes(&ask(&["dumpxml", "--security-info", "--inactive", name])?)
}

fn run_with(arguments: &[&str], input: &str) -> Result<String, String> {
    let virsh = Program::new("virsh").args(VIRSH_OPTIONS).args(arguments).input(input);
    let output = virsh.timeout(TIMEOUT).output().map_err(|e| e.to_string())?;
    if output.is_success() { Ok(output.stdout) } else { Err(complaint(&output.stderr)) }
}
