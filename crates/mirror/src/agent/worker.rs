//! The worker thread of one copy: reads the record, inspects the device, asks the keeper for the
//! next step, and executes it.

mod steps;

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, SystemTime};

use wolfpack_admin::mirror::{Mirror, Replica, Report};
use wolfpack_host::boottime;
use wolfpack_tunnel::tls::Identity;
use wolfpack_types::config::Config;
use wolfpack_types::{Instant, Rules, VersionRange};

use super::beat::Beat;
use super::chores::Chores;
use super::database::Database;
use super::notes::Notes;
use super::report::{Beside, Reports};
use super::volume::Place;
use super::watch::Watch;
use super::{Answerer, encryption, load_module};
use crate::device::Disk;
use crate::drbd::{Counters, Drbd, Line, Status, Traffic};
use crate::keeper::{Facts, Keeper, Refusal, Step, Want};
use crate::marks::{self, Mark};
use crate::tunnel::{End, Orders};

/// Between two looks at a device at rest. The kernel's helper tells at once of what is urgent.
const REST: Duration = Duration::from_millis(250);
/// While something waits or is under way.
const SOON: Duration = Duration::from_millis(20);
/// After a step that has failed.
const AGAIN: Duration = Duration::from_millis(100);
/// After a module or a new volume could not be had.
const SET_UP_AGAIN: Duration = Duration::from_secs(5);
/// How long a worker tries to close its copy in order when the agent stops.
const STOP: Duration = Duration::from_secs(15);

