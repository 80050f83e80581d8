//! Keeps a manifest true to this node's files: decides when and where to look, and whose change it finds.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use wolfpack_host::mountinfo;

use crate::attributes::Accounts;
use crate::manifest::{Attributes, Changes, Delta, Entry, Head, Manifest, Mark, Name, are_alike};
use crate::scope::{Filter, Scope};
use crate::walk::{Found, Walk};
use crate::watch::{Depth, WRITE_PAUSE, Watch};

/// A change is read when no further one has come for so long, but no later than [`SETTLE_MAX`].
const QUIET: Duration = Duration::from_millis(500);
const SETTLE_MAX: Duration = Duration::from_secs(3);
/// No watch reports a write through a memory mapping.
const SCAN_PERIOD: Duration = Duration::from_mins(10);
/// Without watches, scans take at most this share of the time.
const POLL_SHARE: u32 = 250;
const POLL_MIN: Duration = Duration::from_secs(5);
const REREAD_PERIOD: Duration = Duration::from_secs(30);
/// A path is busy once so many scans have found it changed, without a pause of [`BUSY_PAUSE`].
const BUSY_COUNT: u32 = 4;
const BUSY_PAUSE: Duration = Duration::from_secs(10);
/// More paths at once are a deployment.
const BUSY_PATHS_MAX: usize = 10_000;
/// A tool that works on an idle node is not disturbed until it has paused for so long, or until the maximum.
pub(crate) const REST: Duration = Duration::from_secs(10);
const REST_MAX: Duration = Duration::from_mins(5);

/// What the node is for the group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Role {
    Owner,
    Idle,
    /// Idle, while a person or a package works on it, as in a rolling update.
    Serviced,
}

pub(crate) struct Scan {
    pub(crate) delta: Delta,
    /// The paths whose content or attributes have changed while they were in the scope.
    pub(crate) edited: Vec<Name>,
}

#[derive(Debug)]
pub(crate) struct Scanner {
    /// New at each start, so that a node whose disk was rolled back never repeats a dot.
    pub(crate) writer: u64,
    pub(crate) watch: Watch,
    filter: Filter,
    /// The mount points at, above and below the roots, as last read.
    points: Vec<PathBuf>,
    next_whole_scan: Instant,
    /// Of the paths that are unfinished or unread.
    next_retry: Option<Instant>,
    /// The times of the first and the last event since the last scan.
    events: Option<(Instant, Instant)>,
    /// The last change of each path that has changed lately, and their number.
    repeats: HashMap<Name, (Instant, u32)>,
    /// A command has asked for the next scan. Deployments in a row make no path busy.
    is_hurried: bool,
    /// The times of the first and the last stray change in a row.
    strays: Option<(Instant, Instant)>,
}

impl Scanner {
    pub(crate) fn new() -> Result<Self> {
        Ok(Self {
            writer: getrandom::u64()?,
            watch: Watch::new()
                .context("cannot watch files; raise fs.inotify.max_user_instances")?,
            filter: Filter::default(),
            points: Vec::new(),
            next_whole_scan: Instant::now(),
            next_retry: None,
            events: None,
            repeats: HashMap::new(),
            is_hurried: false,
            strays: None,
        })
    }

    /// Takes the events that wait.
    pub(crate) fn has_events(&mut self) -> bool {
        let has_other_mounts = self.read_mounts().unwrap_or_default();
        self.watch.is_all_dirty |= has_other_mounts;
        let has_events = self.watch.has_events(&self.filter) || has_other_mounts;
        if has_events {
            let now = Instant::now();
            self.events.get_or_insert((now, now)).1 = now;
        }
        has_events
    }

    /// Whether they have changed. By the table, because a mount that hangs would block a look at it.
    fn read_mounts(&mut self) -> io::Result<bool> {
        let mut points = Vec::from_iter(mountinfo::own()?.into_iter().map(|mount| mount.point));
        points.retain(|point| self.filter.covers(point) || self.filter.leads_to_a_root(point));
        Ok(std::mem::replace(&mut self.points, points) != self.points)
    }

    pub(crate) fn next_scan(&self) -> Instant {
        let settled = self.events.map(|(first, last)| (last + QUIET).min(first + SETTLE_MAX));
        settled.into_iter().chain(self.next_retry).fold(self.next_whole_scan, Instant::min)
    }

    /// Has the next scan take all files as they are.
    pub(crate) fn hurry(&mut self) {
        self.has_events();
        self.is_hurried = true;
        self.watch.finish(true);
        self.watch.is_all_dirty = true;
    }

    /// Whether a change of this node's own is still being made.
    pub(crate) fn is_under_way(&self, name: &Name, mark: Mark) -> bool {
        if mark == Mark::Busy {
            return self.repeats.get(name).is_some_and(|(last, _)| last.elapsed() < BUSY_PAUSE);
        }
        self.strays.is_some_and(|(first, last)| last.elapsed() < REST && first.elapsed() < REST_MAX)
    }

