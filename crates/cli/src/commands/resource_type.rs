//! Resource types: displays them, and registers plug-ins and agents.
//!
//! A plug-in is inspected by `wolfpack-resmon --describe` in a separate process, where a crash is
//! harmless. This module only passes the description on to the service.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use wolfpack_admin::api::{Reply, Request, ResourceStatus};
use wolfpack_host::Program;
use wolfpack_kinds::built_in;
use wolfpack_kinds::properties::outside;
use wolfpack_kinds::schema::{AGENT_PREFIX, PropertySchema, Traits, TypeSchema, ValueKind};
use wolfpack_types::resource_type::Origin;

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::output::table::{Table, clean};
use crate::session::Session;

/// Where packages install it.
const RESMON: &str = "/usr/sbin/wolfpack-resmon";

#[derive(Subcommand, Debug)]
pub(crate) enum ResourceType {
    /// List the resource types
    List,
    /// Show a type with its properties, their ranges and defaults
    Show { name: String },
    /// Register a plug-in or OCF agent that is installed on this node, or its new version
    Add {
        /// File in the plug-in directory (such as acme.so), a path, or ocf:PROVIDER:NAME
        plug_in: PathBuf,
        /// The program that looks at the plug-in
        #[arg(long, value_name = "PATH", env = "WOLFPACK_RESMON", hide = true)]
        resmon: Option<PathBuf>,
    },
    /// Remove a registered type without resources
    Remove { name: String },
}

/// Carries out the command.
pub(crate) fn run(
    session: &Session,
    output: &mut Output,
    command: &ResourceType,
) -> Result<(), Failure> {
    match command {
        ResourceType::List => show(session, output, None),
        ResourceType::Show { name } => show(session, output, Some(name.clone())),
        ResourceType::Add { plug_in, resmon } => {
            let schema = describe(plug_in, resmon.as_deref())?;
            let done = format!(
                "resource type '{}' is registered; install {} on every node that should run it",
                schema.name,
                match &schema.origin {
                    Origin::Agent { .. } => "its agent's package".into(),
                    _ => plug_in.display().to_string(),
                }
            );
            let request = Request::ResourceTypeAdd { schema: Box::new(schema) };
            session.change(output, &request, &done)
        }
        ResourceType::Remove { name } => {
            let request = Request::ResourceTypeRemove { kind: name.clone() };
            session.change(output, &request, &format!("resource type '{name}' is removed"))
        }
    }
}

fn show(session: &Session, output: &mut Output, kind: Option<String>) -> Result<(), Failure> {
    let reply = session.ask(&Request::ResourceTypeStatus { kind })?;
    output.reply(&reply, || match &reply {
        Reply::ResourceTypes { types: all } => types(all),
        other => format!("{other:?}"),
    })
}

/// An OCF agent is known by its name alone: its type is registered when it is first used.
pub(crate) fn register_agent(session: &Session, kind: &str) -> Result<(), Failure> {
    if let Some(schema) = unregistered_agent(session, kind)? {
        let request = Request::ResourceTypeAdd { schema: Box::new(schema) };
        session.ask(&request)?;
    }
    Ok(())
}

/// What an agent says of its type, if the cluster does not know that yet.
pub(crate) fn unregistered_agent(
    session: &Session,
    kind: &str,
) -> Result<Option<TypeSchema>, Failure> {
    let known = Request::ResourceTypeStatus { kind: Some(kind.into()) };
    match session.ask(&known) {
        Err(failure) if failure.exit == Exit::Unknown && session.is_afar() => {
            let what = format!("the cluster does not know the resource type '{}' yet", clean(kind));
            let advice = "run 'wolfpack resource-type add' with it on a node that has the agent";
            Err(Failure::new(Exit::Invalid, what, advice))
        }
        Err(failure) if failure.exit == Exit::Unknown => describe(Path::new(kind), None).map(Some),
        other => other.map(|_| None),
    }
}

