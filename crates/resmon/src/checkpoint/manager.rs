//! The Checkpoint Manager: makes a resource's files travel with it. While the resource is online,
//! they are watched and saved to the cluster database in batches. They are restored before it comes
//! online elsewhere.
//!
//! Pure: it outputs when to read, what to save and what to restore. It is driven by the code that
//! watches, reads and writes the files (a resource monitor) and executes the transactions. It makes
//! no decision about ownership: only the owner's monitor runs it.
//!
//! **Older content never replaces newer.** Before reading anything, the new owner claims the
//! resource's checkpoints ([`hold`]) by writing a value that every later transaction must find
//! unchanged. A former owner's save therefore either precedes the claim and is restored, or is
//! refused. The node that last ran the resource ([`run`]) has the newest files, so nothing is
//! restored over them (`newest`).
//!
//! ```text
//!          Begin                 all restored             Changed, quiet for SETTLE
//!   (none) -----> Restoring(n) ----------------> Watching --------------------------> Reading
//!                    | one failed                  ^  ^                                  | content
//!                    v                       Saved |  +---- the same as saved -----------+
//!                 Failed                           +------ Saving (step by step) <-------+
//!   End: reads and saves pending changes first, then Ended.
//! ```
//!
//! In the tree, a checkpoint is the key `Checkpoints/<resource>/<number>`, with the values `Path`,
//! `Generation`, `Bytes` and `Crc`, and one subkey per generation that holds the pieces. An empty
//! checkpoint means that the file was deleted; a file that never existed is not saved. The last
//! transaction of a save switches to the new generation and deletes the previous one, so readers
//! see one generation or the other, never a mix.

mod pieces;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use wolfpack_types::tree::Transaction;
use wolfpack_types::{Instant, ResourceId};

pub(super) use pieces::{
    BYTES_MAX, CheckpointError, Saved, assign, forget, hold, holders, key, read, run,
};

/// A change is copied when nothing more has changed for so long ...
const SETTLE: Duration = Duration::from_secs(1);
/// ... but not later than this.
const SETTLE_MAX: Duration = Duration::from_secs(10);
/// A copy that failed is tried again after this.
const AGAIN: Duration = Duration::from_secs(5);

/// One file of one resource: the resource, and the number of the checkpoint.
pub(super) type CheckpointId = (ResourceId, u32);

/// One thing that happened.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum CheckpointInput {
    /// The resource is about to come online here: its files, each with the copy that the cluster
    /// has. `holder`: what was given to [`hold`]. `newest`: this node was the last to run it, so its
    /// files are put back nowhere but copied.
    Begin {
        resource: ResourceId,
        holder: String,
        newest: bool,
        files: Vec<(u32, String, Option<Saved>)>,
    },
    /// A file was put back, or could not be.
    PutBack { id: CheckpointId, result: Result<(), String> },
    /// A watched file has changed, or may have.
    Changed { id: CheckpointId },
    /// Everything is to be copied at once, changed or not.
    Now { resource: ResourceId },
    /// A file was read; none: it does not exist (any more).
    Content { id: CheckpointId, content: Result<Option<Vec<u8>>, String> },
    /// A transaction was carried out, or refused.
    Saved { id: CheckpointId, result: Result<(), String> },
    /// What the cluster has after a refusal: one that came too late for its answer may have come about.
    Found { id: CheckpointId, saved: Option<Saved> },
    /// The resource goes offline in good order.
    End { resource: ResourceId },
    /// A deadline has come, or may have.
    Deadline,
}

/// One thing to do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum CheckpointOutput {
    /// Write this content to the file, whole or not at all (beside it, then renamed). Empty: remove it.
    PutBack { id: CheckpointId, path: String, content: Vec<u8> },
    /// All files are in place and are to be watched: the resource may come online.
    Ready { resource: ResourceId, watch: Vec<(u32, String)> },
    /// A file could not be put back: the resource must not come online with another one's state.
    Failed { resource: ResourceId, why: String },
    /// Read the file whole.
    Read { id: CheckpointId, path: String },
    /// Carry out this transaction, then say how it went.
    Save { id: CheckpointId, transaction: Transaction },
    /// The copy could not be made; it is tried again. To be told to people.
    Trouble { id: CheckpointId, why: String },
    /// What [`CheckpointInput::Now`] has asked for is saved.
    Copied { resource: ResourceId },
    /// Everything that had changed is saved; the files are no longer to be watched.
    Ended { resource: ResourceId },
}

#[derive(Debug)]
enum Phase {
    Restoring,
    Watching,
    Reading,
    /// Transactions that are still to be carried out; the first is under way.
    Saving {
        rest: VecDeque<Transaction>,
        new: Saved,
    },
}

