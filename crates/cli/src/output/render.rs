//! Renders replies as text: problems first, then tables. Pure.

use std::collections::BTreeMap;

use wolfpack_admin::api::{
    ClusterStatus, GroupStatus, NodeState, NodeStatus, QuorumStatus, Reply, Request, ResourceStatus,
};
use wolfpack_insight::overview::Overview;
use wolfpack_kinds::properties;
use wolfpack_types::event::{Severity, StampedEvent};
use wolfpack_types::heartbeat::Reach;
use wolfpack_types::objects::Wanted;

use crate::commands::resource_type;
use crate::exit::Failure;
use crate::output::screen::{Screen, Tint};
use crate::output::table::{Table, clean};
use crate::output::{Output, network, overview, tree};
use crate::session::Session;
use crate::{clock, policy};

/// In place of a state that the node which was asked cannot know.
pub(crate) const UNKNOWN: &str = "unknown";

/// Asks for something that is only shown.
pub(crate) fn show(
    session: &Session,
    output: &mut Output,
    request: &Request,
) -> Result<(), Failure> {
    let answer = session.ask(request)?;
    output.reply(&answer, || reply(&answer))
}

/// Any answer.
pub(crate) fn reply(reply: &Reply) -> String {
    match reply {
        Reply::Done { seq: 0 } => "done".into(),
        Reply::Done { seq } => format!("done (update {seq})"),
        Reply::Cluster(status) => {
            let seen = Overview::of(status, &BTreeMap::new(), clock::now_us());
            overview::overview(&seen, clock::now_us(), Screen::PLAIN)
        }
        Reply::Nodes { nodes } => node_table(nodes, 0),
        Reply::Groups { groups } => group_details(groups),
        Reply::Resources { resources } => resource_details(resources),
        Reply::Quorum(quorum) => quorum_details(quorum),
        Reply::Explanation(explained) => explained.lines.iter().map(|l| clean(l) + "\n").collect(),
        Reply::Event(e) => event(e),
        Reply::Dropped { count } => gap(*count, false),
        Reply::End => String::new(),
        Reply::Error(e) => clean(&e.to_string()),
        Reply::TreeKey(key) => tree::key(key),
        Reply::TreeValue(entry) => tree::entry(entry),
        Reply::TreeKeys { keys, .. } => keys.iter().map(tree::key).collect(),
        Reply::TreeChange(change) => tree::change(change),
        Reply::Networks { networks, delays } => network::networks(networks, delays),
        Reply::NetworkInterfaces { interfaces } => network::interfaces(interfaces),
        Reply::NetworkDriver(status) => network::driver_details(status),
        Reply::Disks { disks, mirrors } => crate::commands::disk::tables(disks, mirrors),
        Reply::LocalDisks { disks } => crate::commands::disk::local(disks),
        Reply::ResourceTypes { types } => resource_type::types(types),
        Reply::Forecast(_) | Reply::LoggedIn(_) | Reply::Link { .. } | Reply::ApiKeys(_) => {
            String::new()
        }
        Reply::Mistakes { mistakes } => {
            mistakes.iter().map(|m| clean(&m.error.to_string()) + "\n").collect()
        }
        Reply::Objects { objects } => tree::objects(objects),
        Reply::Controlled { output } => output.lines().map(clean).collect::<Vec<_>>().join("\n"),
        Reply::BackedUp { file, seq, bytes } => {
            format!("the database at update {seq} is in '{}' ({bytes} bytes)", clean(file))
        }
    }
}

/// The nodes, and what this one refused to act upon since it began.
pub(crate) fn nodes_in_full(s: &ClusterStatus) -> String {
    let mut out = node_table(&s.nodes, 0);
    if let Some(watchdog) = &s.watchdog {
        out.push_str(&format!(
            "\nWatchdog of node {}: {}\n",
            clean(&s.node),
            clean(&watchdog.to_string())
        ));
    }
    if s.refused.is_empty() {
        out.push_str("\nNode ");
        out.push_str(&clean(&s.node));
        out.push_str(" has refused no messages of other nodes.\n");
        return out;
    }
    out.push_str(&format!(
        "\nMessages that node {} has refused since its start:\n",
        clean(&s.node)
    ));
    let mut table = Table::new(&["COUNT", "BECAUSE"]);
    for (why, count) in &s.refused {
        table.row(&[&count.to_string(), why.in_words()]);
    }
    out.push_str(&table.render(2));
    out
}

