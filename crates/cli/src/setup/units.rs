//! Starts and stops a node's systemd units, and waits until the node is a member.

use std::path::Path;
use std::time::{Duration, Instant};

use wolfpack_admin::api::{ClusterStatus, Reply, Request, ServiceState};
use wolfpack_host::Program;
use wolfpack_types::config::CLUSTER_PORT;

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::{CONFIG, Session};

/// Both have to run.
const UNITS: [&str; 2] = ["wolfpack-guard.service", "wolfpackd.service"];
/// These do not stop with the guard.
const HELPERS: [&str; 3] =
    ["wolfpack-join.service", "wolfpack-login.socket", "wolfpack-validate.socket"];
const START_GUARDS: &str = "/etc/systemd/system/*.d/zz-wolfpack.conf /run/systemd/system/*.d/zz-wolfpack.conf \
    /etc/libvirt/hooks/qemu.d/wolfpack";
/// The members have answered a new node by then.
const FIRST_CONTACT: Duration = Duration::from_secs(4);
const ENDING: Duration = Duration::from_secs(10);
/// The service is asked again so often.
const PAUSE: Duration = Duration::from_millis(300);
/// A service that does not run after this time is asked why.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Longer than the limits of the units themselves.
const SYSTEMD_TIMEOUT: Duration = Duration::from_mins(15);

fn systemctl(arguments: &[&str]) -> Result<(), Failure> {
    let output = Program::new("systemctl").args(arguments).timeout(SYSTEMD_TIMEOUT).output();
    let output = output.map_err(|e| Failure::new(Exit::Internal, e.to_string(), ""))?;
    if output.is_success() {
        return Ok(());
    }
    let why = output.reason();
    let what = format!("'systemctl {}' failed: {why}", arguments.join(" "));
    let advice = "see 'journalctl -u wolfpackd -u wolfpack-guard -n 20'";
    Err(Failure::new(Exit::NotRunning, what, advice))
}

/// Whether this machine was started by systemd and has the units.
pub(crate) fn available() -> Result<(), Failure> {
    if !Path::new("/run/systemd/system").is_dir() {
        let what = "this machine does not run systemd, which the setup needs";
        let advice = "write the configuration manually, then start 'wolfpack-resmon --guard' and \
             'wolfpackd'";
        return Err(Failure::new(Exit::Invalid, what, advice));
    }
    let cat = systemctl(&["cat", "--no-pager", UNITS[0], UNITS[1]]);
    cat.map_err(|_| {
        let what = "the units of Wolfpack are not installed";
        Failure::new(Exit::Invalid, what, "install the package, or copy systemd/*.service")
    })
}

/// Starts them, now and with the machine.
pub(crate) fn start() -> Result<(), Failure> {
    // Of former tries, which may have come to their limit.
    let _ = systemctl(&["reset-failed", UNITS[0], UNITS[1]]);
    systemctl(&["enable", "--quiet", UNITS[0], UNITS[1]])?;
    // Ready means: the store is open and the API answers. What is wrong is in the journal.
    systemctl(&["start", UNITS[0], UNITS[1]])
}

/// Takes [`start`] back.
pub(crate) fn stop() {
    for verb in [&["disable", "--quiet", "--now"][..], &["reset-failed"]] {
        // What does not run any more cannot be stopped.
        let _ = systemctl(&[verb, &UNITS[..]].concat());
    }
}

/// Stops all programs of the node for good, and removes the drop-ins that keep units from starting.
pub(crate) fn retire() -> Result<(), Failure> {
    systemctl(&["disable", "--quiet", "--now", UNITS[0], UNITS[1], "wolfpack-backup.timer"])?;
    systemctl(&[&["stop"], &HELPERS[..]].concat())?;
    // An evicted service has failed, unless systemd has forgotten it already.
    let _ = systemctl(&["reset-failed", UNITS[0], UNITS[1]]);
    let remove = Program::new("sh").args(["-c", &format!("rm -f {START_GUARDS}")]).run();
    remove.map_err(|e| Failure::new(Exit::Internal, e.to_string(), ""))?;
    systemctl(&["daemon-reload"])
}

/// Restarts all programs of the node. Its groups move away first.
pub(crate) fn restart() -> Result<(), Failure> {
    systemctl(&["restart", UNITS[0], UNITS[1]])
}

/// The exit status of a service that does not answer; empty if that is not known.
pub(crate) fn exit_status() -> String {
    let show = |property: &str| {
        let said =
            Program::new("systemctl").args(["show", "--value", "-p", property, UNITS[1]]).run();
        said.unwrap_or_default().trim().to_owned()
    };
    // Its socket closes before its process ends.
    let began = Instant::now();
    while !["0", ""].contains(&show("MainPID").as_str()) && began.elapsed() < ENDING {
        std::thread::sleep(PAUSE);
    }
    show("ExecMainStatus")
}

/// Has machines let in that have a token.
pub(crate) fn open_door() -> Result<(), Failure> {
    systemctl(&["start", "wolfpack-join.service"])
}

/// Waits until the service answers.
pub(crate) fn wait_service(session: &Session) -> Result<(), Failure> {
    let end = Instant::now() + START_TIMEOUT;
    loop {
        match session.ask(&Request::ClusterStatus) {
            Ok(_) => return Ok(()),
            Err(e) if Instant::now() >= end => return Err(e),
            Err(_) => std::thread::sleep(PAUSE),
        }
    }
}

/// Waits until this node is a member, and tells what it waits for meanwhile.
pub(crate) fn wait_member(
    session: &Session,
    output: &mut Output,
    limit: Duration,
) -> Result<Box<ClusterStatus>, Failure> {
    let began = Instant::now();
    let mut told = String::new();
    loop {
        let now = match session.ask(&Request::ClusterStatus) {
            Ok(Reply::Cluster(status)) => {
                if status.state == ServiceState::Member && status.view.is_some() {
                    return Ok(status);
                }
                // Its own words are for who has not made or joined a cluster yet.
                let empty = status.state == ServiceState::Empty;
                let mut peers = status.nodes.iter().filter(|n| n.name != status.node).peekable();
                let is_deaf =
                    peers.peek().is_some() && peers.all(|n| n.paths.iter().all(|path| !path.up));
                match status.waiting_for.filter(|_| !empty) {
                    _ if is_deaf && began.elapsed() > FIRST_CONTACT => {
                        let port = wolfpack_host::load_config(CONFIG.as_ref())
                            .map_or(CLUSTER_PORT, |config| config.port);
                        format!(
                            "any answer of the other nodes: open UDP port {port} in the firewalls, in both directions"
                        )
                    }
                    waits => waits.unwrap_or_else(|| "the cluster to admit this node".into()),
                }
            }
            Ok(_) => "a valid answer".into(),
            Err(e) => format!("the service ({})", e.what),
        };
        if now != told {
            output.progress(&format!("  waiting for {now}"));
            told = now;
        }
        if began.elapsed() >= limit {
            let what = format!(
                "this node is not a member after {} s: it is waiting for {told}",
                limit.as_secs()
            );
            let advice = "it keeps trying; see 'wolfpack status' and 'wolfpack events'";
            return Err(Failure::new(Exit::Failed, what, advice));
        }
        std::thread::sleep(PAUSE);
    }
}