#[derive(Debug)]
struct File {
    path: String,
    phase: Phase,
    /// What the cluster has.
    saved: Option<Saved>,
    /// It was here since this node holds it.
    seen: bool,
    /// First and last change that is not yet read.
    changed: Option<(Instant, Instant)>,
    not_before: Option<Instant>,
}

#[derive(Debug, Default)]
struct Watched {
    holder: String,
    files: BTreeMap<u32, File>,
    ready: bool,
    /// All of it is wanted at once.
    hurry: bool,
    ending: bool,
}

/// The manager of one node. One input, drain [`Self::poll_output`], next input.
#[derive(Debug, Default)]
pub(super) struct CheckpointManager {
    resources: BTreeMap<ResourceId, Watched>,
    output: VecDeque<CheckpointOutput>,
}

impl CheckpointManager {
    /// One input. Call with [`CheckpointInput::Deadline`] when [`Self::next_deadline`] has come.
    pub(super) fn handle(&mut self, now: Instant, input: CheckpointInput) {
        match input {
            CheckpointInput::Begin { resource, holder, newest, files } => {
                let watched = Watched { holder, ..Watched::default() };
                self.begin(now, resource, watched, newest, files);
            }
            CheckpointInput::PutBack { id, result } => self.put_back(id, result),
            CheckpointInput::Changed { id } => self.changed(now, id),
            CheckpointInput::Content { id, content } => self.content(now, id, content),
            CheckpointInput::Saved { id, result } => self.saved(now, id, result),
            CheckpointInput::Found { id, saved } => {
                if let Some(file) = self.file(id) {
                    file.saved = saved;
                }
            }
            CheckpointInput::Now { resource } => self.hurry(now, resource, false),
            CheckpointInput::End { resource } => self.hurry(now, resource, true),
            CheckpointInput::Deadline => {}
        }
        self.read_what_is_due(now);
        self.end_what_is_done();
    }

    /// The next output.
    pub(super) fn poll_output(&mut self) -> Option<CheckpointOutput> {
        self.output.pop_front()
    }

