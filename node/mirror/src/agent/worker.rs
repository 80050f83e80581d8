//! The worker thread of one copy: reads the record, inspects the device, asks the keeper for the
//! next step, and executes it.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, SystemTime};

use wolfpack_os::boottime;
use wolfpack_types::config::Config;
use wolfpack_types::mirror::{Good, Mirror, Replica, Report};
use wolfpack_types::{Instant, NodeId, Rules};

use super::chores::Chores;
use super::database::Database;
use super::failure::Failure;
use super::report::{Beside, Reports};
use super::volume::{Place, Snapshot};
use super::{Answerer, load_module};
use crate::device::Disk;
use crate::drbd::{Drbd, Line, Status};
use crate::hold::Answer;
use crate::keeper::{Facts, Keeper, Refusal, Step, Want};
use crate::marks::{self, Mark};

/// Between two looks at a device at rest. The kernel's helper tells at once of what is urgent.
const REST: Duration = Duration::from_millis(250);
/// While something waits or is under way.
const SOON: Duration = Duration::from_millis(20);
/// After a step that has failed.
const AGAIN: Duration = Duration::from_millis(100);
/// After a module or a new volume could not be had.
const SET_UP_AGAIN: Duration = Duration::from_secs(5);

/// What a worker is told.
#[derive(Debug)]
pub(super) enum News {
    /// Its key in the database has changed.
    Record,
    /// Something has happened to its device.
    Device,
    Hold(u64, Answerer),
    Released(u64),
}

pub(super) struct Worker {
    database: Database,
    /// For its times, and the names of nodes.
    config: Config,
    mirror: Mirror,
    /// Of this node's copy in the plan.
    own: usize,
    resource: String,
    keeper: Keeper,
    place: Place,
    failure: Failure,
    reports: Reports,
    reporter: Sender<Report>,
    chores: Chores,
    /// Who holds the mirror, or waits for it and is owed an answer.
    holds: BTreeMap<u64, Option<Answerer>>,
    stale: bool,
    last: Option<Step>,
    complaint: Option<String>,
}

fn wall_s() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs())
}

fn keeper(mirror: &Mirror, own: usize) -> Keeper {
    let [me, peer] = [own, 1 - own].map(|place| mirror.plan.copies[place].node);
    Keeper::new(me, peer, own == 0, Rules::ALL)
}

impl Worker {
    /// `own`: the place of this node's copy in the plan.
    pub(super) fn new(
        database: Database,
        config: Config,
        mirror: Mirror,
        own: usize,
    ) -> std::io::Result<Self> {
        let (name, minor, copy) = (&mirror.name, mirror.plan.minor, &mirror.plan.copies[own]);
        let known = mirror.reports[own].clone().unwrap_or_default();
        Ok(Self {
            resource: marks::resource(name, minor),
            keeper: keeper(&mirror, own),
            place: Place::new(name, minor, copy),
            failure: Failure::of(&config.state_dir, copy.id),
            reports: Reports::new(Report { id: copy.id, trouble: None, ..known }),
            reporter: database.reporter(name, copy.node)?,
            chores: Chores::default(),
            holds: BTreeMap::new(),
            stale: false,
            last: None,
            complaint: None,
            database,
            config,
            mirror,
            own,
        })
    }

