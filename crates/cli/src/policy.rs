//! `group set`, `resource set`, `node set` and `cluster set`: change properties after creation.
//! Each flag sets the property of the same name; the service parses the values.

use std::collections::BTreeMap;

use clap::Args as ClapArgs;
use wolfpack_admin::api::{Reply, Request};
use wolfpack_kinds::schema::AGENT_PREFIX;
use wolfpack_kinds::values::parse_switch;
use wolfpack_types::objects::ResourceState;

use crate::commands::cluster::address::Place;
use crate::commands::resource_type;
use crate::exit::{Exit, Failure};
use crate::flags::{properties, property};
use crate::output::Output;
use crate::output::table::clean;
use crate::session::Session;

type Pairs = BTreeMap<String, String>;

#[derive(ClapArgs, Debug)]
pub(crate) struct Expect {
    /// Change nothing unless the property still has this value; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = property)]
    expect: Vec<(String, String)>,
}

/// Properties of the cluster.
#[derive(ClapArgs, Debug)]
pub(crate) struct ClusterSet {
    /// The patience of groups that have none of their own (see 'group set')
    #[arg(long, value_name = "TIME|auto")]
    patience: Option<String>,
    /// Report failures; start, stop and move nothing except by command
    #[arg(long, value_name = "yes|no")]
    maintenance: Option<String>,
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    expect: Expect,
}

/// Properties of a group.
#[derive(ClapArgs, Debug)]
pub(crate) struct GroupSet {
    name: String,
    /// Preferred owners, best first; '' for none
    #[arg(long, value_name = "NODE,...")]
    preferred: Option<String>,
    /// 0 to 3000: higher ones are placed first; 0: not started automatically after a failure
    #[arg(long, value_name = "NUMBER")]
    priority: Option<String>,
    /// Moves because of failures within the period before it pauses; auto: nodes - 1
    #[arg(long, value_name = "NUMBER|auto")]
    failover_threshold: Option<String>,
    /// The period of the failover threshold
    #[arg(long, value_name = "HOURS")]
    failover_period_hours: Option<String>,
    /// Whether it returns to a preferred owner that is back: prevent, immediate, or hours of local
    /// time such as 22-6
    #[arg(long, value_name = "WHEN")]
    failback: Option<String>,
    /// Returns within the failover period, after which it stays: 1 to 50
    #[arg(long, value_name = "NUMBER")]
    failback_limit: Option<String>,
    /// How long its owner may be silent before it moves, such as 10s; auto: the cluster's, or learned
    /// from that node's false alarms
    #[arg(long, value_name = "TIME|auto")]
    patience: Option<String>,
    /// Classes: groups that share one run on different nodes where that is possible; '' for none
    #[arg(long, value_name = "CLASS,...")]
    anti_affinity: Option<String>,
    /// Groups that must be online before this one starts; '' for none
    #[arg(long, value_name = "GROUP,...")]
    after: Option<String>,
    /// The nodes of a group that was created with --every
    #[arg(long, value_name = "NODE,...|all")]
    every: Option<String>,
    /// Groups on several nodes that must be online on this one's node; '' for none
    #[arg(long, value_name = "GROUP,...")]
    needs: Option<String>,
    /// Run with the good standby of the group that it needs, and without one with the primary
    #[arg(long, value_name = "yes|no")]
    on_standby: Option<String>,
    /// The paths that are kept equal on its possible owners; see 'wolfpack files'
    #[arg(long, value_name = "PATH;...")]
    files: Option<String>,
    /// Paths, names and patterns that are left out of those
    #[arg(long, value_name = "PATTERN;...")]
    files_except: Option<String>,
    /// After a stop of the whole cluster, how long to wait for its best preferred owner
    #[arg(long, value_name = "SECONDS")]
    start_wait_s: Option<String>,
    /// Report failures; start, stop and move it only by command
    #[arg(long, value_name = "yes|no")]
    maintenance: Option<String>,
    #[command(flatten)]
    expect: Expect,
}

