//! `wolfpack group`: creates, starts, stops and moves groups.

pub(crate) mod replicas;

use std::time::{Duration, Instant};

use clap::Subcommand;
use wolfpack_admin::api::Request;
use wolfpack_admin::jobs::Order;
use wolfpack_admin::replica::SWITCH_MAX;
use wolfpack_insight::rehearsals;

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::output::render::show;
use crate::policy::{self, GroupSet};
use crate::session::Session;
use crate::wait::{Goal, Target, Wait, change_and_wait};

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
    Restore(Box<replicas::GroupRestore>),
    /// Upgrade a replicated PostgreSQL to another major version, or go back
    Upgrade(Box<replicas::GroupUpgrade>),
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

pub(crate) fn run(session: &Session, output: &mut Output, command: &Group) -> Result<(), Failure> {
    match command {
        Group::Choose { name, keep, .. } => {
            let request = Request::GroupChoose { group: name.clone(), keep: keep.clone() };
            let done =
                format!("the copy on {keep} is chosen; the others are set aside and copied again");
            session.change(output, &request, &done)
        }
        Group::Rebuild { name, node } => replicas::rebuild(session, output, name, node),
        Group::Restart { name, here: true, .. } => replicas::restart_here(session, output, name),
        Group::Restart { name, dry_run, .. } => {
            let order = Order::GroupRestart { group: name.clone() };
            crate::commands::job::start(session, output, order, *dry_run)
        }
        Group::Upgrade(asked) => replicas::upgrade(session, output, asked),
        Group::Restore(asked) => replicas::restore(session, output, asked),
        Group::Create { name, preferred, every } => {
            let request = Request::GroupCreate {
                group: name.clone(),
                preferred: preferred.clone(),
                every: every.clone(),
            };
            session.change(output, &request, &format!("group '{name}' is created"))
        }
        Group::Set(flags) => policy::group(session, output, flags),
        Group::Start { name, wait } => {
            let request = Request::GroupOnline { group: name.clone() };
            let goal = Goal::Group(name.clone(), Target::Online);
            change_and_wait(session, output, &request, wait.limit(), &goal)
        }
        Group::Stop { name, wait } => {
            let request = Request::GroupOffline { group: name.clone() };
            let goal = Goal::Group(name.clone(), Target::Offline);
            change_and_wait(session, output, &request, wait.limit(), &goal)
        }
        Group::Move { name, to, node, force, wait } => {
            let to = if to.is_some() { to } else { node };
            if !force {
                // The move itself reports what is wrong with the service or the caller.
                for what in rehearsals::before_move(&session.service(), name, to.as_deref())
                    .unwrap_or_default()
                {
                    output.progress(&format!("warning: {what}"));
                }
            }
            // The service may first have to make a standby synchronous.
            let switch = if to.is_some() { SWITCH_MAX } else { Duration::ZERO };
            let session = &session.waiting_at_least(switch + session.timeout());
            let request = Request::GroupMove { group: name.clone(), to: to.clone(), force: *force };
            let goal = Goal::Group(name.clone(), Target::Moved { to: to.clone(), from: None });
            let began = Instant::now();
            change_and_wait(session, output, &request, wait.limit(), &goal).map_err(|failure| {
                // Scripts know a standby that never catches up by this exit code.
                let is_final = failure.exit == Exit::Busy && began.elapsed() > SWITCH_MAX;
                if is_final { Failure { exit: Exit::Failed, ..failure } } else { failure }
            })
        }
        Group::Rename { name, to } => {
            let request = Request::GroupRename { group: name.clone(), to: to.clone() };
            session.change(output, &request, &format!("group '{name}' is now '{to}'"))
        }
        Group::Remove { name } => {
            let request = Request::GroupDelete { group: name.clone() };
            session.change(output, &request, &format!("group '{name}' is deleted"))
        }
        Group::Show { name } => {
            show(session, output, &Request::GroupStatus { group: Some(name.clone()) })
        }
        Group::List { name } => {
            show(session, output, &Request::GroupStatus { group: name.clone() })
        }
    }
}