    /// Until the sender is dropped. The device stays as it is.
    pub(super) fn run(mut self, news: &Receiver<News>) {
        let mut drbd = None;
        let mut wait = Duration::ZERO;
        loop {
            match news.recv_timeout(wait) {
                Ok(first) => {
                    std::iter::once(first).chain(news.try_iter()).for_each(|n| self.hear(n))
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            self.read();
            wait = match self.set_up(&mut drbd) {
                Ok(Some(drbd)) => self.turn(drbd).unwrap_or_else(|why| {
                    self.complain(&why);
                    AGAIN
                }),
                Ok(None) => REST,
                Err(why) => {
                    self.complain(&why);
                    self.reports.now.trouble = Some(why);
                    self.report(boottime(), None);
                    self.answer(Err(Refusal::Missing));
                    // Not by the news: each report comes back as one.
                    std::thread::sleep(SET_UP_AGAIN);
                    Duration::ZERO
                }
            };
        }
    }

    fn hear(&mut self, news: News) {
        match news {
            News::Record => self.stale = true,
            News::Device => {}
            News::Hold(id, answerer) => {
                // What was confirmed for an earlier request, which may just have been given up, is not for this one.
                self.keeper = keeper(&self.mirror, self.own);
                self.holds.insert(id, Some(answerer));
            }
            News::Released(id) => drop(self.holds.remove(&id)),
        }
    }

    /// What cannot be read stays as it was: every record is made on condition that it is the newest.
    fn read(&mut self) {
        if !self.stale {
            return;
        }
        let ours = |m: &Mirror| m.plan.copies[self.own].id == self.copy().id;
        let Some(mirror) = self.database.one(&self.mirror.name).filter(ours) else { return };
        if mirror.plan.copies != self.mirror.plan.copies {
            self.keeper = keeper(&mirror, self.own);
        }
        (self.mirror, self.stale) = (mirror, false);
    }

    const fn copy(&self) -> &Replica {
        &self.mirror.plan.copies[self.own]
    }

    const fn minor(&self) -> u32 {
        self.mirror.plan.minor
    }

    fn complain(&mut self, why: &str) {
        if self.complaint.as_deref() != Some(why) {
            tracing::warn!(mirror = self.mirror.name, "{why}");
            self.complaint = Some(why.into());
        }
    }

    /// Module and volume. None: the database does not say yet that the volume is made. Until it does, nothing is
    /// written to it, for it could still be made again.
    fn set_up<'a>(&mut self, drbd: &'a mut Option<Drbd>) -> Result<Option<&'a Drbd>, String> {
        if drbd.is_none() {
            load_module()?;
            *drbd = Some(Drbd::new(self.minor()).map_err(|e| e.to_string())?);
        }
        if !self.reports.now.made {
            // It may take long, and a command that waits gives up on a node that has said nothing.
            self.report(boottime(), None);
            let peer = self.mirror.reports[1 - self.own].as_ref().map_or(0, |r| r.bytes);
            let zeroes = self.place.make(self.mirror.plan.bytes.max(peer))?;
            let report = &mut self.reports.now;
            (report.made, report.zeroes, report.trouble) = (true, zeroes, None);
            report.room_bytes = self.mirror.plan.bytes;
            self.report(boottime(), None);
        }
        Ok(drbd.as_ref().filter(|_| self.mirror.reports[self.own].as_ref().is_some_and(|r| r.made)))
    }

