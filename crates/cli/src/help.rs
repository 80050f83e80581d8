//! Completes `--help`: groups the commands by task, names the manual, and gives each command its
//! examples from `examples.txt`.

use std::fmt::Write as _;

use clap::error::{ContextKind, ContextValue};
use clap::{Command, CommandFactory};

use crate::args::Args;
use crate::exit;

/// Where the package has the manual.
pub(crate) const MANUAL: &str = "/usr/share/doc/wolfpack/html";

const EXAMPLES: &str = include_str!("examples.txt");

const TASKS: [(&str, &[&str]); 7] = [
    ("See what is going on", &["status", "why", "problem", "log", "events", "console"]),
    ("Set up", &["demo", "cluster", "node", "quorum", "validate", "import"]),
    (
        "Run applications",
        &["role", "group", "resource", "disk", "files", "config", "job", "if-owner"],
    ),
    ("Test and monitor", &["what-if", "drill", "check", "notify"]),
    ("Manage from elsewhere", &["api", "access", "login", "logout"]),
    ("Back up and secure", &["database", "key"]),
    ("Look deeper", &["network", "network-interface", "resource-type", "log-level", "diagnose"]),
];

/// Adds a tip for Pacemaker's `cleanup`. An alias would also start what was stopped on purpose.
pub(crate) fn with_tip(mut error: clap::Error) -> clap::Error {
    if error.get(ContextKind::InvalidSubcommand) == Some(&ContextValue::String("cleanup".into())) {
        let tip =
            "failure counts expire by themselves; 'wolfpack group start GROUP' retries at once";
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

/// The command line with all its help.
pub(crate) fn command() -> Command {
    let root = Args::command();
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n{}\nOptions:\n{{options}}{{after-help}}",
        by_task(&root)
    );
    let more = format!(
        "'wolfpack COMMAND --help' describes a command.\n\
         The manual is {MANUAL}/index.html, and in the console at /manual/.\n\n{}",
        exit::HELP
    );
    with_examples(root, "wolfpack").help_template(template).after_help(more)
}

fn by_task(root: &Command) -> String {
    let mut text = String::new();
    for (task, names) in TASKS {
        let _ = writeln!(text, "\n{task}:");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().unwrap_or_default();
            let _ = writeln!(text, "  {:<18} {about}", command.get_name());
        }
    }
    text
}

/// `path`: the words that lead to this command.
fn with_examples(command: Command, path: &str) -> Command {
    if command.has_subcommands() {
        return command.mut_subcommands(|sub| {
            let path = format!("{path} {}", sub.get_name());
            with_examples(sub, &path)
        });
    }
    let is_own = |line: &&str| {
        line.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    let examples = Vec::from_iter(EXAMPLES.lines().filter(is_own));
    if examples.is_empty() {
        return command;
    }
    let heading = if examples.len() == 1 { "Example" } else { "Examples" };
    let examples = format!("{heading}:\n  {}", examples.join("\n  "));
    let long = command.get_after_long_help().map(|help| format!("{help}\n\n{examples}"));
    let short = command.get_after_help().map_or_else(String::new, |help| format!("{help}\n\n"));
    let command = command.after_help(short + &examples);
    match long {
        Some(long) => command.after_long_help(long),
        None => command,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    /// Commands that change nothing, by their last word.
    const READING: &str = "list show status explain get objects watch output crashes driver dump \
        check export diff certificate node-fails site-fails network-fails events validate";

    fn parse(line: &str) -> Result<Args, clap::Error> {
        // A quoted argument is one word, and a comment is none.
        let line = line.split("  #").next().unwrap();
        let parts = line.split('\'').enumerate();
        Args::try_parse_from(parts.flat_map(|(i, part)| match i % 2 {
            0 => part.split_whitespace().collect(),
            _ => vec![part],
        }))
    }

    fn without_example(command: &Command, path: &str) -> Vec<String> {
        let shown = command.get_subcommands().filter(|sub| !sub.is_hide_set());
        let mut found = Vec::from_iter(
            shown.flat_map(|sub| without_example(sub, &format!("{path} {}", sub.get_name()))),
        );
        let reads = READING.split(' ').any(|word| word == command.get_name());
        let help = command.get_after_help().unwrap_or_default().to_string();
        if !command.has_subcommands() && !reads && !help.contains("Example") {
            found.push(path.to_owned());
        }
        found
    }

    #[test]
    fn the_words_of_pacemaker_work_or_get_a_tip() {
        let parse = |line: &str| Args::try_parse_from(line.split(' '));
        for line in ["wolfpack node unstandby b", "wolfpack group move web b"] {
            assert!(parse(line).is_ok(), "{line}");
        }
        assert!(parse("wolfpack group move web b --to a").is_err());
        let error = with_tip(parse("wolfpack resource cleanup web").unwrap_err());
        assert!(error.to_string().contains("'wolfpack group start GROUP'"), "{error}");
    }

    #[test]
    fn every_command_that_changes_something_has_an_example() {
        assert_eq!(without_example(&command(), "wolfpack"), Vec::<String>::new());
    }

    #[test]
    fn every_example_is_accepted() {
        for line in EXAMPLES.lines().filter(|line| !line.is_empty()) {
            parse(line).unwrap_or_else(|e| panic!("{line}: {e}"));
        }
    }

    #[test]
    fn every_command_belongs_to_one_task() {
        let root = Args::command();
        let shown = root.get_subcommands().filter(|sub| !sub.is_hide_set());
        let mut shown = Vec::from_iter(shown.map(Command::get_name));
        let mut grouped = TASKS.map(|(_, names)| names).concat();
        shown.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, shown);
    }

    #[test]
    fn the_glossary_has_every_hidden_alias() {
        let glossary = include_str!("../../../docs/glossary.md");
        for noun in command().get_subcommands() {
            for verb in noun.get_subcommands() {
                for alias in verb.get_aliases() {
                    let row =
                        glossary.lines().find(|row| row.starts_with(&format!("| `{alias}` |")));
                    let meaning = format!("`{}`", verb.get_name());
                    assert!(row.is_some_and(|row| row.contains(&meaning)), "{noun} {alias}");
                }
            }
        }
        for line in ["group status web", "resource status ip", "why --json group web --at 2h"] {
            parse(&format!("wolfpack {line}")).unwrap();
        }
    }
}
