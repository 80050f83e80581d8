//! Dispatches a command: builds its request, sends it, and prints the reply.

use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use serde_json::json;
use wolfpack_insight::rehearsals;
use wolfpack_types::VersionRange;
use wolfpack_types::api::{Reply, Request};
use wolfpack_types::jobs::Order;
use wolfpack_types::log::LogLevel;
use wolfpack_types::replica::SWITCH_MAX;
use wolfpack_types::schema::AGENT_PREFIX;

use crate::args::{
    Args, Cluster, Command, Config, Group, Key, Network, NetworkInterface, Resource,
};
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::render::show;
use crate::replicas;
use crate::session::Session;
use crate::wait::{Goal, Target, change_and_wait};
use crate::{
    capture, config, database, disk, events, flags, generate, kinds, local, log, membership,
    policy, rotate, status, what_if, why,
};

/// Carries out the command.
pub(crate) fn run(args: &Args, output: &mut Output) -> Result<(), Failure> {
    let session = &crate::reach::session(args)?;
    let before = matches!(args.command, Command::Resource(Resource::Set(_)))
        .then(|| session.service().summary().ok())
        .flatten();
    carry_out(session, output, &args.command)?;
    if may_release_units(&args.command) && !session.is_afar() {
        // Only root reaches the sentry. For others, start guards go within seconds.
        let _ = await_start_guards(session);
    }
    if matches!(
        args.command,
        Command::Cluster(Cluster::Create { .. }) | Command::Node(membership::Node::Token(_))
    ) && !session.is_afar()
    {
        crate::validate::warn_of_firewall(output);
    }
    if matches!(args.command, Command::Api(crate::api::Api::Enable(_))) && !session.is_afar() {
        crate::validate::warn_of_api_port(session, output);
    }
    // The change is made, so a status that cannot be read is no failure.
    if may_narrow_owners(&args.command)
        && let Ok(status) = session.service().summary()
    {
        for note in before.iter().flat_map(|before| crate::equipment::outdated(before, &status)) {
            output.progress(&format!("note: {note}"));
        }
        for problem in crate::readiness::owners(&status) {
            output.progress(&format!("note: {}: {}", problem.what, problem.advice));
        }
    }
    Ok(())
}

const fn may_release_units(command: &Command) -> bool {
    matches!(
        command,
        Command::Resource(Resource::Remove { .. })
            | Command::Config(Config::Apply { dry_run: false, .. })
    )
}

/// A script may start the unit of a deleted resource in its next line.
fn await_start_guards(session: &Session) -> io::Result<usize> {
    let mut sentry =
        UnixStream::connect(session.socket.with_file_name(wolfpack_types::sightings::SOCKET))?;
    sentry.set_read_timeout(Some(session.timeout()))?;
    sentry.read(&mut [0])
}

/// Whether a command can take possible owners from a group: by its lists, mirrors, needs or nodes.
const fn may_narrow_owners(command: &Command) -> bool {
    matches!(
        command,
        Command::Resource(Resource::Create { .. } | Resource::Set(_) | Resource::Move { .. })
            | Command::Group(Group::Set(_))
            | Command::Node(membership::Node::Remove { .. })
            | Command::Config(Config::Apply { dry_run: false, .. })
    )
}

