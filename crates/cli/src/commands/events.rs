//! `wolfpack events`: prints this node's events as they are logged, or one event with its causes.

use clap::Args as ClapArgs;
use wolfpack_admin::api::Reply;
use wolfpack_types::NodeId;
use wolfpack_types::event::{EventFilter, EventId, EventKind, EventQuery, Severity};

use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::table::Table;
use crate::output::{Output, render};
use crate::session::Session;

/// Which events to show.
#[derive(ClapArgs, Clone, Debug)]
pub(crate) struct Events {
    /// Continue with new events
    #[arg(long, short)]
    pub(crate) follow: bool,
    /// Only events after this one
    #[arg(long, visible_alias = "after", value_name = "NUMBER", default_value_t = 0)]
    pub(crate) since: u64,
    /// Only the newest COUNT events
    #[arg(long, short = 'n', value_name = "COUNT")]
    pub(crate) last: Option<u32>,
    /// Include the events of other nodes
    #[arg(long, short)]
    pub(crate) all_nodes: bool,
    /// Only of this group
    #[arg(long, value_name = "GROUP")]
    pub(crate) group: Option<String>,
    /// Only of this resource
    #[arg(long, value_name = "RESOURCE")]
    pub(crate) resource: Option<String>,
    /// Only of this network
    #[arg(long, value_name = "NETWORK")]
    pub(crate) network: Option<String>,
    /// Only events logged by this node or about it
    #[arg(long, value_name = "NODE")]
    pub(crate) node: Option<String>,
    /// Only events of at least this severity
    #[arg(long, value_name = "SEVERITY", value_parser = ["info", "warning", "error"])]
    pub(crate) severity: Option<String>,
    /// Only of this kind; may be repeated
    #[arg(long, value_name = "KIND", value_parser = EventKind::NAMES, hide_possible_values = true)]
    pub(crate) kind: Vec<String>,
    /// One event with its causes, the first cause first
    #[arg(
        long,
        value_name = "[NODE:]NUMBER",
        conflicts_with_all = [
            "follow", "since", "last", "all_nodes", "group", "resource", "network", "node", "severity", "kind"
        ]
    )]
    pub(crate) chain: Option<String>,
}

impl Events {
    /// The query, but for the chain, whose node may have to be looked up.
    pub(crate) fn query(&self) -> EventQuery {
        let severity = self.severity.as_deref().map(|s| match s {
            "error" => Severity::Error,
            "warning" => Severity::Warning,
            _ => Severity::Info,
        });
        EventQuery {
            after: self.since,
            follow: self.follow,
            all_nodes: self.all_nodes,
            filter: EventFilter {
                kinds: self.kind.clone(),
                severity,
                group: self.group.clone(),
                resource: self.resource.clone(),
                network: self.network.clone(),
                node: self.node.clone(),
            },
            last: self.last,
            chain: None,
        }
    }
}

/// Carries out the command.
pub(crate) fn events(
    session: &Session,
    output: &mut Output,
    wanted: &Events,
) -> Result<(), Failure> {
    let mut query = wanted.query();
    if let Some(text) = &wanted.chain {
        query.chain = Some(event_id(session, text)?);
    }
    let chained = query.chain.is_some();
    let mut events = session.service().events(query)?;
    let mut depth = 0;
    while let Some(event) = events.next() {
        if let Some(count) = events.take_gap() {
            output.reply(&Reply::Dropped { count }, || render::gap(count, chained))?;
        }
        let event = event?;
        let line = if chained { render::link(&event, depth) } else { render::event(&event) };
        depth += 1;
        output.reply(&Reply::Event(Box::new(event)), || line)?;
    }
    Ok(())
}

/// Lists what the crash records of resource monitors have said, as far as the event log reaches.
pub(crate) fn crashes(session: &Session, output: &mut Output) -> Result<(), Failure> {
    let filter = EventFilter { kinds: vec!["monitor-crashed".into()], ..EventFilter::default() };
    let query = EventQuery { all_nodes: true, filter, ..EventQuery::default() };
    let mut crashes = session.service().events(query)?.collect::<Result<Vec<_>, _>>()?;
    crashes.sort_by_key(|crash| crash.wall_us);
    let mut table = Table::new(&["TIME", "NODE", "MONITOR", "RESOURCE", "ENTRY POINT", "END"]);
    for crash in &crashes {
        if let EventKind::MonitorCrashed { monitor, resource, entry_point, how } = &crash.event.kind
        {
            let [resource, entry_point, how] =
                [resource, entry_point, how].map(|text| text.as_deref().unwrap_or("-"));
            let time = clock::at(crash.wall_us, clock::now_us());
            table.row(&[&time, &crash.node, &monitor.to_string(), resource, entry_point, how]);
        }
    }
    let text = if crashes.is_empty() {
        "the event log has no crash of a resource monitor".to_owned()
    } else {
        table.render(0)
    };
    output.local(&serde_json::json!({ "reply": "crashes", "crashes": crashes }), text.trim_end())
}

/// An event as it is named on the command line: `2:1000017`, `b:1000017`, or `1000017` of the node
/// that is asked.
pub(crate) fn event_id(session: &Session, text: &str) -> Result<EventId, Failure> {
    if let Ok(id) = text.parse() {
        return Ok(id);
    }
    let wrong = || {
        let what = format!("'{text}' is not an event number");
        let advice = "expected NODE:NUMBER or NUMBER, as shown by 'wolfpack events'";
        Failure::new(Exit::Usage, what, advice)
    };
    let (name, number) = match text.split_once(':') {
        Some((name, number)) => (Some(name), number),
        None => (None, text),
    };
    let number = number.parse().map_err(|_| wrong())?;
    let status = session.service().status()?;
    let name = name.unwrap_or(&status.node);
    let Some(node) = status.nodes.iter().find(|n| n.name == name) else {
        let names: Vec<&str> = status.nodes.iter().map(|n| n.name.as_str()).collect();
        let what = format!("there is no node '{name}'");
        let advice = format!("the nodes are {}", names.join(", "));
        return Err(Failure::new(Exit::Usage, what, advice));
    };
    let node = NodeId::new(node.id).map_err(|_| wrong())?;
    Ok(EventId::new(node, number))
}
