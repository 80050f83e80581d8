//! Checkpoints: files that travel with a resource (its `checkpoints` property). They are restored
//! before it comes online here, watched and saved while it is online, and saved once more after it
//! has stopped.
//!
//! This module drives [`manager`], which decides when to save and which version is
//! newer. Each resource with checkpoints has its own thread for them, so that a hung directory
//! blocks no other resource.

mod cluster;
mod directory;
mod files;
mod manager;
mod record;
mod watch;

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io::{Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use wolfpack_host::{boottime, lock};
use wolfpack_resource::kind::{Authority, Fault};
use wolfpack_supervision::node::Setup;
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::monitor::{OnlineMode, ResourceSpec};
use wolfpack_types::{Instant, ResourceId, checkpoints};

use self::cluster::Cluster;
use self::record::Record;
use self::watch::Watch;
use crate::checkpoint::manager::{CheckpointInput, CheckpointManager, CheckpointOutput, hold, run};

/// Everything is read this often, noticed or not: what is written through a mapping, or by another
/// machine, wakes no watch.
const LOOK: Duration = Duration::from_secs(60);
const LOOK_WHILE_STALE: Duration = Duration::from_secs(5);

/// Between attempts to reach the database, which may be regrouping.
const AGAIN: Duration = Duration::from_millis(200);

/// How long the last copy may take.
const LAST: Duration = Duration::from_secs(10);

/// Different troubles that are kept in mind.
const TOLD_MAX: usize = 64;

/// What the thread is told; the end of the stream: the files are nobody's here any more.
const COPY: u8 = b'c';
const END: u8 = b'e';

/// Tells people.
pub(crate) type Tell = Box<dyn Fn(String) + Send>;

/// The hand on the files of a resource that is online.
#[derive(Debug)]
pub(crate) struct CheckpointWatcher {
    name: String,
    thread: UnixStream,
    stale: Stale,
}

/// Why the cluster's copy is older than the files, as long as it is.
type Stale = Arc<Mutex<Option<String>>>;

impl CheckpointWatcher {
    /// Makes the files what the cluster has, and watches them from then on. None: the resource has no
    /// checkpoints.
    ///
    /// # Errors
    /// The cluster's database or the files cannot be reached, as long as there is the right to wait: the
    /// resource must not come online with older ones.
    pub(crate) fn begin(
        spec: &ResourceSpec,
        setup: &Setup,
        mode: OnlineMode,
        authority: &dyn Authority,
        tell: Tell,
    ) -> Result<Option<Self>, Fault> {
        let paths = checkpoints::of(&spec.properties);
        if paths.is_empty() {
            return Ok(None);
        }
        let paths: Vec<String> = paths.iter().map(|p| p.display().to_string()).collect();
        let socket = setup.config.run_dir.join("api.sock");
        let record = Record::new(&setup.config.state_dir, spec.id);
        let holder = format!("{} {}", setup.instance, boottime().0);
        let run_by = take(spec.id, &socket, &holder, authority)?;
        let holds = record.read().map_err(|e| Fault::of(&e).while_doing("reading its record"))?;
        let own = run_by.filter(|run_by| holds.contains(run_by));
        let files = insist(authority, || {
            Cluster::new(spec.id, &socket).copies(&holder, &paths).map_err(|e| e.to_string())
        })?;
        let watch = Watch::new().map_err(|e| Fault::of(&e).while_doing("watching checkpoints"))?;
        let resource = spec.id;
        let manager = CheckpointManager::default();
        let asked = None;
        let told = BTreeSet::new();
        let stale = Stale::default();
        let mut driver = Driver {
            resource,
            socket,
            manager,
            watch,
            tell,
            asked,
            told,
            stale: stale.clone(),
            ended: false,
        };
        // What runs already has its files.
        let newest = own.is_some() || mode == OnlineMode::Restore;
        let begin = CheckpointInput::Begin { resource, holder: holder.clone(), newest, files };
        let kept = record.place_of_replaced(holds.is_empty());
        driver.put_back(
            begin,
            &kept.map_err(|e| Fault::of(&e).while_doing("recording checkpoints"))?,
        )?;
        // Whichever of both the cluster has after a power cut now, it is this node's.
        let holds: Vec<&str> = own.iter().map(String::as_str).chain([&*holder]).collect();
        record.write(&holds).map_err(|e| Fault::of(&e).while_doing("recording checkpoints"))?;
        insist(authority, || {
            Cluster::new(resource, &driver.socket).carry_out(run(resource, &holder))
        })?;
        let (thread, words) = UnixStream::pair().map_err(|e| Fault::of(&e))?;
        let run = thread::Builder::new().name("checkpoints".into());
        run.spawn(move || driver.run(words)).map_err(|e| Fault::of(&e))?;
        Ok(Some(Self { name: spec.name.clone(), thread, stale }))
    }

    pub(crate) fn concerns(&self) -> Vec<Concern> {
        let stale = lock(&self.stale).clone();
        ConcernKind::Other.of(stale.map(|why| {
            format!("its checkpoints are not copied, so a move would bring back older files: {why}")
        }))
    }

    /// Has everything copied now.
    pub(crate) fn copy(&self) {
        // A thread that is gone has said why.
        let _ = (&self.thread).write_all(&[COPY]);
    }

    /// The resource has ended: copies what has changed last. What cannot be copied in time is lost to the
    /// next owner, and that is said.
    pub(crate) fn end(self) {
        let waited = self.thread.set_read_timeout(Some(LAST));
        let asked = waited.and_then(|()| (&self.thread).write_all(&[END]));
        if asked.and_then(|()| (&self.thread).read_exact(&mut [0])).is_err() {
            tracing::warn!(resource = self.name, "its last changes of files were not copied");
        }
    }
}

/// Repeats what may fail while the cluster regroups, as long as the resource may come online.
fn insist<T>(
    authority: &dyn Authority,
    mut act: impl FnMut() -> Result<T, String>,
) -> Result<T, Fault> {
    loop {
        authority.remaining()?;
        let why = match act() {
            Ok(done) => return Ok(done),
            Err(why) => why,
        };
        authority.wait(AGAIN).map_err(|over| Fault(format!("its checkpoints: {why} ({over})")))?;
    }
}

/// Takes hold of the copies; as whose the resource has run last.
fn take(
    id: ResourceId,
    socket: &Path,
    holder: &str,
    authority: &dyn Authority,
) -> Result<Option<String>, Fault> {
    insist(authority, || {
        let mut cluster = Cluster::new(id, socket);
        let (former, run_by) = cluster.holders()?;
        // Else an attempt has succeeded whose answer was lost.
        if former.as_deref() != Some(holder) {
            cluster.carry_out(hold(id, former.as_deref(), holder))?;
        }
        Ok(run_by)
    })
}

struct Driver {
    resource: ResourceId,
    socket: PathBuf,
    manager: CheckpointManager,
    watch: Watch,
    tell: Tell,
    /// The word of who waits for a copy.
    asked: Option<String>,
    /// Trouble that was told: once is enough.
    told: BTreeSet<String>,
    stale: Stale,
    ended: bool,
}

impl Driver {
    /// Up to where the resource may come online.
    fn put_back(&mut self, begin: CheckpointInput, kept: &Path) -> Result<(), Fault> {
        self.manager.handle(boottime(), begin);
        while let Some(output) = self.manager.poll_output() {
            match output {
                CheckpointOutput::PutBack { id, path, content } => {
                    let place = kept.join(path.trim_start_matches('/'));
                    let is_kept = files::save_replaced(Path::new(&path), &content, &place).map_err(|why| {
                        format!("this node's files in {path} cannot be kept ({why}), so they are not replaced: move them away")
                    })?;
                    if is_kept {
                        tracing::info!(
                            "the files that are replaced in {path} are kept in {}",
                            place.display()
                        );
                    }
                    let result = files::put_back(Path::new(&path), &content).map_err(|f| f.0);
                    self.manager.handle(boottime(), CheckpointInput::PutBack { id, result });
                }
                CheckpointOutput::Ready { .. } => return Ok(()),
                CheckpointOutput::Failed { why, .. } => return Err(Fault(why)),
                _ => {}
            }
        }
        Err("its files were not restored".into())
    }

    fn run(mut self, mut words: UnixStream) {
        let resource = self.resource;
        // What is read is watched from then on: the first look is now.
        let mut look = boottime();
        while !self.ended {
            self.wait(&words, look);
            let now = boottime();
            let mut word = [0];
            match words.set_nonblocking(true).and_then(|()| words.read(&mut word)) {
                // Whatever has changed since is somebody else's.
                Ok(0) => return,
                Ok(_) if word == [END] => {
                    self.manager.handle(now, CheckpointInput::End { resource });
                }
                Ok(_) => {
                    self.asked = Cluster::new(resource, &self.socket).asked();
                    self.manager.handle(now, CheckpointInput::Now { resource });
                }
                Err(_) => {}
            }
            for number in self.watch.changed() {
                let id = (resource, number);
                self.manager.handle(now, CheckpointInput::Changed { id });
            }
            if now >= look {
                look = now + LOOK;
                self.manager.handle(now, CheckpointInput::Now { resource });
            }
            self.manager.handle(boottime(), CheckpointInput::Deadline);
            self.work();
            // Only a complete copy ends the warning.
            if lock(&self.stale).is_some() {
                look = look.min(now + LOOK_WHILE_STALE);
            }
        }
        // Who has asked may have given up.
        let _ = words.write_all(&[END]);
    }

    fn wait(&self, words: &UnixStream, look: Instant) {
        let until = self.manager.next_deadline().map_or(look, |at| at.min(look));
        let left = until.since(boottime()) + Duration::from_millis(1);
        let timeout = PollTimeout::try_from(left).unwrap_or(PollTimeout::MAX);
        let mut fds = [
            PollFd::new(words.as_fd(), PollFlags::POLLIN),
            PollFd::new(self.watch.as_fd(), PollFlags::POLLIN),
        ];
        // Interrupted: looked at again.
        let _ = poll(&mut fds, timeout);
    }

    fn work(&mut self) {
        let mut trouble = false;
        while let Some(output) = self.manager.poll_output() {
            let input = match output {
                CheckpointOutput::Read { id, path } => {
                    let seen =
                        &mut |at: &Path, name: Option<&OsStr>| self.watch.add(id.1, at, name);
                    let content = files::read(Path::new(&path), seen).map_err(|f| f.0);
                    CheckpointInput::Content { id, content }
                }
                CheckpointOutput::Save { id, transaction } => {
                    let mut cluster = Cluster::new(id.0, &self.socket);
                    let result = cluster.carry_out(transaction);
                    // What cannot be read now is read after the next refusal.
                    if result.is_err()
                        && let Ok(saved) = cluster.copy(id)
                    {
                        self.manager.handle(boottime(), CheckpointInput::Found { id, saved });
                    }
                    CheckpointInput::Saved { id, result }
                }
                CheckpointOutput::Trouble { why, .. } => {
                    trouble = true;
                    *lock(&self.stale) = Some(why.clone());
                    self.trouble(&why);
                    continue;
                }
                CheckpointOutput::Copied { .. } => {
                    if !trouble {
                        self.told.clear();
                        *lock(&self.stale) = None;
                    }
                    self.answer("");
                    continue;
                }
                CheckpointOutput::Ended { .. } => {
                    self.ended = true;
                    continue;
                }
                _ => continue,
            };
            self.manager.handle(boottime(), input);
        }
        if let Some(e) = self.watch.missing.take() {
            self.trouble(&format!(
                "not all directories can be watched ({e}), so changes are only checked every {} s; \
                 raise fs.inotify.max_user_watches",
                LOOK.as_secs()
            ));
        }
    }

    fn trouble(&mut self, why: &str) {
        self.answer(why);
        if self.told.len() >= TOLD_MAX {
            self.told.clear();
        }
        if self.told.insert(why.to_owned()) {
            (self.tell)(why.to_owned());
        }
    }

    fn answer(&mut self, why: &str) {
        let Some(asked) = self.asked.take() else { return };
        if let Err(e) = Cluster::new(self.resource, &self.socket).answer(&asked, why) {
            tracing::warn!("cannot answer the request for a copy: {e}");
        }
    }
}