/// Properties of a resource.
#[derive(ClapArgs, Debug)]
pub(crate) struct ResourceSet {
    name: String,
    /// Nodes that can run it; '' for all
    #[arg(long, value_name = "NODE,...")]
    possible_owners: Option<String>,
    /// Resources of the group that must be online before this one, or several of which one is enough
    /// (a|b); '' for none. Applies from the next start
    #[arg(long, value_name = "RESOURCE[|...],...")]
    depends_on: Option<String>,
    /// Its load, in the unit of the nodes' capacity
    #[arg(long, value_name = "NUMBER")]
    weight: Option<String>,
    /// Report failures; start and stop it only by command
    #[arg(long, value_name = "yes|no")]
    maintenance: Option<String>,
    /// After a failure: none, restart (and never move the group), failover (restart, then move)
    #[arg(long, value_name = "ACTION")]
    restart_action: Option<String>,
    /// Restarts within the period before the group moves
    #[arg(long, value_name = "NUMBER")]
    restart_threshold: Option<String>,
    /// The period in which restarts are counted
    #[arg(long, value_name = "MS")]
    restart_period_ms: Option<String>,
    /// Pause before a restart
    #[arg(long, value_name = "MS")]
    restart_delay_ms: Option<String>,
    /// Longest pause before a resource that stays failed is tried again
    #[arg(long, value_name = "MS|never")]
    retry_period_ms: Option<String>,
    /// Period of quick health checks (applies from the next start)
    #[arg(long, value_name = "MS")]
    looks_alive_ms: Option<String>,
    /// Period of thorough health checks (applies from the next start)
    #[arg(long, value_name = "MS")]
    is_alive_ms: Option<String>,
    /// Time to come online or go offline
    #[arg(long, value_name = "MS")]
    pending_timeout_ms: Option<String>,
    /// Whether it is frozen instead of stopped while its node has no lease; '' lets its type decide
    /// (applies from the next start)
    #[arg(long, value_name = "yes|no")]
    hold: Option<String>,
    /// A property of its type (applies from the next start); may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = property)]
    set: Vec<(String, String)>,
    /// Do not have an OCF agent check its parameters, or wait for a database to test its settings
    #[arg(long)]
    unchecked: bool,
    #[command(flatten)]
    expect: Expect,
}

/// Properties of a node.
#[derive(ClapArgs, Debug)]
pub(crate) struct NodeSet {
    name: String,
    /// Its site; '' for none
    #[arg(long, value_name = "NAME")]
    site: Option<String>,
    /// The load that it can carry, in the unit of the resources' weights
    #[arg(long, value_name = "NUMBER|any")]
    capacity: Option<String>,
    /// Keep its groups on it; start, stop and move them only by command
    #[arg(long, value_name = "yes|no")]
    maintenance: Option<String>,
    #[command(flatten)]
    expect: Expect,
}

fn given<const N: usize>(flags: [(&str, &Option<String>); N]) -> Pairs {
    let given = flags.into_iter().filter_map(|(name, value)| Some((name.into(), value.clone()?)));
    given.collect()
}

fn wrong(why: String) -> Failure {
    Failure::new(Exit::Usage, why, "")
}

fn set(
    session: &Session,
    output: &mut Output,
    request: &Request,
    what: &str,
    set: &Pairs,
) -> Result<(), Failure> {
    session.change(output, request, &said(what, set)?)?;
    if set.get("maintenance").is_some_and(|value| parse_switch(value) == Some(true)) {
        output.progress(
            "note: a stop or restart of wolfpackd still stops the applications of its node, because no \
             lease would protect them; in maintenance they then stay stopped until 'wolfpack group start'",
        );
    }
    Ok(())
}

fn said(what: &str, set: &Pairs) -> Result<String, Failure> {
    if set.is_empty() {
        return Err(wrong(format!("nothing to set; see 'wolfpack {what} set --help'")));
    }
    let new: Vec<_> = set.iter().map(|(k, v)| format!("{k} = {}", clean(v))).collect();
    Ok(format!("{what}: {}", new.join(", ")))
}

/// Carries out `group set`.
pub(crate) fn group(
    session: &Session,
    output: &mut Output,
    flags: &GroupSet,
) -> Result<(), Failure> {
    let pairs = given([
        ("preferred", &flags.preferred),
        ("priority", &flags.priority),
        ("failover_threshold", &flags.failover_threshold),
        ("failover_period_hours", &flags.failover_period_hours),
        ("failback", &flags.failback),
        ("failback_limit", &flags.failback_limit),
        ("patience_ms", &flags.patience),
        ("anti_affinity", &flags.anti_affinity),
        ("after", &flags.after),
        ("every", &flags.every),
        ("needs", &flags.needs),
        ("on_standby", &flags.on_standby),
        ("files", &flags.files),
        ("files_except", &flags.files_except),
        ("start_wait_s", &flags.start_wait_s),
        ("maintenance", &flags.maintenance),
    ]);
    let expect = properties(&flags.expect.expect).map_err(wrong)?;
    let request = Request::GroupSet { group: flags.name.clone(), set: pairs.clone(), expect };
    set(session, output, &request, "group", &pairs)
}

