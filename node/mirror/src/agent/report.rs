//! Builds a node's status report for its copy, and limits how often it is sent. Pure.

use std::time::Duration;

use wolfpack_types::Instant;
use wolfpack_types::mirror::{CopyState, Report};

use crate::device::Disk;
use crate::drbd::{Status, Traffic};

/// Between two reports that differ in their amounts only: each is an update of the database.
const PROGRESS: Duration = Duration::from_secs(10);
const APART: Duration = Duration::from_secs(60);

/// What is known beside the device.
#[derive(Clone, Copy, Debug)]
pub(super) struct Beside {
    pub(super) failed: bool,
    pub(super) diverged: bool,
    pub(super) wall_s: u64,
}

#[derive(Debug)]
pub(super) struct Reports {
    /// As it is now.
    pub(super) now: Report,
    said: Option<(Instant, Report)>,
    written: Option<u64>,
}

impl Reports {
    pub(super) const fn new(now: Report) -> Self {
        Self { now, said: None, written: None }
    }

    /// Takes a look in; the report, if it is worth saying.
    pub(super) fn look(
        &mut self,
        now: Instant,
        status: Option<&Status>,
        beside: Beside,
    ) -> Option<Report> {
        let report = &mut self.now;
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
        let moving = matches!(report.state, CopyState::Sending | CopyState::Receiving);
        if let Some((when, said)) = &self.said {
            let amounts = |r: &Report| Report {
                differing_bytes: 0,
                bytes_per_s: 0,
                written_s: r.written_s.map(|_| 0),
                ..r.clone()
            };
            let spent = now.since(*when);
            let patience = if moving { PROGRESS } else { APART };
            if said == report || (amounts(said) == amounts(report) && spent < patience) {
                return None;
            }
            let copied = said.differing_bytes.saturating_sub(report.differing_bytes);
            report.bytes_per_s = if moving { copied / spent.as_secs().max(1) } else { 0 };
        }
        self.said = Some((now, report.clone()));
        Some(report.clone())
    }
}

fn state(status: Option<&Status>, beside: Beside, trouble: bool) -> CopyState {
    match status.map(|s| (s.traffic, s.device)) {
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

    const BESIDE: Beside = Beside { failed: false, diverged: false, wall_s: 0 };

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
        };
        Status { traffic: Traffic::Sending, differing_bytes, ..Status::of(device) }
    }

    #[test]
    fn progress_is_said_seldom_with_its_speed_and_a_failure_at_once() {
        let at = |s| Instant::ZERO + Duration::from_secs(s);
        let mut reports = Reports::new(Report::default());
        assert_eq!(
            reports.look(at(0), Some(&sending(9000)), BESIDE).unwrap().state,
            CopyState::Sending
        );
        assert_eq!(reports.look(at(9), Some(&sending(5000)), BESIDE), None);
        let later = reports.look(at(10), Some(&sending(4000)), BESIDE).unwrap();
        assert_eq!((later.differing_bytes, later.bytes_per_s), (4000, 500));
        let failed = reports.look(at(11), None, Beside { failed: true, ..BESIDE }).unwrap();
        assert_eq!((failed.state, failed.bytes_per_s), (CopyState::Failed, 0));
        assert_eq!(reports.look(at(900), None, Beside { failed: true, ..BESIDE }), None);
    }
}
