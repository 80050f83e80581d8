//! A real cluster says what is wrong: in `status`, through health checks, in notifications, in alerts and
//! during an update.

mod alerts;
mod checks;
mod copies;
mod notifications;
mod output;
mod status;
mod update;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Result, ensure};
use tempfile::TempDir;
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::lab::{Lab, LabOptions, TIMEOUT};
use wolfpack_lab::netns;
use wolfpack_lab::network::Wire;
use wolfpack_lab::scenarios::Stage;

const WELL: &str = "all is well";

/// `needs`: files of the packages that the test uses.
fn on_stage(
    options: LabOptions,
    needs: &[&str],
    test: impl FnOnce(&mut Stage<'_>) -> Result<()>,
) -> Result<()> {
    let present = |file: &&str| {
        ensure!(Path::new(file).exists(), "{file} is missing: run 'cargo xtask setup'");
        Ok(())
    };
    if let Err(e) = netns::requirements().and_then(|()| needs.iter().try_for_each(present)) {
        wolfpack_skip::skip(e);
        return Ok(());
    }
    let mut say = |line: &str| eprintln!("{line}");
    test(&mut Stage::new(options, &mut say)?)
}

/// Runs a command on node `a`. `more`: arguments with blanks.
fn run(lab: &Lab, line: &str, more: &[&str]) -> Result<String> {
    lab.wolfpack("a", &[&line.split(' ').collect::<Vec<_>>(), more].concat())
}

/// Repeats a command until it prints these words, whatever its exit status.
fn says(lab: &Lab, node: &str, line: &str, words: &str) -> Result<String> {
    wait_for(&format!("'{line}' on {node} to say \"{words}\""), TIMEOUT, || {
        let out = lab
            .wolfpack_raw(node, &line.split(' ').collect::<Vec<_>>())
            .map_err(|e| e.to_string())?;
        let said = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
        if said.split_whitespace().collect::<Vec<_>>().join(" ").contains(words) {
            return Ok(said);
        }
        std::thread::sleep(std::time::Duration::from_millis(100));
        Err(said)
    })
}

/// Cuts node `b` off from node `a` and the witness, but not from the client.
fn isolate(lab: &Lab) -> Result<()> {
    lab.switch.cable("b", Wire::Storage, false)?;
    [Wire::Private, Wire::Public].into_iter().try_for_each(|wire| lab.switch.part("a", "b", wire))
}

fn reconnect(lab: &Lab) -> Result<()> {
    lab.switch.heal()?;
    lab.switch.cable("b", Wire::Storage, true)?;
    lab.wait_members(&["a", "b"])
}

fn script(path: &Path, text: &str) -> Result<String> {
    fs::write(path, format!("#!/bin/sh\n{text}\n"))?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o755))?;
    Ok(path.display().to_string())
}

/// A directory that every user can read, with `cert.pem` and `key.pem` for the client's address.
fn certified() -> Result<TempDir> {
    let dir = tempfile::tempdir()?;
    let line = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=lab -addext basicConstraints=CA:FALSE \
         -addext subjectAltName=IP:{} -keyout {1}/key.pem -out {1}/cert.pem",
        Wire::Public.address(200),
        dir.path().display()
    );
    netns::run("openssl", &line.split(' ').collect::<Vec<_>>(), None)?;
    for path in [dir.path(), &dir.path().join("cert.pem")] {
        fs::set_permissions(path, fs::Permissions::from_mode(0o755))?;
    }
    Ok(dir)
}
