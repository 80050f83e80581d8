//! Command-line argument definitions.

use std::path::PathBuf;

use clap::{Parser, Subcommand, ValueEnum};

use crate::access::Access;
use crate::api::Api;
use crate::console::Console;
use crate::database::Database;
use crate::disk::DiskCommand;
use crate::events::Events;
use crate::flags::property;
use crate::import::Import;
use crate::kinds::ResourceType;
use crate::log::Log;
use crate::login::Login;
use crate::membership::{Node, Quorum};
use crate::policy::{GroupSet, ResourceSet};
use crate::session::Session;
use crate::wait::Wait;
use crate::what_if::WhatIf;
use crate::why::Why;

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
    Drill(crate::drill::Drill),
    /// Report to Icinga, Nagios or Zabbix: one line, and exit code 0 to 3
    #[command(after_help = crate::check::HELP)]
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
    Role(crate::role::Role),
    /// Keep configuration, certificates and code equal on a group's possible owners
    #[command(subcommand)]
    Files(crate::files::Files),
    /// Run a command only on the node that runs a group, for crontabs and timers
    IfOwner(crate::if_owner::IfOwner),
    /// Follow or cancel the work of 'role', 'drill' and 'node update'
    #[command(subcommand)]
    Job(crate::job::Job),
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
    Problem(crate::problem::Problem),
    /// Send incidents and problems to a webhook, a mail address or a program
    #[command(subcommand)]
    Notify(crate::notify::Notify),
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

