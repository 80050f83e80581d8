//! The threads that notice changes of one guest, and have them recorded. Its images and its state have their own,
//! so that they never wait for libvirt.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use wolfpack_admin::guest::TROUBLE_VALUE;
use wolfpack_guests::files::{HALT_MAX, UNRESUMED};
use wolfpack_guests::images::Sight;
use wolfpack_host::lock;

use crate::bell::Bell;
use crate::subject::{STATUS_FILES, Subject, definition_file};
use crate::xml::Xml;
use crate::{snapshots, state};

const TICK: Duration = Duration::from_millis(500);
/// A change is looked at twice, because the times of files are coarse.
const SOON: Duration = Duration::from_secs(1);
const AGAIN: Duration = Duration::from_mins(1);
/// Firmware writes its variables byte by byte.
const REST: Duration = Duration::from_millis(50);

/// Its threads end with it.
pub(crate) struct Follower {
    subject: Mutex<Arc<Subject>>,
    /// Of the state, and of the definition.
    troubles: Mutex<[Option<String>; 2]>,
}

/// When a kind of record is due.
#[derive(Default)]
struct Watch {
    stamps: Vec<Option<[i64; 2]>>,
    is_locked: bool,
    due: Option<Instant>,
    has_failed: bool,
}

impl Watch {
    fn is_due(&mut self, bell: &Bell, subject: &Subject, mut paths: Vec<PathBuf>) -> bool {
        paths.push(subject.files.path(UNRESUMED));
        paths.iter().flat_map(|path| path.ancestors().take(2)).for_each(|path| bell.watch(path));
        let stamp =
            |path: &PathBuf| path.metadata().ok().map(|about| [about.ctime(), about.ctime_nsec()]);
        let stamps = Vec::from_iter(paths.iter().map(stamp));
        let is_locked = subject.files.is_locked();
        let now = Instant::now();
        let has_changed = (&stamps, is_locked) != (&self.stamps, self.is_locked);
        let is_due = has_changed || self.due.is_none_or(|at| now >= at);
        if is_due {
            (self.stamps, self.is_locked, self.due) =
                (stamps, is_locked, Some(now + if has_changed { SOON } else { AGAIN }));
        }
        is_due
    }
}

impl Follower {
    pub(crate) fn start(subject: Arc<Subject>, bell: &Arc<Bell>) -> Arc<Self> {
        subject.files.release(Duration::ZERO);
        let follower = Arc::new(Self { subject: Mutex::new(subject), troubles: Mutex::default() });
        follower.spawn(bell, |_, subject, bell, recorded| follow_images(subject, bell, recorded));
        follower.spawn(bell, |follower, subject, bell, watch: &mut Watch| {
            let Some(text) = subject.local_text() else { return };
            if watch.is_due(
                bell,
                subject,
                Xml::parse(&text).map(|xml| state::paths(&xml)).unwrap_or_default(),
            ) {
                follower.conclude(subject, 0, watch, subject.record_state().map(|()| None));
            }
            thread::sleep(REST);
        });
        follower.spawn(bell, |follower, subject, bell, watch: &mut Watch| {
            let name = subject.name();
            let paths =
                [[subject.status_file(), definition_file(&name)], snapshots::directories(&name)]
                    .concat();
            if watch.is_due(bell, subject, paths) && !watch.is_locked {
                follower.conclude(subject, 1, watch, subject.record_definition(false));
            }
            thread::sleep(REST);
        });
        follower
    }

    pub(crate) fn update(&self, subject: Arc<Subject>) {
        *lock(&self.subject) = subject;
    }

    fn spawn<T: Default + 'static>(
        self: &Arc<Self>,
        bell: &Arc<Bell>,
        look: fn(&Self, &Subject, &Bell, &mut T),
    ) {
        let weak = Arc::downgrade(self);
        let bell = Arc::clone(bell);
        thread::spawn(move || {
            let mut memory = T::default();
            let mut heard = 0;
            while let Some(follower) = weak.upgrade() {
                let subject = Arc::clone(&lock(&follower.subject));
                look(&follower, &subject, &bell, &mut memory);
                drop(follower);
                heard = bell.wait(heard, TICK);
            }
        });
    }

    fn conclude(
        &self,
        subject: &Subject,
        index: usize,
        watch: &mut Watch,
        outcome: Result<Option<String>>,
    ) {
        let is_repeated = std::mem::replace(&mut watch.has_failed, outcome.is_err());
        let mut troubles = lock(&self.troubles);
        match outcome {
            Ok(trouble) => troubles[index] = trouble,
            // A look fails when the guest ends or a snapshot is deleted during it.
            Err(_) if !is_repeated => {}
            Err(e) => troubles[index] = Some(format!("its changes are not recorded: {e:#}")),
        }
        let is_told = subject.qemu().is_none()
            || subject.put(TROUBLE_VALUE, &troubles.iter().flatten().next().cloned()).is_ok();
        if watch.has_failed || !is_told {
            watch.due = Some(Instant::now() + SOON);
        }
    }
}

/// V6: QEMU stands still until the change is recorded, so the announcement of a switch precedes the switch.
/// The thread of the definition repeats and reports what fails here.
fn follow_images(subject: &Subject, bell: &Bell, recorded: &mut Option<(i32, Sight)>) {
    bell.watch(Path::new(STATUS_FILES));
    let Some(pid) = subject.qemu() else { return };
    let Ok(sight) = subject.sight() else { return };
    let former =
        recorded.replace((pid, sight.clone())).filter(|(of, _)| *of == pid).map(|(_, sight)| sight);
    if former.as_ref() == Some(&sight) {
        return;
    }
    if former.is_some() || sight.switch.is_some() {
        // The record is needed all the more if this fails.
        let _ = subject.files.halt(pid);
    }
    let began = Instant::now();
    while subject.record_images().is_err()
        && subject.qemu() == Some(pid)
        && began.elapsed() < HALT_MAX
    {
        thread::sleep(REST);
    }
    subject.files.release(Duration::ZERO);
}