/// Has an agent of this node look at the parameters of a resource that is to have them. What only keeps
/// this node from running it is said, and no obstacle.
pub(crate) fn validate(
    name: &str,
    kind: &str,
    properties: &BTreeMap<String, String>,
) -> Result<(), Failure> {
    if !kind.starts_with(AGENT_PREFIX) {
        crate::commands::resource::equipment::warn(name, kind, properties);
        return Ok(());
    }
    let input = serde_json::json!(*outside::without(properties)).to_string();
    let output = resmon(None).args(["--validate", kind]).input(input).output().map_err(not_run)?;
    let said = clean(output.stderr.trim());
    match output.status {
        Some(0) => Ok(()),
        Some(1) => Err(Failure::new(Exit::Invalid, said, "if the agent is wrong, use --unchecked")),
        _ => {
            eprintln!("note: this node could not run '{name}' at present: {said}");
            Ok(())
        }
    }
}

/// The disks that a new resource of this type depends on by default. Before they are mounted, an
/// application would start on the node's own directories.
pub(crate) fn needed_disks(
    session: &Session,
    group: &str,
    kind: &str,
) -> Result<Vec<String>, Failure> {
    if !built_in(kind).is_some_and(|schema| is_application(&schema.traits)) {
        return Ok(Vec::new());
    }
    let mounts = |r: &ResourceStatus| {
        built_in(&r.kind).is_some_and(|schema| schema.traits.disk.is_some())
            && r.properties.get("mount_point").is_some_and(|point| !point.is_empty())
    };
    let all = session.service().status()?.resources.into_iter();
    Ok(all.filter(|r| r.group == group && mounts(r)).map(|r| r.name).collect())
}

/// Whether a type is none of the cluster's own means of storage and networking.
fn is_application(traits: &Traits) -> bool {
    let is_storage =
        traits.disk.is_some() || traits.first_copy.is_some() || traits.promotes.is_some();
    !(is_storage || traits.address.is_some() || traits.takes_addresses || traits.steers)
}

/// What is to be said of a resource whose work may outlive the lease.
pub(crate) fn outside_note(
    name: &str,
    kind: &str,
    properties: &BTreeMap<String, String>,
) -> Option<String> {
    let is_open = outside::is_unknown(kind) || outside::writes_in_kernel(kind, properties);
    if is_open && !properties.contains_key(outside::NAME) {
        return Some(format!(
            "only its own program is sure to stop '{name}', so a failover may wait for a watchdog or \
             fencing agent. If killing its processes ends all its work, set runs_outside=false. A \
             file system needs neither on a disk of 'wolfpack disk add'"
        ));
    }
    outside::of(kind, built_in(kind), properties)?;
    Some(format!(
        "another daemon does the work of '{name}' and may continue when the lease of its node has \
         expired. Configure fencing agents ([[peer.fence]] in wolfpack.toml) or a watchdog \
         ([watchdog]); otherwise its group waits until a lost node returns"
    ))
}

/// The program that runs plug-ins and agents: as given, else beside this one, else where packages have it.
pub(crate) fn resmon(given: Option<&Path>) -> Program {
    let beside = std::env::current_exe().ok().map(|exe| exe.with_file_name("wolfpack-resmon"));
    let beside = beside.filter(|path| path.exists());
    let program = given.map(PathBuf::from).or(beside).unwrap_or_else(|| RESMON.into());
    Program::new(program).timeout(Duration::from_mins(5))
}

fn not_run(error: wolfpack_host::Error) -> Failure {
    Failure::new(Exit::Internal, error.to_string(), "install wolfpack-resmon on this node")
}

