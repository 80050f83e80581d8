//! Notices that a backup or snapshot has replaced a copy (R7), which brings the stamp back too.
//!
//! The *age* is a counter in the data directory that grows while the data changes. Once a value is durable
//! there, it is repeated in the node's state directory, and later in the keeper's report.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use nix::fcntl::OFlag;
use wolfpack_host::lock;

use crate::engine::Site;

const PACE: Duration = Duration::from_secs(1);

/// All ages have one length, so that writing one needs no free block and cannot be torn.
fn text(age: u64) -> String {
    format!("{age:020}\n")
}

/// Copies of 0.2.0 have no age, and a power cut can leave a new file without its content.
fn read(path: &Path) -> Result<u64> {
    match fs::read(path) {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(0),
        bytes => {
            let bytes = bytes.with_context(|| format!("reading {}", path.display()))?;
            Ok(String::from_utf8_lossy(&bytes).trim().parse().unwrap_or_default())
        }
    }
}

fn write(file: &File, age: u64) -> io::Result<()> {
    file.write_all_at(text(age).as_bytes(), 0).and_then(|()| file.sync_data())
}

impl Site<'_> {
    fn age_name(&self) -> String {
        format!("{}.age", self.stamp_name())
    }

    fn age_note(&self) -> PathBuf {
        self.setup.state_dir.join(format!("age-{}", self.setup.definition))
    }

    /// The age in the data directory, and the highest that is known outside it.
    fn ages(&self) -> Result<(u64, u64)> {
        let known = read(&self.age_note())?.max(self.age.load(Relaxed));
        Ok((read(&self.properties.data.join(self.age_name()))?, known))
    }

    /// `is_backup`: no server has run on the data since it was copied. That is right only for a copy that
    /// has just been stamped, whose age nobody knows yet.
    pub(crate) fn is_set_back(&self, is_backup: bool) -> Result<bool> {
        let (inside, known) = self.ages()?;
        Ok(inside < known || is_backup && known > 0 && inside == known)
    }

    /// Makes a copy that is about to be stamped older than all backups of former ones.
    pub(super) fn renew_age(&self) -> Result<()> {
        let age = text(self.ages()?.1.saturating_add(1));
        self.shell(r#"printf %s "$2" > "$1"; sync "$1" ."#, &[&self.age_name(), &age])
    }

    fn open_ages(&self) -> Result<(File, File, u64)> {
        let path = self.properties.data.join(self.age_name());
        if !path.exists() {
            self.renew_age()?;
        }
        // The server's user could have put a link or a pipe there.
        let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
        let inside = File::options().write(true).custom_flags(flags.bits()).open(&path)?;
        let is_theirs = inside.metadata()?.uid() == self.user.uid.as_raw();
        ensure!(is_theirs, "{} does not belong to {}", path.display(), self.user.name);
        let note = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(self.age_note())?;
        Ok((inside, note, read(&path)?))
    }
}

/// Raises the age of a running server's copy, in a thread, because either disk may hang.
#[derive(Debug, Default)]
pub(crate) struct Ageing {
    thread: Option<(SyncSender<()>, JoinHandle<()>)>,
    /// The server's position at the last step, and when that was.
    last: Option<(String, Instant)>,
    trouble: Arc<Mutex<Option<String>>>,
}

impl Ageing {
    pub(crate) fn observe(&mut self, site: &Site<'_>, position: &str) {
        let is_well = lock(&self.trouble).is_none();
        if self
            .last
            .as_ref()
            .is_some_and(|(last, at)| is_well && last == position || at.elapsed() < PACE)
        {
            return;
        }
        self.last = Some((position.into(), Instant::now()));
        if self.thread.is_none() {
            *lock(&self.trouble) = self.start(site).err().map(|e| format!("{e:#}"));
        }
        // If the queue is full, a step is still to come.
        let _ = self.thread.as_ref().map(|(steps, _)| steps.try_send(()));
    }

    fn start(&mut self, site: &Site<'_>) -> Result<()> {
        let (inside, note, mut age) = site.open_ages()?;
        let known = Arc::clone(&site.age);
        let trouble = Arc::clone(&self.trouble);
        let (steps, due) = sync_channel(1);
        let thread = std::thread::spawn(move || {
            // The last step follows the server's last write.
            for () in due.iter().chain([()]) {
                age = age.saturating_add(1);
                let written = write(&inside, age).and_then(|()| {
                    known.store(age, Relaxed);
                    write(&note, age)
                });
                *lock(&trouble) = written.err().map(|e| e.to_string());
            }
        });
        self.thread = Some((steps, thread));
        Ok(())
    }

    /// The server has ended.
    pub(crate) fn finish(self) {
        if let Some((steps, thread)) = self.thread {
            drop(steps);
            // A panic has been printed.
            let _ = thread.join();
        }
    }

    pub(crate) fn concern(&self) -> Option<String> {
        let trouble = lock(&self.trouble).clone()?;
        Some(format!(
            "the age of its copy cannot be noted, so a restore may go unnoticed: {trouble}"
        ))
    }
}