fn node_table(nodes: &[NodeStatus], indent: usize) -> String {
    let mut table = Table::new(&["NODE", "ID", "STATE", "HEARD", "INCARNATION", "PATHS"]);
    for n in nodes {
        let state = match n.state {
            _ if n.unknown.is_some() => UNKNOWN,
            NodeState::Up => "up",
            NodeState::Down => "down",
            NodeState::Joining => "joining",
            NodeState::Paused => "paused",
            NodeState::Evicted => "evicted",
        };
        let reach = match n.reach {
            None => "",
            Some(Reach::Up) => "yes",
            Some(Reach::Suspected) => "suspected",
            Some(Reach::Unreachable) => "no",
        };
        let paths: Vec<String> = n
            .paths
            .iter()
            .map(|p| format!("{} {}", p.network, if p.up { "up" } else { "DOWN" }))
            .collect();
        let incarnation = n.incarnation.map_or_else(String::new, |i| i.to_string());
        let id = n.id.to_string();
        table.row(&[&n.name, &id, state, reach, &incarnation, &paths.join(", ")]);
    }
    table.render(indent)
}

fn group_table(groups: &[GroupStatus], indent: usize) -> String {
    let mut table = Table::new(&["GROUP", "STATE", "WANTED", "NODE", "MOVING TO", "PREFERRED"]);
    for g in groups {
        table.row(&[
            &g.name,
            &g.unknown.as_ref().map_or_else(|| g.state.to_string(), |_| UNKNOWN.into()),
            wanted(g.wanted),
            &wolfpack_insight::instances::place(g).unwrap_or_default(),
            g.moving_to.as_deref().unwrap_or(""),
            &g.preferred.join(", "),
        ]);
    }
    table.render(indent)
}

const fn wanted(wanted: Wanted) -> &'static str {
    match wanted {
        Wanted::Online => "online",
        Wanted::Offline => "offline",
    }
}

/// The table, and why each is where it is.
fn group_details(groups: &[GroupStatus]) -> String {
    if groups.is_empty() {
        return "there are no groups; create one with 'wolfpack group create NAME'".into();
    }
    let mut out = group_table(groups, 0);
    out.push('\n');
    for g in groups {
        let protection = match g.protection {
            wolfpack_admin::api::Protection::Reserved => {
                "its disks are reserved (which keeps other nodes out, but is not a fence)"
            }
            wolfpack_admin::api::Protection::Lease => "it has no disk, and is protected by leases",
        };
        out.push_str(&format!("{}: {}; {protection}\n", clean(&g.name), clean(&g.because)));
        if let Some(time) = &g.failover {
            out.push_str(&format!("  A failover takes {}.\n", clean(&time.to_string())));
        }
        if g.failed.is_some() {
            out.push_str(&format!("  {}\n", wolfpack_insight::problems::next_attempt(g)));
        }
        out.push_str(&policy::lines(&g.policy));
    }
    out
}

fn resource_table(resources: &[ResourceStatus], indent: usize) -> String {
    let mut table = Table::new(&["RESOURCE", "GROUP", "TYPE", "STATE", "NODE", "DEPENDS ON"]);
    for r in resources {
        table.row(&[
            &r.name,
            &r.group,
            &r.kind,
            &r.unknown.as_ref().map_or_else(|| r.state.to_string(), |_| UNKNOWN.into()),
            r.node.as_deref().unwrap_or(""),
            &r.depends_on.join(", "),
        ]);
    }
    table.render(indent)
}

/// The table, and for each its properties and what it last said.
fn resource_details(resources: &[ResourceStatus]) -> String {
    if resources.is_empty() {
        return "there are no resources; create one with 'wolfpack resource create'".into();
    }
    let mut out = resource_table(resources, 0);
    for r in resources {
        out.push_str(&format!("\n{}\n", clean(&r.name)));
        if let Some(load) = r.reported_load {
            out.push_str(&format!("  reports a load of {load}\n"));
        }
        if !r.why.is_empty() {
            out.push_str(&format!("  why: {}\n", clean(&r.why)));
        }
        if let Some(ms) = r.restarts_in_ms {
            out.push_str(&format!("  it restarts in {}\n", clock::span(ms.saturating_mul(1000))));
        }
        for s in &r.servers {
            let colon = if s.why.is_empty() { "" } else { ": " };
            out.push_str(&format!(
                "  server {}, weight {}, is {}{colon}{}\n",
                clean(&s.address),
                s.weight,
                s.state,
                clean(&s.why)
            ));
        }
        for (key, value) in &r.properties {
            out.push_str(&format!("  {} = {}\n", clean(key), clean(value)));
        }
        out.push_str(&policy::lines(&r.policy));
    }
    out
}