/// Has a plug-in or an agent described by the program that would run it.
fn describe(plug_in: &Path, given: Option<&Path>) -> Result<TypeSchema, Failure> {
    let output = resmon(given).arg("--describe").arg(plug_in).output().map_err(not_run)?;
    if !output.is_success() {
        let errors = output.stderr.trim().trim_start_matches("wolfpack-resmon: ");
        let what = match output.status {
            Some(_) if !errors.is_empty() => clean(errors),
            _ => format!("{} crashed when it was loaded ({})", plug_in.display(), output.reason()),
        };
        return Err(Failure::new(Exit::Invalid, what, ""));
    }
    serde_json::from_str(&output.stdout).map_err(|e| {
        let what = format!("wolfpack-resmon returned no description of it: {e}");
        Failure::new(Exit::Internal, what, "install all programs from the same release")
    })
}

/// One type in full, several as a table.
pub(crate) fn types(types: &[TypeSchema]) -> String {
    if let [one] = types {
        return details(one);
    }
    let mut table = Table::new(&["TYPE", "FROM", "WHAT"]);
    for t in types {
        table.row(&[&t.name, &origin(&t.origin), &t.doc]);
    }
    table.render(0)
}

fn origin(origin: &Origin) -> String {
    match origin {
        Origin::BuiltIn => "built in".into(),
        Origin::Library { file, version } => format!("plug-in {file} {version}"),
        Origin::Agent { agent, version } => format!("agent {agent} {version}"),
    }
}

fn details(t: &TypeSchema) -> String {
    let mut out =
        format!("{} ({})\n  {}\n", clean(&t.name), clean(&origin(&t.origin)), clean(&t.doc));
    let mut note = |text: String| out.push_str(&format!("  {}\n", clean(&text)));
    if !t.requires.is_empty() {
        note(format!("depends on resources of the types: {}", t.requires.join(", ")));
    }
    for set in &t.unique {
        note(format!("no two resources have the same {}", set.join(" and ")));
    }
    if t.traits.runs_outside {
        note("another daemon does the work of its resources".into());
    }
    if t.separate_monitor {
        note("its resources run in separate resource monitors".into());
    }
    let p = &t.policy;
    note(format!(
        "looks alive every {} ms, is alive every {} ms, pending timeout {} ms",
        p.looks_alive_ms, p.is_alive_ms, p.pending_timeout_ms
    ));
    for (heading, private) in [("PROPERTIES", true), ("COMMON PROPERTIES", false)] {
        let mut of = t.properties.iter().filter(|p| p.private == private).peekable();
        if of.peek().is_some() {
            out.push_str(&format!("\n{heading}\n"));
            of.for_each(|p| out.push_str(&property(p)));
        }
    }
    out
}

/// A property with its values, its default and what it means.
pub(crate) fn property(p: &PropertySchema) -> String {
    let mut notes = Vec::new();
    if p.value != ValueKind::Text {
        notes.push(p.value.to_string());
    }
    if p.required {
        notes.push("required".into());
    }
    if let Some(default) = &p.default {
        notes.push(format!("default: {default}"));
    }
    let notes = if notes.is_empty() { String::new() } else { format!(" ({})", notes.join("; ")) };
    format!("  {}{}\n      {}\n", clean(&p.name), clean(&notes), clean(&p.doc))
}

#[cfg(test)]
mod tests {
    use wolfpack_kinds::all;

    use super::*;

    #[test]
    fn only_applications_wait_for_their_groups_disks() {
        let waiting = all().iter().filter(|schema| is_application(&schema.traits));
        let mut names = Vec::from_iter(waiting.map(|schema| schema.name.to_string()));
        names.sort();
        assert_eq!(
            names.join(" "),
            "file-share generic-application generic-script generic-service virtual-machine"
        );
    }

    #[test]
    fn types_are_listed_and_shown_with_everything() {
        let list = types(all());
        assert!(list.contains("generic-application  built in  A program"), "{list}");
        let shown = types(&all()[2..3]);
        for line in [
            "generic-application (built in)",
            "  stop_timeout_ms (integer, 0 to 3600000; default: 5000)\n",
            "  memory_max (bytes, 1M to 1024T)\n",
            "  command (required)\n",
            "COMMON PROPERTIES\n",
            "  looks alive every 5000 ms",
        ] {
            assert!(shown.contains(line), "{line} in {shown}");
        }
    }
}
