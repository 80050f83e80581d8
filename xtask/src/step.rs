//! Steps of a command: each is announced, run with its output shown, and timed.

use std::path::Path;
use std::process::{Command, ExitStatus};
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::as_from_a_shell;

static RUNNING: AtomicI32 = AtomicI32::new(0);

/// The process of the step that runs now.
pub fn running() -> Option<i32> {
    Some(RUNNING.load(Ordering::Relaxed)).filter(|&pid| pid > 0)
}

/// The repository's root.
pub fn root() -> &'static Path {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().unwrap_or(here)
}

/// A number that is fresh with every commit, and the same for everybody who has that commit. A source
/// archive has no commit, and gets 0.
///
/// # Errors
/// git is missing, or cannot read the checkout.
pub fn commit_number() -> Result<u64> {
    if !root().join(".git").exists() {
        return Ok(0);
    }
    let text = git(&["rev-parse", "--short=12", "HEAD"])?;
    let hex = text.trim().get(..12);
    hex.and_then(|hex| u64::from_str_radix(hex, 16).ok()).context("git names no commit")
}

/// What git prints about the repository. Git would refuse root a checkout of another user, whose code
/// root is running already.
///
/// # Errors
/// As [`output`].
pub fn git(args: &[&str]) -> Result<String> {
    let trusted = format!("safe.directory={}", root().display());
    output("git", &[&["-c", &trusted], args].concat())
}

/// How long this process has run. It was cargo before, so the build of `xtask` counts.
///
/// # Errors
/// `ps` is missing.
pub fn age() -> Result<Duration> {
    let seconds = output("ps", &["-o", "etimes=", "-p", &std::process::id().to_string()])?;
    Ok(Duration::from_secs(seconds.trim().parse().context("the age of this process, by ps")?))
}

/// What a program prints, run in the repository's root.
///
/// # Errors
/// It cannot be started, or it fails.
pub fn output(program: &str, args: &[&str]) -> Result<String> {
    let mut command = Command::new(program);
    command.args(args).current_dir(root()).stderr(std::process::Stdio::inherit());
    let done =
        as_from_a_shell(&mut command).output().with_context(|| format!("starting '{program}'"))?;
    if !done.status.success() {
        bail!("`{program} {}` failed: {}", args.join(" "), done.status);
    }
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
}

/// A run of steps, which are counted.
#[derive(Debug)]
pub struct Steps {
    number: u32,
    of: u32,
}

impl Steps {
    /// For so many steps.
    pub const fn new(of: u32) -> Self {
        Self { number: 0, of }
    }

    /// Runs a program as the next step.
    ///
    /// # Errors
    /// It cannot be started, or it fails.
    pub fn run(&mut self, what: &str, program: &str, args: &[&str]) -> Result<()> {
        self.announce(what);
        let began = Instant::now();
        run(program, args)?;
        eprintln!("    {what}: {:.1} s", began.elapsed().as_secs_f32());
        Ok(())
    }

    /// Announces the next step.
    pub fn announce(&mut self, what: &str) {
        self.number += 1;
        eprintln!("==> [{}/{}] {what}", self.number, self.of);
    }
}

/// Runs a program in the repository's root, with its output shown.
///
/// # Errors
/// It cannot be started, or it fails.
pub fn run(program: &str, args: &[&str]) -> Result<()> {
    let mut command = Command::new(program);
    let status = wait_for(command.args(args).current_dir(root()))
        .with_context(|| format!("starting '{program}'"))?;
    if !status.success() {
        bail!("`{program} {}` failed: {status}", args.join(" "));
    }
    Ok(())
}

/// Runs a program to its end, with its output shown. Whoever ends this one ends it too.
///
/// # Errors
/// It cannot be started.
pub fn wait_for(command: &mut Command) -> std::io::Result<ExitStatus> {
    let mut child = as_from_a_shell(command).spawn()?;
    RUNNING.store(i32::try_from(child.id()).unwrap_or(0), Ordering::Relaxed);
    let status = child.wait();
    RUNNING.store(0, Ordering::Relaxed);
    status
}

/// Whether a program can be started and ends well with these arguments; its output is not shown.
pub fn works(program: &str, args: &[&str]) -> bool {
    let mut command = Command::new(program);
    command.args(args).stdout(std::process::Stdio::null()).stderr(std::process::Stdio::null());
    as_from_a_shell(command.current_dir(root())).status().is_ok_and(|s| s.success())
}
