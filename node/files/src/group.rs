//! The thread of one group: reads this node's files, offers them, and follows the owner.

use std::collections::BTreeSet;
use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use wolfpack_client::Service;
use wolfpack_host::lock;
use wolfpack_types::files::Report;
use wolfpack_types::rehearsal::Drift;

use crate::assignment::{Assignment, Peer};
use crate::findings::{Activity, without_quotations};
use crate::manifest::{Course, Entry, Manifest, Name};
use crate::reload::reload;
use crate::replica::{Change, Gate, Replica, Store};
use crate::sandbox::{Sandbox, Verdict};
use crate::schedules::View;
use crate::server::Server;
use crate::wire::Source;

/// A change is read when no further one has come for so long, but no later than [`SETTLE_MAX`].
const QUIET: Duration = Duration::from_millis(500);
const SETTLE_MAX: Duration = Duration::from_secs(3);
/// Files that change during their copy fail the first attempts, which is no news.
const ATTEMPTS: u32 = 3;
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// No watch reports a mount.
const MOUNTS_PERIOD: Duration = Duration::from_secs(4);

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
    fn confirm_owner(&self, assignment: &Assignment) -> Result<()> {
        let s = self.service.summary()?;
        let group = s.groups.iter().find(|group| group.name == assignment.group);
        let owner = group.and_then(|group| group.owner.as_ref());
        ensure!(owner == Some(&assignment.owner.name), "the group has moved meanwhile");
        Ok(())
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
}

/// The staged files are refused, for the reason in this clause.
#[derive(Debug)]
struct Refused(String);

