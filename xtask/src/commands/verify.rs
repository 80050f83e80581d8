//! `verify` reads, `fix` writes, `tidy` checks the rules that no compiler checks.

use anyhow::{Result, bail};
use xtask::step::{Steps, git, root, run, works};

use super::{dependencies, npm, pages, tidy as rules};

pub(crate) fn verify() -> Result<()> {
    let mut steps = Steps::new(5);
    steps.run("format", "cargo", &["fmt", "--all", "--check"])?;
    steps.announce("lints");
    lints()?;
    steps.announce("lints of scripts");
    scripts()?;
    steps.announce("tidiness");
    tidy()?;
    steps.announce("dependencies");
    deny()
}

pub(crate) fn deny() -> Result<()> {
    if works("cargo", &["deny", "--version"]) {
        return run("cargo", &["deny", "check"]);
    }
    wolfpack_skip::skip("cargo-deny is not installed (cargo install cargo-deny)");
    Ok(())
}

pub(crate) fn lints() -> Result<()> {
    clippy(&["--quiet", "--", "-Dwarnings"])
}

fn clippy(options: &[&str]) -> Result<()> {
    // The first leaves out the test programs with `test = false`, and cargo ignores the second beside it.
    for targets in ["--all-targets", "--test=*"] {
        run("cargo", &[&["clippy", "--workspace", targets], options].concat())?;
    }
    Ok(())
}

/// Linters and type checkers of the other languages.
pub(crate) fn scripts() -> Result<()> {
    let on = |patterns: &[&str], program: &str, options: &[&str]| {
        let files = git(&[&["ls-files"], patterns].concat())?;
        run(program, &options.iter().copied().chain(files.lines()).collect::<Vec<_>>())
    };
    on(&["*.py"], "pyflakes3", &[])?;
    // Ansible has no types of its own.
    on(&["*.py"], "mypy", &["--strict", "--ignore-missing-imports", "--cache-dir=target/mypy"])?;
    // The first script of the lab's machines is run by BusyBox, which it takes for dash and says so.
    on(
        &["*.sh", ".ci/run", "*/preinst", "*/postinst", "*/prerm", "*/postrm"],
        "shellcheck",
        &["-Swarning", "-eSC2187"],
    )?;
    let tsc = npm::modules()?.join(".bin/tsc");
    run(&tsc.to_string_lossy(), &["-p", "crates/api/src/console"])
}

pub(crate) fn fix() -> Result<()> {
    let mut steps = Steps::new(2);
    steps.announce("lints");
    clippy(&["--fix", "--allow-dirty", "--allow-staged"])?;
    steps.run("format", "cargo", &["fmt", "--all"])
}

pub(crate) fn tidy() -> Result<()> {
    let mut problems = rules::problems(root())?;
    problems.extend(pages::problems(root())?);
    problems.extend(dependencies::problems(root())?);
    if problems.is_empty() {
        // The rules that need the product's types are tests.
        return run("cargo", &["test", "--workspace", "--test=house_rules"]);
    }
    bail!("{} untidy places:\n  {}", problems.len(), problems.join("\n  "));
}