    /// When to call again at the latest.
    #[must_use]
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let files = self.resources.values().flat_map(|w| w.files.values().map(|f| (w.hurry, f)));
        files.filter_map(|(hurry, f)| f.due(hurry)).min()
    }

    fn begin(
        &mut self,
        now: Instant,
        resource: ResourceId,
        mut watched: Watched,
        newest: bool,
        files: Vec<(u32, String, Option<Saved>)>,
    ) {
        for (number, path, saved) in files {
            let phase = if let Some(saved) = saved.as_ref()
                && !newest
            {
                let id = (resource, number);
                let path = path.clone();
                let content = saved.content.clone();
                self.output.push_back(CheckpointOutput::PutBack { id, path, content });
                Phase::Restoring
            } else {
                Phase::Watching
            };
            // What was never copied, or changed while nobody watched, is copied once it is online.
            let changed = matches!(phase, Phase::Watching).then_some((now, now));
            let file = File { path, phase, saved, seen: false, changed, not_before: None };
            watched.files.insert(number, file);
        }
        self.resources.insert(resource, watched);
        self.tell_ready(resource);
    }

    /// Whatever the watch has missed is found by reading all of it.
    fn hurry(&mut self, now: Instant, resource: ResourceId, ending: bool) {
        let Some(watched) = self.resources.get_mut(&resource) else { return };
        watched.hurry = true;
        watched.ending |= ending;
        for file in watched.files.values_mut().filter(|f| !matches!(f.phase, Phase::Restoring)) {
            file.changed = Some(file.changed.map_or((now, now), |(first, _)| (first, now)));
        }
    }

    fn tell_ready(&mut self, resource: ResourceId) {
        let Some(watched) = self.resources.get_mut(&resource) else { return };
        let waiting = watched.files.values().any(|f| matches!(f.phase, Phase::Restoring));
        if waiting || watched.ready {
            return;
        }
        watched.ready = true;
        let watch = watched.files.iter().map(|(&n, f)| (n, f.path.clone())).collect();
        self.output.push_back(CheckpointOutput::Ready { resource, watch });
    }

    fn file(&mut self, (resource, number): CheckpointId) -> Option<&mut File> {
        self.resources.get_mut(&resource)?.files.get_mut(&number)
    }

    fn put_back(&mut self, id: CheckpointId, result: Result<(), String>) {
        let Some(file) = self.file(id).filter(|f| matches!(f.phase, Phase::Restoring)) else {
            return;
        };
        match result {
            Ok(()) => {
                file.phase = Phase::Watching;
                file.seen = true;
                self.tell_ready(id.0);
            }
            Err(why) => {
                let why = format!("'{}' could not be restored: {why}", file.path);
                self.resources.remove(&id.0);
                self.output.push_back(CheckpointOutput::Failed { resource: id.0, why });
            }
        }
    }

    fn changed(&mut self, now: Instant, id: CheckpointId) {
        let Some(file) = self.file(id) else { return };
        // Writing what was put back is no change of the application's.
        if !matches!(file.phase, Phase::Restoring) {
            let first = file.changed.map_or(now, |(first, _)| first);
            file.changed = Some((first, now));
        }
    }

    fn content(
        &mut self,
        now: Instant,
        id: CheckpointId,
        content: Result<Option<Vec<u8>>, String>,
    ) {
        let Some(file) = self.file(id).filter(|f| matches!(f.phase, Phase::Reading)) else {
            return;
        };
        file.phase = Phase::Watching;
        let content = match content {
            Ok(content) => content,
            Err(why) => return self.trouble(now, id, why),
        };
        file.seen |= content.is_some();
        let content = content.unwrap_or_default();
        if content.is_empty() && !file.seen && file.saved.as_ref().is_some_and(Saved::exists) {
            // Its file system may not be mounted: nobody has removed the file while it was watched.
            let why = format!(
                "'{}' is missing, so the cluster keeps its last copy: is its file system mounted?",
                file.path
            );
            self.output.push_back(CheckpointOutput::Trouble { id, why });
            return;
        }
        let same = file.saved.as_ref().map_or(content.is_empty(), |s| s.content == content);
        if same {
            return;
        }
        let former = file.saved.as_ref().map(|s| s.generation);
        let new = Saved { generation: former.unwrap_or(0) + 1, content };
        let path = file.path.clone();
        let Some(holder) = self.resources.get(&id.0).map(|w| w.holder.clone()) else { return };
        let made = pieces::transactions(id, &holder, &path, former, &new);
        let Some(file) = self.file(id) else { return };
        match made {
            Ok(rest) => {
                let first = rest.front().cloned();
                file.phase = Phase::Saving { rest, new };
                let save = first.map(|transaction| CheckpointOutput::Save { id, transaction });
                self.output.extend(save);
            }
            Err(e) => self.trouble(now, id, e.to_string()),
        }
    }

    /// Said, and tried again: the file counts as changed.
    fn trouble(&mut self, now: Instant, id: CheckpointId, why: String) {
        if let Some(file) = self.file(id) {
            file.phase = Phase::Watching;
            file.changed = Some((now, now));
            file.not_before = Some(now + AGAIN);
            self.output.push_back(CheckpointOutput::Trouble { id, why });
        }
    }

    fn saved(&mut self, now: Instant, id: CheckpointId, result: Result<(), String>) {
        let Some(file) = self.file(id) else { return };
        let Phase::Saving { rest, new } = &mut file.phase else { return };
        if let Err(why) = result {
            return self.trouble(now, id, why);
        }
        rest.pop_front();
        if let Some(transaction) = rest.front().cloned() {
            self.output.push_back(CheckpointOutput::Save { id, transaction });
        } else {
            file.saved = Some(new.clone());
            file.phase = Phase::Watching;
        }
    }

    fn read_what_is_due(&mut self, now: Instant) {
        for (&resource, watched) in &mut self.resources {
            let hurry = watched.hurry;
            let ready = watched.ready;
            for (&number, file) in &mut watched.files {
                if ready && file.due(hurry).is_some_and(|due| now >= due) {
                    (file.changed, file.not_before) = (None, None);
                    file.phase = Phase::Reading;
                    self.output.push_back(CheckpointOutput::Read {
                        id: (resource, number),
                        path: file.path.clone(),
                    });
                }
            }
        }
    }

    fn end_what_is_done(&mut self) {
        let quiet = |f: &File| matches!(f.phase, Phase::Watching) && f.changed.is_none();
        for (&resource, watched) in &mut self.resources {
            if watched.hurry && !watched.ending && watched.files.values().all(quiet) {
                watched.hurry = false;
                self.output.push_back(CheckpointOutput::Copied { resource });
            }
        }
        let done: BTreeSet<ResourceId> = self
            .resources
            .iter()
            .filter(|(_, w)| w.ending && (!w.ready || w.files.values().all(quiet)))
            .map(|(&id, _)| id)
            .collect();
        for resource in done {
            self.resources.remove(&resource);
            self.output.push_back(CheckpointOutput::Ended { resource });
        }
    }
}

impl File {
    /// When the file is to be read, if it is to be read at all.
    fn due(&self, hurry: bool) -> Option<Instant> {
        let (first, last) = self.changed?;
        if !matches!(self.phase, Phase::Watching) {
            return None;
        }
        let quiet = if hurry { first } else { (last + SETTLE).min(first + SETTLE_MAX) };
        Some(self.not_before.map_or(quiet, |at| at.max(quiet)))
    }
}
