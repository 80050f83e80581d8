//! This node's copy of one group's files: reads it, and changes it to what another node or the history has.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use anyhow::{Result, bail, ensure};
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
use wolfpack_host::lock;

use crate::attributes::Accounts;
use crate::course::{Course, Terms};
use crate::index::{Index, SharedManifest};
use crate::kept::Former;
use crate::manifest::{Changes, Entry, Manifest, Mark, Name, State, are_alike, position};
use crate::scanner::{Role, Scan, Scanner};
use crate::scope::Scope;
use crate::stage::{Layout, Stage, check_room};
use crate::store::Store;
use crate::switch::{self, Journal, Step};
use crate::wire::{Served, Source, Version};

/// A node that differs from the owner at more paths compares all paths.
const OPEN_MAX: usize = 20_000;
/// Such a file is left out if it alone lacks room. If only all files together do, none is copied.
const LARGE_BYTES: u64 = 4 << 20;

/// What a switch asks of its surroundings.
pub(crate) trait Gate {
    /// Has the application test the stage, without the `removed` paths.
    fn test(&mut self, stage: &Path, changed: &[&Name], removed: &[&Name]) -> Result<()>;
    /// Fails if the group has another owner than when the copy began.
    fn confirm(&mut self) -> Result<()>;
}

/// Why an idle node follows the owner now.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Occasion {
    /// A command or a switchover waits, so stray changes get no more time.
    pub(crate) is_asked: bool,
    /// A person has chosen the owner's files.
    pub(crate) is_overruled: bool,
    /// Files have changed during the last attempt. This one takes such files as they come.
    pub(crate) is_repeated: bool,
}

/// What a copy has done.
#[derive(Debug, Default)]
pub(crate) struct Switched {
    /// The number of paths with another content or other attributes.
    pub(crate) count: usize,
    /// With the files that it has replaced.
    pub(crate) kept: Option<PathBuf>,
    /// With those of them that no other node had.
    pub(crate) backup: Option<PathBuf>,
    /// The files that no source has delivered.
    pub(crate) missed: BTreeSet<Name>,
    /// The paths that this node cannot take, and why.
    pub(crate) troubles: BTreeMap<Name, String>,
}

/// A course whose files are on the stage.
pub(crate) struct Staged {
    pub(crate) course: Course,
    pub(crate) switched: Switched,
}

pub(crate) struct Replica {
    store: Store,
    id: String,
    index: Index,
    pub(crate) stage: Stage,
    pub(crate) scanner: Scanner,
    pub(crate) served: Arc<Served>,
    /// A state that the owner may know, and that this node has except at the `open` paths.
    base: Option<State>,
    open: BTreeSet<Name>,
    /// The node has changed since it has last followed the owner, or has left a path for later.
    pub(crate) must_compare: bool,
}

impl Replica {
    pub(crate) fn open(store: Store, id: &str, group: &str, scope: &Scope) -> Result<Self> {
        store.recover(Some(id))?;
        let index = store.index(id, scope)?;
        store.kept.begin(group, false)?;
        let manifest = index.manifest.clone();
        let kept = Arc::clone(&store.kept);
        let base = Some(manifest.read().state());
        Ok(Self {
            id: id.into(),
            index,
            stage: Stage::new(store.stage(id)),
            scanner: Scanner::new()?,
            served: Arc::new(Served {
                group: group.into(),
                manifest,
                kept,
                undone: Mutex::default(),
            }),
            store,
            base,
            open: BTreeSet::new(),
            must_compare: true,
        })
    }

    pub(crate) fn manifest(&self) -> SharedManifest {
        self.index.manifest.clone()
    }

    /// Returns the paths that were edited since the last call.
    pub(crate) fn refresh(&mut self, scope: &Scope, role: Role) -> Result<Vec<Name>> {
        if self.store.recover(Some(&self.id))? {
            *self = Self::open(self.store.clone(), &self.id, &self.served.group, scope)?;
        }
        let scan = self.scanner.scan(&self.index.manifest.read(), scope, role)?;
        let edited = scan.map(|scan| self.record(scan)).transpose();
        self.scanner.watch.is_all_dirty |= edited.is_err();
        if role == Role::Owner {
            self.base = Some(self.index.manifest.read().state());
            self.open.clear();
        }
        Ok(edited?.unwrap_or_default())
    }