impl std::fmt::Display for Refused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "it keeps its last good ones, because the new ones {}", self.0)
    }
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
                self.replica.iter_mut().for_each(|r| r.tree.hurry());
            }
            let began = Instant::now();
            let result = self.round(&assignment);
            if result.is_err() {
                // The round may have read an edit, which the next one would take for compared.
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
            let retry = match failures {
                0 => self.must_reload.then_some(RETRY_MAX),
                _ => Some(pause.max(cost)),
            };
            if !self.wait(bell, retry.map(|pause| Instant::now() + pause)) {
                lock(&self.around.server.offers).remove(&self.id);
                return;
            }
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

    /// Waits for a new assignment, a change of files, or the time for a retry or a scan. False: the
    /// group has no list any more.
    fn wait(&mut self, mut bell: &UnixStream, retry: Option<Instant>) -> bool {
        let scan = self.replica.as_ref().map(|replica| replica.tree.next_scan);
        let mut until = retry.or(scan).unwrap_or_else(Instant::now);
        let mut latest = None;
        loop {
            let watch = self.replica.iter().map(|replica| replica.tree.watch.as_fd());
            let all = watch.chain([bell.as_fd()]).map(|fd| PollFd::new(fd, PollFlags::POLLIN));
            let left = until.saturating_duration_since(Instant::now()) + Duration::from_millis(1);
            let left = left.min(MOUNTS_PERIOD);
            // An interruption only repeats the loop.
            let _ = poll(&mut Vec::from_iter(all), left.try_into().unwrap_or(PollTimeout::MAX));
            match bell.read(&mut [0; 256]) {
                Err(e) if e.kind() == ErrorKind::WouldBlock => {}
                rung => return rung.is_ok_and(|length| length > 0),
            }
            if self.replica.as_mut().is_some_and(|replica| replica.tree.has_events()) {
                let now = Instant::now();
                until = (now + QUIET).min(*latest.get_or_insert(now + SETTLE_MAX));
            }
            if until <= Instant::now() {
                return true;
            }
            // Events of a busy log come in batches then.
            thread::sleep(Duration::from_millis(50));
        }
    }

    fn round(&mut self, assignment: &Assignment) -> Result<Vec<Drift>> {
        let mut changed = self.refresh(assignment)?;
        if !assignment.is_owner() {
            self.activity = Activity::default();
            // The edits of a conflict are not loaded.
            let finding = self.follow(assignment, !changed.is_empty())?;
            let finding = finding.or_else(|| self.reload(assignment));
            // It came before the list did, or with an earlier release.
            let view = View { layers: vec![Path::new("/")], removed: BTreeSet::new() };
            let job = view.unguarded(&|path| assignment.scope.covers(path))?;
            let job = job.map(|job| assignment.runs_everywhere(&job));
            return Ok(Vec::from_iter(finding.into_iter().chain(job)));
        }
        if let Some((choice, keep)) = &assignment.choice
            && choice.states.get(&assignment.node) == Some(&self.outcome.report.state)
        {
            if choice.keep == assignment.node {
                self.replica()?.end_dispute()?;
                self.refresh(assignment)?;
            } else {
                self.take(assignment, keep, choice.states.get(&keep.name))?;
            }
        }
        self.outcome.has = Some(self.outcome.report.state.clone());
        self.activity.retain(|path| assignment.scope.covers(path));
        changed.extend(self.replica()?.tree.watch.unfinished.keys().cloned().map(Name));
        let busy = self.activity.note(&changed, Instant::now());
        let data = busy.map(|directory| assignment.data(directory));
        Ok(Vec::from_iter(self.reload(assignment).into_iter().chain(data)))
    }

    /// Brings manifest, offer and report up to date.
    fn refresh(&mut self, assignment: &Assignment) -> Result<Vec<Name>> {
        let scope = &assignment.scope;
        let replica = match self.replica.take() {
            Some(replica) => replica,
            None => Replica::open(self.around.store.clone(), &self.id, scope)?,
        };
        let replica = self.replica.insert(replica);
        let changed = replica.refresh(scope, assignment.is_owner());
        let manifest = &replica.tree.manifest;
        let offer = changed.as_ref().map(|_| Arc::clone(manifest)).map_err(|e| format!("{e:#}"));
        let former = lock(&self.around.server.offers).insert(self.id.clone(), offer);
        if !matches!(former, Some(Ok(former)) if Arc::ptr_eq(&former, manifest)) {
            let report = &mut self.outcome.report;
            report.state = manifest.digest(true);
            report.files = manifest.entries.len() as u64;
            report.bytes = manifest.entries.values().map(Entry::bytes).sum();
            let missing =
                scope.roots.iter().filter(|root| !manifest.entries.contains_key(&***root));
            report.missing = missing.filter(|root| scope.covers(root)).cloned().collect();
            report.mounts = manifest.mounts.iter().map(|point| point.0.clone()).collect();
            report.is_polled = replica.tree.watch.is_incomplete;
        }
        changed
    }

    fn ask(&self, assignment: &Assignment, peer: &Peer) -> Result<(Source, Manifest)> {
        let stream = self.around.server.connect(&peer.name, &peer.addresses);
        let opened = stream.and_then(|stream| Source::open(stream, &self.id));
        let (source, theirs) =
            opened.with_context(|| format!("node '{}' gives none", peer.name))?;
        ensure!(theirs.scope == assignment.scope, "node '{}' has another list", peer.name);
        Ok((source, theirs))
    }

    fn replica(&mut self) -> Result<&mut Replica> {
        self.replica.as_mut().context("the files were not read")
    }

    fn follow(&mut self, assignment: &Assignment, has_changed: bool) -> Result<Option<Drift>> {
        let Outcome { has, report, .. } = &self.outcome;
        let is_settled = !has_changed && has.is_some() && report.findings.is_empty();
        if assignment.newest.as_ref() == Some(&report.state)
            || is_settled && *has == assignment.newest
        {
            self.outcome.has.clone_from(&assignment.newest);
            return Ok(None);
        }
        let (source, theirs) = self.ask(assignment, &assignment.owner)?;
        let is_overruled = assignment.choice.as_ref().is_some_and(|(choice, _)| {
            choice.keep == assignment.owner.name
                && choice.states.get(&assignment.node) == Some(&self.outcome.report.state)
        });
        let around = Arc::clone(&self.around);
        let replica = self.replica()?;
        let mut result = Manifest::clone(&replica.tree.manifest);
        let mut finding = None;
        match result.meet(&theirs, is_overruled) {
            Course::Follow(names) if names.is_empty() => replica.record(Arc::new(result))?,
            Course::Follow(names) => {
                self.switch(assignment, Change { source, theirs: &theirs, names, result })?;
            }
            Course::Stay { conflicts, undecided, is_behind } => {
                // This node may have become the owner, and then its edits are no conflict.
                around.confirm_owner(assignment)?;
                finding = Some(match conflicts.is_empty() {
                    true => assignment.undecided(&theirs, &undecided, is_behind),
                    false => assignment.conflict(&result, &conflicts, is_behind),
                });
                replica.record(Arc::new(result))?;
            }
        }
        let has_changed = !self.refresh(assignment)?.is_empty();
        ensure!(!has_changed, "the node's own files have changed during the copy");
        let is_behind = finding.as_ref().is_some_and(|conflict| conflict.bars);
        self.outcome.has = (!is_behind).then(|| theirs.digest(true));
        Ok(finding)
    }

    /// The owner takes an idle node's changes, if that node still has the state that was chosen.
    fn take(
        &mut self,
        assignment: &Assignment,
        peer: &Peer,
        chosen: Option<&String>,
    ) -> Result<()> {
        let (source, theirs) = self.ask(assignment, peer)?;
        let tree = &self.replica()?.tree;
        let mut result = Manifest::clone(&tree.manifest);
        let found = theirs.compare(&result);
        let names = [found.conflicts, result.disputed_among(&found.behind)].concat();
        let names = result.with_directories(&theirs, &names);
        if chosen == Some(&theirs.digest(true)) && !names.is_empty() {
            result.take(&theirs, &names, tree.writer);
            self.switch(assignment, Change { source, theirs: &theirs, names, result })?;
            self.refresh(assignment)?;
        }
        Ok(())
    }

    fn switch(&mut self, assignment: &Assignment, change: Change<'_>) -> Result<()> {
        let around = Arc::clone(&self.around);
        let mut gate = ClusterGate { around: &around, assignment, untested: None };
        let count = change.names.len();
        let kept = self.replica()?.switch(&assignment.group, change, &mut gate)?;
        self.outcome.report.kept = kept.map(|path| path.to_string_lossy().into());
        eprintln!("group '{}': {count} paths have changed", assignment.group);
        self.outcome.report.untested = gate.untested;
        self.must_reload = true;
        Ok(())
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

struct ClusterGate<'a> {
    around: &'a Surroundings,
    assignment: &'a Assignment,
    untested: Option<String>,
}

impl ClusterGate<'_> {
    fn check_schedules(&self, stage: &Path, changed: &[&Name], removed: &[&Name]) -> Result<()> {
        let changed = BTreeSet::from_iter(changed.iter().map(|name| &*name.0));
        let removed = removed.iter().map(|name| &*name.0).collect();
        let view = View { layers: vec![stage, Path::new("/")], removed };
        if let Some(job) = view.unguarded(&|path| changed.contains(path))? {
            let remedy = job.remedy(&self.assignment.group);
            bail!(Refused(format!("would run {} on every node: {remedy}", job.name())));
        }
        Ok(())
    }
}