/// Carries out `resource set`.
pub(crate) fn resource(
    session: &Session,
    output: &mut Output,
    flags: &ResourceSet,
) -> Result<(), Failure> {
    let mut pairs = properties(&flags.set).map_err(wrong)?;
    if !pairs.is_empty() && !flags.unchecked && !session.is_afar() {
        validate(session, &flags.name, &pairs)?;
    }
    pairs.extend(given([
        ("possible_owners", &flags.possible_owners),
        ("depends_on", &flags.depends_on),
        ("weight", &flags.weight),
        ("maintenance", &flags.maintenance),
        ("restart_action", &flags.restart_action),
        ("restart_threshold", &flags.restart_threshold),
        ("restart_period_ms", &flags.restart_period_ms),
        ("restart_delay_ms", &flags.restart_delay_ms),
        ("retry_period_ms", &flags.retry_period_ms),
        ("looks_alive_ms", &flags.looks_alive_ms),
        ("is_alive_ms", &flags.is_alive_ms),
        ("pending_timeout_ms", &flags.pending_timeout_ms),
        (wolfpack_kinds::hold::PROPERTY, &flags.hold),
    ]));
    let expect = properties(&flags.expect.expect).map_err(wrong)?;
    let request = Request::ResourceSet { resource: flags.name.clone(), set: pairs.clone(), expect };
    let status = Request::ResourceStatus { resource: Some(flags.name.clone()) };
    let former = match session.ask(&status) {
        Ok(Reply::Resources { mut resources }) => resources.pop(),
        _ => None,
    };
    let done = said("resource", &pairs)?;
    let reply = session.ask(&request)?;
    if let Some(former) = former.as_ref()
        && !flags.unchecked
    {
        crate::commands::group::replicas::await_settings(session, former, &pairs)?;
    }
    output.reply(&reply, || done)?;
    let schema = former.as_ref().and_then(|r| wolfpack_kinds::built_in(&r.kind));
    let awaits_start = |key: &String| {
        key != "depends_on"
            && !crate::declared::RESOURCE.contains(&key.as_str())
            && schema.is_none_or(|schema| schema.traits.live.iter().all(|live| live != key))
    };
    if pairs.keys().any(awaits_start)
        && former
            .is_some_and(|r| r.state == ResourceState::Online && !r.kind.starts_with(AGENT_PREFIX))
    {
        let name = &flags.name;
        output.progress(&format!(
            "note: changed properties apply from its next start: 'wolfpack resource restart {name}'"
        ));
    }
    Ok(())
}

/// As the resource would be then.
fn validate(session: &Session, name: &str, changes: &Pairs) -> Result<(), Failure> {
    let request = Request::ResourceStatus { resource: Some(name.into()) };
    if let Reply::Resources { resources: all } = session.ask(&request)?
        && let Some(resource) = all.into_iter().find(|r| r.name == name)
    {
        let mut properties = resource.properties;
        properties.extend(changes.clone());
        // An empty value takes a property away.
        properties.retain(|_, value| !value.is_empty());
        resource_type::validate(name, &resource.kind, &properties)?;
    }
    Ok(())
}

/// Carries out `node set`.
pub(crate) fn node(session: &Session, output: &mut Output, flags: &NodeSet) -> Result<(), Failure> {
    let pairs = given([
        ("site", &flags.site),
        ("capacity", &flags.capacity),
        ("maintenance", &flags.maintenance),
    ]);
    let expect = properties(&flags.expect.expect).map_err(wrong)?;
    let request = Request::NodeSet { node: flags.name.clone(), set: pairs.clone(), expect };
    set(session, output, &request, "node", &pairs)
}

/// Carries out `cluster set`.
pub(crate) fn cluster(
    session: &Session,
    output: &mut Output,
    flags: &ClusterSet,
) -> Result<(), Failure> {
    let pairs = given([("maintenance", &flags.maintenance), ("patience_ms", &flags.patience)]);
    if flags.place.is_given() {
        crate::commands::cluster::address::set(session, output, &flags.place)?;
        if pairs.is_empty() {
            return Ok(());
        }
    }
    let expect = properties(&flags.expect.expect).map_err(wrong)?;
    let request = Request::ClusterSet { set: pairs.clone(), expect };
    set(session, output, &request, "cluster", &pairs)
}

/// Properties as lines, for the details of an object.
pub(crate) fn lines(policy: &Pairs) -> String {
    policy.iter().map(|(k, v)| format!("  {} = {}\n", clean(k), clean(v))).collect()
}
