//! Administrative tasks on a copy: making a file system, growing, verifying, and changing the
//! resync rate. They run while the keeper is idle, and none of them decides which copy is good.

use std::thread::{self, JoinHandle};
use std::time::Duration;

use wolfpack_admin::mirror::{Mirror, Report};
use wolfpack_host::boottime;
use wolfpack_types::Instant;

use super::database::Database;
use super::fill::fill;
use super::tool;
use super::volume::Place;
use crate::device::Link;
use crate::drbd::{Drbd, Status, Traffic};
use crate::keeper::Want;

/// After a chore that has failed.
const AGAIN: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
enum Format {
    #[default]
    NotBegun,
    /// In a thread of its own: its writes freeze if the peer is lost, until the keeper has the record.
    Running(JoinHandle<Result<(), String>>),
    Done,
}

#[derive(Debug, Default)]
pub(super) struct Chores {
    format: Format,
    /// The comparison that was begun, by its number.
    comparing: Option<u32>,
    /// The size of the device when that of its volume was last noted.
    noted_bytes: u64,
    /// The size that gate and file system are growing to, in a thread as the file system is made.
    filling: Option<(u64, JoinHandle<Result<bool, String>>)>,
    not_before: Instant,
}

impl Chores {
    /// While the mirror is blank no resource gets it, and the first copy makes the file system.
    pub(super) fn want(&self, mirror: &Mirror, own: usize) -> Want {
        let good = mirror.standing.good.has(mirror.plan.copies[own].node);
        match self.format {
            Format::NotBegun if own == 0 && good && boottime() >= self.not_before => Want::Waiting,
            Format::Running(_) => Want::Held,
            Format::NotBegun | Format::Done => Want::Nothing,
        }
    }

    pub(super) fn postpone(&mut self, now: Instant) {
        self.not_before = now + AGAIN;
    }

    /// The device is primary for it.
    pub(super) fn format(&mut self, mirror: &Mirror) -> Result<(), String> {
        let kind = mirror.blank.clone().unwrap_or_default();
        let name = mirror.name.clone();
        let device = format!("/dev/drbd{}", mirror.plan.minor);
        let work = move || tool::make_file_system(&kind, &device, &name);
        let running = thread::Builder::new().name("mkfs".into()).spawn(work);
        self.format = Format::Running(running.map_err(|e| e.to_string())?);
        Ok(())
    }

    /// Says that the file system is there, once this copy has stepped down again. Whether it has said so.
    pub(super) fn finish(&self, mirror: &Mirror, status: &Status, database: &Database) -> bool {
        let due = matches!(self.format, Format::Done) && !status.device.primary;
        due && mirror.blank.is_some() && database.formatted(&mirror.name).is_ok()
    }

    /// What goes wrong is the report's trouble until the next attempt.
    pub(super) fn tend(
        &mut self,
        now: Instant,
        (mirror, own): (&Mirror, usize),
        status: &Status,
        report: &mut Report,
        drbd: &Drbd,
        place: &Place,
    ) {
        if now < self.not_before || !status.device.disk.is_attached() {
            return;
        }
        let done = self
            .collect_format()
            .and_then(|()| {
                drbd.keep_rate(status, mirror.plan.rate_bytes).map_err(|e| e.to_string())
            })
            .and_then(|()| self.compare((mirror, own), status, report, drbd))
            .and_then(|()| self.note_size(status, place))
            .and_then(|()| grow((mirror, own), status, report, drbd, place))
            .and_then(|()| self.fill(now, mirror, status, report));
        if done.is_err() {
            self.postpone(now);
        }
        // The trouble of a file system stands while the next attempt runs.
        if done.is_err() || !matches!(self.format, Format::Running(_)) {
            report.trouble = done.err();
        }
    }

    /// DRBD moves the metadata when the device grows. Without a new note, a volume that is enlarged once more and then
    /// attached anew would be searched for them in their first place.
    fn note_size(&mut self, status: &Status, place: &Place) -> Result<(), String> {
        // The move is over before the resynchronisation of the new part begins.
        let moved = status.traffic != Traffic::None || status.device.in_sync();
        if status.bytes != self.noted_bytes && moved {
            place.note_size()?;
            self.noted_bytes = status.bytes;
        }
        Ok(())
    }

    fn fill(
        &mut self,
        now: Instant,
        mirror: &Mirror,
        status: &Status,
        report: &mut Report,
    ) -> Result<(), String> {
        if let Some((bytes, running)) = self.filling.take_if(|(_, running)| running.is_finished()) {
            if running.join().unwrap_or_else(|_| Err("the file system has not grown".into()))? {
                report.filled_bytes = bytes;
            } else {
                self.postpone(now);
            }
            return Ok(());
        }
        let due = mirror
            .unfilled_bytes()
            .filter(|b| (report.filled_bytes + 1..=status.bytes).contains(b));
        if let Some(bytes) = due
            && status.device.in_use
            && self.filling.is_none()
        {
            let minor = mirror.plan.minor;
            let running = thread::Builder::new().name("grow".into()).spawn(move || fill(minor));
            self.filling = Some((bytes, running.map_err(|e| e.to_string())?));
        }
        Ok(())
    }

    fn collect_format(&mut self) -> Result<(), String> {
        match std::mem::take(&mut self.format) {
            Format::Running(running) if running.is_finished() => {
                running
                    .join()
                    .unwrap_or_else(|_| Err("making the file system has failed".into()))?;
                self.format = Format::Done;
            }
            other => self.format = other,
        }
        Ok(())
    }

    /// One that a lost connection has ended begins again.
    fn compare(
        &mut self,
        (mirror, own): (&Mirror, usize),
        status: &Status,
        report: &mut Report,
        drbd: &Drbd,
    ) -> Result<(), String> {
        if own != 0 || status.traffic == Traffic::Comparing {
            return Ok(());
        }
        let begun = self.comparing.take();
        let asked = mirror.plan.comparisons;
        match begun {
            _ if !status.device.in_sync() => {}
            Some(number) => report.compared = number,
            None if report.compared != asked => {
                drbd.compare().map_err(|e| e.to_string())?;
                self.comparing = Some(asked);
            }
            None => {}
        }
        Ok(())
    }
}

/// Each node enlarges its volume; then the primary has DRBD take the room, which moves the metadata on both.
fn grow(
    (mirror, own): (&Mirror, usize),
    status: &Status,
    report: &mut Report,
    drbd: &Drbd,
    place: &Place,
) -> Result<(), String> {
    let wanted = mirror.plan.bytes;
    // A device that has not met its peer has no size yet.
    if status.bytes >= wanted || !status.device.in_sync() || status.traffic != Traffic::None {
        return Ok(());
    }
    if !status.device.primary && !matches!(status.device.link, Link::Up { peer_primary: true, .. })
    {
        return Err("it grows as soon as its resource is online".into());
    }
    if report.room_bytes < wanted {
        place.grow(wanted)?;
        report.room_bytes = wanted;
    }
    let peer = mirror.reports[1 - own].as_ref().map_or(0, |r| r.room_bytes);
    if status.device.primary && peer >= wanted {
        drbd.resize().map_err(|e| e.to_string())?;
    }
    Ok(())
}
