//! `wolfpack config export|diff|apply`: exports groups and resources as text, compares such a text
//! with the cluster, and applies it.

mod agents;
mod check;

use std::path::{Path, PathBuf};

use clap::Subcommand;
use serde_json::json;
use wolfpack_admin::api::MISTAKES_MAX;
use wolfpack_insight::config::{self, Plan, Stopped};

use crate::declared::Wrong;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::output::table::clean;
use crate::session::Session;
use crate::text_file;

/// Prints the configuration of the cluster.
pub(crate) fn export(session: &Session, output: &mut Output) -> Result<(), Failure> {
    let mut name = [0; 4];
    getrandom::fill(&mut name)
        .map_err(|e| Failure::new(Exit::Internal, format!("no entropy: {e}"), ""))?;
    let text = config::export(&session.service().status()?, u32::from_le_bytes(name))?;
    output.local(&json!({ "reply": "config", "toml": text }), &text)
}

/// All mistakes of a file, each with its line.
pub(crate) fn failure(path: &Path, wrong: &[Wrong]) -> Failure {
    let lines =
        wrong.iter().map(|(line, why)| format!("{}:{line}: {}", path.display(), clean(why)));
    let lines: Vec<String> = lines.collect();
    let count = match wrong.len() {
        1 => "1 mistake".into(),
        MISTAKES_MAX => format!("at least {MISTAKES_MAX} errors"),
        n => format!("{n} mistakes"),
    };
    Failure::new(Exit::Invalid, format!("{count}; nothing was changed\n{}", lines.join("\n")), "")
}

/// How a file is applied.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct How {
    /// What the file does not have is deleted.
    pub(crate) delete: bool,
    pub(crate) dry_run: bool,
    /// Agents are not asked.
    pub(crate) unchecked: bool,
    /// What others have changed since the export is taken back, or would be (`diff`).
    pub(crate) force: bool,
}

/// Says what the file would change, and makes it so unless it is a trial.
pub(crate) fn apply(
    session: &Session,
    output: &mut Output,
    path: &Path,
    how: How,
) -> Result<(), Failure> {
    let How { delete, dry_run, unchecked, force } = how;
    let text = text_file::read(path)?;
    if text.trim().is_empty() {
        let what = format!("{} is empty; nothing was changed", path.display());
        return Err(Failure::new(
            Exit::Invalid,
            what,
            "check whether 'wolfpack config export' failed",
        ));
    }
    let stopped = |why| stopped(path, why);
    let mut plan = Plan::new(&session.service(), &text, delete).map_err(stopped)?;
    if !plan.taken_back.is_empty() && !force {
        return Err(conflict(path, &plan.taken_back));
    }
    let mut wrong = Vec::new();
    let types = agents::register(session, &plan.steps, &mut wrong)?;
    if !unchecked && wrong.is_empty() && !session.is_afar() {
        agents::validate(&plan.declared, &plan.steps, &mut wrong)?;
    }
    if !wrong.is_empty() {
        return Err(failure(path, &wrong));
    }
    plan.steps.splice(..0, types);
    let words: Vec<&String> = plan.steps.iter().flat_map(|s| &s.words).collect();
    let mut said: Vec<String> = words.iter().map(|w| clean(w)).collect();
    said.extend(plan.taken_back.iter().map(|(_, why)| format!("! {}", clean(why))));
    said.extend(plan.left.words());
    let parts = plan.parts();
    let value = json!({
        "reply": "config-applied",
        "changes": words,
        "dry_run": dry_run,
        "parts": parts,
        "left_alone": plan.left,
    });
    if plan.steps.is_empty() {
        said.push("the cluster matches the file".into());
        return output.local(&value, &said.join("\n"));
    }
    let told = |made, number, of| {
        output.progress(&format!("part {number} of {of}: {made} changes made"));
    };
    plan.carry_out(&session.service(), dry_run, told).map_err(stopped)?;
    said.push(match (dry_run, parts) {
        (true, 1) => "nothing was changed: 'wolfpack config apply' applies this".into(),
        (true, n) => {
            format!("nothing was changed: 'wolfpack config apply' applies this, in {n} parts")
        }
        (false, 1) => "done, as one change".into(),
        (false, n) => format!("done, in {n} parts"),
    });
    output.local(&value, &said.join("\n"))
}

fn stopped(path: &Path, why: Stopped) -> Failure {
    match why {
        Stopped::Mistakes(wrong) => failure(path, &wrong),
        Stopped::Refused(error) => error.into(),
        Stopped::Halfway { made, of, why } => {
            let why = Failure::from(why);
            let what = format!("only {made} of {of} changes were made: {}", why.what);
            Failure::new(why.exit, what, "correct this, then repeat the command to make the others")
        }
    }
}

/// Why the text is not applied.
fn conflict(path: &Path, taken_back: &[Wrong]) -> Failure {
    let lines = taken_back.iter();
    let lines = lines.map(|(line, why)| format!("{}:{line}: {}", path.display(), clean(why)));
    let lines: Vec<String> = lines.collect();
    let what = format!(
        "this file would undo later changes by others; nothing was changed\n{}",
        lines.join("\n")
    );
    let advice = "export again and repeat your changes there, or undo theirs with --force";
    Failure::new(Exit::Invalid, what, advice)
}

#[derive(Subcommand, Debug)]
pub(crate) enum Config {
    /// Check a node's configuration file, and print the resulting time budget
    Check { file: PathBuf },
    /// Print all groups and resources with their properties, as TOML
    Export,
    /// Show what 'apply' would change
    Diff {
        file: PathBuf,
        /// Delete groups and resources that the file does not have
        #[arg(long)]
        delete: bool,
    },
    /// Apply a file of groups and resources as one change, or not at all (a file with many thousand
    /// changes is checked as a whole, then applied in parts)
    Apply {
        file: PathBuf,
        /// Delete what the file does not have; it must be offline
        #[arg(long)]
        delete: bool,
        /// Only show the changes, and whether they are possible
        #[arg(long)]
        dry_run: bool,
        /// Do not have OCF agents check their parameters
        #[arg(long)]
        unchecked: bool,
        /// Undo what others have changed since the file was exported
        #[arg(long)]
        force: bool,
    },
}

pub(crate) fn run(session: &Session, output: &mut Output, command: &Config) -> Result<(), Failure> {
    match command {
        Config::Check { file } => check::check_config(file, output),
        Config::Export => export(session, output),
        Config::Diff { file, delete } => {
            let how = How { delete: *delete, dry_run: true, force: true, unchecked: false };
            apply(session, output, file, how)
        }
        Config::Apply { file, delete, dry_run, unchecked, force } => apply(
            session,
            output,
            file,
            How { delete: *delete, dry_run: *dry_run, unchecked: *unchecked, force: *force },
        ),
    }
}
