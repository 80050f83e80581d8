//! Builds a node's status report for its copy, and limits how often it is sent. Pure.

use std::time::Duration;

use wolfpack_admin::mirror::{CopyState, Report};
use wolfpack_types::Instant;

use super::watch::HANGS_AFTER;
use crate::device::Disk;
use crate::drbd::{Counters, Status, Traffic};

/// Between two reports that differ in their amounts only: each is an update of the database.
const PROGRESS: Duration = Duration::from_secs(10);
const APART: Duration = Duration::from_secs(60);

/// What is known beside the device.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Beside {
    pub(super) failed: bool,
    pub(super) diverged: bool,
    pub(super) in_doubt: bool,
    pub(super) hangs: bool,
    pub(super) counters: Counters,
    pub(super) wall_s: u64,
}

#[derive(Debug)]
pub(super) struct Reports {
    /// As it is now.
    pub(super) now: Report,
    said: Option<(Instant, Report)>,
    written: Option<u64>,
    /// Since when a request is open that neither volume nor peer has.
    unattended_since: Option<Instant>,
    has_lost_flush: bool,
}

impl Reports {
    pub(super) const fn new(now: Report) -> Self {
        Self { now, said: None, written: None, unattended_since: None, has_lost_flush: false }
    }

    /// The database has another report than the one that was said.
    pub(super) fn repeat(&mut self) {
        self.said = None;
    }

    /// M9: notices a flush that DRBD will never complete.
    fn look_for_lost_flush(&mut self, now: Instant, status: Option<&Status>, counters: Counters) {
        let open = counters.open > 0 && status.is_some_and(|s| !s.device.frozen);
        let unattended = open && counters.at_volume == 0 && counters.at_peer == 0;
        self.unattended_since = unattended.then(|| self.unattended_since.unwrap_or(now));
        let long = self.unattended_since.is_some_and(|since| now.since(since) >= HANGS_AFTER);
        self.has_lost_flush = open && (long || self.has_lost_flush);
    }

    /// What is wrong with the device, whatever else is.
    pub(super) fn alarm(&self, beside: Beside) -> Option<String> {
        if beside.hangs {
            Some(format!("its volume has answered no read for {} s", HANGS_AFTER.as_secs()))
        } else if self.has_lost_flush {
            Some("the kernel's DRBD has lost a flush while it was frozen: reboot this node".into())
        } else if beside.counters.flush_failed && self.now.whole {
            Some(
                "a flush of its volume has failed, so it may lack writes: see the kernel log"
                    .into(),
            )
        } else {
            None
        }
    }

    /// Takes a look in; the report, if it is worth saying.
    pub(super) fn look(
        &mut self,
        now: Instant,
        status: Option<&Status>,
        beside: Beside,
    ) -> Option<Report> {
        self.look_for_lost_flush(now, status, beside.counters);
        let report = &mut self.now;
        report.hangs = beside.hangs;
        report.in_doubt = beside.in_doubt && status.is_some_and(|s| s.device.disk.can_serve());
        report.state = state(status, beside, report.trouble.is_some());
        report.primary = status.is_some_and(|s| s.device.primary);
        report.comparing = status.is_some_and(|s| s.traffic == Traffic::Comparing);
        if let Some(status) = status.filter(|s| s.device.disk.is_attached()) {
            report.whole = status.device.disk != Disk::Inconsistent;
            (report.bytes, report.differing_bytes) = (status.bytes, status.differing_bytes);
            let wrote = self.written.replace(status.written).is_some_and(|w| w != status.written);
            if status.device.in_sync() {
                report.written_s = None;
            } else if wrote && report.primary {
                report.written_s = Some(beside.wall_s);
            }
        }
        let trouble = self.alarm(beside).or_else(|| self.now.trouble.clone());
        let report = &mut Report { trouble, ..self.now.clone() };
        let moving = matches!(report.state, CopyState::Sending | CopyState::Receiving);
        if let Some((when, said)) = &self.said {
            let amounts = |r: &Report| Report {
                differing_bytes: 0,
                bytes_per_s: 0,
                written_s: r.written_s.map(|_| 0),
                ..r.clone()
            };
            let spent = now.since(*when);
            let timeout = if moving { PROGRESS } else { APART };
            if said == report || (amounts(said) == amounts(report) && spent < timeout) {
                return None;
            }
            let copied = said.differing_bytes.saturating_sub(report.differing_bytes);
            report.bytes_per_s = if moving { copied / spent.as_secs().max(1) } else { 0 };
        }
        self.now.bytes_per_s = report.bytes_per_s;
        self.said = Some((now, report.clone()));
        Some(report.clone())
    }
}

fn state(status: Option<&Status>, beside: Beside, trouble: bool) -> CopyState {
    match status.map(|s| (s.traffic, s.device)) {
        _ if beside.hangs => CopyState::Failed,
        Some((Traffic::Receiving, _)) => CopyState::Receiving,
        _ if beside.failed => CopyState::Failed,
        None if trouble => CopyState::Missing,
        None => CopyState::Starting,
        Some((Traffic::Sending, _)) => CopyState::Sending,
        Some((_, device)) if device.in_sync() => CopyState::InSync,
        Some(_) if beside.diverged => CopyState::Diverged,
        Some(_) => CopyState::Alone,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device::{Device, Link};

    fn at(s: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(s)
    }

    fn sending(differing_bytes: u64) -> Status {
        let link = Link::Up { peer_primary: false, peer_disk: Disk::Inconsistent };
        let device = Device {
            primary: true,
            disk: Disk::UpToDate,
            link,
            frozen: false,
            in_use: true,
            has_generation: true,
            own_generation: true,
            sealed: true,
        };
        Status { traffic: Traffic::Sending, differing_bytes, ..Status::of(device) }
    }

    #[test]
    fn progress_is_said_seldom_with_its_speed_and_a_failure_at_once() {
        let mut reports = Reports::new(Report::default());
        assert_eq!(
            reports.look(at(0), Some(&sending(9000)), Beside::default()).unwrap().state,
            CopyState::Sending
        );
        assert_eq!(reports.look(at(9), Some(&sending(5000)), Beside::default()), None);
        let later = reports.look(at(10), Some(&sending(4000)), Beside::default()).unwrap();
        assert_eq!((later.differing_bytes, later.bytes_per_s), (4000, 500));
        let failed =
            reports.look(at(11), None, Beside { failed: true, ..Beside::default() }).unwrap();
        assert_eq!((failed.state, failed.bytes_per_s), (CopyState::Failed, 0));
        assert_eq!(reports.look(at(900), None, Beside { failed: true, ..Beside::default() }), None);
    }

    #[test]
    fn a_request_that_stays_open_without_waiting_for_anything_asks_for_a_reboot() {
        let mut reports = Reports::new(Report::default());
        let mut trouble = |s, open, at_volume| {
            let counters = Counters { open, at_volume, ..Counters::default() };
            let beside = Beside { counters, ..Beside::default() };
            reports.look(at(s), Some(&sending(0)), beside);
            reports.alarm(beside).unwrap_or_default()
        };
        assert_eq!([trouble(0, 1, 1), trouble(20, 1, 0), trouble(29, 1, 0)], ["", "", ""]);
        assert!(trouble(30, 1, 0).ends_with("reboot this node"));
        assert!(trouble(31, 2, 1).ends_with("reboot this node"));
        assert_eq!(trouble(32, 0, 0), "");
    }
}