    /// None: nothing has changed, or an owner's changes have not settled yet. Unless the delta is applied,
    /// the caller must set `is_all_dirty`.
    pub(crate) fn scan(
        &mut self,
        old: &Manifest,
        scope: &Scope,
        role: Role,
    ) -> Result<Option<Scan>> {
        self.has_events();
        let began = Instant::now();
        let is_owner = role == Role::Owner;
        self.watch.is_all_dirty |= old.head.scope != *scope || self.next_whole_scan <= began;
        let is_whole = self.watch.is_all_dirty;
        let is_due = self.next_scan() <= began || !is_owner && self.events.is_some();
        if !is_whole && !is_due && old.head.is_owner == is_owner {
            return Ok(None);
        }
        self.watch.finish(!is_owner);
        self.events = None;
        // So it stays after an error, which no timer repeats at once.
        self.watch.is_all_dirty = true;
        self.next_retry = None;
        self.next_whole_scan = self.next_whole_scan.max(began + SETTLE_MAX);
        self.filter = scope.filter();
        let mut head = Head { scope: scope.clone(), is_owner, ..old.head.clone() };
        let mut found = self.walk(old, &mut head, is_whole)?;
        if found.has_hard_link && !is_whole {
            found = self.walk(old, &mut head, true)?;
        }
        self.watch.is_all_dirty = false;
        head.unread.extend(found.unread);
        head.parents = read_parents(scope);
        self.next_retry = if !self.watch.unfinished.is_empty() {
            Some(began + WRITE_PAUSE)
        } else if !head.unread.is_empty() || is_owner && head.marked(Mark::Busy).next().is_some() {
            Some(began + REREAD_PERIOD)
        } else {
            None
        };
        let mut scan = self.number(old, head, found.entries, role);
        let is_meant = role != Role::Idle || old.head.is_owner;
        if is_owner && !old.head.is_owner {
            // The group runs with them now, and the last ones may be from after its arrival.
            let strays = scan.delta.head.marks.values_mut().filter(|mark| **mark == Mark::Stray);
            strays.for_each(|mark| *mark = Mark::Disputed);
        }
        self.mark(&mut scan, is_meant);
        self.is_hurried = false;
        if old.head.is_owner && !is_owner {
            // The programs that were busy have left with the group.
            self.repeats.clear();
        }
        Ok((!scan.delta.entries.is_empty() || scan.delta.head != old.head).then_some(scan))
    }

    fn walk(&mut self, old: &Manifest, head: &mut Head, is_whole: bool) -> Result<Found> {
        let began = Instant::now();
        let mut tops = std::mem::take(&mut self.watch.dirty);
        tops.extend(old.head.unread.keys().map(|name| (name.to_path_buf(), Depth::All)));
        let roots: Vec<PathBuf> =
            head.scope.roots.iter().filter(|root| self.filter.covers(root)).cloned().collect();
        if is_whole {
            self.read_mounts()?;
            tops = roots.iter().map(|root| (root.clone(), Depth::All)).collect();
            self.watch.begin_whole_scan();
            for above in roots.iter().flat_map(|root| root.ancestors().skip(1)) {
                self.watch.add(above);
            }
        }
        self.describe_mounts(&old.head, head, &roots);
        let mut walk = Walk::new(old, &self.filter, &head.mounts, &mut self.watch);
        if old.head.scope != head.scope {
            let is_outside = |name: &&Name| roots.iter().all(|root| !name.starts_with(root));
            old.entries().keys().filter(is_outside).for_each(|name| walk.forget(name));
        }
        let mut walked: Option<&Path> = None;
        for (top, depth) in &tops {
            // The event of a directory that has moved can name its former place.
            let has_place = roots.contains(top)
                || top.parent().and_then(|above| old.get(above)).is_some_and(Entry::is_directory);
            let is_hidden = head.is_mounted_over(top) || head.unread_at(top).is_some();
            let is_done = walked.is_some_and(|above| top.starts_with(above));
            if has_place && !is_hidden && !is_done && walk.visit(top, *depth)? {
                walked = Some(top);
            }
        }
        let took = began.elapsed();
        let found = walk.finish()?;
        if is_whole {
            self.watch.end_whole_scan();
            self.next_whole_scan = began + SCAN_PERIOD.max(took * POLL_SHARE);
        }
        if self.watch.is_incomplete {
            self.next_whole_scan =
                self.next_whole_scan.min(began + POLL_MIN.max(took * POLL_SHARE));
        }
        Ok(found)
    }

