//! The thread of one group: reads this node's files, offers them, and follows the owner.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, bail, ensure};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use wolfpack_admin::files::{Report, Restoration, Restore};
use wolfpack_admin::rehearsal::Drift;
use wolfpack_client::Service;
use wolfpack_host::lock;

use crate::assignment::{Assignment, Peer};
use crate::findings::{self, Activity};
use crate::gate::{ClusterGate, Refused};
use crate::manifest::{Mark, Name, State};
use crate::reload::reload;
use crate::replica::{Occasion, Replica, Staged, Switched};
use crate::scanner::{REST, Role};
use crate::schedules::View;
use crate::server::Server;
use crate::store::Store;
use crate::wire::Source;

/// Files that change during their copy fail the first attempt, which is no news.
const ATTEMPTS: u32 = 3;
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// No watch reports a mount.
const MOUNTS_PERIOD: Duration = Duration::from_secs(4);
/// A switchover follows its copy within this time, and needs the idle node to be current then. So an
/// owner whose files never rest announces no further state for so long, and at most for the maximum.
const SWITCHOVER: Duration = Duration::from_secs(6);
const SWITCHOVER_MAX: Duration = Duration::from_mins(1);
/// For so long `status` names a stray change that was taken back, and `files sync --from` gets it.
const UNDONE: Duration = Duration::from_hours(1);
/// A scan finds a package's last change within this time.
const AFTER_PACKAGES: Duration = Duration::from_secs(5);
const UNREAD_MAX: usize = 20;

/// What the threads of all groups use.
pub(crate) struct Surroundings {
    pub(crate) store: Store,
    pub(crate) state_dir: PathBuf,
    pub(crate) server: Arc<Server>,
    pub(crate) service: Service,
    /// Has the daemon publish the outcomes.
    pub(crate) wake: Box<dyn Fn() + Send + Sync>,
}

impl Surroundings {
    fn connect(&self, id: &str, assignment: &Assignment, peer: &Peer) -> Result<Source> {
        let stream = self.server.connect(&peer.name, &peer.addresses);
        let opened = stream.and_then(|stream| Source::open(stream, id, assignment.is_first_format));
        opened.with_context(|| format!("node '{}' gives none", peer.name))
    }
}

#[derive(Clone, Default)]
pub(crate) struct Outcome {
    /// The node that was the owner then.
    pub(crate) owner: String,
    /// The owner's state of which this node has every change.
    pub(crate) has: Option<String>,
    pub(crate) report: Report,
}

pub(crate) struct Shared {
    pub(crate) assignment: Assignment,
    pub(crate) outcome: Option<Outcome>,
    /// Since when there is a change, or may be one, that the outcome lacks.
    pub(crate) busy_since: Option<Instant>,
}

/// Dropping it ends the thread.
pub(crate) struct Handle {
    pub(crate) shared: Arc<Mutex<Shared>>,
    pub(crate) thread: thread::JoinHandle<()>,
    bell: UnixStream,
}

impl Handle {
    pub(crate) fn start(
        around: &Arc<Surroundings>,
        id: &str,
        assignment: Assignment,
    ) -> Result<Self> {
        // The last start of this program may have ended between a copy and its reload.
        let must_reload = !assignment.is_owner();
        let shared = Arc::new(Mutex::new(Shared { assignment, outcome: None, busy_since: None }));
        let (bell, rung) = UnixStream::pair()?;
        bell.set_nonblocking(true)?;
        rung.set_nonblocking(true)?;
        let worker = Worker {
            around: Arc::clone(around),
            id: id.into(),
            shared: Arc::clone(&shared),
            replica: None,
            outcome: Outcome::default(),
            activity: Activity::default(),
            must_reload,
            lacks_room: false,
            named: None,
            missed: BTreeSet::new(),
            undone_at: None,
            changed_at: [None; 2],
            switchover: None,
        };
        let thread = thread::Builder::new().spawn(move || worker.run(&rung))?;
        Ok(Self { shared, thread, bell })
    }

    pub(crate) fn assign(&self, assignment: Assignment) {
        let mut shared = lock(&self.shared);
        if shared.assignment != assignment {
            shared.assignment = assignment;
            // A full socket wakes the thread already.
            let _ = (&self.bell).write(&[0]);
        }
    }
}

