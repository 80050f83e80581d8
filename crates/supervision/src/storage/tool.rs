//! Runs the external programs that disks, shares and names need (`e2fsck`, `exportfs`, `nsupdate`)
//! until they finish or are cancelled. They die with their monitor, because two concurrent checks
//! of one file system would destroy it.

use std::time::Duration;

use wolfpack_host::{Error, Program};
use wolfpack_resource::kind::Fault;

use crate::sys;

/// So much of the output's end is kept.
const WORDS_MAX: usize = 4096;

/// How a program ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outcome {
    /// Exit status; none: ended by a signal.
    pub status: Option<i32>,
    /// The end of what it said, on both channels.
    pub words: String,
}

impl Outcome {
    /// What it said, on one line.
    pub fn line(&self) -> String {
        let lines: Vec<&str> =
            self.words.lines().map(str::trim).filter(|l| !l.is_empty()).collect();
        if lines.is_empty() { "no message".into() } else { lines.join("; ") }
    }
}

/// Runs a program to its end. `go_on` is asked meanwhile; when it refuses, the program is ended.
///
/// # Errors
/// It cannot be started (with what to install), or `go_on` has refused.
pub fn run(
    program: &str,
    package: &str,
    args: &[&str],
    go_on: &dyn Fn() -> Result<(), Fault>,
) -> Result<Outcome, Fault> {
    run_with(program, package, args, "", go_on)
}

/// The same, with what it reads from its standard input (a file, which it may open again as
/// `/dev/stdin`).
///
/// # Errors
/// As [`run`].
pub fn run_with(
    program: &str,
    package: &str,
    args: &[&str],
    input: &str,
    go_on: &dyn Fn() -> Result<(), Fault>,
) -> Result<Outcome, Fault> {
    go_on()?;
    let tool = Program::isolated(program).args(args).input(input).with(sys::prepare_tool);
    let mut verdict = Ok(());
    let output = tool.timeout(Duration::MAX).output_while(&mut || {
        verdict = go_on();
        verdict.is_ok()
    });
    verdict.map_err(|fault| fault.while_doing(format_args!("{program} was killed")))?;
    let output = output.map_err(|e| match e {
        Error::Missing { .. } => Fault(format!("{e} (Debian package {package})")),
        e => Fault::of(&e),
    })?;
    let mut words = output.stdout + &output.stderr;
    words.drain(..words.ceil_char_boundary(words.len().saturating_sub(WORDS_MAX)));
    Ok(Outcome { status: output.status, words })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_runs_and_its_last_words_are_kept() {
        let script =
            "i=0; while [ $i -lt 2000 ]; do echo line $i; i=$((i+1)); done; echo end >&2; exit 3";
        let done = run("/bin/sh", "dash", &["-c", script], &|| Ok(())).unwrap();
        assert_eq!(done.status, Some(3));
        assert!(done.words.len() <= 4096 && done.line().ends_with("line 1999; end"));
    }

    #[test]
    fn it_reads_what_it_is_given() {
        let args = ["-c", "cat; cat /dev/stdin"];
        let done = run_with("/bin/sh", "dash", &args, "a line\n", &|| Ok(())).unwrap();
        assert_eq!(done.line(), "a line; a line");
    }

    #[test]
    fn one_that_nobody_wants_is_ended() {
        let asked = std::cell::Cell::new(0);
        let go_on = || {
            asked.set(asked.get() + 1);
            if asked.get() > 3 { Err(Fault("enough".into())) } else { Ok(()) }
        };
        let err = run("/bin/sleep", "coreutils", &["600"], &go_on).unwrap_err();
        assert_eq!(err.0, "/bin/sleep was killed: enough");
        let err = run("/no/such/program", "the-package", &[], &|| Ok(())).unwrap_err();
        assert!(err.0.contains("Debian package the-package"), "{err}");
    }
}