    fn record(&mut self, Scan { delta, edited }: Scan) -> Result<Vec<Name>> {
        // A file that a power cut took back would count as a newer edit, and replace its copies.
        switch::flush(&delta.head.scope, &delta.entries)?;
        let manifest = self.manifest();
        let own = manifest.read();
        let former = |name: &Name| Former {
            name: name.clone(),
            entry: own.get(name).cloned(),
            is_unique: false,
        };
        let formers: Vec<Former> = edited.iter().map(former).collect();
        if !formers.is_empty() {
            self.store.kept.enter(self.store.kept.record(
                &self.served.group,
                &formers,
                false,
            )?)?;
        }
        let is_resized =
            (&own.head.scope, &own.head.mounts) != (&delta.head.scope, &delta.head.mounts);
        let differing = delta.entries.iter().filter(|(name, new)| {
            let old = own.get(name);
            let new = new.as_ref();
            !are_alike(old, new) || old.map(|e| e.modified) != new.map(|e| e.modified)
        });
        for (name, _) in differing.take(OPEN_MAX + 1) {
            self.open.insert(name.clone());
            self.must_compare = true;
        }
        self.must_compare |= is_resized || own.head.unread != delta.head.unread;
        if is_resized || self.open.len() > OPEN_MAX {
            self.base = None;
            self.open.clear();
        }
        drop(own);
        self.index.commit(delta).map(|()| edited)
    }

    /// An idle node takes the owner's changes, and takes its own stray ones back.
    pub(crate) fn follow(
        &mut self,
        owner: &mut Source,
        occasion: Occasion,
        gate: &mut dyn Gate,
    ) -> Result<Switched> {
        let manifest = self.manifest();
        let own = manifest.read();
        let roots = own.head.scope.roots.iter().map(Name::new);
        let marked = own.head.marks.keys().chain(own.head.unseen.keys());
        let mut also: Vec<Name> = self.open.iter().chain(marked).cloned().chain(roots).collect();
        // A deleted directory has stayed for the sake of its content, which may go now.
        let above = self.open.iter().flat_map(|name| name.ancestors().skip(1));
        also.extend(
            above.filter(|path| own.get(path).is_some_and(|e| e.dot.is_none())).map(Name::new),
        );
        let offer = owner.offer(self.base, also)?;
        ensure!(offer.head.scope == own.head.scope, "the owner has another list");
        let state = offer.state;
        let busy: BTreeSet<Name> = offer.head.marked(Mark::Busy).cloned().collect();
        let is_first = offer.head.clock.keys().all(|writer| !own.head.clock.contains_key(writer));
        let has_strays = own.head.marked(Mark::Stray).next().is_some();
        let terms = Terms {
            is_overruled: occasion.is_overruled,
            has_room: !has_strays || self.store.kept.has_room_for_strays(&self.served.group)?,
            is_under_way: &|name, mark| {
                (mark == Mark::Busy || !occasion.is_asked) && self.scanner.is_under_way(name, mark)
            },
        };
        let course = Course::follow(&own, offer, &terms);
        if course.delta.head.marked(Mark::Disputed).next().is_some() {
            // This node may have become the owner, and then its edits are no conflict.
            gate.confirm()?;
        }
        drop(own);
        let mut inexact = Vec::new();
        let mut staged = self.stage_course(course, |stage, changes, layout| {
            stage.fetch(owner, Version::Offered, changes, layout)?;
            inexact = layout.missing.iter().map(|&at| changes[at].0.clone()).collect();
            // The next attempt finds a whole deployment, where this one would mix two.
            if let Some(name) = inexact.iter().find(|name| !busy.contains(*name))
                && !occasion.is_repeated
            {
                bail!("{} has changed while it was copied", name.display());
            }
            stage.fetch(owner, Version::Latest, changes, layout)
        })?;
        staged.switched.missed.retain(|name| !busy.contains(name));
        self.test(&staged.course, gate)?;
        self.scanner.has_events();
        let is_replaced = |path: &&PathBuf| position(&staged.course.delta.entries, path).is_some();
        if let Some(path) = self.scanner.watch.dirty.keys().find(is_replaced)
            && !occasion.is_repeated
        {
            bail!("{} has changed on this node during the copy", path.display());
        }
        let undone = std::mem::take(&mut staged.course.undone);
        let open = std::mem::take(&mut staged.course.open);
        let base = self.base.take();
        let former_open = std::mem::replace(&mut self.open, open);
        let switched = self.switch(staged, gate).inspect_err(|_| {
            self.base = base;
            self.open.extend(former_open);
        })?;
        self.open.extend(inexact);
        self.base = state;
        let own = manifest.read();
        self.must_compare = !switched.missed.is_empty()
            || !switched.troubles.is_empty()
            || own
                .head
                .marks
                .iter()
                .any(|(n, mark)| *mark != Mark::Disputed && self.open.contains(n));
        let mut lately = lock(&self.served.undone);
        lately.extend(undone);
        // The owner has made the same change, as under Ansible.
        lately.retain(|name, entry| !are_alike(own.get(name), entry.as_ref()));
        if is_first {
            self.store.kept.begin(&self.served.group, true)?;
        }
        Ok(switched)
    }