    /// A root whose volume is gone counts as unread.
    fn describe_mounts(&self, old: &Head, head: &mut Head, roots: &[PathBuf]) {
        let points = self.points.iter().map(Name::new);
        (head.volumes, head.mounts) = points.partition(|point| self.filter.leads_to_a_root(point));
        head.unread.clear();
        let lost: Vec<&Name> = old.volumes.iter().filter(|v| !head.volumes.contains(v)).collect();
        for volume in lost {
            let is_on_it =
                |root: &&PathBuf| root.starts_with(volume) && old.scope.roots.contains(root);
            for root in roots.iter().filter(is_on_it) {
                let why = format!(
                    "{} is no longer mounted; mount it, or take the path off the list and add it again",
                    volume.display()
                );
                head.unread.insert(Name::new(root), why);
                if !head.volumes.contains(volume) {
                    head.volumes.push(volume.clone());
                }
            }
        }
    }

    /// Gives the changes their dot.
    fn number(&self, old: &Manifest, mut head: Head, mut entries: Changes, role: Role) -> Scan {
        let dot = head.next_dot(self.writer);
        let is_resized = old.head.scope != head.scope || old.head.mounts != head.mounts;
        let old_filter = old.head.scope.filter();
        let was_in = |name: &Name| {
            let was_read = old.get(name).is_some() || old.head.unread_at(name).is_none();
            was_read && (!is_resized || old_filter.covers(name) && !old.head.is_mounted_over(name))
        };
        let mut edited = Vec::new();
        let mut is_changed = false;
        entries.retain_mut(|(name, new)| {
            let former = old.get(name);
            let is_alike = are_alike(former, new.as_ref());
            if let Some(new) = new {
                new.dot = match former {
                    Some(former) if is_alike => former.dot,
                    None if role != Role::Owner && !was_in(name) => None,
                    _ => Some(dot),
                };
            }
            let is_in =
                |name| !is_resized || self.filter.covers(name) && !head.is_mounted_over(name);
            if !is_alike && was_in(name) && is_in(name) {
                edited.push(name.clone());
            }
            is_changed |= !is_alike;
            former != new.as_ref()
        });
        if is_changed {
            head.clock.insert(dot.writer, dot.number);
        }
        if is_resized {
            head.marks.retain(|name, _| self.filter.covers(name));
            head.unseen.retain(|name, _| self.filter.covers(name));
        }
        Scan { delta: Delta { head, entries }, edited }
    }

    fn mark(&mut self, Scan { delta: Delta { head, .. }, edited }: &mut Scan, is_meant: bool) {
        let now = Instant::now();
        self.repeats.retain(|_, (last, _)| now - *last < BUSY_PAUSE);
        if head.is_owner {
            head.marks.retain(|name, mark| *mark != Mark::Busy || self.repeats.contains_key(name));
        }
        for name in edited.iter() {
            let mut count = u32::from(!self.is_hurried);
            if edited.len() <= BUSY_PATHS_MAX {
                count += self.repeats.get(name).map_or(0, |&(_, count)| count);
                self.repeats.insert(name.clone(), (now, count));
            }
            if count >= BUSY_COUNT {
                head.marks.insert(name.clone(), Mark::Busy);
            } else if is_meant {
                head.marks.remove(name);
            } else {
                head.marks.entry(name.clone()).or_insert(Mark::Stray);
                let row = self
                    .strays
                    .filter(|(first, last)| now - *last < REST && now - *first < REST_MAX + REST);
                self.strays = Some((row.map_or(now, |(first, _)| first), now));
            }
        }
    }
}

/// A walk reports those that cannot be read.
fn read_parents(scope: &Scope) -> BTreeMap<Name, Attributes> {
    let mut accounts = Accounts::default();
    let mut parents = BTreeMap::new();
    for above in scope.roots.iter().flat_map(|root| root.ancestors().skip(1)) {
        if !parents.contains_key(above)
            && let Ok(attributes) = accounts.of_directory(above)
        {
            parents.insert(Name::new(above), attributes);
        }
    }
    parents
}

/// The files of a scope, for a comparison between nodes.
#[derive(Debug)]
pub struct Tree {
    scanner: Scanner,
    manifest: Manifest,
    digest: Option<String>,
}

impl Tree {
    /// # Errors
    /// The kernel gives no further instance of inotify.
    pub fn new() -> Result<Self> {
        Ok(Self { scanner: Scanner::new()?, manifest: Manifest::default(), digest: None })
    }

    /// Names what the scope has now, without its times.
    ///
    /// # Errors
    /// [`TooLarge`](crate::TooLarge), or a file cannot be read.
    pub fn digest(&mut self, scope: &Scope) -> Result<String> {
        // A comparison deletes nothing, so it needs no guard against a lost volume.
        self.manifest.head.volumes.clear();
        if let Some(Scan { delta, .. }) =
            self.scanner.scan(&self.manifest, scope, Role::Serviced)?
        {
            self.digest.take_if(|_| !delta.entries.is_empty());
            self.manifest.apply(delta);
        }
        if let Some((path, why)) = self.manifest.head.unread.first_key_value() {
            bail!("cannot read {}: {why}", path.display());
        }
        Ok(self.digest.get_or_insert_with(|| self.manifest.digest(false)).clone())
    }
}
