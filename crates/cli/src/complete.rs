//! Shell completion of commands, flags and the names of current cluster objects.
//!
//! The shell calls this program with `WOLFPACK_COMPLETE` set, and the program queries the local
//! service. If that does not reply promptly, names are not completed.

use std::ffi::OsStr;

use clap::{Arg, Command, CommandFactory};
use clap_complete::env::{Bash, EnvCompleter, Fish, Zsh};
use clap_complete::{ArgValueCompleter, CompleteEnv, CompletionCandidate, Shell};
use wolfpack_admin::api::{Reply, Request};

use crate::args::Args;
use crate::session::Session;

/// Tells the program that a shell asks.
const VARIABLE: &str = "WOLFPACK_COMPLETE";
/// Nobody waits longer for a key.
const TIMEOUT_S: u64 = 1;

/// What has names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Group,
    Resource,
    Node,
    Network,
    ResourceType,
    Disk,
    /// What `why` explains.
    Subject,
}

impl Kind {
    fn of(word: &str) -> Option<Self> {
        Some(match word.to_ascii_lowercase().as_str() {
            "group" => Self::Group,
            "resource" => Self::Resource,
            "node" => Self::Node,
            "network" => Self::Network,
            "resource-type" => Self::ResourceType,
            "disk" => Self::Disk,
            "why" => Self::Subject,
            _ => return None,
        })
    }

    /// All names, as the service of this node knows them.
    fn names(self) -> Vec<String> {
        let session = Session::of_environment(TIMEOUT_S);
        let request = match self {
            Self::Subject => {
                return [Self::Group, Self::Node, Self::Resource].map(Self::names).concat();
            }
            Self::Disk => Request::ClusterStatus,
            Self::Group => Request::GroupStatus { group: None },
            Self::Resource => Request::ResourceStatus { resource: None },
            Self::Node => Request::NodeStatus,
            Self::Network => Request::NetworkStatus { network: None, paths: false },
            Self::ResourceType => Request::ResourceTypeStatus { kind: None },
        };
        match session.service().ask(&request) {
            Ok(Reply::Cluster(status)) => {
                let shared =
                    crate::commands::disk::all(&session).into_iter().flatten().map(|d| d.name);
                shared.chain(status.mirrors.into_iter().map(|m| m.name)).collect()
            }
            Ok(Reply::Groups { groups }) => groups.into_iter().map(|g| g.name).collect(),
            Ok(Reply::Resources { resources }) => resources.into_iter().map(|r| r.name).collect(),
            Ok(Reply::Nodes { nodes }) => nodes.into_iter().map(|n| n.name).collect(),
            Ok(Reply::Networks { networks, .. }) => networks.into_iter().map(|n| n.name).collect(),
            Ok(Reply::ResourceTypes { types }) => {
                types.into_iter().map(|t| t.name.into_owned()).collect()
            }
            // Half a line is no place for a failure.
            _ => Vec::new(),
        }
    }
}

/// Answers a shell that asks for completions, and ends then; else nothing happens.
pub(crate) fn answer() {
    CompleteEnv::with_factory(command).var(VARIABLE).complete();
}

/// The script that has a shell ask; none for shells of which clap's own must do.
pub(crate) fn script(shell: Shell) -> Option<String> {
    let asks: &dyn EnvCompleter = match shell {
        Shell::Bash => &Bash,
        Shell::Fish => &Fish,
        Shell::Zsh => &Zsh,
        _ => return None,
    };
    let mut script = Vec::new();
    asks.write_registration(VARIABLE, "wolfpack", "wolfpack", "wolfpack", &mut script).ok()?;
    let mut script = String::from_utf8(script).ok()?;
    if shell == Shell::Zsh {
        // Loaded by the first completion, it has to answer that one too.
        script += "[[ $funcstack[1] == _wolfpack ]] && _clap_dynamic_completer_wolfpack \"$@\"\n";
    }
    Some(script)
}

/// The command line, with names for the arguments that take some.
fn command() -> Command {
    named(Args::command(), None)
}

/// What a command is about: its own name says it, or the one of its family.
fn named(command: Command, family: Option<Kind>) -> Command {
    let about = Kind::of(command.get_name()).or(family);
    // What is made has a name that nobody knows yet.
    let known = about.filter(|_| !makes(&command, about));
    command
        .mut_args(|arg| match kind(&arg, known) {
            Some(kind) => {
                arg.add(ArgValueCompleter::new(move |typed: &OsStr| matching(kind, typed)))
            }
            None => arg,
        })
        .mut_subcommands(|sub| named(sub, about))
}

fn makes(command: &Command, about: Option<Kind>) -> bool {
    let name = command.get_name();
    name == "create" || about == Some(Kind::Disk) && ["add", "mirror"].contains(&name)
}

/// What an argument names, by what stands for its value in the help: `NODE`, `GROUP,...`, `NAME`.
fn kind(arg: &Arg, about: Option<Kind>) -> Option<Kind> {
    let value = arg.get_value_names()?.first()?.as_str();
    let word = value.split([',', '[']).next().unwrap_or_default();
    match word {
        "NAME" if arg.is_positional() => about,
        "TYPE" if arg.get_possible_values().is_empty() => Some(Kind::ResourceType),
        // Where a disk is, not what the cluster calls it.
        "DISK" => None,
        word => Kind::of(word),
    }
}

/// Names that go on as what was typed, which may be a list that they end.
fn matching(kind: Kind, typed: &OsStr) -> Vec<CompletionCandidate> {
    let Some(typed) = typed.to_str() else { return Vec::new() };
    let begun = typed.rfind(',').map_or(0, |comma| comma + 1);
    let (before, typed) = typed.split_at(begun);
    let names = kind.names().into_iter().filter(|name| name.starts_with(typed));
    names.map(|name| CompletionCandidate::new(format!("{before}{name}"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the arguments of a command name.
    fn kinds(path: &[&str]) -> Vec<(String, Kind)> {
        let (mut command, mut about) = (Args::command(), None);
        for name in path {
            command = command.find_subcommand(name).unwrap().clone();
            about = Kind::of(name).or(about);
        }
        let about = about.filter(|_| !makes(&command, about));
        let all = command.get_arguments();
        all.filter_map(|arg| Some((arg.get_id().to_string(), kind(arg, about)?))).collect()
    }

    #[test]
    fn arguments_take_the_names_of_what_they_are_about() {
        let is = |path: &[&str], wanted: &[(&str, Kind)]| {
            let wanted: Vec<_> = wanted.iter().map(|(id, k)| ((*id).to_owned(), *k)).collect();
            assert_eq!(kinds(path), wanted, "{path:?}");
        };
        is(&["group", "move"], &[("name", Kind::Group), ("to", Kind::Node), ("node", Kind::Node)]);
        is(&["group", "create"], &[("preferred", Kind::Node), ("every", Kind::Node)]);
        is(&["why"], &[("first", Kind::Subject), ("second", Kind::Subject)]);
        is(&["what-if", "network-fails"], &[("network", Kind::Network)]);
        is(&["cluster", "create"], &[]);
        is(&["disk", "choose"], &[("name", Kind::Disk), ("keep", Kind::Node)]);
        is(&["disk", "mirror"], &[("network", Kind::Network)]);
        let create =
            [("group", Kind::Group), ("kind", Kind::ResourceType), ("depends_on", Kind::Resource)];
        is(&["resource", "create"], &create);
    }
}
