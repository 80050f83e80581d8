//! Command-line argument definitions.

use std::path::PathBuf;

use clap::{Parser, Subcommand};

use crate::commands::access::Access;
use crate::commands::api::Api;
use crate::commands::cluster::Cluster;
use crate::commands::config::Config;
use crate::commands::console::Console;
use crate::commands::database::Database;
use crate::commands::disk::DiskCommand;
use crate::commands::events::Events;
use crate::commands::group::Group;
use crate::commands::import::Import;
use crate::commands::key::Key;
use crate::commands::log::Log;
use crate::commands::login::Login;
use crate::commands::network::{Network, NetworkInterface};
use crate::commands::node::Node;
use crate::commands::quorum::Quorum;
use crate::commands::resource::Resource;
use crate::commands::resource_type::ResourceType;
use crate::commands::what_if::WhatIf;
use crate::commands::why::Why;
use crate::session::Session;

/// Administers a Wolfpack failover cluster from one of its nodes.
#[derive(Parser, Debug)]
#[command(name = "wolfpack", version, subcommand_required = true)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(crate) session: Session,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Create, configure, upgrade, stop or dissolve the cluster
    #[command(subcommand)]
    Cluster(Cluster),
    /// Show the cluster's state, problems first
    Status {
        /// Keep it on the screen, with the newest events; q ends it
        #[arg(long, short)]
        watch: bool,
    },
    /// Explain the state of a group, resource, node or the quorum
    Why(Why),
    /// Show what a failure or a move would cause, without trying it
    #[command(subcommand)]
    WhatIf(WhatIf),
    /// Prove a failover by making one, now or on a schedule
    Drill(crate::commands::drill::Drill),
    /// Report to Icinga, Nagios or Zabbix: one line, and exit code 0 to 3
    #[command(after_help = crate::commands::check::HELP)]
    Check {
        /// Only this group; default: the whole cluster
        group: Option<String>,
    },
    /// Show the events of all nodes, or a single failover with its times
    Log(Log),
    /// Show or change how much this node logs, until its cluster service restarts
    LogLevel {
        #[arg(value_name = "info|debug")]
        level: Option<wolfpack_types::log::LogLevel>,
    },
    /// List, join, drain, update and remove nodes
    #[command(subcommand)]
    Node(Node),
    /// Make a database or another application highly available in one command
    #[command(subcommand)]
    Role(crate::commands::role::Role),
    /// Keep configuration, certificates and code equal on a group's possible owners
    #[command(subcommand)]
    Files(crate::commands::files::Files),
    /// Run a command only on the node that runs a group, for crontabs and timers
    IfOwner(crate::commands::if_owner::IfOwner),
    /// Follow or cancel the work of 'role', 'drill' and 'node update'
    #[command(subcommand)]
    Job(crate::commands::job::Job),
    /// Start, stop, move and configure groups: resources that fail over together
    #[command(subcommand)]
    Group(Group),
    /// Manage resources: disks, addresses and applications of groups
    #[command(subcommand)]
    Resource(Resource),
    /// Manage shared and mirrored disks
    #[command(subcommand)]
    Disk(DiskCommand),
    /// Show resource types with their properties; register plug-ins
    #[command(subcommand)]
    ResourceType(ResourceType),
    /// Show and change votes and witness
    #[command(subcommand)]
    Quorum(Quorum),
    /// Show the cluster's networks and the paths to other nodes
    #[command(subcommand)]
    Network(Network),
    /// Show the nodes' network interfaces
    #[command(subcommand)]
    NetworkInterface(NetworkInterface),
    /// Show the events of this node, with their causes
    Events(Events),
    /// Back up and restore the cluster's own configuration database; read and write its keys
    #[command(subcommand)]
    Database(Database),
    /// Create and change the cluster key
    #[command(subcommand)]
    Key(Key),
    /// Export and apply groups and resources as a file; check a node's file
    #[command(subcommand)]
    Config(Config),
    /// List the open problems with their ids, and acknowledge one
    #[command(subcommand)]
    Problem(crate::commands::problem::Problem),
    /// Send incidents and problems to a webhook, a mail address or a program
    #[command(subcommand)]
    Notify(crate::commands::notify::Notify),
    /// Switch the Cluster API (HTTPS) on and off
    #[command(subcommand)]
    Api(Api),
    /// Create, list and remove tokens for the Cluster API
    #[command(subcommand)]
    Access(Access),
    /// Print a link that opens the console in a browser, once
    Console(Console),
    /// Manage a cluster from this machine, over its Cluster API; without an address: list the logins
    Login(Login),
    /// End a login
    Logout {
        /// As 'wolfpack login' lists it; default: the last login
        name: Option<String>,
    },
    /// Convert a configuration of Pacemaker or keepalived for 'config apply'
    #[command(subcommand)]
    Import(Import),
    /// Check this machine and its cluster for anything that prevents a failover
    Validate,
    /// Show a failover on this machine alone; needs no cluster and no root
    Demo {
        /// The fault
        scenario: Option<String>,
        /// List the faults
        #[arg(long)]
        list: bool,
        /// Show every command and every event
        #[arg(long)]
        verbose: bool,
    },
    /// Collect logs and states of this node in an archive, without secrets
    Diagnose {
        /// The archive; default: named by machine and time, in this directory
        file: Option<PathBuf>,
    },
    /// Write manual pages and shell completions
    #[command(hide = true)]
    Generate {
        /// Directory to write into
        directory: PathBuf,
    },
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clap::CommandFactory;

    use super::*;
    use crate::flags::properties;

    fn parse(line: &str) -> Result<Args, clap::Error> {
        Args::try_parse_from(std::iter::once("wolfpack").chain(line.split_whitespace()))
    }

    #[test]
    fn the_command_line_is_consistent() {
        Args::command().debug_assert();
    }

    #[test]
    fn waiting_is_optional_and_has_a_default() {
        let limit = |line: &str| match parse(line).unwrap().command {
            Command::Group(Group::Start { wait, .. }) => wait.limit(),
            other => panic!("{other:?}"),
        };
        assert_eq!(limit("group start web"), None);
        assert_eq!(limit("group online web --wait"), Some(Duration::from_secs(60)));
        assert_eq!(limit("group online --wait web"), Some(Duration::from_secs(60)));
        assert_eq!(limit("group online --wait=5 web"), Some(Duration::from_secs(5)));
        assert_eq!(limit("group online --wait=2m web"), Some(Duration::from_secs(120)));
        assert!(parse("group online web --wait=0").is_err());
        assert!(parse("group online web --wait=10ms").is_err());
        assert!(parse("group online web --wait=soon").is_err());
    }

    #[test]
    fn a_resource_with_everything() {
        let args = parse(
            "resource create app --group web --type generic-application --depends-on ip \
             --depends-on disk --set command=/bin/a=b --set directory=/ --json",
        )
        .unwrap();
        assert!(args.session.json);
        let Command::Resource(Resource::Create { depends_on, set, kind, .. }) = args.command else {
            panic!("something else")
        };
        assert_eq!(kind, "generic-application");
        assert_eq!(depends_on, ["ip", "disk"]);
        let properties = properties(&set).unwrap();
        assert_eq!(properties["command"], "/bin/a=b");
        assert_eq!(properties["directory"], "/");
    }

    #[test]
    fn mistakes_are_refused() {
        for line in [
            "",
            "group",
            "group online",
            "group create",
            "resource create x --group g",
            "resource create x --group g --type t --set novalue",
            "resource create x --group g --type t --set =v",
            "events --after minus",
            "events --severity fatal",
            "events --kind eclipse",
            "events --chain 2:7 --follow",
            "status --timeout 0",
            "frobnicate",
        ] {
            assert_eq!(parse(line).unwrap_err().exit_code(), 2, "accepted '{line}'");
        }
    }

    #[test]
    fn preferred_owners_are_a_list() {
        let Command::Group(Group::Create { preferred, .. }) =
            parse("group create web --preferred a,b").unwrap().command
        else {
            panic!("something else")
        };
        assert_eq!(preferred, ["a", "b"]);
    }
}