#[derive(Subcommand, Debug)]
pub(crate) enum Cluster {
    /// Create a cluster on this machine, or, if it has a configuration file, from the nodes in that
    /// file
    #[command(after_help = crate::setup::NEXT)]
    Create {
        /// Name of the new cluster
        name: String,
        /// Accept a witness disk that has other data, and overwrite it
        #[arg(long)]
        overwrite: bool,
        #[command(flatten)]
        setup: Box<crate::setup::SetupOptions>,
    },
    /// Show the cluster's state, problems first (same as 'wolfpack status')
    #[command(alias = "status")]
    Show {
        /// Keep it on the screen, with the newest events; q ends it
        #[arg(long, short)]
        watch: bool,
    },
    /// Change properties of the cluster
    Set(crate::policy::ClusterSet),
    /// Switch on the new features after all nodes were upgraded; cannot be undone
    #[command(after_help = UPGRADE)]
    Upgrade {
        /// Succeed if the cluster is upgraded already
        #[arg(long)]
        if_needed: bool,
    },
    /// Stop all groups and the cluster service on all nodes
    #[command(after_help = SHUTDOWN)]
    Shutdown {
        /// Confirm the outage
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// Change the IP addresses of nodes, before or after those of their machines
    #[command(after_help = READDRESS)]
    Readdress(crate::life::Readdress),
    /// Make every role a plain server again with the newest data, and end the cluster
    #[command(alias = "destroy")]
    Dissolve(crate::life::Dissolve),
}

const READDRESS: &str = "\
Run it on each node whose address changes, and on one that has the quorum. It changes no interface.";

/// How a cluster is upgraded.
const UPGRADE: &str = "\
First, on one node after the other, install the new package and run 'systemctl restart wolfpack-guard'.
Its groups move away; wait until it is a member again. Until 'cluster upgrade' the cluster uses the protocol
of the former release, and each node can return to that release. Afterwards it is refused.";

/// What shutting down means.
const SHUTDOWN: &str = "\
Groups that are online now come online again when the cluster service is started on the nodes
('systemctl start wolfpackd'): on their last or their preferred owners. To stop one node only, and keep
its groups running elsewhere, stop its cluster service.

Example, for the script of a UPS on every node:
  wolfpack cluster shutdown --yes --wait=300; systemctl poweroff";

#[derive(Subcommand, Debug)]
pub(crate) enum Group {
    /// List the groups with their states, nodes and resources
    #[command(alias = "status")]
    List {
        /// The released `group status NAME`.
        #[arg(hide = true)]
        name: Option<String>,
    },
    /// Show one group with its resources and properties
    Show { name: String },
    /// Create an empty group
    Create {
        name: String,
        /// Preferred owners, best first
        #[arg(long, value_name = "NODE,...", value_delimiter = ',')]
        preferred: Vec<String>,
        /// Make it a clone, which runs on each of these nodes at the same time
        #[arg(long, value_name = "NODE,...|all", conflicts_with = "preferred")]
        every: Option<String>,
    },
    /// Go on with one node's copy of a replicated database when no up-to-date copy is left
    Choose {
        name: String,
        /// The node whose data all others get
        #[arg(long, value_name = "NODE")]
        keep: String,
        /// Confirm that commits which only other copies have are lost
        #[arg(long, required = true)]
        yes: bool,
    },
    /// Replace a standby's copy of a replicated database by a new full copy
    Rebuild {
        name: String,
        /// The standby's node
        #[arg(long)]
        node: String,
    },
    /// Restart the servers of a replicated database, one after the other
    Restart {
        name: String,
        /// Only the server on this node
        #[arg(long, conflicts_with = "dry_run")]
        here: bool,
        /// Only show the plan
        #[arg(long)]
        dry_run: bool,
    },
    /// Replace a replicated database by a backup
    Restore(Box<crate::replicas::GroupRestore>),
    /// Upgrade a replicated PostgreSQL to another major version, or go back
    Upgrade(Box<crate::replicas::GroupUpgrade>),
    /// Change properties of a group
    Set(Box<GroupSet>),
    /// Start the group's resources
    #[command(alias = "online")]
    Start {
        name: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Stop the group's resources; they stay offline until the group is started
    #[command(alias = "offline")]
    Stop {
        name: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Move the group to another node (switchover)
    Move {
        name: String,
        /// The new owner; default: the best other node
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
        /// The same as --to, in the form that users of pcs and crmsh type
        #[arg(hide = true, conflicts_with = "to")]
        node: Option<String>,
        /// Also to a node that is known to lack a disk, program or plug-in of the group
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// Rename the group
    Rename {
        name: String,
        /// Its new name
        to: String,
    },
    /// Remove an empty group
    #[command(alias = "delete")]
    Remove { name: String },
}

#[derive(Subcommand, Debug)]
pub(crate) enum Resource {
    /// List the resources with their states
    #[command(alias = "status")]
    List {
        /// The released `resource status NAME`.
        #[arg(hide = true)]
        name: Option<String>,
        /// Only the resources of the groups that this node owns
        #[arg(long, value_name = "NODE", conflicts_with = "name")]
        node: Option<String>,
    },
    /// Show one resource with its properties
    Show { name: String },
    /// Create a resource in a group
    #[command(after_long_help = crate::render::resource_types())]
    Create {
        name: String,
        /// The group that it belongs to
        #[arg(long, value_name = "GROUP")]
        group: String,
        /// Such as ip-address or ocf:heartbeat:nginx; 'wolfpack resource-type list' shows all, and --help the
        /// properties of the built-in ones
        #[arg(long = "type", value_name = "TYPE")]
        kind: String,
        /// A resource of the group that must be online before this one, or several of which one is
        /// enough (a|b); may be repeated. Default for a unit, program, script, share or VM: the group's
        /// disks with a mount point
        #[arg(long, value_name = "RESOURCE[|...]")]
        depends_on: Vec<String>,
        /// A property of the type; may be repeated
        #[arg(long = "set", value_name = "KEY=VALUE", value_parser = property)]
        set: Vec<(String, String)>,
        /// Do not have an OCF agent check its parameters
        #[arg(long)]
        unchecked: bool,
    },
    /// Change properties of a resource
    Set(Box<ResourceSet>),
    /// Start the resource, and what it depends on
    #[command(alias = "online")]
    Start {
        name: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Stop the resource, and what depends on it
    #[command(alias = "offline")]
    Stop {
        name: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Restart the resource and what depends on it; this does not count as a failure
    Restart {
        name: String,
        /// Wait at most so long for the stop, and again for the start
        #[arg(long, value_name = "SECONDS", default_value_t = 180, value_parser = |text: &str| crate::flags::seconds(text, 86_400))]
        within: u64,
    },
    /// Copy the resource's files (property 'checkpoints') to the cluster now
    Checkpoint { name: String },
    /// Make the resource fail, for a test
    Fail { name: String },
    /// Rename a resource that is offline
    Rename {
        name: String,
        /// Its new name
        to: String,
    },
    /// Show what an application or unit has written last, or before it failed
    Output {
        name: String,
        /// Default: its owner
        #[arg(long)]
        node: Option<String>,
    },
    /// List the crashes of resource monitors on all nodes, with signal, resource and entry point
    Crashes,
    /// Send a control code to a plug-in's resource that is online on this node, and print its answer
    Control {
        name: String,
        /// A code that the plug-in defines; 1000 or higher
        code: u32,
        /// Text for the plug-in
        #[arg(default_value = "")]
        input: String,
    },
    /// Move an offline resource to another group on the same node, with all that dependencies connect with it
    Move {
        name: String,
        /// Its new group
        #[arg(long, value_name = "GROUP")]
        group: String,
    },
    /// Remove a resource that is offline or has failed
    #[command(alias = "delete")]
    Remove {
        name: String,
        /// Also one that could not be stopped; its remaining parts continue without the cluster
        #[arg(long)]
        force: bool,
    },
}

#[derive(Subcommand, Debug)]
pub(crate) enum Network {
    /// List the networks with their states
    #[command(alias = "status")]
    List {
        /// The released `network status NAME`.
        #[arg(hide = true)]
        name: Option<String>,
        /// With loss, round trip, jitter and last gaps of each path from this node
        #[arg(long)]
        paths: bool,
    },
    /// Show one network
    Show {
        name: String,
        /// With loss, round trip, jitter and last gaps of each path from this node
        #[arg(long)]
        paths: bool,
    },
    /// Show this node's network driver: event loop, delays, datagrams, refusals
    Driver,
    /// Decode captured cluster traffic
    Dump(crate::capture::Dump),
}

#[derive(Subcommand, Debug)]
pub(crate) enum NetworkInterface {
    /// List each node's interfaces with their states
    #[command(alias = "status")]
    List,
}

#[derive(Subcommand, Debug)]
#[command(after_help = KEY_CHANGE)]
pub(crate) enum Key {
    /// Create a new cluster key; copy the file to every node
    Generate { file: PathBuf },
    /// Print this machine's public key for the configuration; create it if missing
    Node {
        #[arg(default_value = "/var/lib/wolfpack/node.key")]
        file: PathBuf,
    },
    /// Have the service on this node read its key file again (like SIGHUP)
    #[command(after_help = KEY_CHANGE)]
    Reload,
    /// Change the cluster key on all members while the cluster runs; machines that only have the old key
    /// are refused afterwards
    #[command(after_help = KEY_CHANGE)]
    Rotate {
        /// Nodes that are down: copy the key file to them before you start them
        #[arg(long, value_name = "NODE,...", value_delimiter = ',')]
        without: Vec<String>,
    },
    /// One step of a key change: rewrite this node's key file (then: key reload)
    #[command(after_help = KEY_CHANGE)]
    RotateStep {
        step: RotateStep,
        /// File with the new key from 'key generate'; the same on all nodes
        new: PathBuf,
        /// The key file of this node
        #[arg(long, value_name = "FILE", default_value = "/etc/wolfpack/cluster.key")]
        file: PathBuf,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum RotateStep {
    /// 1: the new key is accepted in addition to the current one
    Accept,
    /// 2: the new key is used; the old one is still accepted
    Switch,
    /// 3: the old key is no longer accepted
    Finish,
}

/// How the cluster key is changed.
const KEY_CHANGE: &str = "\
'wolfpack key rotate' changes the cluster key on all members while the cluster runs, and then the passwords
with which replicated databases log in to each other. If it is interrupted, run it again on any member.
To change the key manually, create the new key once
('wolfpack key generate NEW') and copy it to every node. Then run three steps, each on ALL nodes
before the next:
  1. wolfpack key rotate-step accept NEW && wolfpack key reload
  2. wolfpack key rotate-step switch NEW && wolfpack key reload
  3. wolfpack key rotate-step finish NEW && wolfpack key reload
Nodes that are one step apart can communicate; nodes that are two steps apart cannot. On a node that is
down, run the steps without the reload before you start it. A step can be repeated.
Finally remove NEW: the key file contains the key.";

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