struct Worker {
    around: Arc<Surroundings>,
    id: String,
    shared: Arc<Mutex<Shared>>,
    replica: Option<Replica>,
    outcome: Outcome,
    activity: Activity,
    /// The instances have not loaded the last copy yet.
    must_reload: bool,
    /// The history has no room, which no event ends.
    lacks_room: bool,
    /// The state that the report names, and whether it does so as 0.4.0 did.
    named: Option<(State, bool)>,
    /// The files that the owner has not delivered in the last copy.
    missed: BTreeSet<Name>,
    /// When a copy has last taken a stray change back.
    undone_at: Option<Instant>,
    /// The last two times at which the owner has found changes.
    changed_at: [Option<Instant>; 2],
    /// When the owner has answered the last request, and when a node has last been copying for it.
    switchover: Option<(Instant, Instant)>,
}

/// dpkg has this file while it runs.
fn are_packages_changing() -> bool {
    let written = fs::metadata("/var/lib/dpkg/status").and_then(|about| about.modified());
    Path::new("/var/lib/dpkg/updates/tmp.i").exists()
        || written.is_ok_and(|at| at.elapsed().is_ok_and(|age| age < AFTER_PACKAGES))
}

impl Worker {
    fn run(mut self, bell: &UnixStream) {
        let mut failures = 0;
        let mut asked = None;
        loop {
            let assignment = {
                let mut shared = lock(&self.shared);
                shared.busy_since.get_or_insert_with(Instant::now);
                shared.assignment.clone()
            };
            if assignment.asked.is_some() && assignment.asked != asked {
                asked = assignment.asked;
                failures = 0;
                if let Some(replica) = self.replica.as_mut()
                    && assignment.is_owner()
                {
                    replica.scanner.hurry();
                }
            }
            let began = Instant::now();
            let result = self.round(&assignment, failures > 0);
            if result.is_err() {
                self.outcome.has = None;
            }
            failures = match &result {
                Ok(_) => 0,
                Err(e) if e.is::<Refused>() => failures.max(ATTEMPTS) + 1,
                Err(_) => failures + 1,
            };
            if failures == 0 || failures >= ATTEMPTS && assignment.asked.is_some() {
                self.conclude(&assignment, result);
            }
            let pause = (RETRY_MIN * 2_u32.pow(failures.min(8))).min(RETRY_MAX);
            let cost = if failures > ATTEMPTS { began.elapsed() * 10 } else { Duration::ZERO };
            let retry =
                if failures == 0 { self.next_look(&assignment) } else { Some(pause.max(cost)) };
            if !self.wait(bell, retry.map(|pause| Instant::now() + pause), failures > 0) {
                lock(&self.around.server.offers).remove(&self.id);
                return;
            }
        }
    }

    /// After how long a round is due though nothing changes.
    fn next_look(&self, assignment: &Assignment) -> Option<Duration> {
        let Outcome { has, report, .. } = &self.outcome;
        if assignment.is_owner() && has.as_ref() != Some(&report.state) {
            Some(SWITCHOVER / 6)
        } else if !assignment.is_owner() && self.replica.as_ref()?.must_compare {
            Some(REST / 4)
        } else if self.must_reload || self.lacks_room || self.undone_at.is_some() {
            Some(RETRY_MAX)
        } else {
            None
        }
    }

    fn conclude(&mut self, assignment: &Assignment, result: Result<Vec<Drift>>) {
        let findings = result.unwrap_or_else(|e| vec![assignment.stale(&format!("{e:#}"))]);
        for finding in findings.iter().filter(|new| !self.outcome.report.findings.contains(new)) {
            eprintln!("group '{}': {}", assignment.group, finding.what);
        }
        self.outcome.owner.clone_from(&assignment.owner.name);
        self.outcome.report.findings = findings;
        self.outcome.report.answers = assignment.asked.or(self.outcome.report.answers);
        let mut shared = lock(&self.shared);
        shared.outcome = Some(self.outcome.clone());
        // Waiting for the owner's answer is a part of the copy.
        shared.busy_since.take_if(|_| assignment.asked.is_some());
        (self.around.wake)();
    }