    /// The owner stages an idle node's own changes, also those that a copy has just taken back.
    pub(crate) fn stage_changes_of(&mut self, idle: &mut Source) -> Result<Staged> {
        let offer = idle.offer(None, Vec::new())?;
        let mut wanted = idle.undone()?;
        let manifest = self.manifest();
        let own = manifest.read();
        ensure!(offer.head.scope == own.head.scope, "that node has another list");
        for name in offer.head.marked(Mark::Disputed).chain(offer.head.marked(Mark::Stray)) {
            wanted.insert(name.clone(), offer.get(name).cloned());
        }
        let added: Vec<Name> =
            wanted.iter().filter(|(_, e)| e.is_some()).map(|w| w.0.clone()).collect();
        for above in added.iter().flat_map(|name| name.ancestors().skip(1)) {
            if let Some(entry) = offer.get(above)
                && !own.get(above).is_some_and(Entry::is_directory)
            {
                wanted.entry(Name::new(above)).or_insert_with(|| Some(entry.clone()));
            }
        }
        let mut course = Course::adopt(&own, wanted, self.scanner.writer);
        course.unique = course.delta.entries.iter().map(|(name, _)| name.clone()).collect();
        course.parents = offer.head.parents;
        drop(own);
        self.stage_course(course, |stage, changes, layout| {
            stage.fetch(idle, Version::Kept, changes, layout)
        })
    }

    /// The owner stages the state that it had at a time, with the files that any of the nodes has kept.
    /// `is_copied`: another node has the present state.
    pub(crate) fn stage_past(
        &mut self,
        time_us: u64,
        is_copied: bool,
        nodes: impl Iterator<Item = Source>,
    ) -> Result<Staged> {
        let wanted = self.store.kept.state_at(&self.served.group, time_us)?;
        let manifest = self.manifest();
        let own = manifest.read();
        let mut course = Course::adopt(&own, wanted, self.scanner.writer);
        if !is_copied {
            course.unique = course.delta.entries.iter().map(|(name, _)| name.clone()).collect();
        }
        drop(own);
        let mut staged = self.stage_course(course, |stage, changes, layout| {
            for mut node in nodes {
                stage.fetch(&mut node, Version::Kept, changes, layout)?;
            }
            Ok(())
        })?;
        // No node has every version of a busy file, and its program writes the next one at once.
        let own = manifest.read();
        staged.switched.missed.retain(|name| own.head.marks.get(name) != Some(&Mark::Busy));
        Ok(staged)
    }

    /// Leaves out the paths that cannot be taken, and the files that `fetch` does not get.
    fn stage_course(
        &mut self,
        mut course: Course,
        fetch: impl FnOnce(&mut Stage, &mut Changes, &mut Layout) -> Result<()>,
    ) -> Result<Staged> {
        self.store.settle(&self.id)?;
        let own = self.index.manifest.read();
        let mut troubles = obstacles(&own, &course.delta.entries);
        for (name, new) in &course.delta.entries {
            let bytes = new.as_ref().map_or(0, Entry::bytes);
            if bytes >= LARGE_BYTES && !are_alike(own.get(name), new.as_ref()) {
                self.store.kept.make_room(bytes)?;
                let places = [&*self.stage.root, name.parent().unwrap_or(name)];
                if let Err(e) = places.iter().try_for_each(|place| check_room(place, bytes)) {
                    troubles.insert(name.clone(), format!("{} does not fit: {e}", name.display()));
                }
            }
        }
        course.withhold(&own, &troubles.keys().cloned().collect());
        let changes = &mut course.delta.entries;
        let mut layout = self.stage.lay_out(&own, changes)?;
        let bytes = layout.bytes(changes);
        self.store.kept.make_room(bytes)?;
        check_room(&self.stage.root, bytes)?;
        fetch(&mut self.stage, changes, &mut layout)?;
        self.stage.complete(&own, changes, &layout)?;
        let missed = layout.missing.iter().map(|&at| changes[at].0.clone()).collect();
        course.withhold(&own, &missed);
        Ok(Staged { course, switched: Switched { missed, troubles, ..Switched::default() } })
    }

