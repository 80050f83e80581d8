//! The commands, in a module for each noun, and their dispatch.

pub(crate) mod access;
pub(crate) mod api;
pub(crate) mod check;
pub(crate) mod cluster;
pub(crate) mod config;
pub(crate) mod console;
pub(crate) mod database;
pub(crate) mod demo;
pub(crate) mod diagnose;
pub(crate) mod disk;
pub(crate) mod drill;
pub(crate) mod events;
pub(crate) mod files;
pub(crate) mod generate;
pub(crate) mod group;
pub(crate) mod if_owner;
pub(crate) mod import;
pub(crate) mod job;
pub(crate) mod key;
pub(crate) mod log;
pub(crate) mod login;
pub(crate) mod network;
pub(crate) mod node;
pub(crate) mod notify;
pub(crate) mod problem;
pub(crate) mod quorum;
pub(crate) mod resource;
pub(crate) mod resource_type;
pub(crate) mod role;
pub(crate) mod status;
pub(crate) mod validate;
pub(crate) mod what_if;
pub(crate) mod why;

use std::io::{self, Read};
use std::os::unix::net::UnixStream;

use serde_json::json;
use wolfpack_admin::api::Request;
use wolfpack_types::log::LogLevel;

use self::cluster::Cluster;
use self::config::Config;
use self::group::Group;
use self::network::NetworkInterface;
use self::node::Node;
use self::resource::Resource;
use crate::args::{Args, Command};
use crate::exit::Failure;
use crate::output::Output;
use crate::output::render::show;
use crate::session::Session;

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
        Command::Cluster(Cluster::Create { .. }) | Command::Node(Node::Token(_))
    ) && !session.is_afar()
    {
        validate::warn_of_firewall(output);
    }
    if matches!(args.command, Command::Api(api::Api::Enable(_))) && !session.is_afar() {
        validate::warn_of_api_port(session, output);
    }
    // The change is made, so a status that cannot be read is no failure.
    if may_narrow_owners(&args.command)
        && let Ok(status) = session.service().summary()
    {
        for note in before.iter().flat_map(|before| resource::equipment::outdated(before, &status))
        {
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
        UnixStream::connect(session.socket.with_file_name(wolfpack_admin::sightings::SOCKET))?;
    sentry.set_read_timeout(Some(session.timeout()))?;
    sentry.read(&mut [0])
}

/// Whether a command can take possible owners from a group: by its lists, mirrors, needs or nodes.
const fn may_narrow_owners(command: &Command) -> bool {
    matches!(
        command,
        Command::Resource(Resource::Create { .. } | Resource::Set(_) | Resource::Move { .. })
            | Command::Group(Group::Set(_))
            | Command::Node(Node::Remove { .. })
            | Command::Config(Config::Apply { dry_run: false, .. })
    )
}

fn carry_out(session: &Session, output: &mut Output, command: &Command) -> Result<(), Failure> {
    match command {
        Command::Status { watch: true } => status::watch(session, output),
        Command::Status { .. } => status::status(session, output),
        Command::Why(command) => why::why(session, output, command),
        Command::Log(wanted) => log::log(session, output, wanted),
        Command::LogLevel { level } => log_level(session, output, *level),
        Command::WhatIf(what) => what_if::what_if(session, output, what),
        Command::Drill(asked) => drill::run(session, output, asked),
        Command::Check { .. } => unreachable!("main runs it, because its exit codes differ"),
        Command::Cluster(command) => cluster::run(session, output, command),
        Command::Node(command) => node::run(session, output, command),
        Command::Quorum(command) => quorum::run(session, output, command),
        Command::Network(command) => network::run(session, output, command),
        Command::Key(command) => key::run(session, output, command),
        Command::Config(command) => config::run(session, output, command),
        Command::NetworkInterface(NetworkInterface::List) => {
            show(session, output, &Request::NetworkInterfaceStatus)
        }
        Command::Disk(command) => disk::run(session, output, command),
        Command::Group(command) => group::run(session, output, command),
        Command::Resource(command) => resource::run(session, output, command),
        Command::ResourceType(command) => resource_type::run(session, output, command),
        Command::Events(wanted) => events::events(session, output, wanted),
        Command::Database(command) => database::run(session, output, command),
        Command::Role(command) => role::run(session, output, command),
        Command::IfOwner(asked) => if_owner::run(session, asked),
        Command::Job(command) => job::run(session, output, command),
        Command::Files(command) => files::run(session, output, command),
        Command::Problem(command) => problem::run(session, output, command),
        Command::Notify(command) => notify::run(session, output, command),
        Command::Api(command) => api::run(session, output, command),
        Command::Access(command) => access::run(session, output, command),
        Command::Console(wanted) => console::run(session, output, wanted),
        Command::Login(wanted) => login::login(session, output, wanted),
        Command::Logout { name } => login::logout(output, name.as_deref()),
        Command::Import(source) => import::import(output, source),
        Command::Demo { scenario, list, verbose } => {
            demo::demo(scenario.as_deref(), *list, *verbose)
        }
        Command::Validate => validate::run(session, output),
        Command::Diagnose { file } => diagnose::run(session, output, file.as_deref()),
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
