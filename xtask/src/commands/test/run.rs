//! A test run: plays parts, goes on after those that fail, and gives the verdict. Its journal, skips
//! and logs are in a directory below `target/test-runs/`.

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
use xtask::step::{output, root};

use super::journal::{Entry, Journal, failed_test, result_line};
use super::part::Part;
use super::skips::Skips;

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
        fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
        let append = |name| File::options().create(true).append(true).open(directory.join(name));
        append("skips")?;
        let mut journal_file = append("journal")?;
        // Ends a line that a crash has cut short.
        writeln!(journal_file)?;
        let journal = Journal::parse(&fs::read_to_string(directory.join("journal"))?);
        Ok(Self { directory, journal: Mutex::new(journal), journal_file })
    }

    pub(super) fn has_played(&self, part: &Part) -> bool {
        self.journal().has_ended(&part.name)
    }

    /// Plays a part unless it has been played. Its failure is no error: [`Self::finish`] reports it.
    pub(super) fn play(&self, part: &Part) -> Result<()> {
        if self.has_played(part) {
            return Ok(());
        }
        let (name, began) = (&part.name, Instant::now());
        eprintln!("==> {name}");
        let log = self.directory.join(name.replace("::", "-").replace(' ', "-") + ".log");
        let passed = part.execute(&log, &self.directory.join("skips"), |line| {
            let Some(test) = failed_test(line) else { return Ok(()) };
            self.record(Entry::TestFailed { part: name.clone(), test: test.into() })
        })?;
        let seconds = began.elapsed().as_secs();
        eprintln!("    {}", result_line(name, passed, seconds));
        self.record(Entry::Ended { part: name.clone(), passed, seconds })
    }

    /// Plays parts in their order, so many at once.
    pub(super) fn play_all(&self, parts: &[Part], at_once: usize) -> Result<()> {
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
        })
    }

    /// Plays all these parts at once while `main` runs.
    pub(super) fn beside(&self, parts: &[Part], main: impl FnOnce() -> Result<()>) -> Result<()> {
        thread::scope(|scope| {
            let others = scope.spawn(|| self.play_all(parts, parts.len()));
            [main(), join(others)].into_iter().collect()
        })
    }

    /// Adds the time of something that is no part to the summary.
    pub(super) fn note(&self, what: &str, took: Duration) -> Result<()> {
        self.record(Entry::Ended { part: what.into(), passed: true, seconds: took.as_secs() })
    }

    /// Prints the summary. `strict`: an unexpected skip is a failure.
    pub(super) fn finish(&self, strict: bool) -> Result<()> {
        let records = fs::read_to_string(self.directory.join("skips"))?;
        let (journal, skips) = (self.journal(), Skips::parse(&records));
        let lines = [journal.summary(), skips.summary()].concat();
        if !lines.is_empty() {
            eprintln!("==> summary; the logs are in {}", self.directory.display());
            eprintln!("    {}", lines.join("\n    "));
        }
        let failed = Vec::from_iter(journal.failed_parts());
        ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
        ensure!(!strict || skips.are_expected(), "tests were skipped unexpectedly: see above");
        Ok(())
    }

    fn record(&self, entry: Entry) -> Result<()> {
        let line = format!("{entry}\n");
        self.journal().add(entry);
        (&self.journal_file).write_all(line.as_bytes()).context("writing the journal")
    }

    fn journal(&self) -> MutexGuard<'_, Journal> {
        self.journal.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn join(worker: ScopedJoinHandle<'_, Result<()>>) -> Result<()> {
    worker.join().expect("playing a part does not panic")
}

/// Identifies the commit and all uncommitted changes; and the user, since root plays what others skip.
fn sources() -> Result<u64> {
    let mut hasher = DefaultHasher::new();
    nix::unistd::geteuid().hash(&mut hasher);
    output("git", &["rev-parse", "HEAD"])?.hash(&mut hasher);
    output("git", &["diff", "--binary", "--no-ext-diff", "HEAD"])?.hash(&mut hasher);
    let untracked = output("git", &["ls-files", "-z", "--others", "--exclude-standard"])?;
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
            run.play_all(parts, 2).unwrap();
            run
        };
        resume(&[shell("a", r#"printf 'a\tno curl\n' >>"$WOLFPACK_SKIPS""#)]);
        let run = resume(&[shell("a", "false")]);
        assert!(run.finish(false).is_ok() && run.finish(true).is_err());

        resume(&[
            shell("b", "false"),
            shell("c", "printf 'test x ... FAILED'"),
            shell("d", "true"),
        ]);
        let run = resume(&[shell("b", "true"), shell("e", "false")]);
        assert_eq!(run.finish(false).unwrap_err().to_string(), "failed: b, c, e");
        fs::remove_dir_all(directory).unwrap();
    }
}
