//! `wolfpack resource`: creates, changes, starts and stops resources.

mod checkpoint;
pub(crate) mod equipment;

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Subcommand;
use wolfpack_admin::api::{Reply, Request};
use wolfpack_kinds::schema::AGENT_PREFIX;
use wolfpack_types::objects::ResourceState;

use crate::commands::{events, resource_type};
use crate::exit::{Exit, Failure};
use crate::flags::{self, property};
use crate::output::Output;
use crate::output::render::{self, show};
use crate::output::table::clean;
use crate::policy::{self, ResourceSet};
use crate::session::Session;
use crate::wait::{Goal, Target, Wait, change_and_wait, wait};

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
    #[command(after_long_help = crate::output::render::resource_types())]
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

pub(crate) fn run(
    session: &Session,
    output: &mut Output,
    command: &Resource,
) -> Result<(), Failure> {
    match command {
        Resource::Create { name, group, kind, depends_on, set, unchecked } => {
            let properties =
                flags::properties(set).map_err(|e| Failure::new(Exit::Usage, e, ""))?;
            if kind.starts_with(AGENT_PREFIX) {
                resource_type::register_agent(session, kind)?;
            }
            // Agents are looked at where they are installed.
            if !unchecked && !session.is_afar() {
                resource_type::validate(name, kind, &properties)?;
            }
            let note = resource_type::outside_note(name, kind, &properties);
            let disks = match depends_on[..] {
                [] => resource_type::needed_disks(session, group, kind)?,
                _ => Vec::new(),
            };
            let request = Request::ResourceCreate {
                resource: name.clone(),
                group: group.clone(),
                kind: kind.clone(),
                properties,
                depends_on: [&depends_on[..], &disks].concat(),
            };
            let mut done = format!("resource '{name}' is created in group '{group}'");
            if !disks.is_empty() {
                done += &format!(", and depends on '{}'", disks.join("', '"));
            }
            session.change(output, &request, &done)?;
            let notes = note.into_iter().chain(equipment::misplaced(session, name, kind));
            notes.for_each(|note| output.progress(&format!("note: {note}")));
            Ok(())
        }
        Resource::Set(flags) => policy::resource(session, output, flags),
        Resource::Start { name, wait } => {
            let request = Request::ResourceOnline { resource: name.clone() };
            let goal = Goal::Resource(name.clone(), Target::Online);
            change_and_wait(session, output, &request, wait.limit(), &goal)
        }
        Resource::Stop { name, wait } => {
            let request = Request::ResourceOffline { resource: name.clone() };
            let goal = Goal::Resource(name.clone(), Target::Offline);
            change_and_wait(session, output, &request, wait.limit(), &goal)
        }
        Resource::Checkpoint { name } => checkpoint::copy(session, output, name),
        Resource::Fail { name } => {
            let request = Request::ResourceFail { resource: name.clone() };
            session.change(output, &request, &format!("resource '{name}' is set to fail"))
        }
        Resource::Rename { name, to } => {
            let request = Request::ResourceRename { resource: name.clone(), to: to.clone() };
            session.change(output, &request, &format!("resource '{name}' is now '{to}'"))
        }
        Resource::Output { name, node } => show(
            session,
            output,
            &Request::ResourceOutput { resource: name.clone(), node: node.clone() },
        ),
        Resource::Crashes => events::crashes(session, output),
        Resource::Control { name, code, input } => {
            let resource = name.clone();
            let input = input.clone();
            show(
                session,
                output,
                &Request::ResourceControl { resource, code: *code, input: input.into() },
            )
        }
        Resource::Move { name, group } => {
            let request = Request::ResourceMove { resource: name.clone(), group: group.clone() };
            let done = format!("resource '{name}' is now in group '{group}', and offline");
            session.change(output, &request, &done)
        }
        Resource::Remove { name, force } => {
            let request = Request::ResourceDelete { resource: name.clone(), force: *force };
            session.change(output, &request, &format!("resource '{name}' is deleted"))
        }
        Resource::Restart { name, within } => {
            restart(session, output, name, Duration::from_secs(*within))
        }
        Resource::List { node: Some(node), .. } => of_node(session, output, node),
        Resource::Show { name } => {
            show(session, output, &Request::ResourceStatus { resource: Some(name.clone()) })
        }
        Resource::List { name, .. } => {
            show(session, output, &Request::ResourceStatus { resource: name.clone() })
        }
    }
}

fn restart(
    session: &Session,
    output: &mut Output,
    name: &str,
    limit: Duration,
) -> Result<(), Failure> {
    let goal = |target| Goal::Resource(name.to_owned(), target);
    // Somebody may have had a reason to stop it.
    if let Reply::Resources { resources } = session.ask(&goal(Target::Online).question())?
        && let Some(r) = resources.iter().find(|r| r.state != ResourceState::Online)
    {
        let what =
            format!("resource '{name}' is {}: only an online resource can be restarted", r.state);
        return Err(Failure::new(
            Exit::Invalid,
            what,
            format!("'wolfpack resource start {name}' starts it"),
        ));
    }
    session.ask(&Request::ResourceOffline { resource: name.to_owned() })?;
    let online = Request::ResourceOnline { resource: name.to_owned() };
    if let Err(failure) = wait(&goal(Target::Offline), limit, output, |status| session.ask(status))
    {
        // A stop that takes too long is not to leave it offline for good.
        session.ask(&online)?;
        return Err(failure);
    }
    change_and_wait(session, output, &online, Some(limit), &goal(Target::Online))
}

fn of_node(session: &Session, output: &mut Output, node: &str) -> Result<(), Failure> {
    let status = session.service().status()?;
    if status.nodes.iter().all(|n| n.name != node) {
        let what = format!("there is no node '{}'", clean(node));
        return Err(Failure::new(Exit::Unknown, what, "'wolfpack node list' lists them all"));
    }
    let owned = status.groups.iter().filter(|g| g.owner.as_deref() == Some(node));
    let owned: BTreeSet<&String> = owned.map(|g| &g.name).collect();
    let resources = status.resources.into_iter().filter(|r| owned.contains(&r.group)).collect();
    let answer = Reply::Resources { resources };
    output.reply(&answer, || render::reply(&answer))
}
