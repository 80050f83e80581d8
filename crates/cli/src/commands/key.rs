//! `wolfpack key`: creates and changes the cluster key, and shows a node's public key.

pub(crate) mod rotate;

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use serde_json::json;
use wolfpack_admin::api::Request;

use crate::commands::network::capture;
use crate::exit::{Exit, Failure, file_failure};
use crate::output::Output;
use crate::session::Session;

/// The length of the cluster key.
const KEY_BYTES: usize = 32;

#[derive(Subcommand, Debug)]
#[command(after_help = KEY_CHANGE)]
pub(crate) enum Key {
    /// Create a new cluster key; copy the file to every node
    Generate { file: PathBuf },
    /// Print this machine's public key for the configuration; create it if missing
    Node {
        #[arg(default_value = "/var/lib/wolfpack/node.key")]
        file: PathBuf,
    },
    /// Have the service on this node read its key file again (like SIGHUP)
    #[command(after_help = KEY_CHANGE)]
    Reload,
    /// Change the cluster key on all members while the cluster runs; machines that only have the old key
    /// are refused afterwards
    #[command(after_help = KEY_CHANGE)]
    Rotate {
        /// Nodes that are down: copy the key file to them before you start them
        #[arg(long, value_name = "NODE,...", value_delimiter = ',')]
        without: Vec<String>,
    },
    /// One step of a key change: rewrite this node's key file (then: key reload)
    #[command(after_help = KEY_CHANGE)]
    RotateStep {
        step: RotateStep,
        /// File with the new key from 'key generate'; the same on all nodes
        new: PathBuf,
        /// The key file of this node
        #[arg(long, value_name = "FILE", default_value = "/etc/wolfpack/cluster.key")]
        file: PathBuf,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum RotateStep {
    /// 1: the new key is accepted in addition to the current one
    Accept,
    /// 2: the new key is used; the old one is still accepted
    Switch,
    /// 3: the old key is no longer accepted
    Finish,
}

/// How the cluster key is changed.
const KEY_CHANGE: &str = "\
'wolfpack key rotate' changes the cluster key on all members while the cluster runs, and then the passwords
with which replicated databases log in to each other. If it is interrupted, run it again on any member.
To change the key manually, create the new key once
('wolfpack key generate NEW') and copy it to every node. Then run three steps, each on ALL nodes
before the next:
  1. wolfpack key rotate-step accept NEW && wolfpack key reload
  2. wolfpack key rotate-step switch NEW && wolfpack key reload
  3. wolfpack key rotate-step finish NEW && wolfpack key reload
Nodes that are one step apart can communicate; nodes that are two steps apart cannot. On a node that is
down, run the steps without the reload before you start it. A step can be repeated.
Finally remove NEW: the key file contains the key.";

pub(crate) fn run(session: &Session, output: &mut Output, command: &Key) -> Result<(), Failure> {
    match command {
        Key::Generate { file } => generate_key(file, output),
        Key::Reload => {
            let done = "this node now uses the content of its cluster key file";
            let done = done.to_owned() + &crate::setup::join::still_open();
            session.change(output, &Request::KeyReload, &done)
        }
        Key::Rotate { without } => {
            let request = Request::KeyRotate { without: without.clone() };
            // Three steps on all members.
            let reply = session.waiting_at_least(Duration::from_secs(60)).ask(&request)?;
            rotate::renew_passwords(&session.service())?;
            output.reply(&reply, || {
                let mut done =
                    "all members use the new cluster key; machines that only have the old key are \
                     refused"
                        .to_owned();
                for node in without {
                    done += &format!("\ncopy the key file to node '{node}' before you start it");
                }
                done + &crate::setup::join::still_open()
            })
        }
        Key::RotateStep { step, new, file } => rotate::step(*step, new, file, output),
        Key::Node { file } => capture::node_key(file, output),
    }
}

/// Makes a new cluster key.
pub(crate) fn generate_key(path: &Path, output: &mut Output) -> Result<(), Failure> {
    new_key(path)?;
    let shown = path.display();
    output.local(
        &json!({ "reply": "key", "file": path }),
        &format!(
            "{shown} contains a new cluster key; copy the file to the same path on every node"
        ),
    )
}

/// A file with a new cluster key.
pub(crate) fn new_key(path: &Path) -> Result<(), Failure> {
    let mut key = [0; KEY_BYTES];
    getrandom::fill(&mut key)
        .map_err(|e| Failure::new(Exit::Internal, format!("no entropy: {e}"), ""))?;
    let mut text: String = key.iter().map(|b| format!("{b:02x}")).collect();
    text.push('\n');
    write_key(path, &text)
}

/// Makes the file of a cluster key, and never replaces one: of several commands that set a machine up at
/// the same time, one can.
pub(crate) fn write_key(path: &Path, text: &str) -> Result<(), Failure> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path).map_err(
        |e| match e.kind() {
            io::ErrorKind::AlreadyExists => Failure::new(
                Exit::Invalid,
                format!("{} already exists; a key is never overwritten", path.display()),
                "a running cluster needs its key: move the file away only if you are sure",
            ),
            _ => file_failure("create", path, &e),
        },
    )?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    if let Err(e) = written {
        drop(file);
        // Half a key is worse than none; the write error is the one to report.
        let _ = fs::remove_file(path);
        return Err(file_failure("write", path, &e));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_key_is_made_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cluster.key");
        generate_key(&path, &mut Output::new(true)).unwrap();
        let text = fs::read_to_string(&path).unwrap();
        assert_eq!(text.len(), 65);
        assert!(text.trim_end().chars().all(|c| c.is_ascii_hexdigit()));
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);

        let err = generate_key(&path, &mut Output::new(true)).unwrap_err();
        assert_eq!(err.exit, Exit::Invalid);
        assert!(err.what.contains("never overwritten"), "{}", err.what);
        assert_eq!(fs::read_to_string(&path).unwrap(), text);
    }
}