    fn line(&self) -> Line<'_> {
        let plan = &self.mirror.plan;
        let [own, peer] = [self.own, 1 - self.own].map(|place| plan.copies[place].address);
        let silence = self.config.times.detect();
        Line { own, peer, secret: &plan.secret, silence, rate_bytes: plan.rate_bytes }
    }

    fn want(&self) -> Want {
        if self.mirror.blank.is_some() {
            self.chores.want(&self.mirror, self.own)
        } else if self.holds.values().any(Option::is_some) {
            Want::Waiting
        } else if self.holds.is_empty() {
            Want::Nothing
        } else {
            Want::Held
        }
    }

    /// One look and one step; how long to wait before the next.
    fn turn(&mut self, drbd: &Drbd) -> Result<Duration, String> {
        let (now, minor) = (boottime(), self.minor());
        let status = drbd.status().map_err(|e| e.to_string())?;
        if let Some(other) = status.as_ref().filter(|s| s.resource != self.resource) {
            let why = format!("/dev/drbd{minor} belongs to DRBD's resource '{}'", other.resource);
            self.reports.now.trouble = Some(why.clone());
            self.report(now, None);
            self.answer(Err(Refusal::Missing));
            return Err(why);
        }
        let facts = Facts {
            standing: self.mirror.standing,
            device: status.as_ref().map(|status| status.device),
            want: self.want(),
            granted: Mark::Granted.is_set(minor),
            failed: self.failure.is_noted(),
            // After the look: it is set before the volume goes, and cleared by this thread alone.
            dropped: Mark::Dropped.is_set(minor),
            zeroes: self.mirror.reports.iter().all(|r| r.as_ref().is_some_and(|r| r.zeroes)),
            wall_s: wall_s(),
        };
        let step = self.keeper.next(now, &facts);
        let repeated = self.last.replace(step) == Some(step);
        if step != Step::Rest {
            self.make(step, drbd, status.as_ref())?;
            if !repeated {
                tracing::info!(mirror = self.mirror.name, "{}", self.words(step));
            }
            self.complaint = None;
            return Ok(if repeated { SOON } else { Duration::ZERO });
        }
        if let Some(status) = &status {
            if self.line().differs_from(status) {
                return drbd.disconnect(status).map(|()| SOON).map_err(|e| e.to_string());
            }
            let (report, mirror) = (&mut self.reports.now, &self.mirror);
            self.chores.tend(now, (mirror, self.own), status, report, drbd, &self.place);
            self.stale |= self.chores.finish(mirror, status, &self.database);
        }
        self.report(now, status.as_ref());
        let changing = facts.device.is_some_and(|d| d.disk == Disk::Changing || d.frozen);
        Ok(if changing || facts.want == Want::Waiting { SOON } else { REST })
    }

    fn report(&mut self, now: Instant, status: Option<&Status>) {
        if status.is_some_and(|s| s.device.peer_disk().is_some()) {
            // One that stays is seen only while the copies are apart again.
            let _ = Mark::Diverged.clear(self.minor());
        }
        let diverged = Mark::Diverged.is_set(self.minor());
        let beside = Beside { failed: self.failure.is_noted(), diverged, wall_s: wall_s() };
        if let Some(report) = self.reports.look(now, status, beside) {
            // The reporter lives as long as this sender.
            let _ = self.reporter.send(report);
        }
    }

    fn make(&mut self, step: Step, drbd: &Drbd, status: Option<&Status>) -> Result<(), String> {
        fn said(done: Result<(), impl ToString>) -> Result<(), String> {
            done.map_err(|e| e.to_string())
        }
        let minor = self.minor();
        let done = match step {
            Step::Rest => Ok(()),
            Step::Up => {
                let done = self.up(drbd);
                self.reports.now.trouble = done.clone().err();
                done
            }
            Step::Down => {
                said(Mark::Dropped.set(minor)).and_then(|()| said(drbd.down(&self.resource)))
            }
            Step::Connect { discard } => {
                if discard {
                    self.snapshot(status);
                }
                said(drbd.connect(&self.resource, &self.line(), discard))
            }
            Step::Disconnect => said(status.map_or(Ok(()), |status| drbd.disconnect(status))),
            Step::Promote { force } => said(drbd.promote(force)),
            Step::Demote => said(drbd.demote()),
            Step::NewGeneration => said(drbd.new_generation(false)),
            Step::Forget => self.forget(drbd),
            Step::SkipSync => said(drbd.new_generation(true)),
            Step::Grant if status.is_some_and(|status| status.device.frozen) => self.thaw(drbd),
            Step::Grant => said(Mark::Granted.set(minor)),
            Step::Revoke => said(Mark::Granted.clear(minor)),
            Step::Resume => said(drbd.resume()),
            Step::MarkFailed => said(self.failure.note()),
            Step::ClearFailed => said(self.failure.clear()),
            Step::Record(new) => {
                self.stale = true;
                let done = self.database.record(&self.mirror.name, &self.mirror.standing, &new);
                done.map(|()| self.keeper.recorded(&new))
            }
            Step::Ready if self.mirror.blank.is_some() => self.chores.format(&self.mirror),
            Step::Ready => {
                self.answer(Ok(()));
                Ok(())
            }
            Step::Refuse(refusal) => {
                self.answer(Err(refusal));
                self.chores.postpone(boottime());
                Ok(())
            }
        };
        done.map_err(|why| format!("not done: {}: {why}", self.words(step)))
    }

    /// Resumes before the helper may answer. If its answer ends the freeze, Linux writes the new generation inside a
    /// read-side section of RCU and warns of it, which is a panic on some machines.
    fn thaw(&self, drbd: &Drbd) -> Result<(), String> {
        drbd.resume().map_err(|e| e.to_string())?;
        Mark::Granted.set(self.minor()).map_err(|e| e.to_string())?;
        // The next step takes the grant back. A helper that misses it only leaves the peer's state unknown to DRBD.
        std::thread::sleep(AGAIN);
        Ok(())
    }

    fn up(&self, drbd: &Drbd) -> Result<(), String> {
        let minor = self.minor();
        Mark::Dropped.set(minor).map_err(|e| e.to_string())?;
        // A resource may be left of an attempt that was interrupted.
        drbd.down(&self.resource).map_err(|e| e.to_string())?;
        let attach = |volume: String| {
            drbd.up(&self.resource, &volume, self.mirror.plan.rate_bytes).map_err(|e| e.to_string())
        };
        let attached = self.place.open().and_then(attach);
        if let Err(why) = self.place.close() {
            tracing::warn!(mirror = self.mirror.name, "{why}");
        }
        attached.and_then(|()| Mark::Dropped.clear(minor).map_err(|e| e.to_string()))
    }

    /// M4. A person has chosen already, so the copy gives way also where there is no snapshot.
    fn snapshot(&mut self, status: Option<&Status>) {
        let peer = self.mirror.reports[1 - self.own].as_ref().map_or(0, |r| r.differing_bytes);
        let changing = peer + status.map_or(0, |status| status.differing_bytes);
        match self.place.snapshot(self.mirror.standing.since_s, changing) {
            Ok(Some(Snapshot { path, lasts: true })) => {
                self.complain(&format!("what this copy gives up is kept in {path}"));
            }
            Ok(Some(Snapshot { path, lasts: false })) => self.complain(&format!(
                "what this copy gives up is kept in {path} only until writes fill it: the volume \
                 group has no room for a whole snapshot, so copy out what you need now"
            )),
            Ok(None) => {}
            Err(why) => self.complain(&format!("no snapshot of what this copy gives up: {why}")),
        }
    }

    /// M4. The kernel has no request for this, so the volume is detached meanwhile.
    fn forget(&mut self, drbd: &Drbd) -> Result<(), String> {
        Mark::Dropped.set(self.minor()).map_err(|e| e.to_string())?;
        drbd.down(&self.resource).map_err(|e| e.to_string())?;
        self.place.forget_generations()
    }

    fn answer(&mut self, outcome: Result<(), Refusal>) {
        let answer = match outcome {
            Ok(()) => Answer::Ready { minor: self.minor() },
            Err(refusal) => Answer::Refused { why: self.why(refusal) },
        };
        for answerer in self.holds.values_mut().filter_map(Option::take) {
            answerer.say(&answer);
        }
        if outcome.is_err() {
            self.holds.clear();
        }
    }

    fn name_of(&self, node: NodeId) -> &str {
        self.config.name_of(node)
    }

    fn why(&self, refusal: Refusal) -> String {
        let (name, peer) = (&self.mirror.name, self.mirror.plan.copies[1 - self.own].node);
        let what = match (refusal, &self.reports.now.trouble) {
            (Refusal::Outdated, _) => {
                format!("is outdated, and needs the one on node '{}'", self.name_of(peer))
            }
            (Refusal::Failed, _) => {
                format!("has failed, and must meet the one on node '{}' first", self.name_of(peer))
            }
            (Refusal::Missing, Some(trouble)) => format!("cannot be used: {trouble}"),
            (Refusal::Missing, None) => "cannot be used".into(),
        };
        format!("this node's copy of mirror '{name}' {what}; see 'wolfpack disk show {name}'")
    }

    /// A step, for the journal.
    fn words(&self, step: Step) -> String {
        match step {
            Step::Record(new) => match new.good {
                Good::Only(node) => {
                    return format!("record that only node '{}' is good", self.name_of(node));
                }
                Good::Both | Good::New => "record that both copies are good",
            },
            Step::Refuse(refusal) => return self.why(refusal),
            Step::Rest => "wait",
            Step::Up => "attach the volume",
            Step::Down => "remove the device",
            Step::Connect { discard: false } => "search for the other copy",
            Step::Connect { discard: true } => "search for the copy that was chosen over this one",
            Step::Disconnect => "disconnect",
            Step::Promote { .. } => "become primary",
            Step::Demote => "become secondary",
            Step::NewGeneration => "begin a new generation",
            Step::Forget => "have this copy overwritten in full: DRBD refuses it the chosen one",
            Step::SkipSync => "skip the first synchronisation: both volumes read as zeroes",
            Step::Grant => "allow writes without the other copy",
            Step::Revoke => "ask the database again at the next loss of the other copy",
            Step::Resume => "resume the frozen device",
            Step::MarkFailed => "note that the volume has failed",
            Step::ClearFailed => "use the volume again",
            Step::Ready => "hand the device over",
        }
        .into()
    }
}