    /// Waits for a new assignment, or the time for a retry or a scan. After a failure, only a change of
    /// files makes a scan due. False: the group has no list any more.
    fn wait(
        &mut self,
        mut bell: &UnixStream,
        retry: Option<Instant>,
        mut is_failing: bool,
    ) -> bool {
        loop {
            let scan = self.replica.as_ref().map(|replica| replica.scanner.next_scan());
            let until = match (retry, scan) {
                (Some(retry), Some(scan)) if !is_failing => retry.min(scan),
                _ => retry.or(scan).unwrap_or_else(Instant::now),
            };
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return true;
            }
            let watch = self.replica.iter().map(|replica| replica.scanner.watch.as_fd());
            let all = watch.chain([bell.as_fd()]).map(|fd| PollFd::new(fd, PollFlags::POLLIN));
            let left = (left + Duration::from_millis(1)).min(MOUNTS_PERIOD);
            // An interruption only repeats the loop.
            let _ = poll(&mut Vec::from_iter(all), left.try_into().unwrap_or(PollTimeout::MAX));
            match bell.read(&mut [0; 256]) {
                Err(e) if e.kind() == ErrorKind::WouldBlock => {}
                rung => return rung.is_ok_and(|length| length > 0),
            }
            is_failing &=
                !self.replica.as_mut().is_some_and(|replica| replica.scanner.has_events());
            // Events of a busy log come in batches then.
            thread::sleep(Duration::from_millis(50));
        }
    }

    fn round(&mut self, assignment: &Assignment, is_repeated: bool) -> Result<Vec<Drift>> {
        let is_asked =
            assignment.asked.is_some() && assignment.asked != self.outcome.report.answers;
        let edited = self.refresh(assignment)?;
        let mut findings = if assignment.is_owner() {
            self.lead(assignment, is_asked, edited)?
        } else {
            self.follow(assignment, is_asked, is_repeated)?
        };
        findings.extend(self.reload(assignment));
        let manifest = self.replica()?.manifest();
        findings.extend(assignment.unread(&manifest.read().head));
        self.lacks_room = !self.around.store.kept.has_room(0)?;
        if self.lacks_room {
            findings.push(assignment.without_history(&self.around.state_dir));
        }
        Ok(findings)
    }

    /// Brings manifest, offer and report up to date. Returns the paths that were edited.
    fn refresh(&mut self, assignment: &Assignment) -> Result<Vec<Name>> {
        let Assignment { group, scope, .. } = assignment;
        let replica = match self.replica.take().filter(|replica| replica.served.group == *group) {
            Some(replica) => replica,
            None => Replica::open(self.around.store.clone(), &self.id, group, scope)?,
        };
        let replica = self.replica.insert(replica);
        let role = if assignment.is_owner() {
            Role::Owner
        } else if assignment.is_paused || are_packages_changing() {
            Role::Serviced
        } else {
            Role::Idle
        };
        let edited = replica.refresh(scope, role);
        let offer = edited.as_ref().map(|_| Arc::clone(&replica.served));
        lock(&self.around.server.offers)
            .insert(self.id.clone(), offer.map_err(|e| format!("{e:#}")));
        let manifest = replica.served.manifest.read();
        let report = &mut self.outcome.report;
        let named = Some((manifest.state(), assignment.is_first_format));
        if std::mem::replace(&mut self.named, named) != named {
            report.state = if assignment.is_first_format {
                manifest.digest(true)
            } else {
                format!("{:032x}", manifest.state())
            };
        }
        report.files = manifest.entries().len() as u64;
        report.bytes = manifest.bytes();
        let head = &manifest.head;
        let missing = scope.roots.iter().filter(|root| manifest.get(root).is_none());
        let is_absent = |root: &&PathBuf| scope.covers(root) && head.unread_at(root).is_none();
        report.missing = missing.filter(is_absent).cloned().collect();
        let unread = scope.roots.iter().filter(|root| head.unread.contains_key(&***root));
        report.unread = unread.take(UNREAD_MAX).cloned().collect();
        report.mounts = head.mounts.iter().map(|point| point.to_path_buf()).collect();
        report.is_polled = replica.scanner.watch.is_incomplete;
        edited
    }

    fn replica(&mut self) -> Result<&mut Replica> {
        self.replica.as_mut().context("the files were not read")
    }

    /// The owner's round.
    fn lead(
        &mut self,
        assignment: &Assignment,
        is_asked: bool,
        mut edited: Vec<Name>,
    ) -> Result<Vec<Drift>> {
        self.forget_undone()?;
        if let Some((choice, keep)) = assignment.choice.as_ref()
            && is_asked
        {
            match choice.restore {
                Some(restore) if keep.name == assignment.node => {
                    let mut restoration = Restoration::default();
                    let done = self.restore(assignment, restore, &mut restoration);
                    restoration.failure = done.err().map(|e| format!("{:.600}", format!("{e:#}")));
                    self.outcome.report.restoration = Some(restoration);
                    self.replica()?.stage.clear()?;
                }
                None if keep.name != assignment.node => self.take(assignment, keep)?,
                _ => {}
            }
        } else if is_asked {
            self.outcome.report.restoration = None;
        }
        let now = Instant::now();
        if !edited.is_empty() {
            self.changed_at = [self.changed_at[1], Some(now)];
        }
        if is_asked {
            self.switchover = Some((now, now));
        } else if let Some((_, copying)) = self.switchover.as_mut()
            && assignment.is_awaited
        {
            *copying = now;
        }
        let is_restless = self.changed_at[0].is_some_and(|at| now - at < REST);
        let may_switch = self.switchover.is_some_and(|(asked, copying)| {
            now - copying < SWITCHOVER && now - asked < SWITCHOVER_MAX
        });
        if is_asked || !is_restless || !may_switch || self.outcome.has.is_none() {
            self.outcome.has = Some(self.outcome.report.state.clone());
        }
        self.activity.retain(|path| assignment.scope.covers(path));
        edited.extend(self.replica()?.scanner.watch.unfinished.keys().map(Name::new));
        let busy = self.activity.note(&edited, now);
        Ok(Vec::from_iter(busy.map(|directory| assignment.data(directory))))
    }

    /// An idle node's round.
    fn follow(
        &mut self,
        assignment: &Assignment,
        is_asked: bool,
        is_repeated: bool,
    ) -> Result<Vec<Drift>> {
        self.activity = Activity::default();
        self.switchover = None;
        self.outcome.report.restoration = None;
        let choice = assignment.choice.as_ref().map(|(choice, _)| choice);
        let choice = choice.filter(|choice| is_asked && choice.restore.is_none());
        let is_overruled = choice.is_some_and(|choice| choice.keep == assignment.owner.name);
        let Self { around, id, outcome, replica: Some(replica), .. } = self else {
            bail!("the files were not read")
        };
        let manifest = replica.manifest();
        let mut findings = Vec::new();
        if assignment.newest.as_ref() == Some(&outcome.report.state)
            && manifest.read().head.marks.values().all(|mark| *mark == Mark::Busy)
        {
            replica.must_compare = false;
        } else if replica.must_compare
            || is_overruled
            || outcome.has.is_none()
            || outcome.has != assignment.newest
        {
            let around = Arc::clone(around);
            let mut owner = around.connect(id, assignment, &assignment.owner)?;
            let mut gate = ClusterGate::new(&around, assignment);
            let undone = lock(&replica.served.undone).clone();
            let occasion = Occasion { is_asked, is_overruled, is_repeated };
            let switched = replica.follow(&mut owner, occasion, &mut gate)?;
            let lately = lock(&replica.served.undone).clone();
            if lately.is_empty() {
                self.forget_undone()?;
            } else if lately != undone {
                let words = assignment.undone(&lately, switched.backup.as_deref());
                eprintln!("group '{}': {words}", assignment.group);
                self.outcome.report.undone = Some(words);
                self.undone_at = Some(Instant::now());
            }
            findings.extend(
                self.missed.intersection(&switched.missed).next().map(|n| assignment.missed(n)),
            );
            self.missed.clone_from(&switched.missed);
            self.note(assignment, &switched, gate)?;
        }
        if choice.is_some() || self.undone_at.is_some_and(|at| at.elapsed() > UNDONE) {
            self.forget_undone()?;
        }
        self.outcome.has.clone_from(&assignment.newest);
        let scanner = &self.replica()?.scanner;
        findings.extend(assignment.conflict(&manifest.read()));
        findings.extend(assignment.hidden(&manifest.read().head));
        let busy = manifest.read().head.marked(Mark::Busy).cloned().collect::<Vec<Name>>();
        let busy = busy.iter().find(|name| scanner.is_under_way(name, Mark::Busy));
        findings.extend(busy.map(|name| assignment.written_here(name)));
        // It came before the list did, or with an earlier release.
        let view = View { layers: vec![Path::new("/")], removed: BTreeSet::new() };
        let job = view.unguarded(&|path| assignment.scope.covers(path))?;
        findings.extend(job.map(|job| assignment.runs_everywhere(&job)));
        Ok(findings)
    }

    fn forget_undone(&mut self) -> Result<()> {
        lock(&self.replica()?.served.undone).clear();
        self.undone_at = None;
        self.outcome.report.undone = None;
        Ok(())
    }

    /// The owner takes an idle node's changes.
    fn take(&mut self, assignment: &Assignment, peer: &Peer) -> Result<()> {
        let mut idle = self.around.connect(&self.id, assignment, peer)?;
        let staged = self.replica()?.stage_changes_of(&mut idle)?;
        if let Some(name) = staged.switched.missed.first() {
            bail!("node '{}' has not delivered {}", peer.name, name.display());
        }
        self.adopt(assignment, staged, false)
    }

    /// The owner goes back to a former state, or only describes that.
    fn restore(
        &mut self,
        assignment: &Assignment,
        restore: Restore,
        told: &mut Restoration,
    ) -> Result<()> {
        let around = Arc::clone(&self.around);
        let id = self.id.clone();
        // What a node that cannot be reached has kept counts as lost.
        let nodes = assignment.copies.iter().flat_map(|peer| around.connect(&id, assignment, peer));
        let replica = self.replica()?;
        let staged = replica.stage_past(restore.time_us, assignment.is_copied, nodes)?;
        *told = findings::restoration(&replica.manifest().read(), &staged);
        if !restore.skips_lost && told.lost_count > 0 {
            return Ok(());
        }
        self.adopt(assignment, staged, restore.is_trial)
    }

    /// All of it or nothing. A trial ends after the test.
    fn adopt(&mut self, assignment: &Assignment, staged: Staged, is_trial: bool) -> Result<()> {
        if let Some(why) = staged.switched.troubles.values().next() {
            bail!("{why}");
        }
        let around = Arc::clone(&self.around);
        let mut gate = ClusterGate::new(&around, assignment);
        self.replica()?.test(&staged.course, &mut gate)?;
        if is_trial {
            return Ok(());
        }
        let switched = self.replica()?.switch(staged, &mut gate)?;
        self.note(assignment, &switched, gate)
    }

    /// Fails if the copy had to leave a path as it was.
    fn note(
        &mut self,
        assignment: &Assignment,
        switched: &Switched,
        gate: ClusterGate<'_>,
    ) -> Result<()> {
        if switched.count > 0 {
            let kept = switched.backup.as_ref().or(switched.kept.as_ref());
            self.outcome.report.kept = kept.map(|path| path.to_string_lossy().into());
            self.outcome.report.untested = gate.untested;
            self.must_reload = true;
            eprintln!("group '{}': {} paths have changed", assignment.group, switched.count);
        }
        self.refresh(assignment)?;
        let Some(why) = switched.troubles.values().next() else { return Ok(()) };
        // The other paths have changed, and the next good round may be far.
        self.reload(assignment);
        ensure!(switched.troubles.len() > 1, "{why}");
        bail!("{why}; {} more paths cannot be taken", switched.troubles.len() - 1)
    }

    fn reload(&mut self, assignment: &Assignment) -> Option<Drift> {
        let mut units = assignment.instances.iter().filter(|_| self.must_reload);
        let finding = units.find_map(|unit| Some(assignment.unloaded(unit, &reload(unit).err()?)));
        self.must_reload = finding.is_some();
        if self.must_reload && !assignment.is_owner() {
            self.outcome.has = None;
        }
        finding
    }
}
