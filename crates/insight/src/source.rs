//! Reads the story and the overview from a node's service.

use std::collections::BTreeMap;

use wolfpack_admin::api::{ClusterStatus, ErrorKind, ErrorReply};
use wolfpack_client::{ClientError, Service};
use wolfpack_types::event::{EventFilter, EventKind, EventQuery};

use crate::overview::Overview;
use crate::story::Story;

/// Changes of nodes that are looked through for the last one of each.
const NODE_EVENTS: u32 = 500;

/// All events that the node has of all nodes.
///
/// # Errors
/// As [`Service::ask`].
pub fn story(service: &Service) -> Result<Story, ClientError> {
    let events = service.events(EventQuery { all_nodes: true, ..EventQuery::default() })?;
    Ok(Story::new(events.collect::<Result<_, _>>()?))
}

/// The cluster's status, and the time (microseconds since 1970) at which each node became what it is, as far as
/// that is known: what an [`Overview`] is made of.
///
/// # Errors
/// As [`Service::ask`].
pub fn status_since(
    service: &Service,
) -> Result<(ClusterStatus, BTreeMap<String, u64>), ClientError> {
    let status = service.summary()?;
    let client = service.connect()?;
    let filter = EventFilter { kinds: vec!["node-state".into()], ..EventFilter::default() };
    let query = EventQuery { filter, last: Some(NODE_EVENTS), ..EventQuery::default() };
    let mut since = BTreeMap::new();
    for event in client.events_where(query)? {
        let event = event?;
        let EventKind::NodeState { node, state, .. } = event.event.kind else { continue };
        let Some(node) = status.nodes.iter().find(|n| n.id == node.get()) else { continue };
        // This node may not have seen the last change.
        if node.state == state && node.unknown.is_none() {
            since.insert(node.name.clone(), event.wall_us);
        } else {
            since.remove(&node.name);
        };
    }
    Ok((status, since))
}

/// # Errors
/// As [`Service::ask`].
pub fn overview(service: &Service) -> Result<Overview, ClientError> {
    let (status, since) = status_since(service)?;
    Ok(Overview::of(&status, &since, crate::clock::now_us()))
}

/// What the service would refuse, found out before it is asked.
pub(crate) fn refusal(
    kind: ErrorKind,
    what: impl Into<String>,
    advice: impl Into<String>,
) -> ClientError {
    ClientError::Refused(ErrorReply::new(kind, what, advice))
}