fn quorum_details(q: &QuorumStatus) -> String {
    let mut out = String::new();
    if !q.has_quorum {
        out.push_str("PROBLEMS\n  ! there is no quorum\n\n");
    }
    let kind = q.kind.map_or_else(|| "unknown".to_owned(), |k| k.to_string());
    out.push_str(&format!("Type    {kind}\nVotes   {} of {}\n", q.have, q.total));
    if let Some(witness) = &q.witness {
        let exclusion = q.exclusion.as_deref().unwrap_or("none");
        let sealed = match q.witness_sealed {
            Some(true) => ", sealed",
            Some(false) => ", not sealed",
            None => "",
        };
        let witness = clean(witness);
        let exclusion = clean(exclusion);
        out.push_str(&format!("Witness {witness} (exclusion: {exclusion}{sealed})\n"));
    }
    let mut table = Table::new(&["VOTER", "VOTES"]);
    for (node, votes) in &q.votes {
        table.row(&[node, &votes.to_string()]);
    }
    if q.witness.is_some() {
        table.row(&["(witness)", &q.witness_votes.to_string()]);
    }
    out.push_str(&format!("\n{}\n{}\n", table.render(0), clean(&q.explanation)));
    out
}

/// One event on one line.
pub(crate) fn event(e: &StampedEvent) -> String {
    let severity = match e.event.severity {
        Severity::Info => "info   ",
        Severity::Warning => "WARNING",
        Severity::Error => "ERROR  ",
    };
    let because = e.cause.map_or_else(String::new, |id| format!("  (because of {id})"));
    format!(
        "{:>10}  {}  {}  {severity}  {}{because}",
        e.id.to_string(),
        clock::utc(e.wall_us),
        clean(&e.node),
        clean(&e.event.text)
    )
}

/// One event of a chain, indented under what led to it.
pub(crate) fn link(e: &StampedEvent, depth: usize) -> String {
    let lead = if depth == 0 { "" } else { "so: " };
    format!(
        "{:indent$}{lead}{}  [{} on {}, {}]",
        "",
        clean(&e.event.text),
        e.id,
        clean(&e.node),
        clock::utc(e.wall_us),
        indent = 2 * depth.min(20)
    )
}

/// One event on one line of a screen.
pub(crate) fn brief(e: &StampedEvent, columns: usize, screen: Screen) -> String {
    let tint = match e.event.severity {
        Severity::Info => Tint::Plain,
        Severity::Warning => Tint::Warn,
        Severity::Error => Tint::Bad,
    };
    let line =
        format!("{}  {}  {}", clock::time_ms(e.wall_us), clean(&e.node), clean(&e.event.text));
    screen.paint(tint, &line.chars().take(columns).collect::<String>())
}

/// In place of events that are missing.
pub(crate) fn gap(count: Option<u64>, chained: bool) -> String {
    match count {
        _ if chained => "(the log of this node does not have the cause of the next event)".into(),
        Some(count) => format!("({count} events are missing here: this reader was too slow)"),
        None => "(earlier events are no longer kept)".into(),
    }
}

/// The resource types with their properties, for `resource create --help`.
pub(crate) fn resource_types() -> String {
    let mut out = String::from("Types and their properties (--set KEY=VALUE):\n");
    for schema in wolfpack_kinds::all() {
        out.push_str(&format!("\n{}\n", schema.name));
        let private = schema.properties.iter().filter(|p| p.private);
        private.for_each(|p| out.push_str(&resource_type::property(p)));
    }
    out.push_str("\nProperties of types that run processes\n");
    let process = properties::LIMITS.iter().chain(properties::SANDBOX);
    process.for_each(|p| out.push_str(&resource_type::property(p)));
    out.push_str(&resource_type::property(&properties::measure_load()));
    out.push_str("\nProperties of all types\n");
    let common = properties::COMMON.iter().chain(properties::outside::SCHEMA);
    common.for_each(|p| out.push_str(&resource_type::property(p)));
    out
}

#[cfg(test)]
pub(crate) mod tests;
