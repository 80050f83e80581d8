//! `wolfpack-api` on a node of a lab, as its unit runs it.

use std::net::TcpStream;

use anyhow::{Context, Result};
use serde_json::Value;
use wolfpack_admin::access::API_PORT;

use crate::clock::wait_for;
use crate::lab::{Lab, TIMEOUT};
use crate::process::Background;

/// Ends when it is dropped.
#[derive(Debug)]
pub struct Api(Background);

impl Api {
    /// Starts it. It listens once the API is enabled.
    ///
    /// # Errors
    /// The node is off, or the program is not built.
    pub fn start(lab: &Lab, node: &str) -> Result<Self> {
        let program = lab.binaries.cli.with_file_name("wolfpack-api");
        let node = lab.node(node);
        let mut command = node.netns()?.command(program)?;
        command.arg("--socket").arg(node.socket()).env("MALLOC_ARENA_MAX", "1");
        Background::start(&mut command, &node.dir().join("api.log")).map(Self)
    }

    /// Its process.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.0.id()
    }
}

/// A role that needs neither a package nor a unit.
const SLEEPER: &str = r#"about = "A program that sleeps"
[parameter]
greeting = { about = "What it prints first" }
[resource.server]
type = "generic-application"
depends_on = ["address"]
command = "/bin/sh -c 'echo ${greeting}; exec sleep 100000'"
"#;

/// Knows no unit, and accepts every command. The lab's nodes have no systemd, and a job must not reach
/// the host's.
const SYSTEMCTL: &str = r#"#!/bin/sh
[ "$1 $2" = "show -pId" ] || exit 0
for word; do
    case $word in
        show | -* | *"*"*) ;;
        *) printf 'Id=%s\nLoadState=not-found\nActiveState=inactive\n\n' "$word" ;;
    esac
done
"#;

/// Lays the directory `$0` over `/usr`, with the role files of `$1`, the role `$2` and the `systemctl` `$3`.
const INSTALLED: &str = r#"mkdir -p "$0/share/wolfpack" "$0/bin"; cp -r "$1" "$0/share/wolfpack"
printf %s "$2" > "$0/share/wolfpack/roles/sleeper.toml"
printf %s "$3" > "$0/bin/systemctl"; chmod +x "$0/bin/systemctl"
mount -t overlay -o "lowerdir=$0:/usr" overlay /usr; shift 3; exec "$@""#;

/// Starts the API, the jobs and the notifier on every node, with the role files and `sleeper`.
///
/// # Errors
/// A node is off.
pub fn start_all(lab: &Lab) -> Result<Vec<Background>> {
    let mut running = Vec::new();
    for node in &lab.nodes {
        for name in ["api", "jobs", "notify"] {
            let mut command = node.netns()?.command("unshare")?;
            command
                .args(["-m", "sh", "-ec", INSTALLED])
                .arg(node.dir().join(format!("{name}.usr")));
            command.args([
                concat!(env!("CARGO_MANIFEST_DIR"), "/../../../roles"),
                SLEEPER,
                SYSTEMCTL,
            ]);
            command.arg(lab.binaries.directory().join(format!("wolfpack-{name}")));
            command.arg("--socket").arg(node.socket());
            running.push(Background::start(&mut command, &node.dir().join(format!("{name}.log")))?);
        }
    }
    Ok(running)
}

/// The link of `wolfpack console`, as soon as that node listens.
///
/// # Errors
/// The API is off there.
pub fn console_link(lab: &Lab, node: &str) -> Result<String> {
    let listens = || TcpStream::connect(("127.0.0.1", API_PORT)).map_err(|e| e.to_string());
    let wait = move || wait_for("the API to listen", TIMEOUT, listens);
    lab.node(node).netns()?.thread("lab-api", wait)?.join().expect("it does not panic")??;
    let said: Value = serde_json::from_str(&lab.wolfpack(node, &["--json", "console"])?)?;
    Ok(said["link"].as_str().context("no link")?.to_owned())
}
