//! Checks the documentation against the command line: every command that a page names must exist,
//! with its flags. The tests of the guides cover what the commands do.

use std::fs;
use std::path::Path;

use clap::{Command, CommandFactory};

use crate::args::Args;

/// The commands of a page: in blocks of code, and between backticks. Placeholders stay.
fn commands(page: &str) -> Vec<String> {
    let page = page.replace("\\\n", " ");
    let mut found = Vec::new();
    let mut code = false;
    for line in page.lines() {
        if line.trim_start().starts_with("```") {
            code = !code;
        } else if code {
            let line = line.split("  #").next().unwrap_or_default();
            found.extend(
                line.split("&&")
                    .map(|part| part.trim().trim_start_matches("a# ").trim_start_matches("b# "))
                    .map(str::to_owned),
            );
        } else {
            found.extend(line.split('`').skip(1).step_by(2).map(str::to_owned));
        }
    }
    found.retain(|command| command.starts_with("wolfpack "));
    found
}

/// What of a command does not exist.
fn unknown(root: &Command, command: &str) -> Option<String> {
    // What stands between quotes is for others.
    let plain: String = command.split(['"', '\'']).step_by(2).collect();
    let mut at = root;
    for word in plain.split_whitespace().skip(1) {
        if let Some(flag) = word.strip_prefix("--").filter(|flag| !flag.is_empty()) {
            let flag = flag.split('=').next().unwrap_or_default();
            let known =
                at.get_arguments().chain(root.get_arguments().filter(|a| a.is_global_set()));
            if !known
                .flat_map(|a| a.get_long_and_visible_aliases().unwrap_or_default())
                .any(|long| long == flag)
            {
                return Some(format!("--{flag}"));
            }
        } else if let Some(next) = at.find_subcommand(word) {
            at = next;
        } else if at.has_subcommands() && word.chars().all(|c| c.is_ascii_lowercase() || c == '-') {
            return Some(word.to_owned());
        }
    }
    None
}

#[test]
fn every_command_of_the_documents_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut args = Args::command();
    args.build();
    let mut wrong = Vec::new();
    let mut seen = 0;
    for folder in ["", "docs", "docs/resources", "docs/roles", "docs/internals"] {
        for entry in fs::read_dir(root.join(folder)).unwrap() {
            let path = entry.unwrap().path();
            if path.extension().is_none_or(|e| e != "md") {
                continue;
            }
            for command in commands(&fs::read_to_string(&path).unwrap()) {
                seen += 1;
                let what = unknown(&args, &command);
                wrong.extend(what.map(|what| format!("{}: '{what}' in {command}", path.display())));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(seen > 100, "only {seen} commands were found");
}

#[test]
fn what_does_not_exist_is_found() {
    let mut args = Args::command();
    args.build();
    let page = "Run `wolfpack group mov web`.\n```\na# wolfpack status --now  # x\n$ wolfpack status --json\n```\n";
    let wrong: Vec<_> =
        commands(page).iter().filter_map(|command| unknown(&args, command)).collect();
    assert_eq!(wrong, ["mov", "--now"]);
}