/// What a worker is told.
#[derive(Debug)]
pub(super) enum News {
    /// Its key in the database has changed.
    Record,
    /// Something has happened to its device.
    Device,
    Hold(u64, Answerer),
    Released(u64),
    Stop,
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
    notes: Notes,
    watch: Watch,
    beat: Beat,
    reports: Reports,
    reporter: Sender<Report>,
    chores: Chores,
    identity: Identity,
    tunnel: encryption::Starter,
    /// The functional level. While it is not known, nothing is sent in the clear.
    level: u16,
    /// Who holds the mirror, or waits for it and is owed an answer.
    holds: BTreeMap<u64, Option<Answerer>>,
    stale: bool,
    /// Until when it tries to close its copy, after [`News::Stop`].
    stops_by: Option<Instant>,
    last: Option<Step>,
    complaint: Option<String>,
    alarm: Option<String>,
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
        let name = &mirror.name;
        let minor = mirror.plan.minor;
        let copy = &mirror.plan.copies[own];
        let known = mirror.reports[own].clone().unwrap_or_default();
        let place = Place::new(name, minor, copy);
        let identity = Identity::new().map_err(std::io::Error::other)?;
        let certificate = Some(identity.certificate.clone());
        let report = Report { id: copy.id, trouble: None, silent: false, certificate, ..known };
        Ok(Self {
            identity,
            tunnel: encryption::Starter::new(minor)?,
            level: VersionRange::SIXTH,
            resource: marks::resource(name, minor),
            keeper: keeper(&mirror, own),
            watch: Watch::start(&place)?,
            place,
            notes: Notes::of(&config.state_dir, Mark::Trusted.path(minor), copy.id),
            beat: Beat::new(&config.run_dir, name),
            reports: Reports::new(report),
            reporter: database.reporter(name, copy.node)?,
            chores: Chores::default(),
            holds: BTreeMap::new(),
            stale: true,
            stops_by: None,
            last: None,
            complaint: None,
            alarm: None,
            database,
            config,
            mirror,
            own,
        })
    }

    /// Until [`News::Stop`], or until the sender is dropped, which leaves the device as it is.
    pub(super) fn run(mut self, news: &Receiver<News>) {
        let mut drbd = None;
        let mut wait = Duration::ZERO;
        loop {
            match news.recv_timeout(wait) {
                Ok(first) => {
                    std::iter::once(first).chain(news.try_iter()).for_each(|n| self.hear(n))
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return self.beat.end(),
            }
            if let Some(end) = self.stops_by {
                drbd.iter().for_each(|drbd| self.stop(drbd, end));
                return self.beat.stop();
            }
            self.beat.renew();
            self.read();
            wait = match self.set_up(&mut drbd) {
                Ok(Some(drbd)) => self.turn(drbd).unwrap_or_else(|why| {
                    self.complain(&why);
                    AGAIN
                }),
                Ok(None) => {
                    self.report(boottime(), None);
                    REST
                }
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

    /// Closes the copy, unless it is in use.
    fn stop(&mut self, drbd: &Drbd, end: Instant) {
        self.holds.clear();
        while boottime() < end {
            let wait = self.turn(drbd).unwrap_or_else(|why| {
                self.complain(&why);
                AGAIN
            });
            let done = |status: Option<Status>| status.is_none_or(|s| s.device.in_use);
            if self.last == Some(Step::Rest) && drbd.status().is_ok_and(done) {
                return;
            }
            std::thread::sleep(wait);
        }
    }

    fn hear(&mut self, news: News) {
        match news {
            News::Stop => self.stops_by = Some(boottime() + STOP),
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
        let own = mirror.reports[self.own].as_ref();
        let restored = mirror.standing.reset && mirror.standing != self.mirror.standing;
        if restored || own.is_some_and(|report| report.silent) {
            self.reports.repeat();
        }
        let address = mirror.plan.copies[self.own].address.ip();
        self.reports.now.may_be_unencrypted =
            self.config.unencrypted().values().any(|&ip| ip == address);
        self.level = self.database.service.level().unwrap_or(self.level);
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
    /// written to it, for it could still be made again. A new copy also waits for the sector size of the other.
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
            report.sector_bytes = self.place.sector_bytes();
            self.report(boottime(), None);
        }
        let made = |place: usize| self.mirror.reports[place].as_ref().is_some_and(|r| r.made);
        let compared = self.reports.now.bytes > 0 || made(1 - self.own);
        Ok(drbd.as_ref().filter(|_| made(self.own) && compared))
    }

    /// DRBD ignores the sector size of its peer, so a small write of the other node would fail here.
    fn larger_sectors(&self) -> Option<String> {
        let own = self.reports.now.sector_bytes;
        let peer = self.mirror.reports[1 - self.own].as_ref()?;
        if !(1..own).contains(&peer.sector_bytes) {
            return None;
        }
        let path = self.place.path();
        let peer = peer.sector_bytes;
        Some(format!("{path} has sectors of {own} bytes, and the other copy of {peer}"))
    }

    fn line(&self) -> Line {
        let plan = &self.mirror.plan;
        let [own, peer] = [self.own, 1 - self.own].map(|place| &plan.copies[place]);
        let direct = Line {
            own: own.address,
            peer: peer.address,
            secret: plan.secret.clone(),
            silence: self.config.times.detect(),
            rate_bytes: plan.rate_bytes,
        };
        if !self.is_encrypted() {
            return direct;
        }
        // DRBD does not see the real addresses, and a change of them must still give another line.
        let real = format!("{} {}", plan.copies[0].address, plan.copies[1].address);
        let secret = format!("{}-{:08x}", plan.secret.expose(), crc32c::crc32c(real.as_bytes()));
        let [own, peer] = [own, peer].map(|copy| End::of(copy).inside());
        Line { own, peer, secret: secret.into(), ..direct }
    }

    fn is_encrypted(&self) -> bool {
        let peer = self.mirror.reports[1 - self.own].as_ref();
        encryption::is_encrypted(&self.reports.now, peer, self.level)
    }

    fn orders_for_tunnel(&self) -> Option<Orders> {
        let peer = self.mirror.reports[1 - self.own].as_ref()?;
        let orders = Orders {
            identity: self.identity.clone(),
            own: End::of(self.copy()),
            peer: End::of(&self.mirror.plan.copies[1 - self.own]),
            peers_certificate: peer.certificate.clone()?,
            is_first: self.own == 0,
        };
        self.is_encrypted().then_some(orders)
    }

    fn want(&self) -> Want {
        if self.mirror.blank.is_some() && self.stops_by.is_none() {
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
        let now = boottime();
        let minor = self.minor();
        let status = drbd.status().map_err(|e| e.to_string())?;
        if let Some(other) = status.as_ref().filter(|s| s.resource != self.resource) {
            let why = format!("/dev/drbd{minor} belongs to DRBD's resource '{}'", other.resource);
            self.reports.now.trouble = Some(why.clone());
            self.report(now, None);
            self.answer(Err(Refusal::Missing));
            return Err(why);
        }
        if Counters::of(minor).flush_failed
            && !self.notes.unflushed.is_set()
            && let Err(e) = self.notes.unflushed.set()
        {
            tracing::warn!(mirror = self.mirror.name, "cannot note that a flush has failed: {e}");
        }
        // A new tunnel would end the connection, and so freeze the primary.
        if self.stops_by.is_none() && status.as_ref().is_none_or(|s| s.device.peer_disk().is_none())
        {
            self.tunnel.order(self.orders_for_tunnel());
        }
        let facts = Facts {
            standing: self.mirror.standing,
            device: status.as_ref().map(|status| status.device),
            want: self.want(),
            granted: Mark::Granted.is_set(minor),
            failed: self.notes.failed.is_set(),
            // After the look: it is set before the volume goes, and cleared by this thread alone.
            dropped: Mark::Dropped.is_set(minor),
            in_doubt: self.notes.in_doubt(),
            wait: self.mirror.plan.wait_s.map(Duration::from_secs),
            hangs: self.watch.hangs(),
            peer_hangs: self.mirror.reports[1 - self.own]
                .as_ref()
                .is_some_and(|r| r.hangs && !r.silent),
            flush_failed: self.notes.unflushed.is_set(),
            unverified: self.reports.now.write_cache && !self.notes.verified.holds(),
            comparing: status.as_ref().is_some_and(|status| status.traffic == Traffic::Comparing),
            differs: status.as_ref().is_some_and(|status| status.differing_bytes > 0),
            other_line: status.as_ref().is_some_and(|status| self.line().differs_from(status)),
            stopping: self.stops_by.is_some(),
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
        if facts.stopping {
            return Ok(SOON);
        }
        if let Some(status) = status.as_ref()
            && !facts.hangs
        {
            let report = &mut self.reports.now;
            let mirror = &self.mirror;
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
        let beside = Beside {
            failed: self.notes.failed.is_set(),
            diverged,
            in_doubt: self.notes.in_doubt(),
            hangs: self.watch.hangs(),
            counters: Counters::of(self.minor()),
            wall_s: wall_s(),
        };
        let sectors = if status.is_some() { self.larger_sectors() } else { None };
        let sectors = sectors.map(|why| format!("{why}: smaller writes fail here"));
        self.reports.now.warnings = self.watch.warnings().into_iter().chain(sectors).collect();
        if status.is_some_and(|s| s.device.peer_disk().is_none()) {
            self.reports.now.warnings.extend(self.tunnel.trouble());
        }
        // A node that has given up its lease has only the journal.
        let alarm = self.reports.alarm(beside);
        if let Some(what) = alarm.as_ref()
            && alarm != self.alarm
        {
            tracing::error!(mirror = self.mirror.name, "{what}");
        }
        self.alarm = alarm;
        if let Some(report) = self.reports.look(now, status, beside) {
            // The reporter lives as long as this sender.
            let _ = self.reporter.send(report);
        }
    }
}
