//! Decides whether a copy's connection is encrypted, and has systemd run [its tunnel](crate::tunnel).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};
use std::{fs, io};

use wolfpack_admin::mirror::Report;
use wolfpack_host::{Program, replace_file, units};
use wolfpack_types::VersionRange;

use super::spawn;
use crate::marks::{self, DIRECTORY};
use crate::tunnel::Orders;

/// Between two attempts to start a tunnel that somebody may have stopped.
const AGAIN: Duration = Duration::from_secs(30);
const ENDING: &str = ".tunnel";

/// `level`: the functional level. Below 6 the other node may have a release without tunnels.
pub(super) fn is_encrypted(own: &Report, peer: Option<&Report>, level: u16) -> bool {
    let Some(peer) = peer else { return true };
    let is_switched_off = own.may_be_unencrypted && peer.may_be_unencrypted;
    !is_switched_off && (peer.certificate.is_some() || level >= VersionRange::SIXTH)
}

/// A thread that has the tunnel follow the orders that it is sent. A failover must not wait for systemd.
pub(super) struct Starter {
    orders: Sender<Option<Orders>>,
    is_failing: Arc<AtomicBool>,
    minor: u32,
}

impl Starter {
    pub(super) fn new(minor: u32) -> io::Result<Self> {
        let (orders, inbox) = mpsc::channel();
        let is_failing = Arc::<AtomicBool>::default();
        let shared = Arc::clone(&is_failing);
        spawn("tunnel", move || follow(minor, &inbox, &shared))?;
        Ok(Self { orders, is_failing, minor })
    }

    /// None ends the tunnel. Only while the copies are apart.
    pub(super) fn order(&self, orders: Option<Orders>) {
        // The thread lives as long as this sender.
        let _ = self.orders.send(orders);
    }

    /// It is news only while the copies are apart.
    pub(super) fn trouble(&self) -> Option<String> {
        let unit = unit(self.minor);
        let what = format!(
            "its tunnel does not start, so the copies stay apart: see 'journalctl -u {unit}'"
        );
        self.is_failing.load(Relaxed).then_some(what)
    }
}

fn follow(minor: u32, inbox: &Receiver<Option<Orders>>, is_failing: &AtomicBool) {
    let mut last: Option<(Option<Orders>, Instant)> = None;
    let mut has_failed = false;
    while let Ok(first) = inbox.recv() {
        let orders = inbox.try_iter().last().unwrap_or(first);
        let same_since = last.as_ref().filter(|(former, _)| *former == orders).map(|&(_, at)| at);
        if same_since.is_some_and(|at| at.elapsed() < AGAIN) {
            continue;
        }
        let is_repeated = orders.is_some() && same_since.is_some();
        is_failing.store(is_repeated && !runs(minor), Relaxed);
        let done = match &orders {
            None => stop(minor),
            Some(_) if is_repeated && !has_failed => systemctl("start", minor),
            Some(orders) => restart(minor, orders),
        };
        has_failed =
            done.inspect_err(|why| tracing::warn!("the tunnel of drbd{minor}: {why}")).is_err();
        last = Some((orders, Instant::now()));
    }
}

/// The unit names this file too.
fn file(minor: u32) -> std::path::PathBuf {
    format!("{DIRECTORY}/{minor}{ENDING}").into()
}

fn unit(minor: u32) -> String {
    format!("wolfpack-mirror-tunnel@{minor}.service")
}

/// A tunnel that fails is active for a moment at each of its restarts, so this looks twice.
fn runs(minor: u32) -> bool {
    let process = || units::show(&[&unit(minor)], &["MainPID"]).run().ok();
    let first = process().filter(|shown| shown.trim() != "MainPID=0");
    std::thread::sleep(Duration::from_millis(100));
    first.is_some() && first == process()
}

fn systemctl(verb: &str, minor: u32) -> io::Result<()> {
    let command = Program::isolated("systemctl").args(["--no-block", verb, &unit(minor)]);
    command.run().map(drop).map_err(io::Error::other)
}

fn restart(minor: u32, orders: &Orders) -> io::Result<()> {
    replace_file(&file(minor), &serde_json::to_vec(orders)?, 0o600)?;
    systemctl("restart", minor)
}

pub(super) fn stop(minor: u32) -> io::Result<()> {
    if file(minor).exists() {
        systemctl("stop", minor)?;
    }
    marks::remove(&file(minor))
}

/// The minors that have a tunnel.
pub(super) fn tunnels() -> BTreeSet<u32> {
    let all = fs::read_dir(DIRECTORY).into_iter().flatten().flatten();
    all.filter_map(|file| file.file_name().to_str()?.strip_suffix(ENDING)?.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_both_nodes_or_an_unfinished_upgrade_leave_it_unencrypted() {
        let former = Report::default();
        let usual = Report { certificate: Some("its own".into()), ..Report::default() };
        let off = Report { may_be_unencrypted: true, ..usual.clone() };
        for (own, peer, level, expected) in [
            (&usual, None, 5, true),
            (&usual, Some(&former), 5, false),
            (&usual, Some(&former), 6, true),
            (&usual, Some(&usual), 5, true),
            (&usual, Some(&off), 6, true),
            (&off, Some(&usual), 6, true),
            (&off, Some(&off), 6, false),
        ] {
            assert_eq!(is_encrypted(own, peer, level), expected, "{own:?}, {peer:?}, {level}");
        }
    }
}