    pub(crate) fn test(&self, course: &Course, gate: &mut dyn Gate) -> Result<()> {
        let own = self.index.manifest.read();
        let all = course.delta.entries.iter();
        let changed = all.filter(|(name, new)| !are_alike(own.get(name), new.as_ref()));
        let removed: Vec<&Name> = changed.clone().filter(|c| c.1.is_none()).map(|c| &c.0).collect();
        let changed: Vec<&Name> = changed.map(|(name, _)| name).collect();
        if changed.is_empty() { Ok(()) } else { gate.test(&self.stage.root, &changed, &removed) }
    }

    /// After an error the node has its former files, unless the journal exists.
    pub(crate) fn switch(&mut self, staged: Staged, gate: &mut dyn Gate) -> Result<Switched> {
        let Staged { course: Course { delta, parents, unique, .. }, mut switched } = staged;
        let manifest = self.manifest();
        let own = manifest.read();
        let steps: Vec<(Name, Step)> = switch::plan(&own, &parents, &delta.entries);
        let changed =
            delta.entries.iter().filter(|(name, new)| !are_alike(own.get(name), new.as_ref()));
        let former = |(name, _): &(Name, Option<Entry>)| Former {
            name: name.clone(),
            entry: own.get(name).cloned(),
            is_unique: unique.contains(name),
        };
        let formers: Vec<Former> = changed.map(former).collect();
        let is_news = !delta.entries.is_empty() || delta.head != own.head;
        drop(own);
        if steps.is_empty() {
            return if is_news {
                self.index.commit(delta).map(|()| switched)
            } else {
                Ok(switched)
            };
        }
        switched.count = formers.len();
        let Self { store, id, served, .. } = self;
        let change = store.kept.record(&served.group, &formers, true)?;
        drop(formers);
        self.stage.forget();
        let journal = Journal::prepare(id, &self.stage.root, change.clone(), steps, delta)?;
        let file = store.commit(id, &served.group, &journal)?;
        // A start that follows this answer waits for the journal.
        if let Err(e) = gate.confirm() {
            return store.close(id, &journal, &file).and(Err(e));
        }
        for (name, why) in store.complete(id, journal, &file, &mut self.index)? {
            switched.troubles.extend(why.map(|why| (name.clone(), why)));
            self.open.insert(name);
        }
        switched.kept = Some(store.kept.directory(&change)).filter(|kept| kept.exists());
        switched.backup = store.kept.backup(&change);
        Ok(switched)
    }
}

/// The paths that this node cannot give these entries, and why. The test must not count on them.
fn obstacles(own: &Manifest, changes: &Changes) -> BTreeMap<Name, String> {
    let is_fixed = |path: &Path| {
        let about = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty());
        let fixed = StatxAttributes::IMMUTABLE | StatxAttributes::APPEND;
        about.is_ok_and(|about| about.stx_attributes.intersects(fixed))
    };
    let mut accounts = Accounts::default();
    let mut found = BTreeMap::new();
    for (name, new) in changes.iter().filter(|(name, new)| !are_alike(own.get(name), new.as_ref()))
    {
        // A file that cannot be read can still be replaced.
        let unread = own.head.unread_at(name).filter(|(unread, _)| {
            *unread != name || own.head.scope.roots.iter().any(|root| **root == **name)
        });
        let mut known = name.ancestors().take(2).filter(|path| own.get(path).is_some());
        let why = if let Some((unread, why)) = unread {
            format!("cannot read {}: {why}", unread.display())
        } else if let Some(fixed) = known.find(|path| is_fixed(path)) {
            format!("{} is immutable or append-only; see 'lsattr -d'", fixed.display())
        } else if let Some(Err(e)) = new.as_ref().map(|new| accounts.check(&new.attributes)) {
            format!("{}: {e:#}", name.display())
        } else {
            continue;
        };
        found.insert(name.clone(), why);
    }
    found
}

#[cfg(test)]
mod tests;
