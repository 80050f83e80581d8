//! A test run: plays parts, goes on after those that fail, and gives the verdict. Its journal, skips
//! and logs are in a directory below `target/test-runs/`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Write;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use xtask::programs;
use xtask::step::{git, root};

use super::journal::{Entry, Journal, Kind};
use super::part::Part;
use super::skips::Skips;

/// A test that takes longer gets a line when it ends, so that a run shows its progress.
const NOTED_FROM: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Run {
    directory: PathBuf,
    journal: Mutex<Journal>,
    journal_file: File,
}

impl Run {
    pub(super) fn new() -> Result<Self> {
        let name = format!("{}-{}", UNIX_EPOCH.elapsed()?.as_secs(), std::process::id());
        Self::open(programs::directory("test-runs")?.join(name))
    }

    /// The one run of the present sources, with what it has played so far.
    pub(super) fn resume() -> Result<Self> {
        let directory = programs::directory("test-runs")?.join(format!("all-{:016x}", sources()?));
        if directory.exists() {
            eprintln!("==> resuming the run in {}", directory.display());
        }
        Self::open(directory)
    }

    fn open(directory: PathBuf) -> Result<Self> {
        fs::create_dir_all(&directory).with_context(|| {
            format!(
                "cannot make {}. If an earlier run was root's, take its files back with 'sudo chown -R $USER target'",
                directory.display()
            )
        })?;
        let append = |name| File::options().create(true).append(true).open(directory.join(name));
        append("skips")?;
        let mut journal_file = append("journal")?;
        // Ends a line that a crash has cut short.
        writeln!(journal_file)?;
        let journal = Journal::parse(&fs::read_to_string(directory.join("journal"))?);
        Ok(Self { directory, journal: Mutex::new(journal), journal_file })
    }

    pub(super) fn has_played(&self, part: &Part) -> bool {
        self.journal().result(&part.name).is_some()
    }

    /// How long a part took, if it has passed.
    pub(super) fn seconds(&self, name: &str) -> Option<u64> {
        self.journal().seconds(name)
    }

    /// Plays a part unless it has been played. Its failure is no error: [`Self::finish`] reports it.
    pub(super) fn play(&self, part: &Part) -> Result<()> {
        if self.has_played(part) {
            return Ok(());
        }
        if part.kind == Kind::Step {
            eprintln!("==> {}", part.name);
        }
        let began = Instant::now();
        let log =
            self.directory.join(part.name.replace("::", "-").replace([' ', '/'], "-") + ".log");
        let passed = part.execute(&log, &self.directory.join("skips"))?;
        let took = began.elapsed();
        let entry =
            Entry { kind: part.kind, name: part.name.clone(), passed, seconds: took.as_secs() };
        if part.kind == Kind::Step || !passed || took >= NOTED_FROM {
            eprintln!("    {entry}");
        }
        self.record(entry)
    }

    /// Plays a group of parts in their order, so many at once. The summary has the group's time.
    pub(super) fn play_all(&self, group: &str, parts: &[Part], at_once: usize) -> Result<()> {
        let left = parts.iter().filter(|part| !self.has_played(part)).count();
        if left == 0 {
            return Ok(());
        }
        eprintln!("==> {group}: {left} to play, {at_once} at once");
        let began = Instant::now();
        let next = AtomicUsize::new(0);
        let work = || {
            while let Some(part) = parts.get(next.fetch_add(1, Ordering::Relaxed)) {
                self.play(part)?;
            }
            Ok(())
        };
        thread::scope(|scope| {
            let workers: Vec<_> = (0..at_once).map(|_| scope.spawn(work)).collect();
            workers.into_iter().try_for_each(join)
        })?;
        let passed = parts.iter().all(|part| self.journal().result(&part.name) == Some(true));
        self.note(group, passed, began.elapsed())
    }

    /// Adds something that is no part to the summary.
    pub(super) fn note(&self, name: &str, passed: bool, took: Duration) -> Result<()> {
        self.record(Entry { kind: Kind::Step, name: name.into(), passed, seconds: took.as_secs() })
    }

    /// Prints the summary. `strict`: an unexpected skip is a failure.
    pub(super) fn finish(&self, strict: bool) -> Result<()> {
        let records = fs::read_to_string(self.directory.join("skips"))?;
        let skips = Skips::parse(&records);
        let journal = self.journal();
        let lines = [journal.summary(), skips.summary(strict)].concat();
        if !lines.is_empty() {
            eprintln!("==> summary; the logs are in {}", self.directory.display());
            eprintln!("    {}", lines.join("\n    "));
            println!("{}", journal.count(skips.count()));
        }
        let failed = Vec::from_iter(BTreeSet::from_iter(journal.failed()));
        ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
        ensure!(!strict || skips.are_expected(), "tests were skipped unexpectedly: see above");
        Ok(())
    }

    fn record(&self, entry: Entry) -> Result<()> {
        let line = entry.record();
        self.journal().add(entry);
        (&self.journal_file).write_all(line.as_bytes()).context("writing the journal")
    }

    fn journal(&self) -> MutexGuard<'_, Journal> {
        self.journal.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Does both at the same time.
pub(super) fn beside(
    side: impl FnOnce() -> Result<()> + Send,
    main: impl FnOnce() -> Result<()>,
) -> Result<()> {
    thread::scope(|scope| {
        let side = scope.spawn(side);
        [main(), join(side)].into_iter().collect()
    })
}

fn join(worker: ScopedJoinHandle<'_, Result<()>>) -> Result<()> {
    worker.join().expect("playing a part does not panic")
}

/// Identifies the commit and all uncommitted changes; and the user, since root plays what others skip.
fn sources() -> Result<u64> {
    let mut hasher = DefaultHasher::new();
    nix::unistd::geteuid().hash(&mut hasher);
    git(&["rev-parse", "HEAD"])?.hash(&mut hasher);
    git(&["diff", "--binary", "--no-ext-diff", "HEAD"])?.hash(&mut hasher);
    let untracked = git(&["ls-files", "-z", "--others", "--exclude-standard"])?;
    for file in untracked.split_terminator('\0') {
        (file, fs::read(root().join(file)).ok()).hash(&mut hasher);
    }
    Ok(hasher.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resumed_run_keeps_skips_and_failures_and_plays_the_rest() {
        let directory = std::env::temp_dir().join(format!("wolfpack-run-{}", std::process::id()));
        let shell = |name, script| Part::new(name, "sh", &["-c", script]).quiet();
        let resume = |parts: &[Part]| {
            let run = Run::open(directory.clone()).unwrap();
            run.play_all("group", parts, 2).unwrap();
            run
        };
        resume(&[shell("a", r#"printf 'a\tno curl\n' >>"$WOLFPACK_SKIPS""#)]);
        let run = resume(&[shell("a", "false")]);
        assert!(run.finish(false).is_ok() && run.finish(true).is_err());

        resume(&[shell("b", "false"), shell("d", "true")]);
        let run = resume(&[shell("b", "true"), shell("e", "false")]);
        assert_eq!(run.finish(false).unwrap_err().to_string(), "failed: b, e, group");
        fs::remove_dir_all(directory).unwrap();
    }
}