fn carry_out(session: &Session, output: &mut Output, command: &Command) -> Result<(), Failure> {
    match command {
        Command::Cluster(Cluster::Create { name, overwrite, setup }) => {
            crate::setup::create(session, output, name, *overwrite, setup)
        }
        Command::Cluster(Cluster::Show { watch: true }) | Command::Status { watch: true } => {
            status::watch(session, output)
        }
        Command::Cluster(Cluster::Show { .. }) | Command::Status { .. } => {
            status::status(session, output)
        }
        Command::Why(command) => why::why(session, output, command),
        Command::Log(wanted) => log::log(session, output, wanted),
        Command::LogLevel { level } => log_level(session, output, *level),
        Command::WhatIf(what) => what_if::what_if(session, output, what),
        Command::Drill(asked) => crate::drill::run(session, output, asked),
        Command::Check { .. } => unreachable!("main runs it, because its exit codes differ"),
        Command::Cluster(Cluster::Set(flags)) => policy::cluster(session, output, flags),
        Command::Cluster(Cluster::Upgrade { if_needed }) => upgrade(session, output, *if_needed),
        Command::Cluster(Cluster::Shutdown { yes: false, .. }) => {
            let what = "this stops all groups on all nodes";
            Err(Failure::new(Exit::Usage, what, "to continue, repeat it with --yes"))
        }
        Command::Cluster(Cluster::Shutdown { yes: true, wait }) => {
            crate::life::shutdown(session, output, wait.limit())
        }
        Command::Cluster(Cluster::Readdress(asked)) => asked.run(session, output),
        Command::Cluster(Cluster::Dissolve(asked)) => asked.run(session, output),
        Command::Node(command) => membership::node(session, output, command),
        Command::Quorum(command) => membership::quorum(session, output, command),
        Command::Network(Network::List { name, paths }) => {
            let request = Request::NetworkStatus { network: name.clone(), paths: *paths };
            show(session, output, &request)
        }
        Command::Network(Network::Show { name, paths }) => {
            let request = Request::NetworkStatus { network: Some(name.clone()), paths: *paths };
            show(session, output, &request)
        }
        Command::Network(Network::Driver) => show(session, output, &Request::NetworkDriver),
        Command::Network(Network::Dump(wanted)) => capture::dump(wanted, output),
        Command::NetworkInterface(NetworkInterface::List) => {
            show(session, output, &Request::NetworkInterfaceStatus)
        }
        Command::Disk(command) => disk::run(session, output, command),
        Command::Group(command) => group(session, output, command),
        Command::Resource(command) => resource(session, output, command),
        Command::ResourceType(command) => kinds::run(session, output, command),
        Command::Events(wanted) => events::events(session, output, wanted),
        Command::Database(command) => database::run(session, output, command),
        Command::Key(Key::Generate { file }) => local::generate_key(file, output),
        Command::Key(Key::Reload) => {
            let done = "this node now uses the content of its cluster key file";
            let done = done.to_owned() + &crate::join::still_open();
            session.change(output, &Request::KeyReload, &done)
        }
        Command::Key(Key::Rotate { without }) => {
            let request = Request::KeyRotate { without: without.clone() };
            // Three steps on all members.
            let reply = session.patient(Duration::from_secs(60)).ask(&request)?;
            rotate::renew_passwords(&session.service())?;
            output.reply(&reply, || {
                let mut done =
                    "all members use the new cluster key; machines that only have the old key are \
                     refused"
                        .to_owned();
                for node in without {
                    done += &format!("\ncopy the key file to node '{node}' before you start it");
                }
                done + &crate::join::still_open()
            })
        }
        Command::Key(Key::RotateStep { step, new, file }) => rotate::step(*step, new, file, output),
        Command::Key(Key::Node { file }) => capture::node_key(file, output),
        Command::Config(Config::Check { file }) => local::check_config(file, output),
        Command::Config(Config::Export) => config::export(session, output),
        Command::Config(Config::Diff { file, delete }) => {
            let how = config::How { delete: *delete, dry_run: true, force: true, unchecked: false };
            config::apply(session, output, file, how)
        }
        Command::Config(Config::Apply { file, delete, dry_run, unchecked, force }) => {
            let (delete, dry_run, unchecked, force) = (*delete, *dry_run, *unchecked, *force);
            config::apply(session, output, file, config::How { delete, dry_run, unchecked, force })
        }
        Command::Role(command) => crate::role::run(session, output, command),
        Command::IfOwner(asked) => crate::if_owner::run(session, asked),
        Command::Job(command) => crate::job::run(session, output, command),
        Command::Files(command) => crate::files::run(session, output, command),
        Command::Problem(command) => crate::problem::run(session, output, command),
        Command::Notify(command) => crate::notify::run(session, output, command),
        Command::Api(command) => crate::api::run(session, output, command),
        Command::Access(command) => crate::access::run(session, output, command),
        Command::Console(wanted) => crate::console::run(session, output, wanted),
        Command::Login(wanted) => crate::login::login(session, output, wanted),
        Command::Logout { name } => crate::login::logout(output, name.as_deref()),
        Command::Import(source) => crate::import::import(output, source),
        Command::Demo { scenario, list, verbose } => {
            crate::demo::demo(scenario.as_deref(), *list, *verbose)
        }
        Command::Validate => crate::validate::run(session, output),
        Command::Diagnose { file } => crate::diagnose::run(session, output, file.as_deref()),
        Command::Generate { directory } => generate::generate(directory, output),
    }
}

fn log_level(
    session: &Session,
    output: &mut Output,
    level: Option<LogLevel>,
) -> Result<(), Failure> {
    let said = |level: &str| format!("the log level of this node is {level}");
    if let Some(level) = level {
        return session.change(output, &Request::LogLevel { level }, &said(&level.to_string()));
    }
    let level = session.service().summary()?.log_level;
    output.local(
        &json!({ "reply": "log-level", "level": level }),
        &said(level.as_deref().unwrap_or("unknown")),
    )
}

fn upgrade(session: &Session, output: &mut Output, if_needed: bool) -> Result<(), Failure> {
    if if_needed && session.service().summary()?.protocol >= VersionRange::OWN.max {
        return output.reply(&Reply::Done { seq: 0 }, || "there is nothing to do".into());
    }
    let done =
        "the cluster now uses the newest protocol version of its nodes; older releases are refused";
    session.change(output, &Request::ClusterUpgrade, done)
}

fn group(session: &Session, output: &mut Output, command: &Group) -> Result<(), Failure> {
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
            crate::job::start(session, output, order, *dry_run)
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
            let session = &session.patient(switch + session.timeout());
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

fn resource(session: &Session, output: &mut Output, command: &Resource) -> Result<(), Failure> {
    match command {
        Resource::Create { name, group, kind, depends_on, set, unchecked } => {
            let properties =
                flags::properties(set).map_err(|e| Failure::new(Exit::Usage, e, ""))?;
            if kind.starts_with(AGENT_PREFIX) {
                kinds::register_agent(session, kind)?;
            }
            // Agents are looked at where they are installed.
            if !unchecked && !session.is_afar() {
                kinds::validate(name, kind, &properties)?;
            }
            let note = kinds::outside_note(name, kind, &properties);
            let disks = match depends_on[..] {
                [] => kinds::needed_disks(session, group, kind)?,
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
            let notes = note.into_iter().chain(crate::equipment::misplaced(session, name, kind));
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
        Resource::Checkpoint { name } => crate::checkpoint::copy(session, output, name),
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
            let (resource, input) = (name.clone(), input.clone());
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
            crate::resources::restart(session, output, name, Duration::from_secs(*within))
        }
        Resource::List { node: Some(node), .. } => crate::resources::of_node(session, output, node),
        Resource::Show { name } => {
            show(session, output, &Request::ResourceStatus { resource: Some(name.clone()) })
        }
        Resource::List { name, .. } => {
            show(session, output, &Request::ResourceStatus { resource: name.clone() })
        }
    }
}