impl Gate for ClusterGate<'_> {
    fn test(&mut self, stage: &Path, changed: &[&Name], removed: &[&Name]) -> Result<()> {
        self.check_schedules(stage, changed, removed)?;
        let Some(test) = &self.assignment.test else { return Ok(()) };
        let roots = &self.assignment.scope.roots;
        let removed = Vec::from_iter(removed.iter().map(|name| &*name.0));
        let mut directories = BTreeSet::new();
        for root in roots.iter().filter(|root| changed.iter().any(|name| name.0.starts_with(root)))
        {
            let staged = crate::nofollow::below(stage, root);
            let is_directory = |path: &Path| path.symlink_metadata().is_ok_and(|a| a.is_dir());
            let mut places = root.ancestors().skip(usize::from(!is_directory(&staged)));
            let wanted = places.clone().next().unwrap_or(root);
            match places.find(|path| is_directory(path)) {
                Some(found) if !self.around.state_dir.starts_with(found) => {
                    directories.insert(found);
                }
                // An overlay cannot lie on a directory that contains the stage. The next attempt has
                // a directory of its own for it.
                _ if !wanted.exists() => fs::create_dir_all(wanted)?,
                _ => {}
            }
        }
        let mut sandbox = Sandbox::new(test)?;
        for directory in &directories {
            if directory.ancestors().skip(1).all(|above| !directories.contains(above)) {
                sandbox.overlay(directory, stage, &removed)?;
            }
        }
        let verdict = sandbox.run(&roots.iter().cloned().collect(), &[]);
        match verdict.context("the new ones cannot be tested")? {
            Verdict::Passed => {}
            Verdict::Unknown(why) => self.untested = Some(without_quotations(&why)),
            Verdict::Failed(why) => {
                bail!(Refused(format!("fail the test: {}", without_quotations(&why))))
            }
        }
        Ok(())
    }

    fn confirm(&mut self) -> Result<()> {
        self.around.confirm_owner(self.assignment)
    }
}
